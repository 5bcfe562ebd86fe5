//! Measures a Kontiki cluster at rest, fills it with Running pods, measures it at rest again, and kills its leader.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use tokio::time::sleep;

use super::{
    control_plane::ControlPlane,
    failover,
    observers::PodCount,
    rest::Rest,
    workload::{self, Placement},
    writes::Writes,
};
use crate::{api::Endpoint, processes, table::seconds};

/// How long a cluster is measured at rest by default: five rounds of Lease renewals.
pub const REST: Duration = Duration::from_secs(15);
const NAMESPACES: usize = 10;
/// How many of the slowest writes are shown.
const SLOWEST: usize = 5;
/// How long writes to the full cluster are measured.
const WRITING: Duration = Duration::from_secs(6);
/// Longer than the grace period of a node's lease.
const OBSERVATION: Duration = Duration::from_secs(12);

/// The size of the cluster.
#[derive(Clone, Copy)]
pub struct Size {
    /// With fewer than three, no leader is killed.
    pub masters: usize,
    /// Simulated nodes.
    pub nodes: usize,
    /// Running pods. Without any, the cluster is only measured at rest.
    pub pods: usize,
}

/// How the cluster is observed.
pub struct Options {
    /// How long it is measured at rest.
    pub rest: Duration,
    /// Where the logs of the masters and the simulator are kept.
    pub logs: Option<PathBuf>,
}

/// Runs it, and gives each measurement and its result to `report`.
///
/// # Errors
/// When the cluster does not start, or pods do not run.
pub async fn run(program: &Path, simulator: &Path, size: Size, report: &mut dyn FnMut(&str, String)) -> Result<()> {
    run_with(program, simulator, size, &Options { rest: REST, logs: None }, report).await
}

/// The same with options.
///
/// # Errors
/// When the cluster does not start, or pods do not run.
pub async fn run_with(
    program: &Path,
    simulator: &Path,
    size: Size,
    options: &Options,
    report: &mut dyn FnMut(&str, String),
) -> Result<()> {
    let mut plane = ControlPlane::kontiki_with_logs(program, size.masters, options.logs.as_deref()).await?;
    let endpoint = plane.endpoint().clone();
    let start = Instant::now();
    let nodes = plane.add_nodes(simulator, size.nodes, &["--shared-connections"]).await?;
    report("until all nodes take pods", seconds(start.elapsed()));
    let masters = plane.masters().context("only Kontiki has masters")?;
    if let Some(index) = masters.endpoints().iter().position(|master| master.address == endpoint.address) {
        report("the master of the simulator and all other clients", format!("m{}", index + 1));
    }
    Rest::measure(masters, &nodes.pids(), options.rest).await?.report("at rest without pods", report);

    if size.pods > 0 {
        fill(&endpoint, size.pods, report).await?;
        Rest::measure(masters, &nodes.pids(), options.rest).await?.report("at rest with all pods", report);
        let (_sender, running) = tokio::sync::watch::channel(size.pods);
        let wait = async {
            sleep(WRITING).await;
            anyhow::Ok(())
        };
        let writes = Writes::during(&endpoint, "full", &running, wait).await?;
        report("writes of another client afterwards", writes.summary());
    }
    report("resident memory of each master (peak)", memory(&masters.pids())?);
    report("resident memory of the simulator (peak)", memory(&nodes.pids())?);
    report("nodes that were ever NotReady", nodes.states.ever_not_ready().to_string());

    if size.masters >= 3 && size.pods > 0 {
        let nodes_have_master = failover::measure(masters, &endpoint, report).await?;
        if nodes_have_master {
            sleep(OBSERVATION).await;
            report("nodes that were ever NotReady, after that too", nodes.states.ever_not_ready().to_string());
        }
    }
    Ok(())
}

/// Creates the pods while another client writes, and waits until all are Running.
async fn fill(endpoint: &Endpoint, pods: usize, report: &mut dyn FnMut(&str, String)) -> Result<()> {
    let mut connection = endpoint.connect().await?;
    let namespaces: Vec<String> = (0..NAMESPACES).map(|number| format!("large-{number}")).collect();
    for namespace in &namespaces {
        workload::create_namespace(&mut connection, namespace).await?;
    }
    let mut running = PodCount::watch(endpoint, None, PodCount::RUNNING);
    let (start, counter) = (Instant::now(), running.counter());
    let work = async {
        workload::deploy(&mut connection, &namespaces, pods, Placement::Plain).await?;
        running.reach(pods).await
    };
    let writes = Writes::during(endpoint, "filling", &counter, work).await?;
    let rate = pods as f64 / start.elapsed().as_secs_f64();
    report("until all pods are Running", format!("{}, {rate:.0} pods/s", seconds(start.elapsed())));
    report("writes of another client meanwhile", writes.summary());
    for (rank, write) in writes.slowest(SLOWEST).into_iter().enumerate() {
        report(&format!("worst write meanwhile, number {}", rank + 1), write);
    }
    Ok(())
}

fn memory(pids: &[i32]) -> Result<String> {
    let of = |pid: &i32| -> Result<String> {
        Ok(format!("{:.0} MiB ({:.0} MiB)", processes::resident_mebibytes(*pid)?, processes::peak_mebibytes(*pid)?))
    };
    Ok(pids.iter().map(of).collect::<Result<Vec<_>>>()?.join(", "))
}
