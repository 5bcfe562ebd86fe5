//! Indexes of the Services that need a load balancer, of node ports, and of the nodes' addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use apimachinery::stored::Part;
use apimachinery::view::View as _;
use apimachinery::view::core::v1::ServiceSpec;
use client::cache::Entry;
use client::load_balancer::EXCLUDE_LABEL;
use client::simulated;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;

use super::{Digest, mentions};
use crate::meta;

/// Index terms of Services: those that may concern the load balancer controller, and the owner of a node port.
pub(crate) const BALANCED: &str = "balanced";
pub(crate) const NODE_PORT: &str = "node port ";
/// The index term of the Services with external IPs.
pub(crate) const EXTERNAL: &str = "external";
/// Index terms of nodes: `<name> <address>` for each address to publish, and every address.
pub(crate) const OFFERS: &str = "offers ";
pub(crate) const NODE_ADDRESS: &str = "node address ";

/// The index terms of a Service. Most have none of these words, and are not decoded.
pub(super) fn service_terms(entry: &Entry<Digest>) -> Vec<String> {
    let mut terms = Vec::new();
    // The type, or the condition.
    if mentions(entry, "LoadBalancer\"") {
        terms.push(BALANCED.to_owned());
    }
    if mentions(entry, "\"externalIPs\"") {
        terms.push(EXTERNAL.to_owned());
    }
    if mentions(entry, "odePort\"")
        && let Ok(spec) = entry.object.decode_part(Part::Spec, ServiceSpec::TYPE)
    {
        let spec = ServiceSpec::of(&spec);
        let ports = spec.ports().iter().map(|port| port.node_port()).chain([spec.health_check_node_port()]);
        let numbers: BTreeSet<i64> = ports.filter(|number| *number != 0).collect();
        terms.extend(numbers.into_iter().map(|number| format!("{NODE_PORT}{number}")));
    }
    terms
}

/// The index terms of a node.
pub(crate) fn node_terms(node: &Node) -> Vec<String> {
    let Some(status) = &node.status else { return Vec::new() };
    let of_type = |wanted: &str| -> Vec<IpAddr> {
        let addresses = status.addresses.iter().flatten().filter(|address| address.type_ == wanted);
        addresses.filter_map(|address| address.address.parse().ok()).collect()
    };
    let all = [of_type("ExternalIP"), of_type("InternalIP")].concat();
    let mut terms: Vec<String> = all.iter().map(|address| format!("{NODE_ADDRESS}{address}")).collect();
    let has_label = |label: &str| node.labels().contains_key(label);
    let is_ready = status.conditions.iter().flatten().any(|it| it.type_ == "Ready" && it.status == "True");
    if is_ready && !has_label(EXCLUDE_LABEL) && !has_label(simulated::LABEL) {
        let name = meta::name(node);
        // One address of each family, an external one if there is any.
        let offered = [all.iter().find(|it| it.is_ipv4()), all.iter().find(|it| it.is_ipv6())];
        terms.extend(offered.into_iter().flatten().map(|address| format!("{OFFERS}{name} {address}")));
    }
    terms
}
