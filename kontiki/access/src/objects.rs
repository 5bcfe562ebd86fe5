//! Reads the node and pod fields that commands display, through the Kubernetes API.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use apimachinery::view::{UnstructuredList, View as _, coordination::v1::Lease, core::v1 as core};
use kontiki_api::node_network::{RECORD, REPORT, Record, Report, agent_address};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// A node, as `kontiki status` shows it.
pub struct Node {
    /// The Node's name.
    pub name: String,
    /// Whether its Ready condition is true.
    pub ready: bool,
    /// Since when that is so.
    pub since: String,
    /// Why it is not Ready, in its own words.
    pub reason: String,
    /// Whether it would be Ready if it had a CNI plugin.
    pub lacks_only_plugin: bool,
    /// The node's IP address.
    pub address: String,
    /// The range of its pods' addresses.
    pub pod_cidr: String,
    /// The agent's version.
    pub version: String,
    /// Whether it is a node of `kontiki simulate`.
    pub simulated: bool,
    /// How other nodes reach it; `None` if its agent has published no record, or is revoked.
    pub record: Option<Record>,
    /// What it says of its pod traffic. The text in it is not to be trusted.
    pub report: Report,
}

/// A pod, as `kontiki status` shows it.
pub struct Pod {
    /// The name of the node that it is bound to.
    pub node: String,
    /// Whether it is running, and none of its containers waits for a restart.
    pub running: bool,
}

/// All nodes.
pub async fn nodes(kube: &kube::Client) -> Result<Vec<Node>> {
    Ok(list(kube, "/api/v1/nodes").await?.iter().map(node).collect())
}

/// All pods.
pub async fn pods(kube: &kube::Client) -> Result<Vec<Pod>> {
    Ok(list(kube, "/api/v1/pods").await?.iter().map(pod).collect())
}

/// The address at which a port is served: that of a LoadBalancer with this port, or else of a node. The Ingress proxy goes first.
pub async fn address_of_port(kube: &kube::Client, port: u16) -> Result<String> {
    let services = list(kube, "/api/v1/services").await?;
    let balanced = services.iter().map(core::Service::of).filter_map(|service| {
        service.spec().ports().iter().find(|served| served.port() == i64::from(port))?;
        let address = service.status().load_balancer().ingress().iter().find(|point| !point.ip().is_empty())?.ip();
        Some((service.metadata().name() != "kontiki-ingress", address.to_owned()))
    });
    if let Some((_, address)) = balanced.min() {
        return Ok(address);
    }

    nodes(kube).await?.into_iter().find(|node| node.ready).map(|node| node.address).context("no node is Ready")
}

/// The nodes and pods that some master last knew of. This needs no quorum.
pub async fn last_known(kube: &kube::Client) -> Result<(Vec<Node>, Vec<Pod>)> {
    let nodes = list(kube, "/api/v1/nodes?resourceVersion=0").await?.iter().map(node).collect();
    Ok((nodes, list(kube, "/api/v1/pods?resourceVersion=0").await?.iter().map(pod).collect()))
}

fn pod(pod: &Value) -> Pod {
    let pod = core::Pod::of(pod);
    // A pod in a crash loop stays in the phase Running.
    let has_crashed = pod.status().container_statuses().iter().any(|container| {
        let state = container.state();
        state.waiting().is_set() || state.terminated().is_set() && pod.spec().restart_policy() == "Always"
    });
    Pod { node: pod.spec().node_name().to_owned(), running: pod.status().phase() == "Running" && !has_crashed }
}

/// When each node last renewed its lease, as the lease says it.
pub async fn renewals(kube: &kube::Client) -> Result<BTreeMap<String, String>> {
    let leases = list(kube, "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases").await?;
    let renewal = |lease: Lease<'_>| (lease.metadata().name().to_owned(), lease.spec().renew_time().text().to_owned());
    Ok(leases.iter().map(Lease::of).map(renewal).collect())
}

