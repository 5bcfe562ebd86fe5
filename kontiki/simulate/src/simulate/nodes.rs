//! Registers simulated nodes, renews their leases, and makes them Ready again after a pause.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail};
use apimachinery::{
    codec::json::to_value,
    view::{View as _, core::v1::Node, meta::v1::ObjectMeta, metadata},
};
use client::{
    HttpSource, Resource, Selection, Source as _, SourceEvent,
    simulated::{LABEL, NAME_PREFIX},
};
use futures_util::{StreamExt as _, stream};
use http::Method;
use k8s_openapi::apimachinery::pkg::{
    apis::meta::v1::{MicroTime, Time},
    version::Info,
};
use kontiki_api::{
    fence::HEARTBEAT_ANNOTATION,
    heartbeat,
    node_loss::{HEARD_ANNOTATION, MISSED_ANNOTATION},
};
use serde_json::{Value, json};
use tokio::{
    sync::Semaphore,
    time::{Instant, MissedTickBehavior, interval_at, sleep},
};

use super::{
    CONCURRENCY, NodesArgs,
    agents::Agents,
    removal::is_simulated,
    requests::{Api, Failure, RETRY},
};

pub(super) const NODES: &str = "/api/v1/nodes";
pub(super) const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// Each renewal under way needs a connection, and a process may be limited to 1,024 files.
const RENEWALS_MAX: usize = 512;
/// How often an agent posts a status that has not changed.
const STATUS_INTERVAL: Duration = Duration::from_secs(300);
const CONDITIONS: [&str; 4] = ["MemoryPressure", "DiskPressure", "PIDPressure", "Ready"];
/// Nodes that share their connections renew in this many groups, spread evenly over the interval. A master passes a group's renewals on together.
const RENEWAL_GROUPS: u32 = 30;

pub(super) fn name(number: u16) -> String {
    format!("{NAME_PREFIX}{number}")
}

/// The number in the name of a simulated node.
pub(super) fn number(node: &str) -> Option<u16> {
    let digits = node.strip_prefix(NAME_PREFIX)?;
    digits.parse().ok().filter(|_| !digits.starts_with(['0', '+']))
}

/// All simulated nodes.
pub(super) struct Nodes {
    api: Arc<Api>,
    pub(super) args: NodesArgs,
    pub(super) is_on_kontiki: bool,
    /// `None` if the nodes share their connections.
    pub(super) agents: Option<Agents>,
    /// The cluster's Kubernetes version, which the nodes report as their own.
    version: String,
    lease_interval: Duration,
    started: Instant,
    renewals: Semaphore,
}

impl Nodes {
    /// Checks the cluster, and changes nothing.
    pub(super) async fn new(api: Arc<Api>, args: NodesArgs) -> Result<Self> {
        let about = api.send(Method::GET, "/version", "").await;
        let about = about.with_context(|| format!("cannot reach the cluster at {}", api.server))?;
        let about: Info = serde_json::from_str(&about).context("the server is not a Kubernetes API server")?;
        let version = about.git_version;
        let is_on_kontiki = version.contains("+kontiki");
        let seconds = args.lease_interval.unwrap_or(if is_on_kontiki { 3 } else { 10 });
        let clashes = api.list(NODES, |node| {
            number(node.metadata().name()).filter(|number| *number <= args.count && !is_simulated(node.metadata()))
        });
        if let Some(number) = clashes.await?.first() {
            bail!("node {} exists and is not simulated: delete it, or ask for fewer nodes", name(*number));
        }
        Ok(Self {
            version: format!("{}+simulated", version.split('+').next().unwrap_or_default()),
            lease_interval: Duration::from_secs(seconds.into()),
            started: Instant::now(),
            renewals: Semaphore::new(RENEWALS_MAX),
            is_on_kontiki,
            agents: None,
            api,
            args,
        })
    }

    /// Creates a node and its lease, or takes over those of an earlier run.
    pub(super) async fn register(&self, number: u16) -> Result<()> {
        let node = self.node(number);
        let text = match self.api.insist(Method::POST, NODES, &node).await {
            Err(failure) if failure.is_conflict() => self.take_over(&name(number), Node::of(&node)).await?,
            created => created.context("cannot register a node")?,
        };
        self.create_lease(metadata(&to_value(text.as_bytes())?)).await.context("cannot create a node's lease")
    }

