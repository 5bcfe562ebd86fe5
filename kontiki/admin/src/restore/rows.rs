//! Changes a saved object before a restored cluster starts with it.

use apimachinery::{
    codec::json::{VALUE_DEPTH, to_exact_value},
    schema::Type,
    stored::{self, FORMAT_JSON},
    view::Place,
};
use store::mvccpb::KeyValue;

/// The new value of a row whose key has this prefix.
///
/// `None` leaves the row as it is: if it has another prefix, if it cannot be read, or if `change` returns `None`.
pub(super) fn edit(
    row: &KeyValue,
    prefix: &str,
    ty: Type,
    change: impl Fn(Place<'_>) -> Option<()>,
) -> Option<Vec<u8>> {
    let json = row.value.strip_prefix(&[FORMAT_JSON]).filter(|_| row.key.starts_with(prefix.as_bytes()))?;
    if let Ok(mut object) = to_exact_value(json, VALUE_DEPTH) {
        change((&mut object).into())?;
        return Some([&[FORMAT_JSON][..], object.to_string().as_bytes()].concat());
    }

    // A tree keeps free-form values as text. It is the second choice, because it drops the fields of later releases.
    let mut object = stored::object(json, 0, ty).ok()?;
    change((&mut object).into())?;
    Some(stored::value(&mut object).to_vec())
}
