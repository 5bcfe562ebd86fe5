//! Checks of nodes: how many are Ready, and what their agents tell through the API server's node proxy.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context as _, Result};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use jiff::Timestamp;
use kontiki_access::{
    connection::without_stragglers,
    culprits::{Culprit, causes},
    objects::{self, Node},
};
use kontiki_preflight::Finding;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use crate::{
    hosts::{self, Host},
    list::{Problems, Topic, listed},
};

/// An agent's own tests take about 6 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const PARALLEL_REQUESTS: usize = 64;

/// The response of an agent's `GET /diagnosis`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Identity {
    time: Timestamp,
    certificate_expires: Option<Timestamp>,
    #[serde(default)]
    settings: Value,
    #[serde(default)]
    impaired_peers: Vec<ImpairedPeer>,
}

/// A node that an agent avoids.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ImpairedPeer {
    node: String,
    symptom: String,
    loss_percent: u8,
}

/// What an agent tells of itself, and the peers that it avoids.
type Reply = (Host, Vec<ImpairedPeer>);

/// A GET request with a timeout.
pub async fn get<T: DeserializeOwned>(kube: &kube::Client, path: String) -> Result<T> {
    tokio::time::timeout(REQUEST_TIMEOUT, objects::get(kube, &path)).await.context("timed out")?
}

/// The HTTP status with which a request was refused, and the reason in words.
pub fn refusal(error: &anyhow::Error) -> (Option<u16>, String) {
    match error.downcast_ref::<kube::Error>() {
        Some(kube::Error::Api(status)) => (Some(status.code), status.message.clone()),
        _ => (None, format!("{error:#}")),
    }
}

/// A failure at `places`. The agent's `diagnosis` has the cause and what to do, and is shown whole.
pub fn failure(check: &'static str, places: &[String], what: &str, diagnosis: &str) -> Finding {
    Finding::failed(check, format!("{}: {what}", listed(places)), diagnosis)
}

pub(super) async fn list(kube: &kube::Client) -> Result<Vec<Value>> {
    // Simulated nodes have no agent.
    let path = format!("/api/v1/nodes?labelSelector=%21{}", client::simulated::LABEL);
    tokio::time::timeout(REQUEST_TIMEOUT, objects::list(kube, &path)).await.context("timed out")?
}

/// How many nodes are Ready, unless the analysis of the objects names the broken ones with their causes.
pub(super) fn count(nodes: &[Node], objects: Option<&Problems>) -> Option<Finding> {
    if objects.is_some_and(|found| found.items.iter().any(|problem| problem.topic == Topic::Node)) {
        return None;
    }
    let down = Vec::from_iter(nodes.iter().filter(|node| !node.ready).map(|node| &node.name));
    Some(match nodes.len() {
        0 => Finding::warning("nodes", "there is no node to run pods", "add one with `kontiki install agent`"),
        all if down.is_empty() => Finding::ok("nodes", format!("{all} of {all} Ready")),
        _ => Finding::failed(
            "nodes",
            format!("these nodes are not Ready: {}", listed(&down)),
            "see `kontiki why node/NAME`",
        ),
    })
}

/// What the agents of the Ready nodes told.
#[derive(Default)]
pub struct Agents {
    /// Also those that are not Ready.
    pub nodes: Vec<Node>,
    /// One for each Ready node.
    pub hosts: Vec<Host>,
    /// The names of those that can test traffic.
    pub responding: Vec<String>,
    /// Also those that are sick.
    pub unreachable: Vec<String>,
    pub(crate) findings: Vec<Finding>,
    pub(super) culprits: Vec<Culprit>,
}

/// `views` has the peers that each agent avoids. A node is sick if most of the others avoid it, and otherwise the link is.
fn culprits(views: &[(&str, &[ImpairedPeer])]) -> Vec<Culprit> {
    let all = Vec::from_iter(views.iter().flat_map(|(node, peers)| peers.iter().map(move |peer| (*node, peer))));
    let culprit = |(node, peer): &(&str, &ImpairedPeer)| {
        let accusers = all.iter().filter(|(_, it)| it.node == peer.node).count();
        let others = views.iter().filter(|(name, _)| *name != peer.node).count();
        let (symptom, evidence) = match peer.symptom.as_str() {
            "large-packets" => (store::Symptom::Stuck, None),
            _ => (
                store::Symptom::Late,
                Some(format!("loses or delays packets in {}% of round trips", peer.loss_percent)),
            ),
        };
        match accusers > (others / 2).max(1) {
            true => Culprit::new(&peer.node, None, symptom, evidence),
            false => Culprit::new(node, Some(&peer.node), symptom, evidence),
        }
    };
    causes(all.iter().map(culprit).collect())
}

