//! The memory that the ring buffers of all hubs share.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// While all rings together are too large, each may still keep this part of the limit.
const GUARANTEED_FRACTION: usize = 64;

pub(crate) struct RingSpace {
    limit: AtomicUsize,
    used: AtomicUsize,
}

impl Default for RingSpace {
    fn default() -> Self {
        Self { limit: usize::MAX.into(), used: 0.into() }
    }
}

impl RingSpace {
    pub(crate) fn set_limit(&self, bytes: u64) {
        self.limit.store(usize::try_from(bytes).unwrap_or(usize::MAX), Relaxed);
    }

    pub(super) fn take(&self, bytes: usize) {
        self.used.fetch_add(bytes, Relaxed);
    }

    pub(super) fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Relaxed);
    }

    /// Whether a ring of this size has to shrink. It may hold as much as is free, so the largest ones shrink first.
    pub(super) fn is_exceeded_by(&self, bytes: usize) -> bool {
        let limit = self.limit.load(Relaxed);
        bytes > limit.saturating_sub(self.used.load(Relaxed)).max(limit / GUARANTEED_FRACTION)
    }
}
