//! The nftables chains and maps of the pod network.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use super::Ranges;
use crate::network::cidr::Cidr;
use crate::network::host_ports::Targets;
use crate::network::iptables::SERVICE_MARK;
use crate::network::netfilter::nf_tables::{Batch, Hook, Part, Register, Step, Value, Values};
use crate::network::{ipv4, vxlan};

/// Host ports with a `hostIP`: address, protocol and port to the pod's address and port.
const ONE_ADDRESS: &str = "host-ports";
/// Host ports without one: protocol and port to the same.
const ANY_ADDRESS: &str = "wildcard-host-ports";
/// Pods with a host port, as source and destination.
const HAIRPIN: &str = "hairpin";
/// The addresses of all nodes.
const NODES: &str = "nodes";
const TARGET: Values = Values::Parts(&[Part::Address, Part::Port]);

const R0: Register = Register(0);
const R1: Register = Register(1);
const R2: Register = Register(2);
const R3: Register = Register(3);
const R4: Register = Register(4);
const LOOPBACK: Step = Step::Within(R0, IpAddr::V4(Ipv4Addr::new(127, 0, 0, 0)), 8);
const MULTICAST: Step = Step::Within(R0, IpAddr::V4(Ipv4Addr::new(224, 0, 0, 0)), 4);

/// All that the IPv4 table depends on.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Rules {
    pub(super) ranges: Ranges,
    pub(super) host_ports: Targets,
}

impl Rules {
    /// The transaction that replaces the table.
    pub(super) fn ipv4_table(&self, table: &str, link_prefix: &str, tunnel: &str) -> Batch {
        let mut batch = Batch::new(table);
        batch.renew_table();
        check_sources(&mut batch, link_prefix);
        // Links with `route_localnet` would otherwise lead a pod to what listens on the node's loopback interface.
        let from_pod = Step::FromInterfaces(link_prefix.to_owned());
        batch.add_rule("from-pods", &[from_pod, Step::Destination(R0), LOOPBACK, Step::Drop]);
        batch.add_base_chain("postrouting", Hook::Postrouting);
        if !self.host_ports.is_empty() {
            self.publish(&mut batch);
        }
        if !self.ranges.nodes.is_empty() {
            self.guard_tunnel(&mut batch, link_prefix);
            self.masquerade_into(&mut batch, tunnel);
        }
        for range in self.ranges.direct.iter().filter_map(within).chain([MULTICAST]) {
            batch.add_rule("postrouting", &[Step::Destination(R0), range, Step::Accept]);
        }
        for range in self.ranges.own.iter().filter_map(within) {
            batch.add_rule("postrouting", &[Step::Source(R0), range, Step::Masquerade]);
        }
        batch
    }

    /// Accepts VXLAN packets only from nodes. Whoever else could send one could forge packets from any pod.
    fn guard_tunnel(&self, batch: &mut Batch, link_prefix: &str) {
        let nodes: Vec<[u8; 4]> = self.ranges.nodes.iter().map(Ipv4Addr::octets).collect();
        let elements: Vec<_> = nodes.iter().map(|node| (node.as_slice(), &Value::None)).collect();
        batch.add_set(NODES, &[Part::Address], &Values::None);
        batch.add_elements(NODES, &elements);
        let mut rule = |chain: &str, hook: Option<Hook>, steps: &[Step]| {
            if let Some(hook) = hook {
                batch.add_base_chain(chain, hook);
            }
            batch.add_rule(chain, &[&[Step::Vxlan(vxlan::PORT, vxlan::VNI)], steps].concat());
        };
        // No Service or host port can capture what is not tracked.
        rule("from-pods", None, &[Step::Source(R0), Step::In(NODES, R0), Step::ToThisHost(R0), Step::Untrack]);
        rule("to-nodes", Some(Hook::RawOutput), &[Step::Destination(R0), Step::In(NODES, R0), Step::Untrack]);
        // The mark is for the exception from iptables' INPUT policy.
        rule(
            "input",
            Some(Hook::Input),
            &[Step::Source(R0), Step::In(NODES, R0), Step::Mark(SERVICE_MARK, R0), Step::Accept],
        );
        rule("input", None, &[Step::Drop]);
        // Masquerading would give a forwarded packet this node's address.
        rule("forward", Some(Hook::Forward), &[Step::FromInterfaces(link_prefix.to_owned()), Step::Drop]);
        rule("forward", None, &[Step::Translated(R0), Step::Drop]);
    }

