//! Translates the fields that belong to one kind of Chaos Mesh: those of links, of stress, of a schedule and of a status check.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use apimachinery::cron::Schedule;
use kontiki_host::flags::duration;

use super::Fields;
use crate::{
    clients::probes::Probe,
    faults::{cuts::Direction, step::Options},
};

/// Reads a NetworkChaos into `with`, and returns its fault.
pub(super) fn link(action: &str, spec: &mut Fields, with: &mut Options) -> Result<&'static str> {
    with.direction = Some(spec.take("direction")?.unwrap_or(Direction::Out));
    match action {
        "partition" => return Ok("pod-partition"),
        "bandwidth" => with.qdisc = spec.within("bandwidth", token_bucket)?,
        "netem" | "delay" | "loss" | "duplicate" | "corrupt" => {
            let mut words = Vec::new();
            for effect in
                ["delay", "loss", "duplicate", "corrupt"].into_iter().filter(|it| [*it, "netem"].contains(&action))
            {
                words.extend(spec.within(effect, |fields| netem(effect, fields))?.unwrap_or_default());
            }
            ensure!(!words.is_empty(), "{action}: it is required");
            // nftables alone can drop packets without a correlation.
            if let ("loss", [_, percent]) = (action, words.as_slice()) {
                with.percent = Some(percent.parse().context("loss")?);
                return Ok("pod-loss");
            }
            with.qdisc = Some(format!("netem {}", words.join(" ")));
        }
        _ => bail!("action: {action} is not supported: `kontiki chaos list` shows the faults"),
    }
    Ok("pod-slow")
}

fn netem(effect: &str, fields: &mut Fields) -> Result<Vec<String>> {
    let mut words = vec![effect.to_owned()];
    match effect {
        "delay" => words.extend([fields.text("latency")?, fields.take("jitter")?.unwrap_or("0ms".to_owned())]),
        _ => words.push(fields.text(effect)?),
    }
    words.extend(fields.take::<String>("correlation")?.filter(|percent| percent != "0"));
    Ok(words)
}

fn token_bucket(fields: &mut Fields) -> Result<String> {
    let mut qdisc = format!("tbf rate {}", fields.text("rate")?);
    for name in ["limit", "buffer", "peakrate", "minburst"] {
        qdisc.extend(fields.take::<u64>(name)?.map(|number| format!(" {name} {number}")));
    }
    Ok(qdisc)
}

/// Reads the `stressors` of a StressChaos into `with`. Returns the time after which stress-ng would end, if its options name one.
pub(super) fn stressors(stressors: &mut Fields, with: &mut Options) -> Result<Option<Duration>> {
    stressors.within("memory", |memory| {
        // They share the size.
        memory.take::<u16>("workers")?;
        with.memory = Some(memory.text("size")?);
        with.oom_score_adj = memory.take("oomScoreAdj")?;
        Ok(())
    })?;

    let mut timeout = None;
    stressors.within("cpu", |cpu| {
        with.cpu = Some(cpu.take("workers")?.context("workers: it is required")?);
        with.load = cpu.take("load")?;
        let options = cpu.take::<Vec<String>>("options")?.unwrap_or_default().join(" ");
        for option in Vec::from_iter(options.split_whitespace()).chunks(2) {
            match *option {
                ["--cpu", count] => with.cpu = Some(count.parse().context("options: --cpu")?),
                ["--hdd", count] => with.disk = Some(count.parse().context("options: --hdd")?),
                ["--timeout", time] => {
                    let parsed = duration(time).or_else(|_| duration(&format!("{time}s")));
                    timeout = Some(parsed.map_err(|why| anyhow!("options: --timeout: {why}"))?);
                }
                _ => bail!("options: {} is not supported: use --cpu, --hdd or --timeout, with a value", option[0]),
            }
        }
        Ok(())
    })?;
    Ok(timeout)
}

/// The time between two firings. A run does not wait for a time of day, so the schedule must repeat within an hour, or use `@every`.
pub(super) fn period(schedule: &str) -> Result<Duration> {
    let seconds = match Schedule::parse(schedule).context("schedule")? {
        Schedule::Every(seconds) => seconds,
        Schedule::At(fields) => {
            let minutes = u64::from(60 / fields.minutes.count_ones().max(1));
            let evenly = Schedule::parse(&format!("{}/{minutes} * * * *", fields.minutes.trailing_zeros()));
            ensure!(evenly == Ok(Schedule::At(fields)), "schedule: write one with even intervals, like `@every 5m`");
            minutes * 60
        }
    };
    Ok(Duration::from_secs(seconds.max(1)))
}

/// A continuous StatusCheck. It allows the outage that its failures in a row would take.
pub(super) fn status_check(name: &str, spec: &mut Fields) -> Result<Probe> {
    let mode = spec.take::<String>("mode")?;
    ensure!(mode.as_deref() == Some("Continuous"), "mode: only Continuous is supported: use the checks of a Scenario");
    ensure!(spec.text("type")? == "HTTP", "type: only HTTP is supported");

    let mut check = Probe::named(name);
    let interval = Duration::from_secs(spec.take::<u32>("intervalSeconds")?.unwrap_or(10).into());
    check.max_outage = Some(interval * spec.take::<u16>("failureThreshold")?.unwrap_or(3).into());
    check.timeout = Some(Duration::from_secs(spec.take::<u32>("timeoutSeconds")?.unwrap_or(1).into()));

    spec.required("http", |http| {
        ensure!(http.take::<String>("method")?.is_none_or(|method| method == "GET"), "method: only GET is supported");
        check.http = Some(http.text("url")?);
        let status = |criteria: &mut Fields| criteria.text("statusCode")?.parse().context("statusCode: give one code");
        check.status = http.within("criteria", status)?;
        Ok(())
    })?;
    Ok(check)
}
