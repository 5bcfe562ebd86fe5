//! Evaluates macros as loops. Each is charged what its expansion costs in cel-go.

use std::ops::ControlFlow;

use super::{Evaluated, Local, Scope, Verdict, fits};
use crate::ast::{Macro, MacroKind};
use crate::function::{LIST_COST, SORT_BY_KEYS};
use crate::typed::Typed;
use crate::value::Flow;
use crate::{Context, Error, Map, Value, library};

/// The body of a loop. It gets the scope with the macro's variables, and the value of the first variable.
type Body<'a, 'f> = &'f mut dyn FnMut(Scope<'a, '_>, Value<'a>) -> Flow;

impl<'a> Scope<'a, '_> {
    #[inline(never)]
    pub(super) fn macro_call(self, call: &'a Macro<Typed>) -> Evaluated<'a> {
        let range = self.evaluate(&call.range)?;
        self.cx.charge(1)?;
        match call.kind {
            MacroKind::All | MacroKind::Exists => self.quantify(call, range),
            MacroKind::ExistsOne => self.exists_one(call, range),
            MacroKind::Filter | MacroKind::Map => self.collect_list(call, range),
            MacroKind::TransformMap | MacroKind::TransformMapEntry => self.collect_map(call, range),
            MacroKind::SortBy => sort_by_keys(self.cx, range, self.collect_list(call, range)?),
            MacroKind::OptMap | MacroKind::OptFlatMap => self.map_optional(call, range),
            MacroKind::Bind => self.with(range, &call.body),
        }
    }

    /// Runs `body` for each element or key of `range` that passes the macro's filter.
    fn each(self, call: &'a Macro<Typed>, range: Value<'a>, body: Body<'a, '_>) -> Flow {
        let mut visit = |first: Value<'a>, second: Option<Value<'a>>| {
            let outer = Local { value: first, outer: self.locals };
            let inner = second.map(|value| Local { value, outer: Some(&outer) });
            let scope = Scope { cx: self.cx, locals: Some(inner.as_ref().unwrap_or(&outer)) };
            match &call.filter {
                Some(filter) if !scope.test(filter)? => Ok(ControlFlow::Continue(())),
                _ => body(scope, first),
            }
        };
        match range {
            Value::List(list) => {
                for (index, element) in (0..).zip(list.iter(self.cx)) {
                    let (first, second) =
                        if call.two_variables { (Value::Int(index), Some(element?)) } else { (element?, None) };
                    if visit(first, second)?.is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                }
                Ok(ControlFlow::Continue(()))
            }
            Value::Map(map) => map.each_key(self.cx, &mut |key| {
                visit(key, if call.two_variables { Some(map.get(self.cx, key)?.unwrap_or(Value::Null)) } else { None })
            }),
            other => Err(not_iterable(other)),
        }
    }

    #[inline(never)]
    fn quantify(self, call: &'a Macro<Typed>, range: Value<'a>) -> Evaluated<'a> {
        let decisive = call.kind == MacroKind::Exists;
        let mut verdict = Verdict { decisive, error: None };
        let flow = self.each(call, range, &mut |scope, _| {
            scope.cx.charge(3 + u64::from(decisive))?;
            let is_decided = verdict.add(scope.evaluate(&call.body))?;
            Ok(if is_decided { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        if flow.is_break() { Ok(Value::Bool(decisive)) } else { verdict.undecided() }
    }

    #[inline(never)]
    fn exists_one(self, call: &'a Macro<Typed>, range: Value<'a>) -> Evaluated<'a> {
        let mut count = 0;
        let flow = self.each(call, range, &mut |scope, _| {
            count += u64::from(scope.test(&call.body)?);
            Ok(ControlFlow::Continue(()))
        });
        flow.and_then(|_| self.cx.charge(1 + 2 * count))?;
        Ok(Value::Bool(count == 1))
    }

    #[inline(never)]
    fn collect_list(self, call: &'a Macro<Typed>, range: Value<'a>) -> Evaluated<'a> {
        let mut items = Vec::new();
        let flow = self.each(call, range, &mut |scope, element| {
            let item = match call.kind {
                MacroKind::Filter if !scope.test(&call.body)? => return Ok(ControlFlow::Continue(())),
                MacroKind::Filter => element,
                _ => scope.evaluate(&call.body)?,
            };
            items.push(item);
            scope.cx.charge(LIST_COST + 2).map(ControlFlow::Continue)
        });
        flow.and_then(|_| self.cx.list(&items))
    }

    #[inline(never)]
    fn collect_map(self, call: &'a Macro<Typed>, range: Value<'a>) -> Evaluated<'a> {
        let mut entries = Vec::new();
        let flow = self.each(call, range, &mut |scope, key| {
            let (value, before) = (scope.evaluate(&call.body)?, entries.len());
            match call.kind {
                MacroKind::TransformMap => entries.push((key, value)),
                _ => entries.extend(value.as_map()?.entries(scope.cx)?),
            }
            // Loops nest, so the entries that each of them holds count against the limit while it runs.
            scope.cx.arena.reserve(size_of_val(&entries[before..]))?;
            scope.cx.charge(2).map(ControlFlow::Continue)
        });
        flow.and_then(|_| Map::build_distinct(self.cx, entries)).map(Value::Map)
    }

    /// Evaluates `body` with one more variable.
    fn with(self, value: Value<'a>, body: &'a Typed) -> Evaluated<'a> {
        Scope { cx: self.cx, locals: Some(&Local { value, outer: self.locals }) }.evaluate(body)
    }

    #[inline(never)]
    fn map_optional(self, call: &'a Macro<Typed>, range: Value<'a>) -> Evaluated<'a> {
        let Some(value) = range.as_optional()? else { return Ok(range) };
        let result = self.with(*value, &call.body)?;
        if call.kind == MacroKind::OptMap { self.cx.some(result) } else { Ok(result) }
    }
}

#[inline(never)]
fn sort_by_keys<'a>(cx: &Context<'a, '_>, list: Value<'a>, keys: Value<'a>) -> Evaluated<'a> {
    let args = [list, keys];
    let mut overloads = library::shared().functions.get(SORT_BY_KEYS).into_iter().flatten();
    let overload = overloads.find(|overload| fits(cx, overload, &args)).ok_or_else(Error::no_such_overload)?;
    cx.charge(overload.cost.map_or(1, |cost| cost(cx, &args)))?;
    (overload.run)(cx, &args)
}

#[cold]
fn not_iterable(value: Value<'_>) -> Error {
    let go_type = match value {
        Value::Null => "types.Null",
        Value::Bool(_) => "types.Bool",
        Value::Int(_) => "types.Int",
        Value::Double(_) => "types.Double",
        Value::String(_) => "types.String",
        other => other.type_name(),
    };
    Error::new(format!("got '{go_type}', expected iterable type"))
}
