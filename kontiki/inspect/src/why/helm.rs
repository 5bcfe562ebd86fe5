//! Why a HelmChart is not installed, or does not go: Helm's message, or what holds up its Job.

use apimachinery::view::{List, View as _, meta::v1::Condition};
use k8s_openapi::api::batch::v1::Job;

use super::{
    Cause, Finding, World,
    fields::{Conditions as _, OrEmpty as _, annotation, is_deleted},
    object::{Generic, JOBS},
    workload,
    world::Found,
};
use crate::any_kind::Subject;

const MANAGED_BY: &str = "helmcharts.cattle.io/managed-by";
const UNMANAGED: &str = "helmcharts.helm.cattle.io/unmanaged";
const FINALIZER: &str = "kontiki.io/helm-uninstall";
/// A controller reports well within this time.
const CONTROLLER_SECONDS: i64 = 30;

apimachinery::view! {
    struct ChartStatus, ChartStatusMut {
        "jobName" job_name: &'a str,
        "conditions" conditions: List<'a, Condition<'a>>,
    }
}

/// Whether it is a HelmChart, and not one whose deletion only waits for others.
pub(super) fn explains(it: &Subject, object: &Generic) -> bool {
    let is_held = object.metadata.finalizers.or_empty().iter().any(|finalizer| finalizer == FINALIZER);
    it.r#type.group() == "helm.cattle.io" && it.r#type.kind == "HelmChart" && (is_held || !is_deleted(&object.metadata))
}

pub(super) fn diagnose(world: &World, it: &Subject, chart: &Generic) -> Finding {
    if !is_deleted(&chart.metadata) {
        return examine(world, it, chart, "installed");
    }
    let finding = examine(world, it, chart, "uninstalled");
    match finding.needs_attention() {
        true => finding.detail(format!("to keep the release: kubectl annotate {} {UNMANAGED}=true", it.arguments())),
        false => finding,
    }
}

fn examine(world: &World, it: &Subject, chart: &Generic, goal: &str) -> Finding {
    if annotation(&chart.metadata, UNMANAGED).is_some() {
        return Finding::new(it, Cause::ChartIgnored, "is marked as unmanaged")
            .fix(format!("kubectl annotate {} {UNMANAGED}-", it.arguments()));
    }
    let status = ChartStatus::of(&chart.status);
    let has_failed = |condition: &Condition<'_>| condition.type_() == "Failed" && condition.status() == "True";
    let job = Subject::new(&JOBS, &it.namespace, status.job_name());
    // The pod says more about its image.
    if let Some(failed) = status.conditions().iter().find(has_failed)
        && failed.reason() != "ImagePull"
    {
        let fix = match failed.reason() {
            "HelmFailed" => format!("correct that; Helm tries again. Its output: kubectl logs {}", job.arguments()),
            "JobFailed" => format!("change the HelmChart, or try it again: kubectl delete {}", job.arguments()),
            _ => "correct that; the controller tries again".to_owned(),
        };
        let finding = Finding::new(it, Cause::ChartFailed, format!("cannot be {goal}"));
        return finding.detail(failed.message()).fix(fix);
    }
    let found = if job.name.is_empty() { Found::Missing } else { world.get(&job) };
    if matches!(found, Found::Missing) {
        return without_job(world, it, chart, goal);
    }
    let Some(job) = found.typed::<Job>() else {
        return Finding::new(it, Cause::Unknown, "has a Job that you may not read");
    };
    let cause = workload::job(world, job);
    let is_replaced = is_deleted(&job.metadata) || is_deleted(&chart.metadata);
    if cause.needs_attention() {
        Finding::because(it, format!("is not {goal} yet"), vec![cause])
    } else if job.condition("Complete").is_true() && !is_replaced {
        Finding::healthy(it, "is installed")
    } else {
        Finding::in_progress(it, format!("is being {goal}"))
    }
}

fn without_job(world: &World, it: &Subject, chart: &Generic, goal: &str) -> Finding {
    let is_new = world.age(&chart.metadata.creation_timestamp) < CONTROLLER_SECONDS;
    match annotation(&chart.metadata, MANAGED_BY) {
        None if !is_new => Finding::new(it, Cause::ChartIgnored, "has been taken by no controller")
            .fix("remove helm from the masters' --disable, or run k3s' helm-controller"),
        Some(other) if other != "kontiki" => {
            Finding::new(it, Cause::ChartIgnored, format!("is left to {other}, which has made no Job for it"))
                .fix(format!("run that controller, or: kubectl annotate {} {MANAGED_BY}-", it.arguments()))
        }
        _ => Finding::in_progress(it, format!("is being {goal}")),
    }
}
