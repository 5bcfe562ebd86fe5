//! The node's half of a claim's expansion: grow the file system, and then report the new capacity.
//!
//! A node may not watch claims, so each mounted claim is read periodically.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use super::job::Job;
use super::operations::Placement;
use super::retry::Retry;
use super::source;
use crate::pod::namespace;
use crate::volumes::VolumeError;
use crate::volumes::plugin::Published;

const PERIOD: Duration = Duration::from_secs(10);
const PENDING: &str = "FileSystemResizePending";
/// The conditions that end with the expansion.
const CONDITIONS: [&str; 4] = ["Resizing", PENDING, "ControllerResizeError", "NodeResizeError"];

impl Job {
    /// `claim` is as it was when the volume was mounted.
    pub(super) async fn keep_expanding(&self, placement: &Placement, claim: Option<PersistentVolumeClaim>) {
        let Some(mut claim) = claim else { return };
        let (name, mut size) = (claim.metadata.name.clone().unwrap_or_default(), capacity(&claim));
        let mut retry = Retry::new(|problem| self.warn("VolumeResizeFailed", "MountVolume.NodeExpandVolume", problem));
        // The size that the driver has refused for as long as this pod has the volume.
        let mut refused = None;
        loop {
            let mut pause = PERIOD;
            // A volume with several nodes is expanded on each, also after the first has reported the new capacity.
            if (waits_for_node(&claim) || capacity(&claim) > size) && refused != Some(requested(&claim)) {
                match retry.attempt(self.expand(placement, &claim)).await {
                    Ok(bytes) => size = bytes,
                    Err(VolumeError::Refused(why)) => {
                        refused = Some(requested(&claim));
                        let fix = "change the claim's request, or delete its pods so that it is tried when they start";
                        self.warn("VolumeResizeFailed", "MountVolume.NodeExpandVolume", format!("{why}; {fix}"));
                    }
                    Err(error) => pause = retry.failed(&error).max(PERIOD),
                }
            }
            if !self.pause(pause).await {
                return;
            }
            if let Ok(current) = source::read_claim(&self.manager.config.client, namespace(&self.pod), &name).await {
                claim = current;
            }
        }
    }

    /// Returns the new size.
    async fn expand(&self, placement: &Placement, claim: &PersistentVolumeClaim) -> Result<u64, VolumeError> {
        let client = &self.manager.config.client;
        let spec = source::of_claim(client, claim).await?;
        let size = bytes(spec.source.capacity.as_ref());
        let Some(turn) = self.manager.operations.turn(placement).await else { return Ok(size) };
        placement.plugin.expand(Published { spec: &spec, ..placement.published() }, size).await?;
        drop(turn);
        if waits_for_node(claim) {
            let api: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace(&self.pod));
            let name = claim.metadata.name.as_deref().unwrap_or_default();
            let patch = Patch::Merge(finished(claim, spec.source.capacity.as_ref()));
            match api.patch_status(name, &PatchParams::default(), &patch).await {
                Ok(_) => {}
                // The next round sees the changed claim.
                Err(kube::Error::Api(status)) if status.code == 409 => return Ok(size),
                Err(error) => return Err(VolumeError::Unmet(format!("cannot update the claim's status: {error}"))),
            }
        }
        let message = format!("MountVolume.NodeExpandVolume succeeded for volume {:?}", self.volume.name);
        self.events.tell("FileSystemResizeSuccessful", message);
        Ok(size)
    }
}

fn bytes(resources: Option<&BTreeMap<String, Quantity>>) -> u64 {
    let storage = crate::pod::resources::amount(resources, "storage");
    storage.and_then(|storage| u64::try_from(storage.value()).ok()).unwrap_or(0)
}

fn capacity(claim: &PersistentVolumeClaim) -> u64 {
    bytes(claim.status.as_ref().and_then(|status| status.capacity.as_ref()))
}

fn requested(claim: &PersistentVolumeClaim) -> u64 {
    bytes(claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref()))
}

/// Whether the resizer has done its half. Older resizers set only the condition.
fn waits_for_node(claim: &PersistentVolumeClaim) -> bool {
    let Some(status) = &claim.status else { return false };
    match status.allocated_resource_statuses.as_ref().and_then(|states| states.get("storage")) {
        Some(state) => matches!(state.as_str(), "NodeResizePending" | "NodeResizeInProgress"),
        None => status.conditions.iter().flatten().any(|it| it.type_ == PENDING && it.status == "True"),
    }
}

/// The patch that completes the expansion, unless the claim has changed.
fn finished(claim: &PersistentVolumeClaim, capacity: Option<&BTreeMap<String, Quantity>>) -> Value {
    let conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let kept = Vec::from_iter(conditions.filter(|condition| !CONDITIONS.contains(&condition.type_.as_str())));
    json!({
        "metadata": { "resourceVersion": claim.metadata.resource_version },
        "status": { "capacity": capacity, "conditions": kept, "allocatedResourceStatuses": { "storage": null } },
    })
}
