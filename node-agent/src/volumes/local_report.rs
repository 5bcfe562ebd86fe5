//! Keeps this node's NodeStorage: takes its [`tasks`] and deletions from it, and reports the pool and the outcomes in its status.
//!
//! The agent creates the object, and does so again if it is deleted. Nothing is started or withdrawn before it has been read.

use std::sync::Arc;
use std::time::Duration;

use client::event_recorder::{Event, node_reference};
use client::{EventRecorder, HttpSource, Resource, Selection, Source as _, SourceEvent};
use futures_util::stream::{BoxStream, StreamExt as _};
use k8s_openapi::api::core::v1::Node;
use kontiki_api::condition::{self, Condition, Status};
use kontiki_api::local_storage::is_handle;
use kontiki_api::node_storage::{NodeStorage, NodeStorageSpec, NodeStorageStatus};
use kube::api::PostParams;
use kube::{Api, Resource as _};
use node_agent_runtime::runtime::Runtime;
use tokio::sync::watch;
use tokio::time::timeout;

use super::plugins::device::MKFS_EXT4;
use super::plugins::local::pool::Pool;
use super::plugins::{loop_device, on_thread};
use super::tasks::{self, runner::Runner};
use super::{VolumeError, VolumeManager, unmet};
use crate::base::api_errors::ErrorLog;
use crate::base::config::Config;
use crate::pod::table::PodTable;

const FAILED: &str = "LocalStorageFailed";
const INTERVAL: Duration = Duration::from_secs(10);
/// While a volume to delete is still in use, or the report could not be sent.
const RETRY: Duration = Duration::from_secs(1);
/// A request that hangs must not hold up the tasks.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// What the list of stored volumes may take. It is written with every report.
const STORED_BYTES_MAX: usize = 112 << 10;

/// What the report and the tasks use of this node.
pub(crate) struct Inputs {
    pub(crate) config: Arc<Config>,
    /// This node's own object.
    pub(crate) own: watch::Receiver<Option<Node>>,
    /// Bytes of the disk that are reserved, or that the eviction thresholds keep free.
    pub(crate) kept_free: u64,
    pub(crate) recorder: EventRecorder,
    pub(crate) manager: Arc<VolumeManager>,
    /// For pausing the pods of a volume, and for their hooks.
    pub(crate) runtime: Runtime,
    pub(crate) table: PodTable,
}

struct Reporter {
    inputs: Arc<Inputs>,
    api: Api<NodeStorage>,
    runner: Runner,
    /// The changes of the object, from when it is known to be served.
    watch: Option<BoxStream<'static, SourceEvent>>,
    object: Option<NodeStorage>,
}

/// Runs until it is dropped.
pub(crate) async fn run(inputs: Inputs) {
    let inputs = Arc::new(inputs);
    let mut own = inputs.own.clone();
    let mut errors = ErrorLog::new("report the node's local storage");
    let mut reporter = Reporter {
        api: Api::all(inputs.config.client.clone()),
        runner: Runner::new(inputs.clone()).await,
        inputs,
        watch: None,
        object: None,
    };
    loop {
        let (node, mut pause) = (own.borrow_and_update().clone(), INTERVAL);
        if let Some(node) = node {
            let stepped = reporter.step(&node).await.inspect(|_| errors.succeeded());
            pause = stepped.inspect_err(|error| errors.failed(error)).unwrap_or(RETRY);
        }
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            Ok(()) = own.changed() => {}
            () = reporter.runner.attempt_ended() => {}
            Some(object) = next_state(&mut reporter.watch) => reporter.object = object,
        }
    }
}

/// The object after its next change. The outer `None` is for a node that has no watch.
async fn next_state(watch: &mut Option<BoxStream<'static, SourceEvent>>) -> Option<Option<NodeStorage>> {
    loop {
        let stored = match watch.as_mut()?.next().await? {
            SourceEvent::Reset(mut objects, _) => objects.pop(),
            SourceEvent::Applied(object) => Some(object),
            SourceEvent::Deleted(..) => None,
            SourceEvent::Bookmark(_) => continue,
        };
        return Some(stored.and_then(|stored| client::cache::decode(&stored).ok()));
    }
}

async fn bounded<T>(request: impl Future<Output = kube::Result<T>>) -> kube::Result<T> {
    timeout(STEP_TIMEOUT, request).await.map_err(|elapsed| kube::Error::Service(elapsed.into()))?
}

impl Reporter {
    /// Follows the work that is given, reports, and returns the pause until the next step.
    async fn step(&mut self, node: &Node) -> kube::Result<Duration> {
        let Some(mut object) = self.object.clone() else {
            self.create(node).await?;
            // The watch delivers the object.
            return Ok(INTERVAL);
        };

        let mut spec = object.spec.clone();
        let sent = object.status.take();
        self.runner.follow(std::mem::take(&mut spec.tasks), sent.as_ref());
        let status = self.survey(&spec, sent.as_ref()).await;
        let is_served = status.deleted.len() == spec.delete.len() && spec.recover.is_empty();

        if sent.is_none_or(|sent| differs(&sent, &status)) {
            object.status = Some(status);
            match bounded(self.api.replace_status(&self.inputs.config.node_name, &PostParams::default(), &object)).await
            {
                // The watch is about to deliver a controller's change.
                Err(kube::Error::Api(refusal)) if refusal.code == 409 => return Ok(RETRY),
                written => drop(written?),
            }
        }
        Ok(if is_served { INTERVAL } else { RETRY })
    }

