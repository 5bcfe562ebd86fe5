//! Derives this node's network from the Node objects: its pod CIDRs, routes to other nodes' pods, and destinations that
//! are not masqueraded.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use client::HttpSource;
use client::changes::Change;
use futures_util::future::BoxFuture;
use http::{HeaderValue, Request};
use k8s_openapi::api::core::v1::Node;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::network::PodNetwork;
use crate::network::cidr::Cidr;
use crate::network::reconcile::Topology;

/// Routes and firewall rules that someone removed are set again after this time.
const RESYNC: Duration = Duration::from_secs(2);
/// Each node makes a pass longer, and adds this to the time between passes.
const RESYNC_PER_NODE: Duration = Duration::from_millis(2);
/// One failed pass does not make a working node NotReady; so many in a row do.
const FAILURES_MAX: u32 = 3;
/// What failed is tried again after this time at first; each time it waits twice as long, up to [`RESYNC`].
const RETRY: Duration = Duration::from_millis(100);

/// What the routes are derived from, and who hears of the result.
pub struct Inputs {
    /// The network to keep up to date.
    pub network: Arc<PodNetwork>,
    /// The name of this node.
    pub node_name: String,
    /// Destinations that see pod addresses instead of the node's.
    pub non_masquerade_cidrs: Vec<Cidr>,
    /// Receives this node's own object.
    pub own: watch::Sender<Option<Node>>,
    /// Is told after a pass whether pods can be given a network, or why not.
    pub report: Box<dyn Fn(Result<(), String>) + Send + Sync>,
}

/// The part of a Node that routes depend on.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Place {
    cidrs: Vec<Cidr>,
    /// Its internal addresses, the primary one first.
    addresses: Vec<IpAddr>,
}

/// Where the Nodes come from. A node may not list them, but it may ask for this view: its own Node, and the pod CIDRs and internal
/// addresses of the others. A master of an older release ignores the header and sends whole Nodes.
pub fn source(client: kube::Client) -> HttpSource {
    let service = tower::service_fn(move |mut request: Request<kube::client::Body>| {
        request.headers_mut().insert("kontiki-view", HeaderValue::from_static("routes"));
        let client = client.clone();
        async move { client.send(request).await }
    });
    HttpSource::new(kube::Client::new(service, "default"))
}

/// Follows the Nodes until `shutdown`.
pub fn run(
    inputs: Inputs,
    changes: mpsc::Receiver<Change<Node>>,
    shutdown: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(follow(inputs, changes, shutdown))
}

async fn follow(inputs: Inputs, mut changes: mpsc::Receiver<Change<Node>>, shutdown: CancellationToken) {
    let mut places: BTreeMap<String, Place> = BTreeMap::new();
    let (mut listed, mut is_ready) = (false, false);
    let mut retry = RETRY;
    let mut failures = 0;
    let mut next = Instant::now() + RESYNC;
    loop {
        let is_news = tokio::select! {
            change = changes.recv() => match change {
                Some(change) => {
                    listed = true;
                    tell_own(&inputs.node_name, &change, &inputs.own);
                    apply(&mut places, change)
                }
                None => return,
            },
            () = tokio::time::sleep_until(next), if listed => true,
            () = shutdown.cancelled() => return,
        };
        if !is_news {
            continue;
        }
        let (network, complete) = match sync(&inputs, &places).await {
            Ok(complete) => (Ok(()), complete),
            Err(error) => (Err(error), false),
        };
        failures = if network.is_ok() { 0 } else { FAILURES_MAX.min(failures + 1) };
        let scaled = RESYNC + RESYNC_PER_NODE * u32::try_from(places.len()).unwrap_or(u32::MAX);
        next = Instant::now() + if complete { scaled } else { retry };
        retry = if complete { RETRY } else { (retry * 2).min(RESYNC) };
        if (1..FAILURES_MAX).contains(&failures) && is_ready {
            continue;
        }
        is_ready = network.is_ok();
        (inputs.report)(network);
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

fn apply(places: &mut BTreeMap<String, Place>, change: Change<Node>) -> bool {
    let name = |node: &Node| node.metadata.name.clone().unwrap_or_default();
    match change {
        Change::Reset(nodes) => {
            let new: BTreeMap<String, Place> = nodes
                .iter()
                .map(|node| (name(node), place(node)))
                .filter(|(_, place)| *place != Place::default())
                .collect();
            let changed = *places != new;
            *places = new;
            changed
        }
        // Simulated nodes have neither a pod CIDR nor an address, and come by the thousand.
        Change::Applied(node) if place(&node) == Place::default() => places.remove(&name(&node)).is_some(),
        Change::Applied(node) => {
            let new = place(&node);
            places.insert(name(&node), new.clone()) != Some(new)
        }
        Change::Deleted(node) => places.remove(&name(&node)).is_some(),
    }
}

fn place(node: &Node) -> Place {
    let spec = node.spec.as_ref();
    let mut texts: Vec<&String> = spec.and_then(|spec| spec.pod_cidrs.as_ref()).into_iter().flatten().collect();
    if texts.is_empty() {
        texts.extend(spec.and_then(|spec| spec.pod_cidr.as_ref()));
    }
    let addresses = node.status.as_ref().and_then(|status| status.addresses.as_deref()).unwrap_or_default();
    let internal = addresses.iter().filter(|address| address.type_ == "InternalIP");
    Place {
        cidrs: texts.into_iter().filter_map(|text| text.parse().ok()).collect(),
        addresses: internal.filter_map(|address| address.address.parse().ok()).collect(),
    }
}

/// The routes of this node: to every other node that has both a range and an address of its own.
fn peers(places: &BTreeMap<String, Place>, own_name: &str, own_address: IpAddr) -> BTreeMap<Cidr, (String, IpAddr)> {
    let others = places.iter().filter(|(name, place)| *name != own_name && !place.addresses.contains(&own_address));
    let own = places.get(own_name).map_or(&[][..], |own| &own.cidrs);
    let mut peers = BTreeMap::new();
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
    peers
}

/// Whether every route stands; an error when pods cannot be given a network at all.
async fn sync(inputs: &Inputs, places: &BTreeMap<String, Place>) -> Result<bool, String> {
    let own = places.get(&inputs.node_name).cloned().unwrap_or_default();
    if own.cidrs.is_empty() {
        return Err("the node has no pod CIDR yet".to_owned());
    }
    let pods = places.values().flat_map(|place| &place.cidrs);
    let unmasqueraded = pods.chain(&inputs.non_masquerade_cidrs).copied().collect();
    let topology = Topology {
        own: own.cidrs,
        peers: peers(places, &inputs.node_name, inputs.network.settings.node_ip),
        unmasqueraded,
    };
    // One node that cannot be reached does not make this one useless: the monitor reports it.
    inputs.network.reconcile(&topology).await.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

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
        let found = peers(&places, "me", "10.0.0.1".parse().unwrap());
        let expected =
            BTreeMap::from([("10.244.1.0/24".parse().unwrap(), ("a".to_owned(), "10.0.0.2".parse().unwrap()))]);
        assert_eq!(found, expected);
        assert!(apply(&mut places, Change::Deleted(nodes[1].clone())));
        assert!(peers(&places, "me", "10.0.0.1".parse().unwrap()).is_empty());
    }
}
