//! A budget for the work that a schema causes. Schema and value both come from users, and their costs multiply.

use std::cell::Cell;
use std::time::{Duration, Instant};

use crate::validation::{Errors, Path};

/// A step takes about 10 ns.
const STEPS_MAX: usize = 25_000_000;
/// Patterns are nearly always matched far faster than their worst case. Once that adds up to so many steps, they are timed.
const UNTIMED_SEARCH_STEPS: usize = 2_000_000;
const SEARCH_TIME_MAX: Duration = Duration::from_millis(200);

/// The work done for one object.
#[derive(Debug, Default)]
pub(crate) struct Work {
    steps: Cell<usize>,
    search_steps: Cell<usize>,
    search_time: Cell<Duration>,
}

impl Work {
    /// Counts work that is about to be done. False when the budget does not cover it.
    pub(crate) fn spend(&self, steps: usize) -> bool {
        self.steps.set(self.steps.get().saturating_add(steps));
        !self.is_spent()
    }

    pub(crate) fn is_spent(&self) -> bool {
        self.steps.get() > STEPS_MAX
    }

    /// Runs a search that takes `worst_case` steps at most, unless the budget does not cover it.
    pub(crate) fn search(&self, worst_case: usize, search: impl FnOnce() -> bool) -> Option<bool> {
        if worst_case > STEPS_MAX || self.search_time.get() > SEARCH_TIME_MAX {
            self.spend(usize::MAX);
            return None;
        }
        self.search_steps.set(self.search_steps.get().saturating_add(worst_case));
        if self.search_steps.get() <= UNTIMED_SEARCH_STEPS {
            return Some(search());
        }
        let (start, found) = (Instant::now(), search());
        // A thread that was paused meanwhile has not worked for longer than the worst case.
        let longest = Duration::from_nanos(u64::try_from(worst_case).unwrap_or(u64::MAX).saturating_mul(50));
        self.search_time.set(self.search_time.get() + start.elapsed().min(longest));
        Some(found)
    }

    /// Adds what `check` finds. If the budget runs out, that is the only error, since the others may be wrong.
    pub(crate) fn report(&self, path: &Path<'_>, errors: &mut Errors, check: impl FnOnce(&mut Errors)) {
        let mut found = Errors::new();
        check(&mut found);
        if self.is_spent() {
            let detail = format!(
                "checking it exceeds the limit of {STEPS_MAX} steps: use fewer or shorter values, or simpler patterns, enums and alternatives in the schema"
            );
            errors.forbidden(path, detail);
        } else {
            errors.extend(found);
        }
    }
}
