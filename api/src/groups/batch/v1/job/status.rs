//! Job status validation: a terminal status must be complete, and cannot be reverted.

use apimachinery::{
    object::Object,
    validation::{ErrorType, Errors, Path},
    view::{
        View as _,
        batch::v1::{Job, UncountedTerminatedPods},
    },
};

use super::{indexes, is_true};
use crate::groups::core::v1::pod_spec::check_not_negative;

/// Conditions that exclude each other, as upstream writes them.
const CONTRARY: [(&str, &str, &str); 4] = [
    ("Complete", "Failed", "cannot set Complete=True and Failed=true conditions"),
    ("Complete", "FailureTarget", "cannot set Complete=True and FailureTarget=true conditions"),
    ("SuccessCriteriaMet", "Failed", "cannot set SuccessCriteriaMet=True and Failed=true conditions"),
    ("SuccessCriteriaMet", "FailureTarget", "cannot set SuccessCriteriaMet=True and FailureTarget=true conditions"),
];
/// Conditions that another one must come before.
const PRECEDED: [(&str, &str, &str); 2] = [
    ("Failed", "FailureTarget", "cannot set Failed=True condition without the FailureTarget=true condition"),
    (
        "Complete",
        "SuccessCriteriaMet",
        "cannot set Complete=True condition without the SuccessCriteriaMet=true condition",
    ),
];

pub(super) fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::STATUS;
    let new = Job::of(new);
    let old = Job::of(old);
    let status = new.status();
    for (field, count) in [
        ("active", status.active()),
        ("succeeded", status.succeeded()),
        ("failed", status.failed()),
        ("ready", status.ready().unwrap_or(0)),
        ("terminating", status.terminating().unwrap_or(0)),
    ] {
        check_not_negative(count, &path.field(field), errors);
    }
    check_uncounted(status.uncounted_terminated_pods(), &path.field("uncountedTerminatedPods"), errors);
    check_conditions(new, old, &path.field("conditions"), errors);
    check_times(new, old, &path, errors);
    check_finished(new, &path, errors);
    check_indexes(new, &path, errors);

    // An Indexed Job that is scaled down loses the successes of its removed indexes.
    let is_elastic =
        new.spec().completion_mode() == Some("Indexed") && new.spec().completions() == new.spec().parallelism();
    for (field, now, before, may_fall) in [
        ("failed", status.failed(), old.status().failed(), false),
        ("succeeded", status.succeeded(), old.status().succeeded(), is_elastic),
    ] {
        if now < before && !may_fall {
            errors.invalid(&path.field(field), now, format!("cannot decrease the {field} counter"));
        }
    }
}

fn check_uncounted(pods: UncountedTerminatedPods<'_>, path: &Path<'_>, errors: &mut Errors) {
    let mut seen: Vec<&str> = Vec::new();
    for (list, uids) in [("succeeded", pods.succeeded()), ("failed", pods.failed())] {
        for (path, uid) in path.field(list).items(uids) {
            if uid.is_empty() {
                errors.invalid(&path, uid, "must not be empty");
            } else if seen.contains(&uid) {
                errors.duplicate(&path, uid);
            }
            seen.push(uid);
        }
    }
}

fn check_conditions(new: Job<'_>, old: Job<'_>, path: &Path<'_>, errors: &mut Errors) {
    let mut wrong = |detail: &str| errors.push(ErrorType::Invalid, path, None, detail);
    for (one, other, detail) in CONTRARY {
        if is_true(new, one) && is_true(new, other) {
            wrong(detail);
        }
    }
    for (last, first, detail) in PRECEDED {
        if is_true(new, last) && !is_true(new, first) {
            wrong(detail);
        }
    }
    for kind in ["Failed", "Complete", "FailureTarget"] {
        if is_true(old, kind) && !is_true(new, kind) {
            wrong(&format!("cannot disable the terminal {kind}=True condition"));
        }
    }
    if is_true(old, "SuccessCriteriaMet") && !is_true(new, "SuccessCriteriaMet") {
        wrong("cannot disable the SuccessCriteriaMet=True condition");
    }
}

fn check_times(new: Job<'_>, old: Job<'_>, path: &Path<'_>, errors: &mut Errors) {
    let (start, end) = (new.status().start_time(), new.status().completion_time());
    let end_path = path.field("completionTime");
    match (end.is_set(), is_true(new, "Complete")) {
        (true, false) => {
            let detail = "cannot set completionTime when there is no Complete=True condition";
            errors.invalid(&end_path, end.shown(), detail);
        }
        (false, true) => errors.required(&end_path, "completionTime is required for Complete jobs"),
        _ => {}
    }
    if let (Some(start), Some(ended)) = (start.as_time(), end.as_time())
        && ended < start
    {
        errors.invalid(&end_path, end.shown(), "completionTime cannot be set before startTime");
    }
    let before = old.status();
    if end.is_set() && before.completion_time().is_set() && before.completion_time() != end {
        errors.invalid(&end_path, end.shown(), "completionTime cannot be mutated");
    }
    let suspended = new.spec().suspend() == Some(true);
    if !suspended && before.start_time().is_set() && before.start_time() != start {
        errors.required(&path.field("startTime"), "startTime cannot be removed for unsuspended job");
    }
}

/// Nothing of a job that has ended runs any longer.
fn check_finished(new: Job<'_>, path: &Path<'_>, errors: &mut Errors) {
    let active = new.status().active();
    if is_true(new, "Complete") || is_true(new, "Failed") {
        for (field, pods) in [("active", active), ("terminating", new.status().terminating().unwrap_or(0))] {
            if pods > 0 {
                errors.invalid(&path.field(field), pods, format!("{field}>0 is invalid for finished job"));
            }
        }
        if !new.status().start_time().is_set() {
            errors.required(&path.field("startTime"), "startTime is required for finished job");
        }
        let uncounted = new.status().uncounted_terminated_pods();
        if !uncounted.succeeded().is_empty() || !uncounted.failed().is_empty() {
            let detail = "uncountedTerminatedPods needs to be empty for finished job";
            errors.invalid(&path.field("uncountedTerminatedPods"), uncounted.shown(), detail);
        }
    }
    if let Some(ready) = new.status().ready().filter(|ready| *ready > active) {
        errors.invalid(&path.field("ready"), ready, "cannot set more ready pods than active");
    }
}

fn check_indexes(new: Job<'_>, path: &Path<'_>, errors: &mut Errors) {
    let (done, failed) = (new.status().completed_indexes(), new.status().failed_indexes().unwrap_or_default());
    if !done.is_empty() && new.spec().completion_mode() != Some("Indexed") {
        let detail = "cannot set non-empty completedIndexes when non-indexed completion mode";
        errors.invalid(&path.field("completedIndexes"), done, detail);
    }
    if new.status().failed_indexes().is_some() && new.spec().backoff_limit_per_index().is_none() {
        let detail = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
        errors.invalid(&path.field("failedIndexes"), failed, detail);
    }
    let Some(completions) = new.spec().completions() else { return };
    for (field, text) in [("completedIndexes", done), ("failedIndexes", failed)] {
        if let Err(problem) = indexes::count(text, completions) {
            errors.invalid(&path.field(field), text, format!("error parsing {field}: {problem}"));
        }
    }
    if let Some(index) = indexes::overlap(done, failed, completions) {
        let detail = format!("failedIndexes and completedIndexes overlap at index: {index}");
        errors.invalid(&path.field("failedIndexes"), failed, detail);
    }
}
