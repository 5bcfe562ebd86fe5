//! ICMP echoes inside the tunnels. The other node's kernel responds, so they need no agent there.

use std::collections::HashSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsFd as _, OwnedFd};

use linux::announce::checksum;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, ipproto, sockopt};

use super::layout::INNER;
use crate::network::probe::split_ipv4;

const REQUEST: u8 = 8;
const REPLY: u8 = 0;
/// Room for a packet to and from each of several thousand nodes.
const BUFFER_BYTES: usize = 8 << 20;
/// So many packets are read at a time.
const PACKETS_MAX: usize = 1 << 16;

pub(super) struct Echo {
    socket: OwnedFd,
    /// Random, so that nobody outside the tunnels can forge a reply.
    token: [u8; 12],
}

impl Echo {
    pub(super) fn open() -> io::Result<Self> {
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = rustix::net::socket_with(AddressFamily::INET, SocketType::RAW, flags, Some(ipproto::ICMP))?;
        sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES).ok();
        sockopt::set_socket_send_buffer_size_force(&socket, BUFFER_BYTES).ok();
        // Classic BPF: keeps the start of a packet if the first byte of its source is that of the inner addresses.
        let filter = [(0x30, 0, 0, 12), (0x15, 0, 1, INNER.0.octets()[0].into()), (0x06, 0, 0, 128), (0x06, 0, 0, 0)];
        sys::packet::attach_filter(socket.as_fd(), &filter)?;
        Ok(Self { socket, token: node_agent_wireguard::config::random()? })
    }

    /// One that cannot be sent counts as lost.
    pub(super) fn send(&self, to: Ipv4Addr) {
        let mut request = [[REQUEST, 0, 0, 0].as_slice(), &self.token].concat();
        let sum = checksum(&request);
        request[2..4].copy_from_slice(&sum.to_be_bytes());
        rustix::net::sendto(&self.socket, &request, SendFlags::empty(), &SocketAddrV4::new(to, 0)).ok();
    }

    /// Who has replied since the last call.
    pub(super) fn replies(&self) -> HashSet<Ipv4Addr> {
        let (mut sources, mut packet) = (HashSet::new(), [0; 128]);
        for _ in 0..PACKETS_MAX {
            let Ok((length, _)) = rustix::net::recv(&self.socket, &mut packet[..], RecvFlags::empty()) else { break };
            if let Some((source, _, [REPLY, _, _, _, token @ ..])) = split_ipv4(&packet[..length])
                && *token == self.token
            {
                sources.insert(source);
            }
        }
        sources
    }
}
