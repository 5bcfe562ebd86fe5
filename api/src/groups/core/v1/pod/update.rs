//! Pod update validation. Images and the active deadline may change, tolerations may be added and scheduling gates
//! removed. While a pod is gated, its choice of nodes may be narrowed.

use apimachinery::{
    facts::{pod::MIRROR, security::APP_ARMOR_PREFIX},
    object::Object,
    validation::{Errors, Path, Value},
    value::Node,
    view::{
        View as _,
        core::v1::{Container, ContainerMut, NodeSelectorTerm, Pod, PodSpec, PodSpecMut, Toleration},
    },
};

use crate::groups::core::v1::{pod_spec::copy_node_affinity, pod_template};
use crate::meta::{check_ratcheted, shown};

const ONLY: &str = "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

pub(super) fn check(new: &Object, old: &Object, errors: &mut Errors) {
    check_immutable_annotations(new, old, errors);
    let path = Path::SPEC;
    let new = Pod::of(new).spec();
    let old = Pod::of(old).spec();
    if !old.is_set() || new == old {
        return;
    }
    let Some(mut allowed) = new.as_struct().cloned() else { return };
    for (list, now, before) in [
        ("containers", new.containers(), old.containers()),
        ("initContainers", new.init_containers(), old.init_containers()),
    ] {
        if now.len() != before.len() {
            errors.forbidden(&path.field(list), "pod updates may not add or remove containers");
            return;
        }
    }
    check_deadline(new, old, &path.field("activeDeadlineSeconds"), errors);
    check_tolerations(new, old, &path.field("tolerations"), errors);
    check_gates(new, old, &path.field("schedulingGates"), errors);
    let mut allowed = PodSpec::edit(&mut allowed);
    undo_mutable(&mut allowed, old);
    if !old.scheduling_gates().is_empty() {
        check_node_selector(new, old, &path.field("nodeSelector"), errors);
        check_node_affinity(new, old, &path.field("affinity").field("nodeAffinity"), errors);
        allowed.node_selector().copy_from(*old.node_selector());
        copy_node_affinity(&mut allowed, old);
    }
    if allowed.view() != old {
        errors.forbidden(&path, format!("{ONLY}\nchanged: {}", changed(allowed.view(), old).join(", ")));
    }
}

/// Gives the fields that every pod may change their old values.
fn undo_mutable(spec: &mut PodSpecMut<'_>, old: PodSpec<'_>) {
    match old.active_deadline_seconds() {
        Some(seconds) => spec.active_deadline_seconds().set(seconds),
        None => spec.active_deadline_seconds().unset(),
    }
    spec.tolerations().copy_from(*old.tolerations());
    spec.scheduling_gates().copy_from(*old.scheduling_gates());
    if let Some(seconds @ ..0) = old.termination_grace_period_seconds()
        && spec.view().termination_grace_period_seconds() == Some(1)
    {
        spec.termination_grace_period_seconds().set(seconds);
    }
    let undo_image = |(mut container, before): (ContainerMut<'_>, Container<'_>)| match before.image() {
        "" => container.image().unset(),
        image => container.image().set(image),
    };
    spec.containers().iter_mut().zip(old.containers()).for_each(undo_image);
    spec.init_containers().iter_mut().zip(old.init_containers()).for_each(undo_image);
}

/// A write to the status can change annotations too, so the same rules apply.
pub(super) fn check_annotations_in_status(new: &Object, old: &Object, errors: &mut Errors) {
    if new.annotations() == old.annotations() {
        return;
    }
    check_immutable_annotations(new, old, errors);

    let check = |pod: &Object, errors: &mut Errors| {
        let pod = Pod::of(pod);
        let metadata = Path::METADATA;
        pod_template::check_annotations(
            pod.metadata().annotations(),
            pod.spec(),
            &metadata.field("annotations"),
            errors,
        );
    };
    check_ratcheted(new, old, check, errors);
}

