//! A digest of the pod fields that controllers read: about 150 bytes instead of a decoded 47 KB.

use apimachinery::stored::StoredObject;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition, PodSpec, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::Deserialize;

use crate::meta::Strings;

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

/// What [`PodDigest::new`] reads of a pod.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Parts {
    metadata: MetadataParts,
    spec: SpecParts,
    status: Option<PodStatus>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct MetadataParts {
    annotations: Option<Strings>,
    creation_timestamp: Option<Time>,
    deletion_timestamp: Option<Time>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SpecParts {
    node_name: Option<String>,
}

impl From<Parts> for Pod {
    fn from(Parts { metadata, spec, status }: Parts) -> Self {
        let MetadataParts { annotations, creation_timestamp, deletion_timestamp } = metadata;
        Self {
            metadata: ObjectMeta { annotations, creation_timestamp, deletion_timestamp, ..ObjectMeta::default() },
            spec: Some(PodSpec { node_name: spec.node_name, ..PodSpec::default() }),
            status,
        }
    }
}

impl PodDigest {
    pub(crate) fn of(object: &StoredObject) -> Self {
        // Every version of every pod passes here, and the containers and managed fields are most of it.
        let parts = serde_json::from_slice::<Parts>(object.json()).map(Pod::from);
        match parts.or_else(|_| client::cache::decode::<Pod>(object)) {
            Ok(pod) => Self::new(&pod),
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
