//! Which pods in the queue are affected by a change of a PersistentVolumeClaim or a ResourceClaim.

use std::collections::{BTreeMap, BTreeSet};

use client::Key;

#[derive(Default)]
pub(super) struct ClaimUsers {
    by_claim: BTreeMap<Key, BTreeSet<Box<str>>>,
    by_pod: BTreeMap<Box<str>, Vec<Key>>,
}

impl ClaimUsers {
    /// Replaces the claims whose changes concern a pod.
    pub(super) fn set(&mut self, uid: &str, keys: Vec<Key>) {
        for key in self.by_pod.remove(uid).unwrap_or_default() {
            if self.by_claim.get_mut(&key).is_some_and(|pods| pods.remove(uid) && pods.is_empty()) {
                self.by_claim.remove(&key);
            }
        }

        for key in &keys {
            self.by_claim.entry(key.clone()).or_default().insert(uid.into());
        }
        if !keys.is_empty() {
            self.by_pod.insert(uid.into(), keys);
        }
    }

    /// The UIDs of the pods that use a claim.
    pub(super) fn of(&self, key: &Key) -> Vec<Box<str>> {
        self.by_claim.get(key).into_iter().flatten().cloned().collect()
    }
}
