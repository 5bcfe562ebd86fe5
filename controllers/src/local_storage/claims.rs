//! Provisions the claims that the scheduler has assigned to a node, and explains those that no node can serve.

use std::time::Duration;

use apimachinery::view::View as _;
use apimachinery::view::core::v1::{PersistentVolume, PersistentVolumeClaim as Claim};
use apimachinery::view::storage::v1::StorageClass;
use client::Key;
use client::storage::SELECTED_NODE;
use kontiki_api::local_storage::{DIRECTORY, DRIVER, POOL, PREFILL, TRASH, TYPE, WRAP, image_size, largest_volume};
use kontiki_api::node_storage::{Outcome, Task};
use kontiki_api::volume_backup::annotation::RESTORED_FROM;
use serde_json::{Value, json};

use super::backup_settings::BackupSettings;
use super::sources::{self, Fill, activity};
use super::volumes::{FINALIZER, on_node};
use super::{NodePlan, about, annotation, classes, is_block, json_of, report_of, reporting_nodes, size, trash};
use crate::framework::caches::Caches;
use crate::framework::caches::resources::{PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES};
use crate::framework::plan::{Plan, normal, warning};
use crate::shared::storage_objects::{
    PROVISIONING_FAILED as FAILED, annotate, class_of_pending, create_volume, handle_for, new_volume, requested,
    storage_of_size,
};
use crate::shared::storage_tasks::{self, LOCAL_OWNER};

/// How often a data source is looked at until it can be used.
const SOURCE_WAIT: Duration = Duration::from_secs(2);
/// A claim is told this often how far its volume is filled.
const PROGRESS_SECONDS: i64 = 10;
/// Events expire, so a warning is repeated while it holds.
pub(super) const REPEAT: Duration = Duration::from_secs(60);

/// The type of the claim's volume. The error says why it can have none.
pub(super) fn volume_type<'a>(claim: &Value, class: &'a Value) -> Result<&'a str, String> {
    let kind = classes::volume_type(class)?;
    let spec = Claim::of(claim).spec();
    let why = if spec.access_modes().iter().any(|mode| mode.ends_with("Many")) {
        "a local volume is on one node: use the access mode ReadWriteOnce, which pods on that node can share, or a shared class"
    } else if kind == DIRECTORY && is_block(claim) {
        "a directory is not a block device: use the class `local`"
    } else if spec.selector().is_set() {
        "a claim with a selector is not provisioned: remove the selector, or create a matching volume"
    } else if !spec.volume_attributes_class_name().unwrap_or_default().is_empty() {
        "local volumes have no attributes: remove volumeAttributesClassName"
    } else {
        return Ok(kind);
    };
    Err(why.to_owned())
}

/// Warns of a pending claim that cannot be provisioned, even before it has a pod.
pub(super) fn explain(caches: &Caches, key: &Key) -> Plan {
    let mut plan = Plan::default();
    let claim = caches.get(&PERSISTENT_VOLUME_CLAIMS, key).as_ref().map_or_default(json_of);
    let Some(class) = class_of_pending(caches, &claim, DRIVER) else { return plan };
    let kind = volume_type(&claim, &class);
    match kind.as_ref().map(|kind| sources::of(caches, &claim, kind)) {
        Ok(Ok(Some(Fill { node: Some(node), .. }))) => {
            if annotation(&claim, SELECTED_NODE) != node {
                plan.request(annotate(PERSISTENT_VOLUME_CLAIMS, &claim, &json!({SELECTED_NODE: node})));
            }
            // The source may go.
            plan.wake(REPEAT);
            return plan;
        }
        Ok(Err(why)) => {
            plan.warn(&about(&claim), FAILED, why);
            plan.wake(SOURCE_WAIT);
            return plan;
        }
        Ok(Ok(_)) | Err(_) => {}
    }
    let why = match kind {
        Err(why) => Some(why),
        Ok(kind) if kind == DIRECTORY || !annotation(&claim, SELECTED_NODE).is_empty() => None,
        Ok(_) => lack_of_room(caches, &claim),
    };
    if let Some(why) = why {
        plan.warn(&about(&claim), FAILED, why);
        plan.wake(REPEAT);
    }
    plan
}

fn lack_of_room(caches: &Caches, claim: &Value) -> Option<String> {
    let needed = image_size(requested(claim), is_block(claim));
    let (mut most, mut unavailable) = (None, None);
    for node in reporting_nodes(caches) {
        let Some(report) = report_of(caches, &node) else { continue };
        match report.unavailable {
            Some(why) => unavailable = Some(format!("on {node}, {why}")),
            None if report.available >= needed => return None,
            None => most = most.max(Some(report.available)),
        }
    }
    let other = format!("or use the class `{}`, which reserves nothing", classes::DIRECTORIES);
    match most {
        Some(most) => {
            let (wanted, most) = (size(requested(claim)), size(largest_volume(most)));
            Some(format!(
                "no node has room for {wanted}, the most is {most}: request less, free some disk space, {other}"
            ))
        }
        None => unavailable.map(|why| format!("no node can have volumes of this class: {why}, {other}")),
    }
}

