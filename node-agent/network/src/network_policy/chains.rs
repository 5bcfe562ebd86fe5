//! Compiles policies into nftables chains and sets.
//!
//! ```text
//! ingress-pods                 "kt1a2b…" -> goto ingress/5e0c…
//! ingress/5e0c…                jump ingress/shop/db/91f3…; counter drop     shared by pods with the same policies
//! ingress/shop/db/91f3…        ip saddr @pods/77d1…/v4 jump ports/c2a8…     one policy
//! ports/c2a8…                  tcp dport 5432 accept
//! ```
//! A name ends with a hash of the content, so a chain never changes, and equal chains and sets are shared. The elements of the sets
//! of pods are all that changes when pods come and go.

use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;

use super::peer::Member;
use super::policy::{Direction, PeerSelector, Policy, Port, Rule};
use crate::dns;
use crate::network::netfilter::Family;
use crate::network::netfilter::nf_tables::{Register, Step};
use crate::network::veth::hex;
use crate::protocol::{TCP, UDP};

const R0: Register = Register(0);
/// A chain's name has at most 255 bytes; it shows this much of a policy's name.
const NAME_BYTES_MAX: usize = 100;

/// An address, with a port in the set of a named port.
pub(super) type Element = (IpAddr, Option<u16>);

/// A chain, with all that it refers to.
#[derive(Debug, Default)]
pub(super) struct Chain {
    pub(super) name: String,
    /// A rule with a family sees only the packets of that family.
    pub(super) rules: Vec<(Option<Family>, Vec<Step>)>,
    pub(super) calls: Vec<Arc<Chain>>,
    pub(super) sets: Vec<Arc<Set>>,
    /// Whether its verdicts depend on the pods of other nodes.
    pub(super) needs_peers: bool,
}

/// A set, which the kernel has once for each family.
#[derive(Debug)]
pub(super) struct Set {
    pub(super) name: String,
    pub(super) content: Content,
}

/// What a set holds.
#[derive(Debug)]
pub(super) enum Content {
    /// The addresses of the pods that any of these selects.
    Pods(Vec<PeerSelector>),
    /// Address and number of each pod's port of this protocol and name.
    Port(u8, String),
    /// First and last addresses.
    Ranges(Vec<(IpAddr, IpAddr)>),
}

/// The agent's DNS server. Egress rules see it as the pod that it replaces.
#[derive(Debug)]
pub(super) struct Dns {
    pub(super) member: Member,
    /// Where it listens.
    pub(super) port: u16,
}

impl Set {
    fn new(content: Content) -> Arc<Self> {
        let kind = match content {
            Content::Pods(_) => "pods",
            Content::Port(..) => "named-port",
            Content::Ranges(_) => "ip-blocks",
        };
        Arc::new(Self { name: named(kind, &content), content })
    }

    /// Its name in the kernel.
    pub(super) fn name_for(&self, family: Family) -> String {
        format!("{}/{}", self.name, if family == Family::V4 { "v4" } else { "v6" })
    }

    /// What a pod contributes.
    pub(super) fn elements(&self, member: &Member) -> Vec<Element> {
        let addresses = &member.pod.addresses;
        match &self.content {
            Content::Pods(selectors) if selectors.iter().any(|selector| selector.selects(member)) => {
                addresses.iter().map(|address| (*address, None)).collect()
            }
            Content::Port(protocol, name) => {
                let from = &member.pod.ports[member.pod.ports.partition_point(|port| port.0 < *name)..];
                let ports = from.iter().take_while(|port| port.0 == *name).filter(|port| port.1 == *protocol);
                ports.flat_map(|port| addresses.iter().map(move |address| (*address, Some(port.2)))).collect()
            }
            Content::Pods(_) | Content::Ranges(_) => Vec::new(),
        }
    }
}

impl Chain {
    /// The chain of a pod that these policies isolate.
    pub(super) fn of_pod(direction: Direction, mut policies: Vec<Arc<Self>>) -> Arc<Self> {
        let needs_peers = policies.iter().any(|policy| policy.needs_peers);
        policies.retain(|policy| !policy.rules.is_empty());
        let names: Vec<&str> = policies.iter().map(|policy| policy.name.as_str()).collect();
        let jumps = names.iter().map(|name| (None, vec![Step::Jump((*name).to_owned())]));
        let rules = jumps.chain([(None, vec![Step::Count, Step::Drop])]).collect();
        let name = named(direction.name(), &names);
        Arc::new(Self { name, rules, calls: policies, sets: Vec::new(), needs_peers })
    }

