//! MutatingAdmissionPolicy: evaluates apply configurations and JSON patches, and applies them to the object.

use api::{
    groups::admissionregistration::expressions::{Compiler, Expression, Usage},
    kind::Kind,
    managed_fields, patch,
    status::{Cause, Reason, Status},
};
use apimachinery::{
    Object,
    codec::json::{self, Problem},
    schema::FieldKind,
    view::{View as _, admissionregistration::v1::MutatingAdmissionPolicy},
};
use cel::{Arena, Context, Value, limits::VALUE_DEPTH};

use super::{
    evaluation::{Inputs, Scope, paced},
    policy::{self, Binding, Policy, Rules},
    reinvocation::Reinvocation,
    request::{Request, set_defaults},
};
use crate::{
    config::MAX_BODY,
    error::{Error, Result},
};

/// The response lists at most so many errors.
const CAUSES_MAX: usize = 50;

/// The mutations of a policy.
pub(super) struct Mutations {
    mutations: Vec<(Usage, Expression)>,
    reinvoke: bool,
}

impl Rules for Mutations {
    fn compile(policy: &Object, compiler: &Compiler) -> Self {
        let spec = MutatingAdmissionPolicy::like(policy).spec();
        let mutations = spec.mutations().iter().map(|mutation| {
            let (usage, source) = match mutation.patch_type() {
                "JSONPatch" => (Usage::JsonPatch, mutation.json_patch().expression()),
                _ => (Usage::ApplyConfiguration, mutation.apply_configuration().expression()),
            };
            (usage, compiler.compile(source, usage))
        });
        Self { mutations: mutations.collect(), reinvoke: spec.reinvocation_policy() == "IfNeeded" }
    }

    fn expressions(&self) -> impl Iterator<Item = &Expression> {
        self.mutations.iter().map(|(_, expression)| expression)
    }
}

/// Identifies an invocation: the binding's name, and the name of the parameters.
pub(super) type Key = (String, String);

/// A policy, to be evaluated for one binding and one value of `params`.
struct Invocation<'a> {
    policy: &'a Policy<Mutations>,
    binding: &'a Binding,
    kind: &'static Kind,
    params: Option<Object>,
}

/// The errors of policies with `failurePolicy: Fail`.
#[derive(Default)]
struct Denials {
    messages: Vec<String>,
    /// The reason of the first.
    reason: Option<Reason>,
}

impl Denials {
    fn add(&mut self, policy: &Policy<Mutations>, binding: Option<&Binding>, error: &str, reason: Reason) {
        if !policy.common.fails_closed || self.messages.len() >= CAUSES_MAX {
            return;
        }
        self.reason.get_or_insert(reason);
        let name = &policy.common.name;
        self.messages.push(match binding {
            Some(binding) => format!("policy '{name}' with binding '{}' denied request: {error}", binding.name),
            None => format!("policy {name:?} denied request: {error}"),
        });
    }
}

/// Runs one round of mutating policies. Returns whether any mutation was applied.
pub(super) async fn mutate(
    request: &Request<'_>,
    object: Option<&mut Object>,
    state: &mut Reinvocation<Key>,
) -> Result<bool> {
    let Some(object) = object.filter(|_| !policy::is_exempt(request)) else { return Ok(false) };
    let (mut denials, mut applied) = (Denials::default(), false);
    state.begin(Some(object));
    let invocations = select(request, object, &mut denials).await;
    for invocation in invocations {
        let params = invocation.params.as_ref().map_or("", Object::name);
        let key = (invocation.binding.name.clone(), params.to_owned());
        if state.is_due(&key)
            && let Some(mutated) = invoke(request, object, &invocation, &mut denials).await?
        {
            state.record(key, mutated != *object, invocation.policy.rules.reinvoke);
            (*object, applied) = (mutated, true);
        }
    }
    // As in Kubernetes, a policy with `reinvocationPolicy: IfNeeded` also runs again after its own mutation.
    if applied {
        state.outdate();
    }
    state.end(Some(object));
    let Some(first) = denials.messages.first() else { return Ok(applied) };
    let mut status = request.forbidden(Some(object), "");
    (status.message, status.reason) = (first.clone(), denials.reason);
    let causes = denials.messages.into_iter().map(|message| Cause { message, ..Cause::default() });
    status.details.get_or_insert_default().causes.extend(causes);
    Err(Error::from(status))
}

/// Rules and selectors are compared with the object as it is before any policy has changed it.
async fn select<'a>(request: &'a Request<'_>, object: &Object, denials: &mut Denials) -> Vec<Invocation<'a>> {
    let mut invocations = Vec::new();
    for bound in &request.hooks.mutating_policies {
        let policy = &*bound.policy;
        let matched = policy.common.matches(request, Some(object)).await;
        let matched = matched.inspect_err(|error| denials.add(policy, None, error, Reason::Forbidden));
        let Ok(Some(matched)) = matched else { continue };
        for binding in &bound.bindings {
            let binding: &Binding = binding;
            match binding.evaluations(request, Some(object), &matched).await {
                Ok(all) => {
                    let kind = matched.kind;
                    invocations.extend(all.into_iter().map(|params| Invocation { policy, binding, kind, params }));
                }
                Err(error) => denials.add(policy, Some(binding), &error, Reason::Forbidden),
            }
        }
    }
    invocations
}

