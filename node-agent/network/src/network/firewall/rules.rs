//! The nftables chains and maps of the pod network.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use super::Ranges;
use super::members::{self, NODES};
use crate::network::cidr::Cidr;
use crate::network::host_ports::Targets;
use crate::network::iptables::SERVICE_MARK;
use crate::network::netfilter::nf_tables::{Batch, Hook, Part, Register, Step, Value, Values};
use crate::network::netfilter::{Family, octets, port_octets};
use crate::network::vxlan;

/// Host ports with a `hostIP`: address, protocol and port to the pod's address and port.
const ONE_ADDRESS: &str = "host-ports";
/// Host ports without one: protocol and port to the same.
const ANY_ADDRESS: &str = "wildcard-host-ports";
/// Pods with a host port, as source and destination.
const HAIRPIN: &str = "hairpin";
const TARGET: Values = Values::Parts(&[Part::Address, Part::Port]);

const R0: Register = Register(0);

/// All that the tables depend on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Rules {
    pub(super) ranges: Arc<Ranges>,
    pub(super) host_ports: Targets,
}

impl Rules {
    /// The transaction that replaces the table of one family.
    pub(super) fn table(&self, family: Family, table: &str, link_prefix: &str, tunnel: &str) -> Batch {
        let mut batch = Batch::of(family, table);
        batch.renew_table();
        // Only a pod's own address has a route over its link. `rp_filter` cannot do this: a host-wide loose mode overrides it.
        let from_pod = Step::FromInterfaces(link_prefix.to_owned());
        batch.add_base_chain("from-pods", Hook::Raw);
        batch.add_rule("from-pods", &[from_pod.clone(), Step::Spoofed, Step::Drop]);
        match family {
            // Links with `route_localnet` would otherwise lead a pod to what listens on the node's loopback interface.
            Family::V4 => batch.add_rule("from-pods", &[from_pod, Step::Destination(R0), loopback(family), Step::Drop]),
            Family::V6 if self.ranges.has(family) => {}
            // The pods have link-local addresses alone.
            Family::V6 => return batch,
        }
        super::wireguard::add(&mut batch, family, &self.ranges, link_prefix);
        let prefixes = members::prefixes(&self.ranges, family);
        batch.add_base_chain("probes", Hook::Input);
        for prefix in &prefixes {
            batch.add_set(&members::pod_cidrs(*prefix), &[Part::Address], &Values::None);
            mark_probes(family, &mut batch, *prefix);
        }
        // WireGuard, a VPN or a second link may have a smaller MTU than pods, and the ICMP error about that is often lost.
        batch.add_base_chain("forward", Hook::Forward);
        batch.add_rule("forward", &[Step::ClampSegmentSize]);

        batch.add_base_chain("postrouting", Hook::Postrouting);
        if !self.host_ports.is_empty() {
            self.publish(family, &mut batch);
        }
        if !self.ranges.nodes.is_empty() {
            if family == Family::V4 {
                self.guard_tunnel(&mut batch, link_prefix);
            }
            self.masquerade_into(family, &mut batch, tunnel);
        }
        for prefix in prefixes {
            batch.add_rule("postrouting", &[&[Step::Destination(R0)], &is_pod(prefix)[..], &[Step::Accept]].concat());
        }
        for range in within(family, &self.ranges.routed).chain([multicast(family)]) {
            batch.add_rule("postrouting", &[Step::Destination(R0), range, Step::Accept]);
        }
        for range in within(family, &self.ranges.own) {
            batch.add_rule("postrouting", &[Step::Source(R0), range, Step::Masquerade]);
        }
        members::fill(&mut batch, family, &self.ranges);
        batch
    }

    /// The transaction that brings the table of one family here from `before`. `None` if it needs other rules, and not only other elements.
    pub(super) fn elements_since(&self, before: &Self, family: Family, table: &str) -> Option<Batch> {
        let Ranges { own, direct: _, nodes, routed, routed_nodes: _, wireguard } = &*self.ranges;
        let has_same_rules = self.host_ports == before.host_ports
            && *own == before.ranges.own
            && nodes.is_empty() == before.ranges.nodes.is_empty()
            && *routed == before.ranges.routed
            && *wireguard == before.ranges.wireguard
            && members::prefixes(&self.ranges, family) == members::prefixes(&before.ranges, family);
        if !has_same_rules {
            return None;
        }

        let mut batch = Batch::of(family, table);
        members::change(&mut batch, family, &before.ranges, &self.ranges);
        Some(batch)
    }

    /// Accepts VXLAN packets only from nodes. Whoever else could send one could forge packets from any pod.
    fn guard_tunnel(&self, batch: &mut Batch, link_prefix: &str) {
        batch.add_set(NODES, &[Part::Address], &Values::None);
        let mut rule = |chain: &str, hook: Option<Hook>, steps: &[Step]| {
            if let Some(hook) = hook {
                batch.add_base_chain(chain, hook);
            }
            batch.add_rule(chain, &[&[Step::Vxlan(vxlan::PORT, vxlan::VNI)], steps].concat());
        };
        // No Service or host port can capture what is not tracked.
        rule("from-pods", None, &[Step::Source(R0), Step::In(NODES), Step::ToThisHost, Step::Untrack]);
        rule("to-nodes", Some(Hook::RawOutput), &[Step::Destination(R0), Step::In(NODES), Step::Untrack]);
        // The mark is for the exception from iptables' INPUT policy.
        rule("input", Some(Hook::Input), &[Step::Source(R0), Step::In(NODES), Step::Mark(SERVICE_MARK), Step::Accept]);
        rule("input", None, &[Step::Drop]);
        // Masquerading would give a forwarded packet this node's address.
        rule("forward", None, &[Step::FromInterfaces(link_prefix.to_owned()), Step::Drop]);
        rule("forward", None, &[Step::Translated, Step::Drop]);
    }

