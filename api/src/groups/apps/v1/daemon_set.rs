//! `DaemonSet`: one pod on every eligible node.

use apimachinery::{
    object::Object,
    schema::types,
    selector::{self, LabelSelector},
    validation::{Errors, Path, Value},
    value::Struct,
    view::{
        View as _,
        apps::v1::{DaemonSet, DaemonSetSpec, RollingUpdateDaemonSet},
    },
};

use super::workload;
use crate::groups::core::v1::{pod_spec::check_not_negative, pod_template};
use crate::meta::shown_in_full;
use crate::strategy::{Generation, Kind, Subresource};
use crate::table::{CONTAINERS, Cell, IMAGES, SELECTOR, age_column, column, integer, name_column};

/// Where the number of templates there have been is kept; it was a field before `apps/v1`.
pub(crate) const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

/// The kind.
pub static KIND: Kind = Kind {
    plural: "daemonsets",
    short_names: &["ds"],
    categories: &["all"],
    subresources: &[Subresource::STATUS],
    columns: &[
        name_column(),
        integer("Desired", "Nodes that should run the pod."),
        integer("Current", "Nodes that should run the pod, and do."),
        integer("Ready", "Nodes on which the pod is ready."),
        integer("Up-to-date", "Nodes that run a pod of the current template."),
        integer("Available", "Nodes on which the pod is available."),
        column("Node Selector", "The node selector of the pods."),
        age_column(),
        CONTAINERS,
        IMAGES,
        SELECTOR,
    ],
    cells,
    generation: Generation::Spec,
    defaults,
    on_create,
    on_update,
    on_status_update: on_update,
    check,
    check_update: workload::check_update,
    check_status_update,
    warnings: pod_template::warnings,
    ..Kind::BASE.for_type(&types::APPS_V1_DAEMON_SET)
};

fn defaults(set: &mut Struct) {
    let mut set = DaemonSet::edit(set);
    let mut spec = set.spec();
    spec.update_strategy().type_().set_default("RollingUpdate");
    spec.revision_history_limit().set_default(10_i64);
    if spec.view().update_strategy().type_() == "RollingUpdate" {
        spec.update_strategy().rolling_update().max_unavailable().set_default(1_i64);
        spec.update_strategy().rolling_update().max_surge().set_default(0_i64);
    }
    pod_template::defaults(&mut spec.template());
    // Whoever writes the set owns the number, though he never heard of it.
    set.metadata().annotations().entry(TEMPLATE_GENERATION).set_default("0");
}

fn template_generation(set: &Object) -> i64 {
    set.annotation(TEMPLATE_GENERATION).and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn on_create(set: &mut Object) {
    let first = template_generation(set).max(1);
    set.set_annotation(TEMPLATE_GENERATION, &first.to_string());
}

/// The number of the template grows with the template, and with nothing else.
fn on_update(new: &mut Object, old: &Object) {
    let grown = i64::from(DaemonSet::of(&*new).spec().template() != DaemonSet::of(old).spec().template());
    new.set_annotation(TEMPLATE_GENERATION, &(template_generation(old) + grown).to_string());
}

fn cells(set: &Object) -> Vec<Cell> {
    let status = DaemonSet::of(set).status();
    let [containers, images, selector] = workload::wide_cells(set);
    vec![
        status.desired_number_scheduled().into(),
        status.current_number_scheduled().into(),
        status.number_ready().into(),
        status.updated_number_scheduled().into(),
        status.number_available().into(),
        pod_template::label_cell(DaemonSet::of(set).spec().template().spec().node_selector()),
        containers,
        images,
        selector,
    ]
}

fn check(set: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let spec = DaemonSet::of(set).spec();
    let selector = spec.selector().as_node();
    let before = errors.len();
    selector::check_object(selector, &path.field("selector"), errors);
    let template = path.field("template");
    // Without a selector nothing is selected, so the template's labels cannot be right.
    if errors.len() == before {
        let selects = selector.and_then(LabelSelector::from_object).unwrap_or_else(LabelSelector::nothing);
        pod_template::check_selected(spec.template(), |labels| selects.matches_labels(labels), &template, errors);
    }
    if selector.and_then(LabelSelector::from_object).is_some_and(|selects| selects.is_everything()) {
        errors.invalid(&path.field("selector"), Value::text("{}"), "empty selector is invalid for daemonset");
    }
    pod_template::check_template(spec.template(), &template, errors);
    pod_template::check_keeps_running(spec.template(), "DaemonSet", &template.field("spec"), errors);
    check_not_negative(spec.min_ready_seconds(), &path.field("minReadySeconds"), errors);
    check_strategy(spec, &path.field("updateStrategy"), errors);
    check_not_negative(spec.revision_history_limit(), &path.field("revisionHistoryLimit"), errors);
}

fn check_strategy(spec: DaemonSetSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    match (spec.update_strategy().type_(), spec.update_strategy().rolling_update().present()) {
        ("OnDelete", _) => {}
        ("RollingUpdate", None) => errors.required(&path.field("rollingUpdate"), ""),
        ("RollingUpdate", Some(rolling)) => check_rolling(rolling, &path.field("rollingUpdate"), errors),
        _ => {
            errors.not_supported(path, shown_in_full(spec.update_strategy().as_node()), &["RollingUpdate", "OnDelete"])
        }
    }
}

fn check_rolling(rolling: RollingUpdateDaemonSet<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (field, value) in [("maxUnavailable", rolling.max_unavailable()), ("maxSurge", rolling.max_surge())] {
        workload::check_count_or_percent(value, &path.field(field), errors);
    }
    match (workload::is_nothing(rolling.max_unavailable()), workload::is_nothing(rolling.max_surge())) {
        (false, false) => {
            let detail = "may not be set when maxUnavailable is non-zero";
            errors.invalid(&path.field("maxSurge"), rolling.max_surge().shown(), detail);
        }
        (true, true) => errors.required(&path.field("maxUnavailable"), "cannot be 0 when maxSurge is 0"),
        _ => {}
    }
}

fn check_status_update(new: &Object, old: &Object, errors: &mut Errors) {
    let status = DaemonSet::of(new).status();
    let counts = [
        ("currentNumberScheduled", status.current_number_scheduled()),
        ("numberMisscheduled", status.number_misscheduled()),
        ("desiredNumberScheduled", status.desired_number_scheduled()),
        ("numberReady", status.number_ready()),
        ("observedGeneration", status.observed_generation()),
        ("updatedNumberScheduled", status.updated_number_scheduled()),
        ("numberAvailable", status.number_available()),
        ("numberUnavailable", status.number_unavailable()),
        ("collisionCount", status.collision_count().unwrap_or(0)),
    ];
    workload::check_counts(&counts, errors);
    workload::check_collisions(new, old, errors);
}
