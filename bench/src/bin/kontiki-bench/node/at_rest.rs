//! What a real and a simulated node cost three masters while nothing happens: the difference to a cluster with two workers.

use std::{path::Path, process::Command, time::Duration};

use anyhow::Result;
use bench::processes::processor_time;
use test_cluster::{Cluster, offline};
use testing::kubernetes::Process;
use tokio::time::{Instant, sleep};

const FEW: u32 = 2;
/// Nodes poll the masters for ten seconds after their start.
const SETTLING: Duration = Duration::from_secs(20);
/// Covers everything that a node does once a minute.
const MEASURING: Duration = Duration::from_secs(60);

/// The rows of a table, with `nodes` further nodes of each kind.
pub(super) async fn measure(program: &Path, nodes: u32) -> Result<Vec<String>> {
    offline::close_network();
    let up = |workers: u32| Cluster::up(program, &["--masters", "3", "--workers", &workers.to_string()]);
    let real = percent_of_a_core(&up(FEW + nodes)).await;
    let cluster = up(FEW);
    let few = percent_of_a_core(&cluster).await;
    let mut command = Command::new(program);
    command.args(["simulate", "nodes", &nodes.to_string(), "--kubeconfig"]).arg(cluster.dir().join("kubeconfig"));
    let _simulator = Process::spawn(&mut command, &cluster.dir().join("simulate.log"))?;
    let simulated = percent_of_a_core(&cluster).await;
    cluster.kubectl("kubectl").ok(&format!("wait --for=condition=Ready node/simulated-{nodes} --timeout=1s"));
    let each = |all: f64| (all - few) / f64::from(nodes);
    Ok(vec![
        "| at rest | share of a core |\n|---|---|".to_owned(),
        format!("| a master of three, with {FEW} workers | {:.2}% |", few / 3.0),
        format!("| all masters, for each of {nodes} more real nodes | {:.3}% |", each(real)),
        format!("| all masters, for each of {nodes} simulated nodes | {:.3}% |", each(simulated)),
    ])
}

async fn percent_of_a_core(cluster: &Cluster) -> f64 {
    let pids: Vec<i32> = cluster.masters().iter().map(|(name, _)| cluster.pid(name, "server").as_raw()).collect();
    sleep(SETTLING).await;
    let (start, before) = (Instant::now(), processor_time(&pids));
    sleep(MEASURING).await;
    100.0 * processor_time(&pids).saturating_sub(before).div_duration_f64(start.elapsed())
}
