//! The conversions between types.

use std::sync::Arc;

use apimachinery::time::parse_duration;

use super::A;
use crate::Type::{Bool, Bytes, Double, Duration, Int, Uint};
use crate::cost::read_once;
use crate::{Context, Error, Estimate, Implementation, Library, Timestamp, Type, Value, traversal_cost};

pub(super) fn declare(library: &mut Library) {
    let same: Implementation = |_, args| Ok(args[0]);
    let text: Implementation = |cx, args| args[0].to_text(cx).map(Value::String);
    let conversions: [(&str, Type, &[Type], Implementation); 8] = [
        ("bool", Bool, &[Bool, Type::String], to_bool),
        ("int", Int, &[Int, Uint, Double, Type::String, Duration, Type::Timestamp], to_int),
        ("uint", Uint, &[Int, Uint, Double, Type::String], to_uint),
        ("double", Double, &[Int, Uint, Double, Type::String], to_double),
        ("string", Type::String, &[Type::String, Bool, Int, Uint, Double, Duration, Type::Timestamp], text),
        ("bytes", Bytes, &[Bytes], same),
        ("duration", Duration, &[Duration], same),
        ("timestamp", Type::Timestamp, &[Type::Timestamp, Int], to_timestamp),
    ];
    for (name, to, sources, run) in conversions {
        for from in sources {
            library.global(name, std::slice::from_ref(from), to.clone(), run);
        }
    }
    library
        .global("string", &[Bytes], Type::String, text)
        .cost(read_once)
        .estimate(|args| Estimate { cost: traversal_cost(args[0].size), size: Some(args[0].size) });
    library
        .global("bytes", &[Type::String], Bytes, |_, args| Ok(Value::Bytes(args[0].as_str()?.as_bytes())))
        .cost(read_once)
        .estimate(|args| Estimate { cost: traversal_cost(args[0].size), size: Some(args[0].size.saturating_mul(4)) });
    library
        .global("duration", &[Type::String], Duration, to_duration)
        .prepare(0, |text| Ok(Arc::new(parse_duration(text).ok_or("invalid duration argument")?)));
    library.global("timestamp", &[Type::String], Type::Timestamp, to_timestamp).prepare(0, |text| {
        Ok(Arc::new(Timestamp::parse(text).and_then(|time| time.in_range().ok()).ok_or("invalid timestamp argument")?))
    });
    library.global("dyn", &[A], Type::Dyn, same);
    library.global("type", &[A], Type::Type(Arc::new(A)), |_, args| Ok(Value::Type(args[0].type_name())));
}

fn to_bool<'a>(_: &Context<'a, '_>, args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    match args[0] {
        Value::Bool(true) | Value::String("1" | "t" | "T" | "true" | "TRUE" | "True") => Ok(Value::Bool(true)),
        Value::Bool(false) | Value::String("0" | "f" | "F" | "false" | "FALSE" | "False") => Ok(Value::Bool(false)),
        other => Err(other.conversion_error("bool")),
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the conversion truncates, and the range is checked")]
fn to_int<'a>(cx: &Context<'a, '_>, args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let converted = match args[0] {
        Value::Int(value) | Value::Duration(value) => Some(value),
        Value::Timestamp(time) => Some(time.seconds),
        Value::Uint(value) => value.try_into().ok(),
        Value::Double(value) => (value.abs() < i64::MAX as f64).then_some(value as i64),
        other => Some(parsed(cx, other)?.parse().map_err(|_| other.conversion_error("int"))?),
    };
    converted.map(Value::Int).ok_or_else(|| Error::new("integer overflow"))
}

#[expect(clippy::cast_possible_truncation, reason = "the conversion truncates, and the range is checked")]
fn to_uint<'a>(cx: &Context<'a, '_>, args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let converted = match args[0] {
        Value::Uint(value) => Some(value),
        Value::Int(value) => value.try_into().ok(),
        Value::Double(value) => (0.0..u64::MAX as f64).contains(&value).then_some(value as u64),
        other => {
            let number =
                Some(parsed(cx, other)?).filter(|text| !text.starts_with('+')).and_then(|text| text.parse().ok());
            Some(number.ok_or_else(|| other.conversion_error("uint"))?)
        }
    };
    converted.map(Value::Uint).ok_or_else(|| Error::new("unsigned integer overflow"))
}

fn to_double<'a>(cx: &Context<'a, '_>, args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    if let Some(number) = args[0].as_number() {
        return Ok(Value::Double(number));
    }
    // Digits that overflow are an error; the word `inf` is none.
    let text = parsed(cx, args[0])?;
    let number = text.parse().ok().filter(|number: &f64| !number.is_infinite() || text.contains(['i', 'I']));
    number.map(Value::Double).ok_or_else(|| args[0].conversion_error("double"))
}

fn to_duration<'a>(cx: &Context<'a, '_>, args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let nanos = parse_duration(parsed(cx, args[0])?);
    nanos.map(Value::Duration).ok_or_else(|| args[0].conversion_error("google.protobuf.Duration"))
}

fn to_timestamp<'a>(cx: &Context<'a, '_>, args: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let time = match args[0] {
        Value::Timestamp(time) => time,
        Value::Int(seconds) => Timestamp::from_seconds(seconds)?,
        other => Timestamp::parse(parsed(cx, other)?)
            .ok_or_else(|| other.conversion_error("google.protobuf.Timestamp"))?
            .in_range()?,
    };
    Ok(Value::Timestamp(time))
}

/// A string that is about to be parsed. Kubernetes charges 1 for that, however long it is.
fn parsed<'a>(cx: &Context<'a, '_>, value: Value<'a>) -> Result<&'a str, Error> {
    cx.work(2 * value.byte_length())?;
    value.as_str()
}
