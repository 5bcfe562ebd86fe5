//! Runs simulated nodes with a real agent's connections and watches beside three masters and one real agent: at rest, in a rollout,
//! and through the death of the leader. A NetworkPolicy makes every node watch all pods.

mod applications;
mod usage;

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http::Method;
use test_cluster::{Cluster, offline};
use testing::kubernetes::Process;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::usage::{Meter, Usage};
use super::observers::NodeStates;
use crate::{api::Endpoint, table::seconds, test_clusters::endpoints};

const SIMULATOR_LOG: &str = "simulate.log";
/// How long each step may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);
const POLL: Duration = Duration::from_secs(1);
/// An agent polls the masters for ten seconds after its start.
const SETTLING: Duration = Duration::from_secs(12);
/// Each measurement at rest takes this part of the run. By default that is a minute, which covers nearly all that a node repeats.
const RESTS_PER_RUN: u32 = 10;
/// The masters have caught up when they use at most so many times what they use at rest.
const CALM: f64 = 1.5;
/// Masters that have not caught up by then are measured anyway.
const CALM_TIMEOUT: Duration = Duration::from_secs(120);

/// What is run.
pub struct Options {
    /// The `kontiki` of the masters and the agent.
    pub program: PathBuf,
    /// The `kontiki` that simulates the nodes.
    pub simulator: PathBuf,
    /// Simulated nodes.
    pub nodes: u32,
    /// Running pods on them.
    pub pods: usize,
    /// How long the nodes run after all have connected. The run is longer if its steps need more time.
    pub duration: Duration,
    /// Where the logs are kept.
    pub logs: Option<PathBuf>,
}

type Report<'a> = &'a mut dyn FnMut(&str, String);

/// Runs it, and gives each measurement and its result to `report`. The calling thread moves into a new network namespace.
///
/// # Errors
/// When a node was ever NotReady, or a step does not end.
pub async fn run(options: &Options, report: Report<'_>) -> Result<()> {
    let program = fs::canonicalize(&options.program).context("build it first: make build")?;
    offline::close_network();
    let cluster = Cluster::up(program, &["--masters", "3", "--workers", "1"]);
    let masters = endpoints(&cluster)?;

    // Each master is watched, so that the death of one hides nothing.
    let states: Vec<NodeStates> = masters.iter().map(NodeStates::watch).collect();
    let scenario = Scenario { options, cluster: &cluster, masters };
    let outcome = scenario.run(report).await;

    let not_ready = states.iter().map(NodeStates::ever_not_ready).max().unwrap_or_default();
    let suspected = states.iter().map(NodeStates::ever_suspected).max().unwrap_or_default();
    report("nodes whose Lease ever lapsed", suspected.to_string());
    report("nodes that were ever NotReady", not_ready.to_string());
    if let Some(logs) = &options.logs {
        keep_logs(&cluster, logs).with_context(|| format!("cannot keep the logs in {}", logs.display()))?;
    }
    ensure!(not_ready == 0, "{not_ready} nodes were NotReady");
    outcome
}

struct Scenario<'a> {
    options: &'a Options,
    cluster: &'a Cluster,
    masters: Vec<Endpoint>,
}

