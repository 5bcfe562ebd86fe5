//! Kubernetes' list library: functions that read a list once.

use std::cmp::Ordering;

use super::{ORDERED, index_value};
use crate::cost::{TRAVERSAL, only, scaled};
use crate::{Context, Error, Estimate, Implementation, Library, List, Operand, Type, Value, limits};

pub(super) fn declare(library: &mut Library) {
    let mut member = |name: &'static str, params: &[Type], result: Type, run: Implementation| {
        // The cost depends on the elements, so `read` charges it.
        library.member(name, params, result, run).cost(|_, _| 0).estimate(estimate);
    };
    for ty in ORDERED {
        let list = [Type::list(ty.clone())];
        member("isSorted", &list, Type::Bool, is_sorted);
        member("min", &list, ty.clone(), |cx, a| extreme(cx, a[0], Ordering::Less, "min called on empty list"));
        member("max", &list, ty, |cx, a| extreme(cx, a[0], Ordering::Greater, "max called on empty list"));
    }
    member("sum", &[Type::list(Type::Int)], Type::Int, |cx, a| sum(cx, a[0], Value::Int(0)));
    member("sum", &[Type::list(Type::Uint)], Type::Uint, |cx, a| sum(cx, a[0], Value::Uint(0)));
    member("sum", &[Type::list(Type::Double)], Type::Double, |cx, a| sum(cx, a[0], Value::Double(0.0)));
    member("sum", &[Type::list(Type::Duration)], Type::Duration, |cx, a| sum(cx, a[0], Value::Duration(0)));
    let search = [Type::list(Type::Param("A")), Type::Param("A")];
    member("indexOf", &search, Type::Int, |cx, a| {
        let list = read(cx, a[0])?;
        position(cx, list, 0..list.len(), a[1]).map(index_value)
    });
    member("lastIndexOf", &search, Type::Int, |cx, a| {
        let list = read(cx, a[0])?;
        position(cx, list, (0..list.len()).rev(), a[1]).map(index_value)
    });
    library
        .member("includes", &[Type::Dyn, Type::Dyn], Type::Bool, includes)
        .cost(|_, _| 0)
        .estimate(|o| if matches!(o[0].ty, Type::List(_)) { estimate(o) } else { only(o[0].size) });
}

fn estimate(operands: &[Operand]) -> Estimate {
    let list = &operands[0];
    let Type::List(element) = &list.ty else { return only(scaled(list.size, TRAVERSAL)) };
    let bytes = if matches!(**element, Type::String | Type::Bytes) { list.element_size } else { Some(0) };
    only(list.size.saturating_mul(1 + scaled(bytes.unwrap_or(u64::MAX), TRAVERSAL)))
}

/// Charges for reading a list and everything in it.
fn read<'a>(cx: &Context<'a, '_>, list: Value<'a>) -> Result<List<'a>, Error> {
    charge(cx, list, 0)?;
    list.as_list()
}

fn charge<'a>(cx: &Context<'a, '_>, value: Value<'a>, depth: usize) -> Result<(), Error> {
    cx.work(2)?;
    match value {
        Value::String(text) => cx.charge(text.len() as u64 / 10),
        Value::Bytes(bytes) => cx.charge(bytes.len() as u64 / 10),
        Value::List(list) if depth < limits::VALUE_DEPTH => {
            list.iter(cx).try_for_each(|item| charge(cx, item?, depth + 1))
        }
        Value::Map(map) if depth < limits::VALUE_DEPTH => {
            let mut parts = map.entries(cx)?.into_iter().flat_map(<[_; 2]>::from);
            parts.try_for_each(|part| charge(cx, part, depth + 1))
        }
        _ => cx.charge(1),
    }
}

/// The first of `indexes` whose element equals `wanted`.
pub(super) fn position<'a>(
    cx: &Context<'a, '_>,
    list: List<'a>,
    indexes: impl Iterator<Item = usize>,
    wanted: Value<'a>,
) -> Result<Option<usize>, Error> {
    for index in indexes {
        if list.get(cx, index)?.equals(cx, wanted)? {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

fn includes<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    charge(cx, arguments[0], 0)?;
    Ok(Value::Bool(match arguments[0] {
        Value::List(list) => position(cx, list, 0..list.len(), arguments[1])?.is_some(),
        single => single.equals(cx, arguments[1])?,
    }))
}

/// Whether a value has one of the [`ORDERED`] types.
pub(super) fn is_ordered(value: Value<'_>) -> bool {
    use Value::{Bool, Bytes, Double, Duration, Int, String, Timestamp, Uint};
    matches!(value, Int(_) | Uint(_) | Double(_) | Bool(_) | Duration(_) | Timestamp(_) | String(_) | Bytes(_))
}

fn ordered<'a>(item: Result<Value<'a>, Error>) -> Result<Value<'a>, Error> {
    Some(item?).filter(|item| is_ordered(*item)).ok_or_else(Error::no_such_overload)
}

fn is_sorted<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let mut previous = None;
    for item in read(cx, arguments[0])?.iter(cx).map(ordered) {
        let item = item?;
        // As in Kubernetes, neighbours that cannot be compared count as sorted.
        if previous.replace(item).is_some_and(|previous| previous.compare(item) == Ok(Ordering::Greater)) {
            return Ok(Value::Bool(false));
        }
    }
    Ok(Value::Bool(true))
}

fn extreme<'a>(
    cx: &Context<'a, '_>,
    list: Value<'a>,
    better: Ordering,
    if_empty: &'static str,
) -> Result<Value<'a>, Error> {
    let mut items = read(cx, list)?.iter(cx).map(ordered);
    let first = items.next().ok_or_else(|| Error::new(if_empty))??;
    items.try_fold(first, |best, item| item.map(|item| if item.compare(best) == Ok(better) { item } else { best }))
}

fn sum<'a>(cx: &Context<'a, '_>, list: Value<'a>, zero: Value<'a>) -> Result<Value<'a>, Error> {
    let mut items = read(cx, list)?.iter(cx);
    // The elements of a `list(dyn)` decide the type of the sum.
    match items.next().transpose()?.unwrap_or(zero) {
        first @ (Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::Duration(_)) => {
            items.try_fold(first, |sum, item| sum.plus(cx, item?))
        }
        _ => Err(Error::no_such_overload()),
    }
}
