//! Makes a move's backups, has the chosen node restore them, and exchanges the data.
//!
//! The new data belongs to a second PersistentVolume, which is Released and retained. So it counts against the node's room, is no
//! orphan, and is deleted like any other data. One write gives it to the claim's volume, and the next gives the former data to the
//! second volume.

use apimachinery::view::core::v1::{PersistentVolume, PersistentVolumeClaim as Claim, PersistentVolumeSpec};
use apimachinery::view::{Unstructured, View as _};
use client::Key;
use client::storage::CANDIDATE_NODES;
use kontiki_api::activity::Activity;
use kontiki_api::build;
use kontiki_api::condition;
use kontiki_api::local_storage::{DRIVER, POOL, WRAP};
use kontiki_api::node_storage::{NewVolume, Outcome, RestoreTask, Task};
use kontiki_api::repository::{Repository, STATE, State};
use kontiki_api::volume_backup::{VolumeBackup, VolumeBackupSpec, annotation::RESTORED_FROM};
use kontiki_api::volume_restore::{RestoredVolume, Step};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::super::backup_settings::BackupSettings;
use super::super::sources::activity;
use super::super::volumes::{FINALIZER, RESTORING, form_of, is_large_and_plain, on_node};
use super::{Restore, Turn};
use crate::framework::caches::resources::{PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, VOLUME_BACKUPS};
use crate::framework::plan::Action;
use crate::shared::storage_objects::{
    annotate, annotation, attribute, bytes, claim_of, delete, get, handle, is_deleting, patch, reclaim_policy, storage,
    storage_of_size,
};
use crate::shared::storage_tasks::{self, LOCAL_OWNER, report_of};

/// The fields of a volume's specification that say which data it has.
fn data(node: &str, handle: &str, pool: &str, capacity: u64) -> Value {
    let csi = json!({"volumeHandle": handle, "volumeAttributes": {POOL: Some(pool).filter(|pool| !pool.is_empty())}});
    json!({"csi": csi, "nodeAffinity": on_node(node), "capacity": storage_of_size(capacity)})
}

/// The name of the VolumeBackup that a move makes while the pods run, or after they have stopped.
fn request_name(record: &RestoredVolume, is_last: bool) -> String {
    format!("{}-{}", record.other.replacen("restore", "move", 1), if is_last { "last" } else { "first" })
}

