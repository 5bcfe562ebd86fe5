//! `--cluster-cidr` and `--service-cidr`: one range each, or an IPv4 and an IPv6 range for a dual-stack cluster.

use std::net::IpAddr;

use anyhow::{Context as _, Result, ensure};
use apimachinery::cidr::Cidr;

use crate::identity::Settings;

/// A node's part of the pod range: 254 pods for IPv4.
const NODE_PREFIX_V4: u8 = 24;
const NODE_PREFIX_V6: u8 = 64;

/// The Service ranges, the primary one first.
pub fn services(settings: &Settings) -> Result<Vec<Cidr>> {
    parse("--service-cidr", &settings.service_cidr)
}

/// The pod ranges, each with the prefix length of a node's part.
pub fn pods(settings: &Settings) -> Result<Vec<(Cidr, u8)>> {
    let with_prefix = |range: Cidr| (range, if range.is_ipv4() { NODE_PREFIX_V4 } else { NODE_PREFIX_V6 });
    Ok(parse("--cluster-cidr", &settings.cluster_cidr)?.into_iter().map(with_prefix).collect())
}

fn parse(flag: &str, text: &str) -> Result<Vec<Cidr>> {
    let ranges: Result<Vec<Cidr>, _> = text.split(',').map(|range| range.trim().parse()).collect();
    let ranges = ranges.with_context(|| format!("{flag} {text}"))?;
    let is_valid = match ranges.as_slice() {
        [first, second] => first.is_ipv4() != second.is_ipv4(),
        others => others.len() == 1,
    };
    ensure!(is_valid, "{flag} {text}: give one range, or one IPv4 and one IPv6 range");
    Ok(ranges)
}

/// Checks the ranges of a cluster that has a master at `address`.
pub fn check(settings: &Settings, address: IpAddr) -> Result<()> {
    let (services, pods) = (services(settings)?, pods(settings)?);
    for range in &services {
        ensure!(range.nth(1).is_some(), "--service-cidr {range} is too small: it needs at least 16 addresses");
    }
    for (range, prefix) in &pods {
        ensure!(range.prefix() <= *prefix, "--cluster-cidr {range} is too small: each node needs a /{prefix}");
        for other in &services {
            ensure!(
                !range.overlaps(*other),
                "--cluster-cidr {range} and --service-cidr {other} overlap: choose separate ranges"
            );
        }
    }
    if services.len() > 1 || pods.len() > 1 {
        // The Service `kubernetes` has the first family, and the masters' addresses are its endpoints.
        let families = [address.is_ipv4(), !address.is_ipv4()];
        let first = if address.is_ipv4() { "IPv4" } else { "IPv6" };
        ensure!(
            services.iter().map(Cidr::is_ipv4).eq(families)
                && pods.iter().map(|(range, _)| range.is_ipv4()).eq(families),
            "for dual stack, give both --cluster-cidr and --service-cidr two ranges, with {first} first since this master's \
             address is {address}"
        );
    }
    Ok(())
}

/// Whether `given` names the ranges in `stored`, or only the first of them.
pub fn agrees(given: &str, stored: &str) -> bool {
    parse("", given).ok().zip(parse("", stored).ok()).is_some_and(|(given, stored)| stored.starts_with(&given))
}

/// Whether `given` adds a second range to the one in `stored`.
pub fn extends(given: &str, stored: &str) -> bool {
    agrees(stored, given) && !agrees(given, stored)
}

/// The address of the Service `kubernetes`.
pub fn first_service_address(settings: &Settings) -> Result<IpAddr> {
    let first = services(settings)?.first().and_then(|range| range.nth(1));
    first.with_context(|| format!("--service-cidr {} is too small: use at least a /28", settings.service_cidr))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Master;

    #[test]
    fn dual_stack_needs_two_ranges_of_each_kind_in_the_masters_order() {
        let (pods, services) = ("10.244.0.0/16,fd42::/56", "10.96.0.0/16, fd43::/112");
        for (pods, services, complaint) in [
            (pods, services, ""),
            ("fd42::/56", "fd43::/112", ""),
            (pods, "10.96.0.0/16", "give both"),
            ("fd42::/56,10.244.0.0/16", "fd43::/112,10.96.0.0/16", "IPv4 first"),
            ("10.244.0.0/16,10.245.0.0/16", services, "one IPv4 and one IPv6"),
            ("10.244.0.0/16,", services, "not an address range"),
            ("10.244.0.0/16,fd42::/112", services, "each node needs a /64"),
            ("10.244.0.0/16,fd43::/56", services, "overlap"),
        ] {
            let settings =
                Settings { cluster_cidr: pods.into(), service_cidr: services.into(), ..Master::sample().settings };
            let said =
                check(&settings, [192, 0, 2, 1].into()).err().map(|error| format!("{error:#}")).unwrap_or_default();
            assert!(said.contains(complaint) && said.is_empty() == complaint.is_empty(), "{pods} {services}: {said}");
        }
    }
}
