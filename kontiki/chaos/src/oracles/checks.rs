//! Judges the user's checks and workload: each gets its measured values, its limits and an outcome.

pub(crate) mod measure;

use std::{collections::BTreeMap, fmt, time::Duration};

use super::evidence::Evidence;
use crate::clients::{
    probes::{Outage, PERIOD, Probe, Probed, Sample, When},
    workload::Ended,
};

/// The percentile of the latency unless a check names another.
const PERCENTILE: f64 = 99.0;
/// Unless a check bounds the failures of the whole run itself, it fails if more of its requests do, in per cent.
const FAILURES_MAX: f64 = 50.0;

/// A check with its result.
pub(crate) struct Judged {
    /// Its class in JUnit and JSON: `probes` during the faults, and otherwise `checks`.
    pub(crate) class: &'static str,
    pub(crate) name: String,
    pub(crate) outcome: Outcome,
    pub(crate) measures: Vec<Measure>,
}

/// How a check has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    Failed(String),
    /// The run ended before its turn.
    Skipped,
}

/// One measured value of a check.
pub(crate) struct Measure {
    pub(crate) name: String,
    pub(crate) value: Amount,
    pub(crate) limit: Option<Amount>,
}

/// A value with its unit.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(crate) enum Amount {
    Time(Duration),
    Percent(f64),
}

impl fmt::Display for Amount {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (number, unit) = match *self {
            Self::Time(time) if !time.is_zero() && time.as_secs() == 0 => (time.as_secs_f64() * 1000.0, " ms"),
            Self::Time(time) => (time.as_secs_f64(), " s"),
            Self::Percent(percent) => (percent, "%"),
        };
        let decimals = if unit == " ms" { 10.0 } else { 100.0 };
        write!(formatter, "{}{unit}", (number * decimals).round() / decimals)
    }
}

impl Outcome {
    /// Why it failed, if it did.
    pub(crate) fn failure(&self) -> Option<&str> {
        if let Self::Failed(why) = self { Some(why) } else { None }
    }

    fn of(failure: Option<String>) -> Self {
        failure.map_or(Self::Passed, Self::Failed)
    }
}

impl Measure {
    fn of_time(name: &str, value: Duration, limit: Option<Duration>) -> Self {
        Self { name: name.to_owned(), value: Amount::Time(value), limit: limit.map(Amount::Time) }
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.limit.is_some_and(|limit| self.value > limit)
    }
}

/// The checks in the scenario's order, and then the workload.
pub(crate) fn judge(evidence: &Evidence) -> Vec<Judged> {
    let judge_one = |check: &Probe| {
        let once = evidence.checks.iter().find(|(name, _)| *name == check.name);
        let repeated = evidence.probes.iter().find(|probed| probed.name == check.name);
        let (outcome, measures) = match (once, repeated) {
            (Some((_, sample)), _) => judge_once(check, sample),
            (_, Some(probed)) => judge_repeated(evidence, check, probed),
            (None, None) => (Outcome::Skipped, Vec::new()),
        };
        let class = if check.when == When::During { "probes" } else { "checks" };
        Judged { class, name: check.name.clone(), outcome, measures }
    };

    let workload = evidence.workload.iter().map(|ended| {
        let failure = if let Ended::Failed(why) = ended { Some(why.clone()) } else { None };
        Judged { class: "checks", name: "the workload".to_owned(), outcome: Outcome::of(failure), measures: Vec::new() }
    });
    evidence.asked.iter().map(judge_one).chain(workload).collect()
}

/// The outages of one of the run's probes.
pub(crate) fn outages(evidence: &Evidence, probed: &Probed) -> Vec<Outage> {
    let check = evidence.asked.iter().find(|check| check.name == probed.name);
    measure::outages(&probed.samples, check.and_then(Probe::outage_allowed).unwrap_or(evidence.limits.outage))
}

fn judge_once(check: &Probe, sample: &Sample) -> (Outcome, Vec<Measure>) {
    let duration = Measure::of_time("duration", sample.took, Some(check.time_allowed()));
    (Outcome::of(sample.failure.clone()), Vec::from_iter((check.when != When::During).then_some(duration)))
}

fn judge_repeated(evidence: &Evidence, check: &Probe, probed: &Probed) -> (Outcome, Vec<Measure>) {
    let Some(last) = probed.samples.last() else { return (Outcome::Failed("it never ran".to_owned()), Vec::new()) };
    let outages = outages(evidence, probed);
    let measures = measures(evidence, check, &probed.samples, &outages);

    let exceeded = measures
        .iter()
        .find(|measure| measure.is_exceeded())
        .and_then(|measure| Some(format!("{} {}, above the limit of {}", measure.name, measure.value, measure.limit?)));
    let violation = exceeded.or_else(|| last.failure.is_some().then(|| "it failed until the end".to_owned()));
    let cause = outages
        .iter()
        .max_by_key(|outage| outage.lasted)
        .map(|outage| format!(" (from {:.1} s on: {})", evidence.seconds(outage.from), outage.reason));
    (Outcome::of(violation.map(|violation| violation + &cause.unwrap_or_default())), measures)
}