pub(super) async fn ask_agents(kube: &kube::Client, objects: &[Value], known: &[Culprit], limit: Duration) -> Agents {
    let nodes = Vec::from_iter(objects.iter().map(objects::node));
    let ready: Vec<&Node> = nodes.iter().filter(|node| node.ready).collect();
    let requests = ready.iter().enumerate().map(|(at, node)| identify(kube, node, limit).map(move |reply| (at, reply)));
    let requests = stream::iter(Vec::from_iter(requests)).buffer_unordered(PARALLEL_REQUESTS);
    let mut awaited = BTreeSet::from_iter(ready.iter().map(|node| &node.name));
    awaited.retain(|name| !known.iter().any(|it| it.involves(name)));
    let only_sick_remain = |(at, reply): &(usize, Result<Reply>)| {
        let avoided = reply.iter().flat_map(|(_, peers)| peers).map(|peer| &peer.node);
        for name in avoided.chain([&ready[*at].name]) {
            awaited.remove(name);
        }
        awaited.is_empty()
    };
    let mut replies = BTreeMap::from_iter(without_stragglers(requests, only_sick_remain).await);
    let views = replies.iter().filter_map(|(at, reply)| Some((&*ready[*at].name, &*reply.as_ref().ok()?.1)));
    let culprits = causes([known, &culprits(&Vec::from_iter(views))].concat());
    let mut agents = Agents::default();
    let mut forbidden = false;
    for (at, node) in ready.into_iter().enumerate() {
        // The clock and the probes of a sick machine would only name it again.
        let is_sick = culprits.iter().any(|it| it.explains(&node.name, &node.name));
        let error = match replies.remove(&at).filter(|_| !is_sick).context("timed out").flatten() {
            Ok((host, _)) => {
                agents.hosts.push(host);
                agents.responding.push(node.name.clone());
                continue;
            }
            Err(error) => error,
        };
        agents.hosts.push(host(node));
        match refusal(&error) {
            (Some(403), _) => forbidden = true,
            _ if culprits.iter().any(|it| it.involves(&node.name)) => agents.unreachable.push(node.name.clone()),
            (_, why) => {
                agents.unreachable.push(node.name.clone());
                agents.findings.push(Finding::failed(
                    "agents",
                    format!("the masters cannot reach node {}, so `kubectl logs` and `exec` fail: {why}", node.name),
                    format!(
                        "check that the agent of {} runs, and allow TCP port 10250 from the masters. A node that they \
                         cannot reach keeps a tunnel to each master's API port, so let it connect to all of them",
                        node.name
                    ),
                ));
            }
        }
    }
    if forbidden {
        let fix = "use an admin's kubeconfig, or get the permission to get nodes/proxy";
        agents.findings.push(Finding::skipped("agents", format!("you may not test nodes; {fix}")));
    }
    Agents { nodes, culprits, ..agents }
}

fn host(node: &Node) -> Host {
    Host { name: format!("node {}", node.name), version: hosts::version_of(&node.version), ..Host::default() }
}

async fn identify(kube: &kube::Client, node: &Node, limit: Duration) -> Result<Reply> {
    let sent = apimachinery::clock::now();
    let request = get(kube, format!("/api/v1/nodes/{}/proxy/diagnosis", node.name));
    let identity: Identity = tokio::time::timeout(limit, request).await.context("timed out")??;
    let offset = Some(hosts::offset(identity.time, sent, apimachinery::clock::now()));
    let Identity { certificate_expires, settings, impaired_peers, .. } = identity;
    Ok((Host { offset, certificate_expires, settings, ..host(node) }, impaired_peers))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use kontiki_preflight::Level;

    #[test]
    fn most_nodes_name_a_machine_and_a_pair_names_its_link() {
        let of = |symptom: &str, avoided: [&[&str]; 3]| {
            let peer =
                |node| serde_json::from_value(json!({"node": node, "symptom": symptom, "lossPercent": 19})).unwrap();
            let [a, b, c] = avoided.map(|names| Vec::from_iter(names.iter().map(|name| peer((*name).to_owned()))));
            Vec::from_iter(culprits(&[("a", &a), ("b", &b), ("c", &c)]).into_iter().map(|it| it.message))
        };
        assert_eq!(of("loss", [&["c"], &["c"], &["a"]]), ["machine c loses or delays packets in 19% of round trips"]);
        let link = "the link between a and c passes small packets but not large ones";
        assert_eq!(of("large-packets", [&["c"], &[], &["a"]]), [link]);
    }

    #[test]
    fn a_node_that_is_not_ready_is_reported_once_even_without_the_analysis() {
        let nodes = |ready: &str| {
            [objects::node(
                &json!({"metadata": {"name": "w1"}, "status": {"conditions": [{"type": "Ready", "status": ready}]}}),
            )]
        };
        count(&nodes("True"), None).unwrap().assert(Level::Ok, &["1 of 1 Ready"]);
        count(&nodes("Unknown"), None).unwrap().assert(Level::Failed, &["not Ready: w1"]);
        count(&[], None).unwrap().assert(Level::Warning, &["no node"]);
        let mut objects = Problems::default();
        objects.add(Topic::Node, String::new(), "node/w1: is not ready".to_owned(), "start it".to_owned());
        assert_eq!(count(&nodes("False"), Some(&objects)), None);
        objects.findings()[0].assert(Level::Failed, &["nodes", "node/w1"]);
    }
}
