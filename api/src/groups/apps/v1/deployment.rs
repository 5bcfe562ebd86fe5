//! `Deployment`: identical pods with rolling updates.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{
        Any, View as _,
        apps::v1::{Deployment, DeploymentStrategy, RollingUpdateDeployment},
    },
};

use super::workload;
use crate::groups::core::v1::{pod_spec::check_not_negative, pod_template};
use crate::meta::{check_ratcheted, shown_in_full};
use crate::strategy::{Generation, Kind, Subresource};
use crate::table::{CONTAINERS, Cell, IMAGES, SELECTOR, age_column, column, name_column};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "deployments",
    short_names: &["deploy"],
    categories: &["all"],
    subresources: &[Subresource::SCALE, Subresource::STATUS],
    columns: &[
        name_column(),
        column("Ready", "Ready pods, out of the desired number."),
        column("Up-to-date", "Pods of the current template."),
        column("Available", "Pods that are available."),
        age_column(),
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    cells,
    generation: Generation::SpecOrAnnotations,
    scale: Some(workload::SCALE),
    defaults,
    check,
    check_update: workload::check_update,
    check_status_update,
    host_names: pod_template::HOST_NAMES,
    warnings: pod_template::warnings,
    ..Kind::BASE.for_type(&types::APPS_V1_DEPLOYMENT)
};

fn defaults(deployment: &mut Struct) {
    let mut deployment = Deployment::edit(deployment);
    let mut spec = deployment.spec();
    spec.replicas().set_default(1_i64);
    spec.revision_history_limit().set_default(10_i64);
    spec.progress_deadline_seconds().set_default(600_i64);
    spec.strategy().type_().set_default("RollingUpdate");
    if spec.view().strategy().type_() == "RollingUpdate" {
        spec.strategy().rolling_update().max_unavailable().set_default("25%");
        spec.strategy().rolling_update().max_surge().set_default("25%");
    }
    pod_template::defaults(&mut spec.template());
}

fn check(deployment: &Object, errors: &mut Errors) {
    let spec = Deployment::of(deployment).spec();
    let path = Path::SPEC;
    check_not_negative(spec.replicas(), &path.field("replicas"), errors);
    workload::check_pods(deployment, errors);
    check_strategy(spec.strategy(), &path.field("strategy"), errors);
    check_not_negative(spec.min_ready_seconds(), &path.field("minReadySeconds"), errors);
    check_not_negative(spec.revision_history_limit(), &path.field("revisionHistoryLimit"), errors);
    if let Some(deadline) = spec.progress_deadline_seconds() {
        let path = path.field("progressDeadlineSeconds");
        check_not_negative(deadline, &path, errors);
        if deadline <= spec.min_ready_seconds() {
            errors.invalid(&path, deadline, "must be greater than minReadySeconds");
        }
    }
}

fn check_strategy(strategy: DeploymentStrategy<'_>, path: &Path<'_>, errors: &mut Errors) {
    let rolling_path = path.field("rollingUpdate");
    match (strategy.type_(), strategy.rolling_update().present()) {
        ("Recreate", Some(_)) => {
            errors.forbidden(&rolling_path, "may not be specified when strategy `type` is 'Recreate'");
        }
        ("Recreate", None) => {}
        ("RollingUpdate", None) => {
            errors.required(&rolling_path, "this should be defaulted and never be nil");
        }
        ("RollingUpdate", Some(rolling)) => check_rolling(rolling, &rolling_path, errors),
        _ => errors.not_supported(path, shown_in_full(strategy.as_node()), &["Recreate", "RollingUpdate"]),
    }
}

fn check_rolling(rolling: RollingUpdateDeployment<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (field, value) in [("maxUnavailable", rolling.max_unavailable()), ("maxSurge", rolling.max_surge())] {
        let path = path.field(field);
        match value.as_str() {
            Some(percent) => errors.check(&path, percent, names::percent),
            None => check_not_negative(value.as_i64(), &path, errors),
        }
    }
    let is_zero = |value: Any<'_>| value.is_set() && workload::is_nothing(value);
    let path = path.field("maxUnavailable");
    if is_zero(rolling.max_unavailable()) && is_zero(rolling.max_surge()) {
        errors.invalid(&path, rolling.max_unavailable().shown(), "may not be 0 when `maxSurge` is 0");
    }
    if workload::percent(rolling.max_unavailable()).is_some_and(|percent| percent > 100) {
        errors.invalid(&path, rolling.max_unavailable().text(), "must not be greater than 100%");
    }
}

fn check_status_update(new: &Object, old: &Object, errors: &mut Errors) {
    let status = Deployment::of(new).status();
    let counts = [
        ("observedGeneration", status.observed_generation()),
        ("replicas", status.replicas()),
        ("unavailableReplicas", status.unavailable_replicas()),
    ];
    let parts = [
        ("updatedReplicas", status.updated_replicas()),
        ("readyReplicas", status.ready_replicas()),
        ("availableReplicas", status.available_replicas()),
    ];
    workload::check_counts(&counts, errors);
    workload::check_counts(&parts, errors);
    workload::check_parts(&parts, status.replicas(), errors);
    check_ratcheted(new, old, workload::check_available, errors);
    workload::check_collisions(new, old, errors);
    check_ratcheted(new, old, check_optional_counts, errors);
}

fn check_optional_counts(deployment: &Object, errors: &mut Errors) {
    let status = Deployment::of(deployment).status();
    workload::check_counts(&[("terminatingReplicas", status.terminating_replicas().unwrap_or(0))], errors);
    workload::check_counts(&[("collisionCount", status.collision_count().unwrap_or(0))], errors);
}

fn cells(deployment: &Object) -> Vec<Cell> {
    let status = Deployment::of(deployment).status();
    let [containers, images, selector] = workload::wide_cells(deployment);
    vec![
        Cell::Str(format!("{}/{}", status.ready_replicas(), Deployment::of(deployment).spec().replicas().unwrap_or(0))),
        status.updated_replicas().into(),
        status.available_replicas().into(),
        containers,
        images,
        selector,
    ]
}
