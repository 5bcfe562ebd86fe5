//! The CSI plugin: the node service of the drivers that have registered with this agent.

mod node_info;
mod registration;
mod request;
mod values;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, Pod};
use k8s_openapi::api::storage::v1::{CSIDriver, CSIDriverSpec, VolumeAttachment};
use kube::Api;
use parking_lot::Mutex;
use prost::Message;
use proto::kubelet::csi::{self as messages, Empty};
use tonic::{Code, Status};

use super::plugin::{Amounts, Call, Cutoff, Needs, Plugin, Published, Staged, Statistics, VolumeSpec, sha256};
use super::{AtPath as _, KubeletDir, VolumeError, fs_group, unmet};
use crate::base::grpc::{self, unix};
use values::capability;

const NAME: &str = "kubernetes.io/csi";
/// As the kubelet's.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);

/// A registered driver.
#[derive(Debug, Clone, Default)]
struct Driver {
    name: String,
    /// Its registration socket.
    registration: PathBuf,
    /// The socket of its node service.
    endpoint: PathBuf,
    capabilities: Vec<i32>,
    info: messages::NodeInfo,
}

impl Driver {
    fn can(&self, capability: i32) -> bool {
        self.capabilities.contains(&capability)
    }

    /// An inline volume is never staged.
    fn stages(&self, spec: &VolumeSpec) -> bool {
        self.can(capability::STAGE) && spec.inline_in.is_none()
    }

    async fn call<R: Message + Default + 'static>(
        &self,
        method: &str,
        request: &(impl Message + Clone + 'static),
    ) -> Result<R, VolumeError> {
        let path = format!("/csi.v1.Node/{method}");
        unix::call(&self.endpoint, &path, request, CALL_TIMEOUT).await.map_err(|status| self.error(method, &status))
    }

    async fn undo(&self, method: &str, request: &messages::Undo) -> Result<(), VolumeError> {
        self.call::<Empty>(method, request).await.map(drop)
    }

    fn error(&self, method: &str, status: &Status) -> VolumeError {
        let text =
            format!("{method} of the CSI driver {}: {}; see the driver's log", self.name, grpc::describe(status));
        match status.code() {
            Code::FailedPrecondition | Code::OutOfRange | Code::InvalidArgument if method == "NodeExpandVolume" => {
                VolumeError::Refused(text)
            }
            Code::NotFound | Code::InvalidArgument => VolumeError::Unknown(text),
            _ => unmet(text),
        }
    }
}

/// See the module's documentation.
pub(super) struct Csi {
    client: kube::Client,
    node_name: String,
    directory: Arc<KubeletDir>,
    /// Of several with one name, as during the update of a driver, the last is used.
    drivers: Mutex<Vec<Driver>>,
    /// Held while the drivers are written to the API.
    publishing: tokio::sync::Mutex<()>,
}

fn source(spec: &VolumeSpec) -> Result<&CSIPersistentVolumeSource, VolumeError> {
    spec.source.csi.as_ref().ok_or_else(|| unmet("the volume has no csi source"))
}

impl Csi {
    pub(super) fn new(client: kube::Client, node_name: &str, directory: Arc<KubeletDir>) -> Self {
        let (drivers, publishing) = (Mutex::default(), tokio::sync::Mutex::default());
        Self { client, node_name: node_name.to_owned(), directory, drivers, publishing }
    }

    fn driver(&self, name: &str) -> Result<Driver, VolumeError> {
        self.drivers.lock().iter().rfind(|driver| driver.name == name).cloned().ok_or_else(|| {
            let node = &self.node_name;
            VolumeError::Waiting(format!(
                "the CSI driver {name} is not registered on node {node}: install the driver, and check that its node \
                 plugin and its node-driver-registrar run on this node"
            ))
        })
    }

    /// The driver's CSIDriver object, or the defaults without one.
    async fn settings(&self, driver: &str) -> Result<CSIDriverSpec, VolumeError> {
        let api: Api<CSIDriver> = Api::all(self.client.clone());
        let object = api.get_opt(driver).await.map_err(VolumeError::api("the CSIDriver", driver))?;
        Ok(object.map_or_default(|object| object.spec))
    }

