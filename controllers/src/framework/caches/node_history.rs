//! What a Node's object does not say: since when it has its NoExecute taints, and whether it was reachable when it was deleted.
//!
//! Every master keeps this in memory, so it outlasts a change of leader. A master that has forgotten it only waits longer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::cache::Subscription;
use k8s_openapi::api::core::v1::{Node, Taint};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::resources::NODES;
use super::{Cached, Caches, decode, mentions};
use crate::node_health::{NO_EXECUTE, is_unreachable, no_execute};

/// A deleted Node is forgotten after this long.
const DELETION_KEPT: Duration = Duration::from_hours(1);

/// A taint's key and value.
type TaintId = (String, Option<String>);

pub(super) struct NodeHistory {
    state: Arc<Mutex<State>>,
    _subscription: Subscription,
}

#[derive(Default)]
struct State {
    /// By node: when each of its NoExecute taints was first seen.
    taints: BTreeMap<String, BTreeMap<TaintId, Instant>>,
    /// The Nodes that were unreachable when they were deleted, with the time of the deletion.
    deleted_unreachable: BTreeMap<String, Instant>,
}

impl NodeHistory {
    pub(super) fn watch(caches: &Caches) -> Self {
        let state = Arc::new(Mutex::new(State::default()));
        let shared = state.clone();
        let subscription = caches.of(&NODES).subscribe(move |change| match (&change.before, &change.after) {
            (_, Some(node)) => shared.lock().applied(&change.key.name, node),
            (Some(node), None) => shared.lock().deleted(&change.key.name, node),
            (None, None) => {}
        });
        Self { state, _subscription: subscription }
    }
}

impl State {
    fn applied(&mut self, name: &str, entry: &Cached) {
        self.deleted_unreachable.remove(name);
        let previous = self.taints.remove(name).unwrap_or_default();
        if !mentions(entry, NO_EXECUTE) {
            return;
        }

        let Some(node) = decode::<Node>(entry) else { return };
        let first_seen = no_execute(&node).map(id_of).map(|id| {
            let since = previous.get(&id).copied().unwrap_or(entry.received);
            (id, since)
        });
        self.taints.insert(name.to_owned(), first_seen.collect());
    }

    fn deleted(&mut self, name: &str, entry: &Cached) {
        self.taints.remove(name);
        self.deleted_unreachable.retain(|_, deleted| deleted.elapsed() < DELETION_KEPT);
        if decode::<Node>(entry).is_some_and(|node| is_unreachable(&node)) {
            self.deleted_unreachable.insert(name.to_owned(), Instant::now());
        }
    }
}

fn id_of(taint: &Taint) -> TaintId {
    (taint.key.clone(), taint.value.clone())
}

impl Caches {
    /// When this master first saw a NoExecute taint on the node.
    pub(crate) fn tainted_since(&self, node: &str, taint: &Taint) -> Option<Instant> {
        self.inner.node_history.get()?.state.lock().taints.get(node)?.get(&id_of(taint)).copied()
    }

    /// Whether this master saw that the Node was deleted while it was unreachable.
    pub(crate) fn was_deleted_unreachable(&self, node: &str) -> bool {
        self.inner.node_history.get().is_some_and(|history| history.state.lock().deleted_unreachable.contains_key(node))
    }
}
