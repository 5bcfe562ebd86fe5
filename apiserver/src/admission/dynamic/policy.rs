//! What both kinds of admission policy share: matching, bindings and parameters.

use std::sync::Arc;

use api::{
    groups::admissionregistration::expressions::{Compiler, Expression, Input},
    kind::Kind,
    status::Status,
};
use apimachinery::{
    Node, Object,
    schema::split_api_version,
    selector::LabelSelector,
    view::{
        View as _,
        admissionregistration::v1::{ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding},
        core::v1::Namespace,
    },
};

use super::{
    evaluation::{Conditions, Variables},
    hooks::GROUP,
    matcher::Matcher,
    request::Request,
};
use crate::{error::Result, registry::resource::Resource, response::encode};

/// A compiled policy. `T` is what it does.
pub(super) struct Policy<T> {
    pub(super) common: Common,
    pub(super) rules: T,
}

/// The part of a policy that does not depend on its kind.
pub(super) struct Common {
    pub(super) name: String,
    pub(super) matcher: Matcher,
    /// `failurePolicy: Fail`.
    pub(super) fails_closed: bool,
    pub(super) conditions: Conditions,
    pub(super) variables: Variables,
    /// The apiVersion and kind.
    param_kind: Option<(String, String)>,
    uses_namespace: bool,
}

/// A policy with its bindings, of which it has at least one.
pub(super) struct Bound<T> {
    pub(super) policy: Arc<Policy<T>>,
    pub(super) bindings: Vec<Arc<Binding>>,
}

/// The expressions that are particular to a kind of policy.
pub(super) trait Rules {
    fn compile(policy: &Object, compiler: &Compiler) -> Self;
    fn expressions(&self) -> impl Iterator<Item = &Expression>;
}

impl<T: Rules> Policy<T> {
    /// An expression that does not compile is kept, and fails when it is evaluated.
    pub(super) fn new(policy: &Object) -> Self {
        let mut compiler = Compiler::of_policy(policy);
        let spec = ValidatingAdmissionPolicy::like(policy).spec();
        let variables = Variables::new(&mut compiler, spec.variables());
        let rules = T::compile(policy, &compiler);
        let uses_namespace = variables
            .expressions
            .values()
            .chain(rules.expressions())
            .any(|expression| expression.uses(Input::Namespace));
        let common = Common {
            name: policy.name().to_owned(),
            matcher: Matcher::of_resources(spec.match_constraints()),
            fails_closed: spec.failure_policy() != Some("Ignore"),
            conditions: Conditions::new(&compiler, spec.match_conditions()),
            variables,
            param_kind: spec.param_kind().present().map(|kind| (kind.api_version().to_owned(), kind.kind().to_owned())),
            uses_namespace,
        };
        Self { common, rules }
    }
}

/// A binding of either kind.
pub(super) struct Binding {
    pub(super) name: String,
    pub(super) policy: String,
    /// `validationActions`.
    pub(super) actions: Vec<String>,
    matcher: Matcher,
    param_ref: Option<ParamRef>,
}

struct ParamRef {
    namespace: String,
    name: String,
    selector: LabelSelector,
    /// `parameterNotFoundAction: Deny`.
    required: bool,
}

impl Binding {
    pub(super) fn new(binding: &Object) -> Self {
        let spec = ValidatingAdmissionPolicyBinding::like(binding).spec();
        Self {
            name: binding.name().to_owned(),
            policy: spec.policy_name().to_owned(),
            actions: spec.validation_actions().to_strings(),
            matcher: Matcher::of_resources(spec.match_resources()),
            param_ref: spec.param_ref().present().map(|reference| ParamRef {
                namespace: reference.namespace().to_owned(),
                name: reference.name().to_owned(),
                selector: reference.selector().as_node().and_then(LabelSelector::from_object).unwrap_or_default(),
                required: reference.parameter_not_found_action() == Some("Deny"),
            }),
        }
    }
}

/// No policy sees policies or bindings, so a broken one can always be removed.
pub(super) fn is_exempt(request: &Request<'_>) -> bool {
    let kind = request.change.kind;
    kind.group == GROUP && kind.plural.contains("admissionpolic")
}

