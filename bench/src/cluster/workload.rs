//! The Deployments of the cluster benchmarks.

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};
use testing::eventually;

use crate::api::Connection;

/// The pods of one Deployment.
pub const REPLICAS: usize = 100;

/// What pods ask of their nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// CPU and memory.
    Plain,
    /// Also, by preference, no other pod of the Deployment.
    AntiAffinity,
}

/// Creates a namespace, and waits until it takes pods.
///
/// # Errors
/// When it is refused.
pub async fn create_namespace(connection: &mut Connection, name: &str) -> Result<()> {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    connection.ask(Method::POST, "/api/v1/namespaces", namespace.to_string().into()).await?;
    let account = format!("/api/v1/namespaces/{name}/serviceaccounts/default");
    eventually(Duration::from_secs(120), async || connection.ask(Method::GET, &account, Bytes::new()).await).await;
    Ok(())
}

/// Creates so many pods, in Deployments that go to the namespaces in turn.
///
/// # Errors
/// When one is refused.
pub async fn deploy(
    connection: &mut Connection,
    namespaces: &[String],
    pods: usize,
    placement: Placement,
) -> Result<()> {
    for (first, namespace) in (0..pods).step_by(REPLICAS).zip(namespaces.iter().cycle()) {
        let deployment = deployment(&format!("d{}", first / REPLICAS), REPLICAS.min(pods - first), placement);
        connection.ask(Method::POST, &deployments(namespace), deployment.to_string().into()).await?;
    }
    Ok(())
}

pub(super) fn deployments(namespace: &str) -> String {
    format!("/apis/apps/v1/namespaces/{namespace}/deployments")
}

pub(super) fn deployment(name: &str, replicas: usize, placement: Placement) -> Value {
    let labels = json!({"app": name});
    let resources = json!({"requests": {"cpu": "100m", "memory": "64Mi"}});
    let mut spec = json!({"containers": [{"name": "c", "image": "example.invalid/app:1", "resources": resources}]});
    if placement == Placement::AntiAffinity {
        let term = json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": labels}});
        let preferred = json!([{"weight": 100, "podAffinityTerm": term}]);
        spec["affinity"] = json!({"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}});
    }
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": spec},
        },
    })
}
