//! JSON as Go writes it for reviews and audit events: policies tell an absent field from an empty one.

use serde_json::{Value, json};

use crate::request::user::UserInfo;

/// Whether a field with this value is left out.
pub(crate) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

pub(super) fn without_empty(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, field| !is_empty(field));
    }
    object
}

/// A `UserInfo` of `authentication.k8s.io`.
pub(crate) fn user_info(user: &UserInfo) -> Value {
    without_empty(json!({ "username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra }))
}
