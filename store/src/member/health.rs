//! The health, zones and roles of the members, for those who embed the store.

use std::{collections::BTreeMap, time::SystemTime};

use tokio::sync::broadcast;

use super::store::Store;
use crate::consensus::{
    health::verdict::{Impairment, Symptom},
    role_changes::RoleChange,
};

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

    /// Names this member's zone: the members that may fail together with it. Empty means none. Every response to a probe
    /// carries the name, so keep it short.
    pub fn set_zone(&self, zone: &str) {
        self.inner.replica.health.set_zone(zone);
    }

    /// The members that have a zone. One that has been silent since this member started is missing.
    pub fn zones(&self) -> BTreeMap<u64, String> {
        self.inner.replica.zones()
    }

    /// The changes of role that this member causes from now on: its own as the leader, and the others' while it leads.
    pub fn role_changes(&self) -> broadcast::Receiver<RoleChange> {
        self.inner.replica.role_changes.subscribe()
    }

    /// Has the members compare this wall clock with theirs. Only the first call counts.
    pub fn compare_clocks(&self, now: impl Fn() -> SystemTime + Send + Sync + 'static) {
        self.inner.replica.health.wall_clock.get_or_init(|| Box::new(now));
    }
}
