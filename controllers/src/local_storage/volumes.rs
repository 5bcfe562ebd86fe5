//! A node's existing volumes: expansion, deletion, and warnings when the node or its disk is gone.

use std::collections::BTreeSet;

use apimachinery::view::core::v1::{Node, PersistentVolume, PersistentVolumeClaim as Claim};
use apimachinery::view::{self, View as _};
use client::storage::NODE_LOST;
use kontiki_api::local_storage::{DIRECTORY, DRIVER, Form, HOLD, POOL, SNAPSHOT_PREFIX, TYPE, image_size, is_handle};
use kontiki_api::node_storage::{NodeStorageStatus, Task};
use kontiki_api::phrase::NODE_DELETED;
use kontiki_api::repository::{STATE, State};
use serde_json::{Value, json};

use super::claims::REPEAT;
use super::restores::handles_in_exchange;
use super::{NodePlan, about, annotation, bytes, delete, is_block, patch, size, trash};
use crate::framework::caches::local_volumes::HOSTNAME;
use crate::framework::caches::resources::{PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES};
use crate::framework::plan::normal;
use crate::shared::storage_objects::{
    attribute, capacity, claim_of, handle, handle_for, is_deleting, let_go, reclaim_policy, storage,
};

/// Keeps a volume that is deleted before its claim until its data is gone.
pub(super) const FINALIZER: &str = "local.kontiki.io/delete-data";
/// On the volume for the new data of a VolumeRestore: the task that fills it, as JSON.
pub(super) const RESTORING: &str = "local.kontiki.io/restoring";
const ORPHAN_REPEAT: std::time::Duration = std::time::Duration::from_secs(1800);
const RESIZE_PENDING: &str = "FileSystemResizePending";

pub(super) fn form_of(volume: &Value) -> Form {
    Form::of(attribute(volume, TYPE).unwrap_or_default(), is_block(volume))
}

pub(super) fn is_provisioned(volume: &Value) -> bool {
    PersistentVolume::of(volume).spec().csi().driver() == DRIVER
}

pub(super) fn is_image(volume: &Value) -> bool {
    is_provisioned(volume) && attribute(volume, TYPE) != Some(DIRECTORY)
}

/// Whether it has gone without a wrapper that its size allows. A disk without reflinks then takes long to copy it.
pub(super) fn is_large_and_plain(volume: &Value) -> bool {
    is_image(volume)
        && attribute(volume, kontiki_api::local_storage::WRAP) == Some("false")
        && capacity(volume) >= 1 << 30
}

/// The node affinity of a volume on this node.
pub(super) fn on_node(node: &str) -> Value {
    let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]});
    json!({"required": {"nodeSelectorTerms": [term]}})
}

/// Whether a node's report shows another disk than that of the volume.
pub(super) fn has_lost(report: &NodeStorageStatus, volume: &Value) -> bool {
    let pool = attribute(volume, POOL);
    pool.is_some_and(|pool| report.pool != pool) && !report.images.contains_key(handle(volume))
}

/// A node's room and its number of images, once it has created and grown all its volumes.
pub(super) fn room_after_promises(report: &NodeStorageStatus, volumes: &[Value]) -> (u64, usize) {
    let (mut room, mut images) = (report.available, report.images.len());
    for volume in
        volumes.iter().filter(|it| is_image(it) && !report.deleted.contains(handle(it)) && !has_lost(report, it))
    {
        let present = report.images.get(handle(volume)).copied();
        room = room.saturating_sub(image_size(capacity(volume), is_block(volume)).saturating_sub(present.unwrap_or(0)));
        images += usize::from(present.is_none());
    }
    (room, images)
}

fn conditions_except(claim: &Value, kind: &str) -> Vec<Value> {
    let all = Claim::of(claim).status().conditions().iter();
    all.filter(|condition| condition.type_() != kind).map(|condition| condition.to_json()).collect()
}

