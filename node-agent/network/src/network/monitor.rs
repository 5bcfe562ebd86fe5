//! Reports lasting failures of the pod network in the Node's `PodNetworkDegraded` condition and in Events.
//!
//! It tests this node's own pods and DNS. For other nodes, it only explains what [`crate::reachability`] has found.
//! The condition has no effect on `Ready`, taints or scheduling: from one node, a dead peer and a broken path look the same.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use client::EventRecorder;
use client::event_recorder::{Event, Severity, node_reference};
use futures_util::future::BoxFuture;
use http::StatusCode;
use kontiki_api::node_loss::MISSED_AFTER;
use tokio::time::Instant;

use super::diagnosis::Diagnosis;
use super::probe::Outcome;
use super::reconcile::{Path, Peer};
use super::{Cidr, PodNetwork, ipv4};
use crate::services::Services;

/// The type of the Node's condition, and the reason of the Event.
pub const CONDITION: &str = "PodNetworkDegraded";
const INTERVAL: Duration = Duration::from_secs(5);
/// A message names so many nodes for one problem, and so many problems with peers.
const NAMES_MAX: usize = 5;
const PROBLEMS_MAX: usize = 3;
/// Begins a problem with peers. Other releases write and read it too.
const CANNOT_REACH: &str = "cannot reach the pods of";

/// The nodes whose pods an agent cannot reach. It publishes them only in the message of its [`CONDITION`].
pub struct MissedPeers<'a>(&'a str);

impl<'a> MissedPeers<'a> {
    /// `None` if the node has faults of its own, which come first in the message.
    pub fn of(message: &'a str) -> Option<Self> {
        message.strip_prefix(CANNOT_REACH).map(Self)
    }

    /// Whether the message names this node.
    pub fn contains(&self, node: &str) -> bool {
        self.0.contains(&format!(" {node} ("))
    }
}

/// What the monitor needs.
pub struct Inputs {
    /// The network to probe.
    pub network: Arc<PodNetwork>,
    /// Where the DNS Service is found.
    pub services: Services,
    /// The domain of cluster DNS names.
    pub cluster_domain: String,
    /// The Node that Events are about.
    pub node_name: String,
    /// Takes the Events.
    pub recorder: EventRecorder,
}

/// What the probes have shown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Health {
    /// Nothing yet.
    #[default]
    Unknown,
    /// All probes succeed.
    Healthy,
    /// What fails, and how to fix it.
    Degraded(String),
}

/// `GET /network` of the kubelet API, which probes all peers at once.
pub fn router<S: Clone + Send + Sync + 'static>(inputs: Arc<Inputs>) -> Router<S> {
    Router::new().route("/network", get(serve)).with_state(inputs)
}

async fn serve(State(inputs): State<Arc<Inputs>>) -> Result<Json<Diagnosis>, (StatusCode, String)> {
    if !inputs.network.is_built_in() {
        return Err((StatusCode::NOT_IMPLEMENTED, "CNI plugins provide the pod network".to_owned()));
    }
    let unavailable = |why: String| (StatusCode::SERVICE_UNAVAILABLE, why);
    let peers =
        inputs.network.probed_peers().ok_or_else(|| unavailable("the pod network is not set up yet".to_owned()))?;
    diagnose(&inputs, &peers, BTreeMap::new()).await.map(Json).map_err(unavailable)
}

async fn diagnose(inputs: &Inputs, peers: &[Peer], known: BTreeMap<Cidr, Outcome>) -> Result<Diagnosis, String> {
    let name = format!("kubernetes.default.svc.{}.", inputs.cluster_domain.trim_end_matches('.'));
    let server = inputs.services.dns_servers().into_iter().find_map(ipv4);
    match inputs.network.diagnose(peers, known, server.map(|server| (server, name))).await {
        Ok(diagnosis) => diagnosis.ok_or_else(|| "the node has no IPv4 pod CIDR to probe from".to_owned()),
        Err(error) => Err(format!("cannot probe the pod network: {error}")),
    }
}

