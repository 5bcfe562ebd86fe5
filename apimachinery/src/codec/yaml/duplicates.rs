//! Finds the duplicate keys of a YAML document with their lines, which its JSON no longer has.

use std::{collections::BTreeSet, fmt};

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_saphyr::Spanned;

use super::Text;

const MESSAGES_MAX: usize = 100;
/// A message shows so much of a key.
const KEY_BYTES: usize = 512;

/// One message for each duplicate key in a value.
#[derive(Default)]
pub(super) struct Duplicates(pub(super) Vec<String>);

impl Duplicates {
    fn add(&mut self, messages: Vec<String>) {
        self.0.extend(messages);
        self.0.truncate(MESSAGES_MAX);
    }
}

impl<'de> Deserialize<'de> for Duplicates {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self::default())
    }
}

impl<'de> Visitor<'de> for Duplicates {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a YAML value")
    }

    fn visit_unit<E: Error>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_none<E: Error>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(self)
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E: Error>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<Self, A::Error> {
        while let Some(Self(inner)) = items.next_element::<Self>()? {
            self.add(inner);
        }
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<Self, A::Error> {
        let mut seen = BTreeSet::new();
        while let Some(Text(key)) = entries.next_key::<Text>()? {
            let entry: Spanned<Self> = entries.next_value()?;
            let line = entry.referenced.line();
            self.add(entry.value.0);
            if let Some(key) = seen.replace(key) {
                let key = String::from_utf8_lossy(&key);
                self.add(vec![format!("line {line}: key {} already set in map", crate::text::clip(&key, KEY_BYTES))]);
            }
        }
        Ok(self)
    }
}
