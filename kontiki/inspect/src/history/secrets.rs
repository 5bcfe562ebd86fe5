//! Hides the values in the versions of a Secret, but not whether they changed; or shows them as text.

use std::collections::BTreeMap;

use apimachinery::view::{Place, View as _, core::v1::Secret};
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
    for mut secret in versions.map(Secret::edit) {
        let mut values = Vec::new();
        for (key, value) in entries(&mut secret.data()) {
            let encoded = value.as_str().unwrap_or_default().to_owned();
            values.extend(decode(&encoded));
            values.push(encoded);
            replace(format!("data {key}"), value);
        }
        // kubectl and other tools keep a copy of the manifest in an annotation, which may be that of an earlier value.
        let is_copy = |text: &str| text.starts_with('{') || values.iter().any(|it| it.len() >= 4 && text.contains(it));
        for (key, value) in entries(&mut secret.metadata().annotations()) {
            if value.as_str().is_some_and(is_copy) {
                replace(format!("annotation {key}"), value);
            }
        }
    }
}

/// Moves the values that are text from `data` to `stringData`, where a manifest has them without base64.
pub(super) fn reveal(version: &mut Value) {
    let mut secret = Secret::edit(version);
    let data: Vec<(String, Value)> =
        entries(&mut secret.data()).map(|(key, value)| (key.clone(), value.take())).collect();
    secret.data().unset();

    for (key, encoded) in data {
        match encoded.as_str().and_then(decode) {
            Some(text) => secret.string_data().member(&key).set_json(text),
            None => secret.data().member(&key).set_json(encoded),
        }
    }
}

/// `None` if the bytes are not UTF-8.
fn decode(encoded: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(encoded).ok()?).ok()
}

/// An absent map stays absent.
fn entries<'a>(map: &'a mut Place<'_>) -> impl Iterator<Item = (&'a String, &'a mut Value)> {
    let found = if map.current().is_set() { map.make_json().as_object_mut() } else { None };
    found.into_iter().flatten()
}
