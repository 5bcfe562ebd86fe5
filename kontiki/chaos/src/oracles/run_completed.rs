//! The run completed, without a harness error or an interruption.

use super::{Evidence, some};

pub(super) fn check(evidence: &Evidence) -> Result<String, String> {
    if evidence.errors.is_empty() { Ok("yes".into()) } else { Err(some(&evidence.errors)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::evidence::sample::evidence;

    #[test]
    fn problem_with_the_run_itself_is_told() {
        let mut evidence = evidence();
        evidence.errors.push("interrupted".into());
        assert_eq!(check(&evidence).unwrap_err(), "interrupted");
    }
}
