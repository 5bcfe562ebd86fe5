//! Finds the masters that say that they keep crashing, or have damaged files or writes which the cluster may have lost.

use kontiki_access::store_report::StoreReport;
use kontiki_master::{api_only, damaged_files, diverged};
use kontiki_preflight::Finding;

use super::{hosts::or_ok, nodes::refusal};

const CRASHES: &str = "crashes";
const HISTORY: &str = "history";
const FILES: &str = "files";

/// The names of those that keep crashing, if they are known, and the findings.
pub(super) async fn check(kube: &kube::Client, store: &StoreReport) -> (Option<Vec<String>>, Vec<Finding>) {
    let notices =
        tokio::try_join!(api_only::NOTICE.list(kube), diverged::NOTICE.list(kube), damaged_files::NOTICE.list(kube));
    let (limited, diverged, damaged) = match notices {
        Ok(all) => all,
        Err(error) => {
            return (None, vec![Finding::skipped(CRASHES, format!("cannot list Leases: {}", refusal(&error).1))]);
        }
    };
    let is_member = |(name, _): &(String, String)| store.members.iter().any(|member| member.name == *name);
    let limited = limited.into_iter().filter(is_member);
    let (names, findings) =
        limited.map(|(name, message)| (name, Finding::failed(CRASHES, message, api_only::ADVICE))).unzip();
    let mut findings = or_ok(findings, CRASHES, "no master is limited to the API by repeated crashes".to_owned());
    let diverged = diverged.into_iter().filter(is_member);
    findings.extend(diverged.map(|(_, message)| Finding::failed(HISTORY, message, diverged::ADVICE)));
    let damaged = damaged.into_iter().filter(is_member);
    findings.extend(damaged.map(|(_, message)| Finding::failed(FILES, message, damaged_files::ADVICE)));
    (Some(names), findings)
}
