//! An address range in CIDR notation: `10.96.0.0/12`, `fd00::/108`.
//!
//! The constructors differ in what they make of host bits, as in `10.0.0.5/24`: [`FromStr`] clears them,
//! [`Cidr::parse_network`] refuses them, and [`Cidr::parse`] keeps them.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
};

use ipnet::IpNet;

/// An address and a prefix length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Cidr(IpNet);

/// The text is not an address range.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{0:?} is not an address range such as 10.96.0.0/12 or fd00::/108")]
pub struct BadCidr(String);

impl FromStr for Cidr {
    type Err = BadCidr;

    fn from_str(text: &str) -> Result<Self, BadCidr> {
        Self::split(text).map(Self::network).ok_or_else(|| BadCidr(text.to_owned()))
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Cidr {
    /// `None` if the prefix is longer than the address. Host bits are kept.
    pub fn new(address: IpAddr, prefix: u8) -> Option<Self> {
        IpNet::new(address, prefix).ok().map(Self)
    }

    /// Parses as API validation does: the prefix has no sign or leading zero, and host bits are kept.
    pub fn parse(text: &str) -> Option<Self> {
        let (_, prefix) = text.split_once('/')?;
        Self::split(text).filter(|cidr| cidr.prefix().to_string() == prefix)
    }

    /// Parses a range that has no host bit set.
    pub fn parse_network(text: &str) -> Option<Self> {
        Self::split(text).filter(|cidr| *cidr == cidr.network())
    }

    /// An address with leading zeros is refused, because some programs read them as octal.
    fn split(text: &str) -> Option<Self> {
        let (address, prefix) = text.split_once('/')?;
        Self::new(address.parse().ok()?, prefix.parse().ok()?)
    }

    /// The address as it was given.
    pub fn address(&self) -> IpAddr {
        self.0.addr()
    }

    /// The prefix length in bits.
    pub fn prefix(&self) -> u8 {
        self.0.prefix_len()
    }

    /// The same range without host bits.
    #[must_use]
    pub fn network(self) -> Self {
        Self(self.0.trunc())
    }

    /// The range that holds only this range's address.
    #[must_use]
    pub fn single(self) -> Self {
        Self(self.address().into())
    }

    /// The address at this offset from the start of the range.
    pub fn nth(&self, place: u128) -> Option<IpAddr> {
        (place < self.size()).then(|| match self.0.network() {
            IpAddr::V4(first) => Ipv4Addr::from_bits(first.to_bits() + u32::try_from(place).unwrap_or(0)).into(),
            IpAddr::V6(first) => Ipv6Addr::from_bits(first.to_bits() + place).into(),
        })
    }

    /// The number of addresses; `u128::MAX` for `::/0`.
    pub fn size(&self) -> u128 {
        1_u128.checked_shl(u32::from(self.0.max_prefix_len() - self.prefix())).unwrap_or(u128::MAX)
    }

    /// Whether the address is in the range; never across address families.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address)
    }

    /// Whether `other` is a part of this range, and not all of it.
    pub fn strictly_contains(self, other: Self) -> bool {
        self.prefix() < other.prefix() && self.0.contains(&other.0)
    }

    /// Whether two ranges share an address.
    pub fn overlaps(self, other: Self) -> bool {
        self.0.contains(&other.0) || other.0.contains(&self.0)
    }

    /// The parts of the range that have this prefix length, lowest first; none if it is too short or too long.
    pub fn subnets(self, prefix: u8) -> impl Iterator<Item = Self> {
        self.0.subnets(prefix).into_iter().flatten().map(Self)
    }

    /// Whether the range holds IPv4 addresses.
    pub fn is_ipv4(&self) -> bool {
        self.address().is_ipv4()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_counted_from_the_base() {
        let range: Cidr = "10.96.0.7/16".parse().unwrap();
        assert_eq!(range.to_string(), "10.96.0.0/16");
        assert_eq!(range.nth(1), "10.96.0.1".parse().ok());
        assert_eq!(range.nth(65536), None);
        assert!(range.contains("10.96.255.255".parse().unwrap()));
        assert!(!range.contains("10.97.0.0".parse().unwrap()));
        let six: Cidr = "fd00::/108".parse().unwrap();
        assert_eq!((six.nth(1), six.size()), ("fd00::1".parse().ok(), 1 << 20));
        assert_eq!("0.0.0.0/0".parse::<Cidr>().unwrap().size(), 1 << 32);
    }

    #[test]
    fn what_is_no_range_is_refused() {
        for text in ["", "10.0.0.0", "10.0.0.0/33", "x/8", "::/129"] {
            assert!(text.parse::<Cidr>().is_err(), "{text}");
        }
    }

    #[test]
    fn each_constructor_has_its_rule_for_host_bits() {
        let text = "10.0.0.5/24";
        assert_eq!(text.parse::<Cidr>().unwrap().to_string(), "10.0.0.0/24");
        assert_eq!(Cidr::parse(text).unwrap().to_string(), text);
        assert_eq!(Cidr::parse_network(text), None);
        assert_eq!(Cidr::parse_network("10.0.0.0/24"), text.parse().ok());
        assert_eq!(Cidr::parse("010.0.0.0/24"), None);
    }
}