/// Runs until it is dropped.
pub fn run(inputs: Arc<Inputs>) -> BoxFuture<'static, ()> {
    Box::pin(probe_regularly(inputs))
}

async fn probe_regularly(inputs: Arc<Inputs>) {
    let mut failures = Failures::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(mut peers) = inputs.network.probed_peers() else { continue };
        // The probes are IPv4 packets. That a node cannot send them is no fault of its network.
        if inputs.network.pool.lock().cidrs().iter().all(|cidr| cidr.network().is_ipv6()) {
            continue;
        }
        let is_alone = peers.is_empty();
        let known = failing(&inputs.network, &peers);
        peers.retain(|peer| peer.refused.is_some() || known.contains_key(&peer.cidr));
        failures.take(diagnose(&inputs, &peers, known).await);
        // A node that is alone has stopped probing, and has nobody to avoid.
        failures.take_probe_failure(inputs.network.probe_failure.lock().as_deref().filter(|_| !is_alone));
        let Some(health) = failures.health() else { continue };
        let before = inputs.network.health.borrow().clone();
        if health != before {
            inputs.network.health.send_replace(health.clone());
            announce(&inputs, &before, health);
        }
    }
}

/// The peers that have a route, and that the regular probes do not reach in full.
fn failing(network: &PodNetwork, peers: &[Peer]) -> BTreeMap<Cidr, Outcome> {
    let silent = network.unreachable_peers();
    let observations = network.observations.borrow();
    let outcome = |peer: &Peer| match silent.contains(&peer.node) {
        true => Some((peer.cidr, Outcome::Lost)),
        false => observations.narrow.contains(&peer.node).then_some((peer.cidr, Outcome::SmallOnly)),
    };
    peers.iter().filter(|peer| peer.refused.is_none()).filter_map(outcome).collect()
}

fn announce(inputs: &Inputs, before: &Health, now: Health) {
    let (severity, reason, message) = match (before, now) {
        (_, Health::Degraded(message)) => {
            tracing::warn!(problem = message, "the pod network is degraded");
            (Severity::Warning, CONDITION, message)
        }
        (Health::Degraded(_), _) => {
            tracing::info!("the pod network works again");
            (Severity::Normal, "PodNetworkRecovered", "all probes of the pod network succeed again".to_owned())
        }
        _ => return,
    };
    let about = node_reference(&inputs.node_name);
    inputs.recorder.record(Event { about, severity, reason: reason.to_owned(), message });
}

/// What a probe is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Probing,
    Reachability,
    Local,
    Dns,
    Peer(String),
}

#[derive(Debug)]
struct Failure {
    problem: String,
    /// The peer's name, address and path.
    peer: Option<String>,
    since: Instant,
}

/// The probes that failed when they were last made.
#[derive(Debug, Default)]
struct Failures {
    by_subject: BTreeMap<Subject, Failure>,
}

impl Failures {
    fn take(&mut self, round: Result<Diagnosis, String>) {
        self.note(Subject::Probing, None, round.as_ref().err().cloned());
        let Ok(diagnosis) = round else { return };
        let is_listed = |node: &String| diagnosis.peers.iter().any(|peer| peer.node == *node);
        self.by_subject.retain(|subject, _| !matches!(subject, Subject::Peer(node) if !is_listed(node)));

        self.note(Subject::Local, None, diagnosis.local.problem);
        self.note(Subject::Dns, None, diagnosis.dns.and_then(|dns| dns.problem));
        for peer in diagnosis.peers {
            let path = match peer.path {
                Path::Direct => "direct route",
                Path::Vxlan => "VXLAN",
                Path::Wireguard | Path::Relayed => "WireGuard",
            };
            let label = format!("{} ({path} to {})", peer.node, peer.address);
            self.note(Subject::Peer(peer.node), Some(label), peer.check.problem);
        }
    }

