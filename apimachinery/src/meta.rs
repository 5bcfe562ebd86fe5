//! Kind-independent validation of `metadata`: labels, annotations, and the formatting of values in field errors.

use crate::names;
use crate::validation::{Errors, Path, Value, quoted};
use crate::value::{Map, Node};

/// The bytes all annotations of an object may have together.
const ANNOTATIONS_MAX: usize = 256 * 1024;

/// Keys and values of labels.
pub fn check_labels(labels: Option<&Map>, path: &Path<'_>, errors: &mut Errors) {
    for (key, value) in labels.into_iter().flat_map(Map::iter) {
        errors.check(path, key, names::qualified_name);
        let value = value.as_str().unwrap_or("");
        errors.check(path, value, names::label_value);
    }
}

/// Keys and the total size of annotations.
pub fn check_annotations(annotations: Option<&Map>, path: &Path<'_>, errors: &mut Errors) {
    for (key, _) in annotations.into_iter().flat_map(Map::iter) {
        errors.invalid_each(path, key, names::qualified_name(&key.to_ascii_lowercase()));
    }
    if !annotations_fit(annotations) {
        errors.too_long(path, ANNOTATIONS_MAX);
    }
}

/// Whether an object may have so much in its annotations.
pub fn annotations_fit(annotations: Option<&Map>) -> bool {
    let sizes = annotations.into_iter().flat_map(Map::iter);
    sizes.map(|(key, value)| key.len() + value.as_str().unwrap_or("").len()).sum::<usize>() <= ANNOTATIONS_MAX
}

/// A node as it is shown in a field error: text in quotes, anything else as JSON.
pub fn shown(node: Option<&Node>) -> Value {
    match node {
        Some(Node::Str(text)) => Value::Str(text.to_string()),
        Some(node) => Value::text(json(node)),
        None => Value::text("null"),
    }
}

/// A value as JSON, with strings quoted as field errors quote them.
pub fn json(node: &Node) -> String {
    let list = |items: Vec<String>| items.join(",");
    match node {
        Node::Null => "null".to_owned(),
        Node::Bool(value) => value.to_string(),
        Node::Int(value) => value.to_string(),
        Node::Float(value) => value.to_string(),
        Node::Str(text) => quoted(text),
        Node::Raw(text) => text.to_string(),
        Node::Struct(value) => String::from_utf8_lossy(&crate::codec::json::encode_struct(value)).into_owned(),
        Node::List(items) => format!("[{}]", list(items.iter().map(json).collect())),
        Node::Map(map) => {
            format!("{{{}}}", list(map.iter().map(|(key, value)| format!("{}:{}", quoted(key), json(value))).collect()))
        }
    }
}
