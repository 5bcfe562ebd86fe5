//! The health of the members, for those who embed the store.

use std::time::SystemTime;

use super::store::Store;
use crate::consensus::health::verdict::{Impairment, Symptom};

impl Store {
    /// The members and links that respond but do not keep up, as this member sees them. [`Store::quorum_status`] has the silent ones.
    pub fn impairments(&self) -> Vec<Impairment> {
        self.inner.replica.health.impairments()
    }

    /// Why clients are better off with another member, if they are. After a start, a member is behind until its first
    /// linearizable read.
    pub fn withdrawal(&self) -> Option<Symptom> {
        self.inner.replica.withdrawal()
    }

    /// Has the members compare this wall clock with theirs. Only the first call counts.
    pub fn compare_clocks(&self, now: impl Fn() -> SystemTime + Send + Sync + 'static) {
        self.inner.replica.health.wall_clock.get_or_init(|| Box::new(now));
    }
}
