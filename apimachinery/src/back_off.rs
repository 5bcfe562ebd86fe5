//! The exponential back-off that all retry loops share.

use std::time::Duration;

/// A pause between attempts that doubles with each failure, from `first` to `most`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackOff {
    /// The pause after the first failure.
    pub first: Duration,
    /// The longest pause.
    pub most: Duration,
}

impl Default for BackOff {
    fn default() -> Self {
        Self::millis(10, 60_000)
    }
}

impl BackOff {
    /// A back-off with these bounds in milliseconds.
    pub const fn millis(first: u64, most: u64) -> Self {
        Self { first: Duration::from_millis(first), most: Duration::from_millis(most) }
    }

    /// The pause before the next attempt, when so many retries have been made.
    pub fn after(self, retries: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(retries)).min(self.most)
    }

    /// The pause that follows `previous`. The first one follows zero.
    pub fn next(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.first).min(self.most)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_within_their_bounds_and_never_overflow() {
        let back_off = BackOff::millis(100, 500);
        let by_count = [0, 1, 2, 3, u32::MAX].map(|retries| back_off.after(retries).as_millis());
        assert_eq!(by_count, [100, 200, 400, 500, 500]);

        let previous = [Duration::ZERO, back_off.first, Duration::MAX];
        assert_eq!(previous.map(|pause| back_off.next(pause).as_millis()), [100, 200, 500]);
    }
}
