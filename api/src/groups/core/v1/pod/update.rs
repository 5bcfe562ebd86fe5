//! Pod update validation. Images and the active deadline may change, tolerations may be added and scheduling gates
//! removed. While a pod is gated, its choice of nodes may be narrowed.

use crate::meta::shown;
use crate::object::Object;
use crate::validation::{Errors, Path};
use crate::value::{Map, Node, Struct};

const ONLY: &str = "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

pub(super) fn check(new: &Object, old: &Object, errors: &mut Errors) {
    check_mirror(new, old, errors);
    let path = Path::Root.field("spec");
    let (Some(new), Some(old)) = (spec(new), spec(old)) else { return };
    for list in ["containers", "initContainers"] {
        if new.items_at(list).len() != old.items_at(list).len() {
            errors.forbidden(&path.field(list), "pod updates may not add or remove containers");
            return;
        }
    }
    check_deadline(new, old, &path.field("activeDeadlineSeconds"), errors);
    check_tolerations(new, old, &path.field("tolerations"), errors);
    check_gates(new, old, &path.field("schedulingGates"), errors);
    let mut allowed = new.clone();
    for field in ["activeDeadlineSeconds", "tolerations", "schedulingGates"] {
        crate::strategy::copy_field(&mut allowed, old, field);
    }
    if old.i64_at("terminationGracePeriodSeconds").is_some_and(|seconds| seconds < 0)
        && new.i64_at("terminationGracePeriodSeconds") == Some(1)
    {
        crate::strategy::copy_field(&mut allowed, old, "terminationGracePeriodSeconds");
    }
    for list in ["containers", "initContainers"] {
        let Some(containers) = allowed.get_mut(list).and_then(Node::as_list_mut) else { continue };
        for (container, before) in containers.iter_mut().zip(old.items_at(list)) {
            if let (Some(container), Some(before)) = (container.as_struct_mut(), before.as_struct()) {
                crate::strategy::copy_field(container, before, "image");
            }
        }
    }
    if !old.items_at("schedulingGates").is_empty() {
        check_node_selector(&mut allowed, old, &path.field("nodeSelector"), errors);
        check_node_affinity(&mut allowed, old, &path.field("affinity").field("nodeAffinity"), errors);
    }
    if allowed != *old {
        errors.forbidden(&path, format!("{ONLY}\nchanged: {}", changed(&allowed, old).join(", ")));
    }
}

/// The annotation decides whether a node runs the pod.
fn check_mirror(new: &Object, old: &Object, errors: &mut Errors) {
    let detail = match (old.annotation(super::MIRROR), new.annotation(super::MIRROR)) {
        (old, new) if old == new => return,
        (None, _) => "may not add mirror pod annotation",
        (Some(_), _) => "may not remove or update mirror pod annotation",
    };
    errors.forbidden(&Path::Root.field("metadata").field("annotations").key(super::MIRROR), detail);
}

fn spec(pod: &Object) -> Option<&Struct> {
    pod.at("spec").and_then(Node::as_struct)
}

fn changed(new: &Struct, old: &Struct) -> Vec<String> {
    let fields = new.ty().fields.iter().filter(|field| new.get(field.name) != old.get(field.name));
    fields.map(|field| format!("spec.{}", field.name)).collect()
}

fn check_deadline(new: &Struct, old: &Struct, path: &Path<'_>, errors: &mut Errors) {
    let value = |spec: &Struct| spec.i64_at("activeDeadlineSeconds");
    match (value(new), value(old)) {
        (Some(new), Some(old)) if new > old => {
            errors.invalid(path, new, "must be less than or equal to previous value");
        }
        (None, Some(_)) => {
            let detail = "must not update from a positive integer to nil value";
            errors.invalid(path, crate::validation::Value::text("null"), detail);
        }
        _ => {}
    }
}

/// Existing tolerations stay but for their seconds; new ones may come.
fn check_tolerations(new: &Struct, old: &Struct, path: &Path<'_>, errors: &mut Errors) {
    let same = |a: &Node, b: &Node| {
        ["key", "operator", "value", "effect"].iter().all(|field| a.str_at(field) == b.str_at(field))
    };
    for toleration in old.items_at("tolerations") {
        if !new.items_at("tolerations").iter().any(|kept| same(kept, toleration)) {
            errors.forbidden(path, "existing toleration can not be modified except its tolerationSeconds");
            return;
        }
    }
}

fn check_gates(new: &Struct, old: &Struct, path: &Path<'_>, errors: &mut Errors) {
    let known = |name: &str| old.items_at("schedulingGates").iter().any(|gate| gate.str_at("name") == name);
    for (index, gate) in new.items_at("schedulingGates").iter().enumerate() {
        let name = gate.str_at("name");
        if !known(name) {
            let detail = format!("only deletion is allowed, but found new scheduling gate '{name}'");
            errors.forbidden(&path.index(index).field("name"), detail);
        }
    }
}

/// Labels that a node must have may come. Makes the field of `new` what it was, so that it does not count as a change.
fn check_node_selector(new: &mut Struct, old: &Struct, path: &Path<'_>, errors: &mut Errors) {
    let labels = |spec: &Struct| spec.get("nodeSelector").and_then(Node::as_map).cloned().unwrap_or_default();
    let (now, before): (Map, Map) = (labels(new), labels(old));
    if before.iter().any(|(key, value)| now.get(key) != Some(value)) {
        let detail = "only additions to spec.nodeSelector are allowed (no mutations or deletions)";
        errors.invalid(path, shown(Some(&Node::Map(now))), detail);
    }
    crate::strategy::copy_field(new, old, "nodeSelector");
}

/// Each term that there is may demand more; where there is none, anything may come. Makes the field of `new` what it was.
fn check_node_affinity(new: &mut Struct, old: &Struct, path: &Path<'_>, errors: &mut Errors) {
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    let path = path.field(REQUIRED);
    let path = path.field("nodeSelectorTerms");
    let terms = format!("affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms");
    let (now, before) = (new.items_at(&terms), old.items_at(&terms));
    if !before.is_empty() && now.len() != before.len() {
        let detail = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        errors.invalid(&path, shown(Some(&Node::List(now.to_vec()))), detail);
    } else {
        for (index, (now, before)) in now.iter().zip(before).enumerate() {
            if !only_adds(now, before) {
                let detail = "only additions are allowed (no mutations or deletions)";
                errors.invalid(&path.index(index), shown(Some(now)), detail);
            }
        }
    }
    match old.at("affinity.nodeAffinity") {
        Some(affinity) => new.set("affinity.nodeAffinity", affinity.clone()),
        None => drop(new.remove("affinity.nodeAffinity")),
    }
    if !old.has("affinity") && new.get("affinity").and_then(Node::as_struct).is_some_and(Struct::is_empty) {
        new.remove("affinity");
    }
}

/// Whether a term demands what it did and perhaps more. One that demanded nothing matches no node, and stays so.
fn only_adds(now: &Node, before: &Node) -> bool {
    let lists = ["matchExpressions", "matchFields"];
    let is_empty = |term: &Node| lists.iter().all(|list| term.items_at(list).is_empty());
    lists.iter().all(|list| now.items_at(list).starts_with(before.items_at(list)))
        && (is_empty(now) || !is_empty(before))
}
