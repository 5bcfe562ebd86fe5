//! Which edits of a built-in object stay, and which are undone. It does no I/O.

use serde_json::{Value, json};

use crate::flow_control::{defaults, name};

/// `"false"` on a role or a binding leaves it to its administrator.
const RBAC_AUTO_UPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
/// On the Service `kubernetes`: the leader's `--disable`, unless that is empty.
pub(super) const DISABLED: &str = "kontiki.io/disabled";
/// The fields that no patch can change.
const IMMUTABLE: [&str; 3] = ["/roleRef", "/spec/clusterIP", "/addressType"];

/// What an existing object needs.
#[derive(Debug, PartialEq)]
pub(super) enum Repair {
    Nothing,
    /// A merge patch.
    Patch(Value),
    /// It is deleted and created again.
    Replace,
}

pub(super) fn of(present: &Value, built_in: &Value) -> Repair {
    let Some(required) = required(present, built_in) else { return Repair::Nothing };
    let differs = |path: &&str| required.pointer(path).is_some_and(|value| present.pointer(path) != Some(value));
    if IMMUTABLE.iter().any(differs) {
        Repair::Replace
    } else if covers(present, &required) {
        Repair::Nothing
    } else {
        Repair::Patch(required)
    }
}

/// The fields that the object must have; `None` if it only has to exist.
fn required(present: &Value, built_in: &Value) -> Option<Value> {
    let annotations = &present["metadata"]["annotations"];
    match built_in["kind"].as_str()? {
        "ClusterRole" | "ClusterRoleBinding" | "Role" | "RoleBinding" => {
            (annotations[RBAC_AUTO_UPDATE] != "false").then(|| with_additions(present, built_in))
        }
        // Validation fixes the mandatory objects, except for what an administrator may change.
        "FlowSchema" | "PriorityLevelConfiguration" => (annotations[defaults::AUTO_UPDATE] == "true"
            && !defaults::is_mandatory(name(present)))
        .then(|| built_in.clone()),
        // With a selector, the endpoints would be those of pods.
        "Service" if name(built_in) == "kubernetes" => {
            let (spec, disabled) = (&built_in["spec"], &built_in["metadata"]["annotations"][DISABLED]);
            let mut required = json!({ "spec": {
                "type": spec["type"], "clusterIP": spec["clusterIP"], "ports": spec["ports"], "selector": null,
            } });
            if annotations[DISABLED] != *disabled {
                required["metadata"]["annotations"][DISABLED] = disabled.clone();
            }
            Some(required)
        }
        // The masters may have been given a second range since the object was created.
        "ServiceCIDR" => built_in["spec"]["cidrs"].get(1).map(|_| built_in.clone()),
        "ConfigMap" | "Endpoints" | "EndpointSlice" => Some(built_in.clone()),
        _ => None,
    }
}

/// A role or a binding with the rules, subjects, selectors and label values that have been added to it.
fn with_additions(present: &Value, built_in: &Value) -> Value {
    let mut required = built_in.clone();
    for path in ["/rules", "/subjects", "/aggregationRule/clusterRoleSelectors"] {
        let Some(Value::Array(items)) = required.pointer_mut(path) else { continue };
        let own = list(present.pointer(path).unwrap_or(&Value::Null));
        items.retain(|item| !own.iter().any(|own| own == item || (path == "/rules" && grants(own, item))));
        *items = [own, items.as_slice()].concat();
    }
    if let Some(labels) = required["metadata"]["labels"].as_object_mut() {
        labels.retain(|key, _| present["metadata"]["labels"].get(key).is_none());
    }
    // A controller overwrites the rules of an aggregated role.
    if built_in["aggregationRule"].is_object() {
        required["rules"] = present["rules"].clone();
    } else if present["aggregationRule"].is_object() {
        required["aggregationRule"] = Value::Null;
    }
    required
}

/// Whether a rule lists everything that another does.
fn grants(rule: &Value, other: &Value) -> bool {
    let includes = |field: &&str| list(&other[*field]).iter().all(|item| list(&rule[*field]).contains(item));
    ["apiGroups", "resources", "verbs", "nonResourceURLs"].iter().all(includes)
        && (list(&rule["resourceNames"]).is_empty() || rule["resourceNames"] == other["resourceNames"])
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// True when everything of `desired` is so in `present`.
fn covers(present: &Value, desired: &Value) -> bool {
    match (present, desired) {
        (Value::Object(present), Value::Object(desired)) => {
            desired.iter().all(|(key, value)| covers(present.get(key).unwrap_or(&Value::Null), value))
        }
        (Value::Array(present), Value::Array(desired)) => {
            present.len() == desired.len() && present.iter().zip(desired).all(|(own, value)| covers(own, value))
        }
        (Value::Null, Value::Array(desired)) => desired.is_empty(),
        _ => present == desired,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_server_added_is_no_difference() {
        let present = json!({"a": {"b": 1, "uid": "x"}, "list": [{"name": "https", "protocol": "TCP"}]});
        assert!(covers(&present, &json!({"a": {"b": 1}, "list": [{"name": "https"}]})));
        assert!(!covers(&present, &json!({"a": {"b": 2}})));
        assert!(!covers(&present, &json!({"list": []})));
        assert!(!covers(&present, &json!({"c": 1})));
    }

    #[test]
    fn a_rule_is_added_again_only_if_it_has_lost_something() {
        let role = |rule: Value| json!({ "kind": "Role", "metadata": { "labels": {} }, "rules": [rule] });
        let built_in = role(json!({ "resources": ["pods"], "verbs": ["get", "list"] }));
        for (rule, is_whole) in [
            (json!({ "resources": ["nodes", "pods"], "verbs": ["list", "get"] }), true),
            (json!({ "resources": ["pods"], "verbs": ["get"] }), false),
            (json!({ "resources": ["pods"], "verbs": ["get", "list"], "resourceNames": ["a"] }), false),
        ] {
            assert_eq!(of(&role(rule.clone()), &built_in) == Repair::Nothing, is_whole, "{rule}");
        }
    }
}
