//! Decides where each claim gets its data.

use anyhow::{Context as _, anyhow, ensure};
use client::storage::size_text;
use jiff::Timestamp;
use kontiki_api::{
    GROUP,
    local_storage::DRIVER,
    repository::{Catalog, Listed},
    snapshot::Snapshot,
};
use kontiki_host::text::{age, printable};
use serde_json::Value;

use super::object::{Names, items};
use crate::volume_objects::{annotation, node_of, origin_of, text};

/// What the cluster has for claims.
pub(super) struct Storage {
    pub(super) volumes: Vec<Value>,
    pub(super) classes: Vec<Value>,
    pub(super) nodes: Vec<String>,
    /// The repositories of the saved namespace, or why they cannot be listed.
    pub(super) catalog: Result<Catalog, String>,
}

/// Where a claim's data comes from.
#[derive(Debug, PartialEq)]
pub(super) enum Data {
    Backup(Snapshot),
    /// Its PersistentVolume still exists.
    Volume(Value),
    /// It had no volume.
    Unused,
    /// The user has asked for an empty one.
    Empty,
}

/// Why a claim cannot get its data.
#[derive(Debug, PartialEq)]
pub(super) enum Obstacle {
    NoData(String),
    /// Its class is missing, or does not give local volumes.
    Class(String),
}

pub(super) fn when(time: Timestamp) -> String {
    let seconds = u64::try_from(api::clock::now().duration_since(time).as_secs()).unwrap_or(0);
    format!("{time:.0} ({} ago)", age(seconds))
}

/// The value of the annotation that names a claim's backup.
pub(super) fn origin_text(backup: &Snapshot) -> String {
    format!("{} of {:.0}", backup.summary().id, backup.time)
}

/// The name of the VolumeRestore that is a claim's data source.
pub(super) fn restore_of(claim: &Value) -> Option<&str> {
    let source = &claim["spec"]["dataSourceRef"];
    (source["apiGroup"] == GROUP && source["kind"] == "VolumeRestore").then(|| text(&source["name"]))
}

/// The name that a volume gets if it is provisioned for this claim.
pub(super) fn provisioned_name(claim: &Value) -> String {
    format!("pvc-{}", text(&claim["metadata"]["uid"]))
}

/// Whether a claim gets or has the data of a VolumeRestore. One that is bound to an existing volume ignores its data source.
pub(super) fn is_from_restore(claim: &Value) -> bool {
    restore_of(claim).is_some() && ["", &provisioned_name(claim)].contains(&text(&claim["spec"]["volumeName"]))
}

fn bytes(quantity: &Value) -> u64 {
    text(quantity).parse::<api::quantity::Quantity>().map_or(0, |quantity| quantity.value().unsigned_abs())
}

/// The request of a claim that must hold this backup. Backups of 0.2.0 record no capacity.
pub(super) fn size_for(claim: &Value, backup: &Snapshot) -> Value {
    let asked = &claim["spec"]["resources"]["requests"]["storage"];
    let needed = backup.capacity().unwrap_or(0).max(bytes(&claim["status"]["capacity"]["storage"]));
    let short = Value::from(size_text(i64::try_from(needed).unwrap_or(i64::MAX)));
    match needed {
        _ if needed <= bytes(asked) => asked.clone(),
        _ if needed == bytes(&short) => short,
        _ => needed.to_string().into(),
    }
}

impl Data {
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Backup(backup) => format!("the backup {} of {}", backup.summary().id, when(backup.time)),
            Self::Volume(volume) => format!("its volume {}, which still exists", text(&volume["metadata"]["name"])),
            Self::Unused => "none: it had no volume yet".to_owned(),
            Self::Empty => "none, as --empty asks".to_owned(),
        }
    }
}

