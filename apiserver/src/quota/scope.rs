//! Quota scopes: which objects a quota applies to.

use api::{Object, core::v1::pod::quality_of_service_class, kind::Kind};
use serde_json::Value;

/// Where a claim names volume attributes classes: the wanted one, the present one, and the one it is changing to.
const CLAIM_CLASSES: [&str; 3] = [
    "spec.volumeAttributesClassName",
    "status.currentVolumeAttributesClassName",
    "status.modifyVolumeStatus.targetVolumeAttributesClassName",
];

/// True when a quota with this `spec` is about the object.
pub(crate) fn matches(spec: &Value, kind: &Kind, object: &Object) -> bool {
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let plain = list(&spec["scopes"]);
    let selected = list(&spec["scopeSelector"]["matchExpressions"]);
    if plain.is_empty() && selected.is_empty() {
        return true;
    }
    let holds: fn(&str, &str, &[&str], &Object) -> bool = match (kind.group, kind.plural) {
        ("", "pods") => holds_for_pod,
        ("", "persistentvolumeclaims") => holds_for_claim,
        _ => return false,
    };
    plain.iter().all(|scope| holds(scope.as_str().unwrap_or_default(), "Exists", &[], object))
        && selected.iter().all(|one| {
            let values: Vec<Value> = list(&one["values"]);
            let values: Vec<&str> = values.iter().filter_map(Value::as_str).collect();
            let text = |field: &str| one[field].as_str().unwrap_or_default().to_owned();
            holds(&text("scopeName"), &text("operator"), &values, object)
        })
}

fn holds_for_claim(scope: &str, operator: &str, values: &[&str], claim: &Object) -> bool {
    let mut classes = CLAIM_CLASSES.into_iter().map(|path| claim.str_at(path)).filter(|it| !it.is_empty()).peekable();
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
    let ends = pod.body.i64_at("spec.activeDeadlineSeconds").is_some();
    let best_effort = || quality_of_service_class(pod) == "BestEffort";
    match scope {
        "Terminating" => ends,
        "NotTerminating" => !ends,
        "BestEffort" => best_effort(),
        "NotBestEffort" => !best_effort(),
        "CrossNamespacePodAffinity" => crosses_namespaces(pod),
        "PriorityClass" => selects(operator, values, pod.str_at("spec.priorityClassName")),
        _ => false,
    }
}

/// True when an affinity looks at pods of other namespaces.
fn crosses_namespaces(pod: &Object) -> bool {
    ["podAffinity", "podAntiAffinity"].iter().any(|affinity| {
        let terms = |list: &str| pod.body.items_at(&format!("spec.affinity.{affinity}.{list}"));
        let required = terms("requiredDuringSchedulingIgnoredDuringExecution").iter();
        let preferred = terms("preferredDuringSchedulingIgnoredDuringExecution").iter();
        required
            .chain(preferred.filter_map(|term| term.get("podAffinityTerm")))
            .any(|term| !term.items_at("namespaces").is_empty() || term.get("namespaceSelector").is_some())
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
        let json = api::yaml::to_json(text).unwrap();
        let pod = api::json::decode(kind.ty, &json, api::json::Options::CHECKED).unwrap().object;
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
            assert_eq!(matches(&spec, kind, &pod), expected, "{spec}");
        }
        let claims = api::kind::lookup("", "v1", "persistentvolumeclaims").unwrap();
        assert!(!matches(&json!({ "scopes": ["Terminating"] }), claims, &pod));
        assert!(!matches(&json!({ "scopes": ["VolumeAttributesClass"] }), kind, &pod));
    }
}
