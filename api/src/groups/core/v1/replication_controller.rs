//! `ReplicationController`: the predecessor of ReplicaSet.

use apimachinery::{
    object::Object,
    schema::types,
    selector::LabelSelector,
    validation::{Errors, Path},
    value::Struct,
    view::{View as _, core::v1::ReplicationController},
};

use crate::groups::apps::v1::workload;
use crate::groups::core::v1::{pod_spec::check_not_negative, pod_template};
use crate::strategy::{Generation, Kind, SelectableField, Subresource, field_paths};
use crate::table::Cell;

const FIELDS: [SelectableField; 1] = [SelectableField { absent: "0", ..SelectableField::text("status.replicas") }];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "replicationcontrollers",
    short_names: &["rc"],
    categories: &["all"],
    subresources: &[Subresource::SCALE, Subresource::STATUS],
    selectable: &FIELDS,
    field_paths: &field_paths(&FIELDS),
    columns: workload::REPLICA_COLUMNS,
    cells,
    generation: Generation::Spec,
    scale: Some(workload::SCALE),
    orphan_by_default: true,
    defaults,
    check,
    check_status_update,
    host_names: pod_template::HOST_NAMES,
    warnings: pod_template::warnings,
    ..Kind::BASE.for_type(&types::CORE_V1_REPLICATION_CONTROLLER)
};

fn defaults(controller: &mut Struct) {
    let mut controller = ReplicationController::edit(controller);
    if let Some(labels) = pod_template::labels(controller.view().spec().template()) {
        if controller.view().spec().selector().is_empty() {
            controller.spec().selector().set(labels.clone());
        }
        if controller.view().metadata().labels().is_empty() {
            controller.metadata().labels().set(labels);
        }
    }
    let mut spec = controller.spec();
    spec.replicas().set_default(1_i64);
    if spec.view().template().is_set() {
        pod_template::defaults(&mut spec.template());
    }
}

fn cells(controller: &Object) -> Vec<Cell> {
    let spec = ReplicationController::of(controller).spec();
    let status = ReplicationController::of(controller).status();
    let [containers, images] = pod_template::container_cells(spec.template());
    vec![
        spec.replicas().unwrap_or(0).into(),
        status.replicas().into(),
        status.ready_replicas().into(),
        containers,
        images,
        pod_template::label_cell(spec.selector()),
    ]
}

fn check(controller: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let spec = ReplicationController::of(controller).spec();
    check_not_negative(spec.min_ready_seconds(), &path.field("minReadySeconds"), errors);
    let selector = spec.selector().as_map().filter(|labels| !labels.is_empty());
    if selector.is_none() {
        errors.required(&path.field("selector"), "");
    }
    check_not_negative(spec.replicas(), &path.field("replicas"), errors);
    if !spec.template().is_set() {
        errors.required(&path.field("template"), "");
        return;
    }
    let selector = selector.map(LabelSelector::from_labels);
    let selects = |labels: &_| selector.as_ref().is_none_or(|selector| selector.matches_labels(labels));
    pod_template::check(spec.template(), selects, "ReplicationController", &path, errors);
}

fn check_status_update(new: &Object, _: &Object, errors: &mut Errors) {
    let status = ReplicationController::of(new).status();
    let parts = [
        ("fullyLabeledReplicas", status.fully_labeled_replicas()),
        ("readyReplicas", status.ready_replicas()),
        ("availableReplicas", status.available_replicas()),
    ];

    workload::check_counts(&[("replicas", status.replicas())], errors);
    workload::check_counts(&parts, errors);
    workload::check_counts(&[("observedGeneration", status.observed_generation())], errors);
    workload::check_parts(&parts, status.replicas(), errors);
    workload::check_available(new, errors);
}
