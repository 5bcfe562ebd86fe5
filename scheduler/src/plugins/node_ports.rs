//! NodePorts: rejects nodes where a host port is already in use.

use std::collections::BTreeSet;

use crate::plugin::Refusal;
use crate::rejection::Rejection;
use crate::snapshot::{HostPort, NodeInfo};

/// Refuses a node on which another pod holds one of the wanted ports.
pub(crate) fn filter(wanted: &[HostPort], node: &NodeInfo) -> Option<Refusal> {
    if wanted.is_empty() {
        return None;
    }

    let wanted = wanted.iter().map(|it| (it.port, &*it.protocol, &*it.address)).collect();
    let mut taken = node.pods.values().flat_map(|pod| &pod.facts.host_ports);
    taken.any(|taken| clash(&wanted, taken)).then(|| Refusal::resolvable(Rejection::HostPort))
}

/// One on all addresses clashes with one on any.
fn clash(wanted: &BTreeSet<(u16, &str, &str)>, taken: &HostPort) -> bool {
    let (port, protocol) = (taken.port, &*taken.protocol);
    let first = wanted.range((port, protocol, "")..).next().filter(|first| (first.0, first.1) == (port, protocol));
    first.is_some_and(|(.., address)| address.is_empty() || taken.address.is_empty())
        || wanted.contains(&(port, protocol, &*taken.address))
}
