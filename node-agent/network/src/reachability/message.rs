//! The datagrams between the probe namespaces of two nodes, and the tokens that authenticate replies.
//!
//! ```text
//! "KTR1" 1 | address (16; IPv4 is mapped into IPv6)      hint
//! "KTR1" 2 | token (24)                                  request for a report
//! "KTR1" 3 | token (24) | [pod ID (8), ready (1)]...     report
//! "KTR1" 4 | a tunnel test has come from you (1)         tunnel test
//! ```

use std::net::{IpAddr, Ipv6Addr};

use apimachinery::collect::CollectMap as _;
use ring::hmac;

use crate::pod_health::{PodId, ReadinessOverrides};

const MAGIC: &[u8] = b"KTR1";
/// A report then fits the smallest MTU of IPv6. Pods that are not ready come first.
const PODS_MAX: usize = 128;

/// The tick of a request, and a MAC of that and of its destination. Only who has received the request can reply to it.
pub(super) type Token = [u8; 24];

/// Makes and checks tokens with a key that never leaves this process.
pub(super) struct Tokens(hmac::Key);

impl Tokens {
    pub(super) fn new(secret: &[u8; 32]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    pub(super) fn make(&self, to: IpAddr, tick: u64) -> Token {
        let (tick, mut token) = (tick.to_be_bytes(), [0; 24]);
        let tag = hmac::sign(&self.0, &[tick.as_slice(), &mapped(to)].concat());
        token[..8].copy_from_slice(&tick);
        token[8..].copy_from_slice(&tag.as_ref()[..16]);
        token
    }

    /// The tick at which the token was sent to `from`, if it was.
    pub(super) fn check(&self, from: IpAddr, token: &Token) -> Option<u64> {
        let tick = u64::from_be_bytes(*token.first_chunk()?);
        let difference = self.make(from, tick).iter().zip(token).fold(0, |sum, (own, other)| sum | (own ^ other));
        (difference == 0).then_some(tick)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Message {
    /// Something has changed at the node with this probe address. The receiver looks for itself.
    Hint(IpAddr),
    Request(Token),
    /// The readiness of the sender's pods, where the API may have another.
    Report(Token, ReadinessOverrides),
    /// Sent through VXLAN to a node that does not reply. It says whether that node's tests arrive.
    TunnelTest(bool),
}

impl Message {
    pub(super) fn write(&self) -> Vec<u8> {
        match self {
            Self::Hint(subject) => [MAGIC, &[1], &mapped(*subject)].concat(),
            Self::Request(token) => [MAGIC, &[2], token].concat(),
            Self::Report(token, pods) => {
                let (mut bytes, mut pods) = ([MAGIC, &[3], token].concat(), Vec::from_iter(pods));
                pods.sort_by_key(|(_, is_ready)| **is_ready);
                for (pod, is_ready) in pods.into_iter().take(PODS_MAX) {
                    bytes.extend(pod.0);
                    bytes.push(u8::from(*is_ready));
                }
                bytes
            }
            Self::TunnelTest(is_mutual) => [MAGIC, &[4, u8::from(*is_mutual)]].concat(),
        }
    }

    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        match bytes.strip_prefix(MAGIC)?.split_first()? {
            (1, rest) => Some(Self::Hint(Ipv6Addr::from(*rest.first_chunk::<16>()?).to_canonical())),
            (2, rest) => rest.first_chunk().copied().map(Self::Request),
            (3, rest) => {
                let (token, pods) = rest.split_first_chunk()?;
                let pods = pods.as_chunks::<9>().0.iter().take(PODS_MAX);
                Some(Self::Report(*token, pods.map(|&[id @ .., ready]| (PodId(id), ready == 1)).collect_map()))
            }
            (4, rest) => Some(Self::TunnelTest(*rest.first()? == 1)),
            _ => None,
        }
    }
}

fn mapped(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    }
}
