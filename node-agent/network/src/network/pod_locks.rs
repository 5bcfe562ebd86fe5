//! One lock for each pod, so that its link is not repaired while it is created or removed.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedMutexGuard};

/// The locks that are in use, by pod UID.
#[derive(Debug, Default)]
pub(crate) struct PodLocks(parking_lot::Mutex<BTreeMap<String, Weak<Mutex<()>>>>);

impl PodLocks {
    pub(crate) async fn lock(&self, uid: &str) -> OwnedMutexGuard<()> {
        self.of(uid).lock_owned().await
    }

    pub(crate) fn try_lock(&self, uid: &str) -> Option<OwnedMutexGuard<()>> {
        self.of(uid).try_lock_owned().ok()
    }

    fn of(&self, uid: &str) -> Arc<Mutex<()>> {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(uid).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(uid.to_owned(), Arc::downgrade(&lock));
        lock
    }
}
