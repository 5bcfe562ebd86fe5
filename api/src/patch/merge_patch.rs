//! RFC 7386: maps are merged, null removes, everything else replaces.

use serde_json::{Map, Value};

pub(super) fn apply(target: &mut Map<String, Value>, patch: Map<String, Value>) {
    for (key, value) in patch {
        match value {
            Value::Null => drop(target.remove(&key)),
            Value::Object(patch) => {
                let mut members = match target.remove(&key) {
                    Some(Value::Object(members)) => members,
                    _ => Map::new(),
                };
                apply(&mut members, patch);
                target.insert(key, Value::Object(members));
            }
            other => drop(target.insert(key, other)),
        }
    }
}
