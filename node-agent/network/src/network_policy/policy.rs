//! A NetworkPolicy in the form that is compiled: parsed selectors, port numbers, and `ipBlock`s as address ranges.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use apimachinery::cidr::Cidr;
use apimachinery::selector::LabelSelector;
use k8s_openapi::api::networking::v1::{IPBlock, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::peer::{Labels, Member};
use crate::protocol::protocol_number;

/// The rules, selector peers and ports of one policy. Each may need a set, and the kernel finds sets by a linear search.
const ENTRIES_MAX: usize = 2000;
/// The labels, expressions and values of its peers' selectors. Every pod of the cluster is compared with each.
const SELECTOR_TERMS_MAX: usize = 10_000;

/// Which connections of a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Ingress,
    Egress,
}

impl Direction {
    /// The order of every array that has an entry for each direction.
    pub(super) const BOTH: [Self; 2] = [Self::Ingress, Self::Egress];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ingress => "ingress",
            Self::Egress => "egress",
        }
    }
}

/// One policy.
#[derive(Debug)]
pub(super) struct Policy {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) revision: i64,
    /// Why it allows nothing, if it cannot be used as it is written.
    pub(super) problem: Option<String>,
    pub(super) selector: LabelSelector,
    /// For each direction in which it isolates, what it allows.
    pub(super) rules: [Option<Vec<Rule>>; 2],
}

/// Allows connections that match one of its peers and one of its ports.
#[derive(Debug)]
pub(super) struct Rule {
    /// `None` is everybody.
    pub(super) peers: Option<Peers>,
    /// An empty list is every protocol and port.
    pub(super) ports: Vec<Port>,
}

/// The union of a rule's peers.
#[derive(Debug)]
pub(super) struct Peers {
    pub(super) selectors: Vec<PeerSelector>,
    /// First and last addresses, in order and without overlap.
    pub(super) ranges: Vec<(IpAddr, IpAddr)>,
}

/// Selects pods by their labels and their namespace.
#[derive(Debug, Clone)]
pub(super) struct PeerSelector {
    namespaces: Namespaces,
    pods: LabelSelector,
}

#[derive(Debug, Clone)]
enum Namespaces {
    Named(String),
    Selected(LabelSelector),
}

/// Destination ports of one protocol.
#[derive(Debug)]
pub(super) enum Port {
    /// Protocol, first and last port.
    Range(u8, u16, u16),
    /// Protocol, and the name that the destination pod gives the port.
    Named(u8, String),
}

impl Policy {
    /// A policy that isolates every pod of its namespace and allows nothing. It stands for one that cannot be read.
    pub(super) fn closed(namespace: &str, name: &str, uid: &str, revision: i64) -> Self {
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            uid: uid.to_owned(),
            revision,
            problem: None,
            selector: LabelSelector::default(),
            rules: [Some(Vec::new()), Some(Vec::new())],
        }
    }

    /// Fills in a [`Self::closed`] policy. After an error it isolates at least the pods that `spec` does, and allows nothing.
    pub(super) fn read(&mut self, spec: &NetworkPolicySpec) -> Result<(), String> {
        self.selector = selector(spec.pod_selector.as_ref())?;
        let ingress: Vec<_> =
            spec.ingress.iter().flatten().map(|it| (it.from.as_deref(), it.ports.as_deref())).collect();
        let egress: Vec<_> = spec.egress.iter().flatten().map(|it| (it.to.as_deref(), it.ports.as_deref())).collect();
        let types = spec.policy_types.as_deref().unwrap_or_default();
        let has = |name: &str| types.iter().any(|given| given == name);
        let isolates = if types.is_empty() { [true, !egress.is_empty()] } else { [has("Ingress"), has("Egress")] };
        self.rules = isolates.map(|isolates| isolates.then(Vec::new));

        let entries = ingress.iter().chain(&egress).map(|(peers, ports)| {
            let selectors = peers.unwrap_or_default().iter().filter(|peer| peer.ip_block.is_none());
            1 + selectors.count() + ports.unwrap_or_default().len()
        });
        if entries.sum::<usize>() > ENTRIES_MAX {
            return Err(format!("it has more than {ENTRIES_MAX} rules, selector peers and ports: split it"));
        }
        let peers = ingress.iter().chain(&egress).flat_map(|(peers, _)| peers.unwrap_or_default());
        let selectors = peers.flat_map(|peer| peer.namespace_selector.iter().chain(&peer.pod_selector));
        if selectors.map(terms).sum::<usize>() > SELECTOR_TERMS_MAX {
            return Err(format!(
                "its peers have more than {SELECTOR_TERMS_MAX} labels and values: give them a common label"
            ));
        }
        let mut rules = [None, None];
        for (index, given) in [ingress, egress].into_iter().enumerate().filter(|(index, _)| isolates[*index]) {
            let read = given.into_iter().map(|(peers, ports)| {
                Rule::read(&self.namespace, peers.unwrap_or_default(), ports.unwrap_or_default())
            });
            rules[index] = Some(read.collect::<Result<Vec<Rule>, String>>()?);
        }
        self.rules = rules;
        Ok(())
    }

    /// Whether one of its ingress rules selects the pod as a peer.
    pub(super) fn admits_from(&self, member: &Member) -> bool {
        let [ingress, _] = &self.rules;
        let peers = ingress.iter().flatten().filter_map(|rule| rule.peers.as_ref());
        peers.flat_map(|peers| &peers.selectors).any(|selector| selector.selects(member))
    }
}

