//! Indexes of the nodes' storage tasks by their owners, of VolumeBackups by their claims, and of the claims that wait for a shared volume.

use std::collections::{BTreeMap, BTreeSet};

use client::Key;
use client::cache::Entry;
use kontiki_api::shared_storage::DRIVER;
use kontiki_api::volume_backup::VolumeBackup;
use serde::{Deserialize, de::IgnoredAny};

use super::resources::{NODE_STORAGES, PERSISTENT_VOLUME_CLAIMS, VOLUME_BACKUPS};
use super::{Cached, Caches, Digest, mentions};

/// A NodeStorage, with only the keys of its tasks.
#[derive(Deserialize)]
struct Storage {
    spec: TaskKeys,
}

#[derive(Deserialize)]
struct TaskKeys {
    #[serde(default)]
    tasks: BTreeMap<String, IgnoredAny>,
}

/// The owners of the tasks in a NodeStorage.
pub(crate) fn owners(entry: &Entry<Digest>) -> Vec<String> {
    let Ok(storage) = entry.decode::<Storage>() else { return Vec::new() };
    let mut owners =
        Vec::from_iter(storage.spec.tasks.keys().filter_map(|key| Some(key.split_once('.')?.0.to_owned())));
    owners.dedup();
    owners
}

/// The claim of a VolumeBackup, and whether it asks for a new backup.
pub(crate) fn claim_of_backup(entry: &Entry<Digest>) -> Option<(Key, bool)> {
    let backup = entry.decode::<VolumeBackup>().ok()?;
    Some((Key::new(&*entry.object.header().namespace, backup.spec.claim_name.as_str()), backup.id().is_none()))
}

pub(crate) fn backup_terms(entry: &Entry<Digest>) -> Vec<String> {
    let Some((claim, is_request)) = claim_of_backup(entry) else { return Vec::new() };
    [claim.to_string()].into_iter().chain(is_request.then(|| format!("request {claim}"))).collect()
}

/// The handle of the volume that a claim gets or has from the shared provisioner.
pub(crate) fn shared_handle(claim: &Entry<Digest>) -> Option<String> {
    mentions(claim, DRIVER).then(|| format!("pvc-{}", claim.object.header().uid))
}

impl Caches {
    /// The nodes that have a task of this owner.
    pub(crate) fn nodes_with_task(&self, owner: &str) -> BTreeSet<String> {
        self.of(&NODE_STORAGES).by_term(owner).iter().map(|entry| entry.object.header().name.to_string()).collect()
    }

    /// The owners of a node's tasks.
    pub(crate) fn owners_of_tasks(&self, node: &str) -> Vec<String> {
        self.named(&NODE_STORAGES, node).map_or_default(|entry| owners(&entry))
    }

    pub(crate) fn requests_for_backups(&self, claim: &Key) -> Vec<Cached> {
        self.of(&VOLUME_BACKUPS).by_term(&format!("request {claim}"))
    }

    pub(crate) fn claim_of_shared_handle(&self, handle: &str) -> Option<Cached> {
        self.of(&PERSISTENT_VOLUME_CLAIMS).by_term(handle).pop()
    }
}
