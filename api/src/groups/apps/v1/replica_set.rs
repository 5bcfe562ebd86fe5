//! `ReplicaSet`: a number of identical pods.

use jiff::Timestamp;

use super::workload;
use crate::core::v1::{pod_spec::check_not_negative, pod_template};
use crate::object::Object;
use crate::schema::types;
use crate::strategy::{Generation, Kind, READ_AND_CHANGE, Subresource};
use crate::table::{Row, age_column, integer, name_column, wide};
use crate::validation::{Errors, Path};
use crate::value::Struct;

/// The kind.
pub static KIND: Kind = Kind {
    group: "apps",
    plural: "replicasets",
    singular: "replicaset",
    kind: "ReplicaSet",
    short_names: &["rs"],
    categories: &["all"],
    subresources: &[
        Subresource { name: "scale", group: "autoscaling", version: "v1", kind: "Scale", verbs: READ_AND_CHANGE },
        Subresource { name: "status", group: "", version: "", kind: "ReplicaSet", verbs: READ_AND_CHANGE },
    ],
    ty: &types::APPS_V1_REPLICA_SET,
    columns: &[
        name_column(),
        integer("Desired", "The desired number of pods."),
        integer("Current", "The current number of pods."),
        integer("Ready", "The number of ready pods."),
        age_column(),
        wide("Containers", "Names of the containers in the template."),
        wide("Images", "Images of the containers in the template."),
        wide("Selector", "The label selector for the pods."),
    ],
    row,
    generation: Generation::Spec,
    scale: Some(workload::SCALE),
    defaults,
    check,
    check_update: workload::check_update,
    check_status_update,
    host_names: pod_template::HOST_NAMES,
    warnings: pod_template::warnings,
    ..Kind::BASE
};

fn defaults(set: &mut Struct) {
    let spec = set.struct_at("spec");
    spec.set_default("replicas", 1_i64);
    pod_template::defaults(spec);
}

fn check(set: &Object, errors: &mut Errors) {
    let path = Path::Root.field("spec");
    for field in ["replicas", "minReadySeconds"] {
        check_not_negative(set.body.i64_at(&format!("spec.{field}")), &path.field(field), errors);
    }
    workload::check_pods(set, errors);
}

fn check_status_update(new: &Object, _: &Object, errors: &mut Errors) {
    const PARTS: [&str; 4] = ["fullyLabeledReplicas", "readyReplicas", "availableReplicas", "terminatingReplicas"];
    workload::check_counts(new, &["replicas", "observedGeneration"], errors);
    workload::check_counts(new, &PARTS, errors);
    workload::check_parts(new, &PARTS[..3], errors);
}

fn row(set: &Object, now: Timestamp) -> Row {
    let [containers, images, selector] = workload::wide_cells(set);
    Row::of([
        set.name().into(),
        workload::count(set, "spec.replicas").into(),
        workload::count(set, "status.replicas").into(),
        workload::count(set, "status.readyReplicas").into(),
        Row::age(set, now),
        containers,
        images,
        selector,
    ])
}
