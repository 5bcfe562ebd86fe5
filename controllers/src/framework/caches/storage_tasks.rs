//! Indexes of the nodes' storage tasks by their owners, and of the claims that wait for a shared volume.

use client::cache::Entry;
use client::shared_storage::DRIVER;
use client::storage_tasks::{NAMESPACE, secret_name};
use serde_json::{Map, Value};

use super::resources::{PERSISTENT_VOLUME_CLAIMS, SECRETS};
use super::{Cached, Caches, Digest, mentions};

/// The node whose tasks a Secret holds.
pub(crate) fn node_of(secret: &Entry<Digest>) -> Option<&str> {
    let header = secret.object.header();
    (&*header.namespace == NAMESPACE).then(|| header.name.strip_prefix(&secret_name("")?)).flatten()
}

/// The owners of the tasks in a Secret.
pub(crate) fn owners(secret: &Entry<Digest>) -> Vec<String> {
    let Some(Ok(secret)) = node_of(secret).map(|_| secret.decode::<Value>()) else { return Vec::new() };
    let keys = secret["data"].as_object().into_iter().flat_map(Map::keys);
    let mut owners = Vec::from_iter(keys.filter_map(|key| Some(key.split_once('.')?.0.to_owned())));
    owners.dedup();
    owners
}

/// The handle of the volume that a claim gets or has from the shared provisioner.
pub(crate) fn shared_handle(claim: &Entry<Digest>) -> Option<String> {
    mentions(claim, DRIVER).then(|| format!("pvc-{}", claim.object.header().uid))
}

impl Caches {
    /// The nodes that have a task of this owner.
    pub(crate) fn nodes_with_task(&self, owner: &str) -> Vec<String> {
        self.of(&SECRETS).by_term(owner).iter().filter_map(|secret| node_of(secret).map(str::to_owned)).collect()
    }

    pub(crate) fn claim_of_shared_handle(&self, handle: &str) -> Option<Cached> {
        self.of(&PERSISTENT_VOLUME_CLAIMS).by_term(handle).pop()
    }
}
