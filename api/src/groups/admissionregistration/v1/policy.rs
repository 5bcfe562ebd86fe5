//! Validation shared by both kinds of admission policy.

use apimachinery::{
    names,
    object::Object,
    schema::split_api_version,
    validation::{Errors, Path},
    value::Struct,
    view::{
        View as _,
        admissionregistration::v1::{ParamKind, ValidatingAdmissionPolicy},
    },
};

use super::match_resources;
use crate::groups::admissionregistration::expressions::{Compiler, Usage};
use crate::strategy::{Generation, Kind, Scope};

/// What policies and their bindings have in common.
pub(super) const BASE: Kind = Kind {
    categories: &["api-extensions"],
    scope: Scope::Cluster,
    generation: Generation::Spec,
    unconditional_update: false,
    check_create: super::check_not_static,
    ..Kind::BASE
};

/// Sets what every policy leaves out.
pub(super) fn defaults(policy: &mut Struct) {
    let mut policy = ValidatingAdmissionPolicy::edit(policy);
    let mut spec = policy.spec();
    spec.failure_policy().set_default("Fail");
    match_resources::defaults(&mut spec.match_constraints());
}

/// The cell of the kind of parameters.
pub(super) fn param_kind(policy: &Object) -> String {
    let kind = ValidatingAdmissionPolicy::like(policy).spec().param_kind().present();
    kind.map_or_else(|| "<unset>".to_owned(), |kind| format!("{}/{}", kind.api_version(), kind.kind()))
}

/// Checks everything up to what the policy does. Returns the compiler for that, with the variables declared.
pub(super) fn check(policy: &Object, errors: &mut Errors) -> Compiler {
    let spec = ValidatingAdmissionPolicy::like(policy).spec();
    let path = Path::SPEC;
    let mut compiler = Compiler::of_policy(policy);
    errors.check_one_of(&path.field("failurePolicy"), spec.failure_policy(), &["Fail", "Ignore"]);
    if let Some(kind) = spec.param_kind().present() {
        check_param_kind(kind, &path.field("paramKind"), errors);
    }
    let constraints_path = path.field("matchConstraints");
    match spec.match_constraints().present() {
        None => errors.required(&constraints_path, ""),
        Some(constraints) => {
            match_resources::check(constraints, &constraints_path, errors);
            if constraints.resource_rules().is_empty() {
                errors.required(&constraints_path.field("resourceRules"), "");
            }
        }
    }
    let conditions = spec.match_conditions();
    match_resources::check_conditions(conditions, &compiler, &path.field("matchConditions"), errors);
    for (path, variable) in path.field("variables").items(spec.variables()) {
        let name = variable.name();
        if name.trim().is_empty() {
            errors.required(&path.field("name"), "name is not specified");
        } else if !is_identifier(name) {
            errors.invalid(&path.field("name"), name, "must be a valid CEL identifier");
        }
        if is_present(variable.expression(), &path, errors) {
            compiler.variable(name, variable.expression()).report(&path.field("expression"), errors);
        }
    }
    compiler
}

/// Checks that there is an expression, and that it compiles.
pub(super) fn check_expression(source: &str, compiler: &Compiler, usage: Usage, path: &Path<'_>, errors: &mut Errors) {
    if is_present(source, path, errors) {
        compiler.check(source, usage, &path.field("expression"), errors);
    }
}

fn is_present(source: &str, path: &Path<'_>, errors: &mut Errors) -> bool {
    let is_blank = source.trim().is_empty();
    if is_blank {
        errors.required(&path.field("expression"), "expression is not specified");
    }
    !is_blank
}

fn is_identifier(name: &str) -> bool {
    let shaped = |byte: u8| byte == b'_' || byte.is_ascii_alphanumeric();
    name.bytes().all(shaped) && !name.starts_with(|c: char| c.is_ascii_digit()) && !cel::RESERVED.contains(&name)
}

fn check_param_kind(kind: ParamKind<'_>, path: &Path<'_>, errors: &mut Errors) {
    let (api_version, name) = (kind.api_version(), kind.kind());
    let version_path = path.field("apiVersion");
    let (group, version) = split_api_version(api_version);
    if api_version.is_empty() {
        errors.required(&version_path, "");
    } else if version.contains('/') {
        errors.invalid(&version_path, api_version, format!("unexpected GroupVersion string: {api_version}"));
    } else {
        let problems = names::dns1123_subdomain(group);
        if !group.is_empty() && !problems.is_empty() {
            errors.invalid(&version_path, group, problems.join(","));
        }
        let problems = names::dns1035_label(version);
        if version.is_empty() {
            errors.invalid(&version_path, api_version, "version must be specified");
        } else if !problems.is_empty() {
            errors.invalid(&version_path, version, problems.join(","));
        }
    }
    let problems = names::dns1035_label(&name.to_lowercase());
    if name.is_empty() {
        errors.required(&path.field("kind"), "");
    } else if !problems.is_empty() {
        let detail = format!("may have mixed case, but should otherwise match: {}", problems.join(","));
        errors.invalid(&path.field("kind"), name, detail);
    }
}
