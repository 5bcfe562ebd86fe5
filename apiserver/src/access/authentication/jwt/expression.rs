//! The CEL expressions of an authenticator. They read one variable: the token's `claims`, or the `user` made from them.

use cel::{Arena, Context, Environment, Program, Schema, Shape, Type, limits::EXPRESSION_COST};
use serde_json::Value;

#[derive(Clone, Copy)]
pub(super) enum Variable {
    Claims,
    User,
}

pub(super) struct Expression(Program);

impl Expression {
    /// An expression that must be true.
    pub(super) fn condition(source: &str, variable: Variable) -> Result<Self, String> {
        let program = compile(source, variable)?;
        match program.result_type() {
            Type::Bool | Type::Dyn => Ok(Self(program)),
            other => Err(format!("must evaluate to bool, not {other}")),
        }
    }

    /// An expression over the claims that gives a string or, if `is_list`, also a list of them or `null`.
    pub(super) fn mapping(source: &str, is_list: bool) -> Result<Self, String> {
        let program = compile(source, Variable::Claims)?;
        match program.result_type() {
            Type::String | Type::Dyn => Ok(Self(program)),
            Type::List(_) | Type::Null if is_list => Ok(Self(program)),
            other => Err(format!("must evaluate to a string{}, not {other}", if is_list { " or a list" } else { "" })),
        }
    }

    pub(super) fn evaluate(&self, variable: &Value) -> Result<Value, String> {
        let (arena, none): (_, [cel::Value<'_>; 0]) = (Arena::new(), []);
        let context = Context::new(&arena, &none, EXPRESSION_COST);
        let result = from_json(&context, variable)
            .and_then(|variable| self.0.evaluate(&arena, &[variable], EXPRESSION_COST).result)
            .and_then(|result| to_json(&context, result, true));
        result.map_err(|error| error.to_string())
    }
}

fn compile(source: &str, variable: Variable) -> Result<Program, String> {
    if source.is_empty() {
        return Err("an expression is required".to_owned());
    }
    let environment = match variable {
        Variable::Claims => Environment::new().variable("claims", Schema::map(Shape::Dyn)),
        Variable::User => {
            let fields = [
                ("username", Schema::from(Shape::String)),
                ("uid", Schema::from(Shape::String)),
                ("groups", Schema::list(Shape::String)),
                ("extra", Schema::map(Schema::list(Shape::String))),
            ];
            Environment::new().variable("user", Schema::object("kubernetes.UserInfo", fields))
        }
    };
    environment.compile(source).map_err(|error| format!("compilation failed: {error}"))
}

/// As in Kubernetes, every number of a token is a `double`.
fn from_json<'a>(context: &Context<'a, '_>, json: &'a Value) -> Result<cel::Value<'a>, cel::Error> {
    match json {
        Value::Null => Ok(cel::Value::Null),
        Value::Bool(value) => Ok(cel::Value::Bool(*value)),
        Value::Number(number) => Ok(cel::Value::Double(number.as_f64().unwrap_or_default())),
        Value::String(text) => Ok(cel::Value::String(text)),
        Value::Array(items) => {
            context.list(&items.iter().map(|item| from_json(context, item)).collect::<Result<Vec<_>, _>>()?)
        }
        Value::Object(fields) => {
            let mut entries = Vec::with_capacity(fields.len());
            for (name, field) in fields {
                entries.push((cel::Value::String(name), from_json(context, field)?));
            }
            context.map(&entries)
        }
    }
}

/// The results that any of the expressions may have.
fn to_json<'a>(context: &Context<'a, '_>, value: cel::Value<'a>, is_outermost: bool) -> Result<Value, cel::Error> {
    match value {
        cel::Value::Null => Ok(Value::Null),
        cel::Value::Bool(value) => Ok(value.into()),
        cel::Value::String(text) => context.charge(text.len() as u64).map(|()| text.into()),
        cel::Value::List(list) if is_outermost => {
            let items = list.to_vec(context)?.into_iter().map(|item| to_json(context, item, false));
            items.collect::<Result<Vec<_>, _>>().map(Value::Array)
        }
        other => Err(cel::Error::new(format!("the result has the type {}", other.type_name()))),
    }
}