impl Scenario<'_> {
    async fn run(&self, report: Report<'_>) -> Result<()> {
        let kubectl = self.cluster.kubectl("kubectl");
        applications::isolate(&kubectl);
        self.until_watching(0).await?;
        sleep(SETTLING).await;
        let alone = self.rest(None).await?;
        alone.report("at rest with one agent", report);

        let start = Instant::now();
        let simulator = self.simulate()?;
        let pid = Some(i32::try_from(simulator.id())?);
        self.until_watching(self.options.nodes).await?;
        let connected = Instant::now();
        report("until all nodes have their watches", seconds(connected - start));

        sleep(SETTLING).await;
        let empty = self.rest(pid).await?;
        empty.report("at rest without pods", report);
        let each = (empty.cores() - alone.cores()) / f64::from(self.options.nodes);
        report("**a node at rest**, for all masters together", format!("{:.3}% of a core", 100.0 * each));

        let start = Instant::now();
        applications::deploy(&kubectl, self.options.pods).await?;
        report("until all pods are Running", seconds(start.elapsed()));
        self.calm_down(&empty).await;
        let full = self.rest(pid).await?;
        full.report("at rest with all pods", report);

        let meter = Meter::start(self.cluster, pid)?;
        let start = Instant::now();
        let replaced = applications::roll_out(&kubectl).await?;
        report(&format!("until a rollout has replaced {replaced} pods behind a Service"), seconds(start.elapsed()));
        self.calm_down(&full).await;
        meter.stop()?.report_beyond(&full, "in the rollout", report);

        self.kill_leader(report).await?;
        sleep_until(connected + self.options.duration - self.rest_time()).await;
        self.calm_down(&full).await;
        self.rest(pid).await?.report("at rest in the end", report);
        self.until_watching(self.options.nodes).await?;
        report("the nodes have run for", seconds(connected.elapsed()));
        Ok(())
    }

    fn simulate(&self) -> Result<Process> {
        let mut command = Command::new(&self.options.simulator);
        command.args(["simulate", "nodes", &self.options.nodes.to_string(), "--no-taint", "--kubeconfig"]);
        command.arg(self.cluster.dir().join("kubeconfig"));
        Process::spawn(&mut command, &self.cluster.dir().join(SIMULATOR_LOG)).context("cannot start the simulator")
    }

    fn rest_time(&self) -> Duration {
        self.options.duration / RESTS_PER_RUN
    }

    async fn rest(&self, simulator: Option<i32>) -> Result<Usage> {
        let meter = Meter::start(self.cluster, simulator)?;
        sleep(self.rest_time()).await;
        meter.stop()
    }

    /// Waits until the masters have sent the nodes the changes of the last step.
    async fn calm_down(&self, rest: &Usage) {
        let deadline = Instant::now() + CALM_TIMEOUT;
        while Instant::now() < deadline && usage::cores_now(self.cluster).await > rest.cores() * CALM {}
    }

    /// Cuts the leader's power, and restores it when its nodes have moved to the other masters.
    async fn kill_leader(&self, report: Report<'_>) -> Result<()> {
        let leader = self.cluster.leader();
        let names = self.cluster.masters();
        let survivors = names.iter().zip(&self.masters).filter(|((name, _), _)| *name != leader);
        let survivors = Scenario { masters: survivors.map(|(_, endpoint)| endpoint.clone()).collect(), ..*self };

        let start = Instant::now();
        self.cluster.power_off(&leader);
        survivors.until_watching(self.options.nodes).await?;
        report(&format!("{leader} loses power as the leader, until all nodes watch again"), seconds(start.elapsed()));

        // A node that had stopped renewing would have lost its Lease by then.
        sleep(SETTLING).await;
        self.cluster.power_on(&leader);
        self.until_watching(self.options.nodes).await
    }

    /// Waits until all masters respond, and the agent and so many simulated nodes watch both their own pods and all pods.
    async fn until_watching(&self, simulated: u32) -> Result<()> {
        // The simulator has one more, to report on its nodes' pods.
        let wanted = 2 * (simulated + 1) + u32::from(simulated > 0);
        let waited = until(async || {
            let mut open = 0;
            for master in &self.masters {
                open += timeout(POLL * 10, pod_watches(master)).await??;
            }
            ensure!(open >= wanted, "the masters serve {open} of {wanted} watches of pods");
            Ok(())
        });
        let log = || fs::read_to_string(self.cluster.dir().join(SIMULATOR_LOG)).unwrap_or_default();
        waited.await.with_context(|| format!("the nodes do not watch. The simulator's output:\n{}", log()))
    }
}

/// Repeats `check` until it succeeds, or returns its last error.
async fn until(mut check: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        match check().await {
            Err(_) if Instant::now() < deadline => sleep(POLL).await,
            outcome => return outcome,
        }
    }
}

async fn pod_watches(master: &Endpoint) -> Result<u32> {
    let metrics = master.connect().await?.fetch(Method::GET, "/metrics", Bytes::new()).await?;
    let is_wanted =
        |line: &&str| line.starts_with("apiserver_longrunning_requests") && line.contains(r#"resource="pods""#);
    let lines = str::from_utf8(&metrics)?.lines().filter(is_wanted);
    Ok(lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u32>().ok()).sum())
}

fn keep_logs(cluster: &Cluster, directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)?;
    for (name, _) in cluster.masters() {
        fs::copy(cluster.host_dir(&name, "server").with_extension("log"), directory.join(format!("{name}.log")))?;
    }
    fs::copy(cluster.host_dir("w1", "agent").with_extension("log"), directory.join("w1.log"))?;
    let simulator = fs::read(cluster.dir().join(SIMULATOR_LOG)).unwrap_or_default();
    Ok(fs::write(directory.join(SIMULATOR_LOG), simulator)?)
}
