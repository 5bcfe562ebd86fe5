//! Who takes part, which of them relay, and where each may be found.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use kontiki_api::node_network::{PublicKey, Record};
use node_agent_wireguard::config::Range;

use super::exposure;
use super::layout::{self, Id, Number, PREFIX};
use crate::network::cidr::Cidr;
use crate::network::places::{self, Place, Places};
use crate::network::veth::host_prefix;

/// The oldest nodes that can relay do so, up to this many.
const RELAYS_MAX: usize = 8;

/// A node with a pod CIDR.
#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) name: String,
    pub(super) cidrs: Vec<Cidr>,
    addresses: Vec<IpAddr>,
    pub(super) number: Number,
    /// `None` if it has published none, or one that is refused.
    pub(super) record: Option<Record>,
}

/// The cluster, from one node's point of view.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) own: Member,
    pub(super) peers: Vec<Member>,
    /// The best first. This node may be one.
    pub(super) relays: Vec<Member>,
    /// About refused records.
    pub(super) complaints: Vec<String>,
    /// All pod CIDRs, by their first address.
    pub(super) ranges: BTreeMap<IpAddr, Cidr>,
}

/// Whether there is NAT between the nodes with these records.
pub(super) fn are_remote(one: &Record, other: &Record) -> bool {
    one.nat != other.nat || one.outside != other.outside
}

impl Member {
    fn new(name: &str, place: &Place, record: Option<Record>) -> Option<Self> {
        let (number, addresses) = (Number::of(place.cidrs.first()?), place.addresses.clone());
        Some(Self { name: name.to_owned(), cidrs: place.cidrs.clone(), addresses, number, record })
    }

    pub(super) fn key(&self, slot: u8) -> Option<PublicKey> {
        self.record.as_ref()?.keys.iter().find(|key| layout::slot(key.generation) == slot).map(|key| key.public)
    }

    /// Whether it takes connections from outside.
    pub(super) fn is_open(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.nat.is_none() || record.external.is_some())
    }

    /// Whether there is NAT between the two.
    pub(super) fn is_remote_from(&self, other: &Self) -> bool {
        let records = self.record.as_ref().zip(other.record.as_ref());
        records.is_some_and(|(one, other)| are_remote(one, other))
    }

    /// Its keys without the bit that X25519 ignores.
    fn key_bits(&self) -> Vec<[u8; 32]> {
        let mut all: Vec<_> = self.record.iter().flat_map(|record| &record.keys).map(|key| key.public.0).collect();
        all.iter_mut().for_each(|key| key[31] &= 0x7f);
        all
    }
}

impl Plan {
    /// `record` is that of node `own`, whether or not it is published yet. `None` while the node has no pod CIDR.
    pub(super) fn new(places: &Places, own: &str, record: Record) -> Option<Self> {
        let own = Member::new(own, places.get(own)?, Some(record))?;
        let ranges = places.values().flat_map(|place| &place.cidrs).map(|cidr| (cidr.network(), *cidr)).collect();
        let mut plan = Self { own, peers: Vec::new(), relays: Vec::new(), complaints: Vec::new(), ranges };
        let mut numbers = BTreeMap::from([(plan.own.number, plan.own.name.clone())]);
        let mut keys: BTreeMap<_, _> =
            plan.own.key_bits().into_iter().map(|key| (key, plan.own.name.clone())).collect();
        for (name, place) in places::by_age(places) {
            if *name == plan.own.name {
                plan.offer_relay(&plan.own.clone());
                continue;
            }
            let Some(mut member) = Member::new(name, place, place.record.clone()) else { continue };
            let refusal = if let Some(holder) = member.key_bits().iter().find_map(|key| keys.get(key)) {
                Some(format!("node {name} claims the WireGuard key of node {holder}: run `kontiki revoke node {name}`"))
            } else if let Some(holder) = numbers.get(&member.number) {
                Some(format!(
                    "node {name} would get the tunnel addresses of node {holder}: give all pod CIDRs one size"
                ))
            } else {
                let reserved = member.cidrs.iter().find(|cidr| cidr.overlaps(&layout::inner()));
                reserved
                    .map(|cidr| format!("node {name} has the pod CIDR {cidr}: keep pods out of {}", layout::inner()))
            };
            if let Some(refusal) = refusal {
                plan.complaints.push(refusal);
                member.record = None;
            } else {
                numbers.insert(member.number, name.clone());
                keys.extend(member.key_bits().into_iter().map(|key| (key, name.clone())));
                plan.offer_relay(&member);
            }
            plan.peers.push(member);
        }
        plan.peers.sort_by(|one, other| one.name.cmp(&other.name));
        Some(plan)
    }

