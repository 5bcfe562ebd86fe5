//! After each second fault, the worker and all clients are served again before any master returns.

use kontiki_access::output::counted;

use super::NOT_CHECKED;
use crate::oracles::{Evidence, some};

pub(crate) fn check(evidence: &Evidence) -> Result<String, String> {
    let failed =
        evidence.pairs().filter_map(|(one, pair)| Some(format!("{}: {}", one.title(), pair.served.as_ref().err()?)));
    let failed: Vec<String> = failed.collect();
    match evidence.pairs().count() {
        0 => Ok(NOT_CHECKED.into()),
        all if failed.is_empty() => Ok(format!("{all} of {}", counted(all, "time"))),
        _ => Err(some(&failed)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::applications::sample::rebooted;

    #[test]
    fn a_worker_that_waits_for_the_masters_is_named() {
        let mut evidence = rebooted();
        assert_eq!(check(&evidence).unwrap(), "1 of 1 time");
        evidence.injected[0].pair.as_mut().unwrap().served = Err("no proxy runs on w1".into());
        assert_eq!(check(&evidence).unwrap_err(), "no-quorum-reboot of w1: no proxy runs on w1");
    }
}
