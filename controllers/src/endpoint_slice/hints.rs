//! Topology hints, which tell each node's service proxy which endpoints to prefer.
//!
//! `trafficDistribution` hints each endpoint for its own zone or node. The annotation `topology-mode: Auto` takes precedence, and
//! shares the endpoints among the zones in proportion to their allocatable CPU.

use std::collections::BTreeMap;

use apimachinery::collect::CollectMap as _;
use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointHints, ForNode, ForZone};

use super::ZONE;
use super::packing::Group;

/// The older annotation comes first, and decides if both are set.
const MODES: [&str; 2] = ["service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode"];
/// Nodes with these labels do not count toward a zone's CPU.
const MASTER_LABELS: [&str; 2] = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];

/// The allocatable CPU of each zone, in thousandths.
pub(super) type Capacity = BTreeMap<String, i128>;

pub(super) fn is_auto(service: &Service) -> bool {
    let mode = MODES.iter().find_map(|name| service.metadata.annotations.as_ref()?.get(*name));
    mode.is_some_and(|mode| matches!(mode.as_str(), "Auto" | "auto"))
}

/// That of the ready workers; `None` if one of them has no zone or no CPU.
pub(super) fn capacity(nodes: impl Iterator<Item = Node>) -> Option<Capacity> {
    let mut capacity = Capacity::new();
    for node in nodes {
        let (mut labels, status) = (node.metadata.labels.unwrap_or_default(), node.status.unwrap_or_default());
        let is_ready = status.conditions.iter().flatten().any(|it| it.type_ == "Ready" && it.status == "True");
        if is_ready && !MASTER_LABELS.iter().any(|label| labels.contains_key(*label)) {
            let cpu = status.allocatable?.get("cpu")?.0.parse::<Quantity>().ok()?.milli_value();
            let zone = labels.remove(ZONE).filter(|zone| !zone.is_empty() && cpu > 0)?;
            *capacity.entry(zone).or_default() += i128::from(cpu);
        }
    }
    Some(capacity)
}

/// Sets the hints of a Service's ready endpoints of one family.
pub(super) fn add(service: &Service, capacity: &Capacity, groups: &mut [Group]) {
    let is_ready = |endpoint: &Endpoint| endpoint.conditions.as_ref().is_some_and(|it| it.ready == Some(true));
    let endpoints = groups.iter_mut().flat_map(|group| &mut group.endpoints).filter(|endpoint| is_ready(endpoint));
    if is_auto(service) {
        return share(capacity, endpoints.collect());
    }
    let by_node = match service.spec.as_ref().and_then(|spec| spec.traffic_distribution.as_deref()) {
        Some("PreferClose" | "PreferSameZone") => false,
        Some("PreferSameNode") => true,
        _ => return,
    };
    for endpoint in endpoints {
        let hints = EndpointHints {
            for_nodes: endpoint.node_name.clone().filter(|_| by_node).map(|name| vec![ForNode { name }]),
            for_zones: endpoint.zone.clone().map(|name| vec![ForZone { name }]),
        };
        endpoint.hints = Some(hints).filter(|hints| *hints != EndpointHints::default());
    }
}

/// Leaves as many endpoints as possible to their own zone, and gives the rest to zones that have too few.
fn share(capacity: &Capacity, endpoints: Vec<&mut Endpoint>) {
    let quotas = quotas(capacity, endpoints.len()).filter(|_| endpoints.iter().all(|endpoint| endpoint.zone.is_some()));
    let Some(mut left) = quotas else { return };
    let hints =
        |zone: &str| EndpointHints { for_nodes: None, for_zones: Some(vec![ForZone { name: zone.to_owned() }]) };
    let mut surplus = Vec::new();
    for endpoint in endpoints {
        let zone = endpoint.zone.clone().unwrap_or_default();
        match left.get_mut(zone.as_str()).filter(|left| **left > 0) {
            Some(left) => {
                *left -= 1;
                endpoint.hints = Some(hints(&zone));
            }
            None => surplus.push(endpoint),
        }
    }
    let places = left.into_iter().flat_map(|(zone, left)| (0..left).map(move |_| zone));
    for (endpoint, zone) in surplus.into_iter().zip(places) {
        endpoint.hints = Some(hints(zone));
    }
}