    fn offer_relay(&mut self, member: &Member) {
        let is_free = self.relays.iter().all(|relay| relay.number.lane() != member.number.lane());
        if member.is_open() && is_free && self.relays.len() < RELAYS_MAX {
            self.relays.push(member.clone());
        }
    }

    fn is_relay(&self, member: &Member) -> bool {
        self.relays.iter().any(|relay| relay.name == member.name)
    }

    /// Whether the traffic with `peer` is to be encrypted under the setting `auto`.
    pub(super) fn is_untrusted(&self, peer: &Member) -> bool {
        peer.is_remote_from(&self.own) || self.is_public(peer)
    }

    /// Whether this node encrypts the traffic with `peer` because one of the two has a public address.
    pub(super) fn is_public(&self, peer: &Member) -> bool {
        let encrypts = self.own.record.as_ref().is_some_and(|record| record.encrypts_public);
        encrypts && exposure::is_public_pair(&self.own.addresses, &peer.addresses)
    }

    /// Whether a path to `peer` is needed under the setting `auto`.
    pub(super) fn needs(&self, peer: &Member) -> bool {
        self.is_untrusted(peer) || self.is_relay(peer) || self.is_relay(&self.own)
    }

    pub(super) fn has_nat(&self) -> bool {
        self.peers.iter().any(|peer| peer.is_remote_from(&self.own))
    }

    /// This node's inner addresses on a device, each in a range of [`PREFIX`] bits.
    pub(super) fn inner_addresses(&self, id: Id) -> BTreeSet<IpAddr> {
        let relays = self.relays.iter().filter(|_| !id.is_relayed);
        let transit = relays.map(|relay| id.transit(relay.number.lane(), self.own.number));
        transit.chain([id.address(self.own.number)]).map(IpAddr::V4).collect()
    }

    /// What `peer` may send from on a device, in order. A relay passes on only datagrams of the relayed device, which it cannot read.
    pub(super) fn allowed(&self, id: Id, peer: &Member) -> Vec<Range> {
        let single = |address| (IpAddr::V4(address), host_prefix(IpAddr::V4(address)));
        let mut ranges: Vec<Range> = peer.cidrs.iter().map(|cidr| (cidr.network(), cidr.prefix())).collect();
        ranges.push(single(id.address(peer.number)));
        if !id.is_relayed && self.is_relay(peer) {
            ranges.push((id.transit_range(peer.number.lane()).into(), PREFIX));
        }
        if !id.is_relayed && self.is_relay(&self.own) {
            ranges.push(single(id.transit(self.own.number.lane(), peer.number)));
        }
        ranges.sort_unstable();
        ranges
    }

    /// Where the direct device may find `peer`, the likeliest first.
    pub(super) fn endpoints(&self, id: Id, peer: &Member) -> Vec<SocketAddr> {
        let Some(record) = &peer.record else { return Vec::new() };
        let (inside, outside) = (peer.addresses.iter().copied(), record.external.or(record.nat));
        let addresses: Vec<IpAddr> = match peer.is_remote_from(&self.own) {
            true => outside.into_iter().chain(inside).collect(),
            false => inside.chain(record.external).collect(),
        };
        // Datagrams to an address in the tunnel would go round for ever.
        let is_usable = |address: &IpAddr| {
            let nearest = self.ranges.range(..=*address).next_back();
            !self.own.addresses.contains(address)
                && !layout::inner().contains(*address)
                && nearest.is_none_or(|(_, range)| !range.contains(*address))
        };
        addresses.into_iter().filter(is_usable).map(|address| SocketAddr::new(address, id.port(record.port))).collect()
    }

