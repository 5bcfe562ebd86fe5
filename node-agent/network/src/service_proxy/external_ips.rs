//! Finds the external IPs that would take traffic from a machine or a pod.
//!
//! Only a machine knows which ports its programs listen on, so no other translates its address.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use apimachinery::cidr::Cidr;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};

use super::frontends::{Frontend, Protocol};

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
        match probe(frontend) {
            Ok(()) => false,
            Err(Errno::ADDRINUSE) => true,
            Err(_) => self.machines.contains(&frontend.address),
        }
    }
}

/// Succeeds if the address is this machine's and no socket has the port.
fn probe(&Frontend { address, protocol, port }: &Frontend) -> Result<(), Errno> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let is_tcp = protocol == Protocol::TCP;
    let kind = if is_tcp { SocketType::STREAM } else { SocketType::DGRAM };
    let socket = socket_with(family, kind, SocketFlags::CLOEXEC, None)?;
    // With it, only a listening TCP socket is in the way.
    sockopt::set_socket_reuseaddr(&socket, is_tcp)?;
    // An SCTP socket would load a kernel module, so only the address is tried.
    bind(&socket, &SocketAddr::new(address, if is_tcp || protocol == Protocol::UDP { port } else { 0 }))
}
