//! Evaluates the CEL expressions of policies and match conditions: their variables, the authorizer and the cost budget.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

use api::{
    groups::admissionregistration::expressions::{Compiler, Expression, Input, Usage},
    kind::Kind,
};
use apimachinery::{
    Node, Object,
    view::{
        List,
        admissionregistration::v1::{MatchCondition, Variable},
    },
};
use cel::{
    Activation, Arena, Context, Error, ErrorKind, Program, Schema, Value,
    authorizer::{Authorizer, Check, Decision},
    library::{authorizer_value, resource_check_value},
    limits::{EXPRESSION_COST, MATCH_CONDITIONS_COST, REQUEST_COST},
};
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    time::Instant,
};

use super::request::Request;
use crate::{
    access::authorization::Attributes,
    request::user::{AUTHENTICATED, UserInfo},
};

/// Beyond this cost, about a millisecond, an evaluation first hands its thread's other tasks to another thread.
const INLINE_COST: u64 = 20_000;
/// An error of this length names no further variables.
const CHAIN_BYTES: usize = 512;
const OUT_OF_BUDGET: &str =
    "validation failed due to running out of cost budget, no further validation rules will be run";

/// Runs a long computation without holding up other requests.
pub(crate) fn off_request_thread<T>(compute: impl FnOnce() -> T) -> T {
    // A simulation has one thread, which cannot hand its tasks over.
    if Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread {
        tokio::task::block_in_place(compute)
    } else {
        compute()
    }
}

/// Runs one of many evaluations, and then lets other tasks and the request's time-out have their turn if that is due.
pub(super) async fn paced<T>(evaluate: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let result = evaluate();
    if began.elapsed() > Duration::from_millis(1) {
        tokio::task::yield_now().await;
    } else {
        tokio::task::coop::consume_budget().await;
    }
    result
}

/// The compiled `variables` of a policy.
pub(super) struct Variables {
    schema: Schema,
    pub(super) expressions: BTreeMap<Box<str>, Expression>,
}

impl Variables {
    /// Compiles the variables, and declares them to `compiler`.
    pub(super) fn new(compiler: &mut Compiler, variables: List<'_, Variable<'_>>) -> Self {
        let mut expressions = BTreeMap::new();
        for variable in variables {
            let name = variable.name();
            expressions.insert(name.into(), compiler.variable(name, variable.expression()));
        }
        Self { schema: compiler.variables(), expressions }
    }
}

/// What expressions can read.
#[derive(Clone, Copy)]
pub(super) struct Inputs<'a> {
    pub(super) request: &'a Request<'a>,
    /// The version of the resource that has matched; the objects have it.
    pub(super) kind: &'static Kind,
    pub(super) object: Option<&'a Object>,
    pub(super) old: Option<&'a Object>,
    pub(super) params: Option<&'a Object>,
    pub(super) namespace: Option<&'a Node>,
    pub(super) variables: Option<&'a Variables>,
}

/// Why an expression has no value.
#[derive(PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) kind: FailureKind,
    pub(super) message: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureKind {
    /// The expression does not compile.
    Compilation,
    /// The evaluation of the expression failed.
    Evaluation,
    /// The budget is used up, and no further expression may run.
    Budget,
}

/// Evaluations that share a budget and the values of the policy's variables.
pub(super) struct Scope<'a> {
    inputs: Inputs<'a>,
    arena: &'a Arena,
    budget: Cell<u64>,
    spent: Cell<u64>,
    request: OnceCell<Result<Value<'a>, Error>>,
    variables: RefCell<BTreeMap<&'a str, Result<Value<'a>, Error>>>,
}

impl<'a> Scope<'a> {
    pub(super) fn new(inputs: Inputs<'a>, arena: &'a Arena) -> Self {
        let (budget, spent) = (Cell::new(REQUEST_COST), Cell::new(0));
        Self { inputs, arena, budget, spent, request: OnceCell::new(), variables: RefCell::default() }
    }

