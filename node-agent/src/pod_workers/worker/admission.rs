//! A worker's first step: whether the node admits its pod.

use k8s_openapi::api::core::v1::{Node, Pod, PodStatus};
use kube::Api;

use super::{Desired, Worker};
use crate::node::Context;
use crate::pod::{Rejection, status};

/// The reason of a pod that its node has ended.
pub(super) const EVICTED: &str = "Evicted";

/// Whether an earlier agent has admitted the pod, which then keeps its place. A static pod always has one: nothing would
/// replace it, and no master may be there to ask.
pub(crate) fn was_admitted(context: &Context, pod: &Pod) -> bool {
    if crate::pod::is_static(crate::pod::uid(pod)) {
        return true;
    }
    let status = pod.status.as_ref();
    let has_begun = status.is_some_and(|status| status.start_time.is_some());
    !status.is_some_and(status::is_final) && (has_begun || context.runtime.pod(crate::pod::uid(pod)).is_some())
}

/// Decides on a pod that is new to this node. An error means that the API gave no response, and nothing is decided.
async fn admit(context: &Context, pod: &Pod) -> Result<Option<Rejection>, kube::Error> {
    let forbidden = || context.admission.forbidden(&context.runtime, pod);
    if let Some(rejection) = context.eviction.rejection(pod).or_else(forbidden) {
        return Ok(Some(rejection));
    }
    if context.node.borrow().as_ref().is_some_and(|node| context.admission.claim(pod, node).is_ok()) {
        return Ok(None);
    }
    // The scheduler may have seen a label or a capacity that the watch has not brought yet.
    let node = Api::<Node>::all(context.config.client.clone()).get(&context.config.node_name).await?;
    Ok(context.admission.claim(pod, &node).err())
}

/// The reason and message for which an earlier agent had begun to end the pod.
pub(super) fn failure(status: &PodStatus) -> Option<(String, String)> {
    let reason = status.reason.clone().filter(|reason| [EVICTED, "DeadlineExceeded"].contains(&reason.as_str()))?;
    Some((reason, status.message.clone().unwrap_or_default()))
}

impl Worker {
    /// Admits or rejects a new pod, once. Returns `false` while that cannot be decided.
    pub(super) async fn judge(&mut self, desired: &Desired) -> bool {
        let pod = &desired.pod;
        if self.is_judged || desired.is_stopping() || status::is_final(&self.status) {
            return true;
        }
        if was_admitted(&self.context, pod) {
            self.context.admission.keep(&self.memory.resize.granted.applied_to(pod));
        } else {
            self.memory.resize = crate::pod::resize::Resize::new(pod);
            match admit(&self.context, pod).await {
                Ok(Some(rejection)) => self.reject(rejection),
                Ok(None) => {}
                Err(error) if crate::base::api_errors::is_unauthorized(&error) => return false,
                Err(error) => {
                    tracing::warn!(%error, "cannot read the node to admit a pod");
                    return false;
                }
            }
        }
        self.is_judged = true;
        true
    }

    pub(super) fn reject(&mut self, Rejection { reason, message }: Rejection) {
        self.events.warn(&reason, message.clone());
        self.memory.failed = Some((reason, format!("Pod was rejected: {message}")));
        self.memory.rejected = true;
    }
}
