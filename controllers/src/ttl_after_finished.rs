//! The TTL-after-finished controller: deletes a finished Job, pods first, after `ttlSecondsAfterFinished`.

use jiff::SignedDuration;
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
    reconcile,
};

fn reconcile(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let job = context.caches.typed::<Job>(&item.key).filter(|job| job.metadata.deletion_timestamp.is_none())?;
    let finished_at = finished(job.status.as_ref()?)?.last_transition_time.as_ref()?.0;
    let ttl = SignedDuration::from_secs(i64::from(job.spec.as_ref()?.ttl_seconds_after_finished?));
    let end = finished_at.checked_add(ttl).ok()?;
    let now = context.now.checked_add(wall_clock::skew(context, item, finished_at)).ok()?;

    if end > now {
        return Some(Plan::wait(end.duration_since(now).unsigned_abs()));
    }
    let deletion = Deletion::of(&job, "its ttlSecondsAfterFinished has passed");
    Some(Plan::of([deletion.with_propagation(Propagation::Foreground)]))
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
