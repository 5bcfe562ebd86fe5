//! During a cut, commands through the kubeconfig keep succeeding. When the clients reach no master at all, they succeed again soon
//! after healing.

use std::time::{Duration, Instant};

use kontiki_access::output::counted;

use super::{Evidence, some};
use crate::faults::cuts::Group;

/// A master gives up a write after 5 s; the client must have been moved before that. A lower `--max-gap` applies too.
const GAP_MAX: Duration = Duration::from_secs(5);

pub(super) fn check(evidence: &Evidence) -> Result<String, String> {
    let (mut broken, mut longest, mut cuts) = (Vec::new(), Duration::ZERO, 0);
    for (cut, user) in evidence.cuts() {
        cuts += 1;
        let is_total = cut.planned.fault.leaves_no_master_to(Group::Clients);
        // TCP backs off while no master is reached, whatever the user allows for a failover.
        let (from, limit) =
            if is_total { (cut.healed, GAP_MAX) } else { (user.began, GAP_MAX.min(evidence.limits.gap)) };
        let marks: Vec<Instant> = std::iter::once(from).chain(user.successes().filter(|at| *at > from)).collect();
        let gap = marks.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default();
        let why = user.commands.iter().rev().find_map(|command| command.failure.as_deref()).unwrap_or("no response");
        if marks.last().is_none_or(|last| *last <= cut.healed) {
            broken.push(format!("{}: no command succeeded after healing ({why})", cut.title()));
        } else if gap > limit {
            let (gap, limit) = (gap.as_secs_f64(), limit.as_secs_f64());
            broken.push(format!("{}: no command succeeded for {gap:.2} s (limit {limit} s; {why})", cut.title()));
        }
        longest = longest.max(gap);
    }
    match cuts {
        0 => Ok("there was no cut".into()),
        _ if broken.is_empty() => Ok(format!("{}; longest wait {:.2} s", counted(cuts, "cut"), longest.as_secs_f64())),
        _ => Err(some(&broken)),
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::oracles::evidence::sample::with_cut;

    /// The commands of these seconds of a cut that lasts for 12 s fail.
    fn outcome(fault: &str, failing: Range<usize>) -> Result<String, String> {
        let mut evidence = with_cut(fault);
        for command in &mut evidence.injected[0].user.as_mut().unwrap().commands[failing] {
            command.failure = Some("status 504".into());
        }
        check(&evidence)
    }

    #[test]
    fn a_client_that_stays_with_the_victim_is_found() {
        assert_eq!(outcome("cut-masters", 0..1).unwrap(), "1 cut; longest wait 1.00 s");
        let stuck = "cut-masters of m1: no command succeeded for 12.00 s (limit 5 s; status 504)";
        assert_eq!(outcome("cut-masters", 0..12).unwrap_err(), stuck);
        assert!(outcome("cut-clients-out", 4..10).unwrap_err().contains("for 7.00 s"));
    }

    #[test]
    fn clients_without_any_master_are_excused_until_healing_only() {
        outcome("split-masters-clients", 0..12).unwrap();
        assert!(outcome("split-masters-clients", 0..14).unwrap_err().contains("after healing"));
        assert!(outcome("split-masters-nodes", 0..12).is_err());
    }
}
