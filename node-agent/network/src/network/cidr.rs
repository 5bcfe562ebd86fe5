//! A range of the pod network: an [`apimachinery::cidr::Cidr`] that has no host bit set.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use super::netfilter::Family;

/// A network address and prefix length; host bits are always zero.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cidr(apimachinery::cidr::Cidr);

/// Why a text is not a CIDR.
#[derive(Debug, thiserror::Error)]
#[error("{text:?} is not a CIDR: write it like 10.244.1.0/24, with no bit set beyond the prefix")]
pub struct ParseCidrError {
    text: String,
}

impl Cidr {
    /// The range with this prefix length that contains `address`.
    pub(crate) fn around(address: IpAddr, prefix: u8) -> Option<Self> {
        apimachinery::cidr::Cidr::new(address, prefix).map(|cidr| Self(cidr.network()))
    }

    /// The first address of the range.
    pub fn network(&self) -> IpAddr {
        self.0.address()
    }

    pub(crate) fn family(&self) -> Family {
        Family::of(self.network())
    }

    /// The prefix length in bits.
    pub fn prefix(&self) -> u8 {
        self.0.prefix()
    }

    /// Whether `address` lies in the range; never true across address families.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(address)
    }

    /// Whether the two have an address in common.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.0.overlaps(other.0)
    }

    /// The number of addresses, capped at 2^32.
    pub fn size(&self) -> u64 {
        u64::try_from(self.0.size()).unwrap_or(u64::MAX).min(1 << 32)
    }

    /// The address `offset` steps after the network address, if it is still inside.
    pub fn nth(&self, offset: u64) -> Option<IpAddr> {
        self.0.nth(offset.into()).filter(|_| offset < self.size())
    }
}

/// Whether connections to an address stay on a machine or a link, or are no connections.
pub(crate) fn stays_on_link(address: IpAddr) -> bool {
    match address {
        _ if address.is_loopback() || address.is_unspecified() || address.is_multicast() => true,
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

/// The first and last address of each run of ranges that overlap or touch. Ranges of the other family are left out.
pub(crate) fn spans(ranges: &BTreeSet<Cidr>, family: Family) -> Vec<(IpAddr, IpAddr)> {
    let bits = |address: IpAddr| match address {
        IpAddr::V4(address) => u128::from(address.to_bits()),
        IpAddr::V6(address) => address.to_bits(),
    };
    let mut spans: Vec<(IpAddr, IpAddr)> = Vec::new();
    for range in ranges.iter().filter(|range| range.family() == family) {
        let (first, last) = (range.network(), range.0.nth(range.0.size() - 1).unwrap_or(range.network()));
        match spans.last_mut() {
            Some(span) if bits(first) <= bits(span.1).saturating_add(1) => span.1 = span.1.max(last),
            _ => spans.push((first, last)),
        }
    }
    spans
}

impl FromStr for Cidr {
    type Err = ParseCidrError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        apimachinery::cidr::Cidr::parse_network(text).map(Self).ok_or_else(|| ParseCidrError { text: text.to_owned() })
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_refuses() {
        for (text, ok) in [
            ("10.244.1.0/24", true),
            ("10.244.1.1/24", false),
            ("10.244.1.1/32", true),
            ("0.0.0.0/0", true),
            ("10.244.1.0/33", false),
            ("10.244.1.0", false),
            ("fd00::/64", true),
            ("fd00::1/64", false),
        ] {
            assert_eq!(text.parse::<Cidr>().is_ok(), ok, "{text}");
        }
    }

    #[test]
    fn enumerates_inside_only() {
        let cidr: Cidr = "10.244.1.0/30".parse().unwrap();
        assert_eq!(cidr.size(), 4);
        assert_eq!(cidr.nth(3), Some("10.244.1.3".parse().unwrap()));
        assert_eq!(cidr.nth(4), None);
        assert!(cidr.contains("10.244.1.2".parse().unwrap()));
        assert!(!cidr.contains("10.244.1.4".parse().unwrap()));
        assert!(!cidr.contains("fd00::".parse().unwrap()));
    }
}
