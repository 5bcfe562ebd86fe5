//! Validation shared by both kinds of policy binding.

use apimachinery::{
    names,
    object::Object,
    selector::{self, LabelSelector},
    validation::{Errors, Path},
    value::Struct,
    view::{
        View as _,
        admissionregistration::v1::{ParamRef, ValidatingAdmissionPolicyBinding},
    },
};

use super::{match_resources, policy};
use crate::groups::core::v1::pod_spec::check_choice;
use crate::strategy::Kind;
use crate::table::{Cell, age_column, column, name_column};

/// What bindings have in common.
pub(super) const BASE: Kind = Kind {
    columns: &[
        name_column(),
        column("PolicyName", "The policy that this binding activates."),
        column("ParamRef", "The objects that the policy takes its parameters from."),
        age_column(),
    ],
    cells,
    defaults: |binding: &mut Struct| {
        match_resources::defaults(&mut ValidatingAdmissionPolicyBinding::edit(binding).spec().match_resources());
    },
    check,
    ..policy::BASE
};

fn cells(binding: &Object) -> Vec<Cell> {
    let spec = ValidatingAdmissionPolicyBinding::like(binding).spec();
    let parameters = spec.param_ref().present().map_or_else(
        || "<unset>".to_owned(),
        |reference| {
            let selected = reference.selector().as_node().and_then(LabelSelector::from_object);
            let target = selected.map_or_else(|| reference.name().to_owned(), |selector| selector.to_string());
            match reference.namespace() {
                "" => target,
                namespace => format!("{namespace}/{target}"),
            }
        },
    );
    let policy = spec.policy_name();
    vec![policy.into(), parameters.into()]
}

/// Checks the policy's name, the parameters and what is matched.
pub(super) fn check(binding: &Object, errors: &mut Errors) {
    let spec = ValidatingAdmissionPolicyBinding::like(binding).spec();
    let path = Path::SPEC;
    errors.check_required(&path.field("policyName"), spec.policy_name(), names::dns1123_subdomain);
    if let Some(reference) = spec.param_ref().present() {
        check_parameters(reference, &path.field("paramRef"), errors);
    }
    if let Some(resources) = spec.match_resources().present() {
        match_resources::check(resources, &path.field("matchResources"), errors);
    }
}

fn check_parameters(reference: ParamRef<'_>, path: &Path<'_>, errors: &mut Errors) {
    let name = reference.name();
    let selector = reference.selector().as_node();
    errors.check(&path.field("name"), name, names::path_segment);
    selector::check_object(selector, &path.field("selector"), errors);
    match (name.is_empty(), selector.is_some()) {
        (false, true) => {
            errors.forbidden(&path.field("name"), "name and selector are mutually exclusive");
            errors.forbidden(&path.field("selector"), "name and selector are mutually exclusive");
        }
        (true, false) => errors.required(path, "one of name or selector must be specified"),
        _ => {}
    }
    let action = reference.parameter_not_found_action().unwrap_or_default();
    check_choice(action, &["Deny", "Allow"], &path.field("parameterNotFoundAction"), errors);
}
