//! When a node last renewed its Lease. Heartbeats are kept in the leader's memory, so the cache alone does not know.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::heartbeat;
use client::cache::Subscription;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::resources::LEASES;
use super::{Cached, Caches};

/// A deleted Lease is forgotten after this long, which must exceed a node's grace period.
const DELETION_KEPT: Duration = Duration::from_secs(3600);

type LastRenewal = dyn Fn(&str, Instant) -> Instant + Send + Sync;

/// The heartbeats that this master has acknowledged as the leader.
#[derive(Clone)]
pub struct Renewals(Arc<LastRenewal>);

impl Renewals {
    /// `last` gets a node's name and the time at which its stored Lease reached the cache. It returns a time before which every
    /// acknowledged heartbeat of that node was sent, including those that earlier leaders acknowledged.
    pub fn new(last: impl Fn(&str, Instant) -> Instant + Send + Sync + 'static) -> Self {
        Self(Arc::new(last))
    }
}

impl fmt::Debug for Renewals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Renewals")
    }
}

/// When the nodes' Leases were deleted, by node.
pub(super) struct LeaseDeletions {
    times: Arc<Mutex<BTreeMap<String, Instant>>>,
    _subscription: Subscription,
}

impl LeaseDeletions {
    pub(super) fn watch(caches: &Caches) -> Self {
        let times = Arc::new(Mutex::new(BTreeMap::new()));
        let noted = times.clone();
        let subscription = caches.of(&LEASES).subscribe(move |change| {
            if change.after.is_none() && &*change.key.namespace == heartbeat::NAMESPACE {
                let (mut times, now) = (noted.lock(), Instant::now());
                times.retain(|_, deleted| now.saturating_duration_since(*deleted) < DELETION_KEPT);
                times.insert(change.key.name.to_string(), now);
            }
        });
        Self { times, _subscription: subscription }
    }
}

impl Caches {
    /// When a node's Lease was last deleted. The node may have renewed it until then.
    pub(crate) fn lease_deleted(&self, node: &str) -> Option<Instant> {
        self.inner.lease_deletions.get()?.times.lock().get(node).copied()
    }

    /// Only the first call has an effect.
    pub(crate) fn set_first_quorum(&self, at: Instant) {
        self.inner.first_quorum.get_or_init(|| at);
    }

    /// When this master first had a quorum after it started.
    pub(crate) fn first_quorum(&self) -> Option<Instant> {
        self.inner.first_quorum.get().copied()
    }

    /// Whether [`Self::renewed`] counts heartbeats that are not stored.
    pub(crate) fn knows_heartbeats(&self) -> bool {
        self.options.renewals.is_some()
    }

    /// When the node of a cached Lease was last heard of.
    pub(crate) fn renewed(&self, lease: &Cached) -> Instant {
        let renewals = self.options.renewals.as_ref();
        renewals.map_or(lease.received, |renewals| renewals.0(&lease.object.header().name, lease.received))
    }
}
