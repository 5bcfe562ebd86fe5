//! Decides where each claim gets its data.

use anyhow::{Context as _, anyhow, ensure};
use apimachinery::text::printable;
use apimachinery::{
    facts::class::storage_class_of,
    view::{Any, View as _, metadata, storage::v1::StorageClass},
};
use client::storage::size_text;
use jiff::Timestamp;
use kontiki_api::{
    GROUP,
    local_storage::{DRIVER, TRASH},
    repository::{Catalog, Listed},
    snapshot::Snapshot,
};
use serde_json::Value;

use super::object::Names;
use crate::{
    volume::{
        backups::age_of,
        cluster::Node,
        inventory::is_lost,
        trash::{self, Trashed},
    },
    volume_objects::{Claim, Volume, capacity_of, is_local, node_of, origin_of},
};

/// What the cluster has for claims.
pub(super) struct Storage {
    pub(super) volumes: Vec<Value>,
    pub(super) classes: Vec<Value>,
    pub(super) nodes: Vec<Node>,
    /// The claims for which the user has chosen a backup, which then wins over the trash.
    pub(super) chosen: Vec<String>,
    /// The repositories of the saved namespace, or why they cannot be listed.
    pub(super) catalog: Result<Catalog, String>,
}

/// Where a claim's data comes from.
#[derive(Debug, PartialEq)]
pub(super) enum Data {
    Backup(Snapshot),
    /// Its PersistentVolume still exists.
    Volume(Value),
    /// Its volume waits in a node's trash.
    Trash(Box<Trashed>),
    /// It had no volume.
    Unused,
    /// The user has asked for an empty one.
    Empty,
}

/// Why a claim cannot get its data.
#[derive(Debug, PartialEq)]
pub(super) enum Obstacle {
    NoData(String),
    /// This node is about to put its volume into the trash.
    NotYetInTrash(String),
    /// Its class is missing, or does not give local volumes.
    Class(String),
}

pub(super) fn when(time: Timestamp) -> String {
    format!("{time:.0} ({} ago)", age_of(time))
}

/// The value of the annotation that names a claim's backup.
pub(super) fn origin_text(backup: &Snapshot) -> String {
    format!("{} of {:.0}", backup.summary().id, backup.time)
}

/// The name of the VolumeRestore that is a claim's data source.
pub(super) fn restore_of(claim: Claim<'_>) -> Option<&str> {
    let source = claim.spec().data_source_ref();
    (source.api_group() == Some(GROUP) && source.kind() == "VolumeRestore").then(|| source.name())
}

/// The name that a volume gets if it is provisioned for this claim.
pub(super) fn provisioned_name(claim: Claim<'_>) -> String {
    format!("pvc-{}", claim.metadata().uid())
}

/// Whether a claim gets or has the data of a VolumeRestore. One that is bound to an existing volume ignores its data source.
pub(super) fn is_from_restore(claim: Claim<'_>) -> bool {
    restore_of(claim).is_some() && ["", &provisioned_name(claim)].contains(&claim.spec().volume_name())
}

fn request_of(claim: Claim<'_>) -> Any<'_> {
    claim.spec().resources().requests().get("storage").unwrap_or_default()
}

/// Whether a volume's `claimRef` has this namespace, and the claim's name.
fn refers_to(volume: Volume<'_>, namespace: &str, claim: Claim<'_>) -> bool {
    let holder = volume.spec().claim_ref();
    holder.namespace() == namespace && holder.name() == claim.metadata().name()
}

/// Whether a saved claim has had the volume of this name. That may have been provisioned after the objects were saved.
fn has_had(claim: Claim<'_>, volume: &str) -> bool {
    volume == claim.spec().volume_name() || volume == provisioned_name(claim)
}

/// Whether a volume in the trash is that of a saved claim. A retained volume may have had another claim since.
pub(super) fn is_volume_of(trashed: &Trashed, claim: Claim<'_>) -> bool {
    let holder = format!("{}/{}", claim.metadata().namespace(), claim.metadata().name());
    has_had(claim, &trashed.volume.name) && trashed.volume.claim == holder
}

fn bytes(quantity: Any<'_>) -> u64 {
    quantity.as_quantity().map_or(0, |quantity| quantity.value().unsigned_abs())
}

/// The request of a claim that must hold this backup. Backups of 0.2.0 record no capacity.
pub(super) fn size_for(claim: Claim<'_>, backup: &Snapshot) -> Value {
    let asked = request_of(claim);
    let needed = backup.capacity().unwrap_or(0).max(claim.status().capacity().get("storage").map_or(0, bytes));
    let short = Value::from(size_text(i64::try_from(needed).unwrap_or(i64::MAX)));
    match needed {
        _ if needed <= bytes(asked) => asked.to_json(),
        _ if needed == bytes(Any::from(&short)) => short,
        _ => needed.to_string().into(),
    }
}

impl Data {
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Backup(backup) => format!("the backup {} of {}", backup.summary().id, when(backup.time)),
            Self::Volume(volume) => format!("its volume {}, which still exists", metadata(volume).name()),
            Self::Trash(trashed) => {
                format!("its volume in the trash of node {}, as it was at its deletion", trashed.node)
            }
            Self::Unused => "none: it had no volume yet".to_owned(),
            Self::Empty => "none, as --empty asks".to_owned(),
        }
    }
}

