//! Measures a probe's looks: its outages, its share of failures, and its latency.

use std::time::{Duration, Instant};

use crate::clients::probes::{Outage, PERIOD, STEADY, Sample};

/// A probe has stalled when no success comes for this much longer than usual.
const STALL: Duration = Duration::from_secs(1);

/// An outage lasts from when a failed look was due until a success that [`STEADY`] without a failure follows. A stall is an outage too,
/// and counts from less than [`STALL`] if the `allowed` outage is that short.
pub(super) fn outages(samples: &[Sample], allowed: Duration) -> Vec<Outage> {
    let mut successes = Vec::from_iter(samples.iter().filter(|it| it.failure.is_none()).map(|it| it.took));
    successes.sort_unstable();
    let patience = allowed.min(STALL) + successes.get(successes.len() / 2).copied().unwrap_or_default();

    let mut outages = Vec::new();
    let mut next_due: Option<Instant> = None;
    let mut failing = None;
    for sample in samples {
        let ended = sample.ended();
        let expected = next_due.unwrap_or(sample.began);
        let due = expected.min(sample.began);
        if let Some(reason) = &sample.failure {
            failing.get_or_insert((due, reason.as_str()));
            continue;
        }

        let stalled = (ended > expected + patience).then_some((due, "it stalled"));
        if let Some((from, reason)) = failing.take().or(stalled) {
            add(&mut outages, from, ended, reason);
        }
        next_due = next_due.max(Some(ended + PERIOD));
    }

    if let Some(((from, reason), last)) = failing.zip(samples.last()) {
        add(&mut outages, from, last.ended(), reason);
    }
    outages
}

/// Joins it to the previous one unless the time between them was steady.
fn add(outages: &mut Vec<Outage>, from: Instant, to: Instant, reason: &str) {
    match outages.last_mut() {
        Some(last) if from < last.from + last.lasted + STEADY => last.lasted = last.lasted.max(to - last.from),
        _ => outages.push(Outage { from, lasted: to - from, reason: reason.to_owned() }),
    }
}

/// The share of the requests that failed, in per cent.
pub(super) fn failed_percent(samples: &[Sample]) -> f64 {
    let failed = requests(samples).filter(|(sample, _)| sample.failure.is_some()).count();
    100.0 * failed as f64 / requests(samples).count().max(1) as f64
}

/// The time within which so many per cent of the requests ended, also those that failed.
pub(super) fn latency(samples: &[Sample], percentile: f64) -> Duration {
    let mut times = Vec::from_iter(requests(samples).map(|(_, took)| took));
    times.sort_unstable();
    let wanted = percentile * times.len() as f64 / 100.0;
    let mut ranked = times.iter().zip(1_u32..);
    ranked.find(|(_, rank)| f64::from(*rank) >= wanted).map_or(Duration::ZERO, |(time, _)| *time)
}

/// Each look with its duration. One that has kept the next from beginning also stands for those that were due meanwhile, which would
/// have waited until its end.
fn requests(samples: &[Sample]) -> impl Iterator<Item = (&Sample, Duration)> {
    samples.iter().enumerate().flat_map(|(index, sample)| {
        let to_next = samples.get(index + 1).map_or(PERIOD, |next| next.began - sample.began);
        let offsets = (0..).map(|number| PERIOD * number);
        let due = offsets.take_while(move |offset| offset.is_zero() || *offset + PERIOD <= to_next.min(sample.took));
        due.map(move |offset| (sample, sample.took - offset))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each as its start and duration in milliseconds, and whether it failed.
    fn samples(all: &[(u64, u64, bool)]) -> Vec<Sample> {
        let start = Instant::now();
        let sample = |(began, took, failed): &(u64, u64, bool)| Sample {
            began: start + Duration::from_millis(*began),
            took: Duration::from_millis(*took),
            failure: failed.then(|| "down".to_owned()),
        };
        all.iter().map(sample).collect()
    }

    fn lengths(all: &[(u64, u64, bool)]) -> Vec<u128> {
        outages(&samples(all), STALL).iter().map(|outage| outage.lasted.as_millis()).collect()
    }

    #[test]
    fn an_outage_lasts_until_the_successes_are_steady() {
        let failing = |failed: &[u64]| Vec::from_iter((0..12).map(|it| (it * 200, 10, failed.contains(&it))));
        assert_eq!(lengths(&failing(&[])), [0; 0]);
        assert_eq!(lengths(&failing(&[1, 2])), [410]);
        assert_eq!(lengths(&failing(&[1, 4])), [810]);
        assert_eq!(lengths(&failing(&[1, 11])), [210, 10]);
    }

    #[test]
    fn a_stall_is_an_outage_but_a_steady_slowness_is_none() {
        assert_eq!(lengths(&[(0, 10, false), (200, 3000, false), (3200, 10, false), (3400, 10, false)]), [3000]);
        assert_eq!(lengths(&[(0, 2000, false), (2000, 2000, false), (4000, 2100, false)]), [0; 0]);
        assert_eq!(lengths(&Vec::from_iter((0..30).map(|it| (it * 200, it.min(18) * 100, false)))), [0; 0]);
    }

    #[test]
    fn a_look_that_hangs_counts_for_all_that_were_due_meanwhile() {
        let in_turn = samples(&[(0, 10, false), (200, 1600, true), (1800, 10, false)]);
        assert!((failed_percent(&in_turn) - 80.0).abs() < 1e-9);
        assert_eq!([50.0, 100.0].map(|it| latency(&in_turn, it).as_millis()), [600, 1600]);

        let side_by_side = samples(&[(0, 10, false), (200, 1600, true), (400, 10, false), (600, 10, false)]);
        assert!((failed_percent(&side_by_side) - 25.0).abs() < 1e-9);
    }
}
