//! The zones of a local cluster, and the voters that its masters settle on because of them.

use std::collections::BTreeSet;

use store::{voters_across, voters_among};

use super::{Cluster, FORMAT_ZONES, Host};

impl Cluster {
    /// Deals the masters to these zones in turn, and likewise the other hosts. Without zones, nothing changes.
    pub fn deal_zones(&mut self, zones: &[String]) {
        if zones.is_empty() {
            return;
        }
        self.dual_stack = self.is_dual_stack();
        self.format = FORMAT_ZONES;

        for alike in self.hosts.chunk_by_mut(|one, next| one.master == next.master) {
            for (host, zone) in alike.iter_mut().zip(zones.iter().cycle()) {
                host.zone = Some(zone.clone());
            }
        }
    }

    /// The zones that have a host.
    pub fn zones(&self) -> BTreeSet<&str> {
        self.hosts.iter().filter_map(|host| host.zone.as_deref()).collect()
    }

    /// The names of the hosts in a zone.
    pub fn hosts_in(&self, zone: &str) -> Vec<String> {
        let in_zone = self.hosts.iter().filter(|host| host.zone.as_deref() == Some(zone));
        in_zone.map(|host| host.name.clone()).collect()
    }

    /// How many masters vote when all are healthy.
    pub fn voters(&self) -> usize {
        spread_voters(self.masters()).unwrap_or_else(|| voters_among(self.masters().count()))
    }

    /// Whether the masters are in enough zones to keep a quorum without any one of them.
    pub fn may_lose_any_zone(&self) -> bool {
        spread_voters(self.masters()).is_some()
    }

    /// Whether the voters with these names are spread over the zones, as far as the masters allow it.
    pub fn is_spread(&self, voters: &[&str]) -> bool {
        let hosts = self.masters().filter(|host| voters.contains(&host.name.as_str()));
        !self.may_lose_any_zone() || spread_voters(hosts) == Some(voters.len())
    }
}

/// How many of these masters the planner lets vote so that any one zone may fail, if it can.
fn spread_voters<'a>(masters: impl Iterator<Item = &'a Host>) -> Option<usize> {
    let zones = Vec::from_iter(masters.filter_map(|host| host.zone.as_deref()));
    voters_across(&zones)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn names(zones: &str) -> Vec<String> {
        zones.split_terminator(',').map(str::to_owned).collect()
    }

    fn cluster(masters: u8, zones: &str) -> Cluster {
        let mut cluster = Cluster::plan("/tmp/a".into(), 7, 40_000, masters, 2, false);
        cluster.deal_zones(&names(zones));
        cluster
    }

    #[test]
    fn masters_and_workers_are_each_dealt_from_the_first_zone_on() {
        let cluster = cluster(5, "a,b,c");
        assert_eq!(["a", "b", "c"].map(|zone| cluster.hosts_in(zone).join(" ")), ["m1 m4 w1", "m2 m5 w2", "m3"]);
    }

    #[test]
    fn fewer_masters_vote_where_only_that_lets_any_zone_fail() {
        for (masters, zones, voters, may_lose_any) in [
            (5, "", 5, false),
            (1, "a", 1, false),
            (2, "a,b", 2, false),
            (3, "a,b,c", 3, true),
            (4, "a,b,c", 3, true),
            (5, "a,b", 5, false),
            (5, "a,b,c", 5, true),
            (5, "a,a,a,b,c", 3, true),
            (7, "a,b,c", 5, true),
        ] {
            let cluster = cluster(masters, zones);
            assert_eq!((cluster.voters(), cluster.may_lose_any_zone()), (voters, may_lose_any), "{masters}: {zones}");
        }
    }

    #[test]
    fn voters_are_spread_unless_a_zone_has_their_majority_needlessly() {
        let lopsided = cluster(5, "a,a,a,b,c");
        assert!(lopsided.is_spread(&["m2", "m4", "m5"]));
        assert!(!lopsided.is_spread(&["m1", "m2", "m4"]));
        assert!(!lopsided.is_spread(&["m1", "m2", "m3", "m4", "m5"]));
        assert!(["", "a,b"].iter().all(|zones| cluster(3, zones).is_spread(&["m1", "m2", "m3"])));
    }

    #[test]
    fn only_zones_need_format_36_which_may_be_dual_stack() {
        assert_eq!(cluster(3, "").format, 1);

        let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/fixtures/format-36");
        let stored = Cluster::load(&fixture).unwrap().unwrap();
        assert!(stored.is_dual_stack());

        let mut made = Cluster::plan(stored.dir.clone(), 7, 40_000, 2, 1, false);
        made.tag.clone_from(&stored.tag);
        made.make_dual_stack();
        made.deal_zones(&names("a,b"));
        assert_eq!(serde_json::to_value(made).unwrap(), serde_json::to_value(stored).unwrap());
    }
}
