//! Derives this node's network from the Node objects: its pod CIDRs, routes to other nodes' pods, WireGuard, and
//! destinations that are not masqueraded.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::back_off::BackOff;
use client::HttpSource;
use client::changes::Change;
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use k8s_openapi::api::core::v1::Node;
use kontiki_api::node_network::{Encryption, RECORD, REPORT, Report, Setting};
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::network::PodNetwork;
use crate::network::cidr::Cidr;
use crate::network::places::{self, Place, Places};
use crate::network::reconcile::{PeerCidrs, Topology};
use crate::network::resync::Resync;
use crate::network::wireguard::{self, Annotations, Mesh, News, Overlay};
use crate::tasks::send_if_changed;

/// Routes and firewall rules that someone removed are set again after this time.
const RESYNC: Duration = Duration::from_secs(2);
/// Each node makes a pass longer, and adds this to the time between passes.
const RESYNC_PER_NODE: Duration = Duration::from_millis(2);
/// One failed pass does not make a working node NotReady; so many in a row do.
const FAILURES_MAX: u32 = 3;
const RETRY: BackOff = BackOff { first: Duration::from_millis(100), most: RESYNC };
/// One pass takes in at most so many changes.
const CHANGES_MAX: usize = 1024;

/// What the routes are derived from, and who hears of the result.
pub struct Inputs {
    /// The network to keep up to date.
    pub network: Arc<PodNetwork>,
    /// The name of this node.
    pub node_name: String,
    /// Destinations that see pod addresses instead of the node's.
    pub non_masquerade_cidrs: Vec<Cidr>,
    /// For the cluster's setting, and for what this node publishes.
    pub client: kube::Client,
    /// This node's choices for WireGuard.
    pub wireguard: wireguard::Options,
    /// Receives this node's own object.
    pub own: watch::Sender<Option<Node>>,
    /// Is told after a pass whether pods can be given a network, or why not.
    pub report: Box<dyn Fn(Result<(), String>) + Send + Sync>,
}

/// Where the Nodes come from. A node may not list them, but it may ask for this view: its own Node, and the pod CIDRs, internal
/// addresses and records of the others.
pub fn source(client: kube::Client) -> HttpSource {
    crate::lists::view_source(client, "routes")
}

/// Follows the Nodes until `shutdown`.
pub fn run(
    inputs: Inputs,
    changes: mpsc::Receiver<Change<Node>>,
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()> {
    if inputs.network.is_built_in() {
        return Box::pin(follow(inputs, changes, shutdown));
    }
    Box::pin(async move { shutdown.run_until_cancelled(stand_aside(inputs, changes)).await.unwrap_or_default() })
}

/// Without the built-in network, the Nodes still tell the node's own object and addresses, and what external IPs may not take.
async fn stand_aside(inputs: Inputs, mut changes: mpsc::Receiver<Change<Node>>) {
    let Inputs { network, node_name, .. } = &inputs;
    let Some(first) = changes.recv().await else { return };
    let (mut places, mut is_gone, mut logged) = (Places::new(), false, None);
    tell_own(node_name, &first, &inputs.own);
    apply(&mut places, first);
    loop {
        let others = peers(&places, node_name, network.settings.node_ip, &Overlay::default());
        network.set_peer_cidrs(&others);
        let own = places.get(node_name).cloned().unwrap_or_default();
        let result = network.stand_aside(&own.cidrs, is_gone).await;
        is_gone |= matches!(result, Ok(true));
        let problem = match result {
            Ok(true) => None,
            Ok(false) => Some("pods still use it: reboot this machine, or recreate them".to_owned()),
            Err(error) => Some(error.to_string()),
        };
        if let Some(problem) = problem.as_ref().filter(|_| problem != logged) {
            tracing::warn!(problem, "the built-in pod network is disabled, but cannot be removed yet");
        }
        logged = problem;
        (inputs.report)(Ok(()));
        if is_gone && own.record.is_some() {
            // They would go on saying that this node encrypts. A failure is repeated by the next pass.
            let patch = Patch::Merge(json!({ "metadata": { "annotations": { RECORD: null, REPORT: null } } }));
            let (nodes, parameters) = (Api::<Node>::all(inputs.client.clone()), PatchParams::default());
            tokio::time::timeout(RESYNC, nodes.patch_status(node_name, &parameters, &patch)).await.ok();
        }
        let next = Instant::now() + RESYNC;
        while let Ok(change) = tokio::time::timeout_at(next, changes.recv()).await {
            let Some(change) = change else { return };
            tell_own(node_name, &change, &inputs.own);
            apply(&mut places, change);
        }
    }
}

async fn follow(inputs: Inputs, changes: mpsc::Receiver<Change<Node>>, shutdown: CancellationToken) {
    let (annotations, wanted) = watch::channel(None);
    let publishing = wireguard::publish(inputs.client.clone(), wanted, inputs.own.subscribe());
    let mesh = loop {
        match Mesh::open(inputs.network.clone(), &inputs.node_name, inputs.wireguard.clone()) {
            Ok(mesh) => break mesh,
            Err(error) => (inputs.report)(Err(error.to_string())),
        }
        if shutdown.run_until_cancelled(tokio::time::sleep(RESYNC)).await.is_none() {
            return;
        }
    };
    let resync = Resync::new(inputs.network.clone());
    let follower =
        Follower { inputs, changes, mesh, resync, annotations, places: Places::new(), overlay: Overlay::default() };
    tokio::select! {
        () = follower.run(shutdown) => {}
        () = publishing => {}
    }
}

/// Why the follower has woken up.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// Something has changed that only WireGuard depends on.
    Mesh,
    /// The Nodes have changed.
    Nodes,
    /// It is time to look for what other programs have changed.
    Check,
    /// Everything has to be compared with the kernel.
    Doubt,
}

