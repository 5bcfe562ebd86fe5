//! The addresses of load balancers: the value of `--load-balancer-pool`, and the options that carry it.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::str::FromStr;

const FORM: &str = "write 192.168.1.240-192.168.1.250, 192.168.1.240/28 or one address";
/// Unspecified, loopback, link-local, IPv4-mapped, multicast and broadcast addresses.
const UNUSABLE: [&str; 8] =
    ["0.0.0.0/8", "127.0.0.0/8", "169.254.0.0/16", "224.0.0.0/3", "::/127", "::ffff:0:0/96", "fe80::/10", "ff00::/8"];

/// What an operator may choose.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The addresses to give out. If it is empty, the nodes' addresses are used.
    pub pool: Pool,
    /// The TCP ports that masters listen on.
    pub master_ports: Vec<u16>,
}

/// Ranges of addresses, written with commas between them. The default is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pool(Vec<RangeInclusive<IpAddr>>);

fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// The address with this number, in the family of `like`.
fn address(like: IpAddr, number: u128) -> IpAddr {
    match like {
        IpAddr::V4(_) => Ipv4Addr::from_bits(u32::try_from(number).unwrap_or(u32::MAX)).into(),
        IpAddr::V6(_) => Ipv6Addr::from_bits(number).into(),
    }
}

fn parse_range(text: &str) -> Result<RangeInclusive<IpAddr>, String> {
    let invalid = || format!("{text:?} is not a range of addresses: {FORM}");
    let parse = |part: &str| part.trim().parse::<IpAddr>().map_err(|_| invalid());
    if let Some((first, prefix)) = text.split_once('/') {
        let first = parse(first)?;
        let width: u32 = if first.is_ipv4() { 32 } else { 128 };
        let host_bits = prefix.parse::<u32>().ok().and_then(|prefix| width.checked_sub(prefix)).ok_or_else(invalid)?;
        let hosts = u128::MAX.checked_shr(128 - host_bits).unwrap_or(0);
        if number(first) & hosts != 0 {
            return Err(format!("{text} does not begin at the first address of its prefix: {FORM}"));
        }
        return Ok(first..=address(first, number(first) | hosts));
    }
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (parse(first)?, parse(last)?);
    if first.is_ipv4() != last.is_ipv4() || first > last {
        return Err(invalid());
    }
    Ok(first..=last)
}

impl Pool {
    /// All ranges of several pools, such as those of a repeated flag.
    pub fn union(pools: &[Self]) -> Self {
        Self(pools.iter().flat_map(|pool| pool.0.iter().cloned()).collect())
    }

    /// Whether it has no address.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it has this address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|range| range.contains(&address))
    }

    /// Whether it shares an address with `range`, which is written as in a pool.
    pub fn overlaps(&self, range: &str) -> bool {
        parse_range(range)
            .is_ok_and(|other| self.0.iter().any(|it| it.start() <= other.end() && other.start() <= it.end()))
    }

    /// The addresses of one family that are given out unasked, in order. Those that are likely to be a subnet's first address or
    /// its broadcast address are left out.
    pub(crate) fn addresses(&self, is_ipv4: bool) -> impl Iterator<Item = IpAddr> {
        let ranges = self.0.iter().filter(move |range| range.start().is_ipv4() == is_ipv4);
        let all = ranges.flat_map(|range| {
            let (first, last) = (*range.start(), *range.end());
            (number(first)..=number(last)).map(move |number| address(first, number))
        });
        all.filter(|address| match address {
            IpAddr::V4(address) => !matches!(address.octets()[3], 0 | 255),
            IpAddr::V6(address) => address.segments()[4..] != [0; 4],
        })
    }
}

impl FromStr for Pool {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let ranges = text.split(',').map(str::trim).filter(|range| !range.is_empty());
        let pool = Self(ranges.map(parse_range).collect::<Result<_, _>>()?);
        match UNUSABLE.into_iter().find(|range| pool.overlaps(range)) {
            Some(range) => Err(format!("addresses in {range} cannot be used: choose free ones in the nodes' subnet")),
            None => Ok(pool),
        }
    }
}

impl fmt::Display for Pool {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges: Vec<String> = self.0.iter().map(|range| format!("{}-{}", range.start(), range.end())).collect();
        formatter.write_str(&ranges.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_prefixes_and_single_addresses_are_read() {
        let pool: Pool = "10.0.0.254-10.0.1.1, fd00::/64,10.0.2.8/31,10.0.3.1".parse().unwrap();
        let first = |is_ipv4| pool.addresses(is_ipv4).take(6).map(|it| it.to_string()).collect::<Vec<_>>();
        assert_eq!(first(true), ["10.0.0.254", "10.0.1.1", "10.0.2.8", "10.0.2.9", "10.0.3.1"]);
        assert_eq!(first(false)[0], "fd00::1");
        assert!(pool.overlaps("10.0.3.0/24") && !pool.overlaps("10.0.4.0/24"));
        assert_eq!(pool.to_string().parse::<Pool>().unwrap(), pool);
        assert!("".parse::<Pool>().unwrap().is_empty());
    }

    #[test]
    fn a_mistake_names_the_fix() {
        for (text, complaint) in [
            ("10.0.0.9-10.0.0.1", "write 192.168"),
            ("10.0.0.1-fd00::1", "write 192.168"),
            ("10.0.0.1-20", "write 192.168"),
            ("10.0.0.0/33", "write 192.168"),
            ("10.0.0.240/24", "first address"),
            ("0.0.0.0/0", "cannot be used"),
            ("::/0", "cannot be used"),
            ("10.0.0.1,127.0.0.1", "127.0.0.0/8"),
        ] {
            let error = text.parse::<Pool>().unwrap_err();
            assert!(error.contains(complaint), "{text}: {error}");
        }
    }
}
