//! Another machine on the link between the test cluster's nodes: it sees their packets, and sends some with a pod's address.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr, UdpSocket},
    path::Path,
};

use chaos_tests::{cluster::TIMEOUT, command::succeed};
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, setsockopt, socket, sockopt};
use testing::{eventually_blocking, reachability::inside};

use crate::traffic::{HERE, MARKER, Pod, TEST_PORT, shell};

const UDP: u8 = 17;
const IPV4: [u8; 2] = [0x08, 0x00];
const IPV6: [u8; 2] = [0x86, 0xdd];
const VXLAN_PORT: u16 = 8472;
/// With Kontiki's network identifier.
const VXLAN_HEADER: [u8; 8] = [0x08, 0, 0, 0, 0, 0x4b, 0x54, 0];
const CAPTURE_BYTES: usize = 256 << 20;
/// So much of a frame is read: all headers, also with VXLAN, and the start of the payload, where the marker is.
const FRAME_BYTES: usize = 256;
const LAST: &str = "the end of the capture";
const GENUINE: &str = "genuine";

/// All frames on the link. They wait in the socket's buffer until the capture ends.
pub(super) struct Capture(UdpSocket);

/// The frames that show pod traffic.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Clear {
    pub(super) with_marker: usize,
    pub(super) with_pod_address: usize,
    /// The headers of the first, in hexadecimal.
    first: Option<String>,
}

impl Capture {
    /// `fabric` is the network namespace of the bridge.
    pub(super) fn start(fabric: &Path) -> Self {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let opened = inside(fabric, || Ok(socket(AddressFamily::Packet, SockType::Raw, flags, SockProtocol::EthAll)?));
        let opened = opened.expect("a packet socket");
        setsockopt(&opened, sockopt::RcvBufForce, &CAPTURE_BYTES).expect("a larger buffer");
        Self(opened.into())
    }

    /// It ends with a datagram to `host`, which is missing if the buffer has overflowed.
    pub(super) fn end(self, host: IpAddr, pods: &[Pod]) -> Clear {
        UdpSocket::bind("0.0.0.0:0").and_then(|own| own.send_to(LAST.as_bytes(), (host, 9))).expect("it is sent");
        let addresses: Vec<Vec<u8>> = pods.iter().flat_map(|pod| &pod.addresses).copied().map(octets).collect();
        let (mut clear, mut buffer) = (Clear::default(), [0; FRAME_BYTES]);
        loop {
            let receive = || self.0.recv(&mut buffer).map_err(|error| format!("the capture is incomplete: {error}"));
            let length = eventually_blocking(TIMEOUT, receive);
            let frame = &buffer[..length];
            if frame.ends_with(LAST.as_bytes()) {
                return clear;
            }
            let has_marker = String::from_utf8_lossy(frame).contains(MARKER);
            let has_address = ends(frame).any(|end| addresses.iter().any(|address| address.as_slice() == end));
            clear.with_marker += usize::from(has_marker);
            clear.with_pod_address += usize::from(has_address);
            if clear.first.is_none() && (has_marker || has_address) {
                clear.first = Some(format!("{:02x?}", &frame[..length.min(74)]));
            }
        }
    }
}

/// The source and the destination of an Ethernet frame's IP packet.
fn ends(frame: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (start, size) = match frame.get(12..14) {
        Some(kind) if kind == IPV4 => (26, 4),
        Some(kind) if kind == IPV6 => (22, 16),
        _ => (frame.len(), 1),
    };
    frame.get(start..start + 2 * size).unwrap_or_default().chunks(size)
}

/// A node's addresses, and its VXLAN device's.
pub(super) struct Node {
    pub(super) addresses: Vec<IpAddr>,
    pub(super) mac: Vec<u8>,
}

/// Clear packets of one IP family for a pod, which claim to be another pod's. Each one's payload is its name.
pub(super) struct Forgeries {
    sender: UdpSocket,
    receiver: UdpSocket,
    packets: Vec<(IpAddr, Vec<u8>)>,
}

