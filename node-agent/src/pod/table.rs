//! A read-only table of this node's pods, for the kubelet API and the node status.

use std::collections::BTreeMap;
use std::sync::Arc;

use apimachinery::facts::pod::is_terminal;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod, PodStatus};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

use super::pauses::Pauses;

/// All pods of this node, by uid. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct PodTable {
    entries: Arc<RwLock<BTreeMap<String, Entry>>>,
    /// Evictions that the manager has not taken yet, by pod UID.
    evictions: Arc<Mutex<BTreeMap<String, Eviction>>>,
    evicting: Arc<Notify>,
    changed: Arc<Notify>,
    pauses: Pauses,
    /// Stops backups and rehearsals before a pod is evicted for disk space. Each has a receiver until it has ended.
    pub(crate) room_wanted: watch::Sender<()>,
}

/// Why the node ends a pod, which then fails with the reason `Evicted`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Eviction {
    pub(crate) message: String,
    /// Replaces the pod's own grace period.
    pub(crate) grace: std::time::Duration,
    /// The node is short of something, so the pod gets the condition `DisruptionTarget`; not so when it exceeds its own limit.
    pub(crate) is_disruption: bool,
}

/// A pod and the newest status of it, which the API may not have yet.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) pod: Arc<Pod>,
    pub(crate) status: Arc<PodStatus>,
}

impl Entry {
    /// Whether the pod has reached a final phase.
    pub(crate) fn is_finished(&self) -> bool {
        self.status.phase.as_deref().is_some_and(is_terminal)
    }

    /// The status of one container.
    pub(crate) fn container(&self, name: &str) -> Option<&ContainerStatus> {
        super::runs::reported(&self.status, name)
    }
}

impl PodTable {
    pub(crate) fn set(&self, pod: Arc<Pod>, status: PodStatus) {
        let entry = Entry { status: Arc::new(status), pod };
        self.entries.write().insert(super::uid(&entry.pod).to_owned(), entry);
        self.changed.notify_one();
    }

    /// Waits until an entry was set or removed since the last call. For one task only.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Ends the pod and tells of it in an Event. It is done once the pod's phase in this table is `Failed`.
    pub(crate) fn evict(&self, uid: &str, eviction: Eviction) {
        self.evictions.lock().entry(uid.to_owned()).or_insert(eviction);
        self.evicting.notify_one();
    }

    /// Waits for evictions and takes them.
    pub(crate) async fn evictions(&self) -> BTreeMap<String, Eviction> {
        self.evicting.notified().await;
        std::mem::take(&mut self.evictions.lock())
    }

    pub(crate) fn pauses(&self) -> &Pauses {
        &self.pauses
    }

    pub(crate) fn remove(&self, uid: &str) {
        self.entries.write().remove(uid);
        self.changed.notify_one();
    }

    pub(crate) fn by_name(&self, namespace: &str, name: &str) -> Option<Entry> {
        let entries = self.entries.read();
        let is_it = |entry: &&Entry| super::name(&entry.pod) == name && super::namespace(&entry.pod) == namespace;
        // During a quick replacement two pods may share the name: the younger one is meant.
        entries.values().filter(is_it).max_by_key(|entry| entry.pod.metadata.creation_timestamp.clone()).cloned()
    }

    pub(crate) fn by_uid(&self, uid: &str) -> Option<Entry> {
        self.entries.read().get(uid).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Entry> {
        self.entries.read().values().cloned().collect()
    }
}
