//! Single faults: a scenario of one step, or a fault of a host or zone that lasts until `kontiki chaos heal`.

use std::{path::Path, time::Duration};

use anyhow::{Context as _, Result, anyhow, bail};
use kontiki_access::{
    cluster::{Cluster, Host},
    etcd::Access,
    output::Output,
};
use serde_json::json;
use tokio::time::Instant;

use super::{
    driver::{Driver, begun},
    plan::Plan,
    preflight::{self, PAUSE},
};
use crate::{
    api::retry,
    args::{SingleArgs, VictimArgs},
    clients::session::Session,
    faults::{
        self, Action, Fault,
        guard::Guard,
        injection::Injection,
        power, process,
        record::{self, Undo},
        step::{DURATION_MAX, Step, Victim},
        zones,
    },
    observer::Observer,
    scenario::Scenario,
    usage::{Usage, cluster},
};

/// How long it may take to find out who leads.
const TIMEOUT: Duration = Duration::from_secs(10);
const NO_LEADER: &str = "no master leads: `kontiki status` shows more";

/// The faults, one line each.
pub(crate) fn list(output: Output, say: &mut dyn FnMut(&str)) {
    if output == Output::Json {
        let items = Vec::from_iter(faults::named().map(|fault| json!({"name": fault.name, "about": fault.about})));
        return say(&format!("{:#}", json!({"items": items})));
    }
    for fault in faults::named() {
        say(&format!("{:<25} {}", fault.name, fault.about));
    }
}

/// Injects the first fault if the victim is a host or a zone, and the second if it is pods.
pub(crate) async fn inject(
    [of_host, of_pods]: [&str; 2],
    args: &VictimArgs,
    single: &SingleArgs,
    keep_run_dir: bool,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    let victim = Victim::from(args.victim.as_str());
    let zone = victim.zone.clone();
    let is_host = victim.is_of_hosts();
    let step = Step::new(faults::parse(if is_host { of_host } else { of_pods })?, Some(victim), single.length);
    if !is_host || single.length.is_some() {
        return timed(step, single, keep_run_dir, &args.folder.dir, say).await;
    }
    let cluster = cluster_for(&step, single, &args.folder.dir)?;
    let _held = record::hold_with_timeout(&cluster)?
        .context("another `kontiki chaos` is running on this cluster: add --for, or wait until it finishes")?;
    let access = Access::load(&cluster.dir.join("etcd"))?;
    let observer = Observer::start(&cluster, &access);
    // A worker can be hit at once while no master runs.
    let is_worker = cluster.hosts.iter().any(|host| host.name == args.victim && !host.master);
    let leader =
        if is_worker { None } else { retry(TIMEOUT, PAUSE, async || observer.leader().context(NO_LEADER)).await.ok() };
    let hosts = match &zone {
        Some(zone) => cluster.hosts_in(zone),
        None => vec![host_name(&cluster, &args.victim, leader.as_ref().map(|(leader, _)| leader.as_str()))?],
    };
    let listed = faults::abridged(&hosts);
    let name = zone.map(|zone| format!("Zone {zone} ({listed})")).unwrap_or(listed);

    // The kernel removes a filter soon after this length, and this one has to last until `heal`.
    let mut injection = Injection::prepare(&cluster, step.fault, hosts.clone(), DURATION_MAX, 0).await?;
    injection.run_dir = power::run_dir(keep_run_dir);
    injection.inject(&cluster, &access).await?;
    if single.output == Output::Json {
        say(&begun(step.fault, &injection.hosts));
        return Ok(());
    }
    let (what, undo) = match step.fault.action {
        Action::Kill => ("was killed", "start it again"),
        Action::Pause => ("is paused", "resume it"),
        Action::Unplug | Action::Filter(_) => ("is cut off", "reconnect it"),
        _ => ("was powered off", "boot it"),
    };
    if let Some((_, term)) = leader.filter(|(leader, _)| hosts.contains(leader)) {
        say(&format!("{name} {what}; it led term {term}."));
        let began = Instant::now();
        let successor = || observer.leader().filter(|(other, now)| !hosts.contains(other) && *now > term);
        say(&match retry(TIMEOUT, PAUSE, async || successor().context(NO_LEADER)).await {
            Ok((other, term)) => format!("{other} leads term {term} after {:.2} s.", began.elapsed().as_secs_f64()),
            Err(_) => format!("No other master leads after {} s.", TIMEOUT.as_secs()),
        });
    } else if matches!(step.fault.action, Action::Kill | Action::Pause) {
        say(&format!("The {} of {name} {what}.", step.fault.role(&cluster, &name)));
    } else {
        say(&format!("{name} {what}."));
    }
    say(&format!("Run `kontiki chaos heal` to {undo}."));
    Ok(())
}

