//! The functions of optional values.

use super::A;
use crate::{Context, Error, Library, Type, Value};

pub(super) fn declare(library: &mut Library) {
    let optional = || Type::optional(A);
    library.global("optional.of", &[A], optional(), |cx, args| cx.some(args[0]));
    library.global("optional.ofNonZeroValue", &[A], optional(), |cx, args| {
        if is_zero(args[0]) { Ok(Value::Optional(None)) } else { cx.some(args[0]) }
    });
    library.global("optional.none", &[], optional(), |_, _| Ok(Value::Optional(None)));
    library.member("hasValue", &[optional()], Type::Bool, |_, args| Ok(Value::Bool(args[0].as_optional()?.is_some())));
    library.member("value", &[optional()], A, |_, args| {
        args[0].as_optional()?.copied().ok_or_else(|| Error::new("optional.none() dereference"))
    });
    library.special("or", true, &[optional(), optional()], optional());
    library.special("orValue", true, &[optional(), A], A);
    library.member("first", &[Type::list(A)], optional(), |cx, args| element(cx, args[0], |_| 0));
    library.member("last", &[Type::list(A)], optional(), |cx, args| element(cx, args[0], |length| length - 1));
    library.global("optional.unwrap", &[Type::list(optional())], Type::list(A), unwrap);
    library.member("unwrapOpt", &[Type::list(optional())], Type::list(A), unwrap);
}

fn is_zero(value: Value<'_>) -> bool {
    match value {
        Value::Null | Value::Bool(false) | Value::Duration(0) | Value::String("") | Value::Bytes([]) => true,
        Value::List(list) => list.is_empty(),
        Value::Map(map) => map.is_empty(),
        Value::Timestamp(time) => time.is_zero(),
        other => other.as_number() == Some(0.0),
    }
}

fn element<'a>(cx: &Context<'a, '_>, list: Value<'a>, index: fn(usize) -> usize) -> Result<Value<'a>, Error> {
    let list = list.as_list()?;
    if list.is_empty() { Ok(Value::Optional(None)) } else { cx.some(list.get(cx, index(list.len()))?) }
}

fn unwrap<'a>(cx: &Context<'a, '_>, args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let mut values = Vec::new();
    for element in args[0].as_list()?.iter(cx) {
        match element? {
            Value::Optional(value) => values.extend(value),
            other => return Err(Error::new(format!("value {} is not optional", other.describe(cx)))),
        }
    }
    cx.list(&values)
}
