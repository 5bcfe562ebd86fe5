//! Version 3 of CEL's list extension: functions that build a list.

use std::cmp::Ordering;

use super::aggregates::{is_ordered, position};
use super::{ORDERED, collect, push};
use crate::cost::{NEW_LIST, TRAVERSAL, scaled};
use crate::{Context, Error, Estimate, Library, List, Operand, Type, Value, limits};

pub(super) fn declare(library: &mut Library) {
    let list = || Type::list(Type::Param("T"));
    library
        .member("slice", &[list(), Type::Int, Type::Int], list(), slice)
        .cost(|_, _| built(0))
        .estimate(|o| linear(literal(&o[2]).unwrap_or(o[0].size).saturating_sub(literal(&o[1]).unwrap_or(0))));
    library
        .member("flatten", &[Type::list(list())], list(), flatten)
        .cost(|_, a| built(a[0].size()))
        .estimate(|o| linear(o[0].size));
    library
        .member("flatten", &[Type::list(Type::Dyn), Type::Int], Type::list(Type::Dyn), flatten)
        .cost(|_, a| built(a[0].size().saturating_mul(count(a[1]))))
        .estimate(|o| Estimate {
            cost: built(o[0].size.saturating_mul(literal(&o[1]).unwrap_or(u64::MAX))),
            size: Some(o[0].size),
        });
    library
        .global("lists.range", &[Type::Int], Type::list(Type::Int), |cx, a| {
            collect(cx, (0..a[0].as_int()?).map(|index| Ok(Value::Int(index))))
        })
        .cost(|_, a| built(count(a[0])))
        .estimate(|o| linear(literal(&o[0]).unwrap_or(u64::MAX)));
    library
        .member("reverse", &[list()], list(), |cx, a| {
            let list = a[0].as_list()?;
            collect(cx, (0..list.len()).rev().map(|index| list.get(cx, index)))
        })
        .cost(|_, a| built(a[0].size()))
        .estimate(|o| linear(o[0].size));
    library
        .member("distinct", &[list()], list(), distinct)
        .cost(|cx, a| pairwise_cost(cx, a[0]))
        .estimate(|o| Estimate { cost: pairwise(o[0].size, false), size: Some(o[0].size) });
    for key in ORDERED.map(Type::list) {
        library
            .member("@sortByAssociatedKeys", &[list(), key.clone()], list(), |cx, a| sort(cx, a[0], a[1]))
            .cost(|cx, a| pairwise_cost(cx, a[1]))
            .estimate(|o| estimate_sort(&o[1]));
        library
            .member("sort", std::slice::from_ref(&key), key.clone(), |cx, a| sort(cx, a[0], a[0]))
            .cost(|cx, a| pairwise_cost(cx, a[0]))
            .estimate(|o| estimate_sort(&o[0]));
    }
}

/// The cost of a call that builds a list.
fn built(cost: u64) -> u64 {
    cost.saturating_add(1 + NEW_LIST)
}

fn linear(size: u64) -> Estimate {
    Estimate { cost: built(size), size: Some(size) }
}

fn count(value: Value<'_>) -> u64 {
    value.as_int().map_or(0, |count| count.max(0).cast_unsigned())
}

fn literal(operand: &Operand) -> Option<u64> {
    operand.integer.map(|count| count.max(0).cast_unsigned())
}

/// The cost of comparing each element with every other.
fn pairwise(size: u64, are_strings: bool) -> u64 {
    built(scaled(size.saturating_mul(size), if are_strings { 2.0 + TRAVERSAL } else { 2.0 }))
}

fn pairwise_cost<'a>(cx: &Context<'a, '_>, list: Value<'a>) -> u64 {
    let first = list.as_list().ok().and_then(|list| list.iter(cx).next());
    pairwise(list.size(), matches!(first, Some(Ok(Value::String(_) | Value::Bytes(_)))))
}

fn estimate_sort(keys: &Operand) -> Estimate {
    let are_strings = matches!(&keys.ty, Type::List(key) if matches!(**key, Type::String | Type::Bytes));
    Estimate { cost: pairwise(keys.size, are_strings), size: Some(keys.size) }
}

fn slice<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (list, start, end) = (arguments[0].as_list()?, arguments[1].as_int()?, arguments[2].as_int()?);
    let why = match (usize::try_from(start), usize::try_from(end)) {
        (Err(_), _) | (_, Err(_)) => "negative indexes not supported".to_owned(),
        _ if start > end => "start index must be less than or equal to end index".to_owned(),
        (_, Ok(end)) if end > list.len() => format!("list is length {}", list.len()),
        (Ok(start), Ok(end)) => {
            cx.charge((end - start) as u64)?;
            return collect(cx, (start..end).map(|index| list.get(cx, index)));
        }
    };
    Err(Error::new(format!("cannot slice({start}, {end}), {why}")))
}

fn flatten<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    fn add<'a>(cx: &Context<'a, '_>, list: List<'a>, depth: usize, flat: &mut Vec<Value<'a>>) -> Result<(), Error> {
        cx.work(2)?;
        list.iter(cx).try_for_each(|item| match item? {
            Value::List(inner) if depth > 0 => add(cx, inner, depth - 1, flat),
            item => push(cx, flat, item),
        })
    }
    let depth = arguments.get(1).map_or(Ok(1), |depth| depth.as_int())?;
    let depth = usize::try_from(depth).map_err(|_| Error::new("level must be non-negative"))?;
    let mut flat = Vec::new();
    add(cx, arguments[0].as_list()?, depth.min(limits::VALUE_DEPTH), &mut flat)?;
    cx.list(&flat)
}

fn distinct<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (list, mut unique) = (arguments[0].as_list()?, Vec::new());
    for index in 0..list.len() {
        let item = list.get(cx, index)?;
        if position(cx, list, 0..index, item)?.is_none() {
            unique.push(item);
        }
    }
    cx.list(&unique)
}

/// The elements of `list` in the order of their `keys`. Elements with equal keys keep their order.
fn sort<'a>(cx: &Context<'a, '_>, list: Value<'a>, keys: Value<'a>) -> Result<Value<'a>, Error> {
    let (list, keys) = (list.as_list()?, keys.as_list()?.to_vec(cx)?);
    if keys.first().is_some_and(|first| !is_ordered(*first)) {
        return Err(Error::new("list elements must be comparable"));
    }
    if keys.iter().any(|key| key.type_name() != keys[0].type_name()) {
        return Err(Error::new("list elements must have the same type"));
    }
    for key in &keys {
        let bytes = if let Value::Bytes(bytes) = key { bytes.len() } else { key.as_str().map_or(0, str::len) };
        cx.work(bytes / 16)?;
    }
    let is_nan = |index: usize| matches!(keys[index], Value::Double(key) if key.is_nan());
    let compare = |a: usize, b: usize| keys[a].compare(keys[b]).unwrap_or(Ordering::Equal);
    let mut order: Vec<usize> = (0..keys.len()).collect();
    // NaN goes last, because sorting needs a total order.
    order.sort_by(|a, b| if is_nan(*a) || is_nan(*b) { is_nan(*a).cmp(&is_nan(*b)) } else { compare(*a, *b) });
    collect(cx, order.into_iter().map(|index| list.get(cx, index)))
}
