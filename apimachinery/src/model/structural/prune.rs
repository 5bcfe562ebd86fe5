//! Prunes fields that are not in the schema.

use super::{Additional, Structural};
use crate::schema::{FieldKind, Type, types};
use crate::text::clip;
use crate::value::{Map, Node};

/// A path is made for every value, so only so much of it is copied.
const PATH_BYTES: usize = 1024;

/// What an embedded object has whatever its schema names.
const ENVELOPE: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// Drops every member of `value` that the schema does not name, and tells its path. Without a schema everything stays.
pub fn prune(schema: Option<&Structural>, value: &mut Node, path: &str, dropped: &mut dyn FnMut(&str)) {
    let Some(schema) = schema else { return };
    prune_with(schema, value, path, true, dropped);
}

/// The same. The metadata of embedded objects is pruned only `with_metadata`.
pub(crate) fn prune_with(
    schema: &Structural,
    value: &mut Node,
    path: &str,
    with_metadata: bool,
    dropped: &mut dyn FnMut(&str),
) {
    match value {
        Node::Map(map) => retain(map, path, dropped, &mut |key, member, place, dropped| {
            if schema.embedded && ENVELOPE.contains(&key) {
                // Schemas often name `metadata` without saying what is in it; every object knows that.
                if key == "metadata" && with_metadata {
                    prune_typed(&types::META_V1_OBJECT_META, member, &place(), dropped);
                }
                return true;
            }
            match schema.member(key) {
                Some(inner) if inner.is_simple() => true,
                Some(inner) => {
                    prune_with(inner, member, &place(), with_metadata, dropped);
                    true
                }
                None => schema.preserve || matches!(schema.additional, Additional::Anything),
            }
        }),
        Node::List(items) => {
            let Some(inner) = schema.element().filter(|inner| !inner.is_simple()) else { return };
            for (index, item) in items.iter_mut().enumerate() {
                prune_with(inner, item, &format!("{path}[{index}]"), with_metadata, dropped);
            }
        }
        _ => {}
    }
}

/// The same by a type of the tables.
fn prune_typed(ty: Type, value: &mut Node, path: &str, dropped: &mut dyn FnMut(&str)) {
    let Node::Map(map) = value else { return };
    retain(map, path, dropped, &mut |key, member, place, dropped| {
        match (ty.field(key).map(|(_, field)| field.kind), member) {
            (None, _) => return false,
            (Some(FieldKind::Struct(ty)), member) => prune_typed(ty, member, &place(), dropped),
            (Some(FieldKind::List(FieldKind::Struct(ty))), Node::List(items)) => {
                for (index, item) in items.iter_mut().enumerate() {
                    prune_typed(ty, item, &format!("{}[{index}]", place()), dropped);
                }
            }
            _ => {}
        }
        true
    });
}

/// Decides on a member by its name; gets its path, if it wants to know, and whom to tell of what is dropped below it.
type Keep<'k> = &'k mut dyn FnMut(&str, &mut Node, &dyn Fn() -> String, &mut dyn FnMut(&str)) -> bool;

/// Drops the members of a map that are not to be kept, and tells their paths.
fn retain(map: &mut Map, path: &str, dropped: &mut dyn FnMut(&str), keep: Keep<'_>) {
    let mut gone: Vec<Box<str>> = vec![];
    for (key, member) in map.iter_mut() {
        let (path, shown) = (clip(path, PATH_BYTES), clip(key, PATH_BYTES));
        let place = || if path.is_empty() { shown.to_owned() } else { format!("{path}.{shown}") };
        if !keep(key, member, &place, dropped) {
            dropped(&place());
            gone.push(key.into());
        }
    }
    map.remove_sorted(&gone);
}

impl Structural {
    /// Whether nothing below a value of this shape could be dropped, so that no path need be made for it.
    fn is_simple(&self) -> bool {
        use super::JsonType::{Boolean, Integer, Number, String};
        matches!(self.ty, Boolean | Integer | Number | String)
    }
}
