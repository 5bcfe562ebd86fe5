//! When a node last renewed its Lease. Heartbeats are kept in the leader's memory, so the cache alone does not know.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use client::cache::Subscription;
use k8s_openapi::api::core::v1::Node;
use kontiki_api::heartbeat;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::resources::{LEASES, NODES};
use super::{Cached, Caches, decode};

/// The start of a grace period is forgotten after this long, which must exceed the period.
const GRACE_PERIOD_KEPT: Duration = Duration::from_secs(3600);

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

/// When each node last got a new grace period without a renewal.
pub(super) struct GracePeriods {
    times: Arc<Mutex<BTreeMap<String, Instant>>>,
    _subscriptions: [Subscription; 2],
}

impl GracePeriods {
    pub(super) fn watch(caches: &Caches) -> Self {
        let times = Arc::new(Mutex::new(BTreeMap::new()));
        let noted = times.clone();
        let leases = caches.of(&LEASES).subscribe(move |change| {
            if change.after.is_none() && &*change.key.namespace == heartbeat::NAMESPACE {
                // A node's Lease goes with it, so the map does not outgrow the cluster.
                let (mut times, now) = (noted.lock(), Instant::now());
                times.retain(|_, given| now.saturating_duration_since(*given) < GRACE_PERIOD_KEPT);
                times.insert(change.key.name.to_string(), now);
            }
        });
        let noted = times.clone();
        let nodes = caches.of(&NODES).subscribe(move |change| {
            if change.before.as_ref().is_some_and(is_unknown)
                && change.after.as_ref().is_some_and(|node| !is_unknown(node))
            {
                noted.lock().insert(change.key.name.to_string(), Instant::now());
            }
        });
        Self { times, _subscriptions: [leases, nodes] }
    }
}

fn is_unknown(node: &Cached) -> bool {
    let conditions = decode::<Node>(node).and_then(|node| node.status?.conditions);
    conditions.iter().flatten().any(|condition| condition.type_ == "Ready" && condition.status == "Unknown")
}

impl Caches {
    /// When a node's Lease was last deleted, which it may have renewed until then, or when it last corrected the verdict that it is silent.
    pub(crate) fn grace_period_start(&self, node: &str) -> Option<Instant> {
        self.inner.grace_periods.get()?.times.lock().get(node).copied()
    }

    /// Only the first call has an effect.
    pub(crate) fn set_first_quorum(&self, at: Instant) {
        self.inner.first_quorum.get_or_init(|| at);
    }

    /// When this master first had a quorum after it started.
    pub(crate) fn first_quorum(&self) -> Option<Instant> {
        self.inner.first_quorum.get().copied()
    }

    /// When the node of a cached Lease was last heard of.
    pub(crate) fn renewed(&self, lease: &Cached) -> Instant {
        let renewals = self.options.renewals.as_ref();
        renewals.map_or(lease.received, |renewals| renewals.0(&lease.object.header().name, lease.received))
    }
}