impl Forgeries {
    pub(super) const NAMES: [&str; 3] = ["plain", "through a Service", "VXLAN"];

    /// `service` leads to the second pod. The first two kinds need routes, which it adds to the test's own namespace.
    pub(super) fn prepare([from, to]: &[Pod; 2], nodes: &[Node; 2], service: IpAddr, family: usize) -> Self {
        let (source, pod) = (from.at(family, TEST_PORT), to.at(family, TEST_PORT));
        for target in [pod.ip(), service] {
            succeed(&mut shell(HERE, &format!("ip route add {target} via {}", nodes[1].addresses[family])));
        }
        let [plain, translated, tunnelled] = Self::NAMES.map(str::as_bytes);
        let kind = if pod.is_ipv4() { IPV4 } else { IPV6 };
        let inner = udp(source, pod, tunnelled);
        let frame = [VXLAN_HEADER.as_slice(), &nodes[1].mac, &nodes[0].mac, &kind, &inner].concat();
        let [near, far] = nodes.each_ref().map(|node| SocketAddr::new(node.addresses[0], VXLAN_PORT));
        let packets = vec![
            (pod.ip(), udp(source, pod, plain)),
            (service, udp(source, SocketAddr::new(service, TEST_PORT), translated)),
            (far.ip(), udp(near, far, &frame)),
        ];
        Self { sender: from.socket(family, TEST_PORT), receiver: to.socket(family, TEST_PORT), packets }
    }

    /// Sends them between two genuine datagrams with the same ports, so that they belong to a tracked connection. Returns
    /// the names of those that arrived. The kernel forwards a packet while it is sent, so none comes after the second one.
    pub(super) fn delivered(&self) -> BTreeSet<String> {
        self.until_genuine("before");
        for (to, packet) in &self.packets {
            let family = if to.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
            let raw = socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Raw).expect("a raw socket");
            UdpSocket::from(raw).send_to(packet, (*to, 0)).expect("it is sent");
        }
        self.until_genuine("after")
    }

    fn until_genuine(&self, which: &str) -> BTreeSet<String> {
        let (genuine, mut others) = (format!("{GENUINE} {which}"), BTreeSet::new());
        let to = self.receiver.local_addr().expect("an address");
        eventually_blocking(TIMEOUT, || {
            self.sender.send_to(genuine.as_bytes(), to).expect("it is sent");
            let mut buffer = [0; 64];
            while let Ok(length) = self.receiver.recv(&mut buffer) {
                let payload = String::from_utf8_lossy(&buffer[..length]).into_owned();
                if payload == genuine {
                    return Ok(());
                }
                others.insert(payload);
            }
            Err(format!("no genuine datagram reaches {to}"))
        });
        others.retain(|payload| !payload.starts_with(GENUINE));
        others
    }
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// An IP packet with a UDP datagram.
fn udp(from: SocketAddr, to: SocketAddr, payload: &[u8]) -> Vec<u8> {
    let size = |headers: usize| u16::try_from(headers + payload.len()).expect("a short payload").to_be_bytes();
    let addresses = [octets(from.ip()), octets(to.ip())].concat();
    let head = [from.port().to_be_bytes(), to.port().to_be_bytes(), size(8)].concat();
    let sum = checksum(&[addresses.as_slice(), &[0, UDP], &size(8), &head, payload].concat());
    let ip = if to.is_ipv4() {
        let start = [[0x45_u8, 0].as_slice(), &size(28), &[0, 0, 0, 0, 64, UDP]].concat();
        [start.as_slice(), &checksum(&[start.as_slice(), &addresses].concat())].concat()
    } else {
        [[0x60_u8, 0, 0, 0].as_slice(), &size(8), &[UDP, 64]].concat()
    };
    [ip.as_slice(), &addresses, &head, &sum, payload].concat()
}

/// The Internet checksum of RFC 1071. It is never zero, which UDP reserves.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let word = |pair: &[u8]| u32::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]));
    let sum: u32 = bytes.chunks(2).map(word).sum();
    (!u16::try_from(sum % 0xffff).expect("16 bits")).to_be_bytes()
}
