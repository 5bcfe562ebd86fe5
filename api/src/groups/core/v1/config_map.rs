//! `ConfigMap`: configuration data by key.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{View as _, core::v1::ConfigMap},
};

use crate::strategy::Kind;
use crate::table::{Cell, age_column, column, name_column};

/// The bytes all keys and values may have together.
const SIZE_MAX: usize = 1024 * 1024;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "configmaps",
    short_names: &["cm"],
    columns: &[name_column(), column("Data", "The number of keys."), age_column()],
    cells,
    check,
    check_update: check_frozen,
    ..Kind::BASE.for_type(&types::CORE_V1_CONFIG_MAP)
};

fn maps(object: &Object) -> impl Iterator<Item = (&'static str, &str, &str)> {
    let config = ConfigMap::of(object);
    let maps = [("data", config.data()), ("binaryData", config.binary_data())];
    maps.into_iter().flat_map(|(field, map)| map.iter().map(move |(key, value)| (field, key, value)))
}

fn cells(object: &Object) -> Vec<Cell> {
    vec![maps(object).count().into()]
}

fn check(object: &Object, errors: &mut Errors) {
    let root = Path::Root;
    let mut size = 0;
    let binary = ConfigMap::of(object).binary_data();
    for (field, key, text) in maps(object) {
        let path = root.field(field);
        let path = path.key(key);
        errors.check(&path, key, names::config_map_key);
        if field == "data" && binary.contains_key(key) {
            errors.invalid(&path, key, "duplicate of key present in binaryData");
        }
        size += key.len() + if field == "data" { text.len() } else { decoded_len(text) };
    }
    errors.check_length(&root, size, SIZE_MAX);
}

/// The bytes that base64 text stands for.
pub(crate) fn decoded_len(base64: &str) -> usize {
    base64.len() / 4 * 3 - base64.bytes().rev().take_while(|byte| *byte == b'=').count().min(base64.len() / 4 * 3)
}

/// An immutable object keeps its data, and stays immutable.
pub(crate) fn check_frozen(new: &Object, old: &Object, errors: &mut Errors) {
    // A Secret has the same fields, except for `binaryData`.
    let [new, old] = [new, old].map(ConfigMap::like);
    if old.immutable() != Some(true) {
        return;
    }
    let root = Path::Root;
    if new.immutable() != Some(true) {
        errors.forbidden(&root.field("immutable"), "field is immutable when `immutable` is set");
    }
    for (field, now, before) in [("data", new.data(), old.data()), ("binaryData", new.binary_data(), old.binary_data())]
    {
        if now != before {
            errors.forbidden(&root.field(field), "field is immutable when `immutable` is set");
        }
    }
}
