//! Removes simulated nodes with their leases and pods. Only the label decides which nodes are simulated.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use anyhow::Result;
use client::simulated::LABEL;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    CONCURRENCY,
    nodes::{LEASES, NODES},
    requests::{Api, Failure},
};

/// What is read of a node or a pod.
#[derive(Deserialize)]
pub(super) struct Listed {
    pub(super) metadata: Metadata,
    #[serde(default)]
    spec: Spec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Metadata {
    pub(super) name: String,
    pub(super) uid: String,
    namespace: String,
    labels: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    node_name: String,
}

impl Listed {
    pub(super) fn is_simulated(&self) -> bool {
        self.metadata.labels.get(LABEL).is_some_and(|value| value == "true")
    }
}

/// How many objects were removed.
#[derive(Default)]
pub(super) struct Removed {
    pub(super) nodes: usize,
    pods: usize,
}

impl fmt::Display for Removed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Removed {} simulated nodes and {} pods.", self.nodes, self.pods)
    }
}

/// The options that delete this very object without a grace period.
pub(super) fn at_once(uid: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0, "preconditions": {"uid": uid}})
}

/// Removes the simulated nodes whose names are `chosen`. The nodes go first, so that no replacement pod is scheduled to them.
pub(super) async fn remove(api: &Api, chosen: impl Fn(&str) -> bool) -> Result<Removed> {
    let nodes = api.list(NODES, |node: &Listed| node.is_simulated() && chosen(&node.metadata.name)).await?;
    if nodes.is_empty() {
        return Ok(Removed::default());
    }
    let names: BTreeSet<&str> = nodes.iter().map(|node| &*node.metadata.name).collect();
    let pods = api.list("/api/v1/pods", |pod: &Listed| names.contains(&*pod.spec.node_name)).await?;
    let of_node = |Listed { metadata, .. }: &Listed| (format!("{NODES}/{}", metadata.name), at_once(&metadata.uid));
    delete(api, nodes.iter().map(of_node)).await?;
    delete(api, names.iter().map(|name| (format!("{LEASES}/{name}"), Value::Null))).await?;
    // The cluster's pod garbage collector removes any pod that was bound after the list.
    let of_pod = |Listed { metadata, .. }: &Listed| {
        (format!("/api/v1/namespaces/{}/pods/{}", metadata.namespace, metadata.name), at_once(&metadata.uid))
    };
    delete(api, pods.iter().map(of_pod)).await?;
    Ok(Removed { nodes: nodes.len(), pods: pods.len() })
}

async fn delete(api: &Api, objects: impl Iterator<Item = (String, Value)>) -> Result<(), Failure> {
    let delete = |(path, options): (String, Value)| async move {
        match api.insist(Method::DELETE, &path, &options).await {
            // With a conflict, another object has taken the name.
            Err(failure) if !failure.is_not_found() && !failure.is_conflict() => Err(failure),
            _ => Ok(()),
        }
    };
    stream::iter(objects).map(delete).buffer_unordered(CONCURRENCY).try_collect().await
}
