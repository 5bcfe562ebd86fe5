//! Compares a cluster's address ranges with the networks of a machine, and chooses free ones for a new cluster.

use anyhow::{Result, bail};
use apimachinery::cidr::Cidr;
use kontiki_host::networks::{Kind, Network};
use serde::{Deserialize, Serialize};

use crate::identity::Settings;

/// The blocks whose /16s replace a default that is taken. They avoid the first pools of Docker, Podman and the large clouds.
const SPARE_BLOCKS: [&str; 3] = ["10.208.0.0/14", "172.24.0.0/14", "100.72.0.0/14"];
const SPARE_PREFIX: u8 = 16;
/// VPNs and clouds route these as a whole, which says little about the addresses that are in use.
const PRIVATE_BLOCKS: [&str; 5] = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fd00::/8"];

/// A cluster's address ranges, each written as the value of its flag.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ranges {
    /// The value of `--cluster-cidr`.
    pub pods: String,
    /// The value of `--service-cidr`.
    pub services: String,
}

/// How much an overlap matters, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The machine would lose addresses that it uses.
    Harmful,
    /// The network is a whole private block, so the shared addresses may be unused.
    Broad,
    /// The network is that of a CNI plugin, of this cluster or of an earlier one.
    Plugin,
}

/// A range of the cluster that shares addresses with a network of this machine.
#[derive(Debug, thiserror::Error)]
#[error("{flag} {range} overlaps this machine's {network}")]
pub struct Overlap {
    flag: &'static str,
    range: Cidr,
    network: Network,
    /// How much it matters.
    pub severity: Severity,
}

impl Overlap {
    /// What the user can do once the cluster has its ranges.
    pub fn fix(&self) -> &'static str {
        match self.severity {
            Severity::Harmful => {
                "a cluster's ranges cannot change, so remove or renumber that network, or create a cluster with other ranges"
            }
            Severity::Broad => "make sure that no machine there has an address in the cluster's range",
            Severity::Plugin => "if an earlier cluster has left it, remove it with `ip link delete` or a reboot",
        }
    }
}

impl Ranges {
    /// Those of an existing cluster.
    pub fn of(settings: &Settings) -> Self {
        Self { pods: settings.cluster_cidr.clone(), services: settings.service_cidr.clone() }
    }

    /// The worst overlap of each range.
    pub fn overlaps(&self, networks: &[Network]) -> Vec<Overlap> {
        let pods = parse(&self.pods).map(|range| ("--cluster-cidr", range));
        let services = parse(&self.services).map(|range| ("--service-cidr", range));
        pods.chain(services).filter_map(|(flag, range)| worst_overlap(flag, range, networks)).collect()
    }

    /// Fails for a harmful overlap, for ranges that the user can still choose.
    pub fn check_new(&self, networks: &[Network]) -> Result<()> {
        match self.harmful_overlap(networks) {
            Some(overlap) => bail!("{overlap}: give {} a range that your networks do not use", overlap.flag),
            None => Ok(()),
        }
    }

    pub(crate) fn harmful_overlap(&self, networks: &[Network]) -> Option<Overlap> {
        self.overlaps(networks).into_iter().find(|overlap| overlap.severity == Severity::Harmful)
    }
}

/// The default, unless a spare range fits this machine better. It also avoids the cluster's `other` ranges.
pub fn free_range(default: &str, other: &str, networks: &[Network]) -> String {
    let spares = SPARE_BLOCKS.into_iter().flat_map(parse).flat_map(|block| block.subnets(SPARE_PREFIX));
    let candidates = parse(default).chain(spares).filter(|range| !parse(other).any(|other| other.overlaps(*range)));
    // A plugin's manifest often names the default range, so its leftovers are no reason to move.
    let harm = |range: &Cidr| match worst_overlap("", *range, networks).map(|overlap| overlap.severity) {
        None | Some(Severity::Plugin) => 0,
        Some(Severity::Broad) => 1,
        Some(Severity::Harmful) => 2,
    };
    candidates.min_by_key(harm).map_or_else(|| default.to_owned(), |range| range.to_string())
}

/// The ranges in a flag's value. [`crate::ranges::check`] reports those that are not valid.
fn parse(list: &str) -> impl Iterator<Item = Cidr> {
    list.split(',').filter_map(|range| range.trim().parse().ok())
}

