//! A component's environment: wall-clock time and randomness.
//!
//! Components never get these from the system, so a simulation can control them and reproduce a run from its seed.
//! Timeouts use tokio's clock, which a simulation also controls.

mod injected_bug;

use std::{fmt, ops::Range, sync::Arc};

use jiff::Timestamp;

pub use injected_bug::InjectedBug;

/// Reads a clock.
pub type Clock = dyn Fn() -> Timestamp + Send + Sync;

/// Draws 64 bits.
pub type Random = dyn Fn() -> u64 + Send + Sync;

/// The clock and the source of randomness of a component. Clones share both.
#[derive(Clone)]
pub struct Env {
    clock: Arc<Clock>,
    random: Arc<Random>,
    injected_bug: Option<InjectedBug>,
}

impl fmt::Debug for Env {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Env").field("injected_bug", &self.injected_bug).finish_non_exhaustive()
    }
}

impl Env {
    /// The system's clock and randomness.
    pub fn real() -> Self {
        Self::new(crate::clock::now, rand::random::<u64>)
    }

    /// An environment with the given clock and randomness.
    pub fn new(
        clock: impl Fn() -> Timestamp + Send + Sync + 'static,
        random: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        Self { clock: Arc::new(clock), random: Arc::new(random), injected_bug: None }
    }

    /// Injects a bug, which has no effect without the feature `injected-bugs`.
    #[must_use]
    pub fn with(self, injected_bug: Option<InjectedBug>) -> Self {
        Self { injected_bug, ..self }
    }

    /// The time of day.
    pub fn now(&self) -> Timestamp {
        (self.clock)()
    }

    /// Any number.
    pub fn random(&self) -> u64 {
        (self.random)()
    }

    /// A number of a range that is not empty.
    pub fn pick(&self, range: Range<u128>) -> u128 {
        let width = range.end.saturating_sub(range.start).max(1);
        let bits = u128::from(self.random()) << 64 | u128::from(self.random());
        range.start + bits % width
    }

    /// A share from nothing to, but without, the whole.
    pub fn share(&self) -> f64 {
        // As many bits as a fraction has.
        (self.random() >> 11) as f64 / (1_u64 << 53) as f64
    }

    /// Whether this bug is injected.
    pub fn has(&self, bug: InjectedBug) -> bool {
        cfg!(feature = "injected-bugs") && self.injected_bug == Some(bug)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_drawn_lies_in_its_range() {
        for bits in [0, 1, u64::MAX / 2, u64::MAX] {
            let env = Env::new(|| Timestamp::UNIX_EPOCH, move || bits);
            assert!((5..9).contains(&env.pick(5..9)));
            assert!((0.0..1.0).contains(&env.share()));
        }
    }
}
