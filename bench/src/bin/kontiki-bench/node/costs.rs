//! What nodes cost three masters, at rest and in a rollout: the difference between a cluster with five workers and a larger one.

use std::{path::Path, process::Command, time::Duration};

use anyhow::Result;
use bench::{processes::processor_time, test_clusters::master_pids};
use test_cluster::{Cluster, offline};
use testing::kubernetes::Process;
use tokio::time::{Instant, sleep};

const FEW: u32 = 5;
const PODS: u32 = 100;
/// Nodes poll the masters for ten seconds after their start.
const SETTLING: Duration = Duration::from_secs(20);
/// Covers everything that a node does once a minute.
const AT_REST: Duration = Duration::from_secs(60);
/// The cost with running pods, which is subtracted from that of their rollout, is measured for this long.
const BEFORE_ROLLOUT: Duration = Duration::from_secs(15);

/// The CPU time that a cluster took for some work, all in seconds.
struct Usage {
    masters: f64,
    agents: f64,
    elapsed: f64,
}

/// The rows of two tables, with `nodes` further nodes of each kind.
pub(super) async fn measure(program: &Path, nodes: u32) -> Result<Vec<String>> {
    offline::close_network();
    let up = |workers: u32| Cluster::up(program, &["--masters", "3", "--workers", &workers.to_string()]);
    let many = FEW + nodes;
    let cluster = up(many);
    let (real, large) = (percent_of_a_core(&cluster).await, rollout(&cluster, many).await);
    drop(cluster);
    let small = rollout(&up(FEW), FEW).await;
    let cluster = up(FEW);
    let few = percent_of_a_core(&cluster).await;
    let mut command = Command::new(program);
    command.args(["simulate", "nodes", &nodes.to_string(), "--kubeconfig"]).arg(cluster.dir().join("kubeconfig"));
    let _simulator = Process::spawn(&mut command, &cluster.dir().join("simulate.log"))?;
    let simulated = percent_of_a_core(&cluster).await;
    cluster.kubectl("kubectl").ok(&format!("wait --for=condition=Ready node/simulated-{nodes} --timeout=1s"));
    let each = |all: f64| (all - few) / f64::from(nodes);
    let row = |who, small: f64, large: f64| format!("| {who} | {small:.1} s | {large:.1} s | {:.2} |", large / small);
    Ok(vec![
        "| at rest | share of a core |\n|---|---|".to_owned(),
        format!("| a master of three, with {FEW} workers | {:.2}% |", few / 3.0),
        format!("| all masters, for each of {nodes} more real nodes | {:.3}% |", each(real)),
        format!("| all masters, for each of {nodes} simulated nodes | {:.3}% |", each(simulated)),
        format!("\n| CPU time for a rollout of {PODS} pods | {FEW} nodes | {many} nodes | ratio |\n|---|---|---|---|"),
        row("all masters", small.masters, large.masters),
        row("all agents", small.agents, large.agents),
    ])
}

async fn percent_of_a_core(cluster: &Cluster) -> f64 {
    sleep(SETTLING).await;
    let used = usage(cluster, 0, sleep(AT_REST)).await;
    100.0 * used.masters / used.elapsed
}

/// Replaces all pods behind a Service, until the last old one is gone. The cost at rest is subtracted.
async fn rollout(cluster: &Cluster, workers: u32) -> Usage {
    let kubectl = cluster.kubectl("kubectl");
    kubectl.ok(&format!("create deployment web --image=kontiki.io/demo:1 --replicas={PODS}"));
    kubectl.ok("expose deployment web --port=80 --target-port=8080");
    kubectl.ok("rollout status deployment/web --timeout=120s");
    sleep(SETTLING).await;
    let rest = usage(cluster, workers, sleep(BEFORE_ROLLOUT)).await;
    let work = async {
        kubectl.ok(r#"patch deployment web -p {"spec":{"template":{"metadata":{"labels":{"new":"true"}}}}}"#);
        kubectl.ok("rollout status deployment/web --timeout=120s");
        kubectl.ok("wait --for=delete pods -l app=web,!new --timeout=120s");
    };
    let Usage { masters, agents, elapsed } = usage(cluster, workers, work).await;
    let share = elapsed / rest.elapsed;
    Usage { masters: masters - rest.masters * share, agents: agents - rest.agents * share, elapsed }
}

async fn usage(cluster: &Cluster, workers: u32, work: impl Future<Output = ()>) -> Usage {
    let masters = master_pids(cluster);
    let agents: Vec<i32> = (1..=workers).map(|number| cluster.pid(&format!("w{number}"), "agent").as_raw()).collect();
    let so_far = || [&masters, &agents].map(|pids| processor_time(pids).as_secs_f64());
    let (start, before) = (Instant::now(), so_far());
    work.await;
    let after = so_far();
    Usage { masters: after[0] - before[0], agents: after[1] - before[1], elapsed: start.elapsed().as_secs_f64() }
}
