//! NodePorts: rejects nodes where a host port is already in use.

use std::collections::BTreeSet;

use crate::plugin::{Change, Cycle, Filter, Reason, Target};
use crate::rejection::Rejection;
use crate::snapshot::HostPort;

/// See the module's documentation.
pub struct NodePorts;

impl Filter for NodePorts {
    fn name(&self) -> &'static str {
        "NodePorts"
    }

    fn filter(&self, cycle: &Cycle<'_>, target: Target<'_>) -> Vec<Reason> {
        let wanted = &cycle.pod.placed.facts.host_ports;
        if wanted.is_empty() {
            return Vec::new();
        }
        let wanted = wanted.iter().map(|it| (it.port, &*it.protocol, &*it.address)).collect();
        let mut taken = target.info.pods.values().flat_map(|pod| &pod.facts.host_ports);
        if taken.any(|taken| clash(&wanted, taken)) {
            return vec![Rejection::HostPort.into()];
        }
        Vec::new()
    }

    fn wakes_on(&self, change: Change) -> bool {
        matches!(change, Change::NodeAdded | Change::PodGone)
    }
}

/// One on all addresses clashes with one on any.
fn clash(wanted: &BTreeSet<(u16, &str, &str)>, taken: &HostPort) -> bool {
    let (port, protocol) = (taken.port, &*taken.protocol);
    let first = wanted.range((port, protocol, "")..).next().filter(|first| (first.0, first.1) == (port, protocol));
    first.is_some_and(|(.., address)| address.is_empty() || taken.address.is_empty())
        || wanted.contains(&(port, protocol, &*taken.address))
}