/// The containers of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Containers {
    /// Where they run.
    pub node: String,
    /// Each one's name, id and restarts.
    pub which: String,
    /// Whether every one that is to run for ever runs.
    pub run: bool,
}

/// The containers of every pod, by its namespace, name and uid.
pub async fn containers(kube: &kube::Client) -> Result<BTreeMap<String, Containers>> {
    Ok(list(kube, "/api/v1/pods").await?.iter().map(containers_of).collect())
}

fn containers_of(pod: &Value) -> (String, Containers) {
    let pod = core::Pod::of(pod);
    let statuses = pod.status().container_statuses();
    let each = statuses.iter().map(|it| format!("{} {} restarts={}", it.name(), it.container_id(), it.restart_count()));
    let containers = Containers {
        node: pod.spec().node_name().to_owned(),
        which: each.collect::<Vec<_>>().join(", "),
        run: pod.spec().restart_policy() != "Always" || statuses.iter().all(|status| status.state().running().is_set()),
    };
    let metadata = pod.metadata();
    (format!("{}/{} {}", metadata.namespace(), metadata.name(), metadata.uid()), containers)
}

/// The decoded response to a GET. A refusal is a [`kube::Error`].
pub async fn get<T: DeserializeOwned>(kube: &kube::Client, path: &str) -> Result<T> {
    Ok(kube.request(http::Request::get(path).body(Vec::new())?).await?)
}

/// The items of a list.
pub async fn list(kube: &kube::Client, path: &str) -> Result<Vec<Value>> {
    let mut found: Value = get(kube, path).await.with_context(|| format!("cannot list {path}"))?;
    match UnstructuredList::edit(&mut found).items().make_json().take() {
        Value::Array(items) => Ok(items),
        Value::Null => Ok(Vec::new()),
        other => anyhow::bail!("the items of {path} are not a list: {other}"),
    }
}

/// Reads a Node.
pub fn node(object: &Value) -> Node {
    let node = core::Node::of(object);
    let ready = node.status().conditions().iter().find(|condition| condition.type_() == "Ready");
    let annotation = |key: &str| node.metadata().annotations().get(key).unwrap_or_default();
    Node {
        name: node.metadata().name().to_owned(),
        ready: ready.is_some_and(|condition| condition.status() == "True"),
        since: ready.unwrap_or_default().last_transition_time().text().to_owned(),
        reason: ready.map_or("it has not reported", |condition| condition.message()).to_owned(),
        lacks_only_plugin: ready.is_some_and(|it| it.reason() == kontiki_api::reason::NETWORK_PLUGIN_NOT_READY),
        address: agent_address(object).map_or(String::new(), |address| address.to_string()),
        pod_cidr: node.spec().pod_cidr().to_owned(),
        version: node.status().node_info().kubelet_version().to_owned(),
        simulated: node.metadata().labels().contains_key(client::simulated::LABEL),
        record: Record::parse(annotation(RECORD)).ok(),
        report: serde_json::from_str(annotation(REPORT)).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_in_a_crash_loop_does_not_count_as_running() {
        let runs = |policy: &str, state: &str| {
            let status =
                json!({"phase": "Running", "containerStatuses": [{"state": {"running": {}}}, {"state": {state: {}}}]});
            pod(&json!({"spec": {"restartPolicy": policy}, "status": status})).running
        };
        assert!(runs("Always", "running") && runs("Never", "terminated"));
        assert!(!runs("Always", "waiting") && !runs("Always", "terminated") && !runs("OnFailure", "waiting"));
    }

    #[test]
    fn a_node_is_ready_only_when_it_says_so() {
        let with = |conditions: Value| node(&json!({"metadata": {"name": "w1"}, "status": {"conditions": conditions}}));
        assert!(with(json!([{"type": "Ready", "status": "True"}])).ready);
        assert!(!with(json!([{"type": "Ready", "status": "Unknown"}])).ready);
        assert!(!with(json!([])).ready);
        assert_eq!(with(json!([{"type": "Ready", "status": "False", "message": "no routes"}])).reason, "no routes");
    }
}
