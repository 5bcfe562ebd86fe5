//! Draws fields and their values from a schema.

use std::{collections::BTreeMap, sync::LazyLock};

use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{SAMPLES, pick};
use crate::{
    case::Edit,
    catalog::{Catalog, items, text},
    world,
};

/// Below this depth, an object gets only the fields that it requires.
const DEPTH_MAX: usize = 4;

/// The content of `words.yaml`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Words {
    strings: Vec<String>,
    integers: Vec<i64>,
    quantities: Vec<String>,
    resources: Vec<String>,
    annotations: BTreeMap<String, Vec<String>>,
    labels: BTreeMap<String, Vec<String>>,
    fields: BTreeMap<String, Vec<Value>>,
}

/// A field is also given the values that fields of its name have in the samples and in the world.
static WORDS: LazyLock<Words> = LazyLock::new(|| {
    let mut words: Words = serde_saphyr::from_str(include_str!("../../data/words.yaml")).expect("words.yaml is valid");
    for object in SAMPLES.iter().chain(world::OBJECTS.iter()) {
        harvest(object, &mut words.fields);
    }
    words
});

fn harvest(value: &Value, found: &mut BTreeMap<String, Vec<Value>>) {
    for item in items(value) {
        harvest(item, found);
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        let values = found.entry(name.clone()).or_default();
        let is_generic = matches!(name.as_str(), "metadata" | "spec" | "status") && field.is_object();
        if !is_generic && !values.contains(field) {
            values.push(field.clone());
        }
        harvest(field, found);
    }
}

pub(super) struct Values<'a> {
    pub(super) random: &'a mut StdRng,
    pub(super) catalog: &'a Catalog,
}

