//! When this master saw each retained revision, to the second. The store keeps no times.

use std::collections::VecDeque;

use jiff::Timestamp;
use parking_lot::Mutex;

/// The newest revision of each second in which there was a new one.
#[derive(Default)]
pub(crate) struct Timeline(Mutex<VecDeque<(i64, Timestamp)>>);

impl Timeline {
    /// Records the current revision, and forgets those before `compacted`.
    pub(crate) fn record(&self, revision: i64, compacted: i64, now: Timestamp) {
        let mut samples = self.0.lock();
        let is_first = samples.len() == 1;
        match samples.back_mut() {
            Some(last) if last.0 == revision => {}
            Some(last) if !is_first && last.1.as_second() == now.as_second() => last.0 = revision,
            _ => samples.push_back((revision, now)),
        }
        while samples.get(1).is_some_and(|(revision, _)| *revision < compacted) {
            samples.pop_front();
        }
    }

    /// When a revision was made; `None` if that was before the first sample.
    pub(crate) fn time_of(&self, revision: i64, now: Timestamp) -> Option<Timestamp> {
        let samples = self.0.lock();
        let at = samples.partition_point(|(seen, _)| *seen < revision);
        (at > 0).then(|| samples.get(at).map_or(now, |(_, time)| *time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revision_has_the_time_of_the_first_sample_that_includes_it() {
        let (timeline, at) = (Timeline::default(), |second| Timestamp::from_second(second).unwrap());
        for (revision, second) in [(10, 1), (12, 1), (12, 2), (15, 3), (20, 3), (30, 9)] {
            timeline.record(revision, 0, at(second));
        }
        let times = |revisions: [i64; 5]| revisions.map(|it| timeline.time_of(it, at(99)).map(Timestamp::as_second));
        assert_eq!(times([10, 11, 13, 21, 31]), [None, Some(1), Some(3), Some(9), Some(99)]);
        timeline.record(30, 25, at(10));
        assert_eq!(times([11, 13, 20, 25, 30]), [None, None, None, Some(9), Some(9)]);
    }
}
