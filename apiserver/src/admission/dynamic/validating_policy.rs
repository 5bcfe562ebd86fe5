//! ValidatingAdmissionPolicy: evaluates validations and audit annotations, and applies the bindings' actions.

use std::collections::BTreeMap;

use api::{
    groups::admissionregistration::expressions::{Compiler, Expression, Usage},
    status::{Cause, Reason},
};
use apimachinery::{
    Object,
    size::clip,
    view::{View as _, admissionregistration::v1::ValidatingAdmissionPolicy},
};
use cel::{Arena, Value, limits::REQUEST_COST};
use serde::Serialize;

use super::{
    evaluation::{Failure, FailureKind, Inputs, Scope, paced},
    policy::{self, Binding, Bound, Policy, Rules},
    policy_metrics::Tally,
    request::Request,
};
use crate::error::{Error, Result};

const MESSAGE_BYTES_MAX: usize = 5 * 1024;
const ANNOTATION_BYTES_MAX: usize = 10 * 1024;
/// The audit annotation lists at most so many failed validations.
const AUDITED_MAX: usize = 50;
const AUDIT_KEY: &str = "validation.policy.admission.k8s.io/validation_failure";

/// The validations and audit annotations of a policy.
pub(super) struct Validations {
    validations: Vec<Validation>,
    /// By key.
    annotations: Vec<(String, Expression)>,
}

struct Validation {
    expression: Expression,
    message_expression: Option<Expression>,
    message: String,
    reason: Reason,
}

impl Rules for Validations {
    fn compile(policy: &Object, compiler: &Compiler) -> Self {
        let spec = ValidatingAdmissionPolicy::like(policy).spec();
        let validations = spec.validations().iter().map(|validation| {
            let source = validation.expression();
            let message = validation.message_expression();
            Validation {
                expression: compiler.compile(source, Usage::Validation),
                message_expression: (!message.is_empty()).then(|| compiler.compile(message, Usage::Message)),
                message: match validation.message().trim() {
                    "" => format!("failed expression: {}", source.trim()),
                    message => message.to_owned(),
                },
                reason: match validation.reason().unwrap_or_default() {
                    "Forbidden" => Reason::Forbidden,
                    "RequestEntityTooLarge" => Reason::RequestEntityTooLarge,
                    _ => Reason::Invalid,
                },
            }
        });
        let annotations = spec.audit_annotations().iter().map(|annotation| {
            (annotation.key().to_owned(), compiler.compile(annotation.value_expression(), Usage::Annotation))
        });
        Self { validations: validations.collect(), annotations: annotations.collect() }
    }

    fn expressions(&self) -> impl Iterator<Item = &Expression> {
        let validations = self.validations.iter();
        let validations = validations.flat_map(|own| std::iter::once(&own.expression).chain(&own.message_expression));
        validations.chain(self.annotations.iter().map(|(_, expression)| expression))
    }
}

/// A validation that is false, or that has failed under `failurePolicy: Fail`.
struct Violation {
    index: usize,
    /// As in Kubernetes' metric, a validation that is false counts as a failed evaluation.
    failure: Failure,
    reason: Reason,
}

/// The outcome of a policy for one binding and one value of `params`.
#[derive(Default)]
struct Outcome<'p> {
    violations: Vec<Violation>,
    /// The errors that `failurePolicy: Ignore` lets pass.
    ignored: Vec<FailureKind>,
    /// By key: the value, or the error.
    annotations: Vec<(&'p str, Result<String, Failure>)>,
}

impl Validation {
    /// The message of a validation that is false. A `messageExpression` that yields no single line is passed over.
    fn message<'a>(&'a self, scope: &Scope<'a>) -> String {
        let value = self.message_expression.as_ref().and_then(|expression| scope.evaluate(expression).ok());
        let text = value.and_then(|value| value.as_str().ok()).map(str::trim);
        let text = text.filter(|text| !text.is_empty() && text.len() <= MESSAGE_BYTES_MAX && !text.contains('\n'));
        text.unwrap_or(&self.message).to_owned()
    }
}

/// The error is a failure of the policy as a whole.
fn evaluate<'p>(policy: &'p Policy<Validations>, inputs: Inputs<'_>) -> Result<Outcome<'p>, Failure> {
    let mut outcome = Outcome::default();
    match policy.common.conditions.hold(inputs) {
        Ok(true) => {}
        Err(error) if policy.common.fails_closed => return Err(error),
        Ok(false) | Err(_) => return Ok(outcome),
    }
    let arena = Arena::new();
    let scope = Scope::new(inputs, &arena);
    let mut results = Vec::new();
    for (index, validation) in policy.rules.validations.iter().enumerate() {
        match scope.evaluate(&validation.expression) {
            Ok(Value::Bool(true)) => {}
            Ok(_) => results.push((index, validation, None)),
            Err(failure) if failure.kind == FailureKind::Budget => return Err(failure),
            Err(failure) if policy.common.fails_closed => results.push((index, validation, Some(failure))),
            Err(failure) => outcome.ignored.push(failure.kind),
        }
    }
    // Messages come last, so that they cannot use up the validations' budget.
    for (index, validation, failure) in results {
        let reason = if failure.is_some() { Reason::Invalid } else { validation.reason };
        let is_false = || Failure { kind: FailureKind::Evaluation, message: validation.message(&scope) };
        outcome.violations.push(Violation { index, failure: failure.unwrap_or_else(is_false), reason });
    }
    scope.set_budget(REQUEST_COST);
    for (key, expression) in &policy.rules.annotations {
        match scope.evaluate(expression) {
            Ok(Value::String(text)) if !text.trim().is_empty() => {
                outcome.annotations.push((key.as_str(), Ok(clip(text.trim(), ANNOTATION_BYTES_MAX).to_owned())));
            }
            Ok(_) => {}
            Err(failure) if failure.kind == FailureKind::Budget => return Err(failure),
            Err(failure) => outcome.annotations.push((key.as_str(), Err(failure))),
        }
    }
    Ok(outcome)
}

