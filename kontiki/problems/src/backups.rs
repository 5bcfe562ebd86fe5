//! The check of the cluster's backups.

use kontiki_access::backup_report::{BackupReport, Problem};
use kontiki_preflight::Finding;

const NAME: &str = "backups";

/// A cluster of `kontiki up` is not expected to outlive its machine.
pub(super) fn judge(report: Option<&BackupReport>, is_local: bool) -> Vec<Finding> {
    let Some(report) = report else {
        return vec![Finding::skipped(NAME, "no master reports on them: they have just started")];
    };
    let finding = |Problem { failing, message, fix }: &Problem| match failing {
        true => Finding::failed(NAME, message.clone(), fix.clone()),
        false => Finding::warning(NAME, message.clone(), fix.clone()),
    };
    let last = format!("last good backup: {}", report.summary);
    let state = match report.remote || is_local {
        true if report.problems.iter().any(|problem| problem.failing) => {
            Finding::warning(NAME, last, "correct the failure below")
        }
        true => Finding::ok(NAME, last),
        false => {
            Finding::warning(NAME, last, "run `kontiki config set backup-to=...` with a bucket or a mounted directory")
        }
    };
    [state].into_iter().chain(report.problems.iter().map(finding)).collect()
}
