//! `make soak`: creates and deletes the same kinds of objects for hours, and fails if a master or an agent keeps growing.
//!
//! Every sample is taken between two rounds, when the cluster holds the same objects as at the start. Rounds start at a fixed
//! rate, because the history that a master keeps is proportional to it. The machines are small, so that the log and the checkpoint
//! reach their limits in the first quarter; whatever grows after that is a leak.

use std::{
    fs,
    path::PathBuf,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::Parser;
use test_cluster::{Cluster, command::run, offline};
use tokio::signal::unix::{SignalKind, signal};

use self::verdict::{Measure, Sample};
use crate::{processes, table::say};

mod verdict;

const ROUND: &str = include_str!("soak/round.yaml");
const PROCESSES: [(&str, &str); 6] =
    [("m1", "server"), ("m2", "server"), ("m3", "server"), ("m1", "agent"), ("m2", "agent"), ("m3", "agent")];
/// About so many samples are printed.
const LINES: u32 = 120;

/// Benchmarks the growth of masters and agents while namespaces, pods, claims and CRDs come and go.
#[derive(Parser)]
struct Arguments {
    /// The kontiki program
    #[arg(long, default_value = "target/release/kontiki", value_parser = crate::processes::optimised_build)]
    kontiki: PathBuf,
    /// The length of the run. Its first quarter has to cover the time in which history and log fill
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u32).range(1..))]
    minutes: u32,
    /// The seconds from the start of one round to that of the next
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=600))]
    round_seconds: u32,
    /// The memory of each of the three machines. With more, the log takes longer to fill
    #[arg(long, default_value = "1GiB")]
    memory: String,
}

/// Runs the soak test with the program's arguments.
///
/// # Errors
/// When a round fails, a process ends, or something keeps growing.
pub fn main() -> Result<()> {
    let arguments = Arguments::parse();
    ensure!(nix::unistd::geteuid().is_root(), "the cluster needs network namespaces: run it as root");
    let program = fs::canonicalize(&arguments.kontiki).context("build it first: make build")?;
    // The signals are caught, so that an interrupted run removes its cluster.
    let runtime = crate::runtime(true)?;
    let _entered = runtime.enter();
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let stop = runtime.spawn(async move {
        tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} }
    });
    offline::close_network();
    let cluster = Cluster::up(program, &["--machines", "3", "--memory", &arguments.memory]);
    offline::add_image(&cluster, "busybox");

    let length = Duration::from_secs(60) * arguments.minutes;
    let period = Duration::from_secs(arguments.round_seconds.into());
    let samples = churn(&cluster, length, period, || stop.is_finished())?;
    let findings = verdict::judge(&samples, length)?;
    say("\n| process | measure | second quarter | last quarter | |\n|---|---|---|---|---|");
    findings.iter().for_each(|finding| say(&finding.to_string()));
    let growing = findings.iter().filter(|finding| finding.grows()).count();
    ensure!(growing == 0, "{growing} of {} measures grew by more than a tenth", findings.len());
    say("\nNothing keeps growing.");
    Ok(())
}

#[allow(clippy::disallowed_methods, reason = "the pause sets the rate, and waits for no condition")]
fn churn(cluster: &Cluster, length: Duration, period: Duration, is_stopped: impl Fn() -> bool) -> Result<Vec<Sample>> {
    say(&format!("For each process: {}", Measure::ALL.map(Measure::name).join(", ")));
    let (start, mut samples, mut next_line) = (Instant::now(), Vec::new(), Duration::ZERO);
    for number in (1_u32..).take_while(|_| start.elapsed() < length) {
        // After a slow round, the next ones start at once until they have caught up.
        thread::sleep((period * (number - 1)).saturating_sub(start.elapsed()));
        let outcome = round(cluster, &format!("soak-{number}"));
        ensure!(!is_stopped(), "it was interrupted");
        outcome.with_context(|| format!("round {number} failed; the hosts' logs end with:\n{}", cluster.logs()))?;
        let at = start.elapsed();
        let mut line = format!("{:>5} s, round {number:>4}", at.as_secs());
        for (host, role) in PROCESSES {
            let values = measure(cluster, host, role).with_context(|| format!("cannot measure {role} on {host}"))?;
            line.push_str(&format!(" | {host} {role} {}", values.map(|value| format!("{value:>3.0}")).join(" ")));
            samples.push(Sample { at, process: format!("{host} {role}"), values });
        }
        if at >= next_line {
            say(&line);
            next_line += length / LINES;
        }
    }
    Ok(samples)
}

fn round(cluster: &Cluster, name: &str) -> Result<()> {
    let kubectl = |words: &str, input: &str| {
        let file = tempfile::NamedTempFile::new()?;
        fs::write(&file, input)?;
        let said = run(cluster.kubectl("kubectl").command(words).args(["--namespace", name]).stdin(file.reopen()?));
        ensure!(said.success, "kubectl {words}: {}", said.all());
        Ok(())
    };
    kubectl("apply -f -", &ROUND.replace("ROUND", name))?;
    kubectl("wait job/fetch --for=condition=Complete --timeout=3m", "")?;
    kubectl("create -f -", &format!("apiVersion: {name}.test/v1\nkind: Thing\nmetadata: {{name: one}}"))?;
    kubectl(&format!("delete namespace/{name} crd/things.{name}.test --timeout=3m"), "")
}

/// The values of [`Measure::ALL`].
fn measure(cluster: &Cluster, host: &str, role: &str) -> Result<[f64; 4]> {
    ensure!(cluster.runs(host, role), "it has ended:\n{}", cluster.logs());
    let pid = cluster.pid(host, role).as_raw();
    let count = |what: &str| fs::read_dir(format!("/proc/{pid}/{what}")).map(|entries| entries.count() as f64);
    // `du` gives a sum even if files vanish meanwhile.
    let said = run(Command::new("du").arg("-sxk").arg(cluster.host_dir(host, role)));
    let kibibytes: f64 = said.out.split_whitespace().next().context(said.err)?.parse()?;
    Ok([processes::anonymous_mebibytes(pid)?, count("fd")?, count("task")?, kibibytes / 1024.0])
}
