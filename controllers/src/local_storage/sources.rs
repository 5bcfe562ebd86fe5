//! A claim's `dataSource`: another claim, a VolumeSnapshot, a backup, or a VolumeRestore.

use apimachinery::view::core::v1::{PersistentVolumeClaim as Claim, TypedObjectReference};
use apimachinery::view::{self, View as _};
use client::Key;
use kontiki_api::condition::Time;
use kontiki_api::local_storage::{DRIVER, Form};
use kontiki_api::node_storage::{CopyTask, NewVolume, Owner, Progress, RestoreTask, Task};
use kontiki_api::repository::Repository;
use kontiki_api::volume_backup::{CLAIM_BACKUPS_GROUP, VolumeBackup, annotation::VERSION};
use kontiki_api::volume_restore::{Mode, VolumeRestore};
use kontiki_api::volume_snapshot::VolumeSnapshotContent;
use kontiki_api::{GROUP, build};
use serde_json::{Value, json};

use super::backup_settings::{BackupSettings, Cause};
use super::snapshot_data::{self, handle_of};
use super::snapshots::bound_content;
use super::volumes::{form_of, is_provisioned};
use super::{annotation, bytes, is_block, json_of, size};
use crate::framework::caches::Caches;
use crate::framework::caches::local_volumes::{SNAPSHOT_NODE, node_of};
use crate::framework::caches::resources::{NAMESPACES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, VOLUME_SNAPSHOTS};
use crate::shared::storage_objects::{capacity, claim_of, get, handle, handle_for, is_deleting, requested};

pub(super) const RESTORE_KIND: &str = "VolumeRestore";

/// How a new volume gets its data.
pub(super) struct Fill {
    /// The only node that can do it.
    pub(super) node: Option<String>,
    pub(super) task: Task,
    /// That of the new volume.
    pub(super) capacity: u64,
}

/// A volume or a snapshot in a node's pool.
pub(super) struct Data {
    pub(super) node: String,
    pub(super) handle: String,
    pub(super) form: Form,
    pub(super) capacity: u64,
    pub(super) pause_seconds: u32,
}

/// `None` if the claim is to be empty. The error says why its source cannot be used now.
pub(super) fn of(caches: &Caches, claim: &Value, kind: &str) -> Result<Option<Fill>, String> {
    let namespace = view::metadata(claim).namespace();
    let spec = Claim::of(claim).spec();
    let Some(source) = spec.data_source_ref().present().or(TypedObjectReference::like(spec.data_source()).present())
    else {
        return Ok(None);
    };
    if !["", namespace].contains(&source.namespace().unwrap_or_default()) {
        return Err("the data source must be in the claim's namespace: remove dataSourceRef.namespace".to_owned());
    }
    let (name, form) = (source.name(), Form::of(kind, is_block(claim)));
    let own = format!("{namespace}/{}", view::metadata(claim).name());
    let to = NewVolume { handle: handle_for(claim), form, capacity: requested(claim), claim: own };
    let data = match (source.api_group().unwrap_or_default(), source.kind()) {
        ("", "PersistentVolumeClaim") => of_claim(caches, namespace, name)?,
        ("snapshot.storage.k8s.io", "VolumeSnapshot") => of_snapshot(caches, namespace, name)?,
        (GROUP, "VolumeBackup") => {
            let backup = caches.typed::<VolumeBackup>(&Key::new(namespace, name));
            let backup =
                backup.ok_or_else(|| format!("there is no VolumeBackup {name}: see `kubectl get volumebackups`"))?;
            let id = backup.id().ok_or_else(|| format!("the VolumeBackup {name} is not saved yet: see its status"))?;
            return restore(caches, namespace, &backup.spec.claim_name, id, to).map(Some);
        }
        (GROUP, RESTORE_KIND) => return of_restore(caches, name, claim, to).map(Some),
        (CLAIM_BACKUPS_GROUP, "VolumeBackup") => {
            return restore(caches, namespace, name, annotation(claim, VERSION), to).map(Some);
        }
        _ => {
            let kinds = "a PersistentVolumeClaim, a VolumeSnapshot, or a VolumeBackup or VolumeRestore";
            return Err(format!("a local volume's data source is {kinds} of the apiGroup {GROUP}"));
        }
    };
    if data.form != form {
        let mode = if data.form == Form::Block { "Block" } else { "Filesystem" };
        return Err(format!(
            "as its data source, the claim needs the volumeMode {mode} and a class of type {}",
            data.form.kind()
        ));
    }
    if data.capacity > to.capacity {
        return Err(format!("the data source is larger: request at least {}", size(data.capacity)));
    }
    Ok(Some(Fill {
        node: Some(data.node),
        capacity: to.capacity,
        task: Task::Copy(build!(CopyTask { from: data.handle, to, pause_seconds: data.pause_seconds })),
    }))
}

/// What a node does for a task, as the rest of a sentence that begins with "Node NAME is".
pub(super) fn activity(progress: Option<&Progress>) -> String {
    let activity = progress.map(|it| it.activity.as_str()).filter(|activity| !activity.is_empty());
    let bytes = progress.map(|it| it.transferred_bytes).filter(|bytes| *bytes > 0);
    let transferred = bytes.map(|bytes| format!(" ({:.1} MiB transferred)", bytes as f64 / f64::from(1 << 20)));
    format!("{}{}", activity.unwrap_or("filling the volume from its data source"), transferred.unwrap_or_default())
}

