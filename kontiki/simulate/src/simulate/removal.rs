//! Removes simulated nodes with their leases and pods. Only the label decides which nodes are simulated.

use std::{collections::BTreeMap, fmt};

use anyhow::Result;
use apimachinery::view::{View as _, core::v1::Pod, meta::v1::ObjectMeta};
use client::simulated::LABEL;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use serde_json::{Value, json};

use super::{
    CONCURRENCY,
    nodes::{LEASES, NODES},
    requests::{Api, Failure},
};

pub(super) fn is_simulated(node: ObjectMeta<'_>) -> bool {
    node.labels().get(LABEL) == Some("true")
}

/// How many objects were removed.
#[derive(Default)]
pub(super) struct Removed {
    pub(super) nodes: usize,
    pods: usize,
}

impl fmt::Display for Removed {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes = if self.nodes == 1 { "node" } else { "nodes" };
        let pods = if self.pods == 1 { "pod" } else { "pods" };
        write!(formatter, "Removed {} simulated {nodes} and {} {pods}.", self.nodes, self.pods)
    }
}

/// The options that delete this very object without a grace period.
pub(super) fn at_once(uid: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "DeleteOptions", "gracePeriodSeconds": 0, "preconditions": {"uid": uid}})
}

/// Removes the simulated nodes whose names are `chosen`. The nodes go first, so that no replacement pod is scheduled to them.
pub(super) async fn remove(api: &Api, chosen: impl Fn(&str) -> bool) -> Result<Removed> {
    let nodes = api.list(NODES, |node| {
        let node = node.metadata();
        (is_simulated(node) && chosen(node.name())).then(|| (node.name().to_owned(), node.uid().to_owned()))
    });
    let nodes = BTreeMap::from_iter(nodes.await?);
    if nodes.is_empty() {
        return Ok(Removed::default());
    }
    let pods = api.list("/api/v1/pods", |pod| {
        let metadata = pod.metadata();
        let path = format!("/api/v1/namespaces/{}/pods/{}", metadata.namespace(), metadata.name());
        nodes.contains_key(Pod::of(pod).spec().node_name()).then(|| (path, metadata.uid().to_owned()))
    });
    let pods = pods.await?;
    delete(api, nodes.iter().map(|(name, uid)| (format!("{NODES}/{name}"), at_once(uid)))).await?;
    delete(api, nodes.keys().map(|name| (format!("{LEASES}/{name}"), Value::Null))).await?;
    // The cluster's pod garbage collector removes any pod that was bound after the list.
    delete(api, pods.iter().map(|(path, uid)| (path.clone(), at_once(uid)))).await?;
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
