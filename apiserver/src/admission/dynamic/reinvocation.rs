//! Tracks which mutating policies or webhooks run again in the second and last round.

use std::collections::BTreeSet;

use apimachinery::Object;

/// The state of one kind of hook across both rounds. `K` identifies an invocation.
pub(super) struct Reinvocation<K> {
    /// How many rounds have ended.
    round: u8,
    /// Invoked with `reinvocationPolicy: IfNeeded`, and the object has not changed since.
    current: BTreeSet<K>,
    /// The same, but the object has changed since.
    outdated: BTreeSet<K>,
    /// The object at the end of the first round, if a change of it would matter.
    last: Option<Object>,
}

impl<K> Default for Reinvocation<K> {
    fn default() -> Self {
        Self { round: 0, current: BTreeSet::new(), outdated: BTreeSet::new(), last: None }
    }
}

impl<K: Ord> Reinvocation<K> {
    /// Begins a round, and returns its number from 0.
    pub(super) fn begin(&mut self, object: Option<&Object>) -> u8 {
        if self.last.take().is_some_and(|last| Some(&last) != object) {
            self.outdate();
        }
        self.round
    }

    /// Makes every invocation so far that asks for it run again.
    pub(super) fn outdate(&mut self) {
        self.outdated.append(&mut self.current);
    }

    /// Whether an invocation belongs to this round.
    pub(super) fn is_due(&self, key: &K) -> bool {
        self.round == 0 || self.outdated.contains(key)
    }

    /// Records an invocation.
    pub(super) fn record(&mut self, key: K, changed: bool, reinvoke: bool) {
        if changed {
            self.outdate();
        }
        if reinvoke {
            self.current.insert(key);
        }
    }

    /// Ends a round.
    pub(super) fn end(&mut self, object: Option<&Object>) {
        self.round += 1;
        if self.round == 1 && !self.current.is_empty() {
            self.last = object.cloned();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hooks_that_ask_and_have_missed_a_change_run_again() {
        let mut object = Object::of("v1", "ConfigMap").unwrap();
        for (changed_between_rounds, expected) in [(false, vec!["first"]), (true, vec!["first", "last"])] {
            let mut state = Reinvocation::default();
            assert_eq!(state.begin(Some(&object)), 0);
            state.record("first", true, true);
            state.record("never", true, false);
            state.record("last", true, true);
            state.end(Some(&object));
            if changed_between_rounds {
                object.set("metadata.name", "other");
            }
            assert_eq!(state.begin(Some(&object)), 1);
            let due: Vec<_> = ["first", "never", "last"].into_iter().filter(|key| state.is_due(key)).collect();
            assert_eq!(due, expected);
        }
    }
}
