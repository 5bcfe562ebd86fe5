//! Hides the values in the versions of a Secret, but not whether they changed.

use std::collections::BTreeMap;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;

/// Replaces each value by a number that counts the different values of its key. `versions` are oldest first.
pub(super) fn hide<'a>(versions: impl Iterator<Item = &'a mut Value>) {
    let mut seen: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    let mut replace = |key: String, value: &mut Value| {
        let (known, old) = (seen.entry(key).or_default(), value.take());
        let number = known.iter().position(|it| *it == old).unwrap_or_else(|| {
            known.push(old);
            known.len() - 1
        });
        *value = format!("(hidden value {})", number + 1).into();
    };
    for secret in versions {
        let mut values = Vec::new();
        for (key, value) in secret.get_mut("data").and_then(Value::as_object_mut).into_iter().flatten() {
            let encoded = value.as_str().unwrap_or_default().to_owned();
            values.extend(STANDARD.decode(&encoded).ok().and_then(|bytes| String::from_utf8(bytes).ok()));
            values.push(encoded);
            replace(format!("data {key}"), value);
        }
        // kubectl and other tools keep a copy of the manifest in an annotation, which may be that of an earlier value.
        let is_copy = |text: &str| text.starts_with('{') || values.iter().any(|it| it.len() >= 4 && text.contains(it));
        let annotations = secret.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
        for (key, value) in annotations.into_iter().flatten().filter(|(_, value)| value.as_str().is_some_and(is_copy)) {
            replace(format!("annotation {key}"), value);
        }
    }
}
