//! What a device is told, and what it tells.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};

use boringtun::x25519;
use kontiki_api::node_network::PublicKey;
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};

/// Seconds between keepalives. NAT routers forget a UDP flow after 30 s at the earliest.
pub(crate) const KEEPALIVE: u16 = 25;

/// A private key. It is never printed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrivateKey(pub(crate) [u8; 32]);

impl PrivateKey {
    /// A new random one.
    pub fn generate() -> io::Result<Self> {
        random().map(Self)
    }

    /// As X25519 uses it, and as the kernel stores it. The kernel takes any other spelling for a new key, and ends all sessions.
    pub(crate) fn clamped(&self) -> [u8; 32] {
        let mut bytes = self.0;
        bytes[0] &= 248;
        bytes[31] = (bytes[31] & 127) | 64;
        bytes
    }

    /// Its public half.
    pub fn public(&self) -> PublicKey {
        PublicKey(x25519::PublicKey::from(&x25519::StaticSecret::from(self.0)).to_bytes())
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey")
    }
}

/// Bytes from the kernel's random number generator.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| io::Error::other("the kernel has no random numbers"))?;
    Ok(bytes)
}

/// A range of addresses: the first one, and the prefix length.
pub type Range = (IpAddr, u8);

/// A change of a device.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Change {
    /// The device's key.
    pub private_key: PrivateKey,
    /// Its UDP port.
    pub port: u16,
    /// These peers are removed first, with their sessions.
    pub remove: Vec<PublicKey>,
    /// These are added or changed. Others stay.
    pub peers: Vec<Peer>,
}

/// What a peer is to be.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Peer {
    /// Its key.
    pub key: PublicKey,
    /// Where packets are sent, until an authentic one comes from elsewhere. `None` changes nothing.
    pub endpoint: Option<SocketAddr>,
    /// The addresses that it may send from, and that lead to it. The ranges of a device must not overlap.
    pub allowed: Vec<Range>,
    /// Whether a session is made at once and kept, with the way through NAT, also while there is no traffic.
    #[serde(default)]
    pub keep_alive: bool,
}

/// A device at one moment.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct State {
    /// `None` before the first [`Change`].
    pub key: Option<PublicKey>,
    /// Its UDP port.
    pub port: u16,
    /// In no order.
    pub peers: Vec<PeerState>,
}

/// A peer at one moment.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PeerState {
    /// Its key.
    pub key: PublicKey,
    /// Where packets are sent.
    pub endpoint: Option<SocketAddr>,
    /// As [`Peer::allowed`], in no order.
    pub allowed: Vec<Range>,
    /// A handshake has been completed.
    pub has_session: bool,
    /// It grows with the authentic data that comes in.
    pub received: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_gets_the_same_key_in_the_form_that_it_stores() {
        let (key, mut stored) = (PrivateKey([0xbf; 32]), [0xbf; 32]);
        (stored[0], stored[31]) = (0xb8, 0x7f);
        assert_eq!(key.clamped(), stored);
        assert_eq!(PrivateKey(stored).public(), key.public());
    }
}
