//! Validation of node selectors, affinity, tolerations and topology spread constraints.

use std::collections::HashMap;

use apimachinery::{
    names, selector,
    validation::{Errors, Path},
    value::Struct,
    view::{
        Any, List, View as _,
        core::v1::{
            Affinity, NodeAffinity, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodAffinity,
            PodAffinityTerm, PodSchedulingGate, PodSpec, PodSpecMut, Toleration, TopologySpreadConstraint,
        },
    },
};

use super::check_listed;

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// Checks near what a pod is to run.
pub(super) fn check_affinity(affinity: Affinity<'_>, path: &Path<'_>, errors: &mut Errors) {
    check_node_affinity(affinity.node_affinity(), &path.field("nodeAffinity"), errors);
    check_pod_affinity(affinity.pod_affinity(), &path.field("podAffinity"), errors);
    check_pod_affinity(PodAffinity::like(affinity.pod_anti_affinity()), &path.field("podAntiAffinity"), errors);
}

/// Gives `spec` the node affinity of `other`, so that the two can be compared without it.
pub(crate) fn copy_node_affinity(spec: &mut PodSpecMut<'_>, other: PodSpec<'_>) {
    let mut affinity = spec.affinity();
    affinity.node_affinity().copy_from(*other.affinity().node_affinity());
    // An affinity that says nothing any more is none.
    if !other.affinity().is_set() && affinity.view().as_struct().is_some_and(Struct::is_empty) {
        affinity.unset();
    }
}

/// Checks what holds a pod back from the scheduler.
pub(super) fn check_gates(gates: List<'_, PodSchedulingGate<'_>>, path: &Path<'_>, errors: &mut Errors) {
    let mut seen: Vec<&str> = Vec::new();
    for (path, gate) in path.items(gates) {
        let name = gate.name();
        errors.check(&path, name, names::qualified_name);
        if seen.contains(&name) {
            errors.duplicate(&path, name);
        }
        seen.push(name);
    }
}

/// Checks tolerations of taints.
pub(crate) fn check_tolerations(tolerations: List<'_, Toleration<'_>>, path: &Path<'_>, errors: &mut Errors) {
    for (path, toleration) in path.items(tolerations) {
        check_toleration(toleration, &path, errors);
    }
}

/// Checks a toleration.
fn check_toleration(toleration: Toleration<'_>, path: &Path<'_>, errors: &mut Errors) {
    let key = toleration.key();
    let operator = toleration.operator();
    let value = toleration.value();
    let effect = toleration.effect();
    errors.check_unless_empty(&path.field("key"), key, names::qualified_name);
    if key.is_empty() && operator != "Exists" {
        let detail = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
        errors.invalid(&path.field("operator"), operator, detail);
    }
    if toleration.toleration_seconds().is_some() && effect != "NoExecute" {
        let detail = "effect must be 'NoExecute' when `tolerationSeconds` is set";
        errors.invalid(&path.field("effect"), effect, detail);
    }
    match operator {
        "" | "Equal" => errors.check(&path.field("operator"), value, names::label_value),
        "Exists" if !value.is_empty() => {
            errors.invalid(&path.field("operator"), value, "value must be empty when `operator` is 'Exists'");
        }
        "Exists" => {}
        _ => errors.not_supported(&path.field("operator"), operator, &["Equal", "Exists"]),
    }
    if !effect.is_empty() && !EFFECTS.contains(&effect) {
        errors.not_supported(&path.field("effect"), effect, &EFFECTS);
    }
}

fn check_weight(weight: i64, path: &Path<'_>, errors: &mut Errors) {
    if !(1..=100).contains(&weight) {
        errors.invalid(&path.field("weight"), weight, "must be in the range 1-100");
    }
}

fn check_node_affinity(affinity: NodeAffinity<'_>, path: &Path<'_>, errors: &mut Errors) {
    if let Some(required) = affinity.required_during_scheduling_ignored_during_execution().present() {
        check_node_selector(required, &path.field(REQUIRED), errors);
    }
    for (path, preferred) in
        path.field(PREFERRED).items(affinity.preferred_during_scheduling_ignored_during_execution())
    {
        check_weight(preferred.weight(), &path, errors);
        if let Some(term) = preferred.preference().present() {
            // A label that no node can have makes no difference here: there is a warning of it.
            check_node_term(term, false, &path.field("preference"), errors);
        }
    }
}

/// Checks a selector of nodes.
pub(crate) fn check_node_selector<'a>(selector: impl Into<Any<'a>>, path: &Path<'_>, errors: &mut Errors) {
    let path = path.field("nodeSelectorTerms");
    let terms = NodeSelector::of(selector).node_selector_terms();
    if terms.is_empty() {
        errors.required(&path, "must have at least one node selector term");
    }
    for (path, term) in path.items(terms) {
        check_node_term(term, true, &path, errors);
    }
}

