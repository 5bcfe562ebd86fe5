//! CEL's set extension: lists compared as sets.

use crate::cost::only;
use crate::{Context, Error, Library, Type, Value};

pub(super) fn declare(library: &mut Library) {
    let lists = [Type::list(Type::Param("T")), Type::list(Type::Param("T"))];
    library
        .global("sets.contains", &lists, Type::Bool, |cx, a| Ok(Value::Bool(!has_one(cx, a[1], a[0], false)?)))
        .cost(|_, a| cost(a[0].size(), a[1].size(), 1))
        .estimate(|o| only(cost(o[0].size, o[1].size, 1)));
    library
        .global("sets.intersects", &lists, Type::Bool, |cx, a| Ok(Value::Bool(has_one(cx, a[0], a[1], true)?)))
        .cost(|_, a| cost(a[0].size(), a[1].size(), 1))
        .estimate(|o| only(cost(o[0].size, o[1].size, 1)));
    library
        .global("sets.equivalent", &lists, Type::Bool, |cx, a| {
            Ok(Value::Bool(!has_one(cx, a[1], a[0], false)? && !has_one(cx, a[0], a[1], false)?))
        })
        .cost(|_, a| cost(a[0].size(), a[1].size(), 2))
        .estimate(|o| only(cost(o[0].size, o[1].size, 2)));
}

fn cost(left: u64, right: u64, passes: u64) -> u64 {
    left.saturating_mul(right).saturating_mul(passes).saturating_add(1)
}

/// Whether `list` has an element whose presence in `other` is `present`.
fn has_one<'a>(cx: &Context<'a, '_>, list: Value<'a>, other: Value<'a>, present: bool) -> Result<bool, Error> {
    let other = other.as_list()?;
    for item in list.as_list()?.iter(cx) {
        cx.work(1)?;
        if super::aggregates::position(cx, other, 0..other.len(), item?)?.is_some() == present {
            return Ok(true);
        }
    }
    Ok(false)
}
