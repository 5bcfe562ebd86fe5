//! A cache of namespace state from the local replica. Every create checks its namespace, so each revision of a
//! namespace is decoded only once.

use std::sync::Arc;

use apimachinery::stored::StoredObject;
use parking_lot::Mutex;

use super::Storage;
use crate::{error::Result, registry::swept_map::SweptMap};

/// With so many namespaces in use, the cache starts again empty.
const REMEMBERED_MAX: usize = 1024;

/// What was read of each namespace last.
#[derive(Default)]
pub(super) struct Namespaces(Mutex<SweptMap<Box<str>, Arc<StoredObject>, REMEMBERED_MAX>>);

/// The revision that the namespace or the CRD of a new object had before admission, and must still have at the commit.
pub(crate) struct ParentPrecondition {
    /// Its storage key.
    pub key: String,
    /// The revision it has.
    pub revision: i64,
}

impl Storage {
    /// What has to hold of a namespace until something is made in it: a master that lags might make something else in one
    /// that is going, or gone.
    pub(crate) async fn namespace_precondition(&self, namespace: &str) -> Result<Option<ParentPrecondition>> {
        let Some(resource) = self.0.resources.get("", "namespaces") else { return Ok(None) };
        let key = resource.key("", namespace);
        let revision = || self.view().get(key.as_bytes()).map(|row| row.mod_revision);
        let mut found = revision();
        if found.is_none() {
            self.barrier().await?;
            found = revision();
        }
        Ok(found.map(|revision| ParentPrecondition { key, revision }))
    }

    /// The revision that last deleted a namespace of this name, if that is later than `revision`. Where the store has
    /// compacted its history, it is the last revision that may have done so.
    pub(crate) fn namespace_deleted_after(&self, name: &str, revision: i64) -> Option<i64> {
        if name.is_empty() {
            return None;
        }
        let key = self.0.resources.get("", "namespaces")?.key("", name);
        let view = self.view();
        let last_absent = view.get(key.as_bytes()).map_or(view.revision(), |row| row.create_revision - 1);
        if last_absent <= revision {
            return None;
        }

        // Watches are served from memory for a few seconds after a compaction, so a missing tombstone proves nothing.
        let tombstone = view.versions(key.as_bytes(), last_absent).next();
        let deleted = tombstone.map_or(view.compacted().min(last_absent), |row| row.mod_revision);
        (deleted > revision).then_some(deleted)
    }

    /// A namespace, as the local replica has it.
    pub(crate) fn local_namespace(&self, name: &str) -> Result<Option<Arc<StoredObject>>> {
        let Some(resource) = self.0.resources.get("", "namespaces") else { return Ok(None) };
        let row_of = |name: &str| self.view().get(resource.key("", name).as_bytes());
        let Some(row) = row_of(name) else { return Ok(None) };
        let mut remembered = self.0.namespaces.0.lock();
        if let Some(known) = remembered.get(name).filter(|known| known.revision() == row.mod_revision) {
            return Ok(Some(known.clone()));
        }
        let namespace = Arc::new(self.decode(&resource, &row)?);
        remembered.insert(name.into(), namespace.clone(), |name, _| row_of(name).is_some());
        Ok(Some(namespace))
    }
}
