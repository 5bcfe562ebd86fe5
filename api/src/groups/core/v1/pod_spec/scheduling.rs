//! Validation of node selectors, affinity, tolerations and topology spread constraints.

use std::collections::HashMap;

use super::check_listed;
use crate::names;
use crate::selector;
use crate::validation::{Errors, Path};
use crate::value::Node;

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// Checks near what a pod is to run.
pub(super) fn check_affinity(affinity: Option<&Node>, path: &Path<'_>, errors: &mut Errors) {
    let Some(affinity) = affinity else { return };
    check_node_affinity(affinity, &path.field("nodeAffinity"), errors);
    for field in ["podAffinity", "podAntiAffinity"] {
        check_pod_affinity(affinity.get(field), &path.field(field), errors);
    }
}

/// Checks what holds a pod back from the scheduler.
pub(super) fn check_gates(gates: &[Node], path: &Path<'_>, errors: &mut Errors) {
    let mut seen: Vec<&str> = Vec::new();
    for (index, gate) in gates.iter().enumerate() {
        let name = gate.str_at("name");
        errors.invalid_each(&path.index(index), name, names::qualified_name(name));
        if seen.contains(&name) {
            errors.duplicate(&path.index(index), name);
        }
        seen.push(name);
    }
}

/// Checks tolerations of taints.
pub(crate) fn check_tolerations(tolerations: &[Node], path: &Path<'_>, errors: &mut Errors) {
    for (index, toleration) in tolerations.iter().enumerate() {
        check_toleration(toleration, &path.index(index), errors);
    }
}

/// Checks a toleration.
fn check_toleration(toleration: &Node, path: &Path<'_>, errors: &mut Errors) {
    let field = |name: &str| toleration.str_at(name);
    let (key, operator, effect) = (field("key"), field("operator"), field("effect"));
    if !key.is_empty() {
        errors.invalid_each(&path.field("key"), key, names::qualified_name(key));
    }
    if key.is_empty() && operator != "Exists" {
        let detail = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
        errors.invalid(&path.field("operator"), operator, detail);
    }
    if toleration.i64_at("tolerationSeconds").is_some() && effect != "NoExecute" {
        let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
        errors.invalid(&path.field("effect"), effect, detail);
    }
    match operator {
        "" | "Equal" => {
            errors.invalid_each(&path.field("operator"), field("value"), names::label_value(field("value")))
        }
        "Exists" if !field("value").is_empty() => {
            errors.invalid(&path.field("operator"), field("value"), "value must be empty when `operator` is 'Exists'");
        }
        "Exists" => {}
        _ => errors.not_supported(&path.field("operator"), operator, &["Equal", "Exists"]),
    }
    if !effect.is_empty() && !EFFECTS.contains(&effect) {
        errors.not_supported(&path.field("effect"), effect, &EFFECTS);
    }
}

fn check_weight(term: &Node, path: &Path<'_>, errors: &mut Errors) {
    let weight = term.i64_at("weight").unwrap_or(0);
    if !(1..=100).contains(&weight) {
        errors.invalid(&path.field("weight"), weight, "must be in the range 1-100");
    }
}

fn check_node_affinity(affinity: &Node, path: &Path<'_>, errors: &mut Errors) {
    let Some(affinity) = affinity.get("nodeAffinity") else { return };
    if let Some(required) = affinity.get(REQUIRED) {
        check_node_selector(required, &path.field(REQUIRED), errors);
    }
    for (index, preferred) in affinity.items_at(PREFERRED).iter().enumerate() {
        let path = path.field(PREFERRED);
        let path = path.index(index);
        check_weight(preferred, &path, errors);
        if let Some(term) = preferred.get("preference") {
            // A label that no node can have makes no difference here: there is a warning of it.
            check_node_term(term, false, &path.field("preference"), errors);
        }
    }
}

/// Checks a selector of nodes.
pub(crate) fn check_node_selector(selector: &Node, path: &Path<'_>, errors: &mut Errors) {
    let path = path.field("nodeSelectorTerms");
    let terms = selector.items_at("nodeSelectorTerms");
    if terms.is_empty() {
        errors.required(&path, "must have at least one node selector term");
    }
    for (index, term) in terms.iter().enumerate() {
        check_node_term(term, true, &path.index(index), errors);
    }
}

