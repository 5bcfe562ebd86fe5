//! Lets one healthy pod stand for the other replicas of its owner, so that the overview of a large cluster decodes few pods.

use std::collections::HashSet;

use serde::{Deserialize, de::IgnoredAny};
use serde_json::value::RawValue;

#[derive(Deserialize)]
struct Pod<'a> {
    #[serde(borrow)]
    metadata: Metadata<'a>,
    spec: Spec<'a>,
    status: Status<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata<'a> {
    #[serde(borrow)]
    labels: &'a RawValue,
    namespace: &'a RawValue,
    owner_references: &'a RawValue,
    deletion_timestamp: Option<&'a str>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec<'a> {
    #[serde(borrow)]
    containers: Vec<Container<'a>>,
    #[serde(borrow, default)]
    init_containers: Vec<Container<'a>>,
    #[serde(default)]
    volumes: Vec<Volume>,
}

#[derive(Deserialize)]
struct Container<'a> {
    #[serde(borrow)]
    ports: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    persistent_volume_claim: Option<IgnoredAny>,
    ephemeral: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status<'a> {
    #[serde(borrow)]
    conditions: Vec<Condition<'a>>,
    container_statuses: Vec<ContainerStatus>,
    #[serde(default)]
    init_container_statuses: Vec<ContainerStatus>,
}

#[derive(Deserialize)]
struct Condition<'a> {
    r#type: &'a str,
    status: &'a str,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ContainerStatus {
    restart_count: u32,
}

/// What the analysis reads of the healthy pods that a list has had so far: the namespace, the owners, the labels and the ports.
#[derive(Default)]
pub(super) struct Replicas(HashSet<String>);

impl Replicas {
    /// Whether this pod is healthy, and like an earlier healthy one. A claim's finding names all its users, so those never are.
    pub(super) fn is_repeated(&mut self, pod: &str) -> bool {
        let Ok(Pod { metadata, spec, status }) = serde_json::from_str(pod) else { return false };
        let mut statuses = status.container_statuses.iter().chain(&status.init_container_statuses);
        let is_healthy = metadata.deletion_timestamp.is_none()
            && status.conditions.iter().any(|it| it.r#type == "Ready" && it.status == "True")
            && statuses.all(|container| container.restart_count < 2);
        let has_claim = spec.volumes.iter().any(|it| it.persistent_volume_claim.is_some() || it.ephemeral.is_some());

        let ports = spec.containers.iter().chain(&spec.init_containers).filter_map(|container| container.ports);
        let traits = [metadata.namespace, metadata.owner_references, metadata.labels].into_iter().chain(ports);
        is_healthy && !has_claim && !self.0.insert(traits.map(RawValue::get).collect())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_healthy_pod_that_is_like_another_is_left_out() {
        let healthy = json!({
            "metadata": {"labels": {"app": "web"}, "namespace": "shop", "ownerReferences": [{"uid": "1"}]},
            "spec": {"containers": [{"ports": [{"containerPort": 80}]}], "volumes": [{"emptyDir": {}}]},
            "status": {"conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": [{"restartCount": 1}]},
        });
        let healthy = healthy.to_string();
        let mut replicas = Replicas::default();
        assert!(!replicas.is_repeated(&healthy));
        assert!(replicas.is_repeated(&healthy));

        for (part, changed) in [
            ("web", "db"),
            ("shop", "bank"),
            ("80", "81"),
            ("emptyDir", "ephemeral"),
            ("emptyDir", "persistentVolumeClaim"),
            (r#""uid":"1""#, r#""uid":"2""#),
            ("True", "False"),
            (r#"Count":1"#, r#"Count":2"#),
            ("ownerReferences", "finalizers"),
            (r#""labels""#, r#""deletionTimestamp":"2030-01-01T00:00:00Z","labels""#),
        ] {
            assert!(!replicas.is_repeated(&healthy.replace(part, changed)), "{changed}");
        }
    }
}
