//! Keeps a pod's fence, and the condition that reports it, in step with the pod's annotation.
//!
//! The control plane marks a fenced pod for deletion before it replaces it. So a container starts only after the shim was armed
//! and *then* the API confirmed that the pod is not being deleted: from there on, it runs only while renewals follow each other
//! without a gap. The condition is true only while every container that runs is fenced.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kontiki_api::fence::{self, ANNOTATION, CONDITION};
use node_agent_runtime::runtime::FenceState;
use serde_json::{Value, json};

use super::{Desired, Worker};
use crate::pod::api::PodApi;
use crate::pod::plan::Action;
use crate::pod::{revision, status};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const OLD_SHIM: &str =
    "The pod was started by an older release, which cannot fence it. Delete the pod to have it fenced.";

/// What a worker remembers of its pod's fence.
#[derive(Debug, Default)]
pub(super) struct FenceMemory {
    /// The API has confirmed the pod since the present shim was armed.
    confirmed: bool,
    /// The pod's revision after the last write of the condition.
    written: u64,
    /// The fence has killed the pod, and no Event has said so yet.
    expired: bool,
    /// The invalid value of the annotation that was last reported.
    invalid: Option<String>,
}

/// What the fence allows in this round. Anything but `All` is looked at again soon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Permit {
    All,
    /// No container starts.
    Sandbox,
    /// Neither is a sandbox created.
    Hold,
    /// Neither is a status reported: the first one must not precede the condition.
    Nothing,
}

impl Permit {
    pub(super) fn allows(self, action: &Action) -> bool {
        match action {
            Action::Start { .. } => self == Self::All,
            Action::CreateSandbox => matches!(self, Self::All | Self::Sandbox),
            _ => true,
        }
    }
}

impl Worker {
    /// Arms or disarms the fence as the annotation asks.
    pub(super) async fn sync_fence(&mut self, desired: &Desired) -> Permit {
        let pod = &*desired.pod;
        let state = self.context.runtime.fence_state(&self.uid);
        self.note_fence(pod, state);
        // Such a pod starts nothing, and keeps its fence to the end.
        if desired.is_stopping() || status::is_final(&self.status) {
            if self.context.fences.deadline().is_some() {
                self.report_expiry();
            }
            return if self.fence.expired { Permit::Hold } else { Permit::All };
        }
        // The watch has not brought the last write yet.
        if revision(pod) < self.fence.written {
            return if self.fence.confirmed { Permit::All } else { Permit::Hold };
        }
        match state {
            _ if !self.wants_fence(pod) => self.remove_fence(pod, state).await,
            FenceState::NoShim | FenceState::Expired => self.announce_fence(pod).await,
            FenceState::Disarmed | FenceState::Armed => self.arm_fence(pod).await,
            // `Unsupported`: no other state can be trusted to enforce a fence.
            _ => self.refuse_fence(pod).await,
        }
    }

    fn note_fence(&mut self, pod: &Pod, state: FenceState) {
        self.fence.confirmed &= state == FenceState::Armed;
        if state == FenceState::Expired && !std::mem::replace(&mut self.fence.expired, true) {
            tracing::warn!("the fence killed the pod: the node could not renew its lease in time");
        }
        let is_reported = pod.status.as_ref().is_some_and(|status| status.start_time.is_some());
        if state == FenceState::Unsupported && is_reported && !says(pod, "True") {
            self.context.fences.checked(&self.uid);
        }
    }

    /// An earlier release may have stored any value.
    fn wants_fence(&mut self, pod: &Pod) -> bool {
        let Some(value) = pod.metadata.annotations.as_ref().and_then(|all| all.get(ANNOTATION)) else { return false };
        let wanted = fence::parse(value);
        if wanted.is_none() && self.fence.invalid.replace(value.clone()).as_ref() != Some(value) {
            let message = format!("The annotation {ANNOTATION} must be \"true\" or \"false\"; the pod is not fenced");
            self.events.warn("InvalidFence", message);
        }
        wanted == Some(true)
    }

