//! `ValidatingAdmissionPolicy`: CEL expressions that objects must satisfy.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{
        View as _,
        admissionregistration::v1::{AuditAnnotation, ValidatingAdmissionPolicy, Validation},
    },
};

use super::policy;
use crate::groups::admissionregistration::expressions::{Compiler, Usage};
use crate::groups::conditions;
use crate::meta::check_ratcheted;
use crate::strategy::{Kind, Subresource};
use crate::table::{Cell, age_column, column, integer, name_column};

const ANNOTATIONS_MAX: usize = 20;
const ANNOTATION_EXPRESSION_MAX: usize = 5 * 1024;
const REASONS: [&str; 3] = ["Forbidden", "Invalid", "RequestEntityTooLarge"];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "validatingadmissionpolicies",
    subresources: &[Subresource::STATUS],
    columns: &[
        name_column(),
        integer("Validations", "The number of validations."),
        column("ParamKind", "The kind of the policy's parameters."),
        age_column(),
    ],
    cells,
    defaults: policy::defaults,
    check,
    check_status_update: |new, old, errors| check_ratcheted(new, old, check_status, errors),
    ..policy::BASE.for_type(&types::ADMISSIONREGISTRATION_V1_VALIDATING_ADMISSION_POLICY)
};

fn cells(object: &Object) -> Vec<Cell> {
    vec![ValidatingAdmissionPolicy::of(object).spec().validations().len().into(), policy::param_kind(object).into()]
}

fn check(object: &Object, errors: &mut Errors) {
    let spec = ValidatingAdmissionPolicy::of(object).spec();
    let compiler = policy::check(object, errors);
    let path = Path::SPEC;
    let validations = spec.validations();
    let annotations = spec.audit_annotations();
    if validations.is_empty() && annotations.is_empty() {
        for field in ["validations", "auditAnnotations"] {
            let detail = "validations or auditAnnotations must contain at least one item";
            errors.required(&path.field(field), detail);
        }
    }
    for (path, validation) in path.field("validations").items(validations) {
        check_validation(validation, &compiler, &path, errors);
    }
    let path = path.field("auditAnnotations");
    if annotations.len() > ANNOTATIONS_MAX {
        let detail = format!("must not have more than {ANNOTATIONS_MAX} auditAnnotations");
        errors.invalid(&path, annotations.shown(), detail);
    }
    for (index, annotation) in annotations.iter().enumerate() {
        let path = path.index(index);
        check_annotation(object.name(), annotation, &compiler, &path, errors);
        let key = annotation.key();
        if annotations.iter().take(index).any(|before| before.key() == key) {
            errors.duplicate(&path.field("key"), key);
        }
    }
}

fn check_validation(validation: Validation<'_>, compiler: &Compiler, path: &Path<'_>, errors: &mut Errors) {
    policy::check_expression(validation.expression(), compiler, Usage::Validation, path, errors);
    let is_blank = |text: &str| !text.is_empty() && text.trim().is_empty();
    let (expression, message) = (validation.message_expression(), validation.message());
    if is_blank(expression) {
        errors.invalid(&path.field("messageExpression"), expression, "must be non-empty if specified");
    }
    compiler.check(expression, Usage::Message, &path.field("messageExpression"), errors);
    if is_blank(message) {
        errors.invalid(&path.field("message"), message, "must be non-empty if specified");
    } else if message.trim().contains(['\n', '\r']) {
        errors.invalid(&path.field("message"), message, "must not contain line breaks");
    }
    errors.check_one_of(&path.field("reason"), validation.reason(), &REASONS);
}

fn check_annotation(
    policy: &str,
    annotation: AuditAnnotation<'_>,
    compiler: &Compiler,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let key = annotation.key();
    if policy.is_empty() {
        errors.invalid(&path.field("key"), key, "requires metadata.name be non-empty");
    } else {
        let whole = format!("{policy}/{key}");
        errors.check(&path.field("key"), &whole, names::qualified_name);
    }
    let expression = annotation.value_expression().trim();
    if expression.is_empty() {
        errors.required(&path.field("valueExpression"), "valueExpression is not specified");
    } else if expression.len() > ANNOTATION_EXPRESSION_MAX {
        let detail = format!("must not exceed {ANNOTATION_EXPRESSION_MAX} bytes in length");
        errors.required(&path.field("valueExpression"), detail);
    } else {
        compiler.check(expression, Usage::Annotation, &path.field("valueExpression"), errors);
    }
}