impl Rule {
    fn read(namespace: &str, peers: &[NetworkPolicyPeer], ports: &[NetworkPolicyPort]) -> Result<Self, String> {
        let (mut selectors, mut ranges) = (Vec::new(), Vec::new());
        for peer in peers {
            let namespaces = match (&peer.ip_block, &peer.namespace_selector, &peer.pod_selector) {
                (Some(block), _, _) => {
                    ranges.extend(ranges_of(block)?);
                    continue;
                }
                (None, Some(namespaces), _) => Namespaces::Selected(selector(Some(namespaces))?),
                (None, None, Some(_)) => Namespaces::Named(namespace.to_owned()),
                (None, None, None) => return Err("it has an empty peer".to_owned()),
            };
            selectors.push(PeerSelector { namespaces, pods: selector(peer.pod_selector.as_ref())? });
        }
        let ports: Option<Vec<Port>> = ports.iter().map(Port::read).collect();
        Ok(Self {
            peers: (!peers.is_empty()).then(|| Peers { selectors, ranges: merged(ranges) }),
            ports: ports.ok_or("it has a port that is not valid")?,
        })
    }
}

impl Port {
    fn read(port: &NetworkPolicyPort) -> Option<Self> {
        let protocol = protocol_number(port.protocol.as_deref())?;
        Some(match &port.port {
            None => Self::Range(protocol, 0, u16::MAX),
            Some(IntOrString::String(name)) => Self::Named(protocol, name.clone()),
            Some(IntOrString::Int(first)) => {
                let last = port.end_port.unwrap_or(*first);
                Self::Range(protocol, u16::try_from(*first).ok()?, u16::try_from(last).ok()?)
            }
        })
    }
}

impl PeerSelector {
    /// No selector matches a namespace that is not known yet, not even a negative one.
    pub(super) fn selects(&self, member: &Member) -> bool {
        let is_in_namespace = match &self.namespaces {
            Namespaces::Named(name) => *name == member.pod.namespace,
            Namespaces::Selected(selector) => {
                member.namespace_labels.as_ref().is_some_and(|labels| has_labels(selector, labels))
            }
        };
        is_in_namespace && has_labels(&self.pods, &member.pod.labels)
    }
}

pub(super) fn has_labels(selector: &LabelSelector, labels: &Labels) -> bool {
    selector.matches(|key| labels.get(key).map(String::as_str))
}

fn terms(selector: &meta::LabelSelector) -> usize {
    let values = selector.match_expressions.iter().flatten().map(|it| it.values.as_ref().map_or(0, Vec::len).max(1));
    selector.match_labels.as_ref().map_or(0, Labels::len) + values.sum::<usize>()
}

/// A missing selector selects everything.
fn selector(given: Option<&meta::LabelSelector>) -> Result<LabelSelector, String> {
    let Some(given) = given else { return Ok(LabelSelector::default()) };
    client::matching::label_selector(given).ok_or_else(|| "it has a selector that is not valid".to_owned())
}

/// Whether it is of IPv6, and its first and last address as numbers.
type Span = (bool, u128, u128);