impl Restore<'_> {
    fn node(&self) -> &str {
        self.status.node.as_deref().unwrap_or_default()
    }

    /// A remark names its claim if there are several.
    fn about(&self, record: &RestoredVolume, remark: &str) -> String {
        if self.status.volumes.len() > 1 { format!("{}: {remark}", record.claim) } else { remark.to_owned() }
    }

    pub(super) fn back_up(&mut self, volumes: &[Value]) -> Result<Turn, String> {
        let (is_last, namespace, mut ids) = (self.status.stopped_pods.is_some(), &self.spec.namespace, Vec::new());
        let mut busy = Vec::new();
        for (record, volume) in self.status.volumes.iter().zip(volumes) {
            let name = request_name(record, is_last);
            let Some(request) = self.caches.typed::<VolumeBackup>(&Key::new(&**namespace, &*name)) else {
                let mut body =
                    json!(VolumeBackup::new(&name, build!(VolumeBackupSpec { claim_name: record.claim.clone() })));
                Unstructured::edit(&mut body).metadata().namespace().set_json(json!(namespace));
                self.requests.push(Action::Create { resource: VOLUME_BACKUPS, body }.into());
                continue;
            };
            if request.spec.id.is_some() || request.spec.claim_name != record.claim {
                return Err(format!("somebody else has created the VolumeBackup {name}"));
            }
            if let Some(failure) = request.status.as_ref().and_then(|status| condition::failure(&status.conditions)) {
                // It may be too large to copy while its pods run, and needs no copy once they have stopped.
                if !is_last && (is_large_and_plain(volume) || failure.reason == kontiki_api::reason::TOO_LARGE_TO_COPY)
                {
                    self.requests.clear();
                    return Ok(Turn::Next(Step::Stopping));
                }
                return Err(format!("cannot back {namespace}/{} up: {}", record.claim, failure.message));
            }
            let ready =
                request.status.as_ref().and_then(|status| condition::find(&status.conditions, condition::READY));
            busy.extend(
                ready
                    .filter(|it| Activity::from_backup_status(&it.message).is_some())
                    .map(|it| format!("; {}", self.about(record, &it.message))),
            );
            let listed = State::parse(annotation(volume, STATE)).backups;
            ids.extend(listed.into_iter().map(|backup| backup.id).find(|id| request.id() == Some(id)));
        }
        if ids.len() < volumes.len() || !self.requests.is_empty() {
            let what = if is_last { "the rest of the data" } else { "the data while the pods run" };
            return Ok(Turn::Busy(format!("backing up {what}{}", busy.concat())));
        }
        self.status.volumes.iter_mut().zip(ids).for_each(|(record, id)| record.backup = id);
        Ok(Turn::Next(if is_last { Step::Restoring } else { Step::Stopping }))
    }

    /// Creates the second volumes that are missing.
    pub(super) fn create_others(&mut self, volumes: &[Value]) -> Result<(), String> {
        for (record, volume) in self.status.volumes.iter().zip(volumes) {
            if self.volume(&record.other).is_some() {
                continue;
            }
            let report = report_of(self.caches, self.node());
            let pool = report.ok_or_else(|| format!("node {} reports no local storage", self.node()))?.pool;
            let mut spec = PersistentVolume::of(volume).spec().to_json();
            let mut new = PersistentVolumeSpec::edit(&mut spec);
            new.node_affinity().set_json(on_node(self.node()));
            new.capacity().set_json(storage_of_size(record.capacity));
            new.csi().volume_handle().set(record.other.as_str());
            new.csi().volume_attributes().insert(POOL, pool);
            let settings = BackupSettings::of_json(self.caches, &self.claim(&record.claim).unwrap_or_default());
            new.csi().volume_attributes().insert(WRAP, settings.wants_wrapper().to_string());
            new.persistent_volume_reclaim_policy().set("Retain");
            // No claim has this UID, so none is ever bound to it.
            let claim = format!("restore-{:.240}", record.claim);
            new.claim_ref().set_json(json!({"namespace": self.spec.namespace, "name": claim, "uid": self.uid}));
            let annotations = json!({"pv.kubernetes.io/provisioned-by": DRIVER});
            let metadata = json!({"name": record.other, "annotations": annotations, "finalizers": [FINALIZER]});
            let body = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": metadata, "spec": spec});
            self.requests.push(Action::Create { resource: PERSISTENT_VOLUMES, body }.into());
        }
        Ok(())
    }

    fn task(&self, record: &RestoredVolume, volume: &Value) -> RestoreTask {
        let (namespace, claim) = (&self.spec.namespace, record.claim.clone());
        let (handle, form) = (record.other.clone(), form_of(volume));
        build!(RestoreTask {
            to: NewVolume { handle, form, capacity: record.capacity, claim: format!("{namespace}/{claim}") },
            repository: Repository {
                namespace: self.spec.source_namespace.as_ref().unwrap_or(namespace).clone(),
                claim
            },
            version: record.backup.clone(),
            unwrapped: attribute(volume, WRAP) == Some("false"),
        })
    }

    pub(super) fn restore(&mut self, volumes: &[Value]) -> Result<Turn, String> {
        self.create_others(volumes)?;
        let (node, mut restored, mut busy) = (self.node().to_owned(), Vec::new(), Vec::new());
        let report = report_of(self.caches, &node).unwrap_or_default();
        for record in &self.status.volumes {
            let Some(other) = self.volume(&record.other) else { continue };
            if is_deleting(&other) || reclaim_policy(&other) != "Retain" {
                return Err(format!("somebody has deleted the volume {} for the new data", record.other));
            }
            let task = self.task(record, &other);
            let (order, key) = (json!(task).to_string(), storage_tasks::key(LOCAL_OWNER, &Task::Restore(task)));
            if annotation(&other, RESTORING) != order {
                self.requests.push(annotate(PERSISTENT_VOLUMES, &other, &json!({RESTORING: order})));
            }
            match report.outcomes.get(&key) {
                Some(Outcome { error: Some(error), .. }) => {
                    return Err(format!("cannot restore {}/{}: {error}", self.spec.namespace, record.claim));
                }
                Some(outcome) => restored.push(outcome.backups.last().map(|it| format!("{} of {:.0}", it.id, it.time))),
                None => {
                    busy.push(self.about(record, &format!("node {node} is {}", activity(report.progress.get(&key)))))
                }
            }
        }
        if restored.len() < volumes.len() || !self.requests.is_empty() {
            return Ok(Turn::Busy(busy.join("; ")));
        }
        self.status
            .volumes
            .iter_mut()
            .zip(restored)
            .for_each(|(record, from)| record.restored_from = from.unwrap_or_default());
        Ok(Turn::Next(if self.status.stopped_pods.is_some() { Step::Exchanging } else { Step::Stopping }))
    }

    pub(super) fn exchange(&mut self) -> Turn {
        let pool = report_of(self.caches, self.node()).map_or_default(|report| report.pool);
        for record in self.status.volumes.clone() {
            let (own, other) =
                (self.volume(&record.name), self.volume(&record.other).filter(|it| handle(it) == record.other));
            let Some(own) = own else {
                // The claim was deleted, and the new data stays with the second volume.
                let change = json!({RESTORING: null});
                let other = other.filter(|other| !annotation(other, RESTORING).is_empty());
                self.requests.extend(other.map(|other| annotate(PERSISTENT_VOLUMES, &other, &change)));
                continue;
            };
            if handle(&own) == record.former_handle {
                let pool = other.as_ref().and_then(|it| attribute(it, POOL)).unwrap_or(&pool);
                let from = Some(&record.restored_from).filter(|from| !from.is_empty());
                let metadata = json!({"annotations": {CANDIDATE_NODES: null, RESTORED_FROM: from}});
                let mut spec = data(self.node(), &record.other, pool, record.capacity);
                let wrap = other.as_ref().and_then(|it| attribute(it, WRAP)).unwrap_or("true");
                PersistentVolumeSpec::edit(&mut spec).csi().volume_attributes().insert(WRAP, wrap);
                self.requests.push(patch(PERSISTENT_VOLUMES, &own, "", json!({"metadata": metadata, "spec": spec})));
            } else if let Some(other) = other {
                let mut spec =
                    data(&record.former_node, &record.former_handle, &record.former_pool, record.former_capacity);
                let policy = if self.is_move() { reclaim_policy(&own) } else { "Retain" };
                PersistentVolumeSpec::edit(&mut spec).persistent_volume_reclaim_policy().set(policy);
                let change = json!({"metadata": {"annotations": {RESTORING: null}}, "spec": spec});
                self.requests.push(patch(PERSISTENT_VOLUMES, &other, "", change));
            } else if let Some(claim) = claim_of(self.caches, &own).filter(|_| record.capacity > record.former_capacity)
                && bytes(storage(Claim::of(&claim).status().capacity())) < record.capacity
            {
                let change = json!({"status": {"capacity": storage_of_size(record.capacity)}});
                self.requests.push(patch(PERSISTENT_VOLUME_CLAIMS, &claim, "status", change));
            }
        }
        if self.requests.is_empty() && self.release() { Turn::Next(Step::Succeeded) } else { Turn::Busy(String::new()) }
    }

    /// Withdraws the requests for backups, and has the new data deleted.
    pub(super) fn discard(&mut self) {
        for record in &self.status.volumes {
            let names = [false, true].map(|is_last| request_name(record, is_last));
            let requests =
                names.iter().filter_map(|name| get(self.caches, &VOLUME_BACKUPS, &self.spec.namespace, name));
            let is_unsaved = |it: VolumeBackup| it.status.is_none_or(|status| status.id.is_none());
            let unsaved = requests.filter(|it| VolumeBackup::deserialize(it).is_ok_and(is_unsaved) && !is_deleting(it));
            self.requests
                .extend(unsaved.map(|request| delete(VOLUME_BACKUPS, &request, "its VolumeRestore is being undone")));
            let is_in_use = self.volume(&record.name).is_some_and(|own| handle(&own) == record.other);
            let other = self.volume(&record.other).filter(|other| handle(other) == record.other && !is_in_use);
            if let Some(other) =
                other.filter(|it| reclaim_policy(it) != "Delete" || !annotation(it, RESTORING).is_empty())
            {
                let spec = json!({"persistentVolumeReclaimPolicy": "Delete"});
                let change = json!({"metadata": {"annotations": {RESTORING: null}}, "spec": spec});
                self.requests.push(patch(PERSISTENT_VOLUMES, &other, "", change));
            }
        }
    }
}