/// The object after the policy's mutations; `None` if the match conditions do not hold or no mutation succeeded.
async fn invoke(
    request: &Request<'_>,
    object: &Object,
    invocation: &Invocation<'_>,
    denials: &mut Denials,
) -> Result<Option<Object>> {
    let Invocation { policy, binding, kind, .. } = *invocation;
    let [new, old] = request.objects(Some(object), kind).await?;
    let namespace = policy.common.namespace(request).await?;
    let inputs = Inputs {
        request,
        kind,
        object: new.as_deref(),
        old: old.as_deref(),
        params: invocation.params.as_ref(),
        namespace: namespace.as_ref(),
        variables: Some(&policy.common.variables),
    };
    let hold = paced(|| policy.common.conditions.hold(inputs)).await;
    if hold.inspect_err(|failure| denials.add(policy, Some(binding), &failure.message, Reason::Invalid)) != Ok(true) {
        return Ok(None);
    }
    let mut mutated: Option<Object> = None;
    for (usage, expression) in &policy.rules.mutations {
        let Some(current) = mutated.as_ref().or(inputs.object) else { break };
        let result = match paced(|| evaluate(expression, Inputs { object: Some(current), ..inputs })).await {
            Ok(json) if *usage == Usage::JsonPatch => json_patch(current, &json, kind)?,
            Ok(json) => apply_configuration(current, &json).map_err(|error| format!("error applying patch: {error}")),
            Err(error) => Err(error),
        };
        match result {
            Ok(mut next) => {
                set_defaults(&mut next, kind);
                check_size(&next)?;
                mutated = Some(next);
            }
            Err(error) => denials.add(policy, Some(binding), &error, Reason::Invalid),
        }
    }
    match mutated {
        Some(mutated) => Ok(Some(request.accept(mutated, kind).await?)),
        None => Ok(None),
    }
}

/// Each of many mutations could add to the object.
fn check_size(object: &Object) -> Result<()> {
    if json::encode(object).len() > MAX_BODY { Err(Status::too_large(MAX_BODY).into()) } else { Ok(()) }
}

/// The value of a mutation's expression, as JSON.
fn evaluate(expression: &Expression, inputs: Inputs<'_>) -> Result<Vec<u8>, String> {
    let arena = Arena::new();
    let scope = Scope::new(inputs, &arena);
    let value = scope.evaluate(expression).map_err(|failure| failure.message)?;
    let context = scope.context();
    check_type_names(&context, value, None, 0).map_err(|error| format!("type mismatch: {error}"))?;
    let node = value.to_node(&context).map_err(|error| format!("the result is not JSON: {error}"))?;
    let mut text = Vec::new();
    json::write_node(&mut text, &FieldKind::Raw, &node);
    Ok(text)
}

/// The type name of an `Object` literal within another must be its path, as in `Object.spec.template`.
fn check_type_names<'a>(
    context: &Context<'a, '_>,
    value: Value<'a>,
    path: Option<&str>,
    depth: usize,
) -> Result<(), cel::Error> {
    context.work(1)?;
    match value {
        _ if depth > VALUE_DEPTH => Err(cel::Error::new("the value is nested too deeply")),
        Value::List(list) => {
            list.to_vec(context)?.into_iter().try_for_each(|item| check_type_names(context, item, path, depth + 1))
        }
        Value::Map(map) => {
            let (name, is_literal) = (map.type_name(), map.type_name().starts_with("Object"));
            if let Some(path) = path.filter(|path| is_literal && *path != name) {
                return Err(cel::Error::new(format!(
                    "unexpected type name {name:?}, expected {path:?}, which matches field name path from root Object type"
                )));
            }
            map.entries(context)?.into_iter().try_for_each(|(key, value)| {
                let field = is_literal.then(|| format!("{name}.{}", key.as_str().unwrap_or_default()));
                check_type_names(context, value, field.as_deref().or(path), depth + 1)
            })
        }
        _ => Ok(()),
    }
}

fn apply_configuration(object: &Object, configuration: &[u8]) -> Result<Object, String> {
    let untyped = |error: &dyn std::fmt::Display| format!("failed to convert patch object to typed object: {error}");
    let options = json::Options { check: true, keep_zeros: true };
    let decoded = json::decode(object.body.ty(), configuration, options).map_err(|error| untyped(&error))?;
    if let Some(Problem::Unknown(path)) = decoded.problems.first() {
        return Err(untyped(&format_args!(".{path}: field not declared in schema")));
    }
    managed_fields::merge_configuration(object, &decoded.object.body)
}

/// The inner error is subject to the failure policy. As in Kubernetes, a result that does not fit the kind is not.
fn json_patch(object: &Object, operations: &[u8], kind: &Kind) -> Result<Result<Object, String>> {
    let decoded = match patch::conditional_json_patch(object, operations) {
        Ok(Ok(decoded)) => decoded,
        Ok(Err(_)) => return Ok(Ok(object.clone())),
        Err(patch::Error::Result(error)) => return Err(Status::internal(error).into()),
        Err(error) => return Ok(Err(format!("JSON Patch: {error}"))),
    };
    if decoded.object.kind != object.kind || decoded.object.api_version != object.api_version {
        return Ok(Err("JSON Patch: a patch may not change apiVersion or kind".to_owned()));
    }
    // Unknown fields of a custom resource are pruned.
    if kind.custom.is_none() && !decoded.problems.is_empty() {
        let problems: Vec<String> = decoded.problems.iter().map(Problem::to_string).collect();
        return Err(Status::internal(format!("strict decoding error: {}", problems.join(", "))).into());
    }
    Ok(Ok(decoded.object))
}
