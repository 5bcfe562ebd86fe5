//! Reads the conditions of a Job.

use k8s_openapi::api::batch::v1::{JobCondition, JobStatus};

pub(super) const SUCCESS_CRITERIA_MET: &str = "SuccessCriteriaMet";
pub(super) const FAILURE_TARGET: &str = "FailureTarget";
pub(super) const COMPLETE: &str = "Complete";
pub(super) const FAILED: &str = "Failed";

/// The condition that announces an outcome, while pods may still run.
pub(super) fn announced(status: &JobStatus) -> Option<&JobCondition> {
    first_true(status, [SUCCESS_CRITERIA_MET, FAILURE_TARGET])
}

/// The condition that declares an end.
pub(crate) fn finished(status: &JobStatus) -> Option<&JobCondition> {
    first_true(status, [COMPLETE, FAILED])
}

fn first_true<'a>(status: &'a JobStatus, kinds: [&str; 2]) -> Option<&'a JobCondition> {
    let conditions = status.conditions.as_deref()?;
    kinds.iter().find_map(|kind| conditions.iter().find(|found| found.type_ == *kind && found.status == "True"))
}
