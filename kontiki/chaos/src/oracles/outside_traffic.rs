//! Requests from outside succeed. When the holder of an address loses power, they fail or stall for less than a second.
//!
//! Failures are also excused from the return of that worker until its pods run again: the API still calls the dead ones ready.

use std::time::{Duration, Instant};

use super::{Evidence, evidence::Injected, live_endpoints, some};
use crate::{
    clients::probes::{Probed, Sample},
    faults::Target,
};

const OUTAGE_MAX: Duration = Duration::from_secs(1);
/// A request whose first packet is lost takes at least this long.
const STALLED: Duration = Duration::from_secs(1);

pub(super) fn check(evidence: &Evidence) -> Result<String, String> {
    if evidence.traffic.is_empty() {
        return Ok("not checked without --faults traffic".into());
    }
    let is_of_holder = |one: &&Injected| matches!(one.planned.fault.target, Target::Holder(_));
    let (cuts, others): (Vec<&Injected>, Vec<&Injected>) = evidence.injected.iter().partition(is_of_holder);
    let mut excused: Vec<(Instant, Instant)> =
        others.iter().filter_map(|one| live_endpoints::excused(evidence, one)).collect();
    // The applications' own oracles judge the faults without masters.
    let pairs = others.iter().filter(|one| one.pair.is_some());
    excused.extend(cuts.iter().chain(pairs).map(|cut| (cut.began, cut.recovered.unwrap_or(cut.healed))));
    let (mut broken, mut told) = (Vec::new(), Vec::new());
    for entry in &evidence.traffic {
        let name = &entry.name;
        let mut longest = Duration::ZERO;
        for cut in &cuts {
            let outage = outage(entry, cut);
            longest = longest.max(outage);
            if outage >= OUTAGE_MAX {
                broken.push(format!("{}: the {name} failed for {:.2} s", cut.title(), outage.as_secs_f64()));
            }
        }
        for sample in entry.samples.iter().filter(|sample| sample.began >= evidence.epoch) {
            let is_excused =
                || excused.iter().any(|(from, to)| *from <= sample.began + sample.took && sample.began <= *to);
            if let Some(why) = sample.failure.as_ref().filter(|_| !is_excused()) {
                broken.push(format!("through the {name} at {:.2} s: {why}", evidence.seconds(sample.began)));
            }
        }
        if entry.samples.is_empty() {
            broken.push(format!("no request was sent through the {name}"));
        }
        told.push(format!("{name}: {} requests, longest outage {:.2} s", entry.samples.len(), longest.as_secs_f64()));
    }
    if broken.is_empty() { Ok(told.join("; ")) } else { Err(some(&broken)) }
}

/// The time from the first to the last request that failed or stalled, of those that the worker's return cannot have affected.
fn outage(entry: &Probed, cut: &Injected) -> Duration {
    let is_judged = |sample: &&Sample| {
        cut.began <= sample.began + sample.took && sample.began + sample.took.min(STALLED) <= cut.healed
    };
    let bad =
        entry.samples.iter().filter(is_judged).filter(|sample| sample.failure.is_some() || sample.took >= STALLED);
    let times: Vec<Instant> = bad.map(|sample| sample.began).collect();
    times.first().zip(times.last()).map_or(Duration::ZERO, |(first, last)| last.saturating_duration_since(*first))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        faults::find,
        oracles::evidence::sample::{at, evidence},
    };

    /// A request every 100 ms; the fault lasts from 3 s to 6 s, and all has recovered at 7 s.
    fn run(fault: &str, failed: &[usize], stalled: &[usize]) -> Result<String, String> {
        let mut evidence = evidence();
        let epoch = evidence.epoch;
        let one = &mut evidence.injected[0];
        (one.planned.fault, one.hosts) = (find(fault).unwrap(), vec!["w1".into()]);
        (one.healed, one.recovered) = (at(epoch, 6000), Some(at(epoch, 7000)));
        let mut samples = evidence.service.as_ref().unwrap().clients[0].samples.clone();
        failed.iter().for_each(|index| samples[*index].failure = Some("reset".into()));
        stalled.iter().for_each(|index| samples[*index].took = Duration::from_millis(1020));
        evidence.traffic = vec![Probed { name: "Ingress".into(), samples }];
        check(&evidence)
    }

    #[test]
    fn an_outage_of_a_second_after_a_power_cut_is_found() {
        let short = run("reboot-ingress", &[30, 65], &[31, 35]);
        assert_eq!(short.unwrap(), "Ingress: 100 requests, longest outage 0.50 s");
        // As when the new holder still uses the dead node's endpoints.
        let long = run("reboot-ingress", &[30], &[44]);
        assert_eq!(long.unwrap_err(), "reboot-ingress of w1: the Ingress failed for 1.40 s");
        assert_eq!(run("reboot-ingress", &[71], &[]).unwrap_err(), "through the Ingress at 7.10 s: reset");
    }

    #[test]
    fn one_failure_during_a_rollout_is_found() {
        run("roll-backend", &[], &[40]).unwrap();
        assert_eq!(run("roll-backend", &[40], &[]).unwrap_err(), "through the Ingress at 4.00 s: reset");
    }
}
