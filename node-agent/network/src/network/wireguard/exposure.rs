//! Which nodes may get clear pod traffic under the setting `auto`. See docs/decisions/0166.
//!
//! Across NAT, and from or to a public address, a pair has WireGuard or nothing. But a pair that had clear traffic under an earlier
//! release keeps it until its tunnel first works. Such a peer is called exposed.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::plan::{Member, Plan};

/// What a peer gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protection {
    /// Clear traffic, in a private network.
    Unneeded,
    /// Clear traffic, until its agent encrypts too and the tunnel works.
    Exposed,
    /// WireGuard or nothing.
    Required,
}

impl Protection {
    /// `exposed` are the peers that were exposed at the last pass. `responds` is whether this one responds through WireGuard.
    pub(super) fn of(plan: &Plan, peer: &Member, exposed: &BTreeSet<String>, responds: bool) -> Self {
        if !plan.is_untrusted(peer) {
            return Self::Unneeded;
        }

        // A peer without a record proves nothing: it may be new, or revoked.
        let is_older = peer.record.as_ref().is_some_and(|record| !record.encrypts_public);
        let sends_clear = is_older && !peer.is_remote_from(&plan.own);
        let awaits_tunnel = exposed.contains(&peer.name) && !responds;
        if sends_clear || awaits_tunnel { Self::Exposed } else { Self::Required }
    }
}

/// The peers that are exposed at an upgrade. `reached` are those that the earlier agent has switched already.
pub(super) fn inherited(plan: &Plan, reached: &BTreeSet<String>) -> BTreeSet<String> {
    let untrusted = plan.peers.iter().filter(|peer| plan.is_untrusted(peer));
    untrusted.map(|peer| &peer.name).filter(|name| !reached.contains(*name)).cloned().collect()
}

/// Whether clear traffic between the nodes with these addresses would have a public one at either end.
pub(super) fn is_public_pair(one: &[IpAddr], other: &[IpAddr]) -> bool {
    // VXLAN runs over IPv4, and a direct route stays on its link. So a private network may also have global IPv6 addresses.
    let has_public_end =
        |addresses: &[IpAddr]| addresses.iter().copied().min_by_key(IpAddr::is_ipv6).is_some_and(is_public);
    let is_same_machine = one.iter().any(|address| other.contains(address));
    let has_both_ends = !one.is_empty() && !other.is_empty();
    has_both_ends && !is_same_machine && (has_public_end(one) || has_public_end(other))
}

/// The ranges for documentation count as public, since they stand for the Internet.
fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => {
            // Carrier-grade NAT and many VPNs, benchmarking, and the reserved range.
            let is_special = matches!(address.octets(), [100, 64..=127, ..] | [198, 18 | 19, ..] | [240..=255, ..]);
            !(address.is_private() || address.is_loopback() || address.is_link_local() || is_special)
        }
        IpAddr::V6(address) => (0x2000..0x4000).contains(&address.segments()[0]),
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::node_network::Record;

    use super::super::plan::tests::{place, plan};
    use super::*;

    #[test]
    fn a_pair_is_public_if_either_end_is() {
        let parse = |list: &str| Vec::from_iter(list.split_whitespace().map(|text| text.parse::<IpAddr>().unwrap()));
        for (one, other, expected) in [
            ("198.51.100.1", "203.0.113.1", true),
            ("10.0.0.1", "172.32.0.1", true),
            ("2001:db8::1", "fd00::2", true),
            ("10.0.0.1", "192.168.0.1", false),
            ("100.100.0.1", "172.16.0.1", false),
            ("fd00::1", "fd00::2", false),
            ("2001:db8::1 10.0.0.1", "10.0.0.2 2001:db8::2", false),
            ("198.51.100.1", "198.51.100.1", false),
            ("198.51.100.1", "", false),
        ] {
            assert_eq!(is_public_pair(&parse(one), &parse(other)), expected, "{one} and {other}");
            assert_eq!(is_public_pair(&parse(other), &parse(one)), expected, "{other} and {one}");
        }
    }

    /// The plan of a private node, whose peer `n2` has this address and NAT, and whose record is then changed.
    fn pair(address: &str, nat: Option<&str>, change: fn(&mut Option<Record>)) -> Plan {
        let mut nodes = [place(1, "10.0.0.1", None, [1; 32]), place(2, address, nat, [2; 32])];
        change(&mut nodes[1].1.record);
        plan(nodes, "n1")
    }

    fn make_older(record: &mut Option<Record>) {
        record.as_mut().unwrap().encrypts_public = false;
    }

    #[test]
    fn a_new_pair_gets_no_clear_traffic_while_its_tunnel_is_down() {
        let protection = |plan: Plan| Protection::of(&plan, &plan.peers[0], &BTreeSet::new(), false);
        assert_eq!(protection(pair("10.0.0.2", None, |_| ())), Protection::Unneeded);
        assert_eq!(protection(pair("203.0.113.2", None, |_| ())), Protection::Required);
        assert_eq!(protection(pair("203.0.113.2", None, |record| *record = None)), Protection::Required);
        assert_eq!(protection(pair("10.0.0.2", Some("203.0.113.2"), |_| ())), Protection::Required);
        assert_eq!(protection(pair("10.0.0.2", Some("203.0.113.2"), make_older)), Protection::Required);
    }

    #[test]
    fn an_upgraded_pair_switches_when_both_encrypt_and_the_tunnel_works() {
        let older = pair("203.0.113.2", None, make_older);
        let exposed = inherited(&older, &BTreeSet::new());
        assert_eq!(Protection::of(&older, &older.peers[0], &exposed, true), Protection::Exposed);

        let upgraded = pair("203.0.113.2", None, |_| ());
        assert_eq!(Protection::of(&upgraded, &upgraded.peers[0], &exposed, false), Protection::Exposed);
        assert_eq!(Protection::of(&upgraded, &upgraded.peers[0], &exposed, true), Protection::Required);

        let after_rollback = Protection::of(&older, &older.peers[0], &BTreeSet::new(), false);
        assert_eq!(after_rollback, Protection::Exposed);
    }

    #[test]
    fn an_upgrade_exposes_no_peer_that_was_reached_across_nat() {
        let plan = pair("10.0.0.2", Some("203.0.113.2"), make_older);
        let all = inherited(&plan, &BTreeSet::new());
        assert_eq!(Vec::from_iter(&all), ["n2"]);
        assert!(inherited(&plan, &all).is_empty());
    }
}
