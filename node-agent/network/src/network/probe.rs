//! Tests the pod network from where a pod stands. Other nodes get these probes only when somebody asks for a diagnosis.
//!
//! The agent holds two network namespaces without processes, connected like pods, at the two addresses of the pod CIDR that no pod
//! gets: the second and the last. A probe is a UDP datagram from the first namespace to a closed port in the second namespace of
//! some node, whose kernel responds with an ICMP error. So it passes the routes and packet filters that pod traffic passes, and
//! nothing has to listen. A node without these namespaces (its agent is stopped) responds "host
//! unreachable" itself, which shows the path to that node at least.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use netlink_packet_route::link::LinkAttribute;
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout, timeout_at};

use super::cidr::Cidr;
use super::netns::path;
use super::routes::Table;
use super::{NetworkError, PodNetwork, ipv4, netns, sysctl, veth};
use crate::tasks::blocking;

/// What the names of the two links derive from, in place of pod UIDs.
pub(super) const LINKS: [&str; 2] = ["probe source", "probe target"];
/// The default bridge of the CNI plugin `bridge`, which flannel uses too.
const CNI_BRIDGE: &str = "cni0";
/// The destination ports of small probes and of those that fill the MTU, from traceroute's range.
const SMALL: u16 = 33434;
const LARGE: u16 = 33435;
/// The IPv4 and UDP headers.
const HEADERS: usize = 28;
const TRIES: usize = 3;
const TRY: Duration = Duration::from_secs(1);
/// So many targets are probed at once, and their responses read before the next ones are.
const BURST: usize = 16;
const BURST_PAUSE: Duration = Duration::from_millis(5);
/// A node sends "host unreachable" to one address about every other second, and each probe in between delays the next one. So
/// such a response is good for this long, and the node is not probed meanwhile.
const RATIONED: Duration = Duration::from_secs(4);
/// The ICMP type "destination unreachable", and its codes.
const UNREACHABLE: u8 = 3;
const HOST_UNREACHABLE: u8 = 1;
const PORT_UNREACHABLE: u8 = 3;

/// What the probes of one pod CIDR showed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Lost,
    /// Small packets arrive, but none of the size of the MTU.
    SmallOnly,
    Reached,
}

/// The two namespaces. They end with the agent, and their links with them.
#[derive(Debug)]
pub(super) struct Prober {
    cidr: Cidr,
    namespaces: [File; 2],
    /// The pod CIDRs whose nodes responded themselves, and when.
    rationed: Mutex<BTreeMap<Cidr, Instant>>,
}

/// The address that is probed in a pod CIDR, if it is an IPv4 range with room for pods.
pub(super) fn target(cidr: &Cidr) -> Option<Ipv4Addr> {
    cidr.nth(cidr.size() - 1).and_then(ipv4).filter(|_| cidr.size() >= 4)
}

