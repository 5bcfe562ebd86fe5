//! A digest of the pod fields that controllers read: about 150 bytes instead of a decoded 47 KB.

use apimachinery::stored::{Part, StoredObject};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition, PodStatus};

use crate::pod_parts;

/// `status.phase`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Accepted, not all containers started.
    #[default]
    Pending,
    /// The node is lost.
    Unknown,
    /// At least one container runs.
    Running,
    /// All containers ended well.
    Succeeded,
    /// A container ended badly and is not started again.
    Failed,
}

/// See the module's documentation.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodDigest {
    /// `status.phase`.
    pub phase: Phase,
    /// Since when the Ready condition is true.
    pub ready_since: Option<Timestamp>,
    /// When it was created.
    pub created: Option<Timestamp>,
    /// `metadata.deletionTimestamp`: when its grace ends.
    pub deletion: Option<Timestamp>,
    /// `spec.nodeName`, empty while unscheduled.
    pub node: Box<str>,
    /// The highest restart count of its containers.
    pub restarts: i32,
    /// The annotation `controller.kubernetes.io/pod-deletion-cost`.
    pub deletion_cost: i32,
}

impl PodDigest {
    pub(crate) fn of(object: &StoredObject) -> Self {
        match pod_parts::decode(object) {
            Ok(mut pod) => {
                pod.metadata.annotations =
                    pod_parts::part(object, Part::Annotations).unwrap_or(pod.metadata.annotations);
                Self::new(&pod)
            }
            Err(error) => {
                tracing::error!(name = %object.header().name, %error, "a pod could not be read");
                Self::default()
            }
        }
    }

    /// The digest of a pod.
    pub fn new(pod: &Pod) -> Self {
        let status = pod.status.as_ref();
        let ready = status.and_then(|status| condition(status, "Ready")).filter(|ready| ready.status == "True");
        let cost =
            pod.metadata.annotations.as_ref().and_then(|all| all.get("controller.kubernetes.io/pod-deletion-cost"));
        let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
        Self {
            phase: match status.and_then(|status| status.phase.as_deref()) {
                Some("Running") => Phase::Running,
                Some("Succeeded") => Phase::Succeeded,
                Some("Failed") => Phase::Failed,
                Some("Unknown") => Phase::Unknown,
                _ => Phase::Pending,
            },
            ready_since: ready.map(|ready| {
                let since = ready.last_transition_time.as_ref().map(|time| time.0);
                since.or(created).unwrap_or(Timestamp::UNIX_EPOCH)
            }),
            created,
            deletion: pod.metadata.deletion_timestamp.as_ref().map(|time| time.0),
            node: pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default().into(),
            restarts: status
                .and_then(|status| status.container_statuses.as_ref())
                .and_then(|all| all.iter().map(|container| container.restart_count).max())
                .unwrap_or_default(),
            deletion_cost: cost.and_then(|cost| cost.parse().ok()).unwrap_or_default(),
        }
    }

    /// Not finished and not on its way out.
    pub fn is_active(&self) -> bool {
        !self.is_finished() && self.deletion.is_none()
    }

    /// It will never run again.
    pub fn is_finished(&self) -> bool {
        matches!(self.phase, Phase::Succeeded | Phase::Failed)
    }
}

/// A condition of a pod by its type.
pub(crate) fn condition<'a>(status: &'a PodStatus, kind: &str) -> Option<&'a PodCondition> {
    status.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

#[cfg(test)]
mod tests {
    use client::source::wire::stored_object;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_digest_of_the_parts_is_that_of_the_whole_pod() {
        let time = |minute: u8| format!("2026-01-01T00:0{minute}:00Z");
        let metadata = json!({
            "name": "a", "resourceVersion": "1", "creationTimestamp": time(1), "deletionTimestamp": time(2),
            "annotations": {"controller.kubernetes.io/pod-deletion-cost": "-5"},
        });
        for since in [time(3), "a time that needs a repair".to_owned()] {
            let status = json!({
                "phase": "Running", "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": since}],
                "containerStatuses": [{"restartCount": 4}, {}],
            });
            let pod = json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"nodeName": "n1"}, "status": status,
            });
            let object = stored_object(&pod.to_string()).unwrap();
            let digest = PodDigest::of(&object);
            assert_eq!(digest, PodDigest::new(&client::decoders::pod(&object).unwrap()));
            assert_eq!((digest.restarts, digest.deletion_cost, &*digest.node), (4, -5, "n1"));
        }
    }
}