    fn take_probe_failure(&mut self, error: Option<&str>) {
        let problem =
            error.map(|error| format!("Services cannot avoid dead nodes, because their probes fail to start: {error}"));
        self.note(Subject::Reachability, None, problem);
    }

    fn note(&mut self, subject: Subject, peer: Option<String>, problem: Option<String>) {
        let since = self.by_subject.remove(&subject).map_or_else(Instant::now, |failure| failure.since);
        if let Some(problem) = problem {
            self.by_subject.insert(subject, Failure { problem, peer, since });
        }
    }

    /// `None` while there are failures, but none has lasted.
    fn health(&self) -> Option<Health> {
        if self.by_subject.is_empty() {
            return Some(Health::Healthy);
        }
        let mut parts = Vec::new();
        let mut nodes: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for failure in self.by_subject.values().filter(|failure| failure.since.elapsed() >= MISSED_AFTER) {
            match &failure.peer {
                Some(peer) => nodes.entry(&failure.problem).or_default().push(peer),
                None => parts.push(failure.problem.clone()),
            }
        }
        for (problem, mut names) in nodes.into_iter().take(PROBLEMS_MAX) {
            let more = match names.split_off(NAMES_MAX.min(names.len())).len() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            parts.push(format!("{CANNOT_REACH} {}{more}: {problem}", names.join(", ")));
        }
        (!parts.is_empty()).then(|| Health::Degraded(parts.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::diagnosis::PeerCheck;

    fn peers(count: u8) -> Vec<Peer> {
        let peer = |number: u8| Peer {
            node: format!("n{number:03}"),
            address: [10, 0, 0, number].into(),
            cidr: format!("10.244.{number}.0/24").parse().unwrap(),
            path: Path::Vxlan,
            refused: None,
            wireguard_path: None,
        };
        (0..count).map(peer).collect()
    }

    /// The health after a round in which these peers fail, one interval after the last.
    async fn round(failures: &mut Failures, failing: &[Peer]) -> Option<Health> {
        tokio::time::advance(INTERVAL).await;
        let check = |peer: Peer| PeerCheck {
            check: Some("no response".to_owned()).into(),
            node: peer.node,
            address: peer.address,
            path: peer.path,
            via: None,
            warning: None,
        };
        let peers = failing.iter().cloned().map(check).collect();
        failures.take(Ok(Diagnosis { mtu: 1450, local: None.into(), dns: None, peers }));
        failures.health()
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_reported_only_once_it_has_lasted_for_the_grace_period() {
        let mut failures = Failures::default();
        let failing = &peers(2)[1..];
        let message = "cannot reach the pods of n001 (VXLAN to 10.0.0.1): no response".to_owned();
        assert!(MissedPeers::of(&message).is_some_and(|missed| missed.contains("n001") && !missed.contains("n00")));

        for expected in [vec![None, None], vec![None, None, Some(Health::Degraded(message))]] {
            for health in expected {
                assert_eq!(round(&mut failures, failing).await, health);
            }
            assert_eq!(round(&mut failures, &[]).await, Some(Health::Healthy));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn probes_that_keep_failing_to_start_degrade_the_node() {
        let mut failures = Failures::default();
        failures.take_probe_failure(Some("no socket"));
        assert_eq!(failures.health(), None);

        tokio::time::advance(MISSED_AFTER).await;
        failures.take_probe_failure(Some("no socket"));
        assert!(matches!(failures.health(), Some(Health::Degraded(why)) if why.ends_with("start: no socket")));

        failures.take_probe_failure(None);
        assert_eq!(failures.health(), Some(Health::Healthy));
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_cluster_gets_a_short_message() {
        let mut failures = Failures::default();
        for _ in 0..3 {
            round(&mut failures, &peers(200)).await;
        }
        let Some(Health::Degraded(message)) = failures.health() else { panic!("{failures:?}") };
        assert!(message.ends_with("n004 (VXLAN to 10.0.0.4) and 195 more: no response"), "{message}");
    }
}