impl Storage {
    fn volumes(&self) -> impl Iterator<Item = Volume<'_>> {
        self.volumes.iter().map(Volume::of)
    }

    pub(super) fn repositories(&self) -> impl Iterator<Item = &Listed> {
        self.catalog.iter().flat_map(|catalog| &catalog.items)
    }

    /// Forgets all backups of a claim but the one that `CLAIM=ID` names. Returns the claim's name.
    pub(super) fn choose<'a>(&mut self, choice: &'a str) -> anyhow::Result<&'a str> {
        let (claim, id) = choice.split_once('=').context("give --backup as CLAIM=ID")?;
        let catalog = self.catalog.as_mut().map_err(|error| anyhow!("the backups cannot be listed: {error}"))?;
        let unknown = format!("--backup {} does not name one backup: see `kontiki volume backups`", printable(choice));
        let listed = catalog.items.iter_mut().find(|it| it.repository.claim == claim).context(unknown.clone())?;
        listed.backups.retain(|backup| backup.id.starts_with(id));
        ensure!(listed.backups.len() == 1, unknown);
        // Whether a newer one is unreadable no longer matters.
        listed.error = None;
        self.chosen.push(claim.to_owned());
        Ok(claim)
    }

    fn repository(&self, claim: Claim<'_>) -> Option<&Listed> {
        self.repositories().find(|listed| claim.metadata().name() == listed.repository.claim)
    }

    /// The newest good backup of this very claim, or else the one from which an earlier run of the command has filled it.
    pub(super) fn backup_of(&self, claim: Claim<'_>) -> Option<&Snapshot> {
        let mut all = self.repository(claim)?.backups.iter().filter(|it| it.is_good());
        let own = all.clone().filter(|it| claim.metadata().uid() == it.hostname).max_by_key(|it| it.time);
        own.or_else(|| all.find(|it| origin_of(claim) == Some(&it.summary().id)))
    }

    /// The backup that a live claim or volume names as its origin, if that is a good one of the saved claim.
    pub(super) fn backup_named_by(&self, live: Any<'_>, claim: Claim<'_>) -> Option<&Snapshot> {
        let owner = &self.backup_of(claim)?.hostname;
        let mut own = self.repository(claim)?.backups.iter().filter(|it| it.is_good() && it.hostname == *owner);
        own.find(|it| origin_of(live) == Some(&it.summary().id))
    }

    /// Whether the present claim has the saved one's volume, or a volume that was restored from a backup of it.
    pub(super) fn has_data_of(&self, present: Claim<'_>, claim: Claim<'_>) -> bool {
        let bound = present.spec().volume_name();
        self.volumes()
            .filter(|volume| volume.metadata().name() == bound)
            .any(|volume| has_had(claim, bound) || self.backup_named_by(volume.into(), claim).is_some())
    }

    /// A free volume to which this new claim could be bound instead of being filled.
    pub(super) fn free_volume_for(&self, claim: Claim<'_>) -> Option<&str> {
        let class = storage_class_of(claim).unwrap_or_default();
        let found = self.volumes().find(|&volume| {
            let is_of_class = storage_class_of(volume).unwrap_or_default() == class;
            volume.status().phase() == "Available"
                && (refers_to(volume, claim.metadata().namespace(), claim)
                    || (!volume.spec().claim_ref().is_set() && is_of_class))
                && bytes(capacity_of(volume)) >= bytes(request_of(claim))
        });
        found.map(|volume| volume.metadata().name())
    }

    /// The claim's volume, if that has outlived it and nobody else has taken it. A copy gets it only if it is reserved for that.
    fn volume_of(&self, claim: Claim<'_>, names: Names<'_>) -> Option<Volume<'_>> {
        self.volumes().find(|&volume| {
            let holder = volume.spec().claim_ref();
            let is_doomed = volume.metadata().deletion_timestamp().is_set()
                || (!holder.uid().is_empty() && volume.spec().persistent_volume_reclaim_policy() != "Retain");
            let is_its_own = has_had(claim, volume.metadata().name());
            let is_reserved = is_its_own && holder.uid().is_empty() && refers_to(volume, names.target, claim);
            let is_free = holder.uid() == claim.metadata().uid() || (is_its_own && !holder.is_set());
            let has_data = !is_local(volume) || !is_lost(volume, &self.nodes);
            (is_reserved || (is_free && !names.differ())) && !is_doomed && has_data
        })
    }

    pub(super) fn trashed_volume_of(&self, claim: Claim<'_>) -> Option<Trashed> {
        trash::of(&self.nodes).into_iter().rfind(|trashed| is_volume_of(trashed, claim))
    }

    /// The volume of a deleted claim, while its PersistentVolume waits for the node to put it into the trash.
    fn departing_volume_of(&self, claim: Claim<'_>) -> Option<Volume<'_>> {
        self.volumes().find(|&volume| {
            let is_its_own =
                has_had(claim, volume.metadata().name()) && refers_to(volume, claim.metadata().namespace(), claim);
            let goes_to_trash = is_local(volume)
                && volume.spec().persistent_volume_reclaim_policy() == "Delete"
                && volume.spec().csi().volume_attributes().get(TRASH) != Some("false");
            is_its_own && goes_to_trash && !is_lost(volume, &self.nodes)
        })
    }

    /// The claim's data in the trash, which is newer than any backup. So it is an obstacle if it cannot be had now.
    fn data_in_trash(&self, claim: Claim<'_>) -> Result<Option<Data>, Obstacle> {
        let departing = self.departing_volume_of(claim);
        let trashed = self.trashed_volume_of(claim);
        let Some(node) = departing.map(node_of).or(trashed.as_ref().map(|it| it.node.as_str())) else {
            return Ok(None);
        };

        if !self.nodes.iter().any(|it| it.name == node && it.is_ready) {
            return Err(Obstacle::NoData(format!(
                "its newest data is on node {node}, which is not ready: bring that back, or give --backup {}=ID",
                claim.metadata().name()
            )));
        }
        if departing.is_some() {
            return Err(Obstacle::NotYetInTrash(node.to_owned()));
        }
        Ok(trashed.map(|trashed| Data::Trash(Box::new(trashed))))
    }

    pub(super) fn data_for(&self, claim: Claim<'_>, names: Names<'_>) -> Result<Data, Obstacle> {
        if let Some(volume) = self.volume_of(claim, names) {
            return Ok(Data::Volume(volume.to_json()));
        }
        // A copy would use up the only way to undo the deletion.
        let takes_trash = !names.differ() && !self.chosen.iter().any(|name| name == claim.metadata().name());
        if takes_trash && let Some(data) = self.data_in_trash(claim)? {
            return Ok(data);
        }

        let spec = claim.spec();
        let class = storage_class_of(claim).unwrap_or_default();
        let mut classes = self.classes.iter().map(StorageClass::of);
        let provisioner = classes.find(|it| it.metadata().name() == class).map(StorageClass::provisioner);
        let is_local = provisioner == Some(DRIVER);
        if let Some(backup) = self.backup_of(claim) {
            return if is_local { Ok(Data::Backup(backup.clone())) } else { Err(Obstacle::Class(class.to_owned())) };
        }
        let repository = self.repository(claim);
        let error = self.catalog.as_ref().err().or(repository.and_then(|listed| listed.error.as_ref()));
        let has_source = spec.data_source().is_set() || spec.data_source_ref().is_set();
        let is_shared = spec.access_modes().iter().any(|mode| mode.ends_with("Many"));
        let why = match error {
            Some(error) if is_local || provisioner.is_none() => {
                format!("its backups cannot be listed: {}", printable(error))
            }
            _ if spec.volume_name().is_empty() && !has_source => return Ok(Data::Unused),
            _ if is_shared || class.is_empty() || (provisioner.is_some() && !is_local) => format!(
                "Kontiki does not back up such a volume; if its data still exists, create a PersistentVolume {} for it, and \
                 restore under the old name",
                spec.volume_name()
            ),
            _ if repository.is_some_and(|listed| !listed.backups.is_empty()) => {
                "only another claim of this name has backups; for an earlier one, give --from an older backup"
                    .to_owned()
            }
            _ => "it has no backup at this cluster's --backup-to".to_owned(),
        };
        Err(Obstacle::NoData(why))
    }
}
