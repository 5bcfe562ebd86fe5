//! The promises that hold while one tenant overloads the masters.

use kontiki_access::output::counted;

use super::{Evidence, evidence::Overloaded, some};

/// No server or agent ends, from the start of the overload until its namespace is gone.
pub(super) fn nobody_dies(evidence: &Evidence) -> Result<String, String> {
    each(evidence, |seen| (!seen.dead.is_empty()).then(|| format!("{} died", seen.dead.join(", "))))
}

/// Every rollout in the run's namespace finishes while the overload lasts, and there is at least one.
pub(super) fn rollouts_finish(evidence: &Evidence) -> Result<String, String> {
    each(evidence, |seen| match seen.rollouts.as_slice() {
        [] => Some("it ended before any rollout had".to_owned()),
        all => all.iter().find_map(|rollout| rollout.clone().err()),
    })
}

/// The tenant's own objects are at least as new as it was told.
pub(super) fn tenant_writes_stay(evidence: &Evidence) -> Result<String, String> {
    each(evidence, |seen| match &seen.read_back {
        Ok(all) => {
            let lost = all.iter().find(|object| object.found < Some(object.acknowledged))?;
            Some(format!("revision {} of {} is lost", lost.acknowledged, lost.name))
        }
        Err(why) => Some(format!("its objects cannot be read: {why}")),
    })
}

/// Deleting the tenant's namespace works, however full it is.
pub(super) fn namespace_goes(evidence: &Evidence) -> Result<String, String> {
    each(evidence, |seen| seen.removal.clone().err())
}

fn each(evidence: &Evidence, violation: impl Fn(&Overloaded) -> Option<String>) -> Result<String, String> {
    let broken: Vec<String> = evidence
        .overloads()
        .filter_map(|(one, seen)| Some(format!("{}: {}", one.planned.fault.name, violation(seen)?)))
        .collect();
    match evidence.overloads().count() {
        0 => Ok("there was no overload".into()),
        all if broken.is_empty() => Ok(format!("in {all} of {}", counted(all, "overload"))),
        _ => Err(some(&broken)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::{evidence::sample::with_overload, judge};

    /// The violations that all oracles together find.
    fn violations(spoil: impl FnOnce(&mut Overloaded)) -> Vec<String> {
        let mut evidence = with_overload();
        spoil(evidence.injected[0].overloaded.as_mut().unwrap());
        judge(&evidence).into_iter().filter_map(|finding| finding.outcome.err()).collect()
    }

    #[test]
    fn a_death_is_found() {
        assert_eq!(violations(|_| {}), [""; 0]);
        assert_eq!(violations(|seen| seen.dead.push("server on m2".into())), ["overload-rewrite: server on m2 died"]);
    }

    #[test]
    fn a_rollout_that_stalls_or_is_missing_is_found() {
        assert_eq!(violations(|seen| seen.rollouts.push(Err("stalled".into()))), ["overload-rewrite: stalled"]);
        assert_eq!(violations(|seen| seen.rollouts.clear()), ["overload-rewrite: it ended before any rollout had"]);
    }

    #[test]
    fn an_object_may_be_newer_than_acknowledged_but_neither_older_nor_gone() {
        let with = |found| violations(|seen| seen.read_back.as_mut().unwrap()[0].found = found);
        assert_eq!(with(Some(41)), [""; 0]);
        for found in [Some(39), None] {
            assert_eq!(with(found), ["overload-rewrite: revision 40 of large-0 is lost"]);
        }
        assert_eq!(violations(|seen| seen.read_back = Err("timeout".into())).len(), 1);
    }

    #[test]
    fn a_namespace_that_stays_is_found() {
        assert_eq!(violations(|seen| seen.removal = Err("still there".into())), ["overload-rewrite: still there"]);
    }

    #[test]
    fn an_overload_excuses_no_gap_of_writes() {
        assert_eq!(with_overload().without_majority(), []);
    }
}
