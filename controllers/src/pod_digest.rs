//! A digest of the pod fields that controllers read: about 150 bytes instead of a decoded 47 KB.

use apimachinery::codec::json::Scanner;
use apimachinery::stored::{Part, StoredObject};
use apimachinery::view::{View as _, core::v1 as core};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use crate::meta::Strings;

pub(crate) mod backend;

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
/// Go's zero time, which a [repair](client::decode) gives for a time that does not parse.
const ZERO_TIME: Timestamp = Timestamp::constant(-62_135_596_800, 0);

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
    /// A pod that needs a [repair](client::decode) is decoded whole.
    pub(crate) fn of(object: &StoredObject) -> Self {
        Self::of_parts(object).unwrap_or_else(|| match client::decoders::pod(object) {
            Ok(pod) => Self::new(&pod),
            Err(error) => {
                tracing::error!(name = %object.header().name, %error, "a pod could not be read");
                Self::default()
            }
        })
    }

    fn of_parts(object: &StoredObject) -> Option<Self> {
        let time = |part| serde_json::from_slice::<Option<Time>>(object.part(part)).ok();
        let times = [time(Part::CreationTimestamp)?, time(Part::DeletionTimestamp)?];
        let status = object.decode_part(Part::Status, core::PodStatus::TYPE).ok()?;
        Some(Self::build(times, annotations(object).as_ref(), node_name(object)?, core::PodStatus::of(&status)))
    }

    /// The digest of a pod.
    pub fn new(pod: &Pod) -> Self {
        let times = [pod.metadata.creation_timestamp.clone(), pod.metadata.deletion_timestamp.clone()];
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
        Self::build(times, pod.metadata.annotations.as_ref(), node.into(), core::PodStatus::of(&json!(pod.status)))
    }

    fn build(
        times: [Option<Time>; 2],
        annotations: Option<&Strings>,
        node: Box<str>,
        status: core::PodStatus<'_>,
    ) -> Self {
        let [created, deletion] = times.map(|time| time.map(|time| time.0));
        let restarts = status.container_statuses().iter().map(|container| container.restart_count()).max();
        Self {
            phase: match status.phase() {
                "Running" => Phase::Running,
                "Succeeded" => Phase::Succeeded,
                "Failed" => Phase::Failed,
                "Unknown" => Phase::Unknown,
                _ => Phase::Pending,
            },
            ready_since: ready_condition(status).map(|ready| match ready.last_transition_time() {
                since if since.is_set() => since.as_time().unwrap_or(ZERO_TIME),
                _ => created.unwrap_or(Timestamp::UNIX_EPOCH),
            }),
            created,
            deletion,
            node,
            restarts: restarts.and_then(|count| i32::try_from(count).ok()).unwrap_or_default(),
            deletion_cost: annotations.and_then(|all| all.get(DELETION_COST)?.parse().ok()).unwrap_or_default(),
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

/// Every master digests every version of every pod, and needs only this of its spec, so the spec is scanned and not decoded.
fn node_name(pod: &StoredObject) -> Option<Box<str>> {
    let mut spec = Scanner::new(std::str::from_utf8(pod.part(Part::Spec)).ok()?);
    let mut more = spec.peek().ok()? == b'{' && spec.open(b'}').ok()?;
    while more {
        if spec.key().ok()? == "nodeName" && spec.peek().ok()? == b'"' {
            return spec.string().ok().map(Box::from);
        }
        spec.pass().ok()?;
        more = spec.more(b'}').ok()?;
    }
    Some(Box::default())
}

pub(crate) fn annotations(pod: &StoredObject) -> Option<Strings> {
    serde_json::from_slice(pod.part(Part::Annotations)).ok()?
}

/// The condition Ready, if it is true.
fn ready_condition(status: core::PodStatus<'_>) -> Option<core::PodCondition<'_>> {
    status.conditions().iter().find(|condition| condition.type_() == "Ready").filter(|ready| ready.status() == "True")
}

/// A condition of a pod by its type.
pub(crate) fn condition<'a>(status: &'a PodStatus, kind: &str) -> Option<&'a PodCondition> {
    status.conditions.as_ref()?.iter().find(|condition| condition.type_ == kind)
}

#[cfg(test)]
mod tests {
    use client::source::wire::stored_object;

    use super::backend::Backend;
    use super::*;

    #[test]
    fn the_digest_of_the_parts_is_that_of_the_whole_pod() {
        let time = |minute: u8| format!("2026-01-01T00:0{minute}:00Z");
        let metadata = json!({
            "name": "a", "resourceVersion": "1", "creationTimestamp": time(1), "deletionTimestamp": time(2),
            "annotations": {"controller.kubernetes.io/pod-deletion-cost": "-5"},
        });
        let spec = json!({"containers": [{"ports": [{"name": "nodeName", "containerPort": 80}]}], "nodeName": "n1"});
        for since in [time(3), "a time that needs a repair".to_owned()] {
            let status = json!({
                "phase": "Running", "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": since}],
                "containerStatuses": [{"restartCount": 4}, {}],
            });
            let pod = json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec, "status": status,
            });
            let object = stored_object(&pod.to_string()).unwrap();
            let digest = PodDigest::of(&object);
            assert_eq!(digest, PodDigest::new(&client::decoders::pod(&object).unwrap()));
            assert_eq!(PodDigest::of_parts(&object).is_some(), since == time(3));
            assert_eq!(Backend::of(&object), Some(Backend::of_typed(&client::decoders::pod(&object).unwrap())));
            assert_eq!((digest.restarts, digest.deletion_cost, &*digest.node), (4, -5, "n1"));
        }
    }
}
