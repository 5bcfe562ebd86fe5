//! VolumeRestrictions: a `ReadWriteOncePod` claim has one pod in the cluster, and some inline disks have one writer on a node.

use client::Key;

use crate::facts::PodInfo;
use crate::plugin::Refusal;
use crate::rejection::Rejection;
use crate::snapshot::{NodeInfo, Snapshot};

pub(crate) struct Restrictions<'a> {
    pod: &'a PodInfo,
    snapshot: &'a Snapshot,
    /// The pod's `ReadWriteOncePod` claims.
    sole: Vec<&'a Key>,
    /// How often placed pods use one of them.
    uses: i64,
}

impl<'a> Restrictions<'a> {
    pub(crate) fn new(pod: &'a PodInfo, snapshot: &'a Snapshot) -> Self {
        let storage = &snapshot.storage;
        let is_sole = |key: &&Key| storage.claims.get(*key).is_some_and(|claim| claim.request.modes.is_single_pod());
        let sole: Vec<&Key> = pod.volumes.claim_keys().filter(is_sole).collect();
        let uses = sole.iter().map(|key| storage.users(key)).sum();
        Self { pod, snapshot, sole, uses }
    }

    /// Counts another pod in (`change` is 1) or out (-1) of `delta`.
    pub(crate) fn adjust(&self, delta: &mut i64, other: &PodInfo, change: i64) {
        *delta += other.volumes.claim_keys().filter(|key| self.sole.contains(key)).map(|_| change).sum::<i64>();
    }

    pub(crate) fn filter(&self, info: &NodeInfo, delta: i64) -> Option<Refusal> {
        let own = &self.pod.volumes.exclusive;
        if !own.is_empty() {
            let mut taken = self.snapshot.pods_of(info).flat_map(|pod| pod.volumes.exclusive.iter());
            if taken.any(|(disk, shared)| own.iter().any(|(wanted, shares)| wanted == disk && !(*shared && *shares))) {
                return Some(Refusal::resolvable(Rejection::DiskConflict));
            }
        }
        (self.uses + delta > 0).then(|| Refusal::resolvable(Rejection::ClaimInUse))
    }
}
