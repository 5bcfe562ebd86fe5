//! No pod that was there before is Terminating or gone in the end.
//!
//! A user's workload may delete its pods or drain a node. With one, only the run's own pods are judged, and only in a run with cuts.

use kontiki_access::output::counted;

use super::{Evidence, some};
use crate::clients::session::NAMESPACE;

pub(super) fn check(evidence: &Evidence) -> Result<String, String> {
    let (before, after) = &evidence.live_pods;
    let has_cuts = evidence.cuts().next().is_some();
    let is_judged = |pod: &&String| evidence.workload.is_none() || (has_cuts && pod.starts_with(NAMESPACE));
    let judged = || before.iter().filter(is_judged);
    let evicted: Vec<String> =
        judged().filter(|pod| !after.contains(*pod)).map(|pod| format!("{pod} is Terminating or gone")).collect();
    if evicted.is_empty() { Ok(counted(judged().count(), "pod")) } else { Err(some(&evicted)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{clients::workload::Ended, oracles::evidence::sample::with_cut};

    #[test]
    fn an_evicted_pod_is_named_unless_the_workload_may_have_deleted_it() {
        let mut evidence = with_cut("cut-nodes");
        assert_eq!(check(&evidence).unwrap(), "1 pod");
        evidence.live_pods.1.clear();
        assert_eq!(check(&evidence).unwrap_err(), "default/web-1 uid is Terminating or gone");
        evidence.workload = Some(Ended::Asked);
        check(&evidence).unwrap();
        evidence.live_pods.0.insert("kontiki-chaos-7/service-1 uid".into());
        assert!(check(&evidence).unwrap_err().starts_with("kontiki-chaos-7/service-1"));
    }
}
