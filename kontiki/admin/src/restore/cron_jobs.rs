//! Keeps a restored copy from running the original's CronJobs, with the original's Secrets, until it takes over.
//!
//! The restore suspends them and their unfinished Jobs, and marks what it has suspended. Taking over resumes only those.

use anyhow::{Context as _, Result};
use apimachinery::view::{
    Place, View as _,
    batch::v1::{CronJob, Job, JobMut},
    metadata,
};
use client::storage::RESTORED;
use serde_json::json;
use store::mvccpb::KeyValue;

use super::rows;
use crate::{cluster::Cluster, volume_objects::annotation};

const CRON_JOB_ROWS: &str = "/registry/batch/cronjobs/";
const JOB_ROWS: &str = "/registry/batch/jobs/";
const API: &str = "/apis/batch/v1";

/// The row of a CronJob or a Job as the restored cluster gets it; `None` if that is the saved one.
pub(super) fn revise(row: &KeyValue, takes_over: bool) -> Option<Vec<u8>> {
    // A CronJob has the same metadata and `spec.suspend` as a Job.
    let change = |object: Place<'_>| if takes_over { resume(Job::edit(object)) } else { suspend(Job::edit(object)) };
    let change_run = |job: Place<'_>| if is_unfinished_run(Job::like(job.current())) { change(job) } else { None };
    rows::edit(row, CRON_JOB_ROWS, CronJob::TYPE, change).or_else(|| rows::edit(row, JOB_ROWS, Job::TYPE, change_run))
}

fn is_unfinished_run(job: Job<'_>) -> bool {
    let is_run = job.metadata().owner_references().iter().any(|owner| owner.kind() == "CronJob");
    let mut conditions = job.status().conditions().iter();
    is_run && !conditions.any(|it| matches!(it.type_(), "Complete" | "Failed") && it.status() == "True")
}

/// `None` if it is suspended already.
fn suspend(mut object: JobMut<'_>) -> Option<()> {
    if object.view().spec().suspend() == Some(true) {
        return None;
    }
    object.spec().suspend().set(true);
    object.metadata().annotations().insert(RESTORED, "true");
    Some(())
}

/// `None` unless a restore has suspended it.
fn resume(mut object: JobMut<'_>) -> Option<()> {
    object.view().metadata().annotations().get(RESTORED)?;
    object.spec().suspend().set(false);
    object.metadata().annotations().remove(RESTORED);
    Some(())
}

/// Resumes what the restore of a running cluster has suspended, and returns how many objects that were.
pub(crate) async fn resume_all(cluster: &Cluster) -> Result<usize> {
    let patch = json!({"metadata": {"annotations": {RESTORED: null}}, "spec": {"suspend": false}});
    let mut count = 0;
    for plural in ["cronjobs", "jobs"] {
        let objects = cluster.list(&format!("{API}/{plural}")).await?;
        for object in objects.iter().filter(|object| !annotation(*object, RESTORED).is_empty()) {
            let path =
                format!("{API}/namespaces/{}/{plural}/{}", metadata(object).namespace(), metadata(object).name());
            cluster.patch(&path, &patch).await.with_context(|| format!("cannot resume {path}: repeat this command"))?;
            count += 1;
        }
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use apimachinery::stored::FORMAT_JSON;
    use serde_json::Value;

    use super::*;

    fn revised(prefix: &str, object: &Value, takes_over: bool) -> Option<Value> {
        let value = [&[FORMAT_JSON][..], object.to_string().as_bytes()].concat().into();
        let row = KeyValue { key: format!("{prefix}shop/charge").into(), value, ..KeyValue::default() };
        Some(serde_json::from_slice(&revise(&row, takes_over)?[1..]).unwrap())
    }

    #[test]
    fn a_copy_suspends_cron_jobs_and_a_successor_resumes_only_those() {
        let running = json!({"metadata": {}, "spec": {"suspend": false}});
        let in_copy = revised(CRON_JOB_ROWS, &running, false).unwrap();
        assert_eq!(in_copy["spec"]["suspend"], true);
        assert_eq!(revised(CRON_JOB_ROWS, &in_copy, true).unwrap()["spec"]["suspend"], false);
        assert_eq!(revised(CRON_JOB_ROWS, &running, true), None);

        let suspended_by_user = json!({"metadata": {}, "spec": {"suspend": true}});
        for takes_over in [false, true] {
            assert_eq!(revised(CRON_JOB_ROWS, &suspended_by_user, takes_over), None);
        }
    }

    #[test]
    fn only_the_unfinished_jobs_of_cron_jobs_are_suspended() {
        let job = |owner: &str, condition: &str| {
            let status = json!({"conditions": [{"type": condition, "status": "True"}]});
            json!({"metadata": {"ownerReferences": [{"kind": owner}]}, "spec": {}, "status": status})
        };
        assert_eq!(revised(JOB_ROWS, &job("CronJob", "Other"), false).unwrap()["spec"]["suspend"], true);
        assert_eq!(revised(JOB_ROWS, &job("CronJob", "Complete"), false), None);
        assert_eq!(revised(JOB_ROWS, &job("HelmChart", "Other"), false), None);
    }
}
