//! Value parsers and conventions that the flags of several commands share.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use anyhow::Result;
use clap::Arg;

/// The default port of the Kubernetes API.
pub const API_PORT: u16 = 6443;

/// The label that names a node's zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// The variable that names the configuration file.
pub const CONFIG_VARIABLE: &str = "KONTIKI_CONFIG";
/// As long as a CA.
const LIFETIME_DAYS_MAX: u64 = 3650;

/// Gives `--some-flag` the variable `KONTIKI_SOME_FLAG`, unless it has one.
pub fn with_variable(flag: Arg) -> Arg {
    let Some(long) = flag.get_long().filter(|_| flag.get_env().is_none()) else { return flag };
    // clap keeps names for the life of the process.
    let name: &'static str = format!("KONTIKI_{}", long.to_uppercase().replace('-', "_")).leak();
    flag.env(name)
}

/// A duration like 90s, 8h or 30d, of at most ten years.
pub fn long_duration(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_secs(1)..=Duration::from_secs(LIFETIME_DAYS_MAX * 24 * 3600);
    let duration = Some(apimachinery::duration::parse(text)?).filter(|duration| allowed.contains(duration));
    duration.ok_or_else(|| format!("it must be between 1s and {LIFETIME_DAYS_MAX}d"))
}

/// A duration like 500ms, 90s or 2m; not zero.
pub fn duration(given: &str) -> Result<Duration, String> {
    Some(apimachinery::duration::parse(given)?)
        .filter(|it| !it.is_zero())
        .ok_or_else(|| "it must be greater than zero".to_owned())
}

/// An address, with this port where it names none.
pub fn with_port(text: &str, port: u16) -> Result<SocketAddr, String> {
    let alone = text.parse::<IpAddr>().map(|address| SocketAddr::new(address, port));
    alone.or_else(|_| text.parse()).map_err(|_| format!("{text} is not an address"))
}

/// An address by which other machines reach this one.
pub fn external_address(text: &str) -> Result<IpAddr, String> {
    let address = text.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    let is_usable = |address: &IpAddr| !address.is_loopback() && !address.is_unspecified() && !address.is_multicast();
    address
        .filter(is_usable)
        .ok_or_else(|| "write an IP address that other machines can reach, without a port".to_owned())
}

/// The name of a zone, which becomes the value of [`ZONE_LABEL`].
pub fn zone(text: &str) -> Result<String, String> {
    let is_valid = !text.is_empty() && apimachinery::names::label_value(text).is_empty();
    let form =
        "write a name like room-1: up to 63 letters, digits, '-', '_' and '.', with a letter or digit at each end";
    is_valid.then(|| text.to_owned()).ok_or_else(|| form.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_is_the_value_of_a_label() {
        assert_eq!(zone("eu-west-1a").unwrap(), "eu-west-1a");
        assert!(["", "room 1", "küche", "-a", &"a".repeat(64)].iter().all(|text| zone(text).is_err()));
    }

    #[test]
    fn an_external_address_leads_to_one_other_machine() {
        assert_eq!(external_address("::ffff:203.0.113.1"), Ok(IpAddr::from([203, 0, 113, 1])));
        for bad in ["", "example.com", "203.0.113.1:6443", "127.0.0.1", "::", "224.0.0.1"] {
            assert!(external_address(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_duration_may_have_days_and_is_bounded() {
        assert_eq!(long_duration("30d"), Ok(Duration::from_secs(30 * 24 * 3600)));
        assert_eq!(long_duration("1h30m"), Ok(Duration::from_secs(5400)));
        for bad in ["", "60", "0s", "-1h", "1y", "3651d", "soon"] {
            assert!(long_duration(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn durations_are_read() {
        assert_eq!(duration("90s"), Ok(Duration::from_secs(90)));
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert!(["soon", "0s", "-1s", "60"].iter().all(|given| duration(given).is_err()));
    }
}
