//! Moves packets between the TUN device and the UDP socket, each through the boringtun session of its peer.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use apimachinery::cidr::Cidr;
use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use boringtun::x25519;
use kontiki_api::node_network::PublicKey;
use parking_lot::{Mutex, RwLock};
use tun_rs::{GROTable, IDEAL_BATCH_SIZE, SyncDevice, VIRTIO_NET_HDR_LEN, VirtioNetHdr};

use super::udp::{Endpoint, Socket};
use crate::config::{self, Change, KEEPALIVE, PeerState, PrivateKey, State};

/// The longest packet with its headers, and room for those that the protocol adds.
const PACKET_BYTES_MAX: usize = (64 << 10) + 256;
/// Enough for a handshake or a keepalive.
const MESSAGE_BYTES_MAX: usize = 256;
/// Beyond so many checks of handshakes a second, two for each, the sender has to prove its address first.
const HANDSHAKE_CHECKS_MAX: u64 = 1000;
/// The first bytes of two messages. Anybody can make the device send the second.
const HANDSHAKE_RESPONSE: u8 = 2;
const COOKIE_REPLY: u8 = 3;
/// The TUN device gets what has come in when no more is waiting, or at so many packets.
const BATCH: usize = 64;
/// A session's number is its peer's in the upper 24 bits.
const INDEX_SHIFT: u32 = 8;
/// `VIRTIO_NET_HDR_F_NEEDS_CSUM`: the kernel has left the packet's checksum to the device.
const NEEDS_CHECKSUM: u8 = 1;
/// Where a UDP header has its checksum.
const UDP_CHECKSUM_OFFSET: u16 = 6;

pub(super) struct Engine {
    tun: Arc<SyncDevice>,
    socket: Socket,
    port: u16,
    secret: x25519::StaticSecret,
    public: x25519::PublicKey,
    limiter: Arc<RateLimiter>,
    peers: RwLock<Peers>,
}

#[derive(Default)]
struct Peers {
    by_key: HashMap<PublicKey, u32>,
    by_index: HashMap<u32, Peer>,
    /// By the first address.
    routes: BTreeMap<IpAddr, (Cidr, u32)>,
}

struct Peer {
    key: PublicKey,
    allowed: Vec<Cidr>,
    session: Mutex<Session>,
}

struct Session {
    tunnel: Tunn,
    endpoint: Option<Endpoint>,
}

impl Peers {
    fn towards(&self, address: IpAddr) -> Option<&Peer> {
        let (_, (range, index)) = self.routes.range(..=address).next_back()?;
        self.by_index.get(index).filter(|_| range.contains(address))
    }
}

impl Engine {
    pub(super) fn open(tun: Arc<SyncDevice>, key: &PrivateKey, port: u16) -> io::Result<Self> {
        let secret = x25519::StaticSecret::from(key.0);
        let public = x25519::PublicKey::from(&secret);
        let limiter = Arc::new(RateLimiter::new(&public, HANDSHAKE_CHECKS_MAX));
        Ok(Self { tun, socket: Socket::bind(port)?, port, secret, public, limiter, peers: RwLock::default() })
    }

    pub(super) fn state(&self) -> State {
        let state = |peer: &Peer| {
            let session = peer.session.lock();
            let (handshake, _, received, ..) = session.tunnel.stats();
            PeerState {
                key: peer.key,
                endpoint: session.endpoint.map(|endpoint| endpoint.address),
                allowed: peer.allowed.iter().map(|range| (range.address(), range.prefix())).collect(),
                has_session: handshake.is_some(),
                received: u64::try_from(received).unwrap_or(u64::MAX),
            }
        };
        let peers = self.peers.read().by_index.values().map(state).collect();
        State { key: Some(PublicKey(self.public.to_bytes())), port: self.port, peers }
    }

    pub(super) fn apply(&self, change: Change) -> io::Result<()> {
        if change.private_key.0 != self.secret.to_bytes() || change.port != self.port {
            return Err(io::Error::other("the device has another key or port: start another process"));
        }
        let peers = &mut *self.peers.write();
        for index in change.remove.iter().filter_map(|key| peers.by_key.remove(key)) {
            peers.by_index.remove(&index);
        }
        let result = change.peers.iter().try_for_each(|peer| self.put(peers, peer));
        let ranges = peers.by_index.iter().flat_map(|(index, peer)| peer.allowed.iter().map(|range| (*range, *index)));
        peers.routes = ranges.map(|(range, index)| (range.address(), (range, index))).collect();
        result
    }

