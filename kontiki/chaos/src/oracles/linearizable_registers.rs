//! The history of every register is linearizable.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use super::Evidence;
use crate::linearizability::{self, Effect, Step, Verdict};

pub(super) fn check(evidence: &Evidence) -> Result<String, String> {
    let mut registers: BTreeMap<&str, Vec<Step<String>>> = BTreeMap::new();
    // Clients begin before the run does: counted from there, all that they did until then would be at once.
    let first = evidence.operations.iter().map(|operation| operation.began).min();
    let time = |at: Instant| first.map_or(Duration::ZERO, |first| at.saturating_duration_since(first));
    for operation in &evidence.operations {
        let step =
            Step { effect: operation.effect.clone(), began: time(operation.began), ended: operation.ended.map(time) };
        registers.entry(&operation.register).or_default().push(step);
    }
    for (register, steps) in &registers {
        match linearizability::check(steps.clone()) {
            Verdict::Linearizable => {}
            Verdict::NotLinearizable => {
                return Err(format!("no order of the {} operations of {register} explains its responses", steps.len()));
            }
            Verdict::Undecided => {
                return Err(format!(
                    "the search for an order of the {} operations of {register} was abandoned",
                    steps.len()
                ));
            }
        }
    }
    if !evidence.operations.iter().any(|operation| matches!(operation.effect, Effect::Read(_))) {
        return Err("no read was answered: nothing is proven".into());
    }
    let unknown = evidence.operations.iter().filter(|operation| operation.ended.is_none()).count();
    Ok(format!(
        "{} operations on {} registers, {unknown} of unknown outcome",
        evidence.operations.len(),
        registers.len()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::evidence::sample::evidence;

    #[test]
    fn a_stale_read_is_found_and_an_unknown_write_excuses_what_it_explains() {
        let mut evidence = evidence();
        evidence.operations[2].effect = Effect::Read(Some("a".into()));
        assert!(check(&evidence).unwrap_err().contains("no order"));
        evidence.epoch += Duration::from_secs(60);
        assert!(check(&evidence).unwrap_err().contains("no order"), "what came before the run has an order, too");
        evidence.operations[1].ended = None;
        check(&evidence).unwrap();
    }

    #[test]
    fn a_history_without_a_read_proves_nothing() {
        let mut evidence = evidence();
        evidence.operations.pop();
        assert!(check(&evidence).unwrap_err().contains("nothing is proven"));
    }
}
