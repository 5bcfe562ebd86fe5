//! Quota scopes: which objects a quota applies to.

use api::{groups::core::v1::pod::quality_of_service_class, kind::Kind};
use apimachinery::{
    Object,
    view::{
        View as _,
        core::v1::{Affinity, PersistentVolumeClaim, Pod, PodAffinity, ResourceQuotaSpec},
    },
};

/// True when a quota with this `spec` is about the object.
pub(crate) fn matches(spec: ResourceQuotaSpec<'_>, kind: &Kind, object: &Object) -> bool {
    let plain = spec.scopes();
    let selected = spec.scope_selector().match_expressions();
    if plain.is_empty() && selected.is_empty() {
        return true;
    }
    let holds: fn(&str, &str, &[&str], &Object) -> bool = match (kind.group, kind.plural) {
        ("", "pods") => holds_for_pod,
        ("", "persistentvolumeclaims") => holds_for_claim,
        _ => return false,
    };
    plain.iter().all(|scope| holds(scope, "Exists", &[], object))
        && selected.iter().all(|one| holds(one.scope_name(), one.operator(), &one.values().to_vec(), object))
}

fn holds_for_claim(scope: &str, operator: &str, values: &[&str], claim: &Object) -> bool {
    let claim = PersistentVolumeClaim::like(claim);
    let classes = [
        claim.spec().volume_attributes_class_name().unwrap_or_default(),
        claim.status().current_volume_attributes_class_name().unwrap_or_default(),
        claim.status().modify_volume_status().target_volume_attributes_class_name(),
    ];
    let mut classes = classes.into_iter().filter(|it| !it.is_empty()).peekable();
    match classes.peek() {
        _ if scope != "VolumeAttributesClass" => false,
        None => selects(operator, values, ""),
        Some(_) => classes.any(|class| selects(operator, values, class)),
    }
}

/// Whether a selector's expression holds for a class; an empty name is none.
fn selects(operator: &str, values: &[&str], class: &str) -> bool {
    match operator {
        "In" => values.contains(&class),
        "NotIn" => !values.contains(&class),
        "DoesNotExist" => class.is_empty(),
        _ => !class.is_empty(),
    }
}

fn holds_for_pod(scope: &str, operator: &str, values: &[&str], pod: &Object) -> bool {
    let spec = Pod::of(pod).spec();
    let ends = spec.active_deadline_seconds().is_some();
    let best_effort = || quality_of_service_class(pod) == "BestEffort";
    match scope {
        "Terminating" => ends,
        "NotTerminating" => !ends,
        "BestEffort" => best_effort(),
        "NotBestEffort" => !best_effort(),
        "CrossNamespacePodAffinity" => crosses_namespaces(spec.affinity()),
        "PriorityClass" => selects(operator, values, spec.priority_class_name()),
        _ => false,
    }
}

/// True when an affinity looks at pods of other namespaces.
fn crosses_namespaces(affinity: Affinity<'_>) -> bool {
    [affinity.pod_affinity(), PodAffinity::like(affinity.pod_anti_affinity())].iter().any(|terms| {
        let required = terms.required_during_scheduling_ignored_during_execution().iter();
        let preferred = terms.preferred_during_scheduling_ignored_during_execution().iter();
        required
            .chain(preferred.map(|term| term.pod_affinity_term()))
            .any(|term| !term.namespaces().is_empty() || term.namespace_selector().is_set())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn scopes_tell_pods_apart() {
        let kind = api::kind::lookup("", "v1", "pods").unwrap();
        let text = "spec: {activeDeadlineSeconds: 5, priorityClassName: high, containers: [{resources: {requests: {cpu: 1}}}]}";
        let json = apimachinery::codec::yaml::to_json(text).unwrap();
        let pod = apimachinery::codec::json::decode(kind.ty, &json, apimachinery::codec::json::Options::CHECKED)
            .unwrap()
            .object;
        let selector = |operator: &str, values: &[&str]| {
            json!({ "scopeSelector": { "matchExpressions": [
                { "scopeName": "PriorityClass", "operator": operator, "values": values },
            ] } })
        };
        for (spec, expected) in [
            (json!({}), true),
            (json!({ "scopes": ["Terminating"] }), true),
            (json!({ "scopes": ["Terminating", "BestEffort"] }), false),
            (json!({ "scopes": ["NotTerminating"] }), false),
            (json!({ "scopes": ["NotBestEffort"] }), true),
            (json!({ "scopes": ["CrossNamespacePodAffinity"] }), false),
            (selector("In", &["high", "low"]), true),
            (selector("NotIn", &["high"]), false),
            (selector("Exists", &[]), true),
            (selector("DoesNotExist", &[]), false),
        ] {
            assert_eq!(matches(ResourceQuotaSpec::of(&spec), kind, &pod), expected, "{spec}");
        }
        let claims = api::kind::lookup("", "v1", "persistentvolumeclaims").unwrap();
        assert!(!matches(ResourceQuotaSpec::of(&json!({ "scopes": ["Terminating"] })), claims, &pod));
        assert!(!matches(ResourceQuotaSpec::of(&json!({ "scopes": ["VolumeAttributesClass"] })), kind, &pod));
    }
}