fn measures(evidence: &Evidence, check: &Probe, samples: &[Sample], outages: &[Outage]) -> Vec<Measure> {
    let usual = evidence.limits.outage;
    let is_one_step = evidence.rounds().count() <= 1;
    let bounds_total = check.max_total_outage.is_some() || (check.limit.is_some() && is_one_step);
    let max_failures = check.max_failures.map(|percent| percent.0).or((!bounds_total).then_some(FAILURES_MAX));
    let percentile = check.percentile.map_or(PERCENTILE, |percent| percent.0);

    // With one step, the limit for each step is one on the total.
    let mut max_in_step = check.limit.or((!check.has_maximum()).then_some(usual));
    let mut max_total = check.max_total_outage;
    if is_one_step {
        max_total = max_total.into_iter().chain(max_in_step.take()).min();
    }

    let lengths = || outages.iter().map(|outage| outage.lasted);
    let failures = Amount::Percent(measure::failed_percent(samples));
    let mut measures = vec![
        Measure::of_time("longest outage", lengths().max().unwrap_or_default(), check.max_outage),
        Measure::of_time("total outage", lengths().sum(), max_total),
        Measure { name: "failed requests".to_owned(), value: failures, limit: max_failures.map(Amount::Percent) },
        Measure::of_time(&format!("p{percentile} latency"), measure::latency(samples, percentile), check.max_latency),
    ];
    if max_in_step.is_some() {
        measures.push(Measure::of_time("outage in one step", in_worst_step(evidence, outages), max_in_step));
    }
    measures
}

/// An outage counts for the last step that began before it. Steps that overlap count as one.
fn in_worst_step(evidence: &Evidence, outages: &[Outage]) -> Duration {
    let beginnings = Vec::from_iter(evidence.rounds().map(|round| round[0].began));
    let mut sums: BTreeMap<usize, Duration> = BTreeMap::new();
    for outage in outages {
        let step = beginnings.partition_point(|began| *began <= outage.from + PERIOD);
        *sums.entry(step).or_default() += outage.lasted;
    }
    sums.into_values().max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::evidence::sample::evidence;

    /// Judges a check with these fields on 50 requests in 10 s, of which some fail. Each step begins at one of the seconds.
    fn outcome(fields: &str, steps: &[u64], fails: impl Fn(usize) -> bool) -> String {
        let mut evidence = evidence();
        evidence.asked = vec![
            apimachinery::codec::yaml::file::read(&format!("{{name: web, http: 'http://web', {fields}}}")).unwrap(),
        ];
        let fault = evidence.injected.remove(0);
        for second in steps {
            evidence.injected.push(fault.clone());
            evidence.injected.last_mut().unwrap().began = evidence.epoch + Duration::from_secs(*second);
        }
        for (_, sample) in evidence.probes[0].samples.iter_mut().enumerate().filter(|(index, _)| fails(*index)) {
            sample.failure = Some("down".into());
        }
        judge(&evidence)[0].outcome.failure().unwrap_or("passed").to_owned()
    }

    #[test]
    fn each_limit_fails_a_check_only_once_it_is_exceeded() {
        let two_outages = |index| (5..15).contains(&index) || (30..35).contains(&index);
        for (fields, steps, expected) in [
            ("maxOutage: 2100ms", &[0][..], "passed"),
            ("maxOutage: 1900ms", &[0], "longest outage 2 s, above the limit of 1.9 s (from 1.0 s on: down)"),
            ("maxTotalOutage: 3100ms", &[0, 5], "passed"),
            ("maxTotalOutage: 2900ms", &[0, 5], "total outage 3.01 s, above"),
            ("maxFailures: 30%", &[0], "passed"),
            ("maxFailures: 29.9", &[0], "failed requests 30%, above the limit of 29.9%"),
            ("maxLatency: 3ms", &[0], "passed"),
            ("maxLatency: 2ms, percentile: 50", &[0], "p50 latency 3 ms, above the limit of 2 ms"),
            ("limit: 2100ms", &[0, 5], "passed"),
            ("limit: 2100ms", &[0], "total outage 3.01 s, above"),
            ("limit: 2100ms", &[0, 8], "outage in one step 3.01 s, above"),
        ] {
            let outcome = outcome(fields, steps, two_outages);
            assert!(outcome.starts_with(expected), "{fields} {steps:?}: {outcome}");
        }
    }

    #[test]
    fn a_service_that_was_mostly_down_does_not_pass() {
        let every_other = |index| index < 45 && index % 2 == 0;
        assert!(outcome("limit: 8s", &[0], every_other).starts_with("total outage 9 s, above the limit of 8 s"));
        assert!(outcome("", &[0], |index| index < 45).starts_with("failed requests 90%, above the limit of 50%"));
        for (fields, steps) in [("maxLatency: 1s", &[0][..]), ("maxOutage: 1m", &[0]), ("limit: 1m", &[0, 5])] {
            assert!(outcome(fields, steps, |index| index < 45).starts_with("failed requests 90%"), "{fields}");
        }
        assert_eq!(outcome("limit: 9500ms", &[0], |index| index < 45), "passed");
    }

    #[test]
    fn a_check_must_succeed_in_the_end_and_one_that_never_had_its_turn_is_skipped() {
        assert!(outcome("limit: 1h", &[0], |index| index == 49).starts_with("it failed until the end"));

        let mut evidence = evidence();
        evidence.probes[0].samples.clear();
        assert_eq!(judge(&evidence)[0].outcome.failure(), Some("it never ran"));
        evidence.probes.clear();
        evidence.workload = Some(Ended::Failed("exit status: 1".into()));
        let outcomes = Vec::from_iter(judge(&evidence).into_iter().map(|judged| judged.outcome));
        assert_eq!(outcomes, [Outcome::Skipped, Outcome::Failed("exit status: 1".into())]);
    }
}
