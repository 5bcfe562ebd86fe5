//! Decodes only those fields of a pod that digests and endpoints are made of.
//!
//! Every version of every pod gets a digest on every master, and a Service's reconcile reads all of its pods. Managed fields, volumes,
//! environment and container statuses are most of a pod, and are passed over.

use apimachinery::stored::{Part, StoredObject};
use k8s_openapi::api::core::v1::{
    Container, ContainerPort, ContainerStatus, Pod, PodCondition, PodIP, PodSpec, PodStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use serde::Deserialize;
use serde_json::value::RawValue;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SpecFields {
    node_name: Option<String>,
    hostname: Option<String>,
    subdomain: Option<String>,
    containers: Option<Vec<ContainerFields>>,
    init_containers: Option<Vec<ContainerFields>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerFields {
    ports: Option<Vec<ContainerPort>>,
    restart_policy: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StatusFields<'a> {
    phase: Option<String>,
    #[serde(borrow)]
    conditions: Option<Vec<ConditionFields<'a>>>,
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pod_ips: Option<Vec<PodIP>>,
    container_statuses: Option<Vec<Restarts>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ConditionFields<'a> {
    r#type: &'a str,
    status: &'a str,
    #[serde(borrow)]
    last_transition_time: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Restarts {
    restart_count: Option<i32>,
}

impl From<SpecFields> for PodSpec {
    fn from(SpecFields { node_name, hostname, subdomain, containers, init_containers }: SpecFields) -> Self {
        let container =
            |ContainerFields { ports, restart_policy }| Container { ports, restart_policy, ..Container::default() };
        let all = |list: Vec<ContainerFields>| list.into_iter().map(container).collect::<Vec<_>>();
        let (containers, init_containers) = (containers.map(all).unwrap_or_default(), init_containers.map(all));
        Self { node_name, hostname, subdomain, containers, init_containers, ..Self::default() }
    }
}

/// Of the conditions it has only Ready.
fn status(fields: StatusFields<'_>) -> serde_json::Result<PodStatus> {
    let StatusFields { phase, conditions, pod_ip, pod_ips, container_statuses } = fields;
    let conditions = match conditions.into_iter().flatten().find(|condition| condition.r#type == "Ready") {
        Some(ready) => Some(vec![PodCondition {
            type_: ready.r#type.to_owned(),
            status: ready.status.to_owned(),
            last_transition_time: ready
                .last_transition_time
                .map(|time| serde_json::from_str(time.get()))
                .transpose()?,
            ..PodCondition::default()
        }]),
        None => None,
    };
    let container = |Restarts { restart_count }| ContainerStatus {
        restart_count: restart_count.unwrap_or_default(),
        ..ContainerStatus::default()
    };
    let container_statuses = container_statuses.map(|all| all.into_iter().map(container).collect());
    Ok(PodStatus { phase, conditions, pod_ip, pod_ips, container_statuses, ..PodStatus::default() })
}

/// A pod with its identity, its times and the fields above. One that needs a [repair](client::readable) is decoded whole.
pub(crate) fn decode(object: &StoredObject) -> serde_json::Result<Pod> {
    decode_parts(object).or_else(|_| client::decoders::pod(object))
}

fn decode_parts(object: &StoredObject) -> serde_json::Result<Pod> {
    let header = object.header();
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let metadata = ObjectMeta {
        name: text(&header.name),
        namespace: text(&header.namespace),
        uid: text(&header.uid),
        creation_timestamp: part::<Time>(object, Part::CreationTimestamp)?,
        deletion_timestamp: part::<Time>(object, Part::DeletionTimestamp)?,
        ..ObjectMeta::default()
    };
    let spec = part::<SpecFields>(object, Part::Spec)?.map(PodSpec::from);
    Ok(Pod { metadata, spec, status: part(object, Part::Status)?.map(status).transpose()? })
}

/// `None` if the object lacks the part.
pub(crate) fn part<'a, T: Deserialize<'a>>(object: &'a StoredObject, part: Part) -> serde_json::Result<Option<T>> {
    serde_json::from_slice(object.part(part))
}
