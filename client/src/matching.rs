//! Whether a pod selects a node and tolerates a taint. The scheduler, the controllers and the agent must agree on it.

use std::collections::BTreeMap;

use apimachinery::selector::{LabelSelector, Operator, Requirement};
use k8s_openapi::api::core::v1::{NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Taint, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;

/// Whether the node matches the pod's `nodeSelector` and its required node affinity.
pub fn selects_node(spec: &PodSpec, name: &str, labels: &BTreeMap<String, String>) -> bool {
    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    let matches = |term| term_matches(term, name, labels);
    spec.node_selector.iter().flatten().all(|(key, value)| labels.get(key) == Some(value))
        && required.is_none_or(|required| required.node_selector_terms.iter().any(matches))
}

/// Whether the node matches one term of a node affinity. An empty term matches nothing.
pub fn term_matches(term: &NodeSelectorTerm, name: &str, labels: &BTreeMap<String, String>) -> bool {
    let expressions = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    let label = |key: &str| labels.get(key).map(String::as_str);
    let field = |key: &str| (key == "metadata.name").then_some(name);
    !(expressions.is_empty() && fields.is_empty())
        && expressions.iter().all(|requirement| holds(requirement, label(&requirement.key)))
        && fields.iter().all(|requirement| holds(requirement, field(&requirement.key)))
}

fn holds(requirement: &NodeSelectorRequirement, value: Option<&str>) -> bool {
    let operator = operator(&requirement.operator, requirement.values.clone().unwrap_or_default());
    operator.is_some_and(|operator| Requirement { key: requirement.key.clone(), operator }.matches(value))
}

/// The selector of a `metav1.LabelSelector`; `None` if it is not valid.
pub fn label_selector(selector: &meta::LabelSelector) -> Option<LabelSelector> {
    let mut requirements = Vec::new();
    for (key, value) in selector.match_labels.iter().flatten() {
        requirements.push(Requirement::new(key, Operator::In(vec![value.clone()])).ok()?);
    }
    for expression in selector.match_expressions.iter().flatten() {
        let operator = operator(&expression.operator, expression.values.clone().unwrap_or_default())?;
        requirements.push(Requirement::new(&expression.key, operator).ok()?);
    }
    Some(requirements.into_iter().collect())
}

/// The operator of a selector's expression; `None` if it is not valid.
pub fn operator(name: &str, values: Vec<String>) -> Option<Operator> {
    let number = || values.first()?.parse().ok();
    match name {
        "Gt" => number().map(Operator::GreaterThan),
        "Lt" => number().map(Operator::LessThan),
        _ => Operator::named(name, values),
    }
}

/// Whether one of the pod's tolerations covers the taint.
pub fn is_tolerated(spec: &PodSpec, taint: &Taint) -> bool {
    spec.tolerations.iter().flatten().any(|toleration| tolerates(toleration, taint))
}

/// An empty key with `Exists` stands for every taint, an empty effect for every effect.
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let exists = toleration.operator.as_deref() == Some("Exists");
    let key = toleration.key.as_deref().unwrap_or_default();
    let effect = toleration.effect.as_deref().unwrap_or_default();
    (effect.is_empty() || effect == taint.effect)
        && (key == taint.key || (key.is_empty() && exists))
        && (exists || toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default())
}
