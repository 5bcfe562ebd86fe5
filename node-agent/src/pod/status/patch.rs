//! The node's part of a pod's status as a strategic merge patch. Other writers keep theirs.

use k8s_openapi::api::core::v1::{PodCondition, PodStatus};
use serde_json::{Map, Value, json};

use super::conditions::{ALWAYS, is_own};

/// The fields that the node decides, each with its merge key if it is a list that the API server merges.
const OWN_FIELDS: [(&str, Option<&str>); 16] = [
    ("allocatedResources", None),
    ("conditions", Some("type")),
    ("containerStatuses", None),
    ("ephemeralContainerStatuses", None),
    ("hostIP", None),
    ("hostIPs", Some("ip")),
    ("initContainerStatuses", None),
    ("message", None),
    ("observedGeneration", None),
    ("phase", None),
    ("podIP", None),
    ("podIPs", Some("ip")),
    ("qosClass", None),
    ("reason", None),
    ("resources", None),
    ("startTime", None),
];

/// Takes over what others have said about the pod: every condition that is not the node's own.
pub(crate) fn adopt_foreign(own: &mut PodStatus, api: &PodStatus) {
    let mut merged: Vec<PodCondition> = own.conditions.iter().flatten().filter(|it| is_own(it)).cloned().collect();
    let is_foreign = |it: &&PodCondition| !is_own(it) && merged.iter().all(|own| own.type_ != it.type_);
    let foreign: Vec<PodCondition> = api.conditions.iter().flatten().filter(is_foreign).cloned().collect();
    merged.extend(foreign);
    own.conditions = Some(merged).filter(|conditions| !conditions.is_empty());
}

/// The patch that brings `old` to `new`, or `None` when the node's parts are equal. The UID makes the server refuse it
/// for another pod of the same name.
pub(crate) fn patch(uid: &str, old: &PodStatus, new: &PodStatus) -> Option<Value> {
    let (old, new) = (own_part(old)?, own_part(new)?);
    let mut changed = Map::new();
    for (field, merge_key) in OWN_FIELDS {
        let (before, after) = (&old[field], &new[field]);
        if before != after {
            let change = match (merge_key, before.as_array()) {
                (Some(key), Some(before)) => list(key, before, after.as_array().map_or(&[], Vec::as_slice)),
                _ => replacing(before, after),
            };
            changed.insert(field.to_owned(), change);
            if let (Some(key), Some(items)) = (merge_key, after.as_array().filter(|items| items.len() > 1)) {
                let order = items.iter().map(|item| json!({ key: item[key] })).collect();
                changed.insert(format!("$setElementOrder/{field}"), order);
            }
        }
    }
    (!changed.is_empty()).then(|| json!({ "metadata": { "uid": uid }, "status": changed }))
}

fn own_part(status: &PodStatus) -> Option<Value> {
    let mut status = status.clone();
    if let Some(conditions) = &mut status.conditions {
        conditions.retain(is_own);
        conditions.sort_by_key(|it| (ALWAYS.iter().position(|kind| *kind == it.type_), it.type_.clone()));
    }
    serde_json::to_value(status).ok()
}

/// `after`, with a null for each field that only `before` has: a merge would keep it.
fn replacing(before: &Value, after: &Value) -> Value {
    let mut change = after.clone();
    if let (Some(before), Some(change)) = (before.as_object(), change.as_object_mut()) {
        for (name, old) in before {
            let new = change.entry(name).or_insert(Value::Null);
            *new = replacing(old, new);
        }
    }
    change
}

fn list(key: &str, before: &[Value], after: &[Value]) -> Value {
    let kept = after.iter().map(|new| {
        let old = before.iter().find(|old| old[key] == new[key]);
        replacing(old.unwrap_or(&Value::Null), new)
    });
    let removed = before.iter().filter(|old| after.iter().all(|new| new[key] != old[key]));
    kept.chain(removed.map(|old| json!({ key: old[key], "$patch": "delete" }))).collect()
}