impl NodePlan<'_> {
    /// Creates the claim's volume, or returns the claim to the scheduler. One with a data source gets it when the data is complete.
    pub(super) fn provision(&mut self, claim: &Value) {
        let Some(class) = class_of_pending(self.caches, claim, DRIVER) else { return };
        let Ok(kind) = volume_type(claim, &class) else { return };
        if self.caches.named(&PERSISTENT_VOLUMES, handle_for(claim)).is_some() {
            return;
        }
        let mut fill = match sources::of(self.caches, claim, kind) {
            Ok(fill) if fill.as_ref().and_then(|fill| fill.node.as_deref()).is_none_or(|node| node == self.name) => {
                fill
            }
            // `explain` says why.
            Ok(_) | Err(_) => return self.plan.wake(SOURCE_WAIT),
        };
        let is_unwrapped = kind != DIRECTORY && !BackupSettings::of_json(self.caches, claim).wants_wrapper();
        match fill.as_mut().map(|fill| &mut fill.task) {
            Some(Task::Copy(task)) => task.unwrapped = is_unwrapped,
            Some(Task::Restore(task)) => task.unwrapped = is_unwrapped,
            _ => {}
        }
        // A task that has begun has taken its room.
        let has_begun =
            fill.as_ref().is_some_and(|it| self.turns.has_place(&storage_tasks::key(LOCAL_OWNER, &it.task)));
        let capacity = fill.as_ref().map_or_else(|| requested(claim), |fill| fill.capacity);
        let pool = match (self.reserve(claim, capacity, if has_begun { DIRECTORY } else { kind }), &fill) {
            (Ok(pool), _) => pool,
            (Err(why), Some(Fill { node: Some(node), .. })) => {
                return self.warn(
                    claim,
                    FAILED,
                    format!("the data source ties the claim to node {node}, and {why}: free some disk space there"),
                );
            }
            (Err(why), _) => {
                let deselect = annotate(PERSISTENT_VOLUME_CLAIMS, claim, &json!({SELECTED_NODE: null}));
                let message = format!("node {} cannot have the volume: {why}; the pod is scheduled again", self.name);
                return self.requests.push(deselect.say(warning(&about(claim), FAILED, message)));
            }
        };
        let attributes = [
            (TYPE, Some(kind)),
            (POOL, Some(pool.as_str())),
            (WRAP, is_unwrapped.then_some("false")),
            (PREFILL, StorageClass::of(&class).parameters().get(PREFILL)),
            (TRASH, trash::is_skipped_by(claim, &class).then_some("false")),
        ];
        let attributes = Value::from_iter(attributes.into_iter().filter_map(|(name, value)| Some((name, value?))));
        let mut body = new_volume(claim, &class, FINALIZER, &attributes);
        let mut volume = PersistentVolume::edit(&mut body);
        volume.spec().node_affinity().set_json(on_node(self.name));
        if capacity > requested(claim) {
            volume.spec().capacity().set_json(storage_of_size(capacity));
        }
        if let Some(Fill { task, .. }) = fill {
            match self.want(task.clone()) {
                None if has_begun => return self.tell_progress(claim, &task),
                None => return,
                Some(Outcome { error: Some(why), .. }) => return self.warn(claim, FAILED, why),
                Some(Outcome { ref backups, .. }) if let Some(backup) = backups.last() => {
                    volume
                        .metadata()
                        .annotations()
                        .insert(RESTORED_FROM, format!("{} of {:.0}", backup.id, backup.time));
                }
                Some(_) => {}
            }
        }
        self.requests.push(create_volume(claim, body));
    }

    /// Any change on the node leads here, so the clock decides when progress is worth an Event.
    fn tell_progress(&mut self, claim: &Value, task: &Task) {
        let key = storage_tasks::key(LOCAL_OWNER, task);
        let (progress, past) =
            (self.report.as_ref().and_then(|it| it.progress.get(&key)), self.now.as_second() % PROGRESS_SECONDS);
        if progress.is_some() {
            self.plan.wake(Duration::from_secs((PROGRESS_SECONDS - past).unsigned_abs()));
        }
        if progress.is_none() || past == 0 {
            let message = format!("Node {} is {}", self.name, activity(progress));
            self.plan.events.push(normal(&about(claim), "Provisioning", message));
        }
    }

    /// Takes the claim's share of the node's room, and returns the pool's ID.
    fn reserve(&mut self, claim: &Value, capacity: u64, kind: &str) -> Result<String, String> {
        let pool = self.report.as_ref().map(|report| report.pool.clone()).ok_or("it reports no local storage")?;
        if kind == DIRECTORY {
            return Ok(pool);
        }
        if let Some(why) = self.refusal_of_images() {
            return Err(why);
        }
        let left = self.room.checked_sub(image_size(capacity, is_block(claim)));
        self.room = left.ok_or_else(|| format!("it has room for {}", size(largest_volume(self.room))))?;
        self.images += 1;
        Ok(pool)
    }
}
