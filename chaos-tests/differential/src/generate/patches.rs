//! Expresses one edit in each of the ways that the API offers.

use rand::{RngExt as _, rngs::StdRng};
use serde_json::{Value, json};

use crate::case::{Body, Edit, pointer};

/// Draws a patch that turns `object` into the edited one.
pub(super) fn patch(random: &mut StdRng, object: &Value, edit: &Edit) -> Body {
    let mut edited = object.clone();
    edit.apply(&mut edited);

    match random.random_range(0..7) {
        0 | 1 => Body::JsonPatch(json_patch(object, &edited, &edit.path)),
        2 | 3 => Body::MergePatch(merge_patch(&edited, &edit.path)),
        4 | 5 => Body::StrategicMergePatch(merge_patch(&edited, &edit.path)),
        _ => Body::Apply(edited),
    }
}

/// A JSON patch cannot create parents, so it adds the outermost value that is missing.
fn json_patch(object: &Value, edited: &Value, path: &[String]) -> Value {
    let mut prefixes = (1..=path.len()).map(|length| pointer(&path[..length]));
    let missing = prefixes.find(|prefix| object.pointer(prefix).is_none());
    let operation = if missing.is_some() { "add" } else { "replace" };
    let place = missing.unwrap_or_else(|| pointer(path));

    match edited.pointer(&place) {
        Some(value) => json!([{ "op": operation, "path": place, "value": value }]),
        None => json!([{ "op": "remove", "path": place }]),
    }
}

/// A merge patch cannot reach into a list, so it carries the outermost one whole.
fn merge_patch(edited: &Value, path: &[String]) -> Value {
    match path.split_first() {
        Some((name, rest)) if edited.is_object() => json!({ name: merge_patch(&edited[name], rest) }),
        _ => edited.clone(),
    }
}
