//! The faults of `--faults zones`, which hit all hosts of one zone at once.

use std::time::Duration;

use anyhow::{Result, ensure};
use apimachinery::view::{UnstructuredList, View as _, core::v1::Node};
use kontiki_access::{cluster::Cluster, objects};
use serde_json::Value;

use super::{Action, Fault, Lost, Target, fault};

/// The name that selects [`ALL`].
pub(crate) const GROUP: &str = "zones";
/// What `zone-delay` adds to a round trip in a random run.
pub(crate) const DELAY: Duration = Duration::from_millis(40);

/// The cut and the power cut end before a node is NotReady, like those of one worker.
#[rustfmt::skip]
pub(crate) const ALL: &[Fault] = &[
    fault("zone-cut", "cut a zone from the other zones and the clients; its hosts still reach each other", Target::Zone, Action::Filter(Lost::BeyondVictims), 3000).unseating(),
    fault("zone-delay", "delay the packets between a zone and the other zones and the clients", Target::Zone, Action::Delay, 10_000),
    fault("zone-power-off", "cut the power of all hosts of a zone at once, and boot them", Target::Zone, Action::PowerOff, 2500).unseating(),
];

/// The fault that does to a zone what this one does to a host.
pub(super) fn counterpart(of_host: &Fault) -> Option<&'static Fault> {
    ALL.iter().find(|fault| fault.name.strip_prefix("zone-") == Some(of_host.name))
}

/// The hosts of a zone that a user has named.
pub(crate) fn hosts(cluster: &Cluster, zone: &str) -> Result<Vec<String>> {
    let known = Vec::from_iter(cluster.zones());
    ensure!(!known.is_empty(), "this cluster has no zones: start one with `kontiki up --zones a,b,c`");
    ensure!(known.contains(&zone), "there is no zone {zone:?}: name one of {}", known.join(", "));
    Ok(cluster.hosts_in(zone))
}

/// What a cluster lacks for a run that expects writes to go on without any one zone.
pub(crate) fn lacks(cluster: &Cluster) -> Option<String> {
    let reason =
        if cluster.zones().is_empty() { "this cluster has no zones" } else { "here one zone holds the quorum" };
    let needed = format!("masters in three zones (`kontiki up --zones a,b,c`), and {reason}");
    (!cluster.may_lose_any_zone()).then_some(needed)
}

/// The addresses of the clients and of all hosts but these, and the ranges of those hosts' pods.
pub(crate) async fn addresses_beyond(cluster: &Cluster, kube: &kube::Client, hosts: &[String]) -> Result<Vec<String>> {
    let others = Vec::from_iter(cluster.hosts.iter().filter(|host| !hosts.contains(&host.name)));
    let mut addresses = Vec::new();
    for address in others.iter().map(|host| host.address).chain([cluster.gateway()]) {
        addresses.push(address.to_string());
        addresses.extend(cluster.is_dual_stack().then(|| cluster.ipv6(address)));
    }

    let nodes: Value = objects::get(kube, "/api/v1/nodes?resourceVersion=0").await?;
    for node in UnstructuredList::of(&nodes).items().iter().filter_map(|node| node.as_json()).map(Node::of) {
        if others.iter().any(|host| host.name == node.metadata().name()) {
            addresses.extend(node.spec().pod_cidrs().iter().map(str::to_owned));
        }
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::faults::{filter::Filter, parse, step::Step, victims::victims};

    fn cluster(zones: &[&str]) -> Cluster {
        let mut cluster = Cluster::plan("/tmp/a".into(), 7, 40_000, 3, 1, false);
        cluster.deal_zones(&Vec::from_iter(zones.iter().map(|zone| (*zone).to_owned())));
        cluster
    }

    #[test]
    fn a_zone_is_a_victim_of_its_own_faults_only() {
        let step = |fault: &str, victim: &str| Step::new(parse(fault).unwrap(), Some(victim.into()), None);
        let zoned = cluster(&["a", "b"]);
        for name in ["cut", "delay", "power-off"] {
            assert_eq!(step(name, "zone/a").fault.name, format!("zone-{name}"));
        }
        step("cut", "zone/a").check(Some(&zoned)).unwrap();

        for (step, cluster, fix) in [
            (step("cut", "zone/c"), &zoned, "name one of a, b"),
            (step("cut", "zone/a"), &cluster(&[]), "--zones a,b,c"),
            (step("kill", "zone/a"), &zoned, "use zone-cut"),
            (step("zone-cut", "m1"), &zoned, "like zone/a"),
        ] {
            let refusal = format!("{:#}", step.check(Some(cluster)).unwrap_err());
            assert!(refusal.contains(fix), "{refusal}");
        }
    }

    #[test]
    fn a_cut_takes_a_whole_zone_and_spares_the_links_within_it() {
        let cluster = cluster(&["a", "b", "c"]);
        let hosts = victims(&cluster, Target::Zone, None, 3, &BTreeSet::new()).unwrap();
        let filter = Filter::of(&cluster, Action::Filter(Lost::BeyondVictims), &hosts, 0, &[]).unwrap();
        let links = Vec::from_iter(filter.links.iter().map(|(one, other)| format!("{}-{}", one.name(), other.name())));
        assert_eq!(links, ["m1-m2", "m1-m3", "m1-the clients", "w1-m2", "w1-m3", "w1-the clients"]);
    }
}
