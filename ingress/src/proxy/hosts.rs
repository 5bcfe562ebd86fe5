//! Host names: their syntax, and look-up by pattern.

use std::{borrow::Cow, collections::HashMap};

use crate::route_table::Host;

const NAME_BYTES_MAX: usize = 255;

/// Values by [`Host`] pattern.
pub(super) struct HostMap<T> {
    exact: HashMap<String, T>,
    label: HashMap<String, T>,
    suffix: HashMap<String, T>,
    any: Option<T>,
}

impl<T> HostMap<T> {
    /// Of equal patterns, the first counts.
    pub(super) fn new<'a>(entries: impl Iterator<Item = (&'a Host, T)>) -> Self {
        let mut map = Self { exact: HashMap::new(), label: HashMap::new(), suffix: HashMap::new(), any: None };
        for (host, value) in entries {
            match host {
                Host::Exact(name) => map.exact.entry(name.clone()).or_insert(value),
                Host::Label(domain) => map.label.entry(domain.clone()).or_insert(value),
                Host::Suffix(domain) => map.suffix.entry(domain.clone()).or_insert(value),
                Host::Any => map.any.get_or_insert(value),
            };
        }
        map
    }

    /// The values whose pattern matches the name, the most specific first.
    pub(super) fn matching<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a T> {
        let domains = name.match_indices('.').filter(|(dot, _)| *dot > 0).map(move |(dot, _)| &name[dot + 1..]);
        let label = domains.clone().take(1).filter_map(move |domain| self.label.get(domain));
        let suffix = domains.filter_map(move |domain| self.suffix.get(domain));
        self.exact.get(name).into_iter().chain(label).chain(suffix).chain(&self.any)
    }
}

/// The host of an authority, in lower case and without port or final dot. `None` if it is malformed.
pub(super) fn name(authority: &str) -> Option<Cow<'_, str>> {
    let (name, port) = authority.rsplit_once(':').filter(|_| !authority.ends_with(']')).unwrap_or((authority, ""));
    let is_valid = match name.strip_circumfix('[', ']') {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_')),
    };
    if !is_valid || name.len() > NAME_BYTES_MAX || !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let name = name.trim_suffix('.');
    let has_capitals = name.bytes().any(|byte| byte.is_ascii_uppercase());
    Some(if has_capitals { Cow::Owned(name.to_ascii_lowercase()) } else { Cow::Borrowed(name) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_from_the_most_specific_to_the_least() {
        let hosts = [
            Host::Exact("a.b.test".into()),
            Host::Label("b.test".into()),
            Host::Suffix("b.test".into()),
            Host::Suffix("test".into()),
            Host::Any,
        ];
        let map = HostMap::new(hosts.iter().zip(0..));
        let found = |name: &str| map.matching(name).copied().collect::<Vec<u8>>();
        assert_eq!(found("a.b.test"), [0, 1, 2, 3, 4]);
        assert_eq!(found("x.a.b.test"), [2, 3, 4]);
        assert_eq!(found("b.test"), [3, 4]);
        assert_eq!(found("ab.test"), [3, 4]);
        assert_eq!(found("test"), [4]);
    }

    #[test]
    fn a_name_loses_its_case_port_and_final_dot() {
        for (authority, expected) in [("A.Test.:80", "a.test"), ("[::1]", "[::1]"), ("[::1]:8", "[::1]"), ("", "")] {
            assert_eq!(name(authority).unwrap(), expected);
        }
        for authority in ["a b", "user@a.test", "a.test/x", "a.test:x", "a.test:80:80", "[a.test]", "a\"b"] {
            assert_eq!(name(authority), None, "{authority}");
        }
    }
}