/// These annotations decide whether a node runs the pod and how it confines it. Admission checks them only in a new pod.
fn check_immutable_annotations(new: &Object, old: &Object, errors: &mut Errors) {
    let new = Pod::of(new).metadata().annotations();
    let old = Pod::of(old).metadata().annotations();
    let metadata = Path::METADATA;
    let path = metadata.field("annotations");
    let immutable = |key: &str| match key {
        MIRROR => Some("mirror pod annotation"),
        _ => key.starts_with(APP_ARMOR_PREFIX).then_some("AppArmor annotations"),
    };

    for (key, value) in old.iter() {
        if let Some(what) = immutable(key).filter(|_| new.get(key) != Some(value)) {
            errors.forbidden(&path.key(key), format!("may not remove or update {what}"));
        }
    }
    for key in new.keys() {
        if let Some(what) = immutable(key).filter(|_| !old.contains_key(key)) {
            errors.forbidden(&path.key(key), format!("may not add {what}"));
        }
    }
}

fn changed(new: PodSpec<'_>, old: PodSpec<'_>) -> Vec<String> {
    let fields = PodSpec::TYPE.fields.iter().filter(|field| new.member(field.name) != old.member(field.name));
    fields.map(|field| format!("spec.{}", field.name)).collect()
}

fn check_deadline(new: PodSpec<'_>, old: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    match (new.active_deadline_seconds(), old.active_deadline_seconds()) {
        (Some(new), Some(old)) if new > old => {
            errors.invalid(path, new, "must be less than or equal to previous value");
        }
        (None, Some(_)) => {
            let detail = "must not update from a positive integer to nil value";
            errors.invalid(path, Value::text("null"), detail);
        }
        _ => {}
    }
}

/// Existing tolerations stay but for their seconds; new ones may come.
fn check_tolerations(new: PodSpec<'_>, old: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let same = |a: Toleration<'_>, b: Toleration<'_>| {
        a.key() == b.key() && a.operator() == b.operator() && a.value() == b.value() && a.effect() == b.effect()
    };
    for toleration in old.tolerations() {
        if !new.tolerations().iter().any(|kept| same(kept, toleration)) {
            errors.forbidden(path, "existing toleration can not be modified except its tolerationSeconds");
            return;
        }
    }
}

fn check_gates(new: PodSpec<'_>, old: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let known = |name: &str| old.scheduling_gates().iter().any(|gate| gate.name() == name);
    for (path, gate) in path.items(new.scheduling_gates()) {
        let name = gate.name();
        if !known(name) {
            let detail = format!("only deletion is allowed, but found new scheduling gate '{name}'");
            errors.forbidden(&path.field("name"), detail);
        }
    }
}

/// Labels that a node must have may come.
fn check_node_selector(new: PodSpec<'_>, old: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let now = new.node_selector();
    if old.node_selector().iter().any(|(key, value)| now.get(key) != Some(value)) {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        errors.invalid(path, shown(Some(&Node::Map(now.as_map().cloned().unwrap_or_default()))), detail);
    }
}

/// Each term that there is may demand more; where there is none, anything may come.
fn check_node_affinity(new: PodSpec<'_>, old: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let path = path.field("requiredDuringSchedulingIgnoredDuringExecution");
    let path = path.field("nodeSelectorTerms");
    let [now, before] = [new, old].map(|spec| {
        spec.affinity().node_affinity().required_during_scheduling_ignored_during_execution().node_selector_terms()
    });
    if !before.is_empty() && now.len() != before.len() {
        let detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        errors.invalid(&path, if now.is_empty() { Value::text("[]") } else { now.shown() }, detail);
    } else {
        for (index, (now, before)) in now.iter().zip(before).enumerate() {
            if !only_adds(now, before) {
                let detail = "only additions are allowed (no mutations or deletions)";
                errors.invalid(&path.index(index), now.shown(), detail);
            }
        }
    }
}

/// Whether a term demands what it did and perhaps more. One that demanded nothing matches no node, and stays so.
fn only_adds(now: NodeSelectorTerm<'_>, before: NodeSelectorTerm<'_>) -> bool {
    let is_empty = |term: NodeSelectorTerm<'_>| term.match_expressions().is_empty() && term.match_fields().is_empty();
    now.match_expressions().to_vec().starts_with(&before.match_expressions().to_vec())
        && now.match_fields().to_vec().starts_with(&before.match_fields().to_vec())
        && (is_empty(now) || !is_empty(before))
}
