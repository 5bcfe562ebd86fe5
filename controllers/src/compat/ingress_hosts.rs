//! The ConfigMap in which 0.2.0 records which namespace claimed which host.

use ::ingress::translate::ingress::{Claims, RECORD, RECORD_KEY};
use client::Key;
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::json;

use crate::framework::caches::Caches;
use crate::framework::caches::resources::CONFIG_MAPS;
use crate::framework::plan::{Action, Deletion};
use crate::meta::at_revision;

const NAMESPACE: &str = "kube-system";

/// The ConfigMap, which need not exist.
pub(crate) struct TextRecord(Option<ConfigMap>);

fn key() -> Key {
    Key::new(NAMESPACE, RECORD)
}

impl TextRecord {
    pub(crate) fn of(caches: &Caches) -> Self {
        Self(caches.typed(&CONFIG_MAPS, &key()))
    }

    fn text(&self) -> Option<&str> {
        self.0.as_ref().map(|map| map.data.as_ref().and_then(|data| data.get(RECORD_KEY)).map_or("", String::as_str))
    }

    /// The claims, if the ConfigMap exists.
    pub(crate) fn claims(&self) -> Option<Claims> {
        self.text().map(Claims::parse)
    }

    /// The write that stores `claims`, if they differ. It fails if the record has changed since it was read.
    pub(crate) fn update(&self, claims: &Claims) -> Option<Action> {
        let text = claims.to_string();
        if text.is_empty() {
            return self.deletion();
        }
        let data = (self.text() != Some(&text)).then(|| json!({RECORD_KEY: text}))?;
        let Some(stored) = &self.0 else {
            let labels = json!({"app.kubernetes.io/managed-by": "kontiki"});
            let metadata = json!({"namespace": NAMESPACE, "name": RECORD, "labels": labels});
            let body = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
            return Some(Action::Create { resource: CONFIG_MAPS, body });
        };
        let patch = at_revision(json!({"data": data}), stored.metadata.resource_version.as_deref());
        Some(Action::Patch { resource: CONFIG_MAPS, key: key(), subresource: "", patch })
    }

    pub(crate) fn deletion(&self) -> Option<Action> {
        let reason = "its claims have ended, or have become HostClaims";
        Some(Action::Delete(Deletion::new(CONFIG_MAPS, &self.0.as_ref()?.metadata, reason)))
    }
}
