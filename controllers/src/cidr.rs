//! The cluster CIDR as this crate takes it: [`apimachinery::cidr::Cidr`] with public fields.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use apimachinery::cidr;

/// A network address and the length of its prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cidr {
    /// All zero behind the prefix.
    pub address: IpAddr,
    /// How many bits are fixed.
    pub prefix: u8,
}

/// The text is not a range.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} is not an address range such as 10.244.0.0/16")]
pub struct ParseError(String);

impl Cidr {
    fn shared(self) -> Option<cidr::Cidr> {
        cidr::Cidr::new(self.address, self.prefix)
    }

    fn of(range: cidr::Cidr) -> Self {
        Self { address: range.address(), prefix: range.prefix() }
    }

    /// Whether two ranges share an address.
    pub fn overlaps(self, other: Self) -> bool {
        self.shared().zip(other.shared()).is_some_and(|(one, other)| one.overlaps(other))
    }

    /// The lowest part of the given prefix that overlaps with none of `taken`.
    pub fn first_free(self, prefix: u8, taken: &[Self]) -> Option<Self> {
        let mut taken: Vec<cidr::Cidr> = taken.iter().filter_map(|other| Some(other.shared()?.network())).collect();
        taken.sort_unstable_by_key(cidr::Cidr::address);
        let mut taken = taken.into_iter().peekable();
        let is_free = |part: &cidr::Cidr| {
            // A range that lies wholly before this part lies before all later ones.
            while taken.next_if(|other| other.address() < part.address() && !other.overlaps(*part)).is_some() {}
            taken.peek().is_none_or(|other| !other.overlaps(*part))
        };
        self.shared()?.subnets(prefix).find(is_free).map(Self::of)
    }
}

impl FromStr for Cidr {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        text.parse().map(Self::of).map_err(|_| ParseError(text.to_owned()))
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.address, self.prefix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_free_part_is_found() {
        for (range, prefix, taken, expect) in [
            ("10.244.0.0/16", 24, vec![], Some("10.244.0.0/24")),
            ("10.244.0.0/16", 24, vec!["10.244.0.0/24", "10.244.1.0/24"], Some("10.244.2.0/24")),
            ("10.244.0.0/16", 24, vec!["10.244.0.0/25"], Some("10.244.1.0/24")),
            ("10.244.0.0/24", 24, vec!["10.244.0.0/24"], None),
            ("10.244.0.0/16", 24, vec!["10.244.4.0/24", "10.244.1.0/24", "10.244.0.0/22"], Some("10.244.5.0/24")),
            ("10.244.0.0/16", 24, vec!["10.244.0.128/25", "10.1.0.0/24", "10.244.2.0/24"], Some("10.244.1.0/24")),
            ("10.244.0.0/24", 16, vec![], None),
            ("fd00::/56", 64, vec!["fd00::/64"], Some("fd00:0:0:1::/64")),
            ("fd00::/56", 64, vec!["10.0.0.0/8"], Some("fd00::/64")),
        ] {
            let taken: Vec<Cidr> = taken.iter().map(|text| text.parse().unwrap()).collect();
            let found = range.parse::<Cidr>().unwrap().first_free(prefix, &taken);
            assert_eq!(found.map(|cidr| cidr.to_string()).as_deref(), expect, "{range} {prefix} {taken:?}");
        }
    }

    #[test]
    fn what_is_no_range_is_refused() {
        for text in ["10.0.0.0", "10.0.0.0/33", "x/8", "fd00::/129", ""] {
            assert!(text.parse::<Cidr>().is_err(), "{text}");
        }
        assert_eq!("10.1.2.3/16".parse::<Cidr>().unwrap().to_string(), "10.1.0.0/16");
    }

    #[test]
    fn a_range_of_eleven_bits_serves_five_thousand_nodes() {
        let range: Cidr = "10.128.0.0/11".parse().unwrap();
        let taken: Vec<Cidr> = range.shared().unwrap().subnets(24).take(4999).map(Cidr::of).collect();
        assert_eq!(range.first_free(24, &taken).unwrap().to_string(), "10.147.135.0/24");
    }
}
