//! Walks the checked tree and counts the cost.

mod macros;

use crate::ast::{Item, Selection};
use crate::function::{ARGUMENTS_MAX, LIST_COST, MAP_COST, OBJECT_COST};
use crate::typed::{Call, Op, Typed};
use crate::value::{BYTES_PER_STEP, no_such_key};
use crate::{Context, Error, ErrorKind, Map, Overload, Schema, Type, Value};

type Evaluated<'a> = Result<Value<'a>, Error>;

/// The values of the macros' variables: a list that lives on the stack, innermost first.
struct Local<'a, 's> {
    value: Value<'a>,
    outer: Option<&'s Self>,
}

/// Everything that an expression can see.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a, 's> {
    cx: &'s Context<'a, 's>,
    locals: Option<&'s Local<'a, 's>>,
}

pub(crate) fn evaluate<'a>(cx: &Context<'a, '_>, typed: &'a Typed) -> Evaluated<'a> {
    Scope { cx, locals: None }.evaluate(typed)
}

/// Collects the terms of `&&`, `||`, `all` or `exists`. A decisive term wins over the errors of the others.
struct Verdict {
    decisive: bool,
    error: Option<Error>,
}

impl Verdict {
    /// Whether this term decides.
    fn add(&mut self, term: Evaluated<'_>) -> Result<bool, Error> {
        match term.and_then(Value::as_bool) {
            Ok(value) => return Ok(value == self.decisive),
            Err(error) if error.kind() == ErrorKind::Limit => return Err(error),
            Err(error) => self.error = self.error.take().or(Some(error)),
        }
        Ok(false)
    }

    /// The result if no term has decided.
    fn undecided<'a>(self) -> Evaluated<'a> {
        self.error.map_or(Ok(Value::Bool(!self.decisive)), Err)
    }
}