    fn put(&self, peers: &mut Peers, wanted: &config::Peer) -> io::Result<()> {
        let index = match peers.by_key.get(&wanted.key) {
            Some(index) => *index,
            None => loop {
                let index = u32::from_ne_bytes(config::random()?) >> INDEX_SHIFT;
                if !peers.by_index.contains_key(&index) {
                    break index;
                }
            },
        };
        peers.by_key.insert(wanted.key, index);
        let peer = peers.by_index.entry(index).or_insert_with(|| {
            let (keepalive, limiter) = (wanted.keep_alive.then_some(KEEPALIVE), Some(self.limiter.clone()));
            let tunnel = Tunn::new(self.secret.clone(), wanted.key.0.into(), None, keepalive, index, limiter);
            Peer { key: wanted.key, allowed: Vec::new(), session: Mutex::new(Session { tunnel, endpoint: None }) }
        });
        let ranges = wanted.allowed.iter().filter_map(|(address, prefix)| Cidr::new(*address, *prefix));
        peer.allowed = ranges.map(Cidr::network).collect();
        let session = peer.session.get_mut();
        session.endpoint = wanted.endpoint.map(Endpoint::from).or(session.endpoint);
        if wanted.keep_alive {
            self.send(session.tunnel.encapsulate(&[], &mut [0; MESSAGE_BYTES_MAX]), session.endpoint);
        }
        Ok(())
    }

    /// Sends what the protocol wants sent, and returns whether there was something.
    fn send(&self, result: TunnResult<'_>, to: Option<Endpoint>) -> bool {
        let TunnResult::WriteToNetwork(datagram) = result else { return false };
        if let Some(to) = to {
            self.socket.send(datagram, datagram.len(), to);
        }
        true
    }

    pub(super) fn run_timers(&self) {
        self.limiter.reset_count();
        for peer in self.peers.read().by_index.values() {
            let session = &mut *peer.session.lock();
            let mut message = [0; MESSAGE_BYTES_MAX];
            // After 90 s without a response boringtun waits for traffic. A node behind NAT gets none until it has sent.
            let result = match session.tunnel.is_expired() && session.tunnel.persistent_keepalive().is_some() {
                true => session.tunnel.format_handshake_initiation(&mut message, true),
                false => session.tunnel.update_timers(&mut message),
            };
            self.send(result, session.endpoint);
        }
    }

