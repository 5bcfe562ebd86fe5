//! The attach controller: a VolumeAttachment for each CSI volume and node where a pod needs it, and the nodes' `volumesAttached`.
//!
//! A key is a volume's unique name, so all decisions about one volume are made in sequence, and none is kept in memory.
//!
//! - A volume for one node is attached only when the store has no other VolumeAttachment of it, not even one that is being detached.
//! - A node lists a volume in `volumesInUse` before it looks for it in `volumesAttached`. This controller removes it from
//!   `volumesAttached`, on the condition that the node has not changed since it did not use it, before it detaches. So one of the two
//!   always sees the other.
//! - A node that uses a volume keeps it however long it is silent, until it is tainted as out of service, or deleted and rid of its
//!   pods, or until its fence has run out if it has declared the volume as fenced.
//! - No driver attaches iSCSI volumes and shared claims for one node: their VolumeAttachment alone gives them to a node.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::env::InjectedBug;
use apimachinery::view::{Unstructured, View as _};
use client::Key;
use client::storage::{CsiVolume, RESTORED};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::framework::caches::resources::{
    CSI_DRIVERS, NODES, PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS, VOLUME_ATTACHMENTS,
};
use crate::framework::caches::storage::ATTACHED_VOLUME;
use crate::framework::plan::{Action, Deletion, Plan, PlannedRequest, Precondition, normal, warning};
use crate::framework::{Context, Controller, Watch};
use crate::meta::at_revision;
use crate::shared::forced_deletion::confirm;

mod view;
mod watches;

use view::{Attachment, NodeState, Place, Use};

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "attach_detach",
    component: "attachdetach-controller",
    workers: 4,
    watches: &[
        Watch::of(PODS, watches::of_pod),
        Watch::of(PERSISTENT_VOLUME_CLAIMS, watches::of_claim),
        Watch::of(PERSISTENT_VOLUMES, watches::of_volume),
        Watch::of(VOLUME_ATTACHMENTS, watches::of_attachment),
        Watch::of(NODES, watches::of_node),
        Watch::of(CSI_DRIVERS, watches::of_driver),
    ],
    reconcile: |context, item| {
        let volume = CsiVolume::parse(&item.key.name)?;
        Some(View { places: view::places(context, &volume), name: &item.key.name, volume, context }.plan())
    },
};

/// A driver that has not answered after this long is reported.
const SILENCE: Duration = Duration::from_secs(15);
/// The Event of a waiting pod is repeated this often, so that it does not expire.
const REPEAT: Duration = Duration::from_secs(60);
/// After a restore, nodes get this long to report the volumes that they have got since the backup.
const RESTORE_WAIT: Duration = Duration::from_secs(40);
const FAILED: &str = "FailedAttachVolume";

struct View<'a> {
    context: &'a Context<'a>,
    volume: CsiVolume,
    /// The volume's unique name.
    name: &'a str,
    /// By node.
    places: BTreeMap<String, Place>,
}

/// The name under which the node and the driver look for the attachment.
fn attachment_name(volume: &CsiVolume, node: &str) -> String {
    format!("csi-{}", hex::encode(Sha256::digest([volume.handle.as_str(), volume.driver.as_str(), node].concat())))
}

