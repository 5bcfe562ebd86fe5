//! Reports the node's pool and [`tasks`] in an annotation of its Node, and deletes the volumes that the controller lists in another.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use client::EventRecorder;
use client::event_recorder::{Note, Severity, node_reference};
use client::local_storage::{self, DELETE, REPORT, Report};
use client::storage_tasks;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::{Patch, PatchParams};
use node_agent_runtime::runtime::Runtime;
use serde_json::json;
use tokio::sync::watch;

use super::plugins::device::MKFS_EXT4;
use super::plugins::local::pool::Pool;
use super::plugins::{loop_device, on_thread, unmet};
use super::tasks::{self, Node as TaskNode, Runner};
use super::{VolumeError, VolumeManager};
use crate::api_errors::ErrorLog;
use crate::config::Config;
use crate::pod::table::PodTable;

const INTERVAL: Duration = Duration::from_secs(10);
/// While a volume to delete is still in use, or the report could not be sent.
const RETRY: Duration = Duration::from_secs(1);
/// What the list of stored volumes may take of the Node's 256 KiB of annotations.
const STORED_BYTES_MAX: usize = 112 << 10;

/// What the report needs.
pub(crate) struct Inputs {
    pub(crate) config: Arc<Config>,
    /// This node's own object.
    pub(crate) node: watch::Receiver<Option<Node>>,
    /// Bytes of the disk that are reserved, or that the eviction thresholds keep free.
    pub(crate) kept_free: u64,
    pub(crate) recorder: EventRecorder,
    /// For pausing the pods of a volume, and for their hooks.
    pub(crate) pods: (Arc<VolumeManager>, Runtime, PodTable),
}

/// Runs until it is dropped.
pub(crate) async fn run(inputs: Inputs) {
    let inputs = Arc::new(inputs);
    let nodes: Api<Node> = Api::all(inputs.config.client.clone());
    let mut own = inputs.node.clone();
    let mut errors = ErrorLog::new("report the node's local storage");
    let (manager, runtime, table) = inputs.pods.clone();
    let mut runner = Runner::new(TaskNode { config: inputs.config.clone(), manager, runtime, table }).await;
    loop {
        let annotations = own.borrow_and_update().as_ref().map(|node| node.metadata.annotations.clone());
        let mut pause = INTERVAL;
        if let Some(annotations) = annotations.map(Option::unwrap_or_default) {
            let requests = annotations.get(DELETE).cloned().unwrap_or_default();
            let sent = annotations.get(REPORT).and_then(|report| serde_json::from_str::<Report>(report).ok());
            if !runner.follow(annotations.get(storage_tasks::REVISION), sent.as_ref()).await {
                pause = RETRY;
            }
            let outcomes = runner.outcomes();
            match survey(&inputs, &requests).await {
                Ok(mut report) => {
                    report.outcomes = outcomes;
                    if report.deleted.len() < local_storage::handles(&requests).len() {
                        pause = RETRY;
                    }
                    if sent.is_none_or(|sent| differs(&sent, &report)) {
                        let text = serde_json::to_string(&report).unwrap_or_default();
                        let patch = Patch::Merge(json!({ "metadata": { "annotations": { REPORT: text } } }));
                        match nodes.patch(&inputs.config.node_name, &PatchParams::default(), &patch).await {
                            Ok(_) => errors.succeeded(),
                            Err(error) => {
                                errors.failed(&error);
                                pause = RETRY;
                            }
                        }
                    }
                }
                Err(error) => warn(&inputs, "LocalStorageFailed", error.to_string()),
            }
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            Ok(()) = own.changed() => {}
            () = runner.attempt_ended() => {}
        }
    }
}

/// Serves the requests to delete, and describes the pool as it is then.
async fn survey(inputs: &Arc<Inputs>, requests: &str) -> Result<Report, VolumeError> {
    let (inputs, requests) = (inputs.clone(), requests.to_owned());
    on_thread(move || {
        let pool = Pool::of(&inputs.config.dir);
        let failed = |error: std::io::Error| unmet(format!("cannot use the directory of local volumes: {error}"));
        let mut report = Report::default();
        report.pool = pool.open().map_err(failed)?;
        report.deleted = delete(&inputs, &pool, &requests);
        report.images = pool.reserve_images().map_err(failed)?;
        report.available = pool.available(inputs.kept_free).map_err(failed)?;
        report.unavailable = MKFS_EXT4.find().err().map(|error| error.to_string()).or_else(loop_device::unavailable);
        (report.stored, report.takes_tasks, report.engines) = (pool.stored(), true, tasks::engines());
        let mut bytes = 0;
        report.stored.retain(|handle, stored| {
            bytes += handle.len() + stored.claim.len() + 48;
            bytes <= STORED_BYTES_MAX
        });
        Ok(report)
    })
    .await
}

fn delete(inputs: &Inputs, pool: &Pool, requests: &str) -> BTreeSet<String> {
    let is_deleted = |handle: &&str| {
        pool.delete(handle).unwrap_or_else(|error| {
            warn(inputs, "VolumeFailedDelete", format!("cannot delete the local volume {handle}: {error}"));
            false
        })
    };
    let handles = local_storage::handles(requests).into_iter().filter(|handle| local_storage::is_handle(handle));
    handles.filter(is_deleted).map(str::to_owned).collect()
}

fn warn(inputs: &Inputs, reason: &str, message: String) {
    let about = node_reference(&inputs.config.node_name);
    inputs.recorder.record(Note { about, severity: Severity::Warning, reason: reason.to_owned(), message });
}

/// Free space changes all the time, so only a change of 5% and 16 MiB is worth a write.
fn differs(sent: &Report, now: &Report) -> bool {
    let mut expected = now.clone();
    expected.available = sent.available;
    expected != *sent || sent.available.abs_diff(now.available) > (now.available / 20).max(16 << 20)
}
