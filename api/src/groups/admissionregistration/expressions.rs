//! The CEL environment of admission policies and match conditions, and the compilation of their expressions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use apimachinery::{
    object::Object,
    validation::{Errors, Path},
    view::{View as _, admissionregistration::v1::ValidatingAdmissionPolicy},
};
use cel::library::{AUTHORIZER, RESOURCE_CHECK};
use cel::{Environment, Program, Schema, Shape, Type};

/// The name under which an unavailable variable is declared, so that the others keep their indexes.
const UNAVAILABLE: &str = "-";
const VARIABLES_TYPE: &str = "kubernetes.variables";

/// A variable of the environment. Its index in an activation is its position in [`Input::ALL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// `object`
    Object,
    /// `oldObject`
    OldObject,
    /// `request`
    Request,
    /// `namespaceObject`
    Namespace,
    /// `params`
    Params,
    /// `authorizer`
    Authorizer,
    /// `authorizer.requestResource`
    RequestResource,
    /// `variables`
    Variables,
}

impl Input {
    /// All variables, in the order of their declaration.
    pub const ALL: [Self; 8] = [
        Self::Object,
        Self::OldObject,
        Self::Request,
        Self::Namespace,
        Self::Params,
        Self::Authorizer,
        Self::RequestResource,
        Self::Variables,
    ];
}

/// What an expression is for. This decides its variables and its result type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// A match condition.
    Condition,
    /// A policy's variable.
    Variable,
    /// A validation.
    Validation,
    /// A validation's `messageExpression`.
    Message,
    /// An audit annotation's `valueExpression`.
    Annotation,
    /// A mutation with `patchType: ApplyConfiguration`.
    ApplyConfiguration,
    /// A mutation with `patchType: JSONPatch`.
    JsonPatch,
}

impl Usage {
    fn result_types(self) -> &'static [&'static str] {
        match self {
            Self::Variable => &[],
            Self::Condition | Self::Validation => &["bool"],
            Self::Message => &["string"],
            Self::Annotation => &["string", "null_type"],
            Self::ApplyConfiguration => &["Object"],
            Self::JsonPatch => &["list(JSONPatch)"],
        }
    }
}

/// An expression and the outcome of compiling it.
#[derive(Debug)]
pub struct Expression {
    /// The text.
    pub source: Box<str>,
    /// The program, or why there is none.
    pub program: Result<Program, String>,
}

impl Expression {
    /// Whether the expression mentions a variable.
    pub fn uses(&self, input: Input) -> bool {
        self.program.as_ref().is_ok_and(|program| program.uses(input as usize))
    }

    /// Reports an error of compilation.
    pub(crate) fn report(&self, path: &Path<'_>, errors: &mut Errors) {
        if let Err(error) = &self.program {
            errors.invalid(path, &*self.source, error.as_str());
        }
    }
}

/// Compiles the expressions of one policy or webhook.
#[derive(Debug)]
pub struct Compiler {
    object: Schema,
    params: Option<Schema>,
    /// The variables declared so far.
    variables: BTreeMap<Box<str>, Type>,
}

impl Compiler {
    /// For a webhook, or a policy, whose objects and parameters may have any type.
    pub fn new(has_params: bool) -> Self {
        Self::typed(Schema::dynamic().clone(), has_params.then(|| Schema::dynamic().clone()))
    }

    /// For a policy.
    pub fn of_policy(policy: &Object) -> Self {
        Self::new(ValidatingAdmissionPolicy::like(policy).spec().param_kind().is_set())
    }

    /// For checking a policy against the types of one resource.
    pub fn typed(object: Schema, params: Option<Schema>) -> Self {
        Self { object, params, variables: BTreeMap::new() }
    }

    /// Compiles a variable, and declares it for the expressions that follow.
    pub fn variable(&mut self, name: &str, source: &str) -> Expression {
        let expression = self.compile(source, Usage::Variable);
        let ty = expression.program.as_ref().map_or(Type::Dyn, |program| declared(program.result_type()));
        self.variables.insert(name.into(), ty);
        expression
    }

    /// The type of `variables`.
    pub fn variables(&self) -> Schema {
        Schema::object_unescaped(VARIABLES_TYPE, self.variables.iter().map(|(name, ty)| (&**name, ty.clone().into())))
    }

    /// Compiles an expression and checks the type of its result.
    pub fn compile(&self, source: &str, usage: Usage) -> Expression {
        let program = self.environment(source, usage).compile(source);
        let program = program.map_err(|error| format!("compilation failed: {error}")).and_then(|program| {
            let actual = match program.result_type() {
                Type::Null => "null_type".to_owned(),
                other => other.to_string(),
            };
            match usage.result_types() {
                // An empty list has no element type.
                _ if usage == Usage::JsonPatch && source.trim() == "[]" => Ok(program),
                expected if expected.is_empty() || expected.contains(&actual.as_str()) => Ok(program),
                [expected] => Err(format!("must evaluate to {expected} but got {actual}")),
                expected => Err(format!("must evaluate to one of [{}] but got {actual}", expected.join(" "))),
            }
        });
        Expression { source: source.into(), program }
    }

    /// The type errors of an expression, whatever its result.
    pub fn type_errors(&self, source: &str) -> Option<String> {
        self.environment(source, Usage::Variable).compile(source).err().map(|error| error.to_string())
    }

    /// Reports why an expression does not compile. A blank one is reported elsewhere.
    pub(crate) fn check(&self, source: &str, usage: Usage, path: &Path<'_>, errors: &mut Errors) {
        if !source.trim().is_empty() {
            self.compile(source, usage).report(path, errors);
        }
    }

