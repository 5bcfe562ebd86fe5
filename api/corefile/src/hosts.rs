//! Names with fixed addresses, as in a hosts file.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

/// A name has at most so many addresses, and an address so many names.
pub(crate) const RECORDS_MAX: usize = 256;

/// What a record says.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Data {
    /// A or AAAA.
    Address(IpAddr),
    /// CNAME.
    Alias(String),
    /// PTR.
    Pointer(String),
}

impl Data {
    pub(crate) fn answers(&self, kind: &str) -> bool {
        match self {
            Self::Address(IpAddr::V4(_)) => matches!(kind, "A" | "ANY"),
            Self::Address(IpAddr::V6(_)) => matches!(kind, "AAAA" | "ANY"),
            Self::Pointer(_) => matches!(kind, "PTR" | "ANY"),
            Self::Alias(_) => true,
        }
    }
}

/// The addresses of names, and the names of addresses.
#[derive(Debug, Default)]
pub struct Hosts(HashMap<String, BTreeSet<Data>>);

impl Hosts {
    /// Gives `name` one more address. Returns false if it has too many.
    pub fn insert(&mut self, name: &str, address: IpAddr) -> bool {
        let mut add = |name: String, data: Data| {
            let records = self.0.entry(name).or_default();
            let has_room = records.len() < RECORDS_MAX;
            records.extend(has_room.then_some(data));
            has_room
        };
        add(reverse(address), Data::Pointer(absolute(name)));
        add(absolute(name), Data::Address(address))
    }

    /// The records of this type; `None` if the name has none of any type.
    pub fn find(&self, name: &str, kind: &str) -> Option<Vec<Data>> {
        Some(self.0.get(name)?.iter().filter(|data| data.answers(kind)).cloned().collect())
    }

    /// Those that have addresses.
    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        let named = self.0.iter().filter(|(_, records)| matches!(records.first(), Some(Data::Address(_))));
        named.map(|(name, _)| name.as_str())
    }
}

/// In lower case, with the final dot.
pub(crate) fn absolute(name: &str) -> String {
    format!("{}.", name.trim_suffix('.').to_ascii_lowercase())
}

pub(crate) fn reverse(address: IpAddr) -> String {
    let (labels, zone): (Vec<String>, _) = match address {
        IpAddr::V4(address) => (address.octets().iter().rev().map(u8::to_string).collect(), "in-addr"),
        IpAddr::V6(address) => (format!("{:032x}", address.to_bits()).chars().rev().map(String::from).collect(), "ip6"),
    };
    format!("{}.{zone}.arpa.", labels.join("."))
}