    async fn take_over(&self, name: &str, wanted: Node<'_>) -> Result<String> {
        let path = format!("{NODES}/{name}");
        loop {
            let node = to_value(self.api.insist(Method::GET, &path, &Value::Null).await?.as_bytes())?;
            let node = Node::of(&node);
            anyhow::ensure!(is_simulated(node.metadata()), "node {name} exists and is not simulated");
            let others = node.spec().taints().iter().filter(|taint| taint.key() != LABEL);
            let taints: Vec<Value> = others.chain(wanted.spec().taints()).map(|taint| taint.to_json()).collect();
            let labels = wanted.metadata().labels().to_json();
            let metadata = json!({"resourceVersion": node.metadata().resource_version(), "labels": labels});
            let patch = json!({"metadata": metadata, "spec": {"taints": taints}});
            match self.api.insist(Method::PATCH, &path, &patch).await {
                Err(failure) if failure.is_conflict() => sleep(RETRY).await,
                Err(failure) => return Err(failure.into()),
                Ok(_) => return Ok(self.post_status(name).await?),
            }
        }
    }

    async fn post_status(&self, name: &str) -> Result<String, Failure> {
        self.api.insist(Method::PATCH, &format!("{NODES}/{name}/status"), &json!({"status": self.status()})).await
    }

