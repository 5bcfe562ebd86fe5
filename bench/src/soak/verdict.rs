//! The verdict of a soak test: each measure of the last quarter is within a tenth of the second quarter's.

use std::{collections::BTreeSet, fmt, ops::Range, time::Duration};

use anyhow::{Context as _, Result, ensure};

const GROWTH_MAX: f64 = 0.1;
/// A difference of so many MiB, descriptors or threads is noise, even where it is more than a tenth.
const NOISE: f64 = 2.0;

#[derive(Clone, Copy)]
pub(super) enum Measure {
    Memory,
    Descriptors,
    Threads,
    Disk,
}

impl Measure {
    pub(super) const ALL: [Self; 4] = [Self::Memory, Self::Descriptors, Self::Threads, Self::Disk];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Memory => "anonymous memory in MiB",
            Self::Descriptors => "descriptors",
            Self::Threads => "threads",
            Self::Disk => "disk in MiB",
        }
    }

    /// The median, which a burst does not move. For the disk it is the peak, because the log fills and is cut in long cycles.
    fn level(self, mut values: Vec<f64>) -> Option<f64> {
        values.sort_by(f64::total_cmp);
        match self {
            Self::Disk => values.last().copied(),
            Self::Memory | Self::Descriptors | Self::Threads => values.get(values.len() / 2).copied(),
        }
    }
}

/// What one process held at one moment, in the order of [`Measure::ALL`].
pub(super) struct Sample {
    pub(super) at: Duration,
    pub(super) process: String,
    pub(super) values: [f64; 4],
}

/// One measure of one process, in the second and in the last quarter.
pub(super) struct Finding {
    process: String,
    measure: Measure,
    second: f64,
    last: f64,
}

impl Finding {
    pub(super) fn grows(&self) -> bool {
        self.last - self.second > (self.second * GROWTH_MAX).max(NOISE)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { process, measure, second, last } = self;
        let verdict = if self.grows() { "GROWS" } else { "ok" };
        write!(f, "| {process} | {} | {second:.0} | {last:.0} | {verdict} |", measure.name())
    }
}

/// Compares the quarters of a run of this length.
pub(super) fn judge(samples: &[Sample], length: Duration) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for process in samples.iter().map(|sample| &sample.process).collect::<BTreeSet<_>>() {
        let inside = |quarter: Range<Duration>| {
            Vec::from_iter(samples.iter().filter(|sample| sample.process == *process && quarter.contains(&sample.at)))
        };
        let (early, late) = (inside(length / 4..length / 2), inside(length * 3 / 4..Duration::MAX));
        for measure in Measure::ALL {
            let level = |quarter: &[&Sample]| {
                let level = measure.level(quarter.iter().map(|sample| sample.values[measure as usize]).collect());
                level.context("no round ended in one of the quarters: give the run more minutes")
            };
            findings.push(Finding { process: process.clone(), measure, second: level(&early)?, last: level(&late)? });
        }
        // A rate that rises would look like a leak, and one that falls would hide one.
        let (early, late) = (early.len(), late.len());
        ensure!(
            early.abs_diff(late) <= early / 10 + 1,
            "there is no verdict, because {early} rounds ended in the second quarter and {late} in the last: \
             run it on an idle machine, or raise --round-seconds"
        );
    }
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// What grows in two hours in which everything is flat, except that one measure of w1 follows a curve over the minutes.
    fn growing(measure: Measure, curve: impl Fn(u32) -> u32) -> Vec<String> {
        let mut samples = Vec::new();
        for minute in 0..120 {
            let (at, mut values) = (MINUTE * minute, [50.0; 4]);
            samples.push(Sample { at, process: "m1".into(), values });
            values[measure as usize] = curve(minute).into();
            samples.push(Sample { at, process: "w1".into(), values });
        }
        let findings = judge(&samples, MINUTE * 120).unwrap();
        findings.iter().filter(|finding| finding.grows()).map(ToString::to_string).collect()
    }

    #[test]
    fn a_slow_leak_of_each_measure_is_found() {
        for measure in Measure::ALL {
            let found = growing(measure, |minute| 100 + minute / 5);
            assert!(found.len() == 1 && found[0].starts_with(&format!("| w1 | {} |", measure.name())), "{found:?}");
        }
    }

    #[test]
    fn the_limit_is_a_tenth() {
        let step_to = |last| growing(Measure::Memory, |minute| if minute < 60 { 100 } else { last });
        assert!(step_to(110).is_empty() && step_to(20).is_empty());
        assert_eq!(step_to(111), ["| w1 | anonymous memory in MiB | 100 | 111 | GROWS |"]);
    }

    #[test]
    fn warming_up_a_burst_and_one_more_thread_are_no_growth() {
        assert!(growing(Measure::Memory, |minute| 10 * minute.min(30)).is_empty());
        assert!(growing(Measure::Descriptors, |minute| if minute > 115 { 900 } else { 40 }).is_empty());
        assert!(growing(Measure::Threads, |minute| 5 + minute / 80).is_empty());
    }

    #[test]
    fn the_cycles_of_the_log_are_no_growth_and_hide_none() {
        let log = |minute| 32 + 9 * (minute % 25);
        assert!(growing(Measure::Disk, log).is_empty());
        assert_eq!(growing(Measure::Disk, |minute| log(minute) + minute).len(), 1);
    }

    #[test]
    fn a_rate_that_changes_gives_no_verdict() {
        let with_pause = |minutes: Range<u32>| {
            let rounds = (0..120).filter(|minute| !minutes.contains(minute));
            let sample = |minute| Sample { at: MINUTE * minute, process: "m1".into(), values: [1.0; 4] };
            judge(&Vec::from_iter(rounds.map(sample)), MINUTE * 120).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(with_pause(40..43), Ok(()));
        assert!(with_pause(40..55).unwrap_err().contains("15 rounds ended in the second quarter and 30 in the last"));
        assert!(with_pause(100..115).is_err());
    }

    #[test]
    fn a_quarter_without_a_sample_gives_no_verdict() {
        let samples = [Sample { at: MINUTE, process: "m1".into(), values: [1.0; 4] }];
        assert!(judge(&samples, MINUTE).is_err_and(|error| error.to_string().ends_with("more minutes")));
    }
}