    /// Where the relayed device finds `peer` by way of `relay`.
    pub(super) fn through(id: Id, relay: &Member, peer: &Member) -> Option<SocketAddr> {
        let port = id.port(peer.record.as_ref().filter(|_| relay.name != peer.name)?.port);
        Some(SocketAddr::new(id.transit(relay.number.lane(), peer.number).into(), port))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use kontiki_api::node_network::Key;

    use super::*;

    pub(in crate::network::wireguard) fn place(
        number: u8,
        address: &str,
        nat: Option<&str>,
        key: [u8; 32],
    ) -> (String, Place) {
        let keys = vec![Key { generation: 0, public: PublicKey(key) }];
        let nat = nat.map(|nat| nat.parse().unwrap());
        let record = Record { port: 51830, nat, outside: false, external: None, encrypts_public: true, keys };
        let (cidrs, addresses) =
            (vec![format!("10.244.{number}.0/24").parse().unwrap()], vec![address.parse().unwrap()]);
        (format!("n{number}"), Place { cidrs, addresses, created: number.into(), record: Some(record) })
    }

    pub(in crate::network::wireguard) fn plan(places: impl Into<Places>, own: &str) -> Plan {
        let places = places.into();
        Plan::new(&places, own, places[own].record.clone().unwrap()).unwrap()
    }

    #[test]
    fn a_key_stays_with_the_older_node() {
        let mut alike = [1; 32];
        alike[31] |= 0x80;
        let nodes = [
            place(1, "10.0.0.1", None, [1; 32]),
            place(2, "10.0.0.2", None, alike),
            place(3, "10.0.0.3", None, [3; 32]),
        ];
        let plan = plan(nodes, "n3");
        assert_eq!(plan.peers.iter().map(|peer| peer.key(0).is_some()).collect::<Vec<_>>(), [true, false]);
        assert!(plan.complaints[0].starts_with("node n2 claims the WireGuard key of node n1"), "{:?}", plan.complaints);
        assert_eq!(plan.relays.iter().map(|relay| relay.name.as_str()).collect::<Vec<_>>(), ["n1", "n3"]);
    }

    #[test]
    fn a_public_node_finds_masters_behind_nat_at_their_external_addresses() {
        let mut nodes = [
            place(1, "10.0.0.1", None, [1; 32]),
            place(2, "10.0.0.2", None, [2; 32]),
            place(3, "198.51.100.3", None, [3; 32]),
        ];
        nodes[0].1.record.as_mut().unwrap().external = Some([203, 0, 113, 1].into());
        nodes[2].1.record.as_mut().unwrap().outside = true;
        let (inside, outside) = (plan(nodes.clone(), "n2"), plan(nodes, "n3"));
        assert_eq!(inside.peers.iter().map(|peer| peer.is_remote_from(&inside.own)).collect::<Vec<_>>(), [false, true]);
        assert_eq!(outside.endpoints(Id::direct(0), &outside.peers[0])[0].to_string(), "203.0.113.1:51830");
        assert!(outside.has_nat() && outside.own.is_open());
    }

    #[test]
    fn no_endpoint_is_this_node_or_in_a_tunnel() {
        let nodes = [
            place(1, "192.168.1.10", Some("203.0.113.1"), [1; 32]),
            place(2, "192.168.1.10", Some("203.0.113.2"), [2; 32]),
            place(3, "192.168.1.11", Some("203.0.113.1"), [3; 32]),
            place(4, "10.244.2.7", Some("250.0.0.1"), [4; 32]),
        ];
        let plan = plan(nodes, "n1");
        let found: Vec<_> =
            plan.peers.iter().map(|peer| format!("{:?}", plan.endpoints(Id::direct(1), peer))).collect();
        assert_eq!(found, ["[203.0.113.2:51831]", "[192.168.1.11:51831]", "[]"]);
        assert!(plan.has_nat() && plan.relays.is_empty());
    }
}
