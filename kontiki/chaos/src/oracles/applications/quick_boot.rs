//! A worker that boots without masters serves within `--max-boot` of its agent's start.

use std::time::Duration;

use crate::oracles::{Evidence, some};

pub(crate) fn check(evidence: &Evidence) -> Result<String, String> {
    let limit = evidence.limits.boot;
    let (mut longest, mut late) = (None::<Duration>, Vec::new());
    for (one, pair) in evidence.pairs().filter(|(_, pair)| pair.second.cuts_power()) {
        match pair.served {
            Ok(after) if after <= limit => longest = longest.max(Some(after)),
            Ok(after) => {
                late.push(format!("{}: {:.2} s (limit {} s)", one.title(), after.as_secs_f64(), limit.as_secs_f64()));
            }
            Err(_) => late.push(format!("{}: not before the masters returned", one.title())),
        }
    }
    match longest {
        _ if !late.is_empty() => Err(some(&late)),
        Some(longest) => Ok(format!("after {:.2} s at most", longest.as_secs_f64())),
        None => Ok("no worker was rebooted without masters".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::applications::sample::rebooted;

    #[test]
    fn a_slow_boot_is_named() {
        let mut evidence = rebooted();
        assert_eq!(check(&evidence).unwrap(), "after 1.00 s at most");
        evidence.injected[0].pair.as_mut().unwrap().served = Ok(Duration::from_millis(5100));
        assert_eq!(check(&evidence).unwrap_err(), "no-quorum-reboot of w1: 5.10 s (limit 5 s)");
        evidence.injected[0].pair.as_mut().unwrap().served = Err("no pod runs".into());
        assert!(check(&evidence).unwrap_err().ends_with("not before the masters returned"));
    }
}
