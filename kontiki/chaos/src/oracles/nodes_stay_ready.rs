//! Every node stays Ready: no partition outlasts the node grace period, and agent restarts and clock faults must not
//! affect readiness. Only a host that a fault may keep away for longer is merely Ready again in the end.

use kontiki_access::output::counted;

use super::{Evidence, some};
use crate::faults::{BY_VICTIM, harmless::LONG_CUT, no_quorum::Second, schedule::Planned};

pub(super) fn check(evidence: &Evidence) -> Result<String, String> {
    let (before, after) = &evidence.nodes;
    // Such a worker is off for as long as the replacement of its pod takes.
    let was_given_up =
        |node: &String| evidence.pairs().any(|(_, pair)| pair.second == Second::Replaced && pair.worker == *node);
    let was_lost = |node: &String| {
        let mut own = evidence.injected.iter().filter(|one| one.hosts.contains(node));
        own.any(|one| {
            let Planned { fault, lasts, .. } = one.planned;
            if fault.is_harmless() {
                return *fault == LONG_CUT;
            }
            let is_users_choice = BY_VICTIM.contains(fault) || (lasts > fault.lasts && !fault.fills_run());
            is_users_choice || (fault.loses_machines() && !fault.is_of_path())
        })
    };
    let mut wrong = Vec::new();
    for (node, ready) in before {
        match (after.get(node), ready) {
            (Some(Some(since)), Some(before)) if since == before || was_given_up(node) || was_lost(node) => {}
            (Some(Some(since)), _) => wrong.push(format!("{node} is Ready since {since} only")),
            (Some(None), _) => wrong.push(format!("{node} is not Ready")),
            (None, _) => wrong.push(format!("{node} is gone")),
        }
    }
    if wrong.is_empty() { Ok(counted(before.len(), "node")) } else { Err(some(&wrong)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::evidence::sample::evidence;

    #[test]
    fn a_node_that_was_not_ready_for_a_while_is_named() {
        let mut evidence = evidence();
        evidence.nodes.1.insert("w1".into(), Some("2026-01-01T00:00:09Z".into()));
        assert_eq!(check(&evidence).unwrap_err(), "w1 is Ready since 2026-01-01T00:00:09Z only");
        evidence.nodes.1.insert("w1".into(), None);
        assert_eq!(check(&evidence).unwrap_err(), "w1 is not Ready");
        evidence.nodes.1.clear();
        assert_eq!(check(&evidence).unwrap_err(), "w1 is gone");
    }

    #[test]
    fn of_the_harmless_faults_only_the_long_cut_may_cost_its_victim_its_readiness() {
        for (fault, passes) in [("harmless-long-cut", true), ("harmless-switch", false)] {
            let mut evidence = evidence();
            let one = &mut evidence.injected[0];
            one.planned.fault = crate::faults::find(fault).unwrap();
            one.planned.lasts = std::time::Duration::from_secs(60);
            one.hosts = vec!["w1".into()];
            evidence.nodes.1.insert("w1".into(), Some("2026-01-01T00:00:09Z".into()));
            assert_eq!(check(&evidence).is_ok(), passes, "{fault}");
        }
    }
}
