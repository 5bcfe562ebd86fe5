//! Follows the address at which the masters see this node, and so whether it is behind NAT, or outside the NAT that they are behind.

pub(crate) mod tunnels;

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use client::Masters;
use client::masters::{Health, ObservedAddress};
use node_agent_network::network::PodNetwork;

/// Whether an interface of this machine has the address.
fn is_own(address: IpAddr, node_ip: IpAddr) -> bool {
    let has_it = |interface: nix::ifaddrs::InterfaceAddress| {
        interface.address.is_some_and(|own| match address {
            IpAddr::V4(address) => own.as_sockaddr_in().is_some_and(|own| own.ip() == address),
            IpAddr::V6(address) => own.as_sockaddr_in6().is_some_and(|own| own.ip() == address),
        })
    };
    address == node_ip || address.is_loopback() || nix::ifaddrs::getifaddrs().is_ok_and(|mut all| all.any(has_it))
}

/// Tells the pod network of every change, from the first master that reports on. Runs until it is dropped.
pub(crate) async fn follow(masters: Masters, node_ip: IpAddr, network: Arc<PodNetwork>) {
    let (mut changes, mut seen, mut told) = (masters.changes(), Seen::default(), None);
    loop {
        if seen.update(&masters.list(), masters.observed_addresses(), |address| is_own(address, node_ip))
            && told.replace((seen.nat, seen.is_outside)) != Some((seen.nat, seen.is_outside))
        {
            if let Some(address) = seen.nat {
                tracing::info!(%address, "this node is behind NAT");
            }
            network.set_nat(seen.nat, seen.is_outside);
        }
        // `masters` holds the sender.
        changes.changed().await.ok();
    }
}

#[derive(Default)]
struct Seen {
    /// By each master's own address: where it was reached, and where it saw this node. A dead master's entry stays, so that its
    /// outage does not change the pod network.
    last: BTreeMap<SocketAddr, (SocketAddr, ObservedAddress)>,
    nat: Option<IpAddr>,
    /// The node is not behind NAT, and reaches a master only at that one's external address.
    is_outside: bool,
}

impl Seen {
    /// False if the masters say nothing now, or a probe is open whose response could change the result.
    fn update(
        &mut self,
        masters: &[(SocketAddr, Health)],
        mut live: BTreeMap<SocketAddr, ObservedAddress>,
        is_own: impl Fn(IpAddr) -> bool,
    ) -> bool {
        self.last.retain(|_, (via, _)| masters.iter().any(|(address, _)| *address == *via));
        // A master that returns may respond at its external address first, which takes a node of its own network through NAT.
        live.retain(|via, it| *via == it.master || self.last.get(&it.master).is_none_or(|last| last.0 != it.master));
        if live.is_empty() || masters.iter().any(|(_, health)| matches!(health, Health::Unknown | Health::Suspect)) {
            return false;
        }
        // The node has moved, so what dead masters said is outdated.
        if live.values().any(|it| self.last.get(&it.master).is_some_and(|last| last.1.seen != it.seen)) {
            self.last.clear();
        }
        self.last.extend(live.iter().map(|(via, it)| (it.master, (*via, *it))));
        let mut foreign: Vec<IpAddr> = live.values().map(|it| it.seen).filter(|seen| !is_own(*seen)).collect();
        if foreign.is_empty() {
            foreign.extend(self.last.values().map(|last| last.1.seen).filter(|seen| !is_own(*seen)));
        }
        self.nat = self.nat.filter(|present| foreign.contains(present)).or(foreign.first().copied());
        self.is_outside = self.nat.is_none() && self.last.values().any(|(via, it)| it.external == Some(via.ip()));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word says where three masters see the node: `o` at its own address, a digit at another, `x` dead, `?` not asked yet. The
    /// result has the NAT address after each, with `o` for none and `-` where nothing is said.
    fn follow(steps: &str) -> String {
        let (mut seen, own) = (Seen::default(), IpAddr::from([0, 0, 0, b'o']));
        let step = |word: &str| {
            let (mut masters, mut live) = (Vec::new(), BTreeMap::new());
            for (host, letter) in (1..=3).zip(word.bytes()) {
                let (master, seen) = (SocketAddr::from(([10, 0, 0, host], 6443)), IpAddr::from([0, 0, 0, letter]));
                let health = match letter {
                    b'x' => Health::Dead,
                    b'?' => Health::Unknown,
                    _ => Health::Ready,
                };
                masters.push((master, health));
                if health == Health::Ready {
                    live.insert(master, ObservedAddress { seen, master, external: None, wants_tunnel: false });
                }
            }
            match (seen.update(&masters, live, |address| address == own), seen.nat) {
                (false, _) => '-',
                (true, Some(IpAddr::V4(address))) => char::from(address.octets()[3]),
                (true, _) => 'o',
            }
        };
        steps.split(' ').map(step).collect()
    }

    #[test]
    fn the_nat_address_follows_the_masters_and_outlasts_their_outages() {
        for (steps, expected, what) in [
            ("??? o?? oo1", "--1", "one master that sees NAT is enough, and the first word waits for all"),
            ("111 211 221 222", "1112", "the present address stays while a master reports it"),
            ("111 xxx 2xx", "1-2", "a new address"),
            ("oo1 oox xxx oxx oo1", "11-11", "the only master that sees NAT is down"),
            ("111 11x oox", "11o", "the NAT is gone while a master is down"),
            ("x2x 12x 1xx", "221", "masters see different addresses"),
        ] {
            assert_eq!(follow(steps), expected, "{what}");
        }
    }

    #[test]
    fn a_node_that_needs_the_external_address_of_a_master_is_outside() {
        let [master, external, balancer] = [1, 2, 3].map(|host: u8| SocketAddr::from(([10, 0, 0, host], 6443)));
        let observed = ObservedAddress {
            seen: [198, 51, 100, 1].into(),
            master,
            external: Some(external.ip()),
            wants_tunnel: false,
        };
        for (via, is_own, expected) in
            [(external, true, true), (external, false, false), (master, true, false), (balancer, true, false)]
        {
            let mut seen = Seen::default();
            assert!(seen.update(&[(via, Health::Ready)], BTreeMap::from([(via, observed)]), |_| is_own));
            assert_eq!(seen.is_outside, expected, "through {via}, seen at its own address: {is_own}");
        }
    }

    #[test]
    fn only_addresses_of_this_machine_are_its_own() {
        let node_ip = IpAddr::from([198, 51, 100, 1]);
        assert!(is_own(node_ip, node_ip) && is_own([127, 0, 0, 9].into(), node_ip));
        assert!(!is_own([203, 0, 113, 77].into(), node_ip));
    }
}
