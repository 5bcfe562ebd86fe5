//! Merges the values of a repeated field, as Go does when it reads each of them into the same place.
//!
//! This is a second pass over a text that the decoder has accepted, so ordinary bodies pay nothing for it.

use std::collections::BTreeMap;

use super::{Decoder, Options};
use crate::codec::json::{Error, elements, visit_members};
use crate::schema::{FieldDef, FieldKind, Type};
use crate::value::{Map, Node, Struct, same_as_absent};

const NULL: &str = "null";

/// The struct that results from reading these objects one after the other.
pub(super) fn merge_structs(ty: Type, texts: &[&str]) -> Result<Struct, Error> {
    let mut given: BTreeMap<u16, Vec<&str>> = BTreeMap::new();
    for (name, text) in members(texts)? {
        let Some((index, field)) = ty.field(&name) else { continue };
        if text != NULL {
            given.entry(index).or_default().push(text);
        } else if !ignores_null(field) {
            given.remove(&index);
        }
    }

    let mut merged = Struct::new(ty);
    for (index, texts) in given {
        let field = &ty.fields[usize::from(index)];
        let value = merge(&field.kind, &texts)?;
        if !same_as_absent(field, &value) {
            merged.put(index, value);
        }
    }
    Ok(merged)
}

fn ignores_null(field: &FieldDef) -> bool {
    use FieldKind::{Bool, Float, Int32, Int64, String, Struct};
    !field.pointer && matches!(field.kind, String | Bool | Int32 | Int64 | Float | Struct(_))
}

fn merge(kind: &'static FieldKind, texts: &[&str]) -> Result<Node, Error> {
    let last = texts.last().copied().unwrap_or(NULL);
    match kind {
        FieldKind::Struct(ty) => merge_structs(ty, texts).map(Node::Struct),
        FieldKind::OrBool(ty) | FieldKind::OrList(ty) if last.starts_with('{') => {
            merge_structs(ty, &[last]).map(Node::Struct)
        }
        FieldKind::Map(value) => merge_maps(value, texts),
        FieldKind::List(item) if last != NULL => merge_lists(item, texts),
        _ => Decoder::new(last, Options::LENIENT).value(kind),
    }
}

/// All keys count, each with its last value.
fn merge_maps(kind: &'static FieldKind, texts: &[&str]) -> Result<Node, Error> {
    let mut entries = Vec::new();
    for (key, text) in members(texts)? {
        entries.push((key, merge(kind, &[text])?));
    }
    Ok(Node::Map(Map::from_entries(entries)))
}

/// The last list decides the length, and items at the same index are merged.
fn merge_lists(kind: &'static FieldKind, texts: &[&str]) -> Result<Node, Error> {
    let mut places: Vec<Vec<&str>> = Vec::new();
    for text in texts {
        let items = elements(text).map_err(|error| Error::Text(error.to_string()))?;
        places.resize_with(items.len(), Vec::new);
        for (place, item) in places.iter_mut().zip(items).filter(|(_, item)| *item != NULL) {
            place.push(item);
        }
    }
    let items = places.iter().map(|texts| merge(kind, texts));
    items.collect::<Result<_, _>>().map(Node::List)
}

/// The names and values in all of these objects, in order.
fn members<'a>(objects: &[&'a str]) -> Result<Vec<(Box<str>, &'a str)>, Error> {
    let mut members = Vec::new();
    for &object in objects.iter().filter(|object| **object != NULL) {
        let visited = visit_members(object.as_bytes(), |name, text| members.push((name.into(), text)));
        visited.map_err(|error| Error::Text(error.to_string()))?;
    }
    Ok(members)
}