impl<'a> Scope<'a, '_> {
    fn evaluate(self, typed: &'a Typed) -> Evaluated<'a> {
        self.cx.work(1)?;
        match &typed.op {
            Op::Literal(literal) => Ok(literal.value()),
            Op::Constant(node) => Value::from_node(self.cx.arena, node, Schema::dynamic()),
            Op::Variable(index) => {
                self.cx.charge(1)?;
                self.cx.activation.variable(*index)
            }
            Op::Local(distance) => self.local(*distance),
            Op::Select(operand, field, selection) => {
                qualify(self.cx, self.evaluate(operand)?, Value::String(field), *selection)
            }
            Op::Index { operands, optional } => self.index(operands, *optional),
            Op::Conditional(parts) => self.evaluate(&parts[if self.test(&parts[0])? { 1 } else { 2 }]),
            Op::Logic { decisive, terms } => self.logic(*decisive, terms),
            Op::Or { operands, unwrap } => self.or(operands, *unwrap),
            Op::Call(call) => self.call(call),
            Op::List(items) => self.list(items),
            Op::Map(entries) => self.map(entries, MAP_COST).map(Value::Map),
            Op::Object(fields) => self.object(&typed.ty, fields),
            Op::Macro(call) => self.macro_call(call),
        }
    }

    fn test(self, condition: &'a Typed) -> Result<bool, Error> {
        self.evaluate(condition)?.as_bool()
    }

    fn local(self, distance: usize) -> Evaluated<'a> {
        self.cx.charge(1)?;
        self.cx.work(distance / 8)?;
        let local = std::iter::successors(self.locals, |local| local.outer).nth(distance);
        Ok(local.expect("the checker has found the variable").value)
    }

    #[inline(never)]
    fn index(self, [container, key]: &'a [Typed; 2], optional: bool) -> Evaluated<'a> {
        let selection = if optional { Selection::Optional } else { Selection::Required };
        match self.evaluate(container)? {
            none @ Value::Optional(None) => Ok(none),
            container => qualify(self.cx, container, self.evaluate(key)?, selection),
        }
    }

    #[inline(never)]
    fn logic(self, decisive: bool, terms: &'a [Typed]) -> Evaluated<'a> {
        let mut verdict = Verdict { decisive, error: None };
        for term in terms {
            if verdict.add(self.evaluate(term))? {
                return Ok(Value::Bool(decisive));
            }
        }
        verdict.undecided()
    }

    #[inline(never)]
    fn or(self, [first, second]: &'a [Typed; 2], unwrap: bool) -> Evaluated<'a> {
        match self.evaluate(first)? {
            Value::Optional(None) => self.evaluate(second),
            Value::Optional(Some(value)) if unwrap => Ok(*value),
            other => Ok(other),
        }
    }

    #[inline(never)]
    fn call(self, call: &'a Call) -> Evaluated<'a> {
        let mut values = [Value::Null; ARGUMENTS_MAX];
        for (value, arg) in values.iter_mut().zip(&call.args) {
            *value = self.evaluate(arg)?;
        }
        dispatch(self.cx, call, &values[..call.args.len()])
    }

    /// The value of an element, or `None` if it is left out.
    fn item(self, item: &'a Item<Typed>) -> Result<Option<Value<'a>>, Error> {
        match self.evaluate(&item.value)? {
            Value::Optional(value) if item.optional => Ok(value.copied()),
            other if item.optional => Err(Error::new(format!(
                "cannot initialize optional element from non-optional value {}",
                other.describe(self.cx)
            ))),
            value => Ok(Some(value)),
        }
    }

    #[inline(never)]
    fn list(self, items: &'a [Item<Typed>]) -> Evaluated<'a> {
        self.cx.charge(LIST_COST)?;
        let mut values = Vec::with_capacity(items.len());
        for item in items {
            values.extend(self.item(item)?);
        }
        self.cx.list(&values)
    }

    #[inline(never)]
    fn map(self, entries: &'a [(Typed, Item<Typed>)], cost: u64) -> Result<Map<'a>, Error> {
        self.cx.charge(cost)?;
        let mut values = Vec::with_capacity(entries.len());
        for (key, item) in entries {
            let key = self.evaluate(key)?;
            values.extend(self.item(item)?.map(|value| (key, value)));
        }
        Map::build(self.cx, values)
    }

    #[inline(never)]
    fn object(self, ty: &'a Type, fields: &'a [(Typed, Item<Typed>)]) -> Evaluated<'a> {
        let Type::Object(object) = ty else { return Err(Error::no_such_overload()) };
        self.map(fields, OBJECT_COST)?.into_object(self.cx, object).map(Value::Map)
    }
}

/// Selects a field, a key or an element. On an optional, the selection is optional too.
#[inline(never)]
fn qualify<'a>(cx: &Context<'a, '_>, container: Value<'a>, key: Value<'a>, selection: Selection) -> Evaluated<'a> {
    let (container, selection) = match (container, selection) {
        (Value::Optional(None), Selection::Presence) => return Ok(Value::Bool(false)),
        (Value::Optional(None), _) => return Ok(container),
        (Value::Optional(Some(value)), Selection::Required) => (*value, Selection::Optional),
        (Value::Optional(Some(value)), _) => (*value, selection),
        _ => (container, selection),
    };
    cx.charge(u64::from(selection != Selection::Presence))?;
    let found = match container {
        Value::Map(map) => map.get(cx, key)?.or_else(|| map.default_value()),
        Value::List(list) => match usize::try_from(list_index(cx, key)?) {
            Ok(index) if index < list.len() => Some(list.get(cx, index)?),
            _ if selection == Selection::Required => {
                return Err(Error::new(format!("index out of bounds: {}", key.describe(cx))));
            }
            _ => None,
        },
        _ => None,
    };
    match (selection, found) {
        (Selection::Presence, _) => Ok(Value::Bool(found.is_some())),
        (Selection::Required, Some(value)) => Ok(value),
        (Selection::Required, None) => Err(no_such_key(cx, key)),
        (Selection::Optional, Some(value)) => cx.some(value),
        (Selection::Optional, None) => Ok(Value::Optional(None)),
    }
}

fn list_index<'a>(cx: &Context<'a, '_>, key: Value<'a>) -> Result<i64, Error> {
    key.as_whole_number().ok_or_else(|| match key {
        Value::Uint(_) | Value::Double(_) => {
            Error::new(format!("unsupported index value {} in list", key.describe(cx)))
        }
        _ => Error::new(format!("unsupported index type '{}' in list", key.type_name())),
    })
}

/// Whether a value has a type, at its top level.
fn is_of_type(value: Value<'_>, ty: &Type) -> bool {
    match (ty, value) {
        (Type::Opaque(name), Value::Opaque(opaque)) => opaque.type_name() == *name,
        (Type::Dyn | Type::Param(_), _)
        | (Type::Null, Value::Null)
        | (Type::Bool, Value::Bool(_))
        | (Type::Int, Value::Int(_))
        | (Type::Uint, Value::Uint(_))
        | (Type::Double, Value::Double(_))
        | (Type::String, Value::String(_))
        | (Type::Bytes, Value::Bytes(_))
        | (Type::Duration, Value::Duration(_))
        | (Type::Timestamp, Value::Timestamp(_))
        | (Type::List(_), Value::List(_))
        | (Type::Map(..) | Type::Object(_), Value::Map(_))
        | (Type::Optional(_), Value::Optional(_))
        | (Type::Type(_), Value::Type(_)) => true,
        _ => false,
    }
}

/// Whether the arguments fit an overload. The first element of a list stands for all of them.
fn fits<'a>(cx: &Context<'a, '_>, overload: &Overload, args: &[Value<'a>]) -> bool {
    overload.params.iter().zip(args).all(|(param, arg)| match (param, arg) {
        (Type::List(element), Value::List(list)) if !list.is_empty() && !matches!(**element, Type::Param(_)) => {
            list.get(cx, 0).ok().is_none_or(|first| is_of_type(first, element))
        }
        _ => is_of_type(*arg, param),
    })
}

/// Runs the first overload that the arguments fit.
#[inline(never)]
fn dispatch<'a>(cx: &Context<'a, '_>, call: &'a Call, args: &[Value<'a>]) -> Evaluated<'a> {
    let Some(overload) = call.overloads.iter().find(|overload| fits(cx, overload, args)) else {
        return Err(no_overload(call, args));
    };
    if !call.is_operator() {
        // A function may read all of a string, whatever it costs.
        cx.work(args.iter().map(|arg| arg.byte_length()).sum::<usize>() / BYTES_PER_STEP)?;
    }
    cx.charge(call.fixed_cost.unwrap_or_else(|| overload.cost.map_or(1, |cost| cost(cx, args))))?;
    (overload.run)(cx, args)
}

/// cel-go's error for arguments that fit no overload. How much it says depends on how the function is bound there.
#[cold]
fn no_overload(call: &Call, args: &[Value<'_>]) -> Error {
    match call.name {
        "@in" | "!_" | "contains" | "startsWith" | "endsWith" | "matches" => Error::no_such_overload(),
        name if call.is_operator() || name == "size" => {
            let mut overloads = crate::library::shared().functions[name].iter();
            let has_operator = overloads.any(|overload| is_of_type(args[0], &overload.params[0]));
            let has_methods = matches!(args[0], Value::String(_) | Value::Duration(_) | Value::Timestamp(_));
            if has_operator || has_methods { Error::no_such_overload() } else { Error::no_such_overload_of(name) }
        }
        name => {
            let types: Vec<&str> = args.iter().map(|arg| arg.type_name()).collect();
            Error::no_such_overload_of(format_args!("{name}({})", types.join(", ")))
        }
    }
}
