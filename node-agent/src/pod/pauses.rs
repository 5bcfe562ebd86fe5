//! Which pods this node has paused for the copy of a volume. A probe that fails meanwhile says nothing about its container.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// After a pause, a pod first has to serve what has queued up.
const RECOVERY: Duration = Duration::from_secs(2);
/// No check that began before a pause runs for longer.
const REMEMBERED: Duration = Duration::from_secs(3600);

/// By a pod's UID, the number of its pauses that last, and when the latest has ended. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pauses(Arc<Mutex<BTreeMap<String, (usize, Instant)>>>);

/// The pause ends when this is dropped.
pub(crate) struct Paused(Pauses, BTreeSet<String>);

impl Pauses {
    pub(crate) fn begin(&self, uids: &BTreeSet<String>) -> Paused {
        let mut pods = self.0.lock();
        pods.retain(|_, (lasting, ended)| *lasting > 0 || ended.elapsed() < REMEMBERED);
        for uid in uids {
            pods.entry(uid.clone()).or_insert((0, Instant::now())).0 += 1;
        }
        Paused(self.clone(), uids.clone())
    }

    /// Whether the pod has been held up at any time since then.
    pub(crate) fn has_held_up(&self, uid: &str, since: Instant) -> bool {
        self.0.lock().get(uid).is_some_and(|(lasting, ended)| *lasting > 0 || *ended + RECOVERY > since)
    }
}

impl Drop for Paused {
    fn drop(&mut self) {
        for (_, (lasting, ended)) in self.0.0.lock().iter_mut().filter(|(uid, _)| self.1.contains(*uid)) {
            (*lasting, *ended) = (*lasting - 1, Instant::now());
        }
    }
}