    /// The response to a source outside the pod CIDR would not come back through the tunnel. The node's own connections to a
    /// Service have such a source: it is chosen before the endpoint is.
    fn masquerade_into(&self, batch: &mut Batch, tunnel: &str) {
        let into = Step::ToInterface(tunnel.to_owned());
        for range in self.ranges.own.iter().filter_map(within) {
            batch.add_rule("postrouting", &[into.clone(), Step::Source(R0), range, Step::Accept]);
        }
        batch.add_rule("postrouting", &[into, Step::Masquerade]);
    }

    fn publish(&self, batch: &mut Batch) {
        let [mut one, mut any, mut hairpin] = [(); 3].map(|()| BTreeMap::new());
        for (listener, (address, port)) in &self.host_ports {
            let key = [listener.address.octets(), [listener.protocol, 0, 0, 0], register(listener.port)];
            let target = Value::Bytes([address.octets(), register(*port)].concat());
            match listener.address.is_unspecified() {
                true => any.insert(key[1..].concat(), target),
                false => one.insert(key.concat(), target),
            };
            hairpin.insert([address.octets(); 2].concat(), Value::None);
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
        batch.add_rule("prerouting", &[Step::Destination(R0), LOOPBACK, Step::Accept]);
        for chain in ["prerouting", "output"] {
            for (map, key) in [(ONE_ADDRESS, R0), (ANY_ADDRESS, R1)] {
                // Whatever `hostIP` says, a pod gets no traffic that is meant for another host.
                let listener = [Step::ToThisHost(R0), Step::Destination(R0), Step::Protocol(R1), Step::Port(R2)];
                let translate = [Step::Find(map.to_owned(), key, R3), Step::Translate(R3, R4)];
                batch.add_rule(chain, &[listener.as_slice(), &translate].concat());
            }
        }
        // A pod would keep its response to its own address, or to a loopback address, to itself.
        let itself = [Step::Source(R0), Step::Destination(R1), Step::In(HAIRPIN, R0)];
        let loopback =
            [Step::Source(R0), LOOPBACK, Step::Destination(R0), Step::Destination(R1), Step::In(HAIRPIN, R0)];
        for condition in [itself.as_slice(), &loopback] {
            batch.add_rule("postrouting", &[&[Step::Translated(R0)], condition, &[Step::Masquerade]].concat());
        }
    }
}

/// Pods have link-local IPv6 addresses, and so could send IPv6 with any source to the node.
pub(super) fn ipv6_table(table: &str, link_prefix: &str) -> Batch {
    let mut batch = Batch::ipv6(table);
    batch.renew_table();
    check_sources(&mut batch, link_prefix);
    batch
}

/// Only a pod's own address has a route over its link. `rp_filter` cannot do this: a host-wide loose mode overrides it.
fn check_sources(batch: &mut Batch, link_prefix: &str) {
    batch.add_base_chain("from-pods", Hook::Raw);
    batch.add_rule("from-pods", &[Step::FromInterfaces(link_prefix.to_owned()), Step::Spoofed(R0), Step::Drop]);
}

fn within(cidr: &Cidr) -> Option<Step> {
    Some(Step::Within(R0, ipv4(cidr.network())?.into(), cidr.prefix()))
}

/// A port fills the first half of a register.
fn register(port: u16) -> [u8; 4] {
    let [high, low] = port.to_be_bytes();
    [high, low, 0, 0]
}
