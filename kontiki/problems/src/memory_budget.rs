//! Asks the masters about their memory budget.

use std::time::Duration;

use apiserver::MemoryReport;
use futures_util::future::join_all;
use kontiki_access::api_access::ApiAccess;
use kontiki_preflight::Finding;
use tokio::time::timeout;

/// One report with the writers of all masters. There is none if no master responds.
pub(crate) async fn ask(access: &ApiAccess, limit: Duration) -> Option<MemoryReport> {
    let addresses = timeout(limit, access.addresses()).await.ok()?.ok()?;
    let ask = |address| timeout(limit, access.get_json::<MemoryReport>(address, MemoryReport::PATH));
    let reports = join_all(addresses.into_iter().map(ask)).await;
    reports.into_iter().flatten().flatten().reduce(|mut all, mut next| {
        next.problems.retain(|problem| !all.problems.contains(problem));
        all.problems.append(&mut next.problems);
        all.writers.append(&mut next.writers);
        all.writers.sort_by_key(|(_, rate)| std::cmp::Reverse(*rate));
        all
    })
}

pub(crate) fn findings(report: Option<&MemoryReport>) -> Vec<Finding> {
    let Some(report) = report else { return vec![Finding::skipped("budget", "no master reports its memory budget")] };
    let problems =
        report.problems.iter().map(|(message, fix)| Finding::warning("budget", message.clone(), fix.clone()));
    [Finding::ok("budget", report.summary())].into_iter().chain(problems).collect()
}
