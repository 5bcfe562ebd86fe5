//! Deletes an object that no master lists any more, if the directory created it and no data depends on it.

use std::collections::BTreeMap;

use apimachinery::view::{self, UnstructuredList, View as _, meta::v1::ObjectMeta};
use client::manifests::PRUNE_ANNOTATION;

use super::{
    claims::{Claim, Key},
    requests::{Failure, Lookup, Requests, Stored, Version},
};

/// Deleting one of these destroys data, or objects that others have applied. Helm would do so for a chart that is gone, or
/// whose values are. A Node takes its machine's certificates with it.
pub(super) const KEPT: [(&str, &str); 9] = [
    ("", "PersistentVolumeClaim"),
    ("", "PersistentVolume"),
    ("", "Namespace"),
    ("", "Node"),
    ("apiextensions.k8s.io", "CustomResourceDefinition"),
    ("helm.cattle.io", "HelmChart"),
    ("helm.cattle.io", "HelmChartConfig"),
    ("snapshot.storage.k8s.io", "VolumeSnapshot"),
    ("snapshot.storage.k8s.io", "VolumeSnapshotContent"),
];

/// What has become of an object.
pub(super) enum Outcome {
    /// In this version.
    Deleted(Version),
    /// For this reason.
    Kept(String),
    /// Somebody else has deleted it.
    Gone,
    /// It changed before it could be deleted, and has to be examined again.
    Changed,
}

/// By an owner's UID, an object of a [`KEPT`] kind that the garbage collector would delete with it.
type Dependents = BTreeMap<String, Key>;

/// The deletions of one round, which examines each namespace once.
#[derive(Default)]
pub(super) struct Pruner {
    /// The empty name stands for the whole cluster.
    namespaces: BTreeMap<String, Result<Dependents, Failure>>,
}

impl Pruner {
    /// After a failure nothing is known, and nothing has been decided.
    pub(super) async fn prune(&mut self, requests: &mut Requests, claim: &Claim) -> Result<Outcome, Failure> {
        let stored = match requests.get(&claim.key, &claim.uid).await? {
            Lookup::Present(stored) if !view::metadata(&stored.object).deletion_timestamp().is_set() => stored,
            Lookup::Present(_) | Lookup::Absent => return Ok(Outcome::Gone),
            Lookup::Unserved => return Ok(Outcome::Kept("its kind is not served".to_owned())),
        };
        if !claim.forced
            && let Some(reason) = self.reason_to_keep(requests, claim, &stored).await?
        {
            return Ok(Outcome::Kept(reason));
        }
        let is_deleted = requests.delete(&stored).await?;
        Ok(if is_deleted { Outcome::Deleted(Version::of(&stored.object)) } else { Outcome::Changed })
    }

    async fn reason_to_keep(
        &mut self,
        requests: &mut Requests,
        claim: &Claim,
        stored: &Stored,
    ) -> Result<Option<String>, Failure> {
        if !claim.prune {
            return Ok(Some(format!("its kind or {PRUNE_ANNOTATION} keeps it")));
        }
        if !claim.created {
            return Ok(Some("the directory is not known to have created it".to_owned()));
        }
        // An operator may uninstall a release or drop a database, without any owner reference. A Service only loses its address.
        if let Some(finalizer) = view::metadata(&stored.object).finalizers().iter().next()
            && !claim.key.group.is_empty()
        {
            return Ok(Some(format!("its finalizer {finalizer} could delete data")));
        }

        if !self.namespaces.contains_key(&stored.namespace) {
            let found = dependents(requests, &stored.namespace).await;
            self.namespaces.insert(stored.namespace.clone(), found);
        }
        let dependents = self.namespaces[&stored.namespace].as_ref().map_err(Failure::clone)?;
        Ok(dependents.get(&claim.uid).map(|dependent| format!("it owns {dependent}")))
    }
}

/// One step up from an object of a [`KEPT`] kind.
struct Owner {
    key: Key,
    uid: String,
    dependent: Key,
}

/// Follows the owner references of all objects of the [`KEPT`] kinds that an object in this namespace could own.
async fn dependents(requests: &mut Requests, namespace: &str) -> Result<Dependents, Failure> {
    let mut pending = Vec::new();
    for (group, kind) in KEPT {
        let list = requests.list(group, kind, namespace).await?;
        for item in UnstructuredList::of(&list).items().iter() {
            let metadata = item.metadata();
            pending.extend(owners(metadata, &Key::new(group, kind, metadata.namespace(), metadata.name())));
        }
    }

    let mut found = Dependents::new();
    while let Some(Owner { key, uid, dependent }) = pending.pop() {
        if found.contains_key(&uid) {
            continue;
        }
        match requests.get(&key, &uid).await? {
            Lookup::Present(owner) => pending.extend(owners(view::metadata(&owner.object), &dependent)),
            Lookup::Absent => {}
            Lookup::Unserved => {
                let doubt = format!("it may own {dependent} through {key}, whose kind is not served");
                return Err(Failure::new(format!("{doubt}: delete it yourself")));
            }
        }
        found.insert(uid, dependent);
    }
    Ok(found)
}

fn owners(metadata: ObjectMeta<'_>, dependent: &Key) -> Vec<Owner> {
    let mut owners = Vec::new();
    for owner in metadata.owner_references().iter() {
        let (group, _) = owner.api_version().split_once('/').unwrap_or_default();
        let key = Key::new(group, owner.kind(), metadata.namespace(), owner.name());
        owners.push(Owner { key, uid: owner.uid().to_owned(), dependent: dependent.clone() });
    }
    owners
}
