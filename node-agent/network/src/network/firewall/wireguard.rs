//! The nftables chains for WireGuard: what its devices need, and the guard against clear pod traffic.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::Ranges;
use super::members::ROUTED_NODES;
use super::rules::{icmp, within};
use crate::network::cidr::{self, Cidr};
use crate::network::iptables::SERVICE_MARK;
use crate::network::netfilter::Family;
use crate::network::netfilter::nf_tables::{Batch, Hook, Part, Register, Step, Values};
use crate::network::wireguard::{DEVICE_PREFIX, INNER, TRANSIT};
use crate::protocol::UDP;

/// All pod CIDRs.
const PODS: &str = "pod-ranges";
/// Those that only WireGuard may lead to.
const TUNNEL_ONLY: &str = "tunnel-only-ranges";
const R0: Register = Register(0);

/// Adds them to the table of one family, if the node runs WireGuard.
pub(super) fn add(batch: &mut Batch, family: Family, ranges: &Ranges, link_prefix: &str) {
    let Some(filter) = &ranges.wireguard else { return };
    batch.add_set(ROUTED_NODES, &[Part::Address], &Values::None);
    accept(batch, family, filter.port);
    translate(batch, family, ranges);
    keep_in_tunnel(batch, family, &filter.tunnel_only);
    if let Some(guarded) = &filter.guarded {
        batch.add_set(PODS, &[Part::Address], &Values::Ranges);
        batch.add_ranges(PODS, &cidr::spans(guarded, family));
        guard(batch, family, &ranges.routed, link_prefix);
    }
}

fn from_device() -> Step {
    Step::FromInterfaces(DEVICE_PREFIX.to_owned())
}

fn to_device() -> Step {
    Step::ToInterfaces(DEVICE_PREFIX.to_owned())
}

fn source_in((first, prefix): (Ipv4Addr, u8)) -> [Step; 2] {
    [Step::Source(R0), Step::Within(first.into(), prefix)]
}

/// The marks are for the exceptions from iptables' policies.
fn accept(batch: &mut Batch, family: Family, port: u16) {
    let pass = [Step::Mark(SERVICE_MARK), Step::Accept];
    let [direct, relayed] = [port, port + 2].map(|first| [Step::IsProtocol(UDP), Step::Ports(first, first + 1)]);
    batch.add_base_chain("wireguard-input", Hook::Input);
    batch.add_base_chain("wireguard-forward", Hook::Forward);
    let mut rule = |chain: &str, parts: &[&[Step]]| batch.add_rule(chain, &parts.concat());
    // A device responds to where a datagram came from. If that is reached through the device, the response goes round for ever.
    rule("wireguard-input", &[&[from_device()], &direct, &[Step::Drop]]);
    rule("wireguard-input", &[&direct, &pass]);
    if family == Family::V4 {
        rule("wireguard-input", &[&[from_device()], &source_in(TRANSIT), &relayed, &pass]);
        rule("wireguard-input", &[&[from_device()], &source_in(INNER), &[Step::IsProtocol(icmp(family))], &pass]);
        rule("wireguard-forward", &[&[from_device(), to_device()], &source_in(TRANSIT), &pass]);
    }
    rule("wireguard-input", &[&[from_device()], &relayed, &[Step::Drop]]);
}

/// A peer accepts only this node's pod CIDRs as a source. What the service proxy would masquerade, which it has marked, is
/// translated here too: a masqueraded connection would not survive the move to another device.
fn translate(batch: &mut Batch, family: Family, ranges: &Ranges) {
    let (chain, own) = ("into-wireguard", &ranges.own);
    let Some(end) = own.iter().map(Cidr::network).find(|end| Family::of(*end) == family) else { return };
    batch.add_base_chain(chain, Hook::EarlyPostrouting);
    if family == Family::V4 {
        batch.add_rule(chain, &[source_in(INNER).as_slice(), &[Step::Accept]].concat());
    }
    batch.add_rule(chain, &[to_device(), Step::Marked(SERVICE_MARK), Step::TranslateSource(end)]);
    for range in within(family, own) {
        // Another node drops a pod's address on its own link, even if its network is to see pod addresses.
        let to_node = [Step::Destination(R0), Step::In(ROUTED_NODES), Step::Masquerade];
        batch.add_rule(chain, &[[Step::Source(R0), range.clone()].as_slice(), &to_node].concat());
        batch.add_rule(chain, &[Step::Source(R0), range, Step::Accept]);
    }
    batch.add_rule(chain, &[to_device(), Step::TranslateSource(end)]);
}

/// Without this, packets for these ranges would take the default route whenever the device or its route is missing.
fn keep_in_tunnel(batch: &mut Batch, family: Family, ranges: &BTreeSet<Cidr>) {
    let spans = cidr::spans(ranges, family);
    if spans.is_empty() {
        return;
    }
    batch.add_set(TUNNEL_ONLY, &[Part::Address], &Values::Ranges);
    batch.add_ranges(TUNNEL_ONLY, &spans);

    let chain = "tunnel-only";
    batch.add_base_chain(chain, Hook::Leaving);
    batch.add_rule(chain, &[to_device(), Step::Accept]);
    batch.add_rule(chain, &[Step::Destination(R0), Step::In(TUNNEL_ONLY), Step::Count, Step::Drop]);
}

/// Pod addresses pass only WireGuard, the pods' links and the loopback interface. Incoming packets are seen before their destination
/// is translated, so Services and responses from outside are not concerned. Networks of `routed` still reach pods.
fn guard(batch: &mut Batch, family: Family, routed: &[Cidr], link_prefix: &str) {
    let (incoming, outgoing) = ("clear-in", "clear-out");
    batch.add_base_chain(incoming, Hook::Raw);
    batch.add_base_chain(outgoing, Hook::Leaving);
    for prefix in [link_prefix, DEVICE_PREFIX] {
        batch.add_rule(incoming, &[Step::FromInterfaces(prefix.to_owned()), Step::Accept]);
        batch.add_rule(outgoing, &[Step::ToInterfaces(prefix.to_owned()), Step::Accept]);
    }
    batch.add_rule(incoming, &[Step::FromInterface("lo".to_owned()), Step::Accept]);
    batch.add_rule(outgoing, &[Step::ToInterface("lo".to_owned()), Step::Accept]);
    batch.add_rule(incoming, &[Step::Source(R0), Step::In(PODS), Step::Count, Step::Drop]);
    for range in within(family, routed) {
        batch.add_rule(incoming, &[Step::Source(R0), range, Step::Accept]);
    }
    for chain in [incoming, outgoing] {
        batch.add_rule(chain, &[Step::Destination(R0), Step::In(PODS), Step::Count, Step::Drop]);
    }
    // A pod's end of a connection from before encryption still sends to the other node's address, which is outside the tunnel.
    let drop_pods = [Step::Source(R0), Step::In(PODS), Step::Count, Step::Drop];
    batch.add_rule(outgoing, &[[Step::Destination(R0), Step::In(ROUTED_NODES)].as_slice(), &drop_pods].concat());
    for range in within(family, routed) {
        batch.add_rule(outgoing, &[Step::Destination(R0), range, Step::Accept]);
    }
    batch.add_rule(outgoing, &drop_pods);
}
