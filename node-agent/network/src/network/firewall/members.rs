//! The sets of the pod network's table that have an element for each node. No rule names another node, so a join changes only these.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::Ranges;
use crate::network::cidr::Cidr;
use crate::network::netfilter::nf_tables::Batch;
use crate::network::netfilter::{Family, octets};

/// The addresses of all nodes.
pub(super) const NODES: &str = "nodes";
/// The addresses of [`Ranges::routed_nodes`].
pub(super) const ROUTED_NODES: &str = "routed-nodes";

/// The name of the set with the first address of each pod CIDR that has this prefix length. Unlike a set of ranges, it can gain
/// or lose a node without a change to the elements of its neighbours.
pub(super) fn pod_cidrs(prefix: u8) -> String {
    format!("pod-cidrs-{prefix}")
}

/// The prefix lengths that have a set of [`pod_cidrs`].
pub(super) fn prefixes(ranges: &Ranges, family: Family) -> BTreeSet<u8> {
    let mut prefixes = BTreeSet::new();
    prefixes.extend(ranges.direct.iter().filter(|cidr| is_pod_cidr(ranges, family, cidr)).map(Cidr::prefix));
    prefixes
}

fn is_pod_cidr(ranges: &Ranges, family: Family, cidr: &Cidr) -> bool {
    cidr.family() == family && !ranges.routed.contains(cidr)
}

/// Fills the sets of a new table. Later changes build on what they hold, so a check has to find any other key, as in an old copy of the table.
pub(super) fn fill(batch: &mut Batch, family: Family, ranges: &Ranges) {
    let empty = Ranges::default();
    change(batch, family, &empty, ranges);
    for (set, keys) in difference(family, ranges, &empty) {
        batch.expect_exactly(set, BTreeSet::from_iter(keys));
    }
}

/// Adds to `batch` what brings the sets from one state to the other.
pub(super) fn change(batch: &mut Batch, family: Family, before: &Ranges, after: &Ranges) {
    for (set, keys) in difference(family, before, after) {
        batch.delete_elements(&set, &keys);
    }
    for (set, keys) in difference(family, after, before) {
        batch.add_keys(&set, &keys);
    }
}

/// The keys that `these` has and `those` lacks, by the name of their set.
fn difference(family: Family, these: &Ranges, those: &Ranges) -> BTreeMap<String, Vec<Vec<u8>>> {
    let mut keys = BTreeMap::<String, Vec<_>>::new();
    let mut add = |set: String, address: IpAddr| {
        if Family::of(address) == family {
            keys.entry(set).or_default().push(octets(address));
        }
    };

    for node in these.nodes.difference(&those.nodes) {
        add(NODES.to_owned(), IpAddr::V4(*node));
    }
    for node in these.routed_nodes.difference(&those.routed_nodes) {
        add(ROUTED_NODES.to_owned(), *node);
    }
    for cidr in these.direct.difference(&those.direct).filter(|cidr| is_pod_cidr(these, family, cidr)) {
        add(pod_cidrs(cidr.prefix()), cidr.network());
    }
    keys
}