    /// What the driver's controller has reported of the attachment; an error until the volume is attached.
    pub(super) async fn publish_context(&self, spec: &VolumeSpec) -> Result<BTreeMap<String, String>, VolumeError> {
        let CSIPersistentVolumeSource { driver, volume_handle, .. } = source(spec)?;
        let name = format!("csi-{}", sha256(&format!("{volume_handle}{driver}{}", self.node_name)));
        let api: Api<VolumeAttachment> = Api::all(self.client.clone());
        let attachment = match api.get_opt(&name).await {
            // A node may read only its own attachments, so one that does not exist is forbidden.
            Err(kube::Error::Api(status)) if status.code == 403 => None,
            result => result.map_err(VolumeError::api("the VolumeAttachment", &name))?,
        };
        let Some(attachment) = attachment else {
            let message = "the volume is not attached to this node yet: see the pod's FailedAttachVolume Events";
            return Err(VolumeError::Waiting(message.to_owned()));
        };
        let status = attachment.status.unwrap_or_default();
        let problem = match status.attach_error.and_then(|error| error.message) {
            _ if attachment.metadata.deletion_timestamp.is_some() => "is being detached".to_owned(),
            _ if status.attached => return Ok(status.attachment_metadata.unwrap_or_default()),
            Some(message) => format!("has failed: {message}"),
            None => format!(
                "is not attached yet: if this lasts, check the external-attacher of {driver}, or set attachRequired: \
                 false in its CSIDriver"
            ),
        };
        Err(VolumeError::Waiting(format!("the VolumeAttachment {name} {problem}")))
    }

    async fn context_if_attached(
        &self,
        spec: &VolumeSpec,
        settings: &CSIDriverSpec,
    ) -> Result<BTreeMap<String, String>, VolumeError> {
        if is_attached(spec, settings) { self.publish_context(spec).await } else { Ok(BTreeMap::new()) }
    }

    fn staging_path(&self, driver: &Driver, volume: Published<'_>) -> String {
        if driver.stages(volume.spec) { self.directory.in_driver(volume.staging) } else { String::new() }
    }
}

fn is_attached(spec: &VolumeSpec, settings: &CSIDriverSpec) -> bool {
    spec.inline_in.is_none() && settings.attach_required != Some(false)
}

