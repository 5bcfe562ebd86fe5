//! Finds the external IPs that would take traffic from a machine or a pod.
//!
//! Only a machine knows which ports its programs listen on, so no other translates its address.

use std::collections::BTreeSet;
use std::net::IpAddr;

use apimachinery::cidr::Cidr;
use rustix::io::Errno;

use super::frontends::Frontend;
use crate::protocol::try_bind;

/// What external IPs leave alone, beside the sockets of this machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Protected {
    /// The addresses of the cluster's machines, this one possibly among them.
    pub(super) machines: BTreeSet<IpAddr>,
    /// Pod CIDRs, and the API's virtual address.
    pub(super) ranges: Vec<Cidr>,
}

impl Protected {
    pub(super) fn bars(&self, frontend: &Frontend) -> bool {
        if self.ranges.iter().any(|range| range.contains(frontend.address)) {
            return true;
        }
        match try_bind(frontend.address, frontend.protocol.0, frontend.port) {
            Ok(()) => false,
            Err(Errno::ADDRINUSE) => true,
            Err(_) => self.machines.contains(&frontend.address),
        }
    }
}
