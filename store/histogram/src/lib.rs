//! The histograms that openraft counts its batches in, in half a kilobyte each.
//!
//! This takes the place of the crate of the same name (`[patch.crates-io]` in the workspace's `Cargo.toml`). That one makes tables
//! for each of its sixteen resolutions as soon as there is a histogram, 28 MiB in all: half of what an idle master needs. openraft
//! makes histograms whether or not anybody asks for its statistics, and Kontiki does not. What openraft calls without its feature
//! `runtime-stats` is here; with it, it does not compile.

use std::{fmt, marker::PhantomData};

/// A value has as many significant bits as its group's number says: 0, 1, 2 to 3, 4 to 7 and so on.
const GROUPS: usize = u64::BITS as usize + 1;

/// How often values of each order of magnitude (to base 2) were recorded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: Box<[u64; GROUPS]>,
    kind: PhantomData<T>,
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self { counts: Box::new([0; GROUPS]), kind: PhantomData }
    }
}

impl<T> Histogram<T> {
    /// An empty one.
    pub fn new() -> Self {
        Self::default()
    }

    /// Counts a value.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Counts a value `times` times.
    pub fn record_n(&mut self, value: u64, times: u64) {
        let group = (u64::BITS - value.leading_zeros()) as usize;
        self.counts[group] += times;
    }

    /// The usual percentiles, each rounded down to a power of two.
    pub fn percentile_stats(&self) -> PercentileStats {
        let samples = self.counts.iter().sum();
        let [p0_1, p1, p5, p10, p50, p90, p99, p99_9] =
            [1, 10, 50, 100, 500, 900, 990, 999].map(|permille| self.at_rank(samples, permille));
        PercentileStats { samples, p0_1, p1, p5, p10, p50, p90, p99, p99_9 }
    }

    /// The lowest value of the group in which so many of a thousand samples are reached.
    fn at_rank(&self, samples: u64, permille: u64) -> u64 {
        let rank = (u128::from(samples) * u128::from(permille)).div_ceil(1000);
        let mut reached = 0;
        let group = self.counts.iter().position(|count| {
            reached += u128::from(*count);
            reached >= rank.max(1)
        });
        group.and_then(|group| group.checked_sub(1)).map_or(0, |bits| 1 << bits)
    }
}

/// What is told of a histogram; `p0_1` is the value that one sample of a thousand does not exceed, and so on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "each is the percentile of its name")]
pub struct PercentileStats {
    /// How many values were recorded.
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// Several histograms that belong together.
#[derive(Clone, Debug, Default)]
pub struct AsciiChart(Vec<(&'static str, Histogram)>);

impl AsciiChart {
    /// One of none.
    pub fn new() -> Self {
        Self::default()
    }

    /// With one more.
    #[must_use]
    #[allow(clippy::should_implement_trait, reason = "openraft calls it so")]
    pub fn add(mut self, name: &'static str, histogram: Histogram) -> Self {
        self.0.push((name, histogram));
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_right_to_the_power_of_two() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p50, 0);
        for value in 1..=1000 {
            histogram.record(value);
        }
        histogram.record_n(u64::MAX, 1);
        let told = histogram.percentile_stats();
        assert_eq!((told.samples, told.p0_1, told.p10, told.p50, told.p99_9), (1001, 2, 64, 256, 512));
        histogram.record_n(u64::MAX, 1000);
        assert_eq!(histogram.percentile_stats().p99, 1 << 63);
    }
}
