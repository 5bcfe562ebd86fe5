//! The transport protocols that the API names, by their numbers in the IP header.

use std::net::{IpAddr, SocketAddr};

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};

pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
const PROTOCOLS: [(&str, u8); 3] = [("TCP", TCP), ("UDP", UDP), ("SCTP", 132)];

/// The number for the `protocol` field of a port, which is TCP if left out.
pub(crate) fn protocol_number(name: Option<&str>) -> Option<u8> {
    PROTOCOLS.into_iter().find(|(known, _)| *known == name.unwrap_or("TCP")).map(|(_, number)| number)
}

/// The name in the API, or nothing for another protocol.
pub(crate) fn protocol_name(number: u8) -> &'static str {
    PROTOCOLS.into_iter().find(|(_, known)| *known == number).map_or("", |(name, _)| name)
}

/// Binds a socket and closes it again, to learn whether the address is this machine's and the port is free.
///
/// For SCTP only the address is tried, since an SCTP socket would load the kernel's module.
pub(crate) fn try_bind(address: IpAddr, protocol: u8, port: u16) -> Result<(), Errno> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let kind = if protocol == TCP { SocketType::STREAM } else { SocketType::DGRAM };
    let port = if matches!(protocol, TCP | UDP) { port } else { 0 };

    let socket = socket_with(family, kind, SocketFlags::CLOEXEC, None)?;
    // For TCP, only a listener counts then, and a server that starts at this moment can still bind.
    sockopt::set_socket_reuseaddr(&socket, protocol == TCP)?;
    bind(&socket, &SocketAddr::new(address, port))
}