    /// The chain that accepts what a policy's rules of one direction allow.
    pub(super) fn of_policy(policy: &Policy, direction: Direction, rules: &[Rule], dns: &Dns) -> Arc<Self> {
        let mut chain = Self::default();
        for rule in rules {
            chain.add(rule, direction, dns);
        }
        let name: String = policy.name.chars().take(NAME_BYTES_MAX).collect();
        chain.name = named(&format!("{}/{}/{name}", direction.name(), policy.namespace), &chain.rules);
        Arc::new(chain)
    }

    fn add(&mut self, rule: &Rule, direction: Direction, dns: &Dns) {
        let is_egress = direction == Direction::Egress;
        let mut action = Step::Accept;
        if !rule.ports.is_empty() {
            let ports = Self::of_ports(&rule.ports);
            action = Step::Jump(ports.name.clone());
            // The destination of an ingress rule is a local pod.
            self.needs_peers |= is_egress && !ports.sets.is_empty();
            self.calls.push(ports);
        }
        let queries = if is_egress { dns_queries(&rule.ports, dns.port) } else { Vec::new() };
        let selects_dns = |selectors: &[PeerSelector]| selectors.iter().any(|selector| selector.selects(&dns.member));
        if rule.peers.as_ref().is_none_or(|peers| selects_dns(&peers.selectors)) {
            self.rules.extend(queries.iter().map(|query| (None, [query.as_slice(), &[Step::Accept]].concat())));
        }
        let Some(peers) = &rule.peers else {
            self.rules.push((None, vec![action]));
            return;
        };
        let peer = [if is_egress { Step::Destination(R0) } else { Step::Source(R0) }];
        if !peers.selectors.is_empty() {
            let set = Set::new(Content::Pods(peers.selectors.clone()));
            self.look_up(&peer, &set, &action);
            self.sets.push(set);
            self.needs_peers = true;
        }
        if !peers.ranges.is_empty() {
            let set = Set::new(Content::Ranges(peers.ranges.clone()));
            self.look_up(&peer, &set, &action);
            // A block may name the node's address or the DNS Service's.
            for query in &queries {
                for address in [Step::Destination(R0), Step::OriginalDestination(R0)] {
                    self.look_up(&[query.as_slice(), &[address]].concat(), &set, &Step::Accept);
                }
            }
            self.sets.push(set);
        }
    }

    /// Adds a rule for each family that acts if `key` loads an address of the set.
    fn look_up(&mut self, key: &[Step], set: &Set, action: &Step) {
        for family in Family::BOTH {
            let rest = [Step::InSet(set.name_for(family)), action.clone()];
            self.rules.push((Some(family), [key, rest.as_slice()].concat()));
        }
    }

    fn of_ports(ports: &[Port]) -> Arc<Self> {
        let mut chain = Self::default();
        for port in ports {
            match port {
                Port::Range(protocol, first, last) => {
                    let steps = vec![Step::IsProtocol(*protocol), Step::Ports(*first, *last), Step::Accept];
                    chain.rules.push((None, steps));
                }
                Port::Named(protocol, name) => {
                    let set = Set::new(Content::Port(*protocol, name.clone()));
                    for family in Family::BOTH {
                        let steps = vec![
                            Step::IsProtocol(*protocol),
                            Step::Destination(R0),
                            Step::Port(Register(family.registers())),
                            Step::InSet(set.name_for(family)),
                            Step::Accept,
                        ];
                        chain.rules.push((Some(family), steps));
                    }
                    chain.sets.push(set);
                }
            }
        }
        chain.name = named("ports", &chain.rules);
        Arc::new(chain)
    }
}

/// For each protocol in which these ports include DNS, the match of a query that the DNS Service has led to the agent.
fn dns_queries(ports: &[Port], listener: u16) -> Vec<Vec<Step>> {
    let mut queries = Vec::new();
    // The names are those of CoreDNS' ports.
    for (wanted, port_name) in [(UDP, "dns"), (TCP, "dns-tcp")] {
        let is_dns = |port: &Port| match port {
            Port::Range(protocol, first, last) => *protocol == wanted && (*first..=*last).contains(&dns::PORT),
            Port::Named(protocol, name) => *protocol == wanted && name == port_name,
        };
        if ports.is_empty() || ports.iter().any(is_dns) {
            let port = Step::Ports(listener, listener);
            queries.push(vec![Step::IsProtocol(wanted), port, Step::Translated, Step::ToThisHost]);
        }
    }
    queries
}

/// `prefix/hash`. The hash need not be stable across releases: each agent begins with a new table.
fn named(prefix: &str, content: &dyn Debug) -> String {
    let hash = hex(&format!("{content:?}"), 8);
    format!("{prefix}/{hash}")
}
