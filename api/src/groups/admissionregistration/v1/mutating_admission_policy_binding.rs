//! `MutatingAdmissionPolicyBinding`: activates a mutating policy.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{View as _, admissionregistration::v1::MutatingAdmissionPolicyBinding},
};

use super::{binding, match_resources};
use crate::strategy::Kind;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "mutatingadmissionpolicybindings",
    check,
    ..binding::BASE.for_type(&types::ADMISSIONREGISTRATION_V1_MUTATING_ADMISSION_POLICY_BINDING)
};

fn check(object: &Object, errors: &mut Errors) {
    binding::check(object, errors);
    let path = Path::SPEC;
    let resources = MutatingAdmissionPolicyBinding::of(object).spec().match_resources();
    match_resources::check_mutable(resources, &path.field("matchResources"), errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created};

    #[test]
    fn a_binding_names_a_policy() {
        check_all(&[
            (&KIND, "spec: {policyName: p}", &[]),
            (
                &KIND,
                "spec: {policyName: p, paramRef: {parameterNotFoundAction: Cry, name: x}}",
                &[
                    "spec.paramRef.parameterNotFoundAction: Unsupported value: \"Cry\": supported values: \"Deny\", \"Allow\"",
                ],
            ),
        ]);
        let made = created(&KIND, "spec: {policyName: p, matchResources: {}}");
        assert_eq!(made.str_at("spec.matchResources.matchPolicy"), "Equivalent");
    }
}
