//! JSON patch (RFC 6902), as lenient as Kubernetes: negative indexes count from the end of a list, and a missing field
//! can be replaced.

use apimachinery::size::Size;
use serde_json::Value;

use super::{Error, JSON_PATCH_OPERATIONS_MAX, document::DEPTH_MAX, over_limit};

/// What `copy` operations may add in total, so that a small patch cannot make a huge object.
const COPIED_BYTES_MAX: usize = 3 * 1024 * 1024;
/// Values that one patch may put somewhere: each is looked at, also when the same ones are moved again and again.
const PLACED_MAX: usize = 4 * 1024 * 1024;
/// Items that one patch may shift by adding to and removing from the middle of lists.
const SHIFTED_MAX: usize = 50_000_000;

pub(super) enum Operation {
    Add { path: String, value: Value },
    Remove { path: String },
    Replace { path: String, value: Value },
    Move { from: String, path: String },
    Copy { from: String, path: String },
    Test { path: String, value: Value },
}

pub(super) fn parse(patch: Value) -> Result<Vec<Operation>, Error> {
    let Value::Array(operations) = patch else {
        return Err(Error::Malformed("a JSON patch must be a list of operations".into()));
    };
    if operations.len() > JSON_PATCH_OPERATIONS_MAX {
        return Err(Error::TooManyOperations(operations.len()));
    }
    operations.into_iter().map(operation).collect()
}

fn operation(mut operation: Value) -> Result<Operation, Error> {
    let mut text = |key: &str| match operation.get_mut(key).map(Value::take) {
        Some(Value::String(text)) => Ok(text),
        _ => Err(Error::Inapplicable(format!("JSON patch operation needs the text {key:?}"))),
    };
    let (op, path) = (text("op")?, text("path")?);
    match op.as_str() {
        "remove" => return Ok(Operation::Remove { path }),
        "move" => return Ok(Operation::Move { from: text("from")?, path }),
        "copy" => return Ok(Operation::Copy { from: text("from")?, path }),
        _ => {}
    }
    let value = operation.get_mut("value").map_or_default(Value::take);
    match op.as_str() {
        "add" => Ok(Operation::Add { path, value }),
        "replace" => Ok(Operation::Replace { path, value }),
        "test" => Ok(Operation::Test { path, value }),
        _ => Err(Error::Inapplicable(format!("Unexpected kind: {op}"))),
    }
}

/// Stops at a test that fails, and returns its path.
pub(super) fn apply(document: &mut Value, operations: Vec<Operation>) -> Result<Option<String>, Error> {
    let (mut copied, mut placed, mut shifted) = (Size::default(), 0, 0);
    // Whatever reads, copies or frees a tree goes down it on the stack.
    let mut checked = |path: &str, value: Value| match fits(&value, path.matches('/').count(), &mut placed) {
        true => Ok(value),
        false => Err(over_limit(&format!("a JSON patch may nest {DEPTH_MAX} deep and place {PLACED_MAX} values"))),
    };
    for operation in operations {
        shifted += operation.shifts(document);
        if shifted > SHIFTED_MAX {
            return Err(over_limit(&format!(
                "a JSON patch may shift {SHIFTED_MAX} list items: replace the list instead"
            )));
        }
        match operation {
            Operation::Add { path, value } => add(document, &path, checked(&path, value)?)?,
            Operation::Remove { path } => drop(remove(document, &path, "remove")?),
            Operation::Replace { path, value } => replace(document, &path, checked(&path, value)?)?,
            Operation::Move { from, path } => {
                let value = remove(document, &from, "move")?;
                add(document, &path, checked(&path, value)?)?;
            }
            Operation::Copy { from, path } => {
                let value = find(document, &from).ok_or_else(|| missing("copy", &from))?;
                count_copy(value, &mut copied)?;
                let value = value.clone();
                add(document, &path, checked(&path, value)?)?;
            }
            Operation::Test { path, value } => {
                // An absent value passes for null.
                if find(document, &path).unwrap_or(&mut Value::Null) != &value {
                    return Ok(Some(path));
                }
            }
        }
    }
    Ok(None)
}

impl Operation {
    /// How many items of lists it moves aside.
    fn shifts(&self, document: &mut Value) -> usize {
        let mut behind = |path: &str| {
            let (parent, last) = path.rsplit_once('/')?;
            let length = find(document, parent)?.as_array()?.len();
            length.checked_sub(position(last, length)?)
        };
        match self {
            Self::Add { path, .. } | Self::Remove { path } | Self::Copy { path, .. } => behind(path).unwrap_or(0),
            Self::Move { from, path } => behind(from).unwrap_or(0) + behind(path).unwrap_or(0),
            Self::Replace { .. } | Self::Test { .. } => 0,
        }
    }
}