fn worst_overlap(flag: &'static str, range: Cidr, networks: &[Network]) -> Option<Overlap> {
    let shared = networks.iter().filter(|network| network.range.overlaps(range));
    // Some plugins route the other nodes' parts of the range over the machine's own link.
    let has_plugin = shared.clone().any(Network::is_of_plugin);
    let overlaps = shared.map(|network| {
        let is_to_node = has_plugin && network.kind == Kind::Routed && range.strictly_contains(network.range);
        let severity = if network.is_of_plugin() || is_to_node {
            Severity::Plugin
        } else if PRIVATE_BLOCKS.into_iter().flat_map(parse).any(|block| block == network.range) {
            Severity::Broad
        } else {
            Severity::Harmful
        };
        Overlap { flag, range, network: network.clone(), severity }
    });
    overlaps.min_by_key(|overlap| (overlap.severity, overlap.network.range.prefix()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PODS: &str = "10.244.0.0/16";

    fn networks(all: &[(&str, Kind, &str)]) -> Vec<Network> {
        let network = |(range, kind, link): &(&str, Kind, &str)| Network {
            range: range.parse().unwrap(),
            kind: *kind,
            link: (*link).to_owned(),
        };
        all.iter().map(network).collect()
    }

    #[test]
    fn an_overlap_is_as_severe_as_its_worst_network() {
        let lan = ("10.244.0.0/24", Kind::Attached, "eth0");
        let block = ("10.0.0.0/8", Kind::Routed, "tun0");
        let bridge = ("10.244.0.0/24", Kind::Attached, "cni0");
        let part = ("10.244.1.0/24", Kind::Routed, "eth0");
        let name_server = ("10.244.0.53/32", Kind::NameServer, "");
        for (all, severity, choice) in [
            (&[("10.245.0.0/16", Kind::Attached, "eth0")][..], None, PODS),
            (&[lan], Some(Severity::Harmful), "10.208.0.0/16"),
            (&[part], Some(Severity::Harmful), "10.208.0.0/16"),
            (&[("10.192.0.0/10", Kind::Routed, "tun0")], Some(Severity::Harmful), "172.24.0.0/16"),
            (&[block], Some(Severity::Broad), "172.24.0.0/16"),
            (&[block, name_server], Some(Severity::Harmful), "172.24.0.0/16"),
            (&[bridge, part], Some(Severity::Plugin), PODS),
            (&[bridge, lan], Some(Severity::Harmful), "10.208.0.0/16"),
            (&[bridge, (PODS, Kind::Routed, "tun0")], Some(Severity::Harmful), "10.208.0.0/16"),
        ] {
            let networks = networks(all);
            let ranges = Ranges { pods: PODS.into(), services: "192.0.2.0/24".into() };
            assert_eq!(ranges.overlaps(&networks).first().map(|overlap| overlap.severity), severity, "{all:?}");
            assert_eq!(ranges.check_new(&networks).is_err(), severity == Some(Severity::Harmful), "{all:?}");
            assert_eq!(free_range(PODS, &ranges.services, &networks), choice, "{all:?}");
        }
    }

    #[test]
    fn the_default_stays_where_no_spare_range_is_better() {
        let all = PRIVATE_BLOCKS.map(|block| (block, Kind::Routed, "tun0"));
        assert_eq!(free_range(PODS, "", &networks(&all)), PODS);
    }

    #[test]
    fn a_spare_range_avoids_the_clusters_other_range() {
        let networks = networks(&[(PODS, Kind::Attached, "eth0")]);
        assert_eq!(free_range(PODS, "10.208.0.0/15,fd00::/112", &networks), "10.210.0.0/16");
        assert_eq!(free_range("10.96.0.0/16", "10.96.0.0/11", &[]), "10.208.0.0/16");
    }

    #[test]
    fn a_refusal_names_the_flag_and_the_widest_network() {
        let networks = networks(&[("fd43::1/128", Kind::Router, "eth0"), ("fd43::/64", Kind::Attached, "eth0")]);
        let ranges = Ranges { pods: PODS.into(), services: "10.96.0.0/16, fd43::/112".into() };
        let refusal = ranges.check_new(&networks).unwrap_err().to_string();
        assert!(refusal.starts_with("--service-cidr fd43::/112 overlaps this machine's network fd43::/64 on eth0: "));
    }
}