/// How many of `count` endpoints each zone gets; `None` if some would have to take over 20% more than their share of traffic.
fn quotas(capacity: &Capacity, count: usize) -> Option<BTreeMap<&str, i128>> {
    let (count, total) = (i128::try_from(count).ok()?, capacity.values().sum::<i128>());
    if capacity.len() < 2 || count == 0 {
        return None;
    }
    let least = |cpu: i128| (5 * count * cpu + 6 * total - 1) / (6 * total);
    let mut quotas: BTreeMap<&str, i128> =
        capacity.iter().map(|(zone, cpu)| (zone.as_str(), least(*cpu))).collect_map();
    let spare = Some(count - quotas.values().sum::<i128>()).filter(|spare| *spare >= 0)?;
    for _ in 0..spare {
        let (_, quota) = quotas.iter_mut().max_by_key(|(zone, quota)| count * capacity[**zone] - total * **quota)?;
        *quota += 1;
    }
    Some(quotas)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The hints of endpoints on the node `n` in these zones.
    fn hinted(service: Value, cpus: &[(&str, &str)], zones: &str) -> String {
        let node = |(zone, cpu): &(&str, &str)| -> Node {
            let status =
                json!({ "allocatable": { "cpu": cpu }, "conditions": [{ "type": "Ready", "status": "True" }] });
            serde_json::from_value(json!({ "metadata": { "labels": { ZONE: zone } }, "status": status })).unwrap()
        };
        let endpoint = |zone: &str| -> Endpoint {
            let endpoint = json!({ "addresses": [], "nodeName": "n", "zone": zone, "conditions": { "ready": true } });
            serde_json::from_value(endpoint).unwrap()
        };
        let mut groups = [Group { ports: Vec::new(), endpoints: zones.split(' ').map(endpoint).collect() }];
        let capacity = capacity(cpus.iter().map(node)).unwrap_or_default();
        add(&serde_json::from_value(service).unwrap(), &capacity, &mut groups);
        let names = |hints: EndpointHints| {
            let zones = hints.for_zones.into_iter().flatten().map(|zone| zone.name);
            zones.chain(hints.for_nodes.into_iter().flatten().map(|node| node.name)).collect::<String>()
        };
        let all =
            groups[0].endpoints.iter().map(|endpoint| endpoint.hints.clone().map_or_else(|| "-".to_owned(), names));
        all.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn traffic_distribution_hints_at_the_own_zone_and_node() {
        for (value, expected) in
            [("PreferClose", "a b"), ("PreferSameZone", "a b"), ("PreferSameNode", "an bn"), ("", "- -")]
        {
            assert_eq!(hinted(json!({ "spec": { "trafficDistribution": value } }), &[], "a b"), expected, "{value}");
        }
    }

    #[test]
    fn auto_shares_endpoints_by_cpu_unless_that_overloads_some() {
        let annotations = json!({ "service.kubernetes.io/topology-mode": "Auto" });
        let auto =
            json!({ "metadata": { "annotations": annotations }, "spec": { "trafficDistribution": "PreferClose" } });
        for (cpus, zones, expected) in [
            (&[("a", "2"), ("b", "2")][..], "a a a b", "a a b b"),
            (&[("a", "3"), ("b", "1000m")], "a a b b", "a a b a"),
            (&[("a", "2"), ("b", "2")], "a a b", "- - -"),
            (&[("a", "2")], "a a", "- -"),
            (&[("a", "2"), ("b", "2"), ("", "2")], "a b", "- -"),
        ] {
            assert_eq!(hinted(auto.clone(), cpus, zones), expected, "{cpus:?} {zones}");
        }
    }
}
