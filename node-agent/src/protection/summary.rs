//! `GET /stats/summary` of the kubelet API: CPU, memory, process and file system figures of the node and its pods.
//!
//! Everything comes from cgroups and the kernel's counters. A request never scans a disk.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::node_status;
use crate::pod::context::Context;
use crate::pod::status::seconds;
use crate::runtime::{ContainerState, SandboxStatus, Stats};

/// The endpoint, without a look at who asks.
pub(crate) fn router<S: Clone + Send + Sync + 'static>(context: Arc<Context>) -> Router<S> {
    Router::new().route("/stats/summary", get(summary)).with_state(context)
}

async fn summary(State(context): State<Arc<Context>>) -> Json<Value> {
    let now = seconds(apimachinery::clock::now());
    let amounts = node_status::amounts(&context.config.dir);
    let mut node = figures(&context.runtime.node_stats().await.unwrap_or_default(), now);
    node["nodeName"] = json!(context.config.node_name);
    node["memory"]["availableBytes"] = json!(amounts.memory_available);
    node["rlimit"] = json!({ "time": now, "maxpid": amounts.processes_max, "curproc": amounts.processes });
    node["fs"] = json!({
        "time": now, "capacityBytes": amounts.storage, "availableBytes": amounts.storage_available,
        "usedBytes": amounts.storage - amounts.storage_available,
        "inodes": amounts.inodes, "inodesFree": amounts.inodes_free, "inodesUsed": amounts.inodes - amounts.inodes_free,
    });
    let mut pods = Vec::new();
    for sandbox in context.runtime.pods() {
        if context.table.by_uid(&sandbox.spec.uid).is_some() {
            pods.extend(of_pod(&context, sandbox, now).await);
        }
    }
    Json(json!({ "node": node, "pods": pods }))
}

/// `None` for a pod that has just been removed.
async fn of_pod(context: &Context, sandbox: SandboxStatus, now: Timestamp) -> Option<Value> {
    let spec = &sandbox.spec;
    let stats = context.runtime.pod_stats(&spec.uid).await.ok()?;
    let mut containers = Vec::new();
    for container in &sandbox.containers {
        let ContainerState::Running { started_at, .. } = container.state else { continue };
        let Ok(stats) = context.runtime.container_stats(&spec.uid, &container.id).await else { continue };
        let mut one = figures(&stats, now);
        one["name"] = json!(container.name);
        one["startTime"] = json!(seconds(started_at));
        containers.push(one);
    }
    let mut pod = figures(&stats, now);
    pod["podRef"] = json!({ "name": spec.name, "namespace": spec.namespace, "uid": spec.uid });
    pod["startTime"] = json!(seconds(sandbox.created_at));
    pod["containers"] = json!(containers);
    pod["process_stats"] = json!({ "process_count": stats.pids });
    Some(pod)
}

fn figures(stats: &Stats, now: Timestamp) -> Value {
    json!({
        "cpu": { "time": now, "usageCoreNanoSeconds": stats.cpu_nanos },
        "memory": {
            "time": now, "usageBytes": stats.memory_usage, "workingSetBytes": stats.memory_working_set,
            "rssBytes": stats.memory_rss, "pageFaults": stats.page_faults, "majorPageFaults": stats.major_page_faults,
        },
    })
}
