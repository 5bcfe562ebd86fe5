//! The Node's `status.volumesInUse`, which keeps the attach controller from detaching a volume.
//!
//! A volume is listed before the node checks that it is attached, and stays listed until it is unstaged.

use std::collections::BTreeSet;
use std::time::Duration;

use client::storage::{CsiVolume, FENCED_VOLUMES, annotation};
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::VolumeManager;
use crate::base::api_errors::ErrorLog;
use crate::volumes::VolumeError;
use crate::volumes::plugin::VolumeSpec;

const RETRY: Duration = Duration::from_secs(1);

impl VolumeManager {
    /// Jobs are read first: one that has been released cannot add a record afterwards.
    fn in_use(&self) -> BTreeSet<String> {
        let mut names = self.of_jobs(|job| job.attachment.clone());
        names.extend(self.operations.attachments());
        names
    }

    /// Returns the Node as it is after the write.
    pub(super) async fn report(&self) -> Result<Node, kube::Error> {
        let _turn = self.reporting.lock().await;
        let names = Some(self.in_use()).filter(|names| !names.is_empty());
        let fenced = Some(self.fenced_volumes()).filter(|names| !names.is_empty());
        let metadata = json!({ "annotations": { FENCED_VOLUMES: fenced } });
        let patch = Patch::Merge(json!({ "metadata": metadata, "status": { "volumesInUse": names } }));
        let nodes: Api<Node> = Api::all(self.config.client.clone());
        nodes.patch_status(&self.config.node_name, &PatchParams::default(), &patch).await
    }

    /// The caller's job lists `attachment` already.
    pub(super) async fn check_attached(&self, attachment: &str, spec: &VolumeSpec) -> Result<(), VolumeError> {
        let node = self.report().await.map_err(VolumeError::api("the node", &self.config.node_name))?;
        // Its error says more than the Node's status.
        if !CsiVolume::parse(attachment).is_some_and(|volume| volume.is_built_in()) {
            self.csi.publish_context(spec).await?;
        }
        let status = node.status.unwrap_or_default();
        // The controller takes a fenced volume only from a Node that it sees as unreachable.
        let is_unreachable = status.conditions.iter().flatten().any(|it| it.type_ == "Ready" && it.status == "Unknown");
        if !is_unreachable && status.volumes_attached.iter().flatten().any(|volume| volume.name == attachment) {
            return Ok(());
        }
        let message =
            "the Node's status does not list the volume as attached yet: see the pod's FailedAttachVolume Events";
        Err(VolumeError::Waiting(message.to_owned()))
    }

    fn is_reported(&self) -> bool {
        let (wanted, fenced) = (self.in_use(), self.fenced_volumes());
        self.node.borrow().as_ref().is_none_or(|node| {
            let listed = node.status.iter().flat_map(|status| status.volumes_in_use.iter().flatten());
            listed.cloned().collect::<BTreeSet<String>>() == wanted
                && annotation(&node.metadata, FENCED_VOLUMES).unwrap_or_default() == fenced
        })
    }

    /// Never returns.
    pub(super) async fn keep_reporting(&self) {
        let (mut node, mut pods, mut records) = (self.node.clone(), self.pods.subscribe(), self.operations.subscribe());
        let mut guarded = self.guarded.subscribe();
        let mut errors = ErrorLog::new("report the volumes in use");
        loop {
            if !self.is_reported() {
                if let Err(error) = self.report().await {
                    errors.failed(&error);
                    tokio::time::sleep(RETRY).await;
                    continue;
                }
                errors.succeeded();
            }
            tokio::select! {
                Ok(()) = node.changed() => {}
                _ = pods.changed() => {}
                _ = records.changed() => {}
                _ = guarded.changed() => {}
            }
        }
    }
}
