//! Field management within custom resources, whose schema is known only at run time.
//!
//! The schema says which members are fields, which lists are sets or keyed, and which maps are atomic. By default maps
//! are granular and lists are atomic, as in upstream's deduced types.

use apimachinery::{
    structural::{ListType, Structural},
    value::{Map, Node},
};

use super::compare::{Changes, Own, leaf, list_changes, map_changes};
use super::field_set::FieldSet;
use super::merge::{merge_elements, merge_maps};
use super::path_element::{PathElement, Scalar};

type Schema<'s> = Option<&'s Structural>;

fn member<'s>(schema: Schema<'s>, name: &str) -> Schema<'s> {
    schema?.member(name)
}

fn element(schema: Schema<'_>) -> Schema<'_> {
    schema?.element()
}

/// Whether a member is a field of the schema, not just an entry of a map.
fn is_field(schema: Schema<'_>, name: &str) -> bool {
    schema.is_some_and(|schema| schema.property(name).is_some())
}

/// Whether ownership sees the value as one.
fn is_one(schema: Schema<'_>, node: &Node) -> bool {
    match node {
        Node::Map(_) => schema.is_some_and(|schema| schema.atomic),
        Node::List(_) => schema.is_none_or(|schema| schema.list_type == ListType::Atomic),
        _ => true,
    }
}

/// The step to an element of a list.
fn step(schema: Schema<'_>, item: &Node, index: usize) -> PathElement {
    let found = schema.and_then(|schema| match (schema.list_type, item) {
        (ListType::Set, item) => Scalar::of(item).map(PathElement::Value),
        (ListType::Map, Node::Map(map)) => keys(schema, map),
        _ => None,
    });
    found.unwrap_or(PathElement::Index(index))
}

fn keys(schema: &Structural, item: &Map) -> Option<PathElement> {
    let scalar = |name: &str| {
        let default = || schema.element()?.property(name)?.default.as_ref();
        Scalar::of(item.get(name).or_else(default)?)
    };
    let keys = schema.list_map_keys.iter().filter_map(|name| Some((name.to_string().into(), scalar(name)?)));
    let mut keys: Vec<_> = keys.collect();
    keys.sort_unstable_by(|a: &(std::borrow::Cow<'_, str>, _), b| a.0.cmp(&b.0));
    if keys.is_empty() { None } else { Some(PathElement::Keys(keys.into())) }
}

/// The paths that a configuration sets: whether the value itself is one, and those below.
pub(super) fn paths(schema: Schema<'_>, node: &Node) -> Result<(bool, FieldSet), String> {
    let mut set = FieldSet::default();
    if is_one(schema, node) {
        return Ok((true, set));
    }
    match node {
        Node::Map(map) => {
            for (name, value) in map.iter() {
                let (own, below) = paths(member(schema, name), value).map_err(|rest| format!(".{name}{rest}"))?;
                set.put(PathElement::key(name), own || !is_field(schema, name), below);
            }
        }
        other => {
            let mut steps = Vec::with_capacity(other.items().len());
            for (index, item) in other.items().iter().enumerate() {
                steps.push((step(schema, item, index), paths(element(schema), item)?.1));
            }
            return Ok((false, FieldSet::of_items(steps)?));
        }
    }
    Ok((set.is_empty(), set))
}

/// Merges a configuration into a value: what it names wins. Null names nothing of what is in a map or list.
pub(super) fn merge(schema: Schema<'_>, live: Node, config: &Node) -> Node {
    if *config == Node::Null && !is_one(schema, &live) {
        return live;
    }
    if is_one(schema, config) {
        return config.clone();
    }
    match (live, config) {
        (Node::Map(live), Node::Map(config)) => {
            Node::Map(merge_maps(live, config, &|name, live, config| merge(member(schema, name), live, config)))
        }
        (Node::List(live), Node::List(config)) => {
            Node::List(merge_elements(live, config, &|index, item| step(schema, item, index), &|live, config| {
                merge(element(schema), live, config)
            }))
        }
        (_, config) => config.clone(),
    }
}

/// Removes paths below a value; false if nothing is left of it.
pub(super) fn remove(schema: Schema<'_>, node: &mut Node, set: &FieldSet) -> bool {
    if set.is_empty() || is_one(schema, node) {
        return true;
    }
    match node {
        Node::Map(map) => {
            let mut gone: Vec<Box<str>> = vec![];
            for (name, value) in map.iter_mut() {
                let stays = match set.at_name(name) {
                    Some((true, _)) => false,
                    Some((false, below)) => remove(member(schema, name), value, below) || !is_field(schema, name),
                    None => true,
                };
                if !stays {
                    gone.push(name.into());
                }
            }
            map.remove_sorted(&gone);
            !map.is_empty()
        }
        Node::List(items) => {
            let mut index = 0;
            items.retain_mut(|item| {
                let step = step(schema, item, index);
                index += 1;
                if let Some(below) = set.below(&step) {
                    remove(element(schema), item, below);
                }
                !set.has(&step)
            });
            !items.is_empty()
        }
        _ => true,
    }
}

/// What became of a value, and of what is below it.
pub(super) fn compare(schema: Schema<'_>, old: Option<&Node>, new: Option<&Node>) -> (Own, Changes) {
    let hollow = |node: Option<&Node>| match node {
        None | Some(Node::Null) => true,
        Some(Node::Map(map)) => map.is_empty(),
        Some(Node::List(items)) => items.is_empty(),
        Some(_) => false,
    };
    let one = [old, new].into_iter().flatten().any(|node| *node != Node::Null && is_one(schema, node));
    if one || hollow(old) && hollow(new) {
        return leaf(old, new);
    }
    let own = match (old, new) {
        (None, _) => Own::Added,
        (_, None) => Own::Removed,
        _ => Own::Kept,
    };
    let lists = [old, new].into_iter().flatten().any(|node| matches!(node, Node::List(_)));
    let maps = [old, new].into_iter().flatten().any(|node| matches!(node, Node::Map(_)));
    if lists && maps {
        return leaf(old, new);
    }
    let changes = if lists {
        list_changes(
            old.map_or(&[], Node::items),
            new.map_or(&[], Node::items),
            &|index, item| step(schema, item, index),
            &|old, new| compare(element(schema), old, new),
        )
    } else {
        map_changes(old.and_then(Node::as_map), new.and_then(Node::as_map), &|name, old, new| {
            compare(member(schema, name), old, new)
        })
    };
    (own, changes)
}

/// Makes every field that has members below it a member.
pub(super) fn add_structs(schema: Schema<'_>, set: &mut FieldSet) {
    for (step, own, below) in set.steps_mut() {
        let inner = match step {
            PathElement::Field(name) => {
                *own |= is_field(schema, name);
                member(schema, name)
            }
            _ => element(schema),
        };
        add_structs(inner, below);
    }
}
