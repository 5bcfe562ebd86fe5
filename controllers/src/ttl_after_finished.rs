//! The TTL-after-finished controller: deletes a finished Job, pods first, after `ttlSecondsAfterFinished`.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::Job;

use crate::framework::caches::resources::JOBS;
use crate::framework::plan::{Deletion, Plan, Propagation};
use crate::framework::{Context, Controller, Item, Watch, itself};
use crate::job::finished;
use crate::shared::wall_clock;

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "ttl_after_finished",
    component: "ttl-after-finished-controller",
    workers: 2,
    watches: &[Watch::of(JOBS, itself)],
    reconcile: gather,
};

/// All that is looked at.
pub struct View<'a> {
    /// The Job.
    pub job: &'a Job,
    /// The time of day.
    pub now: Timestamp,
}

/// Decides.
pub fn reconcile(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    let metadata = &view.job.metadata;
    let Some(end) = end(view.job).filter(|_| metadata.deletion_timestamp.is_none()) else { return plan };
    match Duration::try_from(end.duration_since(view.now)) {
        Ok(left) if !left.is_zero() => plan.wake(left),
        _ => {
            let deletion = Deletion::of(view.job, "its ttlSecondsAfterFinished has passed");
            plan.request(deletion.with_propagation(Propagation::Foreground));
        }
    }
    plan
}

/// When the Job is to go; `None`: not, or not yet known.
fn end(job: &Job) -> Option<Timestamp> {
    let seconds = job.spec.as_ref()?.ttl_seconds_after_finished?;
    finished_at(job)?.checked_add(SignedDuration::from_secs(i64::from(seconds))).ok()
}

fn finished_at(job: &Job) -> Option<Timestamp> {
    Some(finished(job.status.as_ref()?)?.last_transition_time.as_ref()?.0)
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let job: Job = context.caches.typed(&item.key)?;
    let now = context.now.checked_add(wall_clock::skew(context, item, finished_at(&job)?)).ok()?;
    Some(reconcile(&View { job: &job, now }))
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};

    use super::CONTROLLER;

    #[track_caller]
    fn check(seconds: &str, conditions: &str, expect: Expect) {
        let spec = format!("spec: {{template: {{}}, {seconds}}}");
        let status = format!("status: {{conditions: [{conditions}]}}");
        let metadata = "metadata: {name: sum, namespace: a, uid: j1}";
        let job = format!("{{apiVersion: batch/v1, kind: Job, {metadata}, {spec}, {status}}}");
        crate::testing::check(&CONTROLLER, "jobs a/sum", &job, expect);
    }

    #[test]
    fn a_job_goes_when_its_time_is_over() {
        let ended = "{type: Failed, status: 'True', lastTransitionTime: '2026-01-01T00:09:00Z'}";
        check(
            "ttlSecondsAfterFinished: 100",
            ended,
            expect![[r#"
            wake after 40s
        "#]],
        );
        check(
            "ttlSecondsAfterFinished: 60",
            ended,
            expect![[r#"
            delete jobs.batch a/sum foreground
        "#]],
        );
        check(
            "ttlSecondsAfterFinished: 0",
            &ended.replace("True", "False"),
            expect![[r#"
            nothing to do
        "#]],
        );
        check(
            "suspend: false",
            ended,
            expect![[r#"
            nothing to do
        "#]],
        );
    }
}