impl Prober {
    /// Creates the namespaces for `cidr` unless `slot` has them, and connects those that have no route.
    pub(super) async fn prepare<'a>(
        slot: &'a mut Option<Self>,
        network: &PodNetwork,
        cidr: Cidr,
    ) -> Result<&'a Self, NetworkError> {
        let links = LINKS.map(|link| veth::link_name(&network.prefix, link));
        let prober = match slot.take().filter(|prober| prober.cidr == cidr) {
            Some(prober) => prober,
            None => {
                for link in &links {
                    veth::disconnect(&network.host, link).await?;
                }
                // Every node probes this one: the kernel must not ration its responses.
                let create = || netns::unnamed(|| sysctl::ensure("icmp_ratemask", "0"));
                let namespaces = blocking(move || Ok([create()?, create()?])).await?;
                Self { cidr, namespaces, rationed: Mutex::default() }
            }
        };
        let prober = slot.insert(prober);
        let table = Table::read(&network.host).await?;
        free_second_addresses(network, &table, cidr).await?;
        let addresses = [cidr.nth(1), target(&cidr).map(IpAddr::V4)];
        for ((link, namespace), address) in links.iter().zip(&prober.namespaces).zip(addresses) {
            if !table.leads_to(address.as_slice()) {
                veth::reconnect(&network.host, link, &path(namespace), address.as_slice(), network.mtu, network.source)
                    .await?;
            }
        }
        Ok(prober)
    }

    /// The first namespace.
    pub(super) fn source(&self) -> io::Result<File> {
        self.namespaces[0].try_clone()
    }

    /// Probes pod CIDRs, each given with the address of its node and the MTU of the way there.
    pub(super) async fn reach(&self, nodes: &BTreeMap<Cidr, (IpAddr, u32)>) -> io::Result<BTreeMap<Cidr, Outcome>> {
        let (sender, receiver) =
            (self.open(SockType::Datagram, None).await?, self.open(SockType::Raw, Some(SockProtocol::Icmp)).await?);
        let mut pending: BTreeMap<Ipv4Addr, Cidr> =
            nodes.keys().filter_map(|cidr| Some((target(cidr)?, *cidr))).collect();
        let mut outcomes: BTreeMap<Cidr, Outcome> = pending.values().map(|cidr| (*cidr, Outcome::Lost)).collect();
        self.rationed.lock().retain(|_, at| at.elapsed() < RATIONED);
        pending.retain(|_, cidr| {
            let is_known = self.rationed.lock().contains_key(cidr);
            if is_known {
                outcomes.insert(*cidr, Outcome::Reached);
            }
            !is_known
        });
        let large: BTreeMap<Ipv4Addr, usize> = nodes
            .iter()
            .filter_map(|(cidr, (_, mtu))| Some((target(cidr)?, usize::try_from(*mtu).ok()?.saturating_sub(HEADERS))))
            .collect();
        let mut packet = [0; 128];
        for _ in 0..TRIES {
            let targets: Vec<Ipv4Addr> = pending.keys().copied().collect();
            for burst in targets.chunks(BURST) {
                for target in burst {
                    sender.send_to(&[0], (*target, SMALL)).await?;
                    sender.send_to(&vec![0; large[target]], (*target, LARGE)).await?;
                }
                let deadline = Instant::now() + if burst.last() == targets.last() { TRY } else { BURST_PAUSE };
                while !pending.is_empty() && Instant::now() < deadline {
                    let Ok(length) = timeout_at(deadline, receiver.recv(&mut packet)).await else { break };
                    let Some(error) = IcmpError::read(&packet[..length?]) else { continue };
                    let Some(cidr) = pending.get(&error.target).copied() else { continue };
                    let Some(outcome) = nodes.get(&cidr).and_then(|(node, _)| error.shows(&cidr, *node)) else {
                        continue;
                    };
                    outcomes.insert(cidr, outcome);
                    if error.code == HOST_UNREACHABLE {
                        self.rationed.lock().insert(cidr, Instant::now());
                    }
                    if outcome == Outcome::Reached {
                        pending.remove(&error.target);
                    }
                }
            }
        }
        Ok(outcomes)
    }

    /// Asks `server` for the address of `name`. Returns the response's code, or `None` if there was no response.
    pub(super) async fn resolve(&self, server: Ipv4Addr, name: &str) -> io::Result<Option<ResponseCode>> {
        let mut query = Message::new(1, MessageType::Query, OpCode::Query);
        query.add_query(Query::query(Name::from_ascii(name).map_err(io::Error::other)?, RecordType::A));
        let query = query.to_vec().map_err(io::Error::other)?;
        let mut response = [0; 512];
        for _ in 0..TRIES {
            // A new port each time: conntrack would send a repeated query where the first one went.
            let socket = self.open(SockType::Datagram, None).await?;
            socket.send_to(&query, (server, crate::services::DNS_PORT)).await?;
            if let Ok(length) = timeout(TRY, socket.recv(&mut response)).await
                && let Ok(response) = Message::from_vec(&response[..length?])
            {
                return Ok(Some(response.metadata.response_code));
            }
        }
        Ok(None)
    }

    /// A socket in the first namespace. A raw socket is read as a UDP socket is.
    async fn open(&self, kind: SockType, protocol: Option<SockProtocol>) -> io::Result<UdpSocket> {
        let namespace = self.source()?;
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let open =
            move || netns::within(&path(&namespace), move || Ok(socket(AddressFamily::Inet, kind, flags, protocol)?));
        let socket = blocking(open).await?;
        UdpSocket::from_std(socket.into())
    }
}