struct Follower {
    inputs: Inputs,
    changes: mpsc::Receiver<Change<Node>>,
    mesh: Mesh,
    resync: Resync,
    annotations: watch::Sender<Option<Annotations>>,
    places: Places,
    /// As of the last pass.
    overlay: Overlay,
}

impl Follower {
    async fn run(mut self, shutdown: CancellationToken) {
        if shutdown.run_until_cancelled(self.begin()).await.flatten().is_none() {
            return;
        }
        let mut news = wireguard::news(self.inputs.client.clone());
        let mut outside = self.inputs.network.outside.subscribe();
        let mut is_ready = false;
        let mut retry = RETRY.first;
        let mut failures = 0;
        let mut next = Instant::now();
        loop {
            let cause = tokio::select! {
                change = self.changes.recv() => match change.map(|change| self.take(change)) {
                    Some(true) => Cause::Nodes,
                    Some(false) => continue,
                    None => return,
                },
                Some(news) = news.next() => {
                    match news {
                        News::Setting(setting) => self.mesh.set(setting),
                        News::Ranges(ranges) => self.mesh.set_ranges(ranges),
                    }
                    Cause::Mesh
                }
                Ok(()) = outside.changed() => Cause::Mesh,
                () = self.inputs.network.routes_in_doubt.notified() => Cause::Doubt,
                () = self.mesh.watch() => Cause::Mesh,
                () = tokio::time::sleep_until(next) => Cause::Check,
                () = shutdown.cancelled() => return,
            };
            // Only a whole pass can tell that a failure is over.
            let is_failing = !is_ready || (failures > 0 && cause != Cause::Mesh);
            let Some(result) = self.pass(if is_failing { Cause::Doubt } else { cause }).await else { continue };
            let (network, complete) = (result.clone().map(drop), result == Ok(true));
            failures = if network.is_ok() { 0 } else { FAILURES_MAX.min(failures + 1) };
            let scaled = RESYNC + RESYNC_PER_NODE * u32::try_from(self.places.len()).unwrap_or(u32::MAX);
            next = Instant::now() + if complete { scaled } else { retry };
            retry = if complete { RETRY.first } else { RETRY.next(retry) };
            if (1..FAILURES_MAX).contains(&failures) && is_ready {
                continue;
            }
            is_ready = network.is_ok();
            (self.inputs.report)(network);
        }
    }

