//! Checks that CEL rules are present and have valid messages. `api::custom` compiles them.

use serde_json::Value;

use super::text;
use crate::validation::{Errors, Path};

const REASONS: [&str; 4] = ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

pub(super) fn check(schema: &Value, path: &Path<'_>, errors: &mut Errors) {
    let path = path.field("x-kubernetes-validations");
    for (index, rule) in schema["x-kubernetes-validations"].as_array().into_iter().flatten().enumerate() {
        check_one(rule, &path.index(index), errors);
    }
}

fn check_one(rule: &Value, path: &Path<'_>, errors: &mut Errors) {
    let is_blank = |word: &str| text(rule, word).trim().is_empty();
    let has_lines = |word: &str| text(rule, word).trim().contains(['\n', '\r']);
    let message = path.field("message");
    if is_blank("rule") {
        errors.required(&path.field("rule"), "rule is not specified");
    } else if !text(rule, "message").is_empty() && is_blank("message") {
        errors.invalid(&message, text(rule, "message"), "must be non-empty if specified");
    } else if has_lines("message") {
        errors.invalid(&message, text(rule, "message"), "must not contain line breaks");
    } else if has_lines("rule") && is_blank("message") {
        errors.required(&message, "message must be specified if rule contains line breaks");
    }
    if !text(rule, "messageExpression").is_empty() && is_blank("messageExpression") {
        errors.required(&path.field("messageExpression"), "messageExpression must be non-empty if specified");
    }
    errors.check_one_of(&path.field("reason"), rule["reason"].as_str(), &REASONS);
}
