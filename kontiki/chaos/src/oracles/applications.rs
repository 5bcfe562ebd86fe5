//! The oracles of `--faults applications`, and the outages that they and the reports share.

use std::time::{Duration, Instant};

use super::{Evidence, evidence::Injected};
use crate::clients::{
    applications::{Requests, Way},
    probes::{Outage, Sample},
};

pub(super) mod database_writes;
pub(super) mod never_twice;
pub(super) mod no_restarts;
pub(super) mod quick_boot;
pub(super) mod service_returns;
pub(super) mod short_outages;

const NOT_CHECKED: &str = "not checked without --faults applications";
/// Failures that are closer belong to one outage: with one of two replicas dead, every other request succeeds.
const APART: Duration = Duration::from_millis(500);

/// The longest outage that any client of a way had between a fault and the recovery from it.
pub(crate) fn longest_outage(evidence: &Evidence, fault: &Injected, way: Way) -> Option<Outage> {
    let clients = evidence.applications.iter().flat_map(|seen| &seen.requests).filter(|client| client.way == way);
    let window = (fault.began, fault.recovered.unwrap_or_else(|| evidence.end()));
    clients.flat_map(|client| outages(evidence, client, window)).max_by_key(|outage| outage.lasted)
}

fn outages(evidence: &Evidence, client: &Requests, window: (Instant, Instant)) -> Vec<Outage> {
    // A client that lost power with its worker tells nothing.
    let cuts = evidence.injected.iter().filter_map(Injected::power_cut);
    let own: Vec<_> = cuts.filter(|cut| client.from.as_ref().is_some_and(|host| cut.hosts.contains(host))).collect();
    outages_of(&client.samples, |sample| {
        sample.overlaps(window) && !own.iter().any(|cut| sample.overlaps((cut.from, cut.to)))
    })
}

/// An outage lasts from the start of its first failed request to the response after its last. A server that hangs answers late.
pub(super) fn outages_of(samples: &[Sample], counts: impl Fn(&Sample) -> bool) -> Vec<Outage> {
    let mut outages: Vec<Outage> = Vec::new();
    for (at, sample) in samples.iter().enumerate() {
        let (Some(why), ended) = (&sample.failure, sample.ended()) else { continue };
        if !counts(sample) {
            continue;
        }
        let until = match samples.get(at + 1) {
            Some(next) if next.began < ended + APART && next.failure.is_some() => next.began,
            Some(next) if next.began < ended + APART => next.ended(),
            // The run or the client's pod has ended.
            _ => ended,
        };
        match outages.last_mut() {
            Some(last) if sample.began < last.from + last.lasted + APART => last.lasted = until - last.from,
            _ => outages.push(Outage { from: sample.began, lasted: until - sample.began, reason: why.clone() }),
        }
    }
    outages
}

#[cfg(test)]
pub(crate) mod sample {
    //! A sound run with applications, of which tests spoil one thing.

    use super::*;
    use crate::{
        clients::applications::{Life, Observed, Role},
        faults::find,
        oracles::evidence::{
            Pair,
            sample::{at, evidence, looks},
        },
    };

    /// Every client asks each 100 ms. The masters are off from 3 s to 8 s, and w1 from 3.1 s to 5 s; it serves at 6 s.
    pub(crate) fn rebooted() -> Evidence {
        let mut evidence = evidence();
        let (epoch, fault) = (evidence.epoch, find("no-quorum-reboot").unwrap());
        let (hit, undone, served) = (at(epoch, 3100), at(epoch, 5000), Ok(Duration::from_secs(1)));
        let one = &mut evidence.injected[0];
        (one.planned.fault, one.healed, one.recovered) = (fault, at(epoch, 8000), Some(at(epoch, 9000)));
        one.pair = Some(Pair { second: fault.second().unwrap(), worker: "w1".into(), hit, undone, served });
        let client = |way| {
            let from = matches!(way, Way::Dns | Way::Service).then(|| "w1".to_owned());
            Requests { way, from, samples: looks(epoch, 100) }
        };
        let lives = vec![
            life(epoch, Role::Database, "w1", 0, Some(3200)),
            life(epoch, Role::Database, "w1", 5500, None),
            life(epoch, Role::Singleton, "w2", 0, None),
        ];
        let requests = Way::ALL.map(client).to_vec();
        evidence.applications =
            Some(Observed { requests, lives, acknowledged: (1..50).collect(), stored: Ok((1..51).collect()) });
        evidence
    }

    /// A container that is first seen at `from`, and missed at `ended`.
    pub(crate) fn life(epoch: Instant, role: Role, host: &str, from: u64, ended: Option<u64>) -> Life {
        Life {
            role,
            host: host.into(),
            process: serde_json::from_value(serde_json::json!({ "pid": 7, "start_time": from })).unwrap(),
            seen: (at(epoch, from), at(epoch, ended.map_or(10_000, |ended| ended - 100))),
            ended: ended.map(|ended| at(epoch, ended)),
            was_hit: false,
        }
    }

    pub(crate) fn observed(evidence: &mut Evidence) -> &mut Observed {
        evidence.applications.as_mut().unwrap()
    }

    /// Lets these requests of a way fail.
    pub(crate) fn fail(evidence: &mut Evidence, way: Way, requests: impl IntoIterator<Item = usize>) {
        let client = observed(evidence).requests.iter_mut().find(|client| client.way == way).unwrap();
        requests.into_iter().for_each(|at| client.samples[at].failure = Some("refused".into()));
    }

    #[test]
    fn it_passes_every_oracle() {
        for finding in crate::oracles::judge(&rebooted()) {
            assert!(finding.outcome.is_ok(), "{}: {:?}", finding.promise, finding.outcome);
        }
    }
}
