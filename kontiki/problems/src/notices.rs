//! Finds the masters that say that they keep crashing, cannot deliver alerts, or have damaged files or writes which may be lost.

use kontiki_access::store_report::StoreReport;
use kontiki_preflight::Finding;

use crate::{
    hosts::or_ok,
    nodes::refusal,
    notice::{ALERTS_FAILING, API_ONLY, DAMAGED_FILES, WRITES_IN_DOUBT},
};

const CRASHES: &str = "crashes";
const HISTORY: &str = "history";
const ALERTS: &str = "alerts";
const FILES: &str = "files";

/// The names of those that keep crashing, if they are known, and the findings.
pub(super) async fn check(kube: &kube::Client, store: &StoreReport) -> (Option<Vec<String>>, Vec<Finding>) {
    let notices = tokio::try_join!(
        API_ONLY.list(kube),
        WRITES_IN_DOUBT.list(kube),
        DAMAGED_FILES.list(kube),
        ALERTS_FAILING.list(kube)
    );
    let (limited, diverged, damaged, undelivered) = match notices {
        Ok(all) => all,
        Err(error) => {
            return (None, vec![Finding::skipped(CRASHES, format!("cannot list Leases: {}", refusal(&error).1))]);
        }
    };
    let is_member = |(name, _): &(String, String)| store.members.iter().any(|member| member.name == *name);
    let limited = limited.into_iter().filter(is_member);
    let (names, findings) =
        limited.map(|(name, message)| (name, Finding::failed(CRASHES, message, API_ONLY.advice))).unzip();
    let mut findings = or_ok(findings, CRASHES, "no master is limited to the API by repeated crashes".to_owned());
    let diverged = diverged.into_iter().filter(is_member);
    findings.extend(diverged.map(|(_, message)| Finding::failed(HISTORY, message, WRITES_IN_DOUBT.advice)));
    let damaged = damaged.into_iter().filter(is_member);
    findings.extend(damaged.map(|(_, message)| Finding::failed(FILES, message, DAMAGED_FILES.advice)));
    findings
        .extend(undelivered.into_iter().map(|(_, message)| Finding::failed(ALERTS, message, ALERTS_FAILING.advice)));
    (Some(names), findings)
}