/// Another pod network leaves its bridge behind, with the second address of a pod CIDR. The host then takes the probes from and to
/// that range for its own. The bridge is deleted once nothing is connected to it.
async fn free_second_addresses(network: &PodNetwork, table: &Table, own: Cidr) -> Result<(), NetworkError> {
    let holder = |cidr: &Cidr| cidr.nth(1).and_then(|address| Some((address, table.link_with(address)?)));
    let of_peer = || network.peer_cidrs.borrow().iter().find_map(|(cidr, _)| holder(cidr));
    let Some((address, index)) = holder(&own).or_else(of_peer) else { return Ok(()) };
    let links = network.host.list(|handle| handle.link().dump().execute()).await?;
    let Some(link) = links.iter().find(|link| link.header.index == index) else { return Ok(()) };
    let name =
        link.attributes.iter().find_map(|it| if let LinkAttribute::IfName(name) = it { Some(name) } else { None });
    let Some(name) = name else { return Ok(()) };
    if name == CNI_BRIDGE && !links.iter().any(|link| link.attributes.contains(&LinkAttribute::Controller(index))) {
        tracing::info!(%address, "deleting the unused bridge {CNI_BRIDGE}, which has an address of the pod network");
        return veth::disconnect(&network.host, CNI_BRIDGE).await;
    }
    if !own.contains(address) {
        return Ok(());
    }
    let fix = format!("if another pod network has left it behind, run `ip link delete {name}`");
    Err(io::Error::other(format!("the link {name} has the address {address}, which the probes need: {fix}")).into())
}

/// A "destination unreachable" message about a probe.
#[derive(Debug, PartialEq, Eq)]
struct IcmpError {
    from: Ipv4Addr,
    code: u8,
    target: Ipv4Addr,
    port: u16,
}

impl IcmpError {
    /// Reads an IPv4 packet. After its own 8 bytes, the message quotes the headers of the probe.
    fn read(packet: &[u8]) -> Option<Self> {
        let (from, _, message) = split_ipv4(packet)?;
        let [UNREACHABLE, code] = *message.first_chunk::<2>()? else { return None };
        let (_, target, udp) = split_ipv4(message.get(8..)?)?;
        Some(Self { from, code, target, port: u16::from_be_bytes(*udp.get(2..)?.first_chunk()?) })
    }

    /// An error from a router or a firewall on the way shows nothing.
    fn shows(&self, cidr: &Cidr, node: IpAddr) -> Option<Outcome> {
        let is_from_node = self.from == node || self.from == cidr.network();
        match (self.code, self.port) {
            (PORT_UNREACHABLE, SMALL) if self.from == self.target => Some(Outcome::SmallOnly),
            (PORT_UNREACHABLE, LARGE) if self.from == self.target => Some(Outcome::Reached),
            // A node sends few of these, so one for a small probe has to do.
            (HOST_UNREACHABLE, SMALL | LARGE) if is_from_node => Some(Outcome::Reached),
            _ => None,
        }
    }
}

/// The source, the destination and the payload.
pub(super) fn split_ipv4(packet: &[u8]) -> Option<(Ipv4Addr, Ipv4Addr, &[u8])> {
    let address = |at: usize| Some(Ipv4Addr::from(*packet.get(at..)?.first_chunk::<4>()?));
    let header = usize::from(packet.first()? & 0xf) * 4;
    Some((address(12)?, address(16)?, packet.get(header..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_target_and_its_node_show_a_path() {
        let (cidr, node): (Cidr, IpAddr) = ("10.244.2.0/24".parse().unwrap(), "192.168.2.2".parse().unwrap());
        let header = |from: [u8; 4], to: [u8; 4]| [[0x45, 0, 0, 0], [0; 4], [0; 4], from, to].concat();
        for (from, code, port, outcome) in [
            ([10, 244, 2, 255], PORT_UNREACHABLE, LARGE, Some(Outcome::Reached)),
            ([10, 244, 2, 255], PORT_UNREACHABLE, SMALL, Some(Outcome::SmallOnly)),
            ([192, 168, 2, 2], HOST_UNREACHABLE, SMALL, Some(Outcome::Reached)),
            ([192, 168, 2, 2], PORT_UNREACHABLE, LARGE, None),
            ([192, 168, 2, 2], 13, LARGE, None),
            ([192, 168, 1, 1], HOST_UNREACHABLE, SMALL, None),
        ] {
            let (source, [high, low]) = ([10, 244, 1, 1], port.to_be_bytes());
            let message = vec![UNREACHABLE, code, 0, 0, 0, 0, 0, 0];
            let packet =
                [header(from, source), message, header(source, [10, 244, 2, 255]), vec![0, 0, high, low]].concat();
            assert_eq!(IcmpError::read(&packet).unwrap().shows(&cidr, node), outcome, "{from:?} {code}");
            assert!((0..packet.len()).all(|length| IcmpError::read(&packet[..length]).is_none()));
        }
    }
}
