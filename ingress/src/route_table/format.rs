//! How a table and its credentials become JSON, and how a proxy reads them back.
//!
//! A document is the array `[14, CONTENT]`. A proxy rejects anything else, and keeps the table that it has.
//!
//! A later release may add guards and fields without a new number. A rule with anything that the proxy does not know responds
//! with 500, and such a listener stays closed; everything else is served. So no route is served without its protection. This
//! assumes that protection is added only to a listener or to the types of this crate below it, never to a released type.

use serde::Deserialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::parts::{self, Document, Kind};
use super::{Configuration, Guard, Listener, Match, Rule};

/// The number of the format.
pub const FORMAT: u32 = 14;

impl Configuration {
    /// One of its two documents.
    pub fn document(&self, kind: Kind) -> Document {
        match kind {
            Kind::Routes => Document::new(&(FORMAT, &self.table)),
            Kind::Certificates => Document::new(&(FORMAT, &self.credentials)),
        }
    }

    /// Whether it can be published.
    pub(crate) fn fits(&self) -> bool {
        parts::fits(&(FORMAT, &self.table)) && parts::fits(&(FORMAT, &self.credentials))
    }
}

/// Reads a document.
pub(crate) fn decode<T: DeserializeOwned>(document: &RawValue) -> serde_json::Result<T> {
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

#[cfg(test)]
mod tests;