fn check_node_term(term: NodeSelectorTerm<'_>, check_values: bool, path: &Path<'_>, errors: &mut Errors) {
    for (path, requirement) in path.field("matchExpressions").items(term.match_expressions()) {
        let values = requirement.values();
        if let Some(requirement) = requirement.as_node() {
            selector::check_values(requirement, &path, errors);
        }
        match requirement.operator() {
            "Gt" | "Lt" if values.len() != 1 => {
                let detail = "must be specified single value when `operator` is 'Lt' or 'Gt'";
                errors.required(&path.field("values"), detail);
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
            operator => errors.invalid(&path.field("operator"), operator, "not a valid selector operator"),
        }
        let key = requirement.key();
        errors.check(&path.field("key"), key, names::qualified_name);
        if check_values {
            errors.check_each(&path.field("values"), values.iter(), names::label_value);
        }
    }
    for (path, requirement) in path.field("matchFields").items(term.match_fields()) {
        check_node_field(requirement, &path, errors);
    }
}

/// Nodes are chosen by no other field than their name, and by one name at a time.
fn check_node_field(requirement: NodeSelectorRequirement<'_>, path: &Path<'_>, errors: &mut Errors) {
    let (key, values) = (requirement.key(), requirement.values());
    match requirement.operator() {
        "In" | "NotIn" if values.len() == 1 => {}
        "In" | "NotIn" => {
            let detail = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
            errors.required(&path.field("values"), detail);
        }
        operator => errors.invalid(&path.field("operator"), operator, "not a valid selector operator"),
    }
    if key == "metadata.name" {
        errors.check_each(&path.field("values"), values.iter(), names::dns1123_subdomain);
    } else {
        errors.invalid(&path.field("key"), key, "not a valid field selector key");
    }
}

fn check_pod_affinity(affinity: PodAffinity<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (path, term) in path.field(REQUIRED).items(affinity.required_during_scheduling_ignored_during_execution()) {
        check_pod_term(term, &path, errors);
    }
    for (path, preferred) in
        path.field(PREFERRED).items(affinity.preferred_during_scheduling_ignored_during_execution())
    {
        check_weight(preferred.weight(), &path, errors);
        check_pod_term(preferred.pod_affinity_term(), &path.field("podAffinityTerm"), errors);
    }
}

fn check_pod_term(term: PodAffinityTerm<'_>, path: &Path<'_>, errors: &mut Errors) {
    for (field, selector) in
        [("labelSelector", term.label_selector()), ("namespaceSelector", term.namespace_selector())]
    {
        selector::check_object(selector.as_node(), &path.field(field), errors);
    }
    for namespace in term.namespaces() {
        // Kubernetes calls the list so, and does not number its elements.
        errors.check(&path.field("namespace"), namespace, names::dns1123_label);
    }
    check_label_keys(term, path, errors);
    let key = term.topology_key();
    if key.is_empty() {
        errors.required(&path.field("topologyKey"), "can not be empty");
    }
    errors.check(&path.field("topologyKey"), key, names::qualified_name);
}

/// Checks the keys of labels by which a selector follows the pod's own. When the pod is made, what they mean is written
/// into the selector, so a key that stands there twice was there before.
fn check_label_keys(term: PodAffinityTerm<'_>, path: &Path<'_>, errors: &mut Errors) {
    let selector = term.label_selector().present();
    for (field, keys) in
        [("matchLabelKeys", term.match_label_keys()), ("mismatchLabelKeys", term.mismatch_label_keys())]
    {
        let path = path.field(field);
        if selector.is_none() && !keys.is_empty() {
            errors.forbidden(&path, "must not be specified when labelSelector is not set");
            continue;
        }
        errors.check_each(&path, keys.iter(), names::qualified_name);
    }
    let Some(selector) = selector else { return };
    let mismatched = term.mismatch_label_keys();
    for (index, key) in term.match_label_keys().iter().enumerate() {
        let expressions = selector.match_expressions().iter();
        let times = expressions.filter(|expression| expression.key() == key).count();
        if times + usize::from(selector.match_labels().contains_key(key)) > 1 {
            // Kubernetes leaves the name of the field out.
            errors.invalid(&path.index(index), key, "exists in both matchLabelKeys and labelSelector");
        }
        if mismatched.contains(key) {
            let path = path.field("matchLabelKeys");
            errors.invalid(&path.index(index), key, "exists in both matchLabelKeys and mismatchLabelKeys");
        }
    }
}

/// Checks how pods are spread.
pub(super) fn check_spreading(
    constraints: List<'_, TopologySpreadConstraint<'_>>,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    const ACTIONS: [&str; 2] = ["DoNotSchedule", "ScheduleAnyway"];
    let keys = constraints.iter().map(|one| (one.topology_key(), one.when_unsatisfiable()));
    let last: HashMap<_, usize> = keys.zip(0..).collect();
    for (index, constraint) in constraints.iter().enumerate() {
        let path = path.index(index);
        let skew = constraint.max_skew();
        if skew <= 0 {
            errors.invalid(&path.field("maxSkew"), skew, "must be greater than zero");
        }
        let (key, action) = (constraint.topology_key(), constraint.when_unsatisfiable());
        if key.is_empty() {
            errors.required(&path.field("topologyKey"), "can not be empty");
        }
        errors.check_one_of(&path.field("whenUnsatisfiable"), action, &ACTIONS);
        if last.get(&(key, action)).is_some_and(|last| *last > index) {
            errors.duplicate(&path.field("{topologyKey, whenUnsatisfiable}"), format!("{{{key}, {action}}}"));
        }
        if let Some(domains) = constraint.min_domains() {
            if domains <= 0 {
                errors.invalid(&path.field("minDomains"), domains, "must be greater than zero");
            }
            if action != "DoNotSchedule" {
                let detail = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
                errors.invalid(&path.field("minDomains"), domains, detail);
            }
        }
        let policies = [
            ("nodeAffinityPolicy", constraint.node_affinity_policy()),
            ("nodeTaintsPolicy", constraint.node_taints_policy()),
        ];
        check_listed(*constraint, &policies, &path, errors);
        check_label_keys(PodAffinityTerm::like(constraint), &path, errors);
        selector::check_object(constraint.label_selector().as_node(), &path.field("labelSelector"), errors);
    }
}