impl Values<'_> {
    /// Draws a change of one field of the object, at or below the path `within`.
    pub(super) fn edit(&mut self, schema: &Value, object: &Value, within: &[&str]) -> Edit {
        let catalog = self.catalog;
        let mut path: Vec<String> = Vec::new();
        let mut schema = schema;
        let mut current = object;
        // The name of the nearest field, which for an item or an entry is that of its list or map.
        let mut field = String::new();

        loop {
            let (resolved, _) = catalog.resolve(schema);
            let Some(name) = within
                .get(path.len())
                .map(|name| (*name).to_owned())
                .or_else(|| self.descend(resolved, current, &field))
            else {
                break;
            };

            if let Some(property) = resolved["properties"].get(&name) {
                schema = property;
                field.clone_from(&name);
            } else if let Some(value) = self.entry_value(&field, &name) {
                path.push(name);
                return Edit { path, value: if self.random.random_bool(0.1) { Value::Null } else { value } };
            } else {
                schema = resolved.get("items").unwrap_or(&resolved["additionalProperties"]);
            }
            current = name.parse::<usize>().ok().and_then(|index| current.get(index)).unwrap_or(&current[&name]);
            path.push(name);
        }

        let is_removed = !current.is_null() && self.random.random_bool(0.15);
        Edit { path, value: if is_removed { Value::Null } else { self.value(schema, &field, 0) } }
    }

    /// Chooses a field, item or entry of the value, or none if the value is to be replaced whole.
    fn descend(&mut self, schema: &Value, current: &Value, field: &str) -> Option<String> {
        let is_root = field.is_empty();
        let needs_siblings = current.is_null() && !items(&schema["required"]).is_empty();
        if !is_root && (needs_siblings || self.random.random_bool(0.08)) {
            return None;
        }

        let present = Vec::from_iter(current.as_object().into_iter().flat_map(Map::keys));
        if let Some(properties) = schema["properties"].as_object() {
            let is_wanted = |name: &&String| !is_root || !matches!(name.as_str(), "apiVersion" | "kind");
            let all = Vec::from_iter(properties.keys().filter(is_wanted));
            let nested = Vec::from_iter(
                all.iter().copied().filter(|name| current[name].is_object() || current[name].is_array()),
            );
            let present = Vec::from_iter(all.iter().copied().filter(|name| present.contains(name)));

            // An object's fields are mostly scalars, but most of all fields are in its few nested ones.
            let candidates = *pick(self.random, &[&all, &all, &present, &nested]);
            return candidates.choose(self.random).or(all.choose(self.random)).map(|name| (*name).clone());
        }
        if schema["items"].is_object() {
            let count = items(current).len();
            let may_append = count == 0 || self.random.random_bool(0.3);
            let index = self.random.random_range(0..count + usize::from(may_append));
            return (count > 0).then(|| index.to_string());
        }
        if schema["additionalProperties"].is_object() {
            let existing = present.choose(self.random).filter(|_| self.random.random_bool(0.3));
            return Some(existing.map_or_else(|| self.key(schema, field), |key| (*key).clone()));
        }
        None
    }

    /// Draws a key for a map.
    fn key(&mut self, schema: &Value, field: &str) -> String {
        if self.random.random_bool(0.08) {
            return pick(self.random, &WORDS.strings).clone();
        }
        if self.catalog.resolve(&schema["additionalProperties"]).1 == "Quantity" {
            return pick(self.random, &WORDS.resources).clone();
        }
        let known = if field == "annotations" { &WORDS.annotations } else { &WORDS.labels };
        let seen = WORDS.fields.get(field).into_iter().flatten().filter_map(Value::as_object).flat_map(Map::keys);
        (*pick(self.random, &Vec::from_iter(known.keys().chain(seen)))).clone()
    }

    /// Draws a value that suits a well-known annotation or label.
    fn entry_value(&mut self, field: &str, key: &str) -> Option<Value> {
        let known = if field == "annotations" { &WORDS.annotations } else { &WORDS.labels };
        let values = known.get(key)?;
        let values = if self.random.random_bool(0.8) { values } else { &WORDS.strings };
        Some(pick(self.random, values).as_str().into())
    }

    /// Draws a value that is usually valid. `field` is the name of the field that gets it.
    pub(super) fn value(&mut self, schema: &Value, field: &str, depth: usize) -> Value {
        let (schema, type_name) = self.catalog.resolve(schema);
        if let Some(value) = self.familiar_value(schema, field).filter(|_| !matches!(type_name, "Time" | "MicroTime")) {
            return value;
        }

        match (type_name, text(&schema["type"])) {
            ("Quantity", _) => pick(self.random, &WORDS.quantities).as_str().into(),
            ("IntOrString", _) => pick(
                self.random,
                &[json!(0), json!(1), json!(80), json!(-1), json!("http"), json!("50%"), json!("200%")],
            )
            .clone(),
            ("Time", _) => json!(pick(self.random, &["2001-01-01T00:00:00Z", "2002-02-02T02:02:02+02:00"])),
            ("MicroTime", _) => {
                json!(pick(self.random, &["2001-01-01T00:00:00.000001Z", "2002-02-02T02:02:02.000000Z"]))
            }
            (_, "boolean") => self.random.random_bool(0.6).into(),
            (_, "integer" | "number") => (*pick(self.random, &WORDS.integers)).into(),
            (_, "string") if schema["format"] == "byte" => {
                json!(pick(self.random, &["", "AAAA", "e30=", "not base64"]))
            }
            (_, "string") => self.string(field).into(),
            (_, "array") => {
                let count = *pick(self.random, &[0, 1, 1, 1, 1, 1, 2, 2]);
                (0..count).map(|_| self.value(&schema["items"], field, depth)).collect()
            }
            _ => self.object(schema, field, depth),
        }
    }

    /// Draws one of the schema's own values, or one that a field of this name is known to have.
    fn familiar_value(&mut self, schema: &Value, field: &str) -> Option<Value> {
        if let Some(value) = items(&schema["enum"]).choose(self.random) {
            return self.random.random_bool(0.9).then(|| value.clone());
        }

        let fits = |value: &&Value| match text(&schema["type"]) {
            "string" => value.is_string(),
            "integer" => value.is_i64(),
            "array" => {
                value.is_array()
                    && items(value).iter().all(|item| item.is_object() != schema["items"]["type"].is_string())
            }
            "object" => value
                .as_object()
                .is_some_and(|fields| fields.keys().all(|name| schema["properties"].get(name).is_some())),
            _ => false,
        };
        let known = WORDS.fields.get(field)?.iter().flat_map(|value| [value].into_iter().chain(items(value)));
        let chance = if schema["type"] == "string" { 0.75 } else { 0.35 };
        Vec::from_iter(known.filter(fits))
            .choose(self.random)
            .map(|value| (*value).clone())
            .filter(|_| self.random.random_bool(chance))
    }

    fn string(&mut self, field: &str) -> String {
        if field.ends_with("Name") && self.random.random_bool(0.6) {
            return text(&pick(self.random, &world::OBJECTS)["metadata"]["name"]).to_owned();
        }
        match self.random.random_range(0..40) {
            0 => "a".repeat(*pick(self.random, &[64, 254, 1025])),
            1..12 => "a".to_owned(),
            _ => pick(self.random, &WORDS.strings).clone(),
        }
    }

    fn object(&mut self, schema: &Value, field: &str, depth: usize) -> Value {
        let mut object = Map::new();
        if schema["additionalProperties"].is_object() {
            let key = self.key(schema, field);
            let value = self.entry_value(field, &key);
            let value = value.unwrap_or_else(|| self.value(&schema["additionalProperties"], &key, depth + 1));
            object.insert(key, value);
        }

        let Some(properties) = schema["properties"].as_object() else { return object.into() };
        let mut names = Vec::from_iter(items(&schema["required"]).iter().map(text));
        if depth < DEPTH_MAX {
            let count = self.random.random_range(usize::from(names.is_empty())..3);
            names.extend(Vec::from_iter(properties.keys()).sample(self.random, count).map(|name| name.as_str()));
        }
        for name in names {
            object.insert(name.to_owned(), self.value(&schema["properties"][name], name, depth + 1));
        }
        object.into()
    }
}
