//! Configures the kernel's WireGuard devices, through generic netlink.

use std::io;

use futures_util::StreamExt as _;
use genetlink::GenetlinkHandle;
use kontiki_api::node_network::PublicKey;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use netlink_packet_generic::GenlMessage;
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr, WireguardAttribute, WireguardCmd,
    WireguardMessage, WireguardPeer, WireguardPeerAttribute, WireguardPeerFlags,
};
use tokio_util::task::AbortOnDropHandle;

use crate::config::{Change, KEEPALIVE, Peer, PeerState, Range, State};

/// A message's list of peers has a length of 16 bits, and a peer with a few ranges takes less than 400 bytes.
const PEERS_MAX: usize = 100;

/// A device that exists, in the network namespace where this was opened.
pub struct Device {
    name: String,
    handle: GenetlinkHandle,
    _connection: AbortOnDropHandle<()>,
}

impl Device {
    /// Opens a netlink socket for the device of this name.
    pub fn open(name: &str) -> io::Result<Self> {
        let (connection, handle, _) = genetlink::new_connection()?;
        Ok(Self { name: name.to_owned(), handle, _connection: AbortOnDropHandle::new(tokio::spawn(connection)) })
    }

    /// Its state.
    pub async fn read(&mut self) -> io::Result<State> {
        let mut state = State::default();
        for attribute in self.request(WireguardCmd::GetDevice, NLM_F_DUMP, Vec::new()).await? {
            match attribute {
                WireguardAttribute::PublicKey(key) => state.key = Some(PublicKey(key)),
                WireguardAttribute::ListenPort(port) => state.port = port,
                WireguardAttribute::Peers(peers) => {
                    for peer in peers.into_iter().map(read_peer) {
                        // A peer that does not fit into one message goes on in the next.
                        match state.peers.last_mut().filter(|last| last.key == peer.key) {
                            Some(last) => last.allowed.extend(peer.allowed),
                            None => state.peers.push(peer),
                        }
                    }
                }
                _ => {}
            }
        }
        Ok(state)
    }

    /// Changes it. Sessions stay, unless the key is another.
    pub async fn apply(&mut self, change: &Change) -> io::Result<()> {
        let own = vec![
            WireguardAttribute::PrivateKey(change.private_key.clamped()),
            WireguardAttribute::ListenPort(change.port),
        ];
        self.request(WireguardCmd::SetDevice, NLM_F_ACK, own).await?;
        let removal = |key: &PublicKey| {
            let flags = WireguardPeerAttribute::Flags(WireguardPeerFlags::RemoveMe);
            WireguardPeer(vec![WireguardPeerAttribute::PublicKey(key.0), flags])
        };
        let peers: Vec<WireguardPeer> =
            change.remove.iter().map(removal).chain(change.peers.iter().map(peer)).collect();
        for some in peers.chunks(PEERS_MAX) {
            self.request(WireguardCmd::SetDevice, NLM_F_ACK, vec![WireguardAttribute::Peers(some.to_vec())]).await?;
        }
        Ok(())
    }

    /// The attributes of all responses.
    async fn request(
        &mut self,
        cmd: WireguardCmd,
        flags: u16,
        mut attributes: Vec<WireguardAttribute>,
    ) -> io::Result<Vec<WireguardAttribute>> {
        attributes.insert(0, WireguardAttribute::IfName(self.name.clone()));
        let mut message = NetlinkMessage::from(GenlMessage::from_payload(WireguardMessage { cmd, attributes }));
        message.header.flags = NLM_F_REQUEST | flags;
        let mut responses = Box::pin(self.handle.request(message).await.map_err(io::Error::other)?);
        let mut all = Vec::new();
        while let Some(response) = responses.next().await {
            match response.map_err(io::Error::other)?.payload {
                NetlinkPayload::InnerMessage(inner) => all.extend(inner.payload.attributes),
                NetlinkPayload::Error(error) if error.code.is_some() => return Err(error.to_io()),
                _ => {}
            }
        }
        Ok(all)
    }
}

fn peer(peer: &Peer) -> WireguardPeer {
    let range = |(address, prefix): &Range| {
        let family = if address.is_ipv4() { WireguardAddressFamily::Ipv4 } else { WireguardAddressFamily::Ipv6 };
        WireguardAllowedIp(vec![
            WireguardAllowedIpAttr::Family(family),
            WireguardAllowedIpAttr::IpAddr(*address),
            WireguardAllowedIpAttr::Cidr(*prefix),
        ])
    };
    let mut attributes = vec![
        WireguardPeerAttribute::PublicKey(peer.key.0),
        WireguardPeerAttribute::Flags(WireguardPeerFlags::ReplaceAllowedIps),
        WireguardPeerAttribute::PersistentKeepalive(if peer.keep_alive { KEEPALIVE } else { 0 }),
        WireguardPeerAttribute::AllowedIps(peer.allowed.iter().map(range).collect()),
    ];
    attributes.extend(peer.endpoint.map(WireguardPeerAttribute::Endpoint));
    WireguardPeer(attributes)
}

fn read_peer(peer: WireguardPeer) -> PeerState {
    let mut state =
        PeerState { key: PublicKey([0; 32]), endpoint: None, allowed: Vec::new(), has_session: false, received: 0 };
    for attribute in peer.0 {
        match attribute {
            WireguardPeerAttribute::PublicKey(key) => state.key = PublicKey(key),
            WireguardPeerAttribute::Endpoint(endpoint) => state.endpoint = Some(endpoint),
            WireguardPeerAttribute::LastHandshake(time) => state.has_session = time.seconds != 0,
            WireguardPeerAttribute::RxBytes(bytes) => state.received = bytes,
            WireguardPeerAttribute::AllowedIps(ranges) => state.allowed.extend(ranges.iter().filter_map(read_range)),
            _ => {}
        }
    }
    state
}

fn read_range(range: &WireguardAllowedIp) -> Option<Range> {
    let (mut address, mut prefix) = (None, None);
    for attribute in &range.0 {
        match attribute {
            WireguardAllowedIpAttr::IpAddr(found) => address = Some(*found),
            WireguardAllowedIpAttr::Cidr(found) => prefix = Some(*found),
            _ => {}
        }
    }
    address.zip(prefix)
}
