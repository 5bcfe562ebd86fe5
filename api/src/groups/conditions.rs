//! Validation of the standard condition type, `metav1.Condition`.

use apimachinery::{
    names,
    object::Object,
    validation::{Errors, Path},
    view::{List, Unstructured, View as _, meta::v1::Condition},
};

const REASON_MAX: usize = 1024;
const MESSAGE_MAX: usize = 32 * 1024;

/// Checks `status.conditions` of a kind whose conditions are of the standard type.
pub(super) fn check(object: &Object, errors: &mut Errors) {
    let conditions = List::like(Unstructured::like(object).status().conditions());
    check_list(conditions, &Path::STATUS.field("conditions"), errors);
}

/// Checks a list of standard conditions, wherever it is.
pub(super) fn check_list(conditions: List<'_, Condition<'_>>, path: &Path<'_>, errors: &mut Errors) {
    let mut seen = std::collections::HashSet::new();
    for (path, condition) in path.items(conditions) {
        if !seen.insert(condition.type_()) {
            errors.duplicate(&path.field("type"), condition.type_());
        }
        errors.check(&path.field("type"), condition.type_(), names::qualified_name);
        errors.check_one_of(&path.field("status"), condition.status(), &["False", "True", "Unknown"]);

        let generation = condition.observed_generation();
        if generation < 0 {
            errors.invalid(&path.field("observedGeneration"), generation, "must be greater than or equal to zero");
        }
        errors.check_not_empty(&path.field("lastTransitionTime"), condition.last_transition_time().text());
        errors.check_required(&path.field("reason"), condition.reason(), reason_problems);
        errors.check_length(&path.field("reason"), condition.reason().len(), REASON_MAX);
        errors.check_length(&path.field("message"), condition.message().len(), MESSAGE_MAX);
    }
}

fn reason_problems(reason: &str) -> Vec<String> {
    let is_valid = reason.starts_with(|c: char| c.is_ascii_alphabetic())
        && reason.chars().all(|c| c.is_ascii_alphanumeric() || "_,:".contains(c))
        && !reason.ends_with([',', ':']);
    let detail = "must start with a letter, consist of letters, digits, '_', ',' and ':', and not end with ',' or ':'";
    if is_valid { Vec::new() } else { vec![detail.to_owned()] }
}