/// Adds a value to what was `copied`, and refuses it before it is cloned if that is too much.
fn count_copy(value: &Value, copied: &mut Size) -> Result<(), Error> {
    let text = value.to_string();
    let size = Size::of_json(text.as_bytes());
    copied.values += size.values;
    copied.objects += size.objects;
    copied.text_bytes += text.len();
    if copied.text_bytes > COPIED_BYTES_MAX {
        return Err(over_limit(&format!(
            "Unable to complete the copy, the accumulated size increase of copy is {}, exceeding the limit {COPIED_BYTES_MAX}",
            copied.text_bytes
        )));
    }
    copied.check().map_err(|error| over_limit(&error))
}

/// Whether a value may stand so deep; counts what it holds.
fn fits(value: &Value, depth: usize, placed: &mut usize) -> bool {
    *placed += 1;
    depth <= DEPTH_MAX
        && *placed <= PLACED_MAX
        && match value {
            Value::Object(map) => map.values().all(|inner| fits(inner, depth + 1, placed)),
            Value::Array(items) => items.iter().all(|inner| fits(inner, depth + 1, placed)),
            _ => true,
        }
}

fn missing(operation: &str, path: &str) -> Error {
    let path = if matches!(operation, "add" | "remove") { format!("\"{path}\"") } else { path.to_owned() };
    Error::Inapplicable(format!("{operation} operation does not apply: doc is missing path: {path}: missing value"))
}

/// The value that a pointer (RFC 6901) leads to.
fn find<'v>(document: &'v mut Value, path: &str) -> Option<&'v mut Value> {
    let Some(steps) = path.strip_prefix('/') else { return path.is_empty().then_some(document) };
    steps.split('/').map(unescape).try_fold(document, |value, step| match value {
        Value::Object(map) => map.get_mut(&step),
        Value::Array(items) => {
            let at = position(&step, items.len())?;
            items.get_mut(at)
        }
        _ => None,
    })
}

fn unescape(step: &str) -> String {
    step.replace("~1", "/").replace("~0", "~")
}

/// Where in a list of this length a step leads.
fn position(step: &str, len: usize) -> Option<usize> {
    let number: isize = step.parse().ok()?;
    if number < 0 { len.checked_add_signed(number) } else { usize::try_from(number).ok() }
}

/// The container that a pointer's last step addresses, and that step unescaped.
fn parent<'v>(document: &'v mut Value, path: &str, operation: &str) -> Result<(&'v mut Value, String), Error> {
    let (parent, last) = path.rsplit_once('/').ok_or_else(|| missing(operation, path))?;
    let container = find(document, parent).ok_or_else(|| missing(operation, path))?;
    Ok((container, unescape(last)))
}

fn replace(document: &mut Value, path: &str, value: Value) -> Result<(), Error> {
    if let Some(there) = find(document, path) {
        *there = value;
        return Ok(());
    }
    match parent(document, path, "replace")? {
        (Value::Object(map), key) => drop(map.insert(key, value)),
        _ => return Err(missing("replace", path)),
    }
    Ok(())
}

fn add(document: &mut Value, path: &str, value: Value) -> Result<(), Error> {
    if path.is_empty() {
        *document = value;
        return Ok(());
    }
    let (container, key) = parent(document, path, "add")?;
    match container {
        Value::Object(map) => drop(map.insert(key, value)),
        Value::Array(items) if key == "-" => items.push(value),
        Value::Array(items) => {
            // There is one place more than elements.
            let index = position(&key, items.len() + 1).filter(|index| *index <= items.len());
            items.insert(index.ok_or_else(|| missing("add", path))?, value);
        }
        _ => return Err(missing("add", path)),
    }
    Ok(())
}

fn remove(document: &mut Value, path: &str, operation: &str) -> Result<Value, Error> {
    let (container, key) = parent(document, path, operation)?;
    match container {
        Value::Object(map) => map.remove(&key).ok_or_else(|| missing(operation, path)),
        Value::Array(items) => {
            let index = position(&key, items.len()).filter(|index| *index < items.len());
            Ok(items.remove(index.ok_or_else(|| missing(operation, path))?))
        }
        _ => Err(missing(operation, path)),
    }
}
