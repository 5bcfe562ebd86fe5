//! The fields of a scenario that have several spellings: durations, percentages, empty sections and label selectors.

use std::{collections::BTreeMap, fmt};

use serde::Serialize;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor, value::MapAccessDeserializer};

/// A duration, written as after a flag.
pub(crate) mod duration {
    pub(crate) use jiff::fmt::serde::unsigned_duration::friendly::compact::required::serialize;

    use super::{Deserialize as _, Deserializer, Error as _};

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(field: D) -> Result<std::time::Duration, D::Error> {
        apimachinery::duration::parse(&String::deserialize(field)?).map_err(D::Error::custom)
    }
}

/// A [`duration`] that may be left empty.
pub(crate) mod optional_duration {
    pub(crate) use jiff::fmt::serde::unsigned_duration::friendly::compact::optional::serialize;

    use super::{Deserialize as _, Deserializer, Error as _};

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(field: D) -> Result<Option<std::time::Duration>, D::Error> {
        let text = Option::<String>::deserialize(field)?;
        text.as_deref().map(apimachinery::duration::parse).transpose().map_err(D::Error::custom)
    }
}

/// A percentage from 0 to 100, written with or without its sign.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, serde::Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Percent(pub(crate) f64);

/// The text is no [`Percent`].
#[derive(Debug, thiserror::Error)]
#[error("write a percentage from 0% to 100%, like 0.5%")]
pub(crate) struct NoPercent;

impl TryFrom<String> for Percent {
    type Error = NoPercent;

    fn try_from(text: String) -> Result<Self, NoPercent> {
        let number = text.trim_end_matches('%').parse().ok();
        number.filter(|number| (0.0..=100.0).contains(number)).map(Self).ok_or(NoPercent)
    }
}

impl From<Percent> for String {
    fn from(percent: Percent) -> Self {
        format!("{}%", percent.0)
    }
}

/// Reads a section that may be left empty, as when all of its lines are commented out.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(field: D) -> Result<T, D::Error> {
    Option::deserialize(field).map(Option::unwrap_or_default)
}

/// Reads a label selector, or a map of labels that must all match.
pub(crate) fn selector<'de, D: Deserializer<'de>>(field: D) -> Result<Option<String>, D::Error> {
    field.deserialize_any(Selector)
}

/// The selector that requires all of these labels.
pub(crate) fn selector_of(labels: &BTreeMap<String, String>) -> String {
    Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}"))).join(",")
}

struct Selector;

impl<'de> Visitor<'de> for Selector {
    type Value = Option<String>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a selector like app=web, or a map like {app: web}")
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Some(text.to_owned()))
    }

    fn visit_map<A: MapAccess<'de>>(self, entries: A) -> Result<Self::Value, A::Error> {
        Ok(Some(selector_of(&BTreeMap::deserialize(MapAccessDeserializer::new(entries))?)))
    }
}