fn check_node_term(term: &Node, check_values: bool, path: &Path<'_>, errors: &mut Errors) {
    for (index, requirement) in term.items_at("matchExpressions").iter().enumerate() {
        let path = path.field("matchExpressions");
        let path = path.index(index);
        let values = requirement.items_at("values");
        selector::check_values(requirement, &path, errors);
        match requirement.str_at("operator") {
            "Gt" | "Lt" if values.len() != 1 => {
                let detail = "must be specified single value when `operator` is 'Lt' or 'Gt'";
                errors.required(&path.field("values"), detail);
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
            operator => errors.invalid(&path.field("operator"), operator, "not a valid selector operator"),
        }
        let key = requirement.str_at("key");
        errors.invalid_each(&path.field("key"), key, names::qualified_name(key));
        if check_values {
            check_each(values, names::label_value, &path.field("values"), errors);
        }
    }
    for (index, requirement) in term.items_at("matchFields").iter().enumerate() {
        check_node_field(requirement, &path.field("matchFields").index(index), errors);
    }
}

/// Nodes are chosen by no other field than their name, and by one name at a time.
fn check_node_field(requirement: &Node, path: &Path<'_>, errors: &mut Errors) {
    let (key, values) = (requirement.str_at("key"), requirement.items_at("values"));
    match requirement.str_at("operator") {
        "In" | "NotIn" if values.len() == 1 => {}
        "In" | "NotIn" => {
            let detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
            errors.required(&path.field("values"), detail);
        }
        operator => errors.invalid(&path.field("operator"), operator, "not a valid selector operator"),
    }
    if key == "metadata.name" {
        check_each(values, names::dns1123_subdomain, &path.field("values"), errors);
    } else {
        errors.invalid(&path.field("key"), key, "not a valid field selector key");
    }
}

fn check_each(values: &[Node], rule: fn(&str) -> Vec<String>, path: &Path<'_>, errors: &mut Errors) {
    for (index, value) in values.iter().filter_map(Node::as_str).enumerate() {
        errors.invalid_each(&path.index(index), value, rule(value));
    }
}

fn check_pod_affinity(affinity: Option<&Node>, path: &Path<'_>, errors: &mut Errors) {
    let Some(affinity) = affinity else { return };
    for (index, term) in affinity.items_at(REQUIRED).iter().enumerate() {
        let path = path.field(REQUIRED);
        check_pod_term(term, &path.index(index), errors);
    }
    for (index, preferred) in affinity.items_at(PREFERRED).iter().enumerate() {
        let path = path.field(PREFERRED);
        let path = path.index(index);
        check_weight(preferred, &path, errors);
        let nothing = Node::Null;
        check_pod_term(preferred.get("podAffinityTerm").unwrap_or(&nothing), &path.field("podAffinityTerm"), errors);
    }
}

fn check_pod_term(term: &Node, path: &Path<'_>, errors: &mut Errors) {
    for field in ["labelSelector", "namespaceSelector"] {
        selector::check_object(term.get(field), &path.field(field), errors);
    }
    for namespace in term.items_at("namespaces").iter().filter_map(Node::as_str) {
        // Kubernetes calls the list so, and does not number its elements.
        errors.invalid_each(&path.field("namespace"), namespace, names::dns1123_label(namespace));
    }
    check_label_keys(term, path, errors);
    let key = term.str_at("topologyKey");
    if key.is_empty() {
        errors.required(&path.field("topologyKey"), "can not be empty");
    }
    errors.invalid_each(&path.field("topologyKey"), key, names::qualified_name(key));
}

/// Checks the keys of labels by which a selector follows the pod's own. When the pod is made, what they mean is written
/// into the selector, so a key that stands there twice was there before.
fn check_label_keys(term: &Node, path: &Path<'_>, errors: &mut Errors) {
    let selector = term.get("labelSelector");
    for field in ["matchLabelKeys", "mismatchLabelKeys"] {
        let path = path.field(field);
        let keys = term.items_at(field);
        if selector.is_none() && !keys.is_empty() {
            errors.forbidden(&path, "must not be specified when labelSelector is not set");
            continue;
        }
        for (index, key) in keys.iter().filter_map(Node::as_str).enumerate() {
            errors.invalid_each(&path.index(index), key, names::qualified_name(key));
        }
    }
    let Some(selector) = selector else { return };
    let labels = selector.get("matchLabels").and_then(Node::as_map);
    let mismatched = term.items_at("mismatchLabelKeys");
    for (index, key) in term.items_at("matchLabelKeys").iter().enumerate() {
        let Some(text) = key.as_str() else { continue };
        let expressions = selector.items_at("matchExpressions").iter();
        let times = expressions.filter(|expression| expression.str_at("key") == text).count();
        if times + usize::from(labels.is_some_and(|labels| labels.get(text).is_some())) > 1 {
            // Kubernetes leaves the name of the field out.
            errors.invalid(&path.index(index), text, "exists in both matchLabelKeys and labelSelector");
        }
        if mismatched.contains(key) {
            let path = path.field("matchLabelKeys");
            errors.invalid(&path.index(index), text, "exists in both matchLabelKeys and mismatchLabelKeys");
        }
    }
}

/// Checks how pods are spread.
pub(super) fn check_spreading(constraints: &[Node], path: &Path<'_>, errors: &mut Errors) {
    const ACTIONS: [&str; 2] = ["DoNotSchedule", "ScheduleAnyway"];
    let keys = constraints.iter().map(|one| (one.str_at("topologyKey"), one.str_at("whenUnsatisfiable")));
    let last: HashMap<_, usize> = keys.zip(0..).collect();
    for (index, constraint) in constraints.iter().enumerate() {
        let path = path.index(index);
        let skew = constraint.i64_at("maxSkew").unwrap_or(0);
        if skew <= 0 {
            errors.invalid(&path.field("maxSkew"), skew, "must be greater than zero");
        }
        let (key, action) = (constraint.str_at("topologyKey"), constraint.str_at("whenUnsatisfiable"));
        if key.is_empty() {
            errors.required(&path.field("topologyKey"), "can not be empty");
        }
        if !ACTIONS.contains(&action) {
            errors.not_supported(&path.field("whenUnsatisfiable"), action, &ACTIONS);
        }
        if last.get(&(key, action)).is_some_and(|last| *last > index) {
            errors.duplicate(&path.field("{topologyKey, whenUnsatisfiable}"), format!("{{{key}, {action}}}"));
        }
        if let Some(domains) = constraint.i64_at("minDomains") {
            if domains <= 0 {
                errors.invalid(&path.field("minDomains"), domains, "must be greater than zero");
            }
            if action != "DoNotSchedule" {
                let detail = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
                errors.invalid(&path.field("minDomains"), domains, detail);
            }
        }
        if let Some(constraint) = constraint.as_struct() {
            check_listed(constraint, &["nodeAffinityPolicy", "nodeTaintsPolicy"], &path, errors);
        }
        check_label_keys(constraint, &path, errors);
        selector::check_object(constraint.get("labelSelector"), &path.field("labelSelector"), errors);
    }
}
