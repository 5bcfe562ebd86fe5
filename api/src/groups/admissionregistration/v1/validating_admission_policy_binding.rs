//! `ValidatingAdmissionPolicyBinding`: activates a validating policy, and sets its validation actions.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{View as _, admissionregistration::v1::ValidatingAdmissionPolicyBinding},
};

use super::binding;
use crate::strategy::Kind;

const ACTIONS: [&str; 3] = ["Audit", "Deny", "Warn"];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "validatingadmissionpolicybindings",
    check,
    ..binding::BASE.for_type(&types::ADMISSIONREGISTRATION_V1_VALIDATING_ADMISSION_POLICY_BINDING)
};

fn check(object: &Object, errors: &mut Errors) {
    let spec = ValidatingAdmissionPolicyBinding::of(object).spec();
    binding::check(object, errors);
    let path = Path::SPEC.field("validationActions");
    let actions = spec.validation_actions().to_vec();
    for (index, action) in actions.iter().enumerate() {
        errors.check_one_of(&path.index(index), *action, &ACTIONS);
        if actions[..index].contains(action) {
            errors.duplicate(&path.index(index), *action);
        }
    }
    if actions.contains(&"Deny") && actions.contains(&"Warn") {
        let detail = "must not contain both Deny and Warn (repeating the same validation failure information in the API response and headers serves no purpose)";
        errors.invalid(&path, spec.validation_actions().shown(), detail);
    }
    if actions.is_empty() {
        errors.required(&path, "at least one validation action is required");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, row};

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, "spec: {policyName: p, validationActions: [Deny, Audit]}", &[]),
            (
                &KIND,
                "{}",
                &[
                    "spec.policyName: Required value",
                    "spec.validationActions: Required value: at least one validation action is required",
                ],
            ),
            (
                &KIND,
                "spec: {policyName: p, validationActions: [Shout, Warn, Warn], paramRef: {name: a, selector: {}}}",
                &[
                    "spec.paramRef.name: Forbidden: name and selector are mutually exclusive",
                    "spec.paramRef.selector: Forbidden: name and selector are mutually exclusive",
                    "spec.paramRef.parameterNotFoundAction: Required value",
                    "spec.validationActions[0]: Unsupported value: \"Shout\": supported values: \"Audit\", \"Deny\", \"Warn\"",
                    "spec.validationActions[2]: Duplicate value: \"Warn\"",
                ],
            ),
        ]);
        assert_eq!(
            row(&KIND, "spec: {policyName: p, paramRef: {name: a, namespace: n1}}"),
            "web | p | n1/a | <unknown>"
        );
        assert_eq!(row(&KIND, "spec: {policyName: p}"), "web | p | <unset> | <unknown>");
    }
}