/// Runs one step. It has a record and a guard of its own, so it can run beside other commands, and leaves their faults alone.
pub(crate) async fn timed(
    step: Step,
    args: &SingleArgs,
    keep_run_dir: bool,
    dir: &Path,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    let (cluster, namespace) = (cluster_for(&step, args, dir)?, args.namespace.clone());
    let scenario = Scenario { namespace, steps: vec![step], keep_run_dir, ..Scenario::default() };
    let plan = Plan::of(scenario, rand::random(), Some(&cluster), Fault::machine_lacks)?;
    preflight::programs(&plan.faults())?;
    record::use_own(std::process::id());
    let _guard = Guard::start(&cluster, Some(std::process::id()))?;
    let session = Session::open(&cluster, 0).await?;
    let observer = Observer::start(&cluster, &session.access);
    let mut driver = Driver::new(&cluster, &session, &observer, &plan, say).await?;
    driver.output = args.output;
    let injected = driver.inject(&plan.scenario.steps[0], Duration::ZERO).await?;
    let injected = injected.context("it was interrupted")?;
    match args.output {
        Output::Json => driver.say(&injected.json().to_string()),
        Output::Table => injected.proof.iter().for_each(|proof| driver.say(&format!("The fault has ended: {proof}."))),
    }
    injected.proof.map(drop).map_err(|why| anyhow!("the fault had no effect: {why}"))
}

/// The cluster of a directory, if the step suits it and the flags.
fn cluster_for(step: &Step, args: &SingleArgs, dir: &Path) -> Result<Cluster> {
    if args.namespace.is_some() && step.victim.as_ref().is_none_or(Victim::is_of_hosts) {
        return Err(Usage("--namespace is for pods: name one like pod/web, or leave it out".into()).into());
    }
    let cluster = cluster(dir)?;
    step.check(Some(&cluster)).map_err(Usage::of)?;
    Ok(cluster)
}

/// Undoes the power cut of one host, or of the hosts of a zone.
pub(crate) fn power_on(args: &VictimArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let cluster = cluster(&args.folder.dir)?;
    let mut hosts = match Victim::from(args.victim.as_str()).zone {
        Some(zone) => zones::hosts(&cluster, &zone).map_err(Usage::of)?,
        None => vec![args.victim.clone()],
    };

    let _held = record::hold_with_timeout(&cluster)?.context(preflight::BUSY)?;
    let unhealed = record::load(&cluster)?;
    hosts.retain(|host| unhealed.contains(&Undo::PowerOn(host.clone())));
    if hosts.is_empty() {
        let fix = "name a host or zone that `kontiki chaos power-off` has hit without --for";
        return Err(Usage(format!("{} is not off: {fix}", args.victim)).into());
    }

    record::heal_one(&cluster, &Vec::from_iter(hosts.iter().flat_map(|host| power::boot(&cluster, host))))?;
    for host in hosts {
        say(&format!("{host} has power, and its processes are started."));
    }
    Ok(())
}

/// Undoes everything that is written down.
pub(crate) async fn heal(dir: &Path, say: &mut dyn FnMut(&str)) -> Result<()> {
    let cluster = cluster(dir)?;
    let held = record::hold_with_timeout(&cluster)?;
    let Some(_held) = held else {
        bail!("a `kontiki chaos` run is in progress and heals its own faults; stop it with Ctrl-C");
    };
    let (undone, _) = record::heal(&cluster)?;
    if !record::load_all(&cluster)?.is_empty() {
        say("A timed fault is under way. It ends by itself, or when you end its command.");
    } else if undone.is_empty() {
        say("There is nothing to heal.");
    }
    for undone in undone {
        say(&format!("Healed: {}", undone.describe()));
    }
    Ok(())
}

fn host_name(cluster: &Cluster, victim: &str, leader: Option<&str>) -> Result<String> {
    let leader = leader.context(NO_LEADER);
    Ok(match victim {
        "leader" => leader?.to_owned(),
        "follower" => {
            let leader = leader?;
            let follows = |host: &&Host| host.name != leader && process::of(cluster, &host.name, "server").is_ok();
            cluster.masters().find(follows).context("there is no running follower")?.name.clone()
        }
        host => host.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_is_refused_unless_the_victims_are_pods() {
        let dir = tempfile::tempdir().unwrap();
        let args = SingleArgs { length: None, namespace: Some("shop".into()), output: Output::Table };
        for (victim, named) in [(Some("w1"), "--namespace"), (None, "--namespace"), (Some("pod/web"), "no cluster")] {
            let step = Step::new(faults::parse("pause").unwrap(), victim.map(Victim::from), None);
            let error = cluster_for(&step, &args, dir.path()).unwrap_err().to_string();
            assert!(error.contains(named), "{victim:?}: {error}");
        }
    }
}
