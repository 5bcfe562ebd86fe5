//! Finds the ports that programs on the node listen on, so that a Service does not take their traffic.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};

const TCP: u8 = 6;
const UDP: u8 = 17;
const PROTOCOLS: [(&str, u8); 3] = [("TCP", TCP), ("UDP", UDP), ("SCTP", 132)];

/// An IP protocol number and a port.
pub(super) type Port = (u8, u16);

pub(super) fn parse((protocol, port): (&str, i32)) -> Option<Port> {
    let (_, number) = PROTOCOLS.into_iter().find(|(name, _)| *name == protocol)?;
    Some((number, u16::try_from(port).ok()?))
}

/// As in `80/TCP`.
pub(super) fn text((protocol, port): Port) -> String {
    let name = PROTOCOLS.into_iter().find(|(_, number)| *number == protocol).map_or("", |(name, _)| name);
    format!("{port}/{name}")
}

/// The TCP and UDP ports among `ports` that are in use at any of `addresses`.
pub(super) fn busy(addresses: &[IpAddr], ports: &BTreeSet<Port>) -> BTreeSet<Port> {
    let is_busy = |port: &Port| addresses.iter().any(|address| try_bind(*address, *port) == Err(Errno::ADDRINUSE));
    ports.iter().copied().filter(is_busy).collect()
}

fn try_bind(address: IpAddr, (protocol, port): Port) -> Result<(), Errno> {
    let kind = match protocol {
        TCP => SocketType::STREAM,
        UDP => SocketType::DGRAM,
        _ => return Ok(()),
    };
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = socket_with(family, kind, SocketFlags::CLOEXEC, None)?;
    // For TCP, only a listener counts then, and a server that starts at this moment can still bind.
    sockopt::set_socket_reuseaddr(&socket, protocol == TCP)?;
    bind(&socket, &SocketAddr::new(address, port))
}