/// An administrator has named the claim, so the backups of any namespace may be read.
fn of_restore(caches: &Caches, name: &str, claim: &Value, mut to: NewVolume) -> Result<Fill, String> {
    let namespace = view::metadata(claim).namespace();
    let own = view::metadata(claim).name();
    let uid = caches.named(&NAMESPACES, namespace).map(|it| it.object.header().uid.to_string());
    let serves = |it: &VolumeRestore| {
        let is_for_namespace = uid.is_some() && it.status.as_ref().is_some_and(|status| status.namespace_uid == uid);
        it.spec.mode == Mode::Fill && is_for_namespace && !it.has_ended() && it.metadata.deletion_timestamp.is_none()
    };
    let spec = caches.typed(&Key::new("", name)).filter(serves).unwrap_or_default().spec;
    let asked = spec.claims.into_iter().find(|asked| asked.name == own).ok_or_else(|| {
        format!("no unfinished VolumeRestore {name} with the mode Fill names this claim: ask an administrator for one")
    })?;
    to.capacity = to.capacity.max(bytes(&json!(asked.size)));
    let repository = Repository { namespace: spec.source_namespace.unwrap_or(spec.namespace), claim: asked.name };
    let (capacity, version) = (to.capacity, asked.backup.unwrap_or_default());
    Ok(Fill { node: spec.node, capacity, task: Task::Restore(build!(RestoreTask { repository, version, to })) })
}

/// A tenant asks, so the backups of an earlier namespace with the same name are out of reach.
fn restore(caches: &Caches, namespace: &str, claim: &str, version: &str, to: NewVolume) -> Result<Fill, String> {
    let repository = Repository { namespace: namespace.to_owned(), claim: claim.to_owned() };
    if !repository.is_valid() {
        return Err("set dataSourceRef.name to the name of the claim that was backed up".to_owned());
    }
    let version = version.trim().chars().take(64).collect();
    let namespace = get(caches, &NAMESPACES, "", namespace).ok_or("the claim's namespace is not known yet")?;
    let metadata = view::metadata(&namespace);
    let since = metadata.creation_timestamp().as_time().map(Time);
    let owner = Some(build!(Owner { uid: metadata.uid().to_owned(), since }));
    let capacity = to.capacity;
    Ok(Fill { node: None, capacity, task: Task::Restore(build!(RestoreTask { repository, version, to, owner })) })
}

pub(super) fn of_claim(caches: &Caches, namespace: &str, name: &str) -> Result<Data, String> {
    let claim = get(caches, &PERSISTENT_VOLUME_CLAIMS, namespace, name).filter(|claim| !is_deleting(claim));
    let claim = claim.ok_or_else(|| format!("the claim {name} does not exist, or is being deleted: name another"))?;
    let entry = caches.named(&PERSISTENT_VOLUMES, Claim::of(&claim).spec().volume_name());
    let is_own = |volume: &Value| {
        claim_of(caches, volume).is_some_and(|it| view::metadata(&it).uid() == view::metadata(&claim).uid())
    };
    let volume = entry.as_ref().map(json_of).filter(is_own);
    let volume = volume.ok_or_else(|| format!("the claim {name} is not bound yet: start a pod that uses it"))?;
    let node = entry.and_then(|entry| node_of(&entry)).filter(|_| is_provisioned(&volume));
    let node = node.ok_or_else(|| format!("the claim {name} has no volume of {DRIVER}: copy its files with a Job"))?;
    let (handle, pause_seconds) =
        (handle(&volume).to_owned(), BackupSettings::of_json(caches, &claim).pause_seconds(Cause::Asked)?);
    Ok(Data { node, handle, form: form_of(&volume), capacity: capacity(&volume), pause_seconds })
}

fn of_snapshot(caches: &Caches, namespace: &str, name: &str) -> Result<Data, String> {
    let snapshot = get(caches, &VOLUME_SNAPSHOTS, namespace, name).filter(|snapshot| !is_deleting(snapshot));
    let snapshot =
        snapshot.ok_or_else(|| format!("the VolumeSnapshot {name} does not exist: create it, or name another"))?;
    let content = bound_content(caches, &snapshot)
        .filter(|it| VolumeSnapshotContent::of(it).status().ready_to_use() && !is_deleting(it));
    let content = content.ok_or_else(|| format!("the VolumeSnapshot {name} is not ready yet: see its status"))?;
    let form =
        snapshot_data::form_of(&content).filter(|_| VolumeSnapshotContent::of(&content).spec().driver() == DRIVER);
    let form =
        form.ok_or_else(|| format!("the VolumeSnapshot {name} is not of {DRIVER}: use a class of its driver"))?;
    let node = annotation(&content, SNAPSHOT_NODE).to_owned();
    let capacity = u64::try_from(VolumeSnapshotContent::of(&content).status().restore_size().unwrap_or(0)).unwrap_or(0);
    Ok(Data { node, handle: handle_of(&content), form, capacity, pause_seconds: 0 })
}
