//! The names, ports and inner addresses of the devices. All follow from the Nodes, so nodes exchange nothing for them.
//!
//! ```text
//! 248.D.N.N   node N on device D: the target of echoes
//! 25S.R.N.N   node N by way of relay R, on the direct device of slot S: where the relayed device sends its datagrams
//! ```

use std::net::{IpAddr, Ipv4Addr};

use crate::network::cidr::Cidr;

/// All devices' names begin so.
pub(in crate::network) const DEVICE_PREFIX: &str = "kontiki-wg";
/// All inner addresses. They are reserved (RFC 1112), and never leave a tunnel.
pub(in crate::network) const INNER: (Ipv4Addr, u8) = (Ipv4Addr::new(248, 0, 0, 0), 6);
/// Those that lead through a relay.
pub(in crate::network) const TRANSIT: (Ipv4Addr, u8) = (Ipv4Addr::new(250, 0, 0, 0), 7);
/// The prefix length of the addresses of one device, or of one relay.
pub(super) const PREFIX: u8 = 16;

/// A node's number in inner addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Number(u16);

impl Number {
    /// From the place of its first pod CIDR among all of that size. It is neither the first nor the last of a range.
    pub(super) fn of(cidr: &Cidr) -> Self {
        let (bits, width) = match cidr.network() {
            IpAddr::V4(first) => (u128::from(first.to_bits()), 32),
            IpAddr::V6(first) => (first.to_bits(), 128),
        };
        let place = bits.checked_shr(width - u32::from(cidr.prefix())).unwrap_or(0);
        Self(u16::try_from(place % 0xfffe + 1).unwrap_or(1))
    }

    /// Its number as a relay. No two relays have the same.
    pub(super) fn lane(self) -> u8 {
        self.0.to_be_bytes()[1]
    }

    fn after(self, first: u8, second: u8) -> Ipv4Addr {
        let [high, low] = self.0.to_be_bytes();
        Ipv4Addr::new(first, second, high, low)
    }
}

/// One of a node's devices. It talks to the same device of other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    pub(super) is_relayed: bool,
    /// Its key's generation, modulo 2.
    pub(super) slot: u8,
}

impl Id {
    /// The direct ones first.
    pub(super) const ALL: [Self; 4] = [Self::direct(0), Self::direct(1), Self::relayed(0), Self::relayed(1)];

    pub(super) const fn direct(slot: u8) -> Self {
        Self { is_relayed: false, slot }
    }

    pub(super) const fn relayed(slot: u8) -> Self {
        Self { is_relayed: true, slot }
    }

    pub(super) fn name(self) -> String {
        format!("{DEVICE_PREFIX}{}{}", if self.is_relayed { "r" } else { "" }, self.slot)
    }

    fn offset(self) -> u8 {
        2 * u8::from(self.is_relayed) + self.slot
    }

    /// On a node whose first port is `base`.
    pub(super) fn port(self, base: u16) -> u16 {
        base + u16::from(self.offset())
    }

    pub(super) fn address(self, node: Number) -> Ipv4Addr {
        node.after(INNER.0.octets()[0], self.offset())
    }

    /// The address of `node` by way of the relay with this lane.
    pub(super) fn transit(self, lane: u8, node: Number) -> Ipv4Addr {
        node.after(TRANSIT.0.octets()[0] + self.slot, lane)
    }

    /// The first address of all that lead through that relay.
    pub(super) fn transit_range(self, lane: u8) -> Ipv4Addr {
        self.transit(lane, Number(0))
    }
}

pub(super) fn slot(generation: u64) -> u8 {
    u8::from(generation % 2 == 1)
}

/// The lane in an address of [`TRANSIT`].
pub(super) fn lane_of(address: IpAddr) -> Option<u8> {
    crate::network::ipv4(address).map(|address| address.octets()[1])
}

pub(super) fn inner() -> Cidr {
    Cidr::around(INNER.0.into(), INNER.1).expect("the prefix fits")
}
