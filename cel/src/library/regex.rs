//! `matches`, and Kubernetes' `find` and `findAll`.

use std::sync::Arc;
use std::time::Instant;

use crate::cost::{self, only};
use crate::{Context, Error, ErrorKind, Estimate, Library, Operand, Prepared, Type, Value};

mod cache;
mod syntax;

use cache::Compiled;

/// A search is not started if its worst case has more steps than this for each unit of the cost limit.
const WORST_STEPS_PER_COST: u64 = 100;
/// A search whose worst case has fewer steps is not timed.
const UNTIMED_STEPS: usize = 4096;

pub(super) fn declare(library: &mut Library) {
    const S: Type = Type::String;
    let search_cost = |_: &Context<'_, '_>, a: &[Value<'_>]| cost::of_search(a[0].size(), a[1].size());
    let estimate = |o: &[Operand]| Estimate { cost: cost::of_search(o[0].size, o[1].size), size: Some(o[0].size) };
    let check_matches = |pattern: &str| check(pattern).map_err(|_| "invalid matches argument".to_owned());
    library.global("matches", &[S, S], Type::Bool, matches).prepare(1, check_matches);
    library
        .member("matches", &[S, S], Type::Bool, matches)
        .cost(search_cost)
        .estimate(|o| only(cost::of_search(o[0].size, o[1].size)))
        .prepare(1, check_matches);
    library.member("find", &[S, S], S, find).cost(search_cost).estimate(estimate).prepare(1, check);
    for params in [&[S, S][..], &[S, S, Type::Int]] {
        let overload = library.member("findAll", params, Type::list(S), find_all);
        overload.cost(search_cost).estimate(estimate).prepare(1, check);
    }
}

/// A literal is only checked. The cache holds the compiled form, so that the memory of all patterns has one limit.
fn check(pattern: &str) -> Result<Prepared, String> {
    syntax::translate(pattern).map(|_| Arc::new(()) as Prepared)
}

/// Runs one search and counts its work.
///
/// The worst case is the product of the lengths of the text and of the pattern with its repetitions written out. Nearly
/// all searches take a small part of that, so a search counts by its duration, up to the worst case.
fn search<T>(cx: &Context<'_, '_>, pattern: &Compiled, bytes: usize, run: impl FnOnce() -> T) -> Result<T, Error> {
    let worst_case = bytes.saturating_mul(pattern.positions);
    if worst_case as u64 / WORST_STEPS_PER_COST > cx.limit() {
        cx.work(worst_case)?;
    }
    if worst_case < UNTIMED_STEPS {
        cx.work(worst_case / 16)?;
        return Ok(run());
    }
    let (start, found) = (Instant::now(), run());
    cx.work(usize::try_from(start.elapsed().as_nanos() / 10).unwrap_or(usize::MAX).min(worst_case))?;
    Ok(found)
}

fn matches<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, pattern) = (arguments[0].as_str()?, cache::get(cx, arguments[1].as_str()?)?);
    search(cx, &pattern, text.len(), || Value::Bool(pattern.regex.is_match(text)))
}

fn to_find(cx: &Context<'_, '_>, pattern: Value<'_>) -> Result<Arc<Compiled>, Error> {
    cache::get(cx, pattern.as_str()?).map_err(|error| match error.kind() {
        ErrorKind::Value => Error::new(format!("Illegal regex: {error}")),
        _ => error,
    })
}

fn find<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, pattern) = (arguments[0].as_str()?, to_find(cx, arguments[1])?);
    search(cx, &pattern, text.len(), || Value::String(pattern.regex.find(text).map_or("", |found| found.as_str())))
}

fn find_all<'a>(cx: &Context<'a, '_>, arguments: &[Value<'a>]) -> Result<Value<'a>, Error> {
    let (text, pattern) = (arguments[0].as_str()?, to_find(cx, arguments[1])?);
    let limit = arguments.get(2).map_or(Ok(-1), |limit| limit.as_int())?;
    let mut all = pattern.regex.find_iter(text);
    // Each match may read the whole rest of the text.
    let next =
        || search(cx, &pattern, text.len(), || all.next().map(|found| Value::String(found.as_str()))).transpose();
    super::collect(cx, std::iter::from_fn(next).take(usize::try_from(limit).unwrap_or(usize::MAX)))
}
