//! A cache of namespace state from the local replica. Every create checks its namespace, so each revision of a
//! namespace is decoded only once.

use std::{collections::HashMap, sync::Arc};

use api::stored::StoredObject;
use parking_lot::Mutex;

use super::Storage;
use crate::error::Result;

/// More namespaces than this are not remembered at once.
const REMEMBERED_MAX: usize = 1024;

/// What was read of each namespace last.
#[derive(Default)]
pub(super) struct Namespaces(Mutex<HashMap<Box<str>, Arc<StoredObject>>>);

/// The namespace or the CRD of a new object, as it was before admission looked at it.
pub(crate) struct Within {
    /// Its storage key.
    pub key: String,
    /// The revision it has.
    pub revision: i64,
}

impl Storage {
    /// What has to hold of a namespace until something is made in it: a master that lags might make something else in one
    /// that is going, or gone.
    pub(crate) async fn within(&self, namespace: &str) -> Result<Option<Within>> {
        let Some(resource) = self.0.resources.get("", "namespaces") else { return Ok(None) };
        let key = resource.key("", namespace);
        let revision = || self.view().get(key.as_bytes()).map(|row| row.mod_revision);
        let mut found = revision();
        if found.is_none() {
            self.barrier().await?;
            found = revision();
        }
        Ok(found.map(|revision| Within { key, revision }))
    }

    /// A namespace, as the local replica has it.
    pub(crate) fn local_namespace(&self, name: &str) -> Option<Arc<StoredObject>> {
        let resource = self.0.resources.get("", "namespaces")?;
        let row = self.view().get(resource.key("", name).as_bytes())?;
        let mut remembered = self.0.namespaces.0.lock();
        if let Some(known) = remembered.get(name).filter(|known| known.revision() == row.mod_revision) {
            return Some(known.clone());
        }
        let namespace = Arc::new(self.decode(&resource, &row).ok()?);
        if remembered.len() >= REMEMBERED_MAX {
            remembered.clear();
        }
        remembered.insert(name.into(), namespace.clone());
        Some(namespace)
    }
}