fn check_status(object: &Object, errors: &mut Errors) {
    let path = Path::STATUS.field("typeChecking");
    let path = path.field("expressionWarnings");
    let warnings = ValidatingAdmissionPolicy::of(object).status().type_checking().expression_warnings();
    for (path, warning) in path.items(warnings) {
        errors.check_not_empty(&path.field("warning"), warning.warning());
        errors.check_required(&path.field("fieldRef"), warning.field_ref().trim(), field_ref_problems);
    }

    conditions::check(object, errors);
}

/// Kubernetes takes any JSONPath. Only field names and indexes are needed to refer to an expression.
fn field_ref_problems(reference: &str) -> Vec<String> {
    let is_step = |step: &str| {
        let (name, index) = step.strip_suffix(']').and_then(|step| step.split_once('[')).unwrap_or((step, "0"));
        names::c_identifier(name).is_empty() && index.bytes().all(|byte| byte.is_ascii_digit())
    };
    let is_path = reference.trim_prefix('.').split('.').all(is_step);
    if is_path { Vec::new() } else { vec!["must be a path such as spec.validations[0].expression".to_owned()] }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created, row};

    const RULES: &str = "matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments]}]}";

    #[test]
    fn mistakes_are_told_with_their_paths() {
        let with = |rest: &str| format!("spec: {{{RULES}, {rest}}}");
        check_all(&[
            (&KIND, &with("validations: [{expression: 'true', reason: Forbidden}]"), &[]),
            (
                &KIND,
                "{}",
                &[
                    "spec.matchConstraints: Required value",
                    "spec.validations: Required value: validations or auditAnnotations must contain at least one item",
                    "spec.auditAnnotations: Required value: validations or auditAnnotations must contain at least one item",
                ],
            ),
            (
                &KIND,
                &with(
                    "paramKind: {apiVersion: a/b/c}, variables: [{name: in, expression: ''}], validations: [{message: \"a\\nb\", reason: Odd}]",
                ),
                &[
                    "spec.paramKind.apiVersion: Invalid value: \"a/b/c\": unexpected GroupVersion string: a/b/c",
                    "spec.paramKind.kind: Required value",
                    "spec.variables[0].name: Invalid value: \"in\": must be a valid CEL identifier",
                    "spec.variables[0].expression: Required value: expression is not specified",
                    "spec.validations[0].expression: Required value: expression is not specified",
                    "spec.validations[0].message: Invalid value: \"a\\nb\": must not contain line breaks",
                    "spec.validations[0].reason: Unsupported value: \"Odd\": supported values: \"Forbidden\", \"Invalid\", \"RequestEntityTooLarge\"",
                ],
            ),
            (
                &KIND,
                &with("auditAnnotations: [{key: a, valueExpression: 'null'}, {key: a}]"),
                &[
                    "spec.auditAnnotations[1].valueExpression: Required value: valueExpression is not specified",
                    "spec.auditAnnotations[1].key: Duplicate value: \"a\"",
                ],
            ),
        ]);
    }

    #[test]
    fn what_a_policy_leaves_out_is_known() {
        let made = created(&KIND, &format!("spec: {{{RULES}}}"));
        assert_eq!(made.str_at("spec.failurePolicy"), "Fail");
        assert_eq!(made.str_at("spec.matchConstraints.matchPolicy"), "Equivalent");
        assert_eq!(made.str_at("spec.matchConstraints.resourceRules.0.scope"), "*");
        let yaml = "spec: {paramKind: {apiVersion: a.b/v1, kind: K}, validations: [{expression: x}]}";
        assert_eq!(row(&KIND, yaml), "web | 1 | a.b/v1/K | <unknown>");
    }
}