impl Plugin for Csi {
    fn name(&self) -> &'static str {
        NAME
    }

    fn volume_id(&self, spec: &VolumeSpec) -> Option<String> {
        spec.source.csi.as_ref().map(|source| format!("{}^{}", source.driver, source.volume_handle))
    }

    /// Some drivers compute this path themselves.
    fn staging_name(&self, id: &str) -> String {
        let (driver, handle) = id.split_once('^').unwrap_or_default();
        format!("{driver}/{}", sha256(handle))
    }

    fn prepare<'a>(&'a self, spec: &'a VolumeSpec) -> Call<'a, Needs> {
        Box::pin(async move {
            let source = source(spec)?;
            let driver = self.driver(&source.driver)?;
            let settings = self.settings(&driver.name).await?;
            request::check_lifecycle(spec, &driver.name, &settings)?;
            let name = format!("{NAME}/{}^{}", driver.name, source.volume_handle);
            Ok(Needs {
                attachment: is_attached(spec, &settings).then_some(name),
                applies_fs_group: !driver.can(capability::MOUNT_GROUP) && request::applies_fs_group(spec, &settings),
                republishes: settings.requires_republish == Some(true),
                may_break: false,
            })
        })
    }

    fn stage<'a>(&'a self, volume: Staged<'a>, pod: &'a Pod) -> Call<'a> {
        Box::pin(async move {
            let source = source(volume.spec)?;
            let driver = self.driver(&source.driver)?;
            if !driver.stages(volume.spec) {
                return Ok(());
            }
            let settings = self.settings(&driver.name).await?;
            let request = messages::Stage {
                volume_id: source.volume_handle.clone(),
                publish_context: self.context_if_attached(volume.spec, &settings).await?,
                staging_path: self.directory.in_driver(volume.staging),
                capability: Some(request::volume_capability(volume.spec, &driver, fs_group(pod)?)),
                secrets: request::secrets(&self.client, source.node_stage_secret_ref.as_ref()).await?,
                volume_context: source.volume_attributes.clone().unwrap_or_default(),
            };
            driver.call::<Empty>("NodeStageVolume", &request).await.map(|_| ())
        })
    }

    fn publish<'a>(&'a self, volume: Published<'a>, pod: &'a Pod) -> Call<'a> {
        Box::pin(async move {
            let source = source(volume.spec)?;
            let driver = self.driver(&source.driver)?;
            let settings = self.settings(&driver.name).await?;
            let mut request = messages::Publish {
                volume_id: source.volume_handle.clone(),
                publish_context: self.context_if_attached(volume.spec, &settings).await?,
                staging_path: self.staging_path(&driver, volume),
                target_path: self.directory.in_driver(volume.target),
                capability: Some(request::volume_capability(volume.spec, &driver, fs_group(pod)?)),
                read_only: volume.read_only,
                secrets: request::secrets(&self.client, source.node_publish_secret_ref.as_ref()).await?,
                volume_context: source.volume_attributes.clone().unwrap_or_default(),
            };
            if settings.pod_info_on_mount == Some(true) {
                request.volume_context.extend(request::pod_info(pod, volume.spec));
            }
            if let Some(tokens) = request::tokens(&self.client, pod, &settings).await? {
                let is_secret = settings.service_account_token_in_secrets == Some(true);
                let map = if is_secret { &mut request.secrets } else { &mut request.volume_context };
                map.insert(request::TOKENS.to_owned(), tokens);
            }
            driver.call::<Empty>("NodePublishVolume", &request).await?;
            if tokio::fs::symlink_metadata(volume.target)
                .await
                .is_err_and(|it| it.kind() == std::io::ErrorKind::NotFound)
            {
                return Err(unmet(format!(
                    "the CSI driver {} has published nothing at {}: its pod must mount /var/lib/kubelet from the node with \
                 mountPropagation: Bidirectional",
                    driver.name, request.target_path
                )));
            }
            Ok(())
        })
    }

    fn unpublish<'a>(&'a self, volume: Published<'a>) -> Call<'a> {
        Box::pin(async move {
            let source = source(volume.spec)?;
            let path = self.directory.in_driver(volume.target);
            let request = messages::Undo { volume_id: source.volume_handle.clone(), path };
            self.driver(&source.driver)?.undo("NodeUnpublishVolume", &request).await
        })
    }

    fn unstage<'a>(&'a self, volume: Staged<'a>) -> Call<'a> {
        Box::pin(async move {
            if volume.spec.inline_in.is_some() {
                return Ok(());
            }
            let source = source(volume.spec)?;
            let driver = self.driver(&source.driver)?;
            let path = self.directory.in_driver(volume.staging);
            let request = messages::Undo { volume_id: source.volume_handle.clone(), path };
            if driver.stages(volume.spec) { driver.undo("NodeUnstageVolume", &request).await } else { Ok(()) }
        })
    }

    fn cutoff(&self, _volume: Staged<'_>) -> Option<Cutoff> {
        Some(Cutoff::Unneeded)
    }

    fn expand<'a>(&'a self, volume: Published<'a>, bytes: u64) -> Call<'a> {
        Box::pin(async move {
            let source = source(volume.spec)?;
            let driver = self.driver(&source.driver)?;
            if !driver.can(capability::EXPAND) {
                return Ok(());
            }
            let request = messages::Expand {
                volume_id: source.volume_handle.clone(),
                volume_path: self.directory.in_driver(volume.target),
                range: Some(messages::CapacityRange { required_bytes: i64::try_from(bytes).unwrap_or(i64::MAX) }),
                staging_path: self.staging_path(&driver, volume),
                capability: Some(request::volume_capability(volume.spec, &driver, None)),
                secrets: request::secrets(&self.client, source.node_expand_secret_ref.as_ref()).await?,
            };
            driver.call::<Empty>("NodeExpandVolume", &request).await.map(|_| ())
        })
    }

    fn statistics<'a>(&'a self, volume: Published<'a>) -> Call<'a, Option<Statistics>> {
        Box::pin(async move {
            let source = source(volume.spec)?;
            let driver = self.driver(&source.driver)?;
            if !driver.can(capability::STATISTICS) {
                let (target, is_block) = (volume.target.to_owned(), volume.spec.is_block());
                let read = move || crate::volumes::statistics::of_volume(&target, is_block).at_path(&target);
                return super::plugins::on_thread(read).await.map(Some);
            }
            let request = messages::StatisticsRequest {
                volume_id: source.volume_handle.clone(),
                volume_path: self.directory.in_driver(volume.target),
                staging_path: self.staging_path(&driver, volume),
            };
            let response: messages::StatisticsResponse = driver.call("NodeGetVolumeStats", &request).await?;
            let amounts = |unit: i32| {
                let number = |value: i64| u64::try_from(value).unwrap_or(0);
                let usage = response.usage.iter().find(|usage| usage.unit == unit)?;
                Some(Amounts {
                    capacity: number(usage.total),
                    used: number(usage.used),
                    available: number(usage.available),
                })
            };
            let inodes = amounts(values::INODES).unwrap_or_default();
            Ok(amounts(values::BYTES).map(|bytes| Statistics { bytes, inodes }))
        })
    }
}
