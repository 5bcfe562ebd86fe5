//! The node's side of pod fencing: each acknowledged renewal of the Lease gives fenced pods a new deadline.
//!
//! A worker arms its pod's fence (`pod_workers/worker/fence.rs`), and the pod's shim enforces it.

use std::collections::BTreeSet;
use std::time::Duration;

use node_agent_runtime::runtime::{Deadline, FenceState, Runtime};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::base::config::Config;

/// The deadline of this node's fenced pods.
pub(crate) struct Fences {
    timeout: Duration,
    deadline: watch::Sender<Deadline>,
    /// Pods with a shim of an older release whose status may still pass for that of a fenced pod.
    unchecked: Mutex<BTreeSet<String>>,
}

impl Fences {
    pub(crate) fn new(config: &Config, runtime: &Runtime) -> Self {
        let uids = runtime.pods().into_iter().map(|sandbox| sandbox.spec.uid);
        Self {
            // In whole seconds, as the control plane reads it from the Lease.
            timeout: kontiki_api::fence::timeout(Duration::from_secs(config.lease_duration.as_secs())),
            deadline: watch::Sender::default(),
            unchecked: Mutex::new(uids.filter(|uid| runtime.fence_state(uid) == FenceState::Unsupported).collect()),
        }
    }

    /// How long a fenced pod outlives its node's last renewal.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Takes the deadline that was computed before an acknowledged renewal was sent.
    pub(crate) fn renewed(&self, deadline: Deadline) {
        self.deadline.send_replace(deadline);
    }

    /// The deadline for a new fence; `None` while the node is out of contact, when the pod would only be killed again.
    pub(crate) fn deadline(&self) -> Option<Deadline> {
        Some(*self.deadline.borrow()).filter(|deadline| deadline.remaining() > self.timeout / 2)
    }

    /// Every deadline, for the guards of volumes.
    pub(crate) fn deadlines(&self) -> watch::Receiver<Deadline> {
        self.deadline.subscribe()
    }

    /// The status of this pod with an old shim does not pass for that of a fenced pod.
    pub(crate) fn checked(&self, uid: &str) {
        self.unchecked.lock().remove(uid);
    }

    /// Whether the control plane may trust the statuses of this node's pods. An agent of an older release may have restarted a
    /// fenced pod without a fence, and left its condition in place.
    pub(crate) fn is_trustworthy(&self, runtime: &Runtime) -> bool {
        let mut unchecked = self.unchecked.lock();
        unchecked.retain(|uid| runtime.fence_state(uid) == FenceState::Unsupported);
        unchecked.is_empty()
    }

    /// Passes each new deadline on to the shims. Runs until it is dropped.
    pub(crate) async fn extend(&self, runtime: &Runtime) {
        let mut deadlines = self.deadline.subscribe();
        loop {
            let deadline = *deadlines.borrow_and_update();
            runtime.extend_fences(deadline).await;
            if deadlines.changed().await.is_err() {
                return;
            }
        }
    }
}
