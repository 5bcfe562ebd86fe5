//! Lets one healthy pod stand for the other replicas of its owner, so that the overview of a large cluster decodes few pods.

use std::collections::HashSet;

use serde::Deserialize;
use serde_json::value::RawValue;

#[derive(Deserialize)]
struct Pod<'a> {
    #[serde(borrow)]
    metadata: Metadata<'a>,
    status: Status<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata<'a> {
    #[serde(borrow)]
    labels: &'a RawValue,
    owner_references: &'a RawValue,
    deletion_timestamp: Option<&'a str>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Status<'a> {
    #[serde(borrow)]
    conditions: Vec<Condition<'a>>,
    container_statuses: Vec<Container>,
    #[serde(default)]
    init_container_statuses: Vec<Container>,
}

#[derive(Deserialize)]
struct Condition<'a> {
    r#type: &'a str,
    status: &'a str,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    restart_count: u32,
}

/// The owners and the labels of the healthy pods that a list has had so far.
#[derive(Default)]
pub(super) struct Replicas(HashSet<[String; 2]>);

impl Replicas {
    /// Whether this pod is healthy, and an earlier healthy one has the same owner and labels.
    pub(super) fn is_repeated(&mut self, pod: &str) -> bool {
        let Ok(Pod { metadata, status }) = serde_json::from_str(pod) else { return false };
        let mut containers = status.container_statuses.iter().chain(&status.init_container_statuses);
        let is_healthy = metadata.deletion_timestamp.is_none()
            && status.conditions.iter().any(|it| it.r#type == "Ready" && it.status == "True")
            && containers.all(|container| container.restart_count < 2);
        is_healthy && !self.0.insert([metadata.owner_references, metadata.labels].map(|raw| raw.get().to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_healthy_pod_with_the_owner_and_labels_of_another_is_left_out() {
        let healthy = json!({
            "metadata": {"labels": {"app": "web"}, "ownerReferences": [{"uid": "1"}]},
            "status": {"conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": [{"restartCount": 1}]},
        });
        let healthy = healthy.to_string();
        let mut replicas = Replicas::default();
        assert!(!replicas.is_repeated(&healthy));
        assert!(replicas.is_repeated(&healthy));

        for (part, changed) in [
            ("web", "db"),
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