    /// From the TUN device to the network. One read brings one packet, or the segments of one large packet.
    pub(super) fn encrypt(&self) -> io::Result<Infallible> {
        let mut whole = vec![0; PACKET_BYTES_MAX];
        let mut packets: Vec<Vec<u8>> = (0..IDEAL_BATCH_SIZE).map(|_| vec![0; PACKET_BYTES_MAX]).collect();
        let (mut lengths, mut out) = ([0; IDEAL_BATCH_SIZE], vec![0; 3 * PACKET_BYTES_MAX]);
        loop {
            let count = match self.tun.recv_multiple(&mut whole, &mut packets, &mut lengths, 0) {
                Ok(count) => count,
                Err(error) if error.raw_os_error().is_none() || error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            encode_zero_checksum(&VirtioNetHdr::decode(&whole[..VIRTIO_NET_HDR_LEN])?, &mut packets[0][..lengths[0]]);
            let peers = self.peers.read();
            let Some(peer) = Tunn::dst_address(&packets[0][..lengths[0]]).and_then(|to| peers.towards(to)) else {
                continue;
            };
            let mut session = peer.session.lock();
            let (mut filled, mut segment) = (0, 0);
            for (packet, length) in packets.iter().zip(lengths).take(count) {
                // Without a session the packet is queued, and the first one yields a handshake instead.
                if let TunnResult::WriteToNetwork(datagram) =
                    session.tunnel.encapsulate(&packet[..length], &mut out[filled..])
                {
                    segment = segment.max(datagram.len());
                    filled += datagram.len();
                }
            }
            let endpoint = session.endpoint;
            drop(session);
            if let Some(endpoint) = endpoint {
                self.socket.send(&out[..filled], segment, endpoint);
            }
        }
    }

    /// From the network to the TUN device, which gets the segments of one flow as one large packet.
    pub(super) fn decrypt(&self) -> io::Result<Infallible> {
        let (mut datagrams, mut scratch) = (vec![0; PACKET_BYTES_MAX], vec![0; PACKET_BYTES_MAX]);
        let (mut packets, mut flows) = (Vec::<Vec<u8>>::new(), GROTable::default());
        loop {
            let mut count = 0;
            while count < BATCH
                && let Some(received) = self.socket.receive(&mut datagrams, count == 0)?
            {
                let peers = self.peers.read();
                for datagram in datagrams[..received.bytes].chunks(received.segment) {
                    let Some(packet) = self.take(&peers, datagram, received.from, &mut scratch) else { continue };
                    if count == packets.len() {
                        packets.push(Vec::with_capacity(PACKET_BYTES_MAX));
                    }
                    packets[count].clear();
                    packets[count].resize(VIRTIO_NET_HDR_LEN, 0);
                    packets[count].extend_from_slice(&scratch[..packet]);
                    count += 1;
                }
            }
            // A device that is down refuses them. One that is gone ends the other thread.
            self.tun.send_multiple(&mut flows, &mut packets[..count], VIRTIO_NET_HDR_LEN).ok();
        }
    }

    /// Handles one datagram. Returns the length of the packet at the start of `scratch`, if it held one that its peer may send.
    fn take(&self, peers: &Peers, datagram: &[u8], from: Endpoint, scratch: &mut [u8]) -> Option<usize> {
        let (index, is_data) = match self.limiter.verify_packet(Some(from.address.ip()), datagram, scratch) {
            Ok(Packet::HandshakeInit(first)) => {
                let sender = parse_handshake_anon(&self.secret, &self.public, &first).ok()?.peer_static_public;
                (*peers.by_key.get(&PublicKey(sender))?, false)
            }
            Ok(Packet::HandshakeResponse(response)) => (response.receiver_idx >> INDEX_SHIFT, false),
            Ok(Packet::PacketCookieReply(cookie)) => (cookie.receiver_idx >> INDEX_SHIFT, false),
            Ok(Packet::PacketData(data)) => (data.receiver_idx >> INDEX_SHIFT, true),
            Err(refusal) => {
                self.send(refusal, Some(from));
                return None;
            }
        };
        let peer = peers.by_index.get(&index)?;
        let mut session = peer.session.lock();
        let (length, source) = match session.tunnel.decapsulate(Some(from.address.ip()), datagram, scratch) {
            TunnResult::WriteToTunnelV4(packet, source) => (packet.len(), Some(IpAddr::V4(source))),
            TunnResult::WriteToTunnelV6(packet, source) => (packet.len(), Some(IpAddr::V6(source))),
            TunnResult::WriteToNetwork(response) => {
                self.socket.send(response, response.len(), from);
                match response[0] {
                    COOKIE_REPLY => return None,
                    // What is queued has to wait until the peer has confirmed the session.
                    HANDSHAKE_RESPONSE => {
                        session.endpoint = Some(from);
                        return None;
                    }
                    _ => (0, None),
                }
            }
            TunnResult::Done if is_data => (0, None),
            TunnResult::Done | TunnResult::Err(_) => return None,
        };
        session.endpoint = Some(from);
        match source {
            Some(source) => peer.allowed.iter().any(|range| range.contains(source)).then_some(length),
            None => {
                while self.send(session.tunnel.decapsulate(None, &[], scratch), Some(from)) {}
                None
            }
        }
    }
}

/// UDP sends a checksum that comes out as zero as all ones, since zero means that there is none, and IPv6 drops such a datagram.
/// tun-rs does so only for the segments of a large packet.
fn encode_zero_checksum(header: &VirtioNetHdr, packet: &mut [u8]) {
    if header.flags & NEEDS_CHECKSUM == 0 || header.csum_offset != UDP_CHECKSUM_OFFSET {
        return;
    }
    let at = usize::from(header.csum_start) + usize::from(header.csum_offset);
    if let Some(checksum @ [0, 0]) = packet.get_mut(at..at + 2) {
        checksum.fill(0xff);
    }
}
