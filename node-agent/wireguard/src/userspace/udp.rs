//! The UDP socket of a device. It sends and receives many datagrams of one flow in one system call.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd as _;

use nix::errno::Errno;
use nix::libc::{in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt::{Ipv6RecvPacketInfo, UdpGroSegment},
};
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};

/// Of each direction: several milliseconds at full speed.
const BUFFER_BYTES: usize = 4 << 20;
/// The kernel's limits for one call.
const SEGMENTS_MAX: usize = 64;
const BYTES_MAX: usize = 65_000;

pub(super) struct Socket {
    socket: UdpSocket,
    /// It is an IPv6 socket that also carries IPv4.
    is_dual: bool,
}

/// Where a peer is.
#[derive(Clone, Copy)]
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    /// The address of this machine that it has sent to, mapped if it is IPv4. Its NAT accepts responses from no other.
    local: Option<Ipv6Addr>,
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Self { address, local: None }
    }
}

/// Datagrams that lie one after another in a buffer.
pub(super) struct Received {
    pub(super) from: Endpoint,
    pub(super) bytes: usize,
    /// The length of each but the last, which may be shorter. Never zero.
    pub(super) segment: usize,
}

impl Socket {
    pub(super) fn bind(port: u16) -> io::Result<Self> {
        let open = |family| rustix::net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, None);
        let (socket, any) = match open(AddressFamily::INET6) {
            Ok(socket) => {
                sockopt::set_ipv6_v6only(&socket, false)?;
                setsockopt(&socket, Ipv6RecvPacketInfo, &true)?;
                (socket, IpAddr::from(Ipv6Addr::UNSPECIFIED))
            }
            Err(_) => (open(AddressFamily::INET)?, IpAddr::from(Ipv4Addr::UNSPECIFIED)),
        };
        // As the kernel's WireGuard, let routers fragment: their errors would never reach the pod.
        sockopt::set_ip_mtu_discover(&socket, sockopt::Ipv4PathMtuDiscovery::DONT)?;
        // It works without these, more slowly.
        sockopt::set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES).ok();
        sockopt::set_socket_send_buffer_size_force(&socket, BUFFER_BYTES).ok();
        setsockopt(&socket, UdpGroSegment, &true).ok();
        rustix::net::bind(&socket, &SocketAddr::new(any, port))?;
        Ok(Self { socket: socket.into(), is_dual: any.is_ipv6() })
    }

    /// Sends datagrams that lie one after another, all `segment` bytes long but the last. What cannot be sent is lost, as on a link.
    pub(super) fn send(&self, datagrams: &[u8], segment: usize, to: Endpoint) {
        let source =
            to.local.map(|local| in6_pktinfo { ipi6_addr: in6_addr { s6_addr: local.octets() }, ipi6_ifindex: 0 });
        let to = match to.address {
            SocketAddr::V4(to) if self.is_dual => SocketAddr::new(to.ip().to_ipv6_mapped().into(), to.port()),
            other => other,
        };
        let Ok(size @ 1..) = u16::try_from(segment) else { return };
        let address = SockaddrStorage::from(to);
        let segmented = std::iter::once(ControlMessage::UdpGsoSegments(&size));
        let control: Vec<_> = segmented.chain(source.as_ref().map(ControlMessage::Ipv6PacketInfo)).collect();
        let send = |bytes: &[u8], control: &[ControlMessage<'_>]| {
            sendmsg(self.socket.as_raw_fd(), &[IoSlice::new(bytes)], control, MsgFlags::MSG_DONTWAIT, Some(&address))
        };
        for some in datagrams.chunks(segment * (BYTES_MAX / segment).clamp(1, SEGMENTS_MAX)) {
            // A route with a smaller MTU, or a link without checksum offload, refuses to segment.
            if some.len() <= segment || send(some, &control).is_err() {
                for datagram in some.chunks(segment) {
                    // The machine may have lost the source address.
                    send(datagram, &control[1..]).or_else(|_| send(datagram, &[])).ok();
                }
            }
        }
    }

    /// `None` if nothing has come and it was not to `wait`.
    pub(super) fn receive(&self, buffer: &mut [u8], wait: bool) -> io::Result<Option<Received>> {
        let flags = if wait { MsgFlags::empty() } else { MsgFlags::MSG_DONTWAIT };
        let (mut space, mut parts) = (nix::cmsg_space!(i32, in6_pktinfo), [IoSliceMut::new(buffer)]);
        let message = match recvmsg::<SockaddrStorage>(self.socket.as_raw_fd(), &mut parts, Some(&mut space), flags) {
            Err(Errno::EAGAIN | Errno::EINTR) => return Ok(None),
            result => result?,
        };
        let (mut segment, mut local) = (None, None);
        for control in message.cmsgs().into_iter().flatten() {
            match control {
                ControlMessageOwned::UdpGroSegments(size) => segment = usize::try_from(size).ok(),
                ControlMessageOwned::Ipv6PacketInfo(info) => local = Some(info.ipi6_addr.s6_addr.into()),
                _ => {}
            }
        }
        let from = message.address.and_then(|from| match (from.as_sockaddr_in(), from.as_sockaddr_in6()) {
            (Some(v4), _) => Some(SocketAddr::new(v4.ip().into(), v4.port())),
            (_, Some(v6)) => Some(SocketAddr::new(v6.ip().to_canonical(), v6.port())),
            _ => None,
        });
        let from = from.map(|address| Endpoint { address, local });
        Ok(from.map(|from| Received { from, bytes: message.bytes, segment: segment.unwrap_or(message.bytes).max(1) }))
    }
}
