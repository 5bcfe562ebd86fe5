//! What a master adds to its response when the probe is a node's: where it sees the node, and whether it needs a [`crate::tunnel`].

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;

use tokio::sync::watch;

use super::{Health, Master, Masters, Table};

/// The address at which a master observes this node, with the master's own. A master without tunnels reports none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObservedAddress {
    /// The address that the probe came from.
    pub seen: IpAddr,
    /// The master's own address. The node may have reached it at another.
    pub master: SocketAddr,
    /// The master's `--external-address`.
    pub external: Option<IpAddr>,
    /// A call to the node is waiting, because the master cannot connect to it.
    pub wants_tunnel: bool,
}

impl ObservedAddress {
    /// The header of the response that holds its text.
    pub const HEADER: &str = "kontiki-sighting";
    /// The header of a probe that says that the node would open a tunnel.
    pub const OFFER: &str = "kontiki-tunnel";

    /// Words of later releases are skipped.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let (seen, master) = (words.next()?.parse().ok()?, words.next()?.parse().ok()?);
        let external = words.clone().find_map(|word| word.strip_prefix("external=")?.parse().ok());
        Some(Self { seen, master, external, wants_tunnel: words.any(|word| word == "tunnel") })
    }
}

impl fmt::Display for ObservedAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}", self.seen, self.master, if self.wants_tunnel { " tunnel" } else { "" })?;
        self.external.map_or(Ok(()), |external| write!(f, " external={external}"))
    }
}

impl Masters {
    /// The observed address of each master that responds, by the address at which it is reached. Of several addresses of one master, only
    /// one counts: its own, unless that is dead.
    pub fn observed_addresses(&self) -> BTreeMap<SocketAddr, ObservedAddress> {
        self.shared.table.lock().observed_addresses()
    }

    /// Changes whenever [`Self::list`] or [`Self::observed_addresses`] may have.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.shared.changed.subscribe()
    }

    /// Tells the masters, with every probe from now on, that this node opens a tunnel to whoever wants one.
    pub fn offer_tunnels(&self) {
        self.shared.offers_tunnels.store(true, Ordering::Relaxed);
    }

    pub(super) fn record_observed(&self, address: SocketAddr, observed: Option<ObservedAddress>) {
        let is_new = self.shared.table.lock().masters.get_mut(&address).is_some_and(|it| it.record_observed(observed));
        if is_new {
            self.bump();
        }
    }
}

impl Table {
    fn observed_addresses(&self) -> BTreeMap<SocketAddr, ObservedAddress> {
        let mut found = BTreeMap::<SocketAddr, ObservedAddress>::new();
        for (address, master) in &self.masters {
            let Some(observed) = master.observed.filter(|_| master.health != Health::Dead) else { continue };
            let is_only_way = self.masters.get(&observed.master).is_none_or(|own| own.health == Health::Dead)
                && found.values().all(|other| other.master != observed.master);
            if *address == observed.master || is_only_way {
                found.insert(*address, observed);
            }
        }
        found
    }
}

impl Master {
    /// True if it differs from the last.
    fn record_observed(&mut self, observed: Option<ObservedAddress>) -> bool {
        let previous = std::mem::replace(&mut self.observed, observed);
        // The connections from the previous address are dead, and nothing may come to say so.
        if previous.zip(observed).is_some_and(|(previous, now)| previous.seen != now.seen) {
            self.cut();
        }
        previous != observed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observed(text: &str) -> Option<ObservedAddress> {
        Some(ObservedAddress::parse(text).unwrap())
    }

    #[test]
    fn an_observed_address_is_read_back() {
        for text in [
            "203.0.113.7 10.0.0.1:6443",
            "2001:db8::7 [fd00::1]:6443 tunnel",
            "203.0.113.7 10.0.0.1:6443 tunnel external=203.0.113.1",
        ] {
            assert_eq!(ObservedAddress::parse(text).unwrap().to_string(), text);
        }
        assert!(ObservedAddress::parse("203.0.113.7 10.0.0.1:6443 later tunnel").unwrap().wants_tunnel);
        assert!(["", "203.0.113.7", "node 10.0.0.1:6443"].iter().all(|text| ObservedAddress::parse(text).is_none()));
    }

    #[test]
    fn a_new_address_of_the_node_cuts_its_connections() {
        let mut master = Master::new();
        let life = master.life.clone();
        assert!(master.record_observed(observed("203.0.113.7 10.0.0.1:6443")));
        assert!(!master.record_observed(observed("203.0.113.7 10.0.0.1:6443")));
        assert!(master.record_observed(observed("203.0.113.7 10.0.0.1:6443 tunnel")) && !life.is_cancelled());
        assert!(master.record_observed(observed("203.0.113.8 10.0.0.1:6443")) && life.is_cancelled());
    }

    #[test]
    fn a_master_counts_once_and_at_its_own_address_unless_that_is_dead() {
        let [own, external, balancer] = [1, 2, 3].map(|host: u8| SocketAddr::from(([10, 0, 0, host], 6443)));
        for (health, expected) in [(Health::Ready, own), (Health::Suspect, own), (Health::Dead, external)] {
            let mut table = Table::default();
            for (address, health) in [(own, health), (external, Health::Ready), (balancer, Health::Ready)] {
                let observed = observed("203.0.113.7 10.0.0.1:6443");
                table.masters.insert(address, Master { health, observed, ..Master::new() });
            }
            assert_eq!(table.observed_addresses().into_keys().collect::<Vec<_>>(), [expected], "{health:?}");
        }
    }
}