impl View<'_> {
    fn plan(&self) -> Plan {
        let exclusive = self.places.values().flat_map(|place| &place.uses).any(|used| used.single_node);
        let unneeded = self.places.iter().filter(|(_, place)| place.uses.is_empty());
        let detachments = unneeded.map(|(node, place)| {
            let mut part = Plan::default();
            self.detach(&mut part, node, place);
            part
        });
        let mut parts = vec![Plan::of(detachments)];

        let mut holder = self.holder();
        for (node, place) in &self.places {
            let (Some(first), Some(state)) = (place.uses.first(), &place.node) else { continue };
            let part = parts.push_mut(Plan::default());
            if let Some(attachment) = &place.attachment {
                if !(exclusive && self.waits_for_others(part, place, state)) {
                    self.follow(part, place, state, attachment);
                }
                continue;
            }
            if state.lists(self.name) {
                part.request(self.list(state, false));
            }
            match holder.filter(|_| exclusive) {
                Some(holder) => complain(part, place, "Multi-Attach error", &self.why_held(holder, first)),
                None => {
                    self.attach(part, node, first, exclusive);
                    holder = Some(node.as_str());
                }
            }
        }

        // The nodes that share a volume do not wait for each other. A volume for one node is taken away before it is given.
        if !exclusive {
            return Plan::of(parts);
        }
        let mut plan = Plan::default();
        for part in parts {
            plan.together([part]);
        }
        plan
    }

    /// Whether the node must not be told of its attachment yet. After a restore, another may use the volume without one.
    fn waits_for_others(&self, plan: &mut Plan, place: &Place, node: &NodeState) -> bool {
        if node.lists(self.name) {
            return false;
        }
        let waited = self.context.elapsed_since(self.context.watching_since);
        if node.is_restored && waited < RESTORE_WAIT {
            plan.wake(RESTORE_WAIT - waited);
            return true;
        }
        let has_no_pod = |other: &&Place| other.uses.is_empty();
        let mut others = self.places.values().filter(has_no_pod).filter_map(|other| other.node.as_ref());
        let Some(other) = others.find(|other| other.ready && other.may_use(self.name)) else { return false };
        let why = format!("Volume is still mounted on node {}, for a pod that is being stopped", other.key.name);
        complain(plan, place, "Multi-Attach error", &why);
        true
    }

    /// A node that has the volume, or may have it.
    fn holder(&self) -> Option<&str> {
        let hasty = self.context.env.has(InjectedBug::AttachBeforeDetached);
        let holds = |place: &Place| place.attachment.as_ref().is_some_and(|it| !(hasty && it.is_deleting()));
        self.places.iter().find(|(_, place)| holds(place)).map(|(node, _)| node.as_str())
    }

    fn attach(&self, plan: &mut Plan, node: &str, used: &Use, exclusive: bool) {
        if exclusive && !self.context.env.has(InjectedBug::AttachBeforeDetached) {
            let uses = |attachment: &Value, volume: &Key| {
                Unstructured::of(attachment).metadata().annotations().get(ATTACHED_VOLUME) == Some(&*volume.name)
            };
            plan.request(Action::Confirm(Precondition::Unused {
                key: Key::new("", self.name),
                by: VOLUME_ATTACHMENTS,
                uses,
            }));
        }
        let body = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttachment",
            "metadata": {"name": attachment_name(&self.volume, node), "annotations": {ATTACHED_VOLUME: self.name}},
            "spec": {"attacher": self.volume.driver, "nodeName": node, "source": used.source},
        });
        let failed = warning(&used.pod, FAILED, format!("AttachVolume.Attach failed for volume {:?} : ", used.volume));
        plan.request(PlannedRequest::from(Action::Create { resource: VOLUME_ATTACHMENTS, body }).complain(failed));
    }

    /// Tells the node what the driver has done, and the pods why they wait.
    fn follow(&self, plan: &mut Plan, place: &Place, node: &NodeState, attachment: &Attachment) {
        if !attachment.is_annotated {
            let patch = json!({"metadata": {"annotations": {ATTACHED_VOLUME: self.name}}});
            plan.request(Action::patch(VOLUME_ATTACHMENTS, attachment.key(), patch));
        }
        let status = attachment.object.status.clone().unwrap_or_default();
        if self.volume.is_built_in() && !status.attached && !attachment.is_deleting() {
            let patch = json!({"status": {"attached": true}});
            return plan.request(Action::patch_status(VOLUME_ATTACHMENTS, attachment.key(), patch));
        }
        let attached = status.attached && !attachment.is_deleting();
        if attached != node.lists(self.name) {
            if attached && attachment.is_annotated {
                // Changes nothing, and ends the plan if the attachment is being detached by now.
                let patch = at_revision(json!({}), attachment.object.metadata.resource_version.as_deref());
                plan.request(Action::patch(VOLUME_ATTACHMENTS, attachment.key(), patch));
            }
            let mut request = PlannedRequest::from(self.list(node, attached));
            request.on_success = place.uses.first().filter(|_| attached).map(|used| {
                let message = format!("AttachVolume.Attach succeeded for volume {:?} ", used.volume);
                normal(&used.pod, "SuccessfulAttachVolume", message)
            });
            plan.request(request);
        }
        if attached {
            return;
        }
        let waited = self.context.elapsed_since(attachment.received);
        let why = match status.detach_error.or(status.attach_error).and_then(|error| error.message) {
            Some(message) => message,
            None if waited < SILENCE => return plan.wake(SILENCE - waited),
            None => format!(
                "the CSI driver {} has not responded. Install it, or check that its attacher is running. If it needs no attaching, \
                 set attachRequired: false in its CSIDriver",
                self.volume.driver
            ),
        };
        complain(plan, place, "AttachVolume.Attach failed", &format!(": {why}"));
    }

    /// No pod on the node needs the volume.
    fn detach(&self, plan: &mut Plan, name: &str, place: &Place) {
        let attachment = place.attachment.as_ref().filter(|attachment| !attachment.is_deleting());
        let hasty = self.context.env.has(InjectedBug::DetachWhileInUse);
        match &place.node {
            Some(node) if attachment.is_some() && node.may_use(self.name) && !hasty => match &place.fence {
                None => return,
                Some(fence) if !fence.remaining.is_zero() => return plan.wake(fence.remaining),
                Some(fence) => {
                    plan.request(confirm(&fence.lease));
                    plan.request(self.list(node, false));
                }
            },
            // If the node does not list the volume this changes nothing, and ends the plan if the cache is behind.
            Some(node) if attachment.is_some() || node.lists(self.name) => plan.request(self.list(node, false)),
            None if attachment.is_some() => {
                plan.request(Action::confirm_absent(NODES, Key::new("", name), None));
            }
            _ => {}
        }
        if let Some(attachment) = attachment {
            plan.request(Deletion::of(&attachment.object, "no pod on its node needs the volume"));
        }
    }

    /// Adds the volume to the node's `volumesAttached` or removes it, if the node has not changed.
    fn list(&self, node: &NodeState, attached: bool) -> Action {
        let others = node.attached.iter().filter(|volume| volume.name != self.name);
        let mut volumes: Vec<Value> = others.map(|volume| json!(volume)).collect();
        volumes.extend(attached.then(|| json!({"name": self.name, "devicePath": ""})));
        let mut patch = json!({"status": {"volumesAttached": (!volumes.is_empty()).then_some(volumes)}});
        if node.is_restored && self.context.instant >= self.context.watching_since + RESTORE_WAIT {
            Unstructured::edit(&mut patch).metadata().set_json(json!({"annotations": {RESTORED: null}}));
        }
        let patch = at_revision(patch, Some(&node.revision.to_string()));
        Action::patch_status(NODES, node.key.clone(), patch)
    }

    /// Pods of other namespaces are counted, not named.
    fn why_held(&self, holder: &str, waiting: &Use) -> String {
        let place = &self.places[holder];
        let (near, far): (Vec<&Use>, Vec<&Use>) =
            place.uses.iter().partition(|used| used.pod.namespace == waiting.pod.namespace);
        let names: Vec<&str> = near.iter().filter_map(|used| used.pod.name.as_deref()).collect();
        let mut why = match (names.join(", "), far.len()) {
            (names, 0) if names.is_empty() => {
                "Volume is already exclusively attached to one node and can't be attached to another".to_owned()
            }
            (names, 0) => format!("Volume is already used by pod(s) {names}"),
            (names, others) if names.is_empty() => {
                format!("Volume is already used by {others} pod(s) in different namespaces")
            }
            (names, others) => {
                format!("Volume is already used by pod(s) {names} and {others} pod(s) in different namespaces")
            }
        };
        let status = place.attachment.as_ref().and_then(|attachment| attachment.object.status.as_ref());
        if let Some(error) = status.and_then(|status| status.detach_error.as_ref()?.message.as_ref()) {
            why += &format!(". Detaching it from node {holder} failed: {error}");
        } else if place.fence.is_some() {
            why += &format!(". Node {holder} is unreachable, and gives the volume up when its fence has run out");
        } else if place.node.as_ref().is_some_and(|node| !node.ready && !node.out_of_service) {
            why += &format!(
                ". Node {holder} is not ready and may still write to it. If that node is off, run: kubectl taint node {holder} \
                 node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"
            );
        }
        why
    }
}

fn complain(plan: &mut Plan, place: &Place, what: &str, why: &str) {
    let event = |used: &Use| warning(&used.pod, FAILED, format!("{what} for volume {:?} {why}", used.volume));
    plan.events.extend(place.uses.iter().map(event));
    plan.wake(REPEAT);
}

#[cfg(test)]
mod tests;
