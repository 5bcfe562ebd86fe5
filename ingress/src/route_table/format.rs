//! How a table and its credentials become JSON, and how a proxy reads them back.
//!
//! A document is the array `[14, CONTENT]`. Proxies of 0.2.0 and earlier expect an object, so they reject it and keep what they
//! have. A proxy of this release reads their form too, and rejects any other number.
//!
//! A later release may add guards and fields without a new number. A rule with anything that the proxy does not know responds
//! with 500, and such a listener stays closed; everything else is served. So no route is served without its protection. This
//! assumes that protection is added only to a listener or to the types of this crate below it, never to a released type.

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::parts::{self, Document, Kind};
use super::{Configuration, Guard, Listener, Match, Rule};

const FORMAT: u32 = 14;

/// A form in which a [`Configuration`] is published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// The form that all releases read.
    Legacy,
    /// The form that releases from 0.3.0 on read.
    Typed,
}

/// The content of a document. The module `compat` implements this.
pub(crate) trait Content: Serialize + DeserializeOwned {
    /// The same in [`Format::Legacy`].
    type Legacy: Serialize + DeserializeOwned;

    fn to_legacy(&self) -> Self::Legacy;
    fn from_legacy(legacy: Self::Legacy) -> Self;
}

impl Format {
    /// The number of [`Format::Typed`].
    pub const NUMBER: u32 = FORMAT;

    fn encode(self, content: &impl Content) -> Document {
        match self {
            Self::Legacy => Document::new(&content.to_legacy()),
            Self::Typed => Document::new(&(FORMAT, content)),
        }
    }
}

impl Configuration {
    /// One of its two documents.
    pub fn document(&self, kind: Kind, format: Format) -> Document {
        match kind {
            Kind::Routes => format.encode(&self.table),
            Kind::Certificates => format.encode(&self.credentials),
        }
    }

    /// Whether it can be published, whichever format its proxy needs.
    pub(crate) fn fits(&self) -> bool {
        fn fits(content: &impl Content) -> bool {
            parts::fits(&(FORMAT, content)) && parts::fits(&content.to_legacy())
        }
        fits(&self.table) && fits(&self.credentials)
    }
}

/// Reads a document of either format.
pub(crate) fn decode<T: Content>(document: &RawValue) -> serde_json::Result<T> {
    if !document.get().starts_with('[') {
        return serde_json::from_str(document.get()).map(T::from_legacy);
    }
    let (format, content): (u32, &RawValue) = serde_json::from_str(document.get())?;
    if format != FORMAT {
        return Err(serde_json::Error::custom(format!("this release does not know format {format}")));
    }
    serde_json::from_str(content.get()).or_else(|_| {
        let mut content = serde_json::from_str(content.get())?;
        close_unknown(&mut content);
        serde_json::from_value(content)
    })
}

/// Makes each rule that cannot be read refuse its requests, and removes each listener that still cannot be read.
fn close_unknown(table: &mut Value) {
    fn items<'a>(object: &'a mut Value, field: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
        object.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten()
    }
    let Some(listeners) = table.get_mut("listeners").and_then(Value::as_array_mut) else { return };
    listeners.retain_mut(|listener| {
        for rule in items(listener, "hosts").flat_map(|host| items(host, "rules")) {
            if Rule::deserialize(&*rule).is_err() {
                let source = rule["source"].as_str().unwrap_or_default().to_owned();
                let matches = Match::deserialize(&rule["matches"]).unwrap_or_default();
                *rule = json!(Rule { source, matches, guards: vec![Guard::Unknown], ..Rule::default() });
            }
        }
        let warn = |error: &_| tracing::warn!(port = %listener["port"], %error, "a port's settings are unknown");
        Listener::deserialize(&*listener).inspect_err(warn).is_ok()
    });
}
