//! The random choices of all families.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::Value;

use crate::{generate::pick, histories::history::Action};

/// No controller removes this finalizer.
pub(super) const HOLD: &str = "example.com/hold";

pub(super) struct Dice(StdRng);

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        Self(StdRng::seed_from_u64(seed))
    }

    pub(super) fn chance(&mut self, percent: u32) -> bool {
        self.0.random_ratio(percent, 100)
    }

    pub(super) fn between(&mut self, least: usize, most: usize) -> usize {
        self.0.random_range(least..=most)
    }

    pub(super) fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        pick(&mut self.0, choices).clone()
    }

    pub(super) fn weighted<T: Copy>(&mut self, choices: &[(T, usize)]) -> T {
        self.pick(&Vec::from_iter(choices.iter().flat_map(|(choice, weight)| vec![*choice; *weight])))
    }

    /// Sets each of the fields with this chance, to one of the values in its list.
    pub(super) fn sprinkle(&mut self, object: &mut Value, percent: u32, fields: &Value) {
        for (name, values) in fields.as_object().into_iter().flatten() {
            if let Some(values) = values.as_array().filter(|_| self.chance(percent)) {
                object[name] = self.pick(values);
            }
        }
    }

    pub(super) fn deletion(&mut self, target: &str) -> Action {
        let cascade = self.pick(&[None, Some("Background"), Some("Foreground"), Some("Orphan")]);
        Action::Delete { target: target.to_owned(), cascade: cascade.map(str::to_owned) }
    }
}