/// A policy that matches a request.
pub(super) struct Matched {
    /// The version of the resource that its rule names.
    pub(super) kind: &'static Kind,
    /// The resource of its parameters.
    params: Option<Arc<Resource>>,
}

impl Common {
    /// The error is the message of a denial under `failurePolicy: Fail`.
    pub(super) async fn matches(
        &self,
        request: &Request<'_>,
        object: Option<&Object>,
    ) -> Result<Option<Matched>, String> {
        let matched = self.matcher.matches(request, object).await;
        let Some(kind) = matched.map_err(|error| format!("failed to configure policy: {error}"))? else {
            return Ok(None);
        };
        let Some((api_version, name)) = &self.param_kind else { return Ok(Some(Matched { kind, params: None })) };
        let (group, version) = split_api_version(api_version);
        match request.change.storage.resources().of_kind(group, version, name) {
            Some(resource) => Ok(Some(Matched { kind, params: Some(resource) })),
            None => Err(format!(
                "failed to configure policy: failed to find resource referenced by paramKind: '{group}/{version}, Kind={name}'"
            )),
        }
    }

    /// The value of `namespaceObject`, if an expression reads it.
    pub(super) async fn namespace(&self, request: &Request<'_>) -> Result<Option<Node>> {
        if !self.uses_namespace || request.change.namespace.is_empty() {
            return Ok(None);
        }
        let Some(stored) = request.namespace().await? else { return Ok(None) };
        let mut object = stored.to_object(Namespace::TYPE).map_err(Status::internal)?;
        let mut namespace = Namespace::edit(&mut object);
        namespace.metadata().managed_fields().unset();
        namespace.metadata().owner_references().unset();
        Ok(Some(Node::Struct(object.body)))
    }
}

impl Binding {
    /// The value of `params` for each evaluation of the policy; no evaluation if the binding does not match. The error
    /// is the message of a denial under `failurePolicy: Fail`.
    pub(super) async fn evaluations(
        &self,
        request: &Request<'_>,
        object: Option<&Object>,
        matched: &Matched,
    ) -> Result<Vec<Option<Object>>, String> {
        let failed = |error: &dyn std::fmt::Display| format!("failed to configure binding: {error}");
        if self.matcher.matches(request, object).await.map_err(|error| failed(&error))?.is_none() {
            return Ok(Vec::new());
        }
        let (Some(resource), Some(reference)) = (&matched.params, &self.param_ref) else { return Ok(vec![None]) };
        let namespace = reference.namespace_for(request, resource.kind).map_err(|error| failed(&error))?;
        let params = reference.read(request, resource, namespace).await.map_err(|error| failed(&error))?;
        if params.is_empty() && reference.required {
            return Err(failed(&"no params found for policy binding with `Deny` parameterNotFoundAction"));
        }
        Ok(params.into_iter().map(Some).collect())
    }
}

impl ParamRef {
    fn namespace_for<'a>(&'a self, request: &'a Request<'_>, kind: &Kind) -> Result<&'a str, &'static str> {
        match (kind.is_namespaced(), self.namespace.as_str(), request.namespace_name()) {
            (false, "", _) => Ok(""),
            (false, ..) => Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`"),
            (true, "", "") => {
                Err("cannot use namespaced paramRef in policy binding that matches cluster-scoped resources")
            }
            (true, "", namespace) | (true, namespace, _) => Ok(namespace),
        }
    }

    /// Reads the parameters from the local replica.
    async fn read(&self, request: &Request<'_>, resource: &Resource, namespace: &str) -> Result<Vec<Object>> {
        let storage = request.change.storage;
        let rows = if self.name.is_empty() {
            storage.view().prefix(resource.prefix(namespace).as_bytes(), b"", usize::MAX, 0)?.kvs
        } else {
            storage.view().get(resource.key(namespace, &self.name).as_bytes()).into_iter().collect()
        };
        let mut params = Vec::new();
        for row in &rows {
            let stored = storage.decode(resource, row)?;
            if self.selector.matches(|key| stored.header().label(key)) {
                params.push(match request.change.conversions.of(resource.kind)? {
                    Some(converter) => {
                        Box::pin(converter.decode(stored.json(), stored.revision(), resource.kind)).await?
                    }
                    None => encode::decode(resource, &stored)?,
                });
            }
        }
        Ok(params)
    }
}
