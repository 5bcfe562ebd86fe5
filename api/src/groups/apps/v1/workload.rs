//! Code shared by the workload kinds: selector, template, replica counts and columns.

use apimachinery::{
    names,
    object::Object,
    selector::{self, LabelSelector},
    validation::{Errors, Path, Value},
    value::{Node, Struct},
    view::{Any, View as _, apps::v1::Deployment},
};

use crate::groups::core::v1::{pod_spec::check_not_negative, pod_template};
use crate::meta::shown;
use crate::strategy::ScaleFields;
use crate::table::{CONTAINERS, Cell, Column, IMAGES, SELECTOR, age_column, integer, name_column, or_none};

/// The columns of a ReplicaSet and of a ReplicationController.
pub(crate) const REPLICA_COLUMNS: &[Column] = &[
    name_column(),
    integer("Desired", "The desired number of pods."),
    integer("Current", "The current number of pods."),
    integer("Ready", "The number of ready pods."),
    age_column(),
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

/// Scaling by `spec.replicas`.
pub(crate) const SCALE: ScaleFields =
    ScaleFields { replicas: "spec.replicas", status_replicas: "status.replicas", selector: "spec.selector" };

/// What versions before the present ones took for granted: labels of the template select the pods and mark the object.
pub(crate) fn select_by_template(object: &mut Struct) {
    let mut object = Deployment::edit(object);
    let Some(labels) = pod_template::labels(object.view().spec().template()) else { return };
    if !object.view().spec().selector().is_set() {
        object.spec().selector().match_labels().set(labels.clone());
    }
    if object.view().metadata().labels().is_empty() {
        object.metadata().labels().set(labels);
    }
}

/// Checks `selector` and `template` of a Deployment or a ReplicaSet.
pub(super) fn check_pods(object: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let spec = Deployment::like(object).spec();
    let unreadable = "invalid label selector";
    let selector = check_selector(spec.selector().as_node(), "deployment", unreadable, &path.field("selector"), errors);
    // Nothing is said of a template of which it is not known whether it is meant.
    if let Some(selector) = selector {
        pod_template::check(spec.template(), |labels| selector.matches_labels(labels), "ReplicaSet", &path, errors);
    }
}

/// Checks the selector of a workload, `what`, and returns it, unless it cannot be read. One that is missing selects
/// nothing.
pub(super) fn check_selector(
    selector: Option<&Node>,
    what: &str,
    unreadable: &str,
    path: &Path<'_>,
    errors: &mut Errors,
) -> Option<LabelSelector> {
    let Some(node) = selector else {
        errors.required(path, "");
        return Some(LabelSelector::nothing());
    };
    let before = errors.len();
    selector::check_object(selector, path, errors);
    if errors.len() > before {
        errors.invalid(path, shown(selector), unreadable);
        return None;
    }
    let selector = LabelSelector::from_object(node)?;
    if selector.is_everything() {
        errors.invalid(path, Value::text("{}"), format!("empty selector is invalid for {what}"));
    }
    Some(selector)
}

/// The selector never changes.
pub(super) fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let [new, old] = [new, old].map(|object| Deployment::like(object).spec().selector().as_node());
    crate::meta::check_immutable(new, old, &path.field("selector"), errors);
}

/// Counts in a status are never negative.
pub(crate) fn check_counts(counts: &[(&str, i64)], errors: &mut Errors) {
    let path = Path::STATUS;
    for &(field, count) in counts {
        check_not_negative(count, &path.field(field), errors);
    }
}

/// No part of the pods in a status is greater than all of them.
pub(crate) fn check_parts(parts: &[(&str, i64)], total: i64, errors: &mut Errors) {
    let path = Path::STATUS;
    for &(field, part) in parts {
        if part > total {
            errors.invalid(&path.field(field), part, "cannot be greater than status.replicas");
        }
    }
}

/// Only a pod that is ready can be available.
pub(crate) fn check_available(object: &Object, errors: &mut Errors) {
    let status = Deployment::like(object).status();
    if status.available_replicas() > status.ready_replicas() {
        let path = Path::STATUS;
        let detail = "cannot be greater than readyReplicas";
        errors.invalid(&path.field("availableReplicas"), status.available_replicas(), detail);
    }
}

/// The count of collisions of names only grows.
pub(super) fn check_collisions(new: &Object, old: &Object, errors: &mut Errors) {
    let collisions = |object: &Object| Deployment::like(object).status().collision_count();
    if collisions(old).is_some() && collisions(new) < collisions(old) {
        let path = Path::STATUS;
        errors.invalid(&path.field("collisionCount"), collisions(new).unwrap_or(0), "cannot be decremented");
    }
}

pub(super) fn percent(value: Any<'_>) -> Option<i64> {
    value.as_str()?.strip_suffix('%')?.parse().ok()
}

/// Whether a count or a share of pods means none of them, as text does that is neither.
pub(super) fn is_nothing(value: Any<'_>) -> bool {
    let number = value.as_i64().or_else(|| percent(value)).or_else(|| value.as_str()?.parse().ok());
    number.unwrap_or(0) == 0
}

/// Checks a count or a share of pods.
pub(crate) fn check_count_or_percent(value: Any<'_>, path: &Path<'_>, errors: &mut Errors) {
    match value.as_str() {
        Some(text) => errors.check(path, text, names::percent),
        None => check_not_negative(value.as_i64(), path, errors),
    }
    if percent(value).is_some_and(|percent| percent > 100) {
        errors.invalid(path, value.text(), "must not be greater than 100%");
    }
}

/// The wide cells: containers, images, selector.
pub(crate) fn wide_cells<'a>(object: impl Into<Any<'a>>) -> [Cell; 3] {
    let spec = Deployment::like(object).spec();
    let [containers, images] = pod_template::container_cells(spec.template());
    let selector = spec.selector().as_node().and_then(LabelSelector::from_object).unwrap_or_default();
    [containers, images, or_none(&selector.to_string())]
}
