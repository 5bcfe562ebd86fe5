//! WAL fsync latency, over the last few hundred flushes.

use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

const SAMPLES: usize = 512;
/// The flushes that count as recent.
const RECENT: usize = 9;
/// A flush of this length is slow.
pub(crate) const SLOW_FLUSH: Duration = Duration::from_millis(400);
/// Consecutive slow flushes of this length in all are a stall.
const STALL: Duration = Duration::from_secs(1);

/// How a disk has been doing. Members send it to each other as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Flushes {
    /// The median of the recent flushes.
    pub(crate) typical: Duration,
    /// The longest recent flush, or the 99th percentile if that is more.
    pub(crate) worst: Duration,
    /// How long the flush in progress has taken so far.
    pub(crate) pending: Duration,
    /// The time since the last flush ended.
    pub(crate) since_last: Option<Duration>,
}

#[derive(Default)]
struct Samples {
    micros: Vec<u32>,
    next: usize,
    started: Option<Instant>,
    ended: Option<Instant>,
    slow: Option<SlowRun>,
    /// A vote waits for the disk.
    is_voting: bool,
}

/// The last flushes, all of them slow.
#[derive(Clone, Copy)]
struct SlowRun {
    total: Duration,
    /// A flush that begins later does not belong to it: the disk was idle for longer than its last flush took.
    until: Instant,
}

impl Samples {
    /// The total of the slow flushes that one which begins at `start` continues.
    fn slow_before(&self, start: Instant) -> Duration {
        self.slow.filter(|run| start <= run.until).map_or(Duration::ZERO, |run| run.total)
    }
}

/// A ring of durations, and all of them in a histogram.
pub(super) struct Latency {
    samples: Mutex<Samples>,
    histogram: Histogram,
}

impl Default for Latency {
    fn default() -> Self {
        // etcd's buckets: from 1 ms, doubling.
        Self { samples: Mutex::default(), histogram: Histogram::new(exponential_buckets(0.001, 2.0, 14)) }
    }
}

impl Latency {
    pub(super) fn histogram(&self) -> Histogram {
        self.histogram.clone()
    }

    pub(super) fn begin(&self) {
        self.samples.lock().started = Some(Instant::now());
    }

    pub(super) fn end(&self) {
        let mut samples = self.samples.lock();
        let Some(started) = samples.started.take() else { return };
        let ended = Instant::now();
        samples.ended = Some(ended);
        let taken = ended - started;
        let total = samples.slow_before(started) + taken;
        samples.slow = (taken >= SLOW_FLUSH).then(|| SlowRun { total, until: ended + taken });
        self.histogram.observe(taken.as_secs_f64());
        let micros = u32::try_from(taken.as_micros()).unwrap_or(u32::MAX);
        if samples.micros.len() < SAMPLES {
            samples.micros.push(micros);
        } else {
            let next = samples.next;
            samples.micros[next] = micros;
            samples.next = (next + 1) % SAMPLES;
        }
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.samples.lock().micros.len()
    }

    pub(super) fn pending(&self) -> Duration {
        self.samples.lock().started.map_or(Duration::ZERO, |started| started.elapsed())
    }

    pub(super) fn set_voting(&self, is_voting: bool) {
        self.samples.lock().is_voting = is_voting;
    }

    /// Whether slow flushes have followed each other for long, or hold up a vote.
    pub(super) fn is_stalled(&self) -> bool {
        let (samples, now) = (self.samples.lock(), Instant::now());
        let start = samples.started.unwrap_or(now);
        let pending = Some(now - start).filter(|pending| *pending >= SLOW_FLUSH).unwrap_or_default();
        samples.slow_before(start) + pending >= if samples.is_voting { SLOW_FLUSH } else { STALL }
    }

    pub(super) fn flushes(&self, assumed: Duration) -> Flushes {
        let (mut recent, ended) = {
            let samples = self.samples.lock();
            let (newer, older) = samples.micros.split_at(samples.next);
            (older.iter().chain(newer).rev().take(RECENT).copied().collect::<Vec<_>>(), samples.ended)
        };
        recent.sort_unstable();
        let duration = |micros: Option<&u32>| micros.map_or(assumed, |micros| Duration::from_micros((*micros).into()));
        Flushes {
            typical: duration(recent.get(recent.len().saturating_sub(1) / 2)),
            worst: duration(recent.last()).max(self.p99()),
            pending: self.pending(),
            since_last: ended.map(|at| at.elapsed()),
        }
    }

    pub(super) fn p99(&self) -> Duration {
        let mut micros = self.samples.lock().micros.clone();
        if micros.is_empty() {
            return Duration::ZERO;
        }
        let rank = (micros.len() * 99 / 100).min(micros.len() - 1);
        let (_, value, _) = micros.select_nth_unstable(rank);
        Duration::from_micros(u64::from(*value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_stall_spans_consecutive_slow_flushes() {
        // Flushes and the pause after each, in milliseconds.
        type Steps = &'static [(u64, u64)];
        let cases: [(Steps, bool, bool, &str); 7] = [
            (&[(900, 500)], false, false, "one slow flush"),
            (&[(500, 0), (500, 10)], false, true, "two in a row"),
            (&[(500, 600), (500, 10)], false, false, "with a pause between them"),
            (&[(500, 0), (500, 600)], false, false, "idle since"),
            (&[(900, 0), (900, 0), (5, 0)], false, false, "fast again"),
            (&[(500, 0)], true, true, "a vote waits"),
            (&[(300, 0), (300, 0), (300, 0), (300, 0)], true, false, "none is slow"),
        ];
        for (steps, is_voting, expected, what) in cases {
            let latency = Latency::default();
            latency.set_voting(is_voting);
            for (flush, pause) in steps {
                latency.begin();
                tokio::time::advance(Duration::from_millis(*flush)).await;
                latency.end();
                tokio::time::advance(Duration::from_millis(*pause)).await;
            }
            assert_eq!(latency.is_stalled(), expected, "{what}");
        }
    }
}
