//! The policy view: what an agent learns of all namespaces and pods, to enforce NetworkPolicies.
//!
//! It has names, labels, ports and addresses. Annotations, environment variables, commands, images and volumes stay hidden.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// A value that is passed on as it is.
type Whole = Option<Box<RawValue>>;

/// A Pod or a Namespace.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Object {
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Whole,
    #[serde(skip_serializing_if = "Option::is_none")]
    api_version: Whole,
    metadata: Metadata,
    #[serde(default)]
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: Whole,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Whole,
    uid: Whole,
    resource_version: Whole,
    #[serde(skip_serializing_if = "Option::is_none")]
    labels: Whole,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    #[serde(skip_serializing_if = "Option::is_none")]
    host_network: Whole,
    #[serde(skip_serializing_if = "Option::is_none")]
    containers: Option<Vec<Container>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    init_containers: Option<Vec<Container>>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    #[serde(skip_serializing_if = "Option::is_none")]
    restart_policy: Whole,
    #[serde(skip_serializing_if = "Option::is_none")]
    ports: Whole,
}

#[derive(Default, Deserialize, Serialize)]
struct Status {
    #[serde(skip_serializing_if = "Option::is_none")]
    phase: Whole,
    #[serde(rename = "podIPs", skip_serializing_if = "Option::is_none")]
    pod_ips: Whole,
}

pub(super) fn narrow(object: &[u8]) -> serde_json::Result<String> {
    serde_json::to_string(&serde_json::from_slice::<Object>(object)?)
}
