//! When a node last renewed its Lease. Heartbeats are kept in the leader's memory, so the cache alone does not know.

use std::fmt;
use std::sync::Arc;

use tokio::time::Instant;

use super::{Cached, Caches};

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

impl Caches {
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
