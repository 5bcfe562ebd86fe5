//! Computes CPU rates from the CPU time in earlier samples.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::Instant;

use super::sample::{Rate, Sample, Usage};

/// The usual window of metrics-server. Over less time, a short burst would look like load to an autoscaler.
const MIN_WINDOW: Duration = Duration::from_secs(15);
/// The average since a container's start stands in for a rate only while the container is this young.
const MAX_WINDOW_FROM_START: Duration = Duration::from_secs(30);

/// When a cgroup was read and its CPU time then, oldest first.
type Readings = VecDeque<(Instant, u64)>;

/// The recent readings of each cgroup that the last sample had.
#[derive(Debug, Default)]
pub(super) struct Rates(BTreeMap<String, Readings>);

impl Rates {
    /// Sets the rates in the sample, and remembers it.
    pub(super) fn fill_in(&mut self, sample: &mut Sample) {
        let (mut before, time) = (std::mem::take(&mut self.0), sample.time);
        let mut fill = |usage: &mut Usage| {
            let mut readings = before.remove(&usage.cgroup.id).unwrap_or_default();
            usage.rate = advance(&mut readings, usage).or_else(|| since_start(usage, time));
            self.0.insert(usage.cgroup.id.clone(), readings);
        };
        fill(&mut sample.node);
        for pod in &mut sample.pods {
            fill(&mut pod.usage);
            for container in &mut pod.containers {
                fill(&mut container.usage);
            }
        }
    }
}

/// Adds a reading, and returns the rate since the latest one that is old enough.
fn advance(readings: &mut Readings, usage: &Usage) -> Option<Rate> {
    let (now, cpu_nanos) = (usage.read_at, usage.cgroup.basic.cpu_nanos);
    // The cgroup was made anew, or has just been removed.
    if readings.back().is_some_and(|(_, earlier)| *earlier > cpu_nanos) {
        readings.clear();
    }
    readings.push_back((now, cpu_nanos));
    while readings.get(1).is_some_and(|(at, _)| now.duration_since(*at) >= MIN_WINDOW) {
        readings.pop_front();
    }
    let (at, earlier) = readings.front()?;
    rate(cpu_nanos - earlier, now.duration_since(*at))
}

fn since_start(usage: &Usage, now: Timestamp) -> Option<Rate> {
    let age = Duration::try_from(now.duration_since(usage.started?)).ok()?;
    rate(usage.cgroup.basic.cpu_nanos, age).filter(|_| age <= MAX_WINDOW_FROM_START)
}

fn rate(cpu_nanos: u64, window: Duration) -> Option<Rate> {
    if window < MIN_WINDOW {
        return None;
    }
    let nano_cores = u64::try_from(u128::from(cpu_nanos) * 1_000_000_000 / window.as_nanos()).ok()?;
    Some(Rate { nano_cores, window })
}
