//! No write gap or probe outage exceeds its limit, and all probes succeed at the end.
//!
//! Time in which the faults leave no quorum does not count for writers.

use super::{Evidence, evidence::inside, some};
use crate::clients::probes::Probed;

pub(super) fn check(evidence: &Evidence) -> Result<String, String> {
    let mut broken = Vec::new();
    let excused = evidence.without_majority();
    for writer in &evidence.writers {
        let gaps = writer.history.gaps(evidence.epoch, evidence.end()).into_iter();
        let counted = gaps.map(|(from, gap)| (from, gap.saturating_sub(inside((from, from + gap), &excused))));
        let Some((from, gap)) = counted.max_by_key(|(_, gap)| *gap) else { continue };
        if gap > evidence.limits.gap {
            let from = evidence.seconds(from);
            let (gap, limit) = (gap.as_secs_f64(), evidence.limits.gap.as_secs_f64());
            broken.push(format!(
                "no write through the {} for {gap:.2} s, starting at {from:.1} s (limit {limit} s)",
                writer.name
            ));
        }
    }
    broken.extend(evidence.probes.iter().filter_map(|probe| violation(evidence, probe)));
    if !broken.is_empty() {
        return Err(some(&broken));
    }
    let gap = evidence.longest_gap().map_or(0.0, |(_, _, gap)| gap.as_secs_f64());
    Ok(format!("longest write gap {gap:.2} s; {} probes", evidence.probes.len()))
}

/// How a probe broke its promise, if it did.
pub(crate) fn violation(evidence: &Evidence, probe: &Probed) -> Option<String> {
    let (name, limit) = (&probe.name, probe.limit.unwrap_or(evidence.limits.outage));
    let Some(last) = probe.samples.last() else { return Some(format!("the probe {name} never ran")) };
    let outages = probe.outages(limit);
    let (how_long, outage) = match last.failure {
        Some(_) => ("until the end", outages.last()?),
        None => ("for too long", outages.iter().filter(|it| it.lasted > limit).max_by_key(|it| it.lasted)?),
    };
    let (lasted, from) = (outage.lasted.as_secs_f64(), evidence.seconds(outage.from));
    Some(format!("the probe {name} failed {how_long}: {lasted:.2} s from {from:.1} s on ({})", outage.reason))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{faults::find, oracles::evidence::sample::evidence};

    #[test]
    fn a_gap_beyond_the_limit_is_shown_with_its_writer() {
        let mut evidence = evidence();
        evidence.limits.gap = Duration::from_millis(300);
        assert!(check(&evidence).unwrap_err().contains("no write through the etcd port"));
    }

    #[test]
    fn the_time_without_a_majority_does_not_count() {
        let mut evidence = evidence();
        evidence.limits.gap = Duration::from_millis(300);
        evidence.injected[0].planned.fault = find("kill-all").unwrap();
        evidence.injected[0].hosts = ["m1", "m2", "m3"].map(str::to_owned).to_vec();
        check(&evidence).unwrap();
        // Of one master that is gone, it does.
        evidence.injected[0].hosts.truncate(1);
        assert!(check(&evidence).is_err());
    }

    #[test]
    fn a_probe_may_fail_for_a_moment_but_not_for_long_and_not_in_the_end() {
        let mut evidence = evidence();
        let fail = |evidence: &mut Evidence, range: std::ops::Range<usize>| {
            for sample in &mut evidence.probes[0].samples[range] {
                sample.failure = Some("down".into());
            }
        };
        fail(&mut evidence, 10..20);
        check(&evidence).unwrap();
        evidence.limits.outage = Duration::from_secs(1);
        assert!(
            check(&evidence).unwrap_err().contains("the probe web failed for too long: 2.00 s from 2.0 s on (down)")
        );
        evidence.limits.outage = Duration::from_secs(10);
        fail(&mut evidence, 49..50);
        assert!(check(&evidence).unwrap_err().contains("the probe web failed until the end"));
    }

    #[test]
    fn a_probe_that_succeeds_late_or_does_not_look_has_an_outage() {
        let mut evidence = evidence();
        evidence.limits.outage = Duration::from_millis(500);
        evidence.probes[0].samples.drain(11..14);
        assert!(check(&evidence).unwrap_err().contains("for too long: 0.60 s from 2.2 s on (it stalled)"));
        evidence.probes[0].samples[10].took = Duration::from_millis(800);
        assert!(check(&evidence).unwrap_err().contains("for too long: 0.80 s from 2.0 s on (it stalled)"));
        evidence.limits.outage = Duration::from_secs(1);
        check(&evidence).unwrap();
    }
}
