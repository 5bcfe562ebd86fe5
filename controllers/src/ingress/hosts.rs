//! The ConfigMap that records which namespace claimed which host, so that the next leader decides as this one did.

use ::ingress::feed::parts::{self, Data, Kind};
use ::ingress::table::Table;
use ::ingress::translate::ingress::{Claims, Ingress, RECORD, RECORD_KEY};
use client::Key;
use serde_json::{Value, json};

use super::manifests::MANAGED_BY_LABEL;
use super::proxy::{Proxy, deletion};
use crate::framework::caches::Cached;
use crate::framework::caches::resources::CONFIG_MAPS;
use crate::framework::plan::{Act, Action};
use crate::meta::at_revision;

/// The record as it is stored.
pub(super) struct Record {
    key: Key,
    stored: Option<(Cached, Value)>,
}

impl Record {
    pub(super) fn of(proxy: &Proxy<'_>) -> Self {
        let key = Key::new(proxy.key.namespace.clone(), RECORD);
        let stored = proxy.caches.get(&CONFIG_MAPS, &key).map(|entry| {
            let whole = entry.decode().unwrap_or_default();
            (entry, whole)
        });
        Self { key, stored }
    }

    fn text(&self) -> Option<&str> {
        self.stored.as_ref().map(|(_, whole)| whole["data"][RECORD_KEY].as_str().unwrap_or_default())
    }

    /// Without a record, as after an upgrade, each host belongs to the namespaces that the proxy serves it for.
    pub(super) fn claims(&self, proxy: &Proxy<'_>, ingresses: &[Ingress]) -> Claims {
        if let Some(text) = self.text() {
            return Claims::parse(text);
        }
        let part = |index: usize| Some(proxy.secret(Kind::Routes, index)?.data.unwrap_or_default());
        let Some(first) = part(0) else { return Claims::default() };
        let all: Vec<Data> = (0..parts::count(&first).unwrap_or(1)).filter_map(part).collect();
        parts::join::<Table>(&all).map_or_else(|_| Claims::of_all(ingresses), |table| Claims::of_table(&table))
    }

    /// The write that stores `claims`, if they differ. It fails if the record has changed since it was read.
    pub(super) fn update(&self, claims: &Claims) -> Option<Act> {
        let text = claims.to_string();
        let action = match &self.stored {
            Some((entry, _)) if text.is_empty() => return Some(deletion(&CONFIG_MAPS, entry)),
            _ if self.text().unwrap_or_default() == text => return None,
            Some((_, whole)) => {
                let revision = whole["metadata"]["resourceVersion"].as_str();
                let patch = at_revision(json!({"data": {RECORD_KEY: text}}), revision);
                Action::Patch { resource: CONFIG_MAPS, key: self.key.clone(), subresource: "", patch }
            }
            None => {
                let labels = json!({MANAGED_BY_LABEL: "kontiki"});
                let metadata = json!({"namespace": &*self.key.namespace, "name": RECORD, "labels": labels});
                let data = json!({RECORD_KEY: text});
                let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
                Action::Create { resource: CONFIG_MAPS, body }
            }
        };
        Some(action.into())
    }
}