    /// The condition goes first: the control plane must not count on a fence that is gone.
    async fn remove_fence(&mut self, pod: &Pod, state: FenceState) -> Permit {
        if condition(pod).is_none() && state != FenceState::Armed {
            return Permit::All;
        }
        self.fence.confirmed = false;
        if !self.write_fence(pod, json!({ "type": CONDITION, "$patch": "delete" })).await {
            return Permit::Hold;
        }
        self.report_expiry();
        if state == FenceState::Armed
            && let Err(error) = self.context.runtime.disarm_fence(&self.uid).await
        {
            tracing::warn!(%error, "cannot disarm the fence of a pod");
            return Permit::Hold;
        }
        Permit::All
    }

    async fn refuse_fence(&mut self, pod: &Pod) -> Permit {
        if !says(pod, "False") {
            if !self.write_fence(pod, verdict(pod, "False", "OldShim", OLD_SHIM)).await {
                return Permit::Hold;
            }
            self.events.warn("FenceNotArmed", OLD_SHIM.to_owned());
        }
        Permit::All
    }

    /// Nothing runs, and nothing will without a fence.
    async fn announce_fence(&mut self, pod: &Pod) -> Permit {
        if !says(pod, "True") && !self.write_fence(pod, self.armed(pod)).await {
            return if self.status.start_time.is_none() { Permit::Nothing } else { Permit::Hold };
        }
        if self.context.fences.deadline().is_some() { Permit::Sandbox } else { Permit::Hold }
    }

    async fn arm_fence(&mut self, pod: &Pod) -> Permit {
        if !self.fence.confirmed {
            let Some(deadline) = self.context.fences.deadline() else { return Permit::Hold };
            if let Err(error) = self.context.runtime.arm_fence(&self.uid, deadline).await {
                tracing::warn!(%error, "cannot arm the fence of a pod");
                return Permit::Hold;
            }
        } else if says(pod, "True") {
            return Permit::All;
        }
        if !self.write_fence(pod, self.armed(pod)).await {
            return Permit::Hold;
        }
        self.fence.confirmed = true;
        self.report_expiry();
        Permit::All
    }

    /// Called when the API can be reached again: an Event is sent only once.
    fn report_expiry(&mut self) {
        if std::mem::take(&mut self.fence.expired) {
            let seconds = self.context.fences.timeout().as_secs();
            self.events.warn("Fenced", format!("Killed because its node did not renew its lease for {seconds}s"));
        }
    }

    fn armed(&self, pod: &Pod) -> Value {
        let seconds = self.context.fences.timeout().as_secs();
        verdict(
            pod,
            "True",
            "Armed",
            &format!("The pod is killed if its node does not renew its lease for {seconds}s."),
        )
    }

    /// Patches the condition. Success, even of a patch that changes nothing, proves that `pod` was the pod's current state.
    async fn write_fence(&mut self, pod: &Pod, condition: Value) -> bool {
        let metadata = json!({ "uid": self.uid, "resourceVersion": pod.metadata.resource_version });
        let patch = json!({ "metadata": metadata, "status": { "conditions": [condition] } });
        let api = PodApi::new(&self.context.config.client, pod);
        match tokio::time::timeout(REQUEST_TIMEOUT, api.patch_status(patch)).await {
            Ok(Ok(written)) => {
                self.fence.written = revision(&written);
                true
            }
            // A conflict is usual, and the lease task logs a lost connection.
            failure => {
                tracing::debug!(?failure, "cannot write the fence condition of a pod");
                false
            }
        }
    }
}

fn condition(pod: &Pod) -> Option<&PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == CONDITION)
}

fn says(pod: &Pod, status: &str) -> bool {
    condition(pod).is_some_and(|condition| condition.status == status)
}

fn verdict(pod: &Pod, status: &str, reason: &str, message: &str) -> Value {
    let since =
        condition(pod).filter(|known| known.status == status).and_then(|known| known.last_transition_time.clone());
    let since = since.unwrap_or_else(|| Time(status::seconds(apimachinery::clock::now())));
    json!({ "type": CONDITION, "status": status, "reason": reason, "message": message, "lastTransitionTime": since })
}