fn span(text: &str) -> Result<Span, String> {
    let cidr = text.parse::<Cidr>().map_err(|error| error.to_string())?;
    let (first, width) = match cidr.address() {
        IpAddr::V4(address) => (u128::from(address.to_bits()), 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    };
    let host_bits = u128::MAX.checked_shr(128 - width + u32::from(cidr.prefix())).unwrap_or(0);
    Ok((!cidr.is_ipv4(), first, first | host_bits))
}

/// What remains of a block without its exceptions.
fn ranges_of(block: &IPBlock) -> Result<Vec<Span>, String> {
    let (is_v6, first, last) = span(&block.cidr)?;
    let mut holes = block.except.iter().flatten().map(|text| span(text)).collect::<Result<Vec<Span>, String>>()?;
    holes.retain(|(hole_is_v6, from, _)| *hole_is_v6 == is_v6 && *from <= last);
    holes.sort_unstable();
    let (mut ranges, mut next) = (Vec::new(), first);
    for (_, from, to) in holes {
        if from > next {
            ranges.push((is_v6, next, from - 1));
        }
        if to >= last {
            return Ok(ranges);
        }
        next = next.max(to + 1);
    }
    ranges.push((is_v6, next, last));
    Ok(ranges)
}

/// Joins ranges that overlap or touch, which the kernel would refuse.
fn merged(mut spans: Vec<Span>) -> Vec<(IpAddr, IpAddr)> {
    spans.sort_unstable();
    let mut joined: Vec<Span> = Vec::new();
    for (is_v6, first, last) in spans {
        match joined.last_mut() {
            Some(before) if before.0 == is_v6 && first <= before.2.saturating_add(1) => before.2 = before.2.max(last),
            Some(_) | None => joined.push((is_v6, first, last)),
        }
    }
    let address = |is_v6: bool, bits: u128| match u32::try_from(bits) {
        Ok(bits) if !is_v6 => IpAddr::V4(Ipv4Addr::from_bits(bits)),
        Ok(_) | Err(_) => IpAddr::V6(Ipv6Addr::from_bits(bits)),
    };
    joined.into_iter().map(|(is_v6, first, last)| (address(is_v6, first), address(is_v6, last))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(spec: Value) -> (Policy, Result<(), String>) {
        let mut policy = Policy::closed("shop", "p", "uid", 1);
        let result = policy.read(&serde_json::from_value(spec).unwrap());
        (policy, result)
    }

    #[test]
    fn blocks_become_disjoint_ranges() {
        let top = "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff";
        for (blocks, expected) in [
            (json!([{ "cidr": "10.1.2.3/8" }]), "10.0.0.0-10.255.255.255".to_owned()),
            (json!([{ "cidr": "10.0.0.1/32" }, { "cidr": "10.0.0.2/31" }]), "10.0.0.1-10.0.0.3".to_owned()),
            (json!([{ "cidr": "10.0.0.0/24", "except": ["10.0.0.128/25", "10.0.0.0/25"] }]), String::new()),
            (
                json!([{ "cidr": "0.0.0.0/0", "except": ["10.1.0.0/16", "10.0.0.0/8", "0.0.0.0/8"] }]),
                "1.0.0.0-9.255.255.255 11.0.0.0-255.255.255.255".to_owned(),
            ),
            // An exception takes nothing away from another block.
            (
                json!([{ "cidr": "10.0.0.0/24", "except": ["10.0.0.0/25"] }, { "cidr": "10.0.0.0/26" }]),
                "10.0.0.0-10.0.0.63 10.0.0.128-10.0.0.255".to_owned(),
            ),
            (json!([{ "cidr": "::/0" }, { "cidr": "0.0.0.0/0" }]), format!("0.0.0.0-255.255.255.255 ::-{top}")),
            (json!([{ "cidr": "::/0", "except": ["::/1"] }, { "cidr": "::1/128" }]), format!("::1-::1 8000::-{top}")),
        ] {
            let from: Vec<Value> = blocks.as_array().unwrap().iter().map(|block| json!({ "ipBlock": block })).collect();
            let (policy, result) = read(json!({ "ingress": [{ "from": from }] }));
            assert_eq!(result, Ok(()));
            let peers = policy.rules[0].as_ref().unwrap()[0].peers.as_ref().unwrap();
            let ranges: Vec<String> = peers.ranges.iter().map(|(first, last)| format!("{first}-{last}")).collect();
            assert_eq!(ranges.join(" "), expected, "{blocks}");
        }
    }

    #[test]
    fn a_policy_that_cannot_be_used_isolates_and_allows_nothing() {
        let ports = vec![json!({ "port": 80 }); ENTRIES_MAX];
        let odd = json!({ "matchExpressions": [{ "key": "a", "operator": "Near" }] });
        let long = json!({ "matchExpressions": [{ "key": "a", "operator": "In", "values": vec!["b"; SELECTOR_TERMS_MAX + 1] }] });
        for (bad, why) in [
            (json!({ "from": [{ "podSelector": long }] }), "common label"),
            (json!({ "ports": ports }), "split it"),
            (json!({ "ports": [{ "port": 65536 }] }), "port"),
            (json!({ "from": [{}] }), "empty peer"),
            (json!({ "from": [{ "podSelector": odd }] }), "selector"),
            (json!({ "from": [{ "ipBlock": { "cidr": "10.0.0.0/8", "except": ["x"] } }] }), "\"x\""),
        ] {
            let (policy, result) =
                read(json!({ "podSelector": { "matchLabels": { "a": "b" } }, "ingress": [{}, bad] }));
            assert!(result.unwrap_err().contains(why), "{why}");
            assert_eq!(policy.selector.to_string(), "a=b");
            assert!(matches!(&policy.rules, [Some(ingress), None] if ingress.is_empty()), "{why}");
        }
    }
}