    /// Waits for the Nodes and for the cluster's setting.
    async fn begin(&mut self) -> Option<()> {
        let first = self.changes.recv().await?;
        // A list from the checkpoint has no revisions, and means that no master responds.
        let is_old = |node: &Node| node.metadata.resource_version.as_deref() == Some("0");
        let is_recalled = matches!(&first, Change::Reset(nodes) if nodes.first().is_some_and(is_old));
        self.take(first);
        let setting = match (is_recalled, self.mesh.saved_setting()) {
            (true, saved) => saved.unwrap_or_else(|| self.reported_setting()),
            (false, saved) => wireguard::first_setting(&self.inputs.client, saved).await,
        };
        self.mesh.set(setting);
        Some(())
    }

    /// For a node that has lost its file: it does not go back to clear traffic for that.
    fn reported_setting(&self) -> Setting {
        let own = self.inputs.own.borrow();
        let text = own.as_ref().and_then(|node| node.metadata.annotations.as_ref()?.get(REPORT));
        let report: Report = text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        Setting { encryption: if report.enforced { Encryption::Always } else { Encryption::Auto }, key_generation: 0 }
    }

    /// Takes in a change and those that wait behind it. Returns whether any matters.
    fn take(&mut self, first: Change<Node>) -> bool {
        let waiting = std::iter::from_fn(|| self.changes.try_recv().ok()).take(CHANGES_MAX);
        std::iter::once(first).chain(waiting).fold(false, |is_news, change| {
            tell_own(&self.inputs.node_name, &change, &self.inputs.own);
            self.inputs.network.take_verdicts(&change);
            apply(&mut self.places, change) | is_news
        })
    }

    /// Whether every route stands; an error when pods cannot be given a network at all. `None` if nothing was compared with the
    /// kernel, so that the next check is not put off.
    async fn pass(&mut self, cause: Cause) -> Option<Result<bool, String>> {
        let (places, complaints) = places::without_overlaps(&self.places, &self.inputs.node_name);
        let (overlay, mut annotations) = self.mesh.pass(&places).await;
        let is_rerouted = std::mem::replace(&mut self.overlay, overlay) != self.overlay;
        let result = match if is_rerouted { Cause::Doubt } else { cause } {
            Cause::Mesh => None,
            Cause::Check if self.resync.check().await => Some(Ok(true)),
            cause => match topology(&self.inputs, &places, self.overlay.clone()) {
                None => Some(Err("the node has no pod CIDR yet".to_owned())),
                Some(topology) if cause == Cause::Nodes && self.resync.extend(&topology).await => None,
                // One node that cannot be reached does not make this one useless: the monitor reports it.
                Some(topology) => Some(self.resync.reconcile(topology).await.map_err(|error| error.to_string())),
            },
        };
        if let Some(Annotations { report, .. }) = &mut annotations {
            let known = self.annotations.borrow().as_ref().map_or_default(|known| known.report.clone());
            // It is not said before the rules are in place.
            report.enforced &= known.enforced || matches!(result, Some(Ok(_)));
            report.problem = report.problem.take().or_else(|| complaints.into_iter().next());
            if let Some(problem) = report.problem.as_ref().filter(|_| report.problem != known.problem) {
                tracing::warn!(problem, "the network between the nodes has a fault");
            }
        }
        send_if_changed(&self.annotations, annotations);
        result
    }
}

/// Passes on what the change means for this node's own object.
fn tell_own(name: &str, change: &Change<Node>, own: &watch::Sender<Option<Node>>) {
    let is_own = |node: &Node| node.metadata.name.as_deref() == Some(name);
    let now = match change {
        Change::Reset(nodes) => nodes.iter().find(|node| is_own(node)).cloned(),
        Change::Applied(node) if is_own(node) => Some(node.clone()),
        Change::Deleted(node) if is_own(node) => None,
        Change::Applied(_) | Change::Deleted(_) => return,
    };
    own.send_replace(now);
}