    /// Creates the object unless it exists, and starts to watch it.
    async fn create(&mut self, node: &Node) -> kube::Result<()> {
        let config = &self.inputs.config;
        let mut object = NodeStorage::new(&config.node_name, NodeStorageSpec::default());
        object.metadata.owner_references = node.owner_ref(&()).map(|owner| vec![owner]);
        match bounded(self.api.create(&PostParams::default(), &object)).await {
            Err(kube::Error::Api(refusal)) if refusal.code == 409 => {}
            created => drop(created?),
        }
        let all = Selection::all(Resource::new(kontiki_api::GROUP, kontiki_api::VERSION, "nodestorages"));
        let own = all.with_fields(format!("metadata.name={}", config.node_name));
        self.watch.get_or_insert_with(|| HttpSource::new(config.client.clone()).list_and_watch(own));
        Ok(())
    }

    /// The status as it is now. If the pool cannot be read, it is the last one with the reason.
    async fn survey(&mut self, spec: &NodeStorageSpec, sent: Option<&NodeStorageStatus>) -> NodeStorageStatus {
        let (sent, now) = (sent.cloned().unwrap_or_default(), apimachinery::clock::now());
        let inputs = self.inputs.clone();
        let spec = spec.clone();
        let (mut status, ready) = match on_thread(move || survey_pool(&inputs, &spec)).await {
            Ok(status) => {
                (status, Condition::ready(Status::True, "PoolOpen", "the node can use its local volumes", now))
            }
            Err(error) => {
                warn(&self.inputs, FAILED, error.to_string());
                (sent.clone(), Condition::ready(Status::False, FAILED, &error.to_string(), now))
            }
        };
        (status.conditions, status.outcomes) = (sent.conditions, self.runner.outcomes());
        status.progress = self.runner.progress();
        condition::set(&mut status.conditions, ready);
        status
    }
}

/// Serves the requests to delete and to recover, and describes the pool as it is then. It blocks.
fn survey_pool(inputs: &Inputs, spec: &NodeStorageSpec) -> Result<NodeStorageStatus, VolumeError> {
    let pool = Pool::of(&inputs.config.dir);
    let failed = |error: std::io::Error| unmet(format!("cannot use the directory of local volumes: {error}"));
    let is_deleted = |handle: &&String| {
        let deleted = match spec.trash.iter().find(|volume| volume.handle == **handle) {
            Some(volume) => pool.put_in_trash(volume),
            None => pool.erase(handle),
        };
        deleted.unwrap_or_else(|error| {
            warn(inputs, "VolumeFailedDelete", format!("cannot delete the local volume {handle}: {error}"));
            false
        })
    };
    let mut status = NodeStorageStatus { pool: pool.open().map_err(failed)?, ..NodeStorageStatus::default() };
    for handle in spec.recover.iter().filter(|handle| is_handle(handle)) {
        if let Err(error) = pool.recover(handle) {
            warn(inputs, "VolumeFailedRecover", format!("cannot recover the local volume {handle}: {error}"));
        }
    }
    status.deleted = spec.delete.iter().filter(|handle| is_handle(handle)).filter(is_deleted).cloned().collect();
    status.trash = pool.trash();
    status.images = pool.reserve_images().map_err(failed)?;
    let available = pool.available(inputs.kept_free).map_err(failed)? + pool.trash_usage().bytes.unsigned_abs();
    status.available = available.saturating_sub(pool.owed_bytes());
    status.unavailable = MKFS_EXT4.find().err().map(|error| error.to_string()).or_else(loop_device::unavailable);
    (status.stored, status.takes_tasks, status.engines) = (pool.stored(), true, tasks::engines());
    status.takes_default_backups = true;
    let mut bytes = 0;
    status.stored.retain(|handle, stored| {
        bytes += handle.len() + stored.claim.len() + 48;
        bytes <= STORED_BYTES_MAX
    });
    Ok(status)
}

fn warn(inputs: &Inputs, reason: &str, message: String) {
    let about = node_reference(&inputs.config.node_name);
    inputs.recorder.record(Event::warning(about, reason, message));
}

/// Free space changes all the time, so only a change of 5% and 16 MiB is worth a write.
fn differs(sent: &NodeStorageStatus, now: &NodeStorageStatus) -> bool {
    let mut expected = now.clone();
    expected.available = sent.available;
    expected != *sent || sent.available.abs_diff(now.available) > (now.available / 20).max(16 << 20)
}