    /// Gives the following expressions a budget of their own.
    pub(super) fn set_budget(&self, budget: u64) {
        self.budget.set(self.spent.get().saturating_add(budget));
    }

    /// For looking into a result.
    pub(super) fn context(&self) -> Context<'a, '_> {
        Context::new(self.arena, self, EXPRESSION_COST)
    }

    pub(super) fn evaluate(&self, expression: &'a Expression) -> Result<Value<'a>, Failure> {
        let program = expression.program.as_ref().map_err(|error| Failure {
            kind: FailureKind::Compilation,
            message: format!("compilation error: {error}"),
        })?;
        let result = self.run(program);
        if self.is_exhausted() {
            return Err(Failure { kind: FailureKind::Budget, message: OUT_OF_BUDGET.to_owned() });
        }
        result.map_err(|error| Failure {
            kind: FailureKind::Evaluation,
            message: format!("expression '{}' resulted in error: {error}", expression.source),
        })
    }

    fn is_exhausted(&self) -> bool {
        self.spent.get() > self.budget.get()
    }

    fn run(&self, program: &'a Program) -> Result<Value<'a>, Error> {
        let inline = (self.spent.get() < INLINE_COST).then(|| program.evaluate(self.arena, self, INLINE_COST));
        let outcome = inline
            .filter(|outcome| !outcome.result.as_ref().is_err_and(|error| error.kind() == ErrorKind::Limit))
            .unwrap_or_else(|| off_request_thread(|| program.evaluate(self.arena, self, EXPRESSION_COST)));
        self.spent.set(self.spent.get().saturating_add(outcome.cost));
        outcome.result
    }

    fn request(&self) -> Result<Value<'a>, Error> {
        let attributes = serde_json::Value::Object(self.inputs.request.attributes(self.inputs.kind));
        Value::from_node(self.arena, self.arena.own(node_of(attributes), 0)?, Schema::dynamic())
    }

    fn request_resource(&self) -> Check {
        let (request, kind) = (self.inputs.request, self.inputs.request.change.kind);
        Check {
            group: kind.group.to_owned(),
            resource: kind.plural.to_owned(),
            subresource: request.change.subresource.to_owned(),
            namespace: request.namespace_name().to_owned(),
            name: request.change.name.to_owned(),
            ..Check::default()
        }
    }
}

impl<'a> Activation<'a> for Scope<'a> {
    fn variable(&self, index: usize) -> Result<Value<'a>, Error> {
        let inputs = &self.inputs;
        let of = |object: Option<&'a Object>| {
            object.map_or(Value::Null, |object| Value::from_object(object, Schema::dynamic()))
        };
        match Input::ALL.get(index) {
            Some(Input::Object) => Ok(of(inputs.object)),
            Some(Input::OldObject) => Ok(of(inputs.old)),
            Some(Input::Params) => Ok(of(inputs.params)),
            Some(Input::Request) => self.request.get_or_init(|| self.request()).clone(),
            Some(Input::Namespace) => {
                inputs.namespace.map_or(Ok(Value::Null), |node| Value::from_node(self.arena, node, Schema::dynamic()))
            }
            Some(Input::Authorizer) => authorizer_value(self.arena),
            Some(Input::RequestResource) => resource_check_value(self.arena, self.request_resource()),
            Some(Input::Variables) => Ok(inputs.variables.map_or(Value::Null, |all| Value::lazy(&all.schema))),
            _ => Err(Error::new("no such attribute")),
        }
    }

    fn lazy(&self, name: &str) -> Result<Value<'a>, Error> {
        if let Some(known) = self.variables.borrow().get(name) {
            return known.clone();
        }
        let found = self.inputs.variables.and_then(|variables| variables.expressions.get_key_value(name));
        let Some((name, expression)) = found else { return Err(Error::new(format!("no such key: {name}"))) };
        if self.is_exhausted() {
            return Err(Error::new(OUT_OF_BUDGET));
        }
        // A name that is declared twice can refer to itself.
        self.variables.borrow_mut().insert(name, Err(Error::new("the variable refers to itself")));
        let failed = |step: &str, error: &dyn std::fmt::Display| {
            Error::new(format!("composited variable {name:?} fails to {step}: {error}"))
        };
        let value = match &expression.program {
            // A long chain of variables must not crowd the cause out of the message.
            Ok(program) => self
                .run(program)
                .map_err(|error| if error.message().len() > CHAIN_BYTES { error } else { failed("evaluate", &error) }),
            Err(error) => Err(failed("compile", error)),
        };
        self.variables.borrow_mut().insert(name, value.clone());
        value
    }

    fn authorizer(&self) -> Option<&dyn Authorizer> {
        Some(self)
    }
}

