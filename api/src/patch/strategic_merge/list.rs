//! Merging and ordering of lists.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use super::{DIRECTIVE, Error, Fields, Shape, Visits, merge_map};

/// Where in a list the first element with each key is.
pub(super) type Positions = HashMap<Value, usize>;

/// Merges `patch` into `original`; an empty merge key means a list of scalars.
///
/// A list that the object does not have yet is taken as it is, also with equal keys.
pub(super) fn merge(
    shape: Shape,
    original: Option<Vec<Value>>,
    patch: Vec<Value>,
    merge_key: &str,
    visits: &mut Visits,
) -> Result<Vec<Value>, Error> {
    let is_new = original.is_none();
    let mut original = original.unwrap_or_default();
    let server = positions(&original, merge_key, visits)?;
    if merge_key.is_empty() {
        if is_new {
            return Ok(patch);
        }
        let order = positions(&patch, merge_key, visits)?;
        original.extend(patch);
        let mut merged = arrange(original, &order, &server, merge_key);
        merged.dedup();
        return Ok(merged);
    }
    let (mut kept, plain, replace) = directives(original, patch, merge_key)?;
    if replace || is_new {
        // Elements with equal keys stay apart: this is how a kubelet reports two addresses of the type InternalIP.
        let whole = |element| merge_map(shape, Fields::new(), element, visits).map(Value::Object);
        return plain.into_iter().map(whole).collect();
    }
    let (mut present, mut order) = (positions(&kept, merge_key, visits)?, Positions::new());
    for (index, element) in plain.into_iter().enumerate() {
        let key = element.get(merge_key).cloned().ok_or_else(|| no_merge_key(&element, merge_key))?;
        order.entry(key.clone()).or_insert(index);
        let at = *present.entry(key).or_insert(kept.len());
        match kept.get_mut(at).and_then(Value::as_object_mut) {
            Some(item) => *item = merge_map(shape, std::mem::take(item), element, visits)?,
            // Into an empty map, so that directives inside a new element take effect and vanish.
            None => kept.push(Value::Object(merge_map(shape, Fields::new(), element, visits)?)),
        }
    }
    Ok(arrange(kept, &order, &server, merge_key))
}

fn no_merge_key(element: &Fields, merge_key: &str) -> Error {
    let element = Value::Object(element.clone());
    Error::Malformed(format!("map: {element} does not contain declared merge key: {merge_key}"))
}

/// Carries out `$patch` elements: what is left of the original, the plain elements, and whether they replace it.
fn directives(
    mut original: Vec<Value>,
    patch: Vec<Value>,
    merge_key: &str,
) -> Result<(Vec<Value>, Vec<Fields>, bool), Error> {
    let (mut plain, mut replace, mut deleted) = (vec![], false, HashSet::new());
    for element in patch {
        let Value::Object(element) = element else {
            return Err(Error::Malformed(format!("cannot merge {element} into a list of maps")));
        };
        match element.get(DIRECTIVE).map(|directive| directive.as_str()) {
            None => plain.push(element),
            Some(Some("delete")) => {
                let key = element.get(merge_key).ok_or_else(|| no_merge_key(&element, merge_key))?;
                deleted.insert(key.clone());
            }
            // The element may be the bare directive, or carry the directive beside its fields.
            Some(Some("replace")) => replace = true,
            Some(Some("merge")) => {
                return Err(Error::Malformed("merging lists cannot yet be specified in the patch".into()));
            }
            Some(_) => {
                return Err(Error::Malformed(format!("unknown patch type found: {} in list", element[DIRECTIVE])));
            }
        }
    }
    original.retain(|item| item.get(merge_key).is_none_or(|key| !deleted.contains(key)));
    Ok((original, plain, replace))
}

/// What tells an element from the others.
fn key<'v>(item: &'v Value, merge_key: &str) -> Option<&'v Value> {
    if merge_key.is_empty() { Some(item) } else { item.get(merge_key) }
}

pub(super) fn positions(items: &[Value], merge_key: &str, visits: &mut Visits) -> Result<Positions, Error> {
    let mut positions = Positions::with_capacity(items.len());
    for (at, key) in items.iter().enumerate().rev().filter_map(|(at, item)| Some((at, key(item, merge_key)?))) {
        let bytes = key.as_str().map_or_else(|| key.to_string().len() * 16, str::len);
        visits.add(bytes / 128)?;
        positions.insert(key.clone(), at);
    }
    visits.add(items.len()).map(|()| positions)
}

/// Orders elements: those named by `order` in its order, and each other one in front of the named ones that it stood
/// in front of on the server. Elements with equal keys end up next to each other.
pub(super) fn arrange(items: Vec<Value>, order: &Positions, server: &Positions, merge_key: &str) -> Vec<Value> {
    let position = |list: &Positions, item: &Value| list.get(key(item, merge_key)?).copied();
    let (mut named, others): (Vec<Value>, Vec<Value>) =
        items.into_iter().partition(|item| position(order, item).is_some());
    named.sort_by_cached_key(|item| position(order, item));
    let mut arranged = Vec::with_capacity(named.len() + others.len());
    let on_server = |item: Value| (position(server, &item), item);
    let mut others = Vec::from_iter(others.into_iter().map(on_server));
    others.sort_by_key(|(at, _)| *at);
    let mut named = named.into_iter().map(on_server).peekable();
    let mut others = others.into_iter().peekable();
    while let (Some(next_named), Some(next_other)) = (named.peek(), others.peek()) {
        let first = match (next_other.0, next_named.0) {
            (Some(other), Some(named)) if other < named => others.next(),
            _ => named.next(),
        };
        arranged.extend(first.map(|(_, item)| item));
    }
    arranged.extend(named.chain(others).map(|(_, item)| item));
    arranged
}
