//! A pod's fence: a deadline at which its shim kills it, whether or not an agent runs.
//!
//! The shim dies with the pod, so a fenced sandbox is [`SandboxState::Lost`] and has to be made again.

use std::{sync::atomic::Ordering, time::Duration};

use sys::clock::boot_time;

use super::{
    Error, Runtime, SandboxState,
    pod::Pod,
    protocol::{FENCED_FILE, Request},
};

/// The first protocol version with a fence.
const SINCE_VERSION: u32 = 4;
/// A shim that is blocked must not hold up its caller. It still gets the request.
const SHIM_TIMEOUT: Duration = Duration::from_secs(2);

/// A moment on the node's boot clock, which counts suspend and cannot be set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Deadline(Duration);

impl Deadline {
    /// This long from now.
    pub fn after(time: Duration) -> Self {
        Self(boot_time().saturating_add(time))
    }

    /// The time from the boot to this moment.
    pub fn since_boot(self) -> Duration {
        self.0
    }

    /// The time that is left.
    pub fn remaining(self) -> Duration {
        self.0.saturating_sub(boot_time())
    }
}

/// The fence of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FenceState {
    /// The pod has no sandbox, or a lost one.
    NoShim,
    /// The pod's shim is of an older release.
    Unsupported,
    /// The pod has no deadline.
    Disarmed,
    /// The shim has been sent a deadline.
    Armed,
    /// The fence has killed the pod; its sandbox is lost.
    Expired,
}

impl Runtime {
    /// The state of a pod's fence.
    pub fn fence_state(&self, uid: &str) -> FenceState {
        let Ok(pod) = self.find(uid) else { return FenceState::NoShim };
        match pod.sandbox_state() {
            SandboxState::Lost if pod.dir.join(FENCED_FILE).exists() => FenceState::Expired,
            SandboxState::Lost => FenceState::NoShim,
            SandboxState::Ready if pod.record.version < SINCE_VERSION => FenceState::Unsupported,
            SandboxState::Ready if pod.fence_armed.load(Ordering::SeqCst) => FenceState::Armed,
            SandboxState::Ready => FenceState::Disarmed,
        }
    }

    /// Has the pod's shim kill the pod at `deadline`, or at the later one that it has already.
    pub async fn arm_fence(&self, uid: &str, deadline: Deadline) -> Result<(), Error> {
        let pod = self.find(uid)?;
        // An older shim closes the connection at a request that it does not know, which would lose the pod.
        if pod.record.version < SINCE_VERSION {
            return Err(Error::Invalid("the pod's shim is of an older release and has no fence".to_owned()));
        }
        // First, so that a shim whose response is late gets its extensions.
        pod.fence_armed.store(true, Ordering::SeqCst);
        send(&pod, Request::ArmFence { deadline: deadline.0 }).await
    }

    /// Moves the deadline of every armed pod to `deadline`, unless it has passed or is later.
    pub async fn extend_fences(&self, deadline: Deadline) {
        let is_armed = |pod: &&std::sync::Arc<Pod>| pod.fence_armed.load(Ordering::SeqCst);
        let armed: Vec<_> = self.inner.pods.read().values().filter(is_armed).cloned().collect();
        let extensions = armed.iter().map(|pod| async move {
            match send(pod, Request::ExtendFence { deadline: deadline.0 }).await {
                Ok(()) | Err(Error::ShimLost(_)) => {}
                Err(error) => tracing::warn!(pod = pod.uid(), %error, "cannot extend the fence of a pod"),
            }
        });
        futures_util::future::join_all(extensions).await;
    }

    /// Removes the pod's deadline, if it has one.
    pub async fn disarm_fence(&self, uid: &str) -> Result<(), Error> {
        let pod = self.find(uid)?;
        if pod.fence_armed.load(Ordering::SeqCst) {
            send(&pod, Request::DisarmFence).await?;
            pod.fence_armed.store(false, Ordering::SeqCst);
        }
        Ok(())
    }
}

async fn send(pod: &Pod, request: Request) -> Result<(), Error> {
    let late = |_| Error::Invalid("the pod's shim does not respond".to_owned());
    tokio::time::timeout(SHIM_TIMEOUT, pod.command("", request)).await.map_err(late)?
}
