//! `MutatingAdmissionPolicy`: CEL expressions that mutate objects.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{
        View as _,
        admissionregistration::v1::{MutatingAdmissionPolicy, Mutation},
    },
};

use super::{match_resources, policy};
use crate::groups::{
    admissionregistration::expressions::{Compiler, Usage},
    core::v1::pod_spec::check_choice,
};
use crate::strategy::Kind;
use crate::table::{Cell, age_column, column, integer, name_column};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "mutatingadmissionpolicies",
    columns: &[
        name_column(),
        integer("Mutations", "The number of mutations."),
        column("ParamKind", "The kind of the policy's parameters."),
        age_column(),
    ],
    cells,
    defaults: policy::defaults,
    check,
    ..policy::BASE.for_type(&types::ADMISSIONREGISTRATION_V1_MUTATING_ADMISSION_POLICY)
};

fn cells(object: &Object) -> Vec<Cell> {
    vec![MutatingAdmissionPolicy::of(object).spec().mutations().len().into(), policy::param_kind(object).into()]
}

fn check(object: &Object, errors: &mut Errors) {
    let spec = MutatingAdmissionPolicy::of(object).spec();
    let compiler = policy::check(object, errors);
    let path = Path::SPEC;
    match_resources::check_mutable(spec.match_constraints(), &path.field("matchConstraints"), errors);
    let mutations = spec.mutations();
    if mutations.is_empty() {
        errors.required(&path.field("mutations"), "mutations must contain at least one item");
    }
    for (path, mutation) in path.field("mutations").items(mutations) {
        check_mutation(mutation, &compiler, &path, errors);
    }
    let reinvocation = spec.reinvocation_policy();
    check_choice(reinvocation, &["IfNeeded", "Never"], &path.field("reinvocationPolicy"), errors);
}

fn check_mutation(mutation: Mutation<'_>, compiler: &Compiler, path: &Path<'_>, errors: &mut Errors) {
    let form = mutation.patch_type();
    check_choice(form, &["ApplyConfiguration", "JSONPatch"], &path.field("patchType"), errors);
    let usage = match form {
        "ApplyConfiguration" => Usage::ApplyConfiguration,
        "JSONPatch" => Usage::JsonPatch,
        _ => return,
    };
    let configuration = mutation.apply_configuration().present().map(|configuration| configuration.expression());
    let patch = mutation.json_patch().present().map(|patch| patch.expression());
    for (field, expression, own) in
        [("applyConfiguration", configuration, Usage::ApplyConfiguration), ("jsonPatch", patch, Usage::JsonPatch)]
    {
        let path = path.field(field);
        match expression {
            Some(expression) if usage == own => policy::check_expression(expression, compiler, usage, &path, errors),
            None if usage == own => errors.required(&path, format!("must be specified when patchType is {form}")),
            Some(_) => errors.forbidden(&path, format!("must not be specified when patchType is {form}")),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, row};

    #[test]
    fn mistakes_are_told_with_their_paths() {
        let with = |rest: &str| {
            format!(
                "spec: {{matchConstraints: {{resourceRules: [{{operations: [CREATE], apiGroups: [''], apiVersions: [v1], resources: [pods]}}]}}, {rest}}}"
            )
        };
        check_all(&[
            (
                &KIND,
                &with("reinvocationPolicy: Never, mutations: [{patchType: JSONPatch, jsonPatch: {expression: '[]'}}]"),
                &[],
            ),
            (
                &KIND,
                &with("mutations: []"),
                &[
                    "spec.mutations: Required value: mutations must contain at least one item",
                    "spec.reinvocationPolicy: Required value",
                ],
            ),
            (
                &KIND,
                &with(
                    "reinvocationPolicy: Never, mutations: [{patchType: JSONPatch, applyConfiguration: {expression: x}}, {patchType: Odd}]",
                ),
                &[
                    "spec.mutations[0].applyConfiguration: Forbidden: must not be specified when patchType is JSONPatch",
                    "spec.mutations[0].jsonPatch: Required value: must be specified when patchType is JSONPatch",
                    "spec.mutations[1].patchType: Unsupported value: \"Odd\": supported values: \"ApplyConfiguration\", \"JSONPatch\"",
                ],
            ),
        ]);
        assert_eq!(row(&KIND, "spec: {mutations: [{}]}"), "web | 1 | <unset> | <unknown>");
    }
}
