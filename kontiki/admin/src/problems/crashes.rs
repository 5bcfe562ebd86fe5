//! Finds the masters that serve only the API because they keep crashing.

use kontiki_access::store_report::StoreReport;
use kontiki_master::api_only;
use kontiki_preflight::Finding;

use super::{hosts::or_ok, nodes::refusal};

const CHECK: &str = "crashes";

/// Their names, if they are known, and the findings.
pub(super) async fn check(kube: &kube::Client, store: &StoreReport) -> (Option<Vec<String>>, Vec<Finding>) {
    let mut limited = match api_only::masters(kube).await {
        Ok(limited) => limited,
        Err(error) => {
            return (None, vec![Finding::skipped(CHECK, format!("cannot list Leases: {}", refusal(&error).1))]);
        }
    };
    limited.retain(|(name, _)| store.members.iter().any(|member| member.name == *name));
    let (names, findings) =
        limited.into_iter().map(|(name, message)| (name, Finding::failed(CHECK, message, api_only::ADVICE))).unzip();
    (Some(names), or_ok(findings, CHECK, "no master is limited to the API by repeated crashes".to_owned()))
}
