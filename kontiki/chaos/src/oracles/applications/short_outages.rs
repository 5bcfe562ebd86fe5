//! Under each pair of faults, no outage of the Ingress, a Service or cluster DNS exceeds `--max-app-outage`.

use super::{NOT_CHECKED, longest_outage};
use crate::{
    clients::applications::Way,
    oracles::{Evidence, some},
};

pub(crate) fn check(evidence: &Evidence) -> Result<String, String> {
    let Some(seen) = &evidence.applications else { return Ok(NOT_CHECKED.into()) };
    let (mut broken, mut told) = (Vec::new(), Vec::new());
    for way in [Way::Ingress, Way::LoadBalancer, Way::Dns, Way::Service] {
        let (name, mut longest) = (way.name(), 0.0_f64);
        if seen.requests.iter().all(|client| client.way != way || client.samples.is_empty()) {
            broken.push(format!("no request was sent to the {name}"));
        }
        for (one, _) in evidence.pairs() {
            let Some(outage) = longest_outage(evidence, one, way) else { continue };
            let (lasted, from) = (outage.lasted.as_secs_f64(), evidence.seconds(outage.from));
            longest = longest.max(lasted);
            if outage.lasted > evidence.limits.application {
                let title = one.title();
                broken.push(format!(
                    "{title}: the {name} failed for {lasted:.2} s from {from:.1} s on ({})",
                    outage.reason
                ));
            }
        }
        told.push(format!("{name} {longest:.2} s"));
    }
    if broken.is_empty() { Ok(format!("longest: {}", told.join(", "))) } else { Err(some(&broken)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracles::applications::sample::{fail, observed, rebooted};

    #[test]
    fn a_dead_replica_that_gets_every_other_request_is_one_long_outage() {
        let mut evidence = rebooted();
        fail(&mut evidence, Way::Ingress, (31..38).chain(60..65));
        fail(&mut evidence, Way::Database, 31..60);
        assert_eq!(
            check(&evidence).unwrap(),
            "longest: Ingress 0.70 s, LoadBalancer 0.00 s, DNS 0.00 s, Service by name 0.00 s"
        );
        fail(&mut evidence, Way::LoadBalancer, (50..63).step_by(2));
        let wanted = "no-quorum-reboot of w1: the LoadBalancer failed for 1.30 s from 5.0 s on (refused)";
        assert_eq!(check(&evidence).unwrap_err(), wanted);
    }

    #[test]
    fn a_server_that_hangs_is_out_until_its_late_response() {
        let mut evidence = rebooted();
        fail(&mut evidence, Way::Ingress, 31..36);
        observed(&mut evidence).requests[0].samples[36].took = std::time::Duration::from_millis(900);
        assert!(check(&evidence).unwrap_err().contains("the Ingress failed for 1.40 s"));
    }

    #[test]
    fn a_pod_is_excused_only_while_its_own_worker_is_off() {
        let mut evidence = rebooted();
        fail(&mut evidence, Way::Dns, 31..50);
        check(&evidence).unwrap();
        let mut elsewhere = rebooted();
        fail(&mut elsewhere, Way::Dns, 31..50);
        observed(&mut elsewhere).requests.iter_mut().for_each(|client| client.from = Some("w2".into()));
        assert!(check(&elsewhere).unwrap_err().contains("the DNS failed for 1.90 s"));
        fail(&mut evidence, Way::Dns, 51..63);
        assert!(check(&evidence).unwrap_err().contains("the DNS failed for 1.20 s"));
    }

    #[test]
    fn a_client_that_sent_nothing_proves_nothing() {
        let mut evidence = rebooted();
        observed(&mut evidence).requests[0].samples.clear();
        assert_eq!(check(&evidence).unwrap_err(), "no request was sent to the Ingress");
    }
}