impl Authorizer for Scope<'_> {
    fn check(&self, check: &Check) -> Decision {
        let change = &self.inputs.request.change;
        let account = check.service_account.as_ref().map(|(namespace, name)| {
            let mut account = UserInfo::service_account(namespace, name, "");
            // As in Kubernetes, what every user may do does not count.
            account.groups.retain(|group| group != AUTHENTICATED);
            account
        });
        let user = account.as_ref().unwrap_or(change.user);
        let attributes = Attributes {
            verb: &check.verb,
            is_resource: check.path.is_none(),
            group: &check.group,
            namespace: &check.namespace,
            resource: &check.resource,
            subresource: &check.subresource,
            name: &check.name,
            path: check.path.as_deref().unwrap_or_default(),
            version: "",
            field_selector: &check.field_selector,
            label_selector: &check.label_selector,
        };
        let verdict = change.authorizer.decide_blocking(user, &attributes);
        Decision { allowed: verdict.allowed, reason: verdict.reason(user), error: verdict.error().map(str::to_owned) }
    }
}

fn node_of(json: serde_json::Value) -> Node {
    use serde_json::Value as Json;
    match json {
        Json::Null => Node::Null,
        Json::Bool(value) => Node::Bool(value),
        Json::Number(number) => number.as_i64().map_or(Node::Null, Node::Int),
        Json::String(text) => text.into(),
        Json::Array(items) => Node::List(items.into_iter().map(node_of).collect()),
        Json::Object(fields) => Node::Map(fields.into_iter().map(|(key, value)| (key, node_of(value))).collect()),
    }
}

/// The `matchConditions` of a policy or webhook.
pub(super) struct Conditions(Vec<Expression>);

impl Conditions {
    pub(super) fn new(compiler: &Compiler, conditions: List<'_, MatchCondition<'_>>) -> Self {
        Self(conditions.iter().map(|condition| compiler.compile(condition.expression(), Usage::Condition)).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all conditions hold. One that is false outweighs the errors of the others.
    pub(super) fn hold(&self, inputs: Inputs<'_>) -> Result<bool, Failure> {
        if self.is_empty() {
            return Ok(true);
        }
        let arena = Arena::new();
        // As in Kubernetes, `namespaceObject` is null here.
        let scope = Scope::new(Inputs { namespace: None, variables: None, ..inputs }, &arena);
        scope.set_budget(MATCH_CONDITIONS_COST);
        let mut failures: Vec<Failure> = Vec::new();
        for condition in &self.0 {
            match scope.evaluate(condition) {
                Ok(Value::Bool(false)) => return Ok(false),
                Ok(_) => {}
                Err(failure) if failure.kind == FailureKind::Budget => return Err(failure),
                Err(failure) if failures.contains(&failure) => {}
                Err(failure) => failures.push(failure),
            }
        }

        if failures.len() > 1 {
            let messages: Vec<String> = failures.into_iter().map(|failure| failure.message).collect();
            return Err(Failure { kind: FailureKind::Evaluation, message: format!("[{}]", messages.join(", ")) });
        }
        failures.pop().map_or(Ok(true), Err)
    }
}
