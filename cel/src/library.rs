//! The extensions of CEL that Kubernetes enables, and Kubernetes' own libraries.
//!
//! Each function has the cost and the estimate that it has in Kubernetes, so the same rules fit the same limits. Where
//! that cost misses real work or memory, the function also counts those before it builds its result.

mod aggregates;
mod authorization;
mod formats;
mod interpolation;
mod lists;
mod network;
mod quantity;
mod regex;
mod semver;
mod sets;
mod strings;
mod url;

pub use authorization::{AUTHORIZER, RESOURCE_CHECK, authorizer_value, resource_check_value};
pub(crate) use interpolation::check_format;
pub use quantity::QUANTITY;
pub(crate) use quantity::quantity_value;
pub(crate) use semver::semver_value;

use std::cmp::Ordering;
use std::sync::LazyLock;

use crate::{Context, Error, Library, Opaque, Type, Value, standard};

/// The types that have an order.
const ORDERED: [Type; 8] =
    [Type::Int, Type::Uint, Type::Double, Type::Bool, Type::Duration, Type::Timestamp, Type::String, Type::Bytes];

/// The standard functions and all libraries.
pub(crate) fn shared() -> &'static Library {
    static SHARED: LazyLock<Library> = LazyLock::new(|| {
        let mut library = Library::default();
        standard::declare(&mut library);
        declare(&mut library);
        library
    });
    &SHARED
}

/// Adds every library to the standard functions.
fn declare(library: &mut Library) {
    aggregates::declare(library);
    authorization::declare(library);
    formats::declare(library);
    interpolation::declare(library);
    lists::declare(library);
    network::declare(library);
    quantity::declare(library);
    regex::declare(library);
    semver::declare(library);
    sets::declare(library);
    strings::declare(library);
    url::declare(library);
}

/// Declares `isGreaterThan`, `isLessThan` and `compareTo` for a library's type.
fn declare_order<T: Opaque + Ord>(library: &mut Library, ty: &Type) {
    fn order<T: Opaque + Ord>(cx: &Context<'_, '_>, arguments: &[Value<'_>]) -> Result<Ordering, Error> {
        let (left, right) = (arguments[0].as_opaque::<T>()?, arguments[1].as_opaque::<T>()?);
        cx.work(left.heap_bytes() / 64)?;
        Ok(left.cmp(right))
    }
    let both = [ty.clone(), ty.clone()];
    library.member("isGreaterThan", &both, Type::Bool, |cx, a| Ok(Value::Bool(order::<T>(cx, a)?.is_gt())));
    library.member("isLessThan", &both, Type::Bool, |cx, a| Ok(Value::Bool(order::<T>(cx, a)?.is_lt())));
    library.member("compareTo", &both, Type::Int, |cx, a| Ok(Value::Int(order::<T>(cx, a)? as i64)));
}

/// A length or an index as a value; -1 for none.
fn index_value<'a>(index: Option<usize>) -> Value<'a> {
    Value::Int(index.and_then(|index| i64::try_from(index).ok()).unwrap_or(-1))
}

/// A list of values that are produced one by one. It stops at the first error, and before it outgrows the arena.
fn collect<'a>(
    cx: &Context<'a, '_>,
    items: impl Iterator<Item = Result<Value<'a>, Error>>,
) -> Result<Value<'a>, Error> {
    let mut list = Vec::new();
    for item in items {
        push(cx, &mut list, item?)?;
    }
    cx.list(&list)
}

fn push<'a>(cx: &Context<'a, '_>, list: &mut Vec<Value<'a>>, item: Value<'a>) -> Result<(), Error> {
    cx.work(2)?;
    cx.arena().check_room(size_of_val(&list[..]))?;
    list.push(item);
    Ok(())
}

#[cfg(test)]
mod tests;
