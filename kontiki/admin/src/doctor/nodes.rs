//! Checks of nodes: their conditions, and what their agents tell through the API server's node proxy.

use std::time::Duration;

use anyhow::{Context as _, Result};
use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use kontiki_preflight::Finding;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use super::hosts::{self, Host};

/// An agent's own tests take about 6 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const PARALLEL_REQUESTS: usize = 64;

/// A node, from its API object.
pub(super) struct Node {
    pub(super) name: String,
    pub(super) ready: bool,
    version: Option<String>,
    problems: Vec<Finding>,
}

/// The response of an agent's `GET /diagnosis`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Identity {
    time: Timestamp,
    certificate_expires: Option<Timestamp>,
    #[serde(default)]
    settings: Value,
}

pub(super) async fn get<T: DeserializeOwned>(kube: &kube::Client, path: String) -> Result<T> {
    let request = http::Request::get(path).body(Vec::new())?;
    Ok(tokio::time::timeout(REQUEST_TIMEOUT, kube.request(request)).await.context("timed out")??)
}

/// The HTTP status with which a request was refused, and the reason in words.
pub(super) fn refusal(error: &anyhow::Error) -> (Option<u16>, String) {
    match error.downcast_ref::<kube::Error>() {
        Some(kube::Error::Api(status)) => (Some(status.code), status.message.clone()),
        _ => (None, format!("{error:#}")),
    }
}

pub(super) async fn list(kube: &kube::Client) -> Result<Vec<Value>> {
    // Simulated nodes have no agent.
    let mut list: Value = get(kube, format!("/api/v1/nodes?labelSelector=%21{}", client::simulated::LABEL)).await?;
    Ok(list["items"].as_array_mut().map(std::mem::take).unwrap_or_default())
}

pub(super) fn read(node: &Value) -> Node {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let name = text(&node["metadata"]["name"]);
    let conditions = node["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
    let ready = conditions.iter().find(|condition| condition["type"] == "Ready").unwrap_or(&Value::Null);
    let problems = match ready["status"].as_str() {
        Some("True") => conditions.iter().filter_map(|condition| problem(&name, condition)).collect(),
        Some("False") => vec![Finding::failed(
            "nodes",
            format!("node {name} is not Ready: {}", text(&ready["message"])),
            format!("run `sudo kontiki doctor --role agent` on {name}"),
        )],
        _ => vec![Finding::failed(
            "nodes",
            format!("node {name} does not report"),
            format!(
                "start its agent (`systemctl start kontiki-agent`, or `kontiki up`) and let it reach the masters' API \
                 port; if the machine is gone, run `kubectl delete node {name}`"
            ),
        )],
    };
    let version = hosts::version_of(&text(&node["status"]["nodeInfo"]["kubeletVersion"]));
    Node { name, ready: ready["status"] == "True", version, problems }
}

/// What a condition of a Ready node says is wrong. `PodNetworkDegraded` is left to the matrix, which is more recent.
fn problem(node: &str, condition: &Value) -> Option<Finding> {
    let kind = condition["type"].as_str().filter(|_| condition["status"] == "True")?;
    let fix = match kind {
        "MemoryPressure" => "free memory there, or give pods memory requests and limits",
        "DiskPressure" => "free space on the disk of the agent's directory",
        "PIDPressure" => "end the processes that multiply there, or raise kernel.pid_max",
        "NetworkUnavailable" | "PodStartFailing" => "run `sudo kontiki doctor --role agent` there",
        _ => return None,
    };
    let message = condition["message"].as_str().unwrap_or_default();
    Some(Finding::failed("nodes", format!("node {node} has {kind}: {message}"), fix))
}

pub(super) fn conditions(nodes: &[Node]) -> Vec<Finding> {
    if nodes.is_empty() {
        return vec![Finding::warning("nodes", "there is no node to run pods", "add one with `kontiki install agent`")];
    }
    let problems = nodes.iter().flat_map(|node| node.problems.clone()).collect();
    hosts::or_ok(problems, "nodes", format!("{0} of {0} Ready", nodes.len()))
}

/// What the agents of the Ready nodes told.
#[derive(Default)]
pub(super) struct Agents {
    pub(super) hosts: Vec<Host>,
    /// The names of those that can test traffic.
    pub(super) responding: Vec<String>,
    pub(super) unreachable: Vec<String>,
    pub(super) findings: Vec<Finding>,
}

pub(super) async fn ask_agents(kube: &kube::Client, nodes: &[Node]) -> Agents {
    let ready: Vec<&Node> = nodes.iter().filter(|node| node.ready).collect();
    let requests: Vec<_> = ready.iter().map(|node| identify(kube, node)).collect();
    let results: Vec<Result<Host>> = stream::iter(requests).buffered(PARALLEL_REQUESTS).collect().await;
    let (mut agents, mut old, mut forbidden) = (Agents::default(), Vec::new(), false);
    for (node, result) in ready.into_iter().zip(results) {
        let error = match result {
            Ok(host) => {
                agents.hosts.push(host);
                agents.responding.push(node.name.clone());
                continue;
            }
            Err(error) => error,
        };
        agents.hosts.push(host(node));
        match refusal(&error) {
            (Some(404), _) => old.push(node.name.as_str()),
            (Some(403), _) => forbidden = true,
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
    if !old.is_empty() {
        let message = format!("not tested, because their agents are too old: {}", super::listed(&old));
        agents.findings.push(Finding::warning("agents", message, "upgrade Kontiki on those nodes"));
    }
    if forbidden {
        let fix = "use an admin's kubeconfig, or get the permission to get nodes/proxy";
        agents.findings.push(Finding::warning("agents", "you may not test nodes", fix));
    }
    agents
}

fn host(node: &Node) -> Host {
    Host { name: format!("node {}", node.name), version: node.version.clone(), ..Host::default() }
}

async fn identify(kube: &kube::Client, node: &Node) -> Result<Host> {
    let sent = api::clock::now();
    let identity: Identity = get(kube, format!("/api/v1/nodes/{}/proxy/diagnosis", node.name)).await?;
    let offset = Some(hosts::offset(identity.time, sent, api::clock::now()));
    Ok(Host { offset, certificate_expires: identity.certificate_expires, settings: identity.settings, ..host(node) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use kontiki_preflight::Level;

    fn of(ready: &str, other: &str) -> Finding {
        let condition = |kind: &str, status: &str| json!({"type": kind, "status": status, "message": "because"});
        let status = json!({"conditions": [condition("Ready", ready), condition(other, "True")]});
        conditions(&[read(&json!({"metadata": {"name": "w1"}, "status": status}))]).remove(0)
    }

    #[test]
    fn a_bad_condition_is_reported_with_the_nodes_own_words() {
        of("True", "KernelIsFine").assert(Level::Ok, &["1 of 1 Ready"]);
        of("True", "DiskPressure").assert(Level::Failed, &["w1 has DiskPressure: because", "free space"]);
        of("True", "NetworkUnavailable").assert(Level::Failed, &["because"]);
        of("True", "PodStartFailing").assert(Level::Failed, &["w1 has PodStartFailing: because"]);
        of("False", "DiskPressure").assert(Level::Failed, &["not Ready: because", "doctor --role agent"]);
        of("Unknown", "DiskPressure").assert(Level::Failed, &["does not report", "kubectl delete node w1"]);
        conditions(&[])[0].assert(Level::Warning, &["no node"]);
    }
}