    /// It has no address, so that nobody routes to it or dials it.
    fn node(&self, number: u16) -> Value {
        let labels = json!({
            LABEL: "true",
            "kubernetes.io/hostname": name(number),
            "kubernetes.io/os": "linux",
            "kubernetes.io/arch": architecture(),
            "node-role.kubernetes.io/simulated": "",
            // With zones of their own, and excluded from the counts, they do not slow down evictions from real nodes.
            "topology.kubernetes.io/zone": format!("simulated-zone-{}", (number - 1) % self.args.zones + 1),
            "node.kubernetes.io/exclude-disruption": "",
            "node.kubernetes.io/exclude-from-external-load-balancers": "",
        });
        let taint = json!({"key": LABEL, "value": "true", "effect": "NoSchedule"});
        json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": name(number), "labels": labels},
            "spec": {"taints": if self.args.no_taint { Vec::new() } else { vec![taint] }},
            "status": self.status(),
        })
    }

    fn status(&self) -> Value {
        let NodesArgs { cpu, memory, max_pods, .. } = &self.args;
        let room = json!({"cpu": cpu, "memory": memory, "ephemeral-storage": "1Ti", "pods": max_pods.to_string()});
        let now = Time(apimachinery::clock::now());
        let conditions = CONDITIONS.map(|kind| {
            json!({
                "type": kind, "status": if kind == "Ready" { "True" } else { "False" },
                "reason": "Simulated", "message": "the node is simulated and runs no containers",
                "lastHeartbeatTime": now, "lastTransitionTime": now,
            })
        });
        let info = json!({
            "kubeletVersion": self.version, "containerRuntimeVersion": "simulated://0", "osImage": "simulated",
            "operatingSystem": "linux", "architecture": architecture(),
        });
        json!({"capacity": room, "allocatable": room, "conditions": conditions, "nodeInfo": info})
    }

    async fn create_lease(&self, node: ObjectMeta<'_>) -> Result<(), Failure> {
        let name = node.name();
        let uid = node.uid();
        let lease = json!({
            "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": name, "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": name, "uid": uid}]},
            "spec": {
                "holderIdentity": name, "leaseDurationSeconds": self.lease_interval.as_secs() * 4,
                "renewTime": MicroTime(apimachinery::clock::now()),
            },
        });
        match self.api.insist(Method::POST, LEASES, &lease).await {
            Err(failure) if failure.is_conflict() => {
                self.api.insist(Method::PATCH, &format!("{LEASES}/{name}"), &lease).await.map(drop)
            }
            created => created.map(drop),
        }
    }

    /// Does what a registered node does at rest, until it is deleted.
    pub(super) async fn live(self: Arc<Self>, number: u16) -> Result<()> {
        let over_shared_connections = self.hold_lease_in_group(number);
        let Some(agents) = &self.agents else {
            over_shared_connections.await;
            return Ok(());
        };
        let name = name(number);
        let (agent, watches) = tokio::select! {
            connected = agents.connect(&name) => connected?,
            () = over_shared_connections => return Ok(()),
        };

        tokio::select! {
            () = self.hold_lease_like_agent(&agent.api, number) => Ok(()),
            () = self.repeat_status(&agent.api, number) => Ok(()),
            watched = agent.watch(watches) => watched,
        }
    }

    /// Runs until it is dropped.
    async fn repeat_status(&self, api: &Api, number: u16) {
        let path = format!("{NODES}/{}/status", name(number));
        sleep(STATUS_INTERVAL * u32::from(number) / u32::from(self.args.count)).await;
        loop {
            let conditions =
                CONDITIONS.map(|kind| json!({"type": kind, "lastHeartbeatTime": Time(apimachinery::clock::now())}));
            let patch = json!({"status": {"conditions": conditions}});
            if let Err(failure) = api.insist(Method::PATCH, &path, &patch).await {
                self.api.note(failure);
            }
            sleep(STATUS_INTERVAL).await;
        }
    }

    /// Renews a node's lease over the shared connections until the node is deleted.
    async fn hold_lease_in_group(&self, number: u16) {
        let offset = self.lease_interval * (u32::from(number) % RENEWAL_GROUPS) / RENEWAL_GROUPS;
        let mut turns = interval_at(self.started + offset, self.lease_interval);
        turns.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let name = name(number);
        loop {
            turns.tick().await;
            if !self.renew(&self.api, &name).await {
                return;
            }
        }
    }

    /// The same over the node's own connections. Agents are not in step, and each counts its interval from the last response.
    async fn hold_lease_like_agent(&self, api: &Api, number: u16) {
        let name = name(number);
        let mut pause = self.lease_interval * u32::from(number) / u32::from(self.args.count);
        while self.renew(api, &name).await {
            sleep(std::mem::replace(&mut pause, self.lease_interval)).await;
        }
    }

    /// Tries until the lease is renewed. False if the node is gone.
    async fn renew(&self, api: &Api, name: &str) -> bool {
        loop {
            match self.try_renew(api, name).await {
                Ok(exists) => return exists,
                Err(failure) => self.api.note(failure),
            }
            sleep(RETRY).await;
        }
    }

    /// An agent's renewal also has annotations. Here they are empty: a simulated node enforces no fence, and observes no other node.
    fn renewal(&self) -> Value {
        let spec = json!({"renewTime": MicroTime(apimachinery::clock::now())});
        if self.agents.is_none() {
            return json!({"spec": spec});
        }
        let annotations = json!({HEARTBEAT_ANNOTATION: "", HEARD_ANNOTATION: "", MISSED_ANNOTATION: ""});
        json!({"metadata": {"annotations": annotations}, "spec": spec})
    }

    async fn try_renew(&self, api: &Api, name: &str) -> Result<bool, Failure> {
        let _turn = self.renewals.acquire().await;
        let patch = self.renewal().to_string();
        let path = format!("{LEASES}/{name}?{}", heartbeat::QUERY);
        // Giving up closes the connection, and new handshakes would only add to the load of a slow server.
        match api.send_within(self.lease_interval * 2, Method::PATCH, &path, &patch).await {
            Err(failure) if failure.is_not_found() => {}
            renewed => return renewed.map(|_| true),
        }
        let node = match self.api.send(Method::GET, &format!("{NODES}/{name}"), "").await {
            Err(failure) if failure.is_not_found() => None,
            found => to_value(found?.as_bytes()).ok().filter(|node| is_simulated(metadata(node))),
        };
        match node {
            Some(node) => self.create_lease(metadata(&node)).await.map(|()| true),
            None => Ok(false),
        }
    }

    /// Posts the status of each node that the cluster has marked unreachable, as after a laptop has slept.
    pub(super) async fn stay_ready(self: Arc<Self>) {
        let all = Selection::all(Resource::new("", "v1", "nodes"));
        let selection = Selection { labels: Some(format!("{LABEL}=true")), ..all };
        let mut events = HttpSource::new(self.api.client.clone()).list_and_watch(selection);
        while let Some(event) = events.next().await {
            let nodes = match event {
                SourceEvent::Reset(nodes, _) => nodes,
                SourceEvent::Applied(node) => vec![node],
                SourceEvent::Deleted(..) | SourceEvent::Bookmark(_) => continue,
            };
            let nodes = nodes.iter().filter_map(|node| to_value(node.json()).ok());
            let lost = nodes.filter(|node| !is_ready(Node::of(node))).filter_map(|node| number(metadata(&node).name()));
            let lost: Vec<u16> = lost.filter(|number| *number <= self.args.count).collect();
            stream::iter(lost).for_each_concurrent(CONCURRENCY, |number| self.revive(number)).await;
        }
    }

    async fn revive(&self, number: u16) {
        while let Err(failure) = self.post_status(&name(number)).await
            && !failure.is_not_found()
        {
            self.api.note(failure);
            sleep(RETRY).await;
        }
    }
}

fn is_ready(node: Node<'_>) -> bool {
    node.status().conditions().iter().any(|condition| condition.type_() == "Ready" && condition.status() == "True")
}

fn architecture() -> &'static str {
    if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_names_that_are_given_have_a_number() {
        assert_eq!(number(&name(5000)), Some(5000));
        for other in ["w1", "simulated-", "simulated-0", "simulated-07", "simulated-+7", "simulated-70000"] {
            assert_eq!(number(other), None, "{other}");
        }
    }
}
