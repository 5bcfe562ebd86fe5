//! `ReplicaSet`: a number of identical pods.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{View as _, apps::v1::ReplicaSet},
};

use super::workload;
use crate::groups::core::v1::{pod_spec::check_not_negative, pod_template};
use crate::meta::check_ratcheted;
use crate::strategy::{Generation, Kind, Subresource};
use crate::table::Cell;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "replicasets",
    short_names: &["rs"],
    categories: &["all"],
    subresources: &[Subresource::SCALE, Subresource::STATUS],
    columns: workload::REPLICA_COLUMNS,
    cells,
    generation: Generation::Spec,
    scale: Some(workload::SCALE),
    defaults,
    check,
    check_update: workload::check_update,
    check_status_update,
    host_names: pod_template::HOST_NAMES,
    warnings: pod_template::warnings,
    ..Kind::BASE.for_type(&types::APPS_V1_REPLICA_SET)
};

fn defaults(set: &mut Struct) {
    let mut set = ReplicaSet::edit(set);
    let mut spec = set.spec();
    spec.replicas().set_default(1_i64);
    pod_template::defaults(&mut spec.template());
}

fn check(set: &Object, errors: &mut Errors) {
    let spec = ReplicaSet::of(set).spec();
    let path = Path::SPEC;
    check_not_negative(spec.replicas(), &path.field("replicas"), errors);
    check_not_negative(spec.min_ready_seconds(), &path.field("minReadySeconds"), errors);
    workload::check_pods(set, errors);
}

fn check_status_update(new: &Object, old: &Object, errors: &mut Errors) {
    let status = ReplicaSet::of(new).status();
    let parts = [
        ("fullyLabeledReplicas", status.fully_labeled_replicas()),
        ("readyReplicas", status.ready_replicas()),
        ("availableReplicas", status.available_replicas()),
    ];
    let counts = [("replicas", status.replicas()), ("observedGeneration", status.observed_generation())];
    workload::check_counts(&counts, errors);
    workload::check_counts(&parts, errors);
    workload::check_counts(&[("terminatingReplicas", status.terminating_replicas().unwrap_or(0))], errors);
    workload::check_parts(&parts, status.replicas(), errors);
    check_ratcheted(new, old, workload::check_available, errors);
}

fn cells(set: &Object) -> Vec<Cell> {
    let status = ReplicaSet::of(set).status();
    let [containers, images, selector] = workload::wide_cells(set);
    vec![
        ReplicaSet::of(set).spec().replicas().unwrap_or(0).into(),
        status.replicas().into(),
        status.ready_replicas().into(),
        containers,
        images,
        selector,
    ]
}