    /// The response to a source outside the pod CIDR would not come back through the tunnel. A program that binds to the node's
    /// address has such a source.
    fn masquerade_into(&self, family: Family, batch: &mut Batch, tunnel: &str) {
        let into = Step::ToInterface(tunnel.to_owned());
        for range in within(family, &self.ranges.own) {
            batch.add_rule("postrouting", &[into.clone(), Step::Source(R0), range, Step::Accept]);
        }
        batch.add_rule("postrouting", &[into, Step::Masquerade]);
    }

    fn publish(&self, family: Family, batch: &mut Batch) {
        let [mut one, mut any, mut hairpin] = [(); 3].map(|()| BTreeMap::new());
        for (listener, (address, port)) in self.host_ports.iter().filter(|(at, _)| Family::of(at.address) == family) {
            let key = [vec![listener.protocol, 0, 0, 0], port_octets(listener.port)].concat();
            let target = Value::Bytes([octets(*address), port_octets(*port)].concat());
            match listener.address.is_unspecified() {
                true => any.insert(key, target),
                false => one.insert([octets(listener.address), key].concat(), target),
            };
            hairpin.insert(octets(*address).repeat(2), Value::None);
        }
        batch.add_set(ONE_ADDRESS, &[Part::Address, Part::Protocol, Part::Port], &TARGET);
        batch.add_set(ANY_ADDRESS, &[Part::Protocol, Part::Port], &TARGET);
        batch.add_set(HAIRPIN, &[Part::Address, Part::Address], &Values::None);
        for (set, elements) in [(ONE_ADDRESS, one), (ANY_ADDRESS, any), (HAIRPIN, hairpin)] {
            let elements: Vec<_> = elements.iter().map(|(key, value)| (key.as_slice(), value)).collect();
            batch.add_elements(set, &elements);
        }

        batch.add_base_chain("prerouting", Hook::LatePrerouting);
        batch.add_base_chain("output", Hook::LateOutput);
        // A neighbour may send to 127.0.0.1 as well; that port is for the node alone.
        let to_loopback = [Step::Destination(R0), loopback(family), Step::Accept];
        batch.add_rule("prerouting", &to_loopback);
        if family == Family::V6 {
            // No packet from ::1 can leave the node. A client that is refused there tries 127.0.0.1 at once.
            batch.add_rule("output", &to_loopback);
        }
        let width = family.registers();
        let [second, port, target, target_port] = [width, width + 1, width + 2, 2 * width + 2].map(Register);
        for chain in ["prerouting", "output"] {
            for (map, key) in [(ONE_ADDRESS, R0), (ANY_ADDRESS, second)] {
                // Whatever `hostIP` says, a pod gets no traffic that is meant for another host.
                let listener = [Step::ToThisHost, Step::Destination(R0), Step::Protocol(second), Step::Port(port)];
                let translate = [Step::Find(map.to_owned(), key, target), Step::Translate(target, target_port)];
                batch.add_rule(chain, &[listener.as_slice(), &translate].concat());
            }
        }
        // A pod would keep its response to its own address, or to a loopback address, to itself.
        let itself = [Step::Source(R0), Step::Destination(second), Step::In(HAIRPIN)];
        let from_loopback =
            [Step::Source(R0), loopback(family), Step::Destination(R0), Step::Destination(second), Step::In(HAIRPIN)];
        for condition in [itself.as_slice(), &from_loopback] {
            batch.add_rule("postrouting", &[&[Step::Translated], condition, &[Step::Masquerade]].concat());
        }
    }
}

/// Marks ICMP from pod addresses for the exception from iptables' INPUT policy. While the agent is down, only the kernel's replies
/// tell the other nodes that this one is alive.
fn mark_probes(family: Family, batch: &mut Batch, prefix: u8) {
    let source = [Step::IsProtocol(icmp(family)), Step::Source(R0)];
    batch.add_rule("probes", &[&source[..], &is_pod(prefix), &[Step::Mark(SERVICE_MARK)]].concat());
}

/// Tests whether the address in the first register is in a pod CIDR with this prefix length.
fn is_pod(prefix: u8) -> [Step; 2] {
    [Step::Network(prefix), Step::InSet(members::pod_cidrs(prefix))]
}

/// For each of the ranges that is of this family, the test of the address in the first register.
pub(super) fn within<'a>(family: Family, ranges: impl IntoIterator<Item = &'a Cidr>) -> impl Iterator<Item = Step> {
    let alike = ranges.into_iter().filter(move |cidr| cidr.family() == family);
    alike.map(|cidr| Step::Within(cidr.network(), cidr.prefix()))
}

/// The protocol number of ICMP or ICMPv6.
pub(super) fn icmp(family: Family) -> u8 {
    match family {
        Family::V4 => 1,
        Family::V6 => 58,
    }
}

fn loopback(family: Family) -> Step {
    match family {
        Family::V4 => Step::Within(Ipv4Addr::new(127, 0, 0, 0).into(), 8),
        Family::V6 => Step::Within(Ipv6Addr::LOCALHOST.into(), 128),
    }
}

fn multicast(family: Family) -> Step {
    match family {
        Family::V4 => Step::Within(Ipv4Addr::new(224, 0, 0, 0).into(), 4),
        Family::V6 => Step::Within(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0).into(), 8),
    }
}