fn apply(places: &mut Places, change: Change<Node>) -> bool {
    let name = |node: &Node| node.metadata.name.clone().unwrap_or_default();
    match change {
        Change::Reset(nodes) => {
            let new = nodes.iter().filter_map(|node| Some((name(node), Place::of(node)?))).collect();
            std::mem::replace(places, new) != *places
        }
        Change::Applied(node) => match Place::of(&node) {
            Some(new) => places.insert(name(&node), new.clone()) != Some(new),
            None => places.remove(&name(&node)).is_some(),
        },
        Change::Deleted(node) => places.remove(&name(&node)).is_some(),
    }
}

/// The routes of this node: to every other node that has both a range and an address of its own. Behind NAT, it may have this node's.
fn peers(places: &Places, own_name: &str, own_address: IpAddr, overlay: &Overlay) -> PeerCidrs {
    let others = places.iter().filter(|(name, _)| *name != own_name);
    let others = others.filter(|(name, place)| !place.addresses.contains(&own_address) || overlay.crosses_nat(name));
    let own = places.get(own_name).map_or(&[][..], |own| &own.cidrs);
    let mut peers = Vec::new();
    for (name, place) in others {
        for cidr in &place.cidrs {
            let is_alike = |address: IpAddr| address.is_ipv4() == cidr.network().is_ipv4();
            // A node that registered before the cluster had a second family has no use for routes of it.
            if own.iter().any(|own| is_alike(own.network())) {
                let address = place.addresses.iter().copied().min_by_key(|address| !is_alike(*address));
                peers.extend(address.map(|address| (*cidr, (name.clone(), address))));
            }
        }
    }
    PeerCidrs::from_iter(peers)
}

/// `None` while this node has no pod CIDR.
fn topology(inputs: &Inputs, places: &Places, overlay: Overlay) -> Option<Arc<Topology>> {
    let own = places.get(&inputs.node_name).filter(|own| !own.cidrs.is_empty())?;
    let pods = places.values().flat_map(|place| &place.cidrs);
    let unmasqueraded = pods.chain(&inputs.non_masquerade_cidrs).copied().collect();
    Some(Arc::new(Topology {
        own: own.cidrs.clone(),
        peers: peers(places, &inputs.node_name, inputs.network.settings.node_ip, &overlay),
        unmasqueraded,
        routed: inputs.non_masquerade_cidrs.clone(),
        overlay,
    }))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn node(name: &str, cidr: Option<&str>, address: Option<&str>) -> Node {
        let addresses: Vec<_> =
            address.iter().map(|address| json!({ "type": "InternalIP", "address": address })).collect();
        serde_json::from_value(json!({
            "metadata": { "name": name }, "spec": { "podCIDR": cidr }, "status": { "addresses": addresses }
        }))
        .unwrap()
    }

    #[test]
    fn peers_have_a_range_and_an_address_and_are_not_us() {
        let mut places = BTreeMap::new();
        let nodes = vec![
            node("me", Some("10.244.0.0/24"), Some("10.0.0.1")),
            node("a", Some("10.244.1.0/24"), Some("10.0.0.2")),
            node("no-range", None, Some("10.0.0.3")),
            node("no-address", Some("10.244.4.0/24"), None),
            node("same-machine", Some("10.244.5.0/24"), Some("10.0.0.1")),
        ];
        assert!(apply(&mut places, Change::Reset(nodes.clone())));
        assert!(!apply(&mut places, Change::Applied(nodes[1].clone())), "a heartbeat is no news");
        assert!(!apply(&mut places, Change::Applied(node("simulated", None, None))));
        let found = peers(&places, "me", "10.0.0.1".parse().unwrap(), &Overlay::default());
        let expected =
            BTreeMap::from([("10.244.1.0/24".parse().unwrap(), ("a".to_owned(), "10.0.0.2".parse().unwrap()))]);
        assert_eq!(found, expected);
        assert!(apply(&mut places, Change::Deleted(nodes[1].clone())));
        assert!(peers(&places, "me", "10.0.0.1".parse().unwrap(), &Overlay::default()).is_empty());
    }
}
