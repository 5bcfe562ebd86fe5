//! Merges the apply configuration of a MutatingAdmissionPolicy into an object. No ownership is recorded.

use apimachinery::{
    object::Object,
    schema::FieldKind,
    structural::{ListType, Structural},
    value::{Node, Struct},
};

use super::merge;

/// The error names at most so many paths.
const PATHS_MAX: usize = 20;

/// Merges `config`, which must have been decoded with its zeros kept. It may set no atomic list, map or struct, because
/// that would drop whatever else the object has there.
pub fn merge_configuration(object: &Object, config: &Struct) -> Result<Object, String> {
    merge::paths(config)
        .map_err(|path| format!("failed to convert patch object to typed object: duplicate entries for key {path}"))?;
    let mut atomics = Vec::new();
    in_struct(config, "", &mut atomics);
    if !atomics.is_empty() {
        atomics.truncate(PATHS_MAX);
        let paths = atomics.join(", ");
        return Err(format!("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {paths}"));
    }
    let mut merged = object.clone();
    merge::merge(&mut merged.body, config);
    merged.body.drop_zeros();
    Ok(merged)
}

fn in_struct(value: &Struct, path: &str, atomics: &mut Vec<String>) {
    for (field, node) in value.iter().filter(|(field, _)| !field.is_rest()) {
        let path = format!("{path}.{}", field.name);
        match field.kind {
            FieldKind::Open(property) => {
                if let Some(schema) = property.schema().property(property.name()) {
                    in_custom(schema, node, &path, atomics);
                }
            }
            _ => in_node(node, field.is_atomic(), &path, atomics),
        }
    }
}

fn in_node(node: &Node, atomic: bool, path: &str, atomics: &mut Vec<String>) {
    if atomic && matches!(node, Node::Struct(_) | Node::List(_) | Node::Map(_)) {
        atomics.push(path.to_owned());
    }
    if let Node::Struct(value) = node {
        in_struct(value, path, atomics);
    }
    for (index, item) in node.items().iter().enumerate() {
        if let Node::Struct(value) = item {
            in_node(item, value.ty().atomic, &format!("{path}[{index}]"), atomics);
        }
    }
}

fn in_custom(schema: &Structural, node: &Node, path: &str, atomics: &mut Vec<String>) {
    match node {
        Node::Map(map) => {
            atomics.extend(schema.atomic.then(|| path.to_owned()));
            for (name, value) in map.iter() {
                if let Some(schema) = schema.property(name) {
                    in_custom(schema, value, &format!("{path}.{name}"), atomics);
                }
            }
        }
        Node::List(items) => {
            atomics.extend((schema.list_type == ListType::Atomic).then(|| path.to_owned()));
            let Some(element) = schema.element() else { return };
            for (index, item) in items.iter().enumerate() {
                in_custom(element, item, &format!("{path}[{index}]"), atomics);
            }
        }
        _ => {}
    }
}
