//! The flag `--service-node-port-range`, which `kontiki server` shares with the stand-in for kube-apiserver.

use std::{num::NonZeroU16, ops::RangeInclusive};

use clap::Args;

#[derive(Args, Clone, Debug)]
pub(crate) struct NodePortArgs {
    /// The ports from which Services get their node ports; a Service keeps those that it has
    #[arg(long = "service-node-port-range", value_name = "FIRST-LAST", default_value = "30000-32767", value_parser = parse)]
    pub(crate) range: RangeInclusive<u16>,
}

/// Reads Kubernetes' three forms: `FIRST-LAST`, `FIRST+OFFSET`, and a single port.
fn parse(text: &str) -> Result<RangeInclusive<u16>, &'static str> {
    let read = || {
        let text = text.trim();
        let first = text.split(['-', '+']).next()?.parse::<NonZeroU16>().ok()?.get();
        let last = match (text.split_once('-'), text.split_once('+')) {
            (None, None) => first,
            (Some((_, last)), None) => last.parse().ok()?,
            (None, Some((_, offset))) => first.checked_add(offset.parse().ok()?)?,
            (Some(_), Some(_)) => return None,
        };
        (first <= last).then_some(first..=last)
    };
    read().ok_or("write the first and the last port, from 1 to 65535, like 30000-32767")
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches as _};

    use super::*;

    #[test]
    fn a_range_has_the_forms_and_the_default_of_kubernetes() {
        assert_eq!(["1-65535", " 80+20 ", "554"].map(parse), [Ok(1..=65535), Ok(80..=100), Ok(554..=554)]);
        for bad in ["", "0-100", "9-8", "1-65536", "65535+1", "1-2-3", "1-+2", "-5", "5-", "a-b", "1:2"] {
            assert!(parse(bad).is_err(), "{bad}");
        }

        let matches = NodePortArgs::augment_args(Command::new("server")).get_matches_from(["server"]);
        assert_eq!(NodePortArgs::from_arg_matches(&matches).unwrap().range, apiserver::Config::NODE_PORTS);
    }
}