impl NodePlan<'_> {
    /// Takes from the node's room what it has not created or grown yet.
    pub(super) fn count_promises(&mut self, volumes: &[Value]) {
        if let Some(report) = &self.report {
            (self.room, self.images) = room_after_promises(report, volumes);
        }
    }

    /// Does what each volume needs, and returns those whose data the node must delete.
    pub(super) fn tend_volumes<'v>(&mut self, volumes: &'v [Value]) -> Vec<&'v Value> {
        let mut to_delete = Vec::new();
        for volume in volumes {
            if let Some(claim) = claim_of(self.caches, volume) {
                self.warn_of_loss(volume, &claim);
                if is_provisioned(volume) && Claim::of(&claim).status().phase() == "Bound" {
                    self.expand(volume, &claim, &self.now.strftime("%FT%TZ").to_string());
                    self.back_up(volume, &claim);
                }
            } else if let Ok(task) = serde_json::from_str(annotation(volume, RESTORING))
                && reclaim_policy(volume) == "Retain"
                && !is_deleting(volume)
            {
                // The VolumeRestore reads the outcome.
                self.want(Task::Restore(task));
            } else if is_provisioned(volume) && self.reclaim(volume, volumes) {
                to_delete.push(volume);
            }
        }
        to_delete
    }

    /// Warns for as long as this is called.
    pub(super) fn warn(&mut self, object: &Value, reason: &str, message: String) {
        self.plan.warn(&about(object), reason, message);
        self.plan.wake(REPEAT);
    }

    /// Data without a PersistentVolume is newer than a restored backup, or was retained.
    pub(super) fn warn_of_orphans(&mut self, volumes: &[Value], claims: &[Value]) {
        let mut known = BTreeSet::from_iter(volumes.iter().map(|it| handle(it).to_owned()));
        known.extend(claims.iter().map(handle_for));
        known.extend(handles_in_exchange(self.caches));

        let stored = self.report.iter().flat_map(|report| report.stored.keys());
        let orphans = stored.filter(|handle| !known.contains(*handle) && !handle.starts_with(SNAPSHOT_PREFIX)).count();
        if orphans > 0 {
            let message = format!(
                "the node has the data of volumes without a PersistentVolume ({orphans}): see `kontiki volume list`, and use or \
                 delete each after `kontiki volume adopt`"
            );
            self.plan.warn(&client::event_recorder::node_reference(self.name), "OrphanedVolumes", message);
            self.plan.wake(ORPHAN_REPEAT);
        }
    }

    /// Why the node cannot have the volume's data any more.
    pub(super) fn loss_of(&self, volume: &Value) -> Option<String> {
        let name = self.name;
        if self.node.is_null() {
            return Some(format!("node {name} {NODE_DELETED}"));
        }
        has_lost(self.report.as_ref()?, volume)
            .then(|| format!("node {name} has been reinstalled, or its disk is not mounted"))
    }

    pub(super) fn is_unreachable(&self) -> bool {
        let mut conditions = Node::of(&self.node).status().conditions().iter();
        conditions.any(|condition| condition.type_() == "Ready" && condition.status() == "Unknown")
    }

    fn warn_of_loss(&mut self, volume: &Value, claim: &Value) {
        let (reason, state) = match self.loss_of(volume) {
            // A restore is at work.
            _ if !annotation(volume, HOLD).is_empty() => return self.record_loss(claim, None),
            Some(loss) => ("VolumeNodeGone", loss),
            None if self.is_unreachable() => ("VolumeNodeUnreachable", format!("node {} is unreachable", self.name)),
            None => return self.record_loss(claim, None),
        };
        let restore = State::parse(annotation(volume, STATE)).backups.last().map(|backup| {
            let namespace = view::metadata(claim).namespace();
            let name = view::metadata(claim).name();
            format!(
                "or go back to its backup of {:.0} with `kontiki volume restore -n {namespace} {name}`, ",
                backup.time
            )
        });
        let restore = restore.unwrap_or_default();
        let message = format!(
            "{state}, and this claim's data is only there, so its pods cannot run elsewhere. Bring the node back with its disk, \
             {restore}or give up the data: delete this claim and then its pods, which a StatefulSet recreates with an empty volume"
        );
        self.record_loss(claim, Some((reason, &message)));
        self.warn(claim, reason, message);
    }

    /// Unlike an Event, the claim's condition goes when the loss has ended.
    fn record_loss(&mut self, claim: &Value, loss: Option<(&str, &str)>) {
        let own = Claim::of(claim).status().conditions().iter().find(|condition| condition.type_() == NODE_LOST);
        if own.map(|own| (own.reason(), own.message())) != loss {
            let mut conditions = conditions_except(claim, NODE_LOST);
            let now = self.now.strftime("%FT%TZ").to_string();
            conditions.extend(loss.map(|(reason, message)| {
                json!({"type": NODE_LOST, "status": "True", "reason": reason, "message": message, "lastTransitionTime": now})
            }));
            self.requests.push(patch(
                PERSISTENT_VOLUME_CLAIMS,
                claim,
                "status",
                json!({"status": {"conditions": conditions}}),
            ));
        }
    }

    /// Takes the next step for a volume without a claim, and returns whether the node must delete its data.
    fn reclaim(&mut self, volume: &Value, all: &[Value]) -> bool {
        let phase = PersistentVolume::of(volume).status().phase();
        let has_twin = || all.iter().filter(|other| handle(other) == handle(volume)).count() > 1;
        let is_due = phase == "Released" && reclaim_policy(volume) == "Delete";
        if !is_due || !is_handle(handle(volume)) || has_twin() {
            // The binder has yet to release a volume that is still Bound or Pending.
            if matches!(phase, "Released" | "Available" | "Failed") {
                self.let_go(volume);
            }
            return false;
        }
        if let Some(loss) = self.loss_of(volume) {
            let message = format!(
                "cannot delete the data, because {loss}. It is deleted if the node returns; to forget it, run `kubectl delete pv {}`",
                view::metadata(volume).name()
            );
            self.warn(volume, "VolumeFailedDelete", message);
            self.let_go(volume);
            return false;
        }
        if self.report.as_ref().is_some_and(|report| trash::is_disposed_of(report, volume)) {
            match is_deleting(volume) {
                true => self.let_go(volume),
                false => self.requests.push(delete(PERSISTENT_VOLUMES, volume, "its node has reclaimed its data")),
            }
        } else if self.is_unreachable() {
            let message =
                format!("the data is deleted when node {} returns; if it will not, delete the Node", self.name);
            self.warn(volume, "VolumeFailedDelete", message);
        }
        true
    }

    /// Removes the finalizer of a volume that is being deleted.
    fn let_go(&mut self, volume: &Value) {
        self.requests.extend(let_go(PERSISTENT_VOLUMES, volume, FINALIZER));
    }

    /// First raises the volume's capacity, then asks the node to grow it.
    fn expand(&mut self, volume: &Value, claim: &Value, now: &str) {
        let request = storage(Claim::of(claim).spec().resources().requests());
        let status = Claim::of(claim).status();
        let current = storage(PersistentVolume::of(volume).spec().capacity());
        if bytes(request) <= bytes(storage(status.capacity())) {
            return;
        }
        if bytes(request) > bytes(current) {
            return self.raise_capacity(volume, claim, request);
        }
        let is_asked = bytes(storage(status.allocated_resources())) == bytes(current)
            && status.allocated_resource_statuses().contains_key("storage");
        let change = if !is_image(volume) {
            json!({"capacity": {"storage": current}})
        } else if is_asked {
            return;
        } else {
            let mut conditions = conditions_except(claim, RESIZE_PENDING);
            conditions.push(json!({
                "type": RESIZE_PENDING, "status": "True", "lastTransitionTime": now,
                "message": "Waiting for the node to grow the volume, which it does when a pod uses it.",
            }));
            json!({
                "allocatedResources": {"storage": current}, "allocatedResourceStatuses": {"storage": "NodeResizePending"},
                "conditions": conditions,
            })
        };
        self.requests.push(patch(PERSISTENT_VOLUME_CLAIMS, claim, "status", json!({"status": change})));
    }

    fn raise_capacity(&mut self, volume: &Value, claim: &Value, request: &Value) {
        let [old, new] = [capacity(volume), bytes(request)].map(|capacity| image_size(capacity, is_block(volume)));
        let more = if is_image(volume) { new - old } else { 0 };
        let Some(left) = self.room.checked_sub(more) else {
            let (name, room) = (self.name, size(self.room));
            let message = format!("node {name} has room for {room} more: free some disk space there, or request less");
            return self.warn(claim, "VolumeResizeFailed", message);
        };
        self.room = left;
        // Whoever sees the larger volume must see what was allocated to its claim.
        if bytes(storage(Claim::of(claim).status().allocated_resources())) != bytes(request) {
            let status = json!({"allocatedResources": {"storage": request}, "allocatedResourceStatuses": null});
            return self.requests.push(patch(PERSISTENT_VOLUME_CLAIMS, claim, "status", json!({"status": status})));
        }
        let message = format!("Growing the volume to {}", request.as_str().unwrap_or_default());
        let event = normal(&about(claim), "Resizing", message);
        self.requests.push(
            patch(PERSISTENT_VOLUMES, volume, "", json!({"spec": {"capacity": {"storage": request}}})).say(event),
        );
    }
}