impl Storage {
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
        Ok(claim)
    }

    fn repository(&self, claim: &Value) -> Option<&Listed> {
        self.repositories().find(|listed| claim["metadata"]["name"] == *listed.repository.claim)
    }

    /// The newest good backup of this very claim, or else the one from which an earlier run of the command has filled it.
    pub(super) fn backup_of(&self, claim: &Value) -> Option<&Snapshot> {
        let mut all = self.repository(claim)?.backups.iter().filter(|it| it.is_good());
        let own = all.clone().filter(|it| claim["metadata"]["uid"] == *it.hostname).max_by_key(|it| it.time);
        own.or_else(|| all.find(|it| origin_of(claim) == Some(&it.summary().id)))
    }

    /// The backup that a live claim or volume names as its origin, if that is a good one of the saved claim.
    pub(super) fn backup_named_by(&self, live: &Value, claim: &Value) -> Option<&Snapshot> {
        let owner = &self.backup_of(claim)?.hostname;
        let mut own = self.repository(claim)?.backups.iter().filter(|it| it.is_good() && it.hostname == *owner);
        own.find(|it| origin_of(live) == Some(&it.summary().id))
    }

    /// Whether the present claim has the saved one's volume, or a volume that was restored from a backup of it.
    pub(super) fn has_data_of(&self, present: &Value, claim: &Value) -> bool {
        let bound = text(&present["spec"]["volumeName"]);
        self.volumes.iter().filter(|volume| volume["metadata"]["name"] == bound).any(|volume| {
            claim["spec"]["volumeName"] == bound
                || provisioned_name(claim) == bound
                || self.backup_named_by(volume, claim).is_some()
        })
    }

    /// A free volume to which this new claim could be bound instead of being filled.
    pub(super) fn free_volume_for(&self, claim: &Value) -> Option<&str> {
        let fits = |volume: &&Value| {
            let (spec, holder) = (&volume["spec"], &volume["spec"]["claimRef"]);
            let is_reserved = ["namespace", "name"].iter().all(|field| holder[field] == claim["metadata"][field]);
            volume["status"]["phase"] == "Available"
                && (is_reserved || (holder.is_null() && spec["storageClassName"] == claim["spec"]["storageClassName"]))
                && bytes(&spec["capacity"]["storage"]) >= bytes(&claim["spec"]["resources"]["requests"]["storage"])
        };
        self.volumes.iter().find(fits).map(|volume| text(&volume["metadata"]["name"]))
    }

    /// The claim's volume, if that has outlived it and nobody else has taken it.
    fn volume_of(&self, claim: &Value) -> Option<&Value> {
        let metadata = &claim["metadata"];
        self.volumes.iter().find(|volume| {
            let (spec, holder) = (&volume["spec"], &volume["spec"]["claimRef"]);
            let is_doomed = !volume["metadata"]["deletionTimestamp"].is_null()
                || (!text(&holder["uid"]).is_empty() && spec["persistentVolumeReclaimPolicy"] != "Retain");
            let is_reserved = text(&holder["uid"]).is_empty()
                && ["namespace", "name"].iter().all(|field| holder[field] == metadata[field]);
            let is_named = volume["metadata"]["name"] == claim["spec"]["volumeName"];
            // The second name is that of a volume which was provisioned after the objects were saved.
            let is_its_own = is_named || volume["metadata"]["name"] == provisioned_name(claim);
            let is_free = holder["uid"] == metadata["uid"] || (is_its_own && (is_reserved || holder.is_null()));
            let is_lost = spec["csi"]["driver"] == DRIVER && !self.nodes.iter().any(|node| node == node_of(volume));
            is_free && !is_doomed && !is_lost
        })
    }

    pub(super) fn data_for(&self, claim: &Value, names: Names<'_>) -> Result<Data, Obstacle> {
        if let Some(volume) = self.volume_of(claim).filter(|_| !names.differ()) {
            return Ok(Data::Volume(volume.clone()));
        }
        let spec = &claim["spec"];
        let class =
            spec["storageClassName"].as_str().unwrap_or(annotation(claim, "volume.beta.kubernetes.io/storage-class"));
        let provisioner = self.classes.iter().find(|it| it["metadata"]["name"] == class).map(|it| &it["provisioner"]);
        let is_local = provisioner.is_some_and(|it| it == DRIVER);
        if let Some(backup) = self.backup_of(claim) {
            return if is_local { Ok(Data::Backup(backup.clone())) } else { Err(Obstacle::Class(class.to_owned())) };
        }
        let repository = self.repository(claim);
        let error = self.catalog.as_ref().err().or(repository.and_then(|listed| listed.error.as_ref()));
        let has_source = !spec["dataSource"].is_null() || !spec["dataSourceRef"].is_null();
        let is_shared = items(&spec["accessModes"]).any(|mode| text(mode).ends_with("Many"));
        let why = match error {
            Some(error) if is_local || provisioner.is_none() => {
                format!("its backups cannot be listed: {}", printable(error))
            }
            _ if text(&spec["volumeName"]).is_empty() && !has_source => return Ok(Data::Unused),
            _ if is_shared || class.is_empty() || (provisioner.is_some() && !is_local) => format!(
                "Kontiki does not back up such a volume; if its data still exists, create a PersistentVolume {} for it, and \
                 restore under the old name",
                text(&spec["volumeName"])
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
