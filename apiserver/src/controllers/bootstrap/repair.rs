//! Which edits of a built-in object stay, and which are undone. It does no I/O.

use apimachinery::view::{
    self, Any, List, Place, Unstructured, View as _,
    core::v1::Service,
    discovery::v1::EndpointSlice,
    networking::v1::ServiceCIDR,
    rbac::v1::{ClusterRole, PolicyRule, RoleBinding},
};
use serde_json::{Value, json};

use crate::request::flow_control::{defaults, name};

/// `"false"` on a role or a binding leaves it to its administrator.
const RBAC_AUTO_UPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
/// On the Service `kubernetes`: the leader's `--disable`, unless that is empty.
pub(super) const DISABLED: &str = "kontiki.io/disabled";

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
    if changes_immutable(present, &required) {
        Repair::Replace
    } else if covers(present, &required) {
        Repair::Nothing
    } else {
        Repair::Patch(required)
    }
}

/// Whether a field differs that no patch can change.
fn changes_immutable(present: &Value, required: &Value) -> bool {
    let role = RoleBinding::like(required).role_ref();
    let address = Service::like(required).spec().cluster_ip();
    let address_type = EndpointSlice::like(required).address_type();
    (role.is_set() && role != RoleBinding::like(present).role_ref())
        || (!address.is_empty() && address != Service::like(present).spec().cluster_ip())
        || (!address_type.is_empty() && address_type != EndpointSlice::like(present).address_type())
}

/// The fields that the object must have; `None` if it only has to exist.
fn required(present: &Value, built_in: &Value) -> Option<Value> {
    let annotations = view::metadata(present).annotations();
    match Unstructured::of(built_in).kind() {
        "ClusterRole" | "ClusterRoleBinding" | "Role" | "RoleBinding" => {
            (annotations.get(RBAC_AUTO_UPDATE) != Some("false")).then(|| with_additions(present, built_in))
        }
        // Validation fixes the mandatory objects, except for what an administrator may change.
        "FlowSchema" | "PriorityLevelConfiguration" => (annotations.get(defaults::AUTO_UPDATE) == Some("true")
            && !defaults::is_mandatory(name(present)))
        .then(|| built_in.clone()),
        // With a selector, the endpoints would be those of pods.
        "Service" if name(built_in) == "kubernetes" => {
            let spec = Service::of(built_in).spec();
            let disabled = view::metadata(built_in).annotations().get(DISABLED);
            let mut required = json!({ "spec": {
                "type": spec.type_(), "clusterIP": spec.cluster_ip(), "ports": spec.ports().to_json(), "selector": null,
            } });
            if annotations.get(DISABLED) != disabled {
                Service::edit(&mut required).metadata().annotations().entry(DISABLED).set_json(disabled);
            }
            Some(required)
        }
        // The masters may have been given a second range since the object was created.
        "ServiceCIDR" => ServiceCIDR::of(built_in).spec().cidrs().get(1).map(|_| built_in.clone()),
        "ConfigMap" | "Endpoints" | "EndpointSlice" => Some(built_in.clone()),
        _ => None,
    }
}

/// A role or a binding with the rules, subjects, selectors and label values that have been added to it.
fn with_additions(present: &Value, built_in: &Value) -> Value {
    let mut required = built_in.clone();
    let is_same = |own: Any<'_>, item: Any<'_>| own == item;
    put_first(&mut RoleBinding::edit(&mut required).subjects(), *RoleBinding::like(present).subjects(), is_same);
    let present = ClusterRole::like(present);
    let mut role = ClusterRole::edit(&mut required);
    put_first(&mut role.rules(), *present.rules(), |own, rule| grants(PolicyRule::of(own), PolicyRule::of(rule)));
    let selectors = present.aggregation_rule().cluster_role_selectors();
    put_first(&mut role.aggregation_rule().cluster_role_selectors(), *selectors, is_same);
    role.metadata().labels().retain(|key| !present.metadata().labels().contains_key(key));
    // A controller overwrites the rules of an aggregated role.
    if role.view().aggregation_rule().is_set() {
        role.rules().set_json(present.rules().to_json());
    } else if present.aggregation_rule().is_set() {
        role.aggregation_rule().set_json(Value::Null);
    }
    required
}

/// Puts an object's `own` items first in a built-in list, in place of those that they stand for. An absent list stays absent.
fn put_first(list: &mut Place<'_>, own: Any<'_>, stands_for: fn(Any<'_>, Any<'_>) -> bool) {
    let Some(built_in) = List::of(list.current()).present() else { return };
    let own = List::of(own);
    let missing = built_in.iter().filter(|item| !own.iter().any(|own| stands_for(own, *item)));
    let items: Value = own.iter().chain(missing).map(Any::to_json).collect();
    list.set_json(items);
}

/// Whether a rule lists everything that another does.
fn grants<'a>(rule: PolicyRule<'a>, other: PolicyRule<'a>) -> bool {
    let lists = [PolicyRule::api_groups, PolicyRule::resources, PolicyRule::verbs, PolicyRule::non_resource_urls];
    lists.iter().all(|list| list(other).iter().all(|item| list(rule).contains(item)))
        && (rule.resource_names().is_empty() || rule.resource_names() == other.resource_names())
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
