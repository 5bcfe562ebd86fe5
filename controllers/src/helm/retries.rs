//! Counts the attempts of a failing chart. Each is a Job of its own, so that nothing has rights during the pause.
//!
//! A Job bears its number. After the pause the chart gets the next one, which makes the failed Job outdated.

use std::time::Duration;

use apimachinery::back_off::BackOff;
use apimachinery::view::batch::v1::Job;
use apimachinery::view::{self, View as _};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::run::Run;
use super::{CHARTS, Chart};
use crate::framework::plan::{Action, Plan};

/// On a Job, how many attempts came before it. On a chart, the run that it counts for precedes the number.
pub(super) const ANNOTATION: &str = "kontiki.io/helm-retry";
/// As in k3s.
const BACK_OFF_LIMIT: i32 = 1000;
const PAUSE: BackOff = BackOff::millis(5000, 300_000);

fn prefix(run: &Run) -> String {
    format!("{}/{}/", run.operation.name(), run.hash())
}

/// The number that the chart's Job is to have.
pub(super) fn of_chart(chart: &Chart, run: &Run) -> u32 {
    chart.annotation(ANNOTATION).and_then(|text| text.strip_prefix(&prefix(run))?.parse().ok()).unwrap_or(0)
}

/// `None` for a Job of 0.2.0, which retries by itself and keeps its rights meanwhile.
pub(super) fn of_job(job: &Value) -> Option<u32> {
    view::metadata(job).annotations().get(ANNOTATION)?.parse().ok()
}

/// The number of the attempt that follows a failed Job, and the time until then.
pub(super) fn next(job: &Value, limit: Option<i32>, now: Timestamp) -> Option<(u32, Duration)> {
    let retry = of_job(job).filter(|retry| i64::from(*retry) < i64::from(limit.unwrap_or(BACK_OFF_LIMIT)))?;
    let failed = Job::of(job).status().conditions().iter().find(|condition| condition.type_() == "Failed")?;
    let since = failed.last_transition_time().as_time();
    // A time in the future is from a clock that was wrong.
    let passed = since.map_or(PAUSE.most, |since| now.duration_since(since).unsigned_abs());
    let pause = PAUSE.after(retry);
    Some((retry + 1, pause.saturating_sub(passed)))
}

/// Gives the chart a number, or removes it.
pub(super) fn record(plan: &mut Plan, chart: &Chart, run: &Run, retry: Option<u32>) {
    let value = retry.map(|retry| format!("{}{retry}", prefix(run)));
    if chart.annotation(ANNOTATION) != value.as_deref() {
        let patch = json!({"metadata": {"annotations": {ANNOTATION: value}}});
        plan.independent(Action::patch(CHARTS, chart.key(), patch));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_doubles_until_the_limit_is_used_up() {
        let after = |retry: Option<&str>, limit: Option<i32>| {
            let status = json!({"conditions": [{"type": "Failed", "lastTransitionTime": "2026-01-01T00:00:00Z"}]});
            let job = json!({"metadata": {"annotations": {ANNOTATION: retry}}, "status": status});
            next(&job, limit, "2026-01-01T00:00:08Z".parse().unwrap()).map(|(retry, wait)| (retry, wait.as_secs()))
        };
        assert_eq!(after(Some("0"), None), Some((1, 0)));
        assert_eq!(after(Some("2"), Some(3)), Some((3, 12)));
        assert_eq!(after(Some("999"), None), Some((1000, 292)));
        assert_eq!([after(Some("1000"), None), after(Some("0"), Some(0)), after(None, None)], [None; 3]);
    }
}
