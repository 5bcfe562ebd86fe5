//! Reads the optional fields and the conditions of typed objects. As in Kubernetes, an absent field has its zero value.

use std::{collections::BTreeMap, sync::LazyLock};

pub(super) use client::storage::annotation;
use k8s_openapi::{
    api::{apps::v1 as apps, batch::v1 as batch, core::v1 as core, networking::v1 as networking},
    apimachinery::pkg::apis::meta::v1::{self as meta, ObjectMeta, Time},
    kube_aggregator::pkg::apis::apiregistration::v1 as aggregator,
};

/// A field that may be absent.
pub(super) trait OrEmpty {
    type Present: ?Sized;

    fn or_empty(&self) -> &Self::Present;
}

impl OrEmpty for Option<String> {
    type Present = str;

    fn or_empty(&self) -> &str {
        self.as_deref().unwrap_or_default()
    }
}

/// The fields of a condition are optional in some kinds and required in others.
impl OrEmpty for String {
    type Present = str;

    fn or_empty(&self) -> &str {
        self
    }
}

impl<T> OrEmpty for Option<Vec<T>> {
    type Present = [T];

    fn or_empty(&self) -> &[T] {
        self.as_deref().unwrap_or_default()
    }
}

macro_rules! defaulted {
    ($($type:ty),* $(,)?) => {$(
        impl OrEmpty for Option<$type> {
            type Present = $type;

            fn or_empty(&self) -> &$type {
                static EMPTY: LazyLock<$type> = LazyLock::new(Default::default);
                self.as_ref().unwrap_or_else(|| &*EMPTY)
            }
        }
    )*};
}

defaulted! {
    Labels, ObjectMeta, meta::LabelSelector,
    core::PodSpec, core::PodStatus, core::ContainerState, core::ContainerStateWaiting, core::ContainerStateTerminated,
    core::ResourceRequirements, core::NodeSpec, core::NamespaceSpec, core::ServiceSpec, core::ServiceStatus,
    core::LoadBalancerStatus, core::PersistentVolumeClaimSpec, core::PersistentVolumeClaimStatus,
    core::ReplicationControllerSpec, core::ReplicationControllerStatus,
    apps::DeploymentStatus, apps::ReplicaSetStatus, apps::StatefulSetStatus, apps::DaemonSetStatus,
    batch::JobSpec, batch::JobStatus, aggregator::APIServiceSpec,
    networking::IngressSpec, networking::IngressStatus, networking::IngressLoadBalancerStatus,
    networking::IngressClassSpec, networking::NetworkPolicySpec,
}

pub(super) type Labels = BTreeMap<String, String>;

pub(super) fn name(metadata: &ObjectMeta) -> &str {
    metadata.name.or_empty()
}

pub(super) fn namespace(metadata: &ObjectMeta) -> &str {
    metadata.namespace.or_empty()
}

pub(super) fn is_deleted(metadata: &ObjectMeta) -> bool {
    metadata.deletion_timestamp.is_some()
}

pub(super) fn label<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.labels.or_empty().get(key).map(String::as_str)
}

/// A map as `a=b,c=d`.
pub(super) fn pairs<'a>(map: impl IntoIterator<Item = (&'a String, &'a String)>) -> String {
    map.into_iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(",")
}

/// A condition of any kind.
#[derive(Default)]
pub(super) struct Condition<'a> {
    status: &'a str,
    pub(super) reason: &'a str,
    pub(super) message: &'a str,
    pub(super) since: Option<Time>,
}

impl Condition<'_> {
    pub(super) fn is_true(&self) -> bool {
        self.status == "True"
    }

    pub(super) fn is_false(&self) -> bool {
        self.status == "False"
    }
}

/// A kind with `status.conditions`.
pub(super) trait Conditions {
    /// One that the object does not have is neither true nor false.
    fn condition(&self, r#type: &str) -> Condition<'_>;
}

macro_rules! conditions {
    ($($kind:ty),* $(,)?) => {$(
        impl Conditions for $kind {
            fn condition(&self, r#type: &str) -> Condition<'_> {
                let mut all = self.status.iter().flat_map(|status| status.conditions.or_empty());
                all.find(|it| it.type_.or_empty() == r#type).map_or_else(Condition::default, |it| Condition {
                    status: it.status.or_empty(),
                    reason: it.reason.or_empty(),
                    message: it.message.or_empty(),
                    since: it.last_transition_time.clone().into(),
                })
            }
        }
    )*};
}

conditions! {
    core::Pod, core::Node, core::Namespace, core::Service, core::ReplicationController, core::PersistentVolumeClaim,
    apps::Deployment, apps::ReplicaSet, batch::Job, aggregator::APIService,
}