    fn environment(&self, source: &str, usage: Usage) -> Environment {
        let name_if = |available: bool, name: &'static str| if available { name } else { UNAVAILABLE };
        let params = self.params.as_ref().unwrap_or(Schema::dynamic());
        let environment = Environment::new()
            .variable("object", self.object.clone())
            .variable("oldObject", self.object.clone())
            .variable("request", REQUEST.clone())
            .variable("namespaceObject", NAMESPACE.clone())
            .variable(name_if(self.params.is_some(), "params"), params.clone())
            .variable(name_if(usage != Usage::Message, "authorizer"), AUTHORIZER)
            .variable(name_if(usage != Usage::Message, "authorizer.requestResource"), RESOURCE_CHECK)
            .variable(name_if(usage != Usage::Condition, "variables"), self.mentioned_variables(source));
        match usage {
            Usage::ApplyConfiguration | Usage::JsonPatch => environment.with_mutation(),
            _ => environment,
        }
    }

    /// Declaring all variables for each expression would take quadratic time.
    fn mentioned_variables(&self, source: &str) -> Schema {
        let words: BTreeSet<&str> = source.split(|c: char| c != '_' && !c.is_ascii_alphanumeric()).collect();
        let known = words.into_iter().filter_map(|word| Some((word, self.variables.get(word)?.clone().into())));
        Schema::object_unescaped(VARIABLES_TYPE, known)
    }
}

/// The type that a variable has for other expressions: as in Kubernetes, objects and library types are `dyn`.
fn declared(ty: &Type) -> Type {
    match ty {
        Type::List(element) => Type::list(declared(element)),
        Type::Map(key, value) => Type::map(declared(key), declared(value)),
        Type::Null
        | Type::Bool
        | Type::Int
        | Type::Uint
        | Type::Double
        | Type::String
        | Type::Bytes
        | Type::Duration
        | Type::Timestamp => ty.clone(),
        _ => Type::Dyn,
    }
}

/// An object type with string fields, given by a list of names, and others.
fn object<const N: usize>(name: &str, strings: &'static str, others: [(&'static str, Schema); N]) -> Schema {
    let strings = strings.split_whitespace().map(|field| (field, Schema::from(Shape::String)));
    Schema::object(&format!("kubernetes.{name}"), strings.chain(others))
}

static REQUEST: LazyLock<Schema> = LazyLock::new(|| {
    let kind = object("GroupVersionKind", "group version kind", []);
    let resource = object("GroupVersionResource", "group version resource", []);
    let strings = Schema::list(Shape::String);
    let user = object("UserInfo", "username uid", [("groups", strings.clone()), ("extra", Schema::map(strings))]);
    let others = [
        ("kind", kind.clone()),
        ("resource", resource.clone()),
        ("requestKind", kind),
        ("requestResource", resource),
        ("userInfo", user),
        ("dryRun", Shape::Bool.into()),
        ("options", Shape::Dyn.into()),
    ];
    object("AdmissionRequest", "subResource requestSubResource name namespace operation", others)
});

static NAMESPACE: LazyLock<Schema> = LazyLock::new(|| {
    let (time, finalizers) = (Schema::from(Shape::DateTime), ("finalizers", Schema::list(Shape::String)));
    let metadata = [
        ("labels", Schema::map(Shape::String)),
        ("annotations", Schema::map(Shape::String)),
        ("creationTimestamp", time.clone()),
        ("deletionTimestamp", time.clone()),
        ("deletionGracePeriodSeconds", Shape::Int.into()),
        ("generation", Shape::Int.into()),
        finalizers.clone(),
    ];
    let condition = object("NamespaceCondition", "status type message reason", [("lastTransitionTime", time)]);
    let parts = [
        ("metadata", object("NamespaceMetadata", "name generateName namespace UID resourceVersion", metadata)),
        ("spec", object("NamespaceSpec", "", [finalizers])),
        ("status", object("NamespaceStatus", "phase", [("conditions", Schema::list(condition))])),
    ];
    object("Namespace", "", parts)
});

#[cfg(test)]
mod tests {
    use super::*;

    fn error(compiler: &Compiler, source: &str, usage: Usage) -> String {
        compiler.compile(source, usage).program.err().unwrap_or_default()
    }

    #[test]
    fn each_usage_has_its_variables_and_its_result_type() {
        let mut compiler = Compiler::new(false);
        compiler.variable("odd", "object.spec.replicas % 2 == 1");
        for (source, usage, expected) in [
            ("variables.odd && request.namespace == namespaceObject.metadata.name", Usage::Validation, ""),
            ("variables.even", Usage::Validation, "undefined field 'even'"),
            ("variables.odd", Usage::Condition, "undeclared reference to 'variables'"),
            ("params.a == 1", Usage::Validation, "undeclared reference to 'params'"),
            ("authorizer.requestResource.check('get').allowed()", Usage::Condition, ""),
            ("authorizer.path('/').check('get').reason()", Usage::Message, "undeclared reference to 'authorizer'"),
            ("object.spec.paused", Usage::Validation, "must evaluate to bool but got dyn"),
            ("null", Usage::Annotation, ""),
            ("1", Usage::Annotation, "must evaluate to one of [string null_type] but got int"),
            ("Object{spec: Object.spec{replicas: 1}}", Usage::ApplyConfiguration, ""),
            ("[JSONPatch{op: 'remove', path: '/a'}]", Usage::JsonPatch, ""),
            ("[1]", Usage::JsonPatch, "must evaluate to list(JSONPatch) but got list(int)"),
        ] {
            let error = error(&compiler, source, usage);
            assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{source}: {error}");
        }
        assert!(compiler.compile("namespaceObject != null", Usage::Validation).uses(Input::Namespace));
    }
}
