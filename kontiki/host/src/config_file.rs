//! Reads the configuration file's values as the text that was typed, so that `name: 01` stays `01`.
//!
//! The parser gives that text only to a reader that asks for text, and a key may also have a list. So the file is read twice: first
//! with the types that YAML guesses, which show its form, and then in that form.

use std::{
    fmt,
    fs::File,
    path::{Path, PathBuf},
};

use apimachinery::codec::yaml;
use serde::de::{Deserialize as _, DeserializeSeed, Deserializer, MapAccess, Visitor};
use serde_json::{Map, Value};

use crate::flags::CONFIG_VARIABLE;

/// The file that is read, if it exists, when no other is named.
pub const PATH: &str = "/etc/kontiki/config.yaml";
/// The size of the largest file that is read.
pub const FILE_MIB_MAX: u64 = 1;

/// The file that the environment names, or else [`PATH`].
pub fn path() -> PathBuf {
    std::env::var_os(CONFIG_VARIABLE).map_or_else(|| PATH.into(), PathBuf::from)
}

/// The directory that a key names. Nothing else in the file is checked: it may be meant for a later version.
pub fn directory(file: &Path, key: &str) -> Option<PathBuf> {
    // A pipe can be read only once.
    let file = Some(file).filter(|file| file.is_file()).and_then(|file| File::open(file).ok())?;
    let text = apimachinery::text::read(file, FILE_MIB_MAX).ok()?;
    let document = yaml::file::read_with(&text, AsTyped(&yaml::file::read(&text).ok()?)).ok()?;
    document.get(key)?.as_str().map(PathBuf::from)
}

/// Reads the value again that was first read as this one. The result has strings in place of numbers and booleans.
pub struct AsTyped<'a>(pub &'a Value);

impl<'de> DeserializeSeed<'de> for AsTyped<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, yaml: D) -> Result<Value, D::Error> {
        match self.0 {
            Value::Object(_) => yaml.deserialize_map(self),
            Value::Array(_) => Vec::<String>::deserialize(yaml).map(Value::from),
            Value::Bool(_) | Value::Number(_) => String::deserialize(yaml).map(Value::from),
            Value::Null | Value::String(_) => Value::deserialize(yaml),
        }
    }
}

impl<'de> Visitor<'de> for AsTyped<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some(key) = entries.next_key::<String>()? {
            let value = entries.next_value_seed(AsTyped(&self.0[&key]))?;
            map.insert(key, value);
        }
        Ok(map.into())
    }
}
