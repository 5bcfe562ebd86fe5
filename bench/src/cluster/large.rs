//! Fills a Kontiki cluster with Running pods, and then kills its leader.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use http::{Method, Request, StatusCode, header};
use nix::sys::signal::Signal;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{
    control_plane::ControlPlane,
    observers::PodCount,
    rates::idle_cores,
    workload::{self, Placement},
};
use crate::{
    api::{COLLECTION, Endpoint, JSON},
    load::{self, Figures},
    processes,
    server::{Members as _, leader},
    table::{millis, seconds},
};

const NAMESPACES: usize = 10;
/// The pause of the client that measures writes.
const WRITE_PAUSE: Duration = Duration::from_millis(20);
/// Longer than the grace period of a node's lease.
const OBSERVATION: Duration = Duration::from_secs(12);

/// The size of the cluster.
#[derive(Clone, Copy)]
pub struct Size {
    /// With fewer than three, no leader is killed.
    pub masters: usize,
    /// Simulated nodes.
    pub nodes: usize,
    /// Running pods.
    pub pods: usize,
}

/// Runs it, and gives each measurement and its result to `report`.
///
/// # Errors
/// When the cluster does not start, or pods do not run.
pub async fn run(program: &Path, simulator: &Path, size: Size, report: &mut dyn FnMut(&str, String)) -> Result<()> {
    let mut plane = ControlPlane::kontiki(program, size.masters).await?;
    let endpoint = plane.endpoint().clone();
    let start = Instant::now();
    let nodes = plane.add_nodes(simulator, size.nodes, &[]).await?;
    report("until all nodes take pods", seconds(start.elapsed()));

    let start = Instant::now();
    let writes = writes_during(&endpoint, "filling", fill(&endpoint, size.pods)).await?;
    let rate = size.pods as f64 / start.elapsed().as_secs_f64();
    report("until all pods are Running", format!("{}, {rate:.0} pods/s", seconds(start.elapsed())));
    report("writes of another client meanwhile", writes);

    let (masters, simulator) = (plane.pids(), nodes.pids());
    let rest = async {
        sleep(OBSERVATION / 2).await;
        let (masters, simulator) = tokio::join!(idle_cores(&masters), idle_cores(&simulator));
        report("cores in use afterwards: all masters, the simulator", format!("{masters:.2}, {simulator:.2}"));
        anyhow::Ok(())
    };
    let writes = writes_during(&endpoint, "full", rest).await?;
    report("writes of another client afterwards", writes);
    report("resident memory of each master (peak)", memory(&masters)?);
    report("resident memory of the simulator (peak)", memory(&simulator)?);
    report("nodes that were ever NotReady", nodes.states.ever_not_ready().to_string());

    if size.masters >= 3 {
        let (created, bound) = lose_leader(&mut plane).await?;
        report("leader killed, until a new Deployment has a pod", seconds(created));
        report("leader killed, until that pod is bound", seconds(bound));
        sleep(OBSERVATION).await;
        report("nodes that were ever NotReady, after that too", nodes.states.ever_not_ready().to_string());
    }
    Ok(())
}

async fn fill(endpoint: &Endpoint, pods: usize) -> Result<()> {
    let mut connection = endpoint.connect().await?;
    let namespaces: Vec<String> = (0..NAMESPACES).map(|number| format!("large-{number}")).collect();
    for namespace in &namespaces {
        workload::create_namespace(&mut connection, namespace).await?;
    }
    let mut running = PodCount::watch(endpoint, None, PodCount::RUNNING);
    workload::deploy(&mut connection, &namespaces, pods, Placement::Plain).await?;
    running.reach(pods).await
}

/// The latencies of one client that creates ConfigMaps for as long as `work` takes.
async fn writes_during(endpoint: &Endpoint, prefix: &str, work: impl Future<Output = Result<()>>) -> Result<String> {
    let (start, mut times, mut errors) = (Instant::now(), load::times(), 0);
    let mut connection = endpoint.connect().await?;
    let write = async {
        for number in 0_u64.. {
            let metadata = json!({"name": format!("{prefix}-{number}")});
            let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}).to_string();
            let sent = Instant::now();
            errors += u64::from(connection.ask(Method::POST, COLLECTION, body.into()).await.is_err());
            load::note(&mut times, sent.elapsed());
            sleep(WRITE_PAUSE).await;
        }
    };
    tokio::select! {
        done = work => done?,
        () = write => {}
    }
    let Figures { p50, p99, count, .. } = Figures::of(&times, start.elapsed(), errors);
    let worst = millis(Duration::from_micros(times.max()));
    Ok(format!("p50 {}, p99 {}, worst {worst}; {errors} of {count} failed", millis(p50), millis(p99)))
}

fn memory(pids: &[i32]) -> Result<String> {
    let of = |pid: &i32| -> Result<String> {
        Ok(format!("{:.0} MiB ({:.0} MiB)", processes::resident_mebibytes(*pid)?, processes::peak_mebibytes(*pid)?))
    };
    Ok(pids.iter().map(of).collect::<Result<Vec<_>>>()?.join(", "))
}

/// From the leader's death until a Deployment that is created then has a pod, and until that is bound.
async fn lose_leader(plane: &mut ControlPlane) -> Result<(Duration, Duration)> {
    const NAMESPACE: &str = "failover";
    let endpoint = plane.endpoint().clone();
    let masters = plane.masters().context("only Kontiki has a leader")?;
    workload::create_namespace(&mut endpoint.connect().await?, NAMESPACE).await?;
    let [mut created, mut bound] =
        ["", PodCount::BOUND].map(|fields| PodCount::watch(&endpoint, Some(NAMESPACE), fields));
    sleep(Duration::from_secs(1)).await;
    let lost = leader(&*masters).await?;
    anyhow::ensure!(masters.endpoints()[lost].address != endpoint.address, "the leader changed during the run");
    let start = Instant::now();
    masters.end(lost, Signal::SIGKILL)?;
    timeout(Duration::from_secs(60), create_deployment(&endpoint, NAMESPACE)).await.context("no write succeeds")??;
    created.reach(1).await?;
    let created = start.elapsed();
    bound.reach(1).await?;
    Ok((created, start.elapsed()))
}

async fn create_deployment(endpoint: &Endpoint, namespace: &str) -> Result<()> {
    let mut connection = endpoint.connect().await?;
    loop {
        let request = Request::post(workload::deployments(namespace)).header(header::CONTENT_TYPE, JSON);
        let body = workload::deployment("after", 1, Placement::Plain).to_string();
        let (status, _) = connection.send(request, body.into()).await?;
        if status.is_success() || status == StatusCode::CONFLICT {
            return Ok(());
        }
        sleep(Duration::from_millis(10)).await;
    }
}
