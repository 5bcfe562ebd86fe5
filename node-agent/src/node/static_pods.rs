//! Static pods: those of the files in a directory of this node. They need no master, and mirror pods show them in the API.
//!
//! The pod manager runs what [`StaticPods::subscribe`] gives it. Their UIDs are hashes of their files; see
//! [`crate::pod::is_static`].

mod files;
mod mirrors;

use std::collections::BTreeMap;
use std::os::unix::fs::DirBuilderExt as _;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::collect::CollectMap as _;
use client::changes::Change;
use client::event_recorder::Severity;
use client::manifests::{Directory, File, Problem, SCAN_INTERVAL, Warnings};
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::Context;
use crate::pod::{is_static, name, namespace, uid};
use mirrors::Mirrors;

/// By UID.
pub(crate) type Pods = BTreeMap<String, Arc<Pod>>;

/// The Events are the Node's: the pod may have no name, or its namespace may not exist.
fn warn(context: &Context, warnings: &mut Warnings, reason: &str, problems: &[Problem]) {
    for (_, message) in warnings.due(problems) {
        context.record(Severity::Warning, reason, message);
    }
}

fn new_warnings(context: &Context) -> Warnings {
    Warnings::new(context.config.options.pod_manifest_path.clone().unwrap_or_default(), Duration::ZERO)
}

/// The static pods of this node, and their mirror pods.
#[derive(Default)]
pub(crate) struct StaticPods {
    /// `None` until the directory has been read.
    wanted: watch::Sender<Option<Pods>>,
    /// The files whose pods are unknown, because they are invalid or cannot be read.
    broken: Mutex<Vec<Arc<File>>>,
    mirrors: Mirrors,
}

/// Whether the two have the same namespace and name.
pub(crate) fn same_name(one: &Pod, other: &Pod) -> bool {
    (namespace(one), name(one)) == (namespace(other), name(other))
}

impl StaticPods {
    /// Follows the directory and the mirror pods until it is dropped.
    pub(crate) async fn run(self: Arc<Self>, context: Arc<Context>) {
        tokio::join!(self.follow_directory(&context), self.mirrors.keep(&context, &self));
    }

    /// Wakes its receiver when [`Self::wanted`] changes.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Pods>> {
        self.wanted.subscribe()
    }

    /// The pods that are to run.
    pub(crate) fn wanted(&self) -> Pods {
        self.wanted.borrow().clone().unwrap_or_default()
    }

    /// Whether a broken file may be that of a pod with this name, without the node's suffix.
    pub(crate) fn may_be_in_broken_file(&self, name: &str) -> bool {
        self.broken.lock().iter().any(|file| file.may_have(name))
    }

    /// Waits until the directory has been read.
    pub(crate) async fn loaded(&self) {
        self.subscribe().wait_for(Option::is_some).await.ok();
    }

    /// Waits until a pod is to run.
    pub(crate) async fn any(&self) {
        self.subscribe().wait_for(|pods| pods.as_ref().is_some_and(|pods| !pods.is_empty())).await.ok();
    }

    /// Takes the mirror pods out of a change of this node's pods: they must not be run.
    pub(crate) fn without_mirrors(&self, change: Change<Pod>) -> Option<Change<Pod>> {
        self.mirrors.take(change)
    }

    async fn follow_directory(&self, context: &Context) {
        let Some(root) = &context.config.options.pod_manifest_path else {
            self.wanted.send_replace(Some(Pods::new()));
            return;
        };
        // Whatever keeps it from being read is reported below.
        std::fs::DirBuilder::new().mode(0o700).create(root).ok();
        let (mut directory, mut warnings) = (Directory::new(root.clone(), false), new_warnings(context));
        // The files that are there at the start count at once.
        directory.refresh().await;
        directory.refresh().await;
        let reader = files::Reader { node: &context.config.node_name, validator: context.config.options.pod_validator };
        let (mut pods, mut problems) = reader.read(&directory, &Pods::new());
        if !problems.is_empty() {
            let earlier = context.checkpoint.pods().await.into_iter().filter(|pod| is_static(uid(pod)));
            (pods, problems) =
                reader.read(&directory, &earlier.map(|pod| (uid(&pod).to_owned(), Arc::new(pod))).collect_map());
        }
        loop {
            let has_problem = |name: &str| problems.iter().any(|problem| problem.file == name);
            let broken = directory.files().iter().filter(|(name, _)| has_problem(name));
            *self.broken.lock() = broken.map(|(_, file)| file.clone()).collect();
            self.wanted.send_replace(Some(pods.clone()));
            self.mirrors.wake();
            loop {
                warn(context, &mut warnings, "StaticPodFailed", &problems);
                tokio::time::sleep(SCAN_INTERVAL).await;
                if directory.refresh().await {
                    break;
                }
            }
            (pods, problems) = reader.read(&directory, &pods);
        }
    }
}
