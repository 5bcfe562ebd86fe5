//! The user's `--workload` command did not fail.

use super::Evidence;
use crate::clients::workload::Ended;

pub(super) fn check(evidence: &Evidence) -> Result<String, String> {
    match &evidence.workload {
        None => Ok("none was named".into()),
        Some(Ended::Asked) => Ok("it ran until it was stopped".into()),
        Some(Ended::Done) => Ok("it exited successfully".into()),
        Some(Ended::Failed(why)) => Err(why.clone()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::evidence::sample::evidence;

    #[test]
    fn a_workload_that_failed_is_quoted() {
        let mut evidence = evidence();
        evidence.workload = Some(Ended::Asked);
        check(&evidence).unwrap();
        evidence.workload = Some(Ended::Failed("exit status: 1: no luck".into()));
        assert_eq!(check(&evidence).unwrap_err(), "exit status: 1: no luck");
    }
}
