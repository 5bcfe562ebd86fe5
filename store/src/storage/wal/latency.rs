//! WAL fsync latency, over the last few hundred flushes.

use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

const SAMPLES: usize = 512;
/// The flushes that count as recent.
const RECENT: usize = 9;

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
