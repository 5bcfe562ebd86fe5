//! The sockets in the probe namespace. Whatever cannot be sent counts as lost.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4, UdpSocket};

use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, ipproto};

use super::message::{Message, Token};
use crate::network::cidr::Cidr;
use crate::network::targets::Target;
use crate::network::{NetworkError, PodNetwork, netns, vxlan};
use crate::tasks::blocking;

/// It is open only in the probe namespace, which is reached like a pod.
const PORT: u16 = 33436;
/// So many replies are read in one tick.
const REPLIES_MAX: usize = 512;
const ECHO_REQUEST: u8 = 8;
const ECHO_REQUEST_V6: u8 = 128;

pub(super) struct Sockets {
    /// That of the namespace.
    pub(super) address: IpAddr,
    /// A ping socket, which is used as a UDP socket is. The kernel adds the checksum, and passes on only the replies to it.
    echoes: UdpSocket,
    messages: tokio::net::UdpSocket,
    /// The node's own address, from which other nodes accept VXLAN.
    node: IpAddr,
}

impl Sockets {
    pub(super) async fn open(network: &PodNetwork, own: Cidr) -> Result<Self, NetworkError> {
        let address = own.nth(1).ok_or_else(|| io::Error::other(format!("the pod CIDR {own} is too small")))?;
        let namespace = network.probe_namespace(own).await?;
        let identifier = u16::from_be_bytes(node_agent_wireguard::config::random()?);
        let open = move || {
            let (family, protocol) = match address {
                IpAddr::V4(_) => (AddressFamily::INET, ipproto::ICMP),
                IpAddr::V6(_) => (AddressFamily::INET6, ipproto::ICMPV6),
            };
            let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
            let echoes = rustix::net::socket_with(family, SocketType::DGRAM, flags, Some(protocol))?;
            rustix::net::bind(&echoes, &SocketAddr::new(address, identifier))?;
            let messages = UdpSocket::bind((address, PORT))?;
            messages.set_nonblocking(true)?;
            Ok((echoes.into(), messages))
        };
        let (echoes, messages) = blocking(move || netns::within(&netns::path(&namespace), open)).await?;
        let node = network.node_addresses().into_iter().find(IpAddr::is_ipv4).unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        Ok(Self { address, echoes, messages: tokio::net::UdpSocket::from_std(messages)?, node })
    }

    /// The IP packet has at least `size` bytes.
    pub(super) fn echo(&self, to: IpAddr, token: &Token, size: u32) {
        let (kind, ip_header) = if to.is_ipv4() { (ECHO_REQUEST, 20) } else { (ECHO_REQUEST_V6, 40) };
        let mut request = [[kind, 0, 0, 0, 0, 0, 0, 0].as_slice(), token].concat();
        request.resize(request.len().max(size.saturating_sub(ip_header) as usize), 0);
        self.echoes.send_to(&request, (to, 0)).ok();
    }

    /// Those that have come since the last call, without their padding.
    pub(super) fn replies(&self) -> impl Iterator<Item = (IpAddr, Token)> {
        let next = || {
            let mut reply = [0; 32];
            let (_, from) = self.echoes.recv_from(&mut reply).ok()?;
            Some((from.ip(), *reply.last_chunk()?))
        };
        std::iter::from_fn(next).take(REPLIES_MAX)
    }

    pub(super) fn send(&self, to: IpAddr, message: &Message) {
        rustix::net::sendto(&self.messages, &message.write(), SendFlags::empty(), &SocketAddr::new(to, PORT)).ok();
    }

    /// Sends it in VXLAN, whatever the route to the node's pods is.
    pub(super) fn send_through_tunnel(&self, to: &Target, message: &Message) {
        let (IpAddr::V4(source), IpAddr::V4(destination), Some((end, node))) = (self.address, to.address, to.tunnel)
        else {
            return;
        };
        let [source, destination] = [source, destination].map(|address| SocketAddrV4::new(address, PORT));
        let packet = vxlan::encapsulate(end, source, destination, &message.write());
        // Behind 1:1 NAT, the node's address is on none of its links.
        let socket = UdpSocket::bind((self.node, 0)).or_else(|_| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)));
        socket.and_then(|socket| socket.send_to(&packet, (node, vxlan::PORT))).ok();
    }

    /// `None` for a datagram that is no message. Cancel safe.
    pub(super) async fn receive(&self) -> io::Result<Option<(IpAddr, Message)>> {
        let mut datagram = [0; 1280];
        let (length, from) = self.messages.recv_from(&mut datagram).await?;
        Ok(Message::read(&datagram[..length]).map(|message| (from.ip(), message)))
    }
}