/// An entry of the audit annotation [`AUDIT_KEY`].
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Audited<'a> {
    message: String,
    policy: &'a str,
    binding: &'a str,
    expression_index: usize,
    validation_actions: &'a [String],
}

/// What all policies have said about a request.
#[derive(Default)]
struct Verdict<'a> {
    /// The first denial.
    denial: Option<(String, Reason)>,
    audited: Vec<Audited<'a>>,
    tally: Tally,
}

impl<'a> Verdict<'a> {
    fn deny(&mut self, policy: &str, binding: Option<&Binding>, message: &str, reason: Reason) {
        self.denial.get_or_insert_with(|| {
            let binding = binding.map_or_default(|binding| format!(" with binding '{}'", binding.name));
            (format!("ValidatingAdmissionPolicy '{policy}'{binding} denied request: {message}"), reason)
        });
    }

    /// Takes the binding's `validationActions`.
    fn act(&mut self, request: &Request<'_>, binding: &'a Binding, violation: &Violation) {
        let policy = binding.policy.as_str();
        let name = binding.name.as_str();
        let message = &violation.failure.message;
        for action in &binding.actions {
            self.tally.add(binding, action, violation.failure.kind);
            match action.as_str() {
                "Deny" => self.deny(policy, Some(binding), message, violation.reason),
                "Warn" => request.change.warnings.add(format!(
                    "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{name}': {message}"
                )),
                "Audit" if self.audited.len() < AUDITED_MAX => self.audited.push(Audited {
                    message: message.clone(),
                    policy,
                    binding: name,
                    expression_index: violation.index,
                    validation_actions: &binding.actions,
                }),
                _ => {}
            }
        }
    }
}

/// Evaluates all policies, also after a denial: the others may warn or audit.
pub(super) async fn validate(request: &Request<'_>, object: Option<&Object>) -> Result<()> {
    if policy::is_exempt(request) {
        return Ok(());
    }
    let mut verdict = Verdict::default();
    for bound in &request.hooks.validating_policies {
        validate_one(request, object, bound, &mut verdict).await?;
    }
    if !verdict.tally.is_empty() {
        // An attempt that is repeated because the replica may lag would count twice.
        request.settle().await?;
        request.change.policy_metrics.record(&verdict.tally);
    }
    if !verdict.audited.is_empty() {
        request.change.annotations.add(|| (AUDIT_KEY, serde_json::to_string(&verdict.audited).unwrap_or_default()));
    }
    let Some((message, reason)) = verdict.denial else { return Ok(()) };
    let mut status = request.forbidden(object, &message);
    (status.reason, status.code) = (Some(reason), reason.code());
    status.details.get_or_insert_default().causes.push(Cause { message, ..Cause::default() });
    Err(Error::from(status))
}

async fn validate_one<'a>(
    request: &Request<'_>,
    object: Option<&Object>,
    bound: &'a Bound<Validations>,
    verdict: &mut Verdict<'a>,
) -> Result<()> {
    let common = &bound.policy.common;
    // Whatever the bindings' actions, a misconfigured policy denies.
    let fail = |verdict: &mut Verdict<'_>, binding: Option<&Binding>, error: &str| {
        if common.fails_closed {
            verdict.deny(&common.name, binding, error, Reason::Invalid);
        }
    };
    let matched = common.matches(request, object).await.inspect_err(|error| fail(verdict, None, error));
    let Ok(Some(matched)) = matched else { return Ok(()) };
    let mut annotations: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for binding in &bound.bindings {
        let binding: &Binding = binding;
        let all = binding.evaluations(request, object, &matched).await;
        let all = all.inspect_err(|error| fail(verdict, Some(binding), error)).unwrap_or_default();
        if all.is_empty() {
            continue;
        }
        let converted = request.objects(object, matched.kind).await;
        let converted = converted
            .map_err(|error| format!("failed to configure binding: failed to convert object version: {error}"));
        let Ok([new, old]) = converted.inspect_err(|error| fail(verdict, Some(binding), error)) else { continue };
        let namespace = common.namespace(request).await?;
        for params in &all {
            let inputs = Inputs {
                request,
                kind: matched.kind,
                object: new.as_deref(),
                old: old.as_deref(),
                params: params.as_ref(),
                namespace: namespace.as_ref(),
                variables: Some(&common.variables),
            };
            let outcome = paced(|| evaluate(&bound.policy, inputs)).await.unwrap_or_else(|failure| {
                if !common.fails_closed {
                    return Outcome { ignored: vec![failure.kind], ..Outcome::default() };
                }
                Outcome {
                    violations: vec![Violation { index: 0, failure, reason: Reason::Invalid }],
                    ..Outcome::default()
                }
            });
            outcome.ignored.iter().for_each(|kind| verdict.tally.add(binding, "Allow", *kind));
            outcome.violations.iter().for_each(|violation| verdict.act(request, binding, violation));
            for (key, value) in outcome.annotations {
                match value {
                    Ok(value) if annotations.get(key).is_some_and(|values| values.contains(&value)) => {}
                    Ok(value) => annotations.entry(key).or_default().push(value),
                    Err(failure) if common.fails_closed => {
                        verdict.tally.add(binding, "Deny", failure.kind);
                        fail(verdict, Some(binding), &failure.message);
                    }
                    Err(_) => {}
                }
            }
        }
    }
    for (key, values) in annotations {
        request.change.annotations.add(|| (format!("{}/{key}", common.name), values.join(", ")));
    }
    Ok(())
}
