//! A pod's volumes as directories of the node, ready to be bound into its containers.
//!
//! `set_up` is idempotent and is also how content is refreshed: files that come from the API change atomically, all of
//! a volume at once. Secrets are kept on tmpfs, and encrypted in the checkpoint. Claims and volumes that need a plugin are the
//! [`VolumeManager`]'s.

mod atomic_writer;
mod csi;
mod devices;
mod empty_dir;
mod host_path;
mod huge_pages;
mod kubelet_dir;
mod limits;
pub(crate) mod local_report;
mod manager;
mod mounts;
mod ownership;
mod payload;
mod plugin;
mod plugins;
mod pod_certificate;
mod pod_view;
mod projected;
mod service_account_token;
mod statistics;
mod sub_path;
mod tasks;
mod tmpfs;
pub(crate) mod trash;
mod trust_bundle;
mod usage;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Container, Pod, Secret, Volume};
use kube::Api;

pub(crate) use devices::make as make_device;
pub use kubelet_dir::KUBELET_DIR;
pub(crate) use kubelet_dir::KubeletDir;
pub(crate) use manager::{Ready, VolumeManager, clean_up, is_managed, source_entry};
pub(crate) use mounts::{mount_target, of_container as container_mounts};
use payload::{Access, Payload};
pub use plugins::detach_loop_devices;
pub use plugins::local::inventory::LocalVolumes;
pub(crate) use pod_view::EMPTY_DIRS;
pub(crate) use usage::{Readings, VolumeUsage};

use crate::base::api_errors::Unavailable;
use crate::base::checkpoint::Checkpoint;
use crate::base::files::create_private;
use crate::pod::container_logs::layout::VAR_LOG;
use crate::pod::field_ref::Facts;
use crate::pod::{all_containers, spec_of};

/// Why a volume cannot be had; shown in a `FailedMount` event.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    /// The pod asks for something that is not there yet or that this node does not know.
    #[error("{0}")]
    Unmet(String),
    /// A controller, a driver or another pod has yet to act. That is normal for a moment, and cheap to check again.
    #[error("{0}")]
    Waiting(String),
    /// A CSI driver does not know the volume, or rejects its ID.
    #[error("{0}")]
    Unknown(String),
    /// A CSI driver has refused a call that must not be repeated as it is.
    #[error("{0}")]
    Refused(String),
    /// A storage task has failed for a [reason](kontiki_api::reason) that the masters act on.
    #[error("{message}")]
    Task { reason: &'static str, message: String },
    /// The agent would have to write more than [`limits`] allows.
    #[error("{what} exceed {mebibytes} MiB: mount fewer keys, or put the data into an image or a claim")]
    TooLarge { what: &'static str, mebibytes: usize },
    /// The API did not answer. The cause is not a `source`, or a chain of errors would append the library's text.
    #[error("cannot read {what}: {}", in_words(cause))]
    Api { what: String, cause: kube::Error },
    /// The file system refused.
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

/// The library's own text repeats the whole Status.
pub(crate) fn in_words(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    }
}

impl VolumeError {
    fn reason(&self) -> Option<&'static str> {
        if let Self::Task { reason, .. } = self { Some(*reason) } else { None }
    }

    fn api(kind: &str, name: &str) -> impl FnOnce(kube::Error) -> Self + use<> {
        let what = format!("{kind} {name:?}");
        move |cause| Self::Api { what, cause }
    }
}

/// A [`VolumeError::Unmet`].
fn unmet(message: impl Into<String>) -> VolumeError {
    VolumeError::Unmet(message.into())
}

/// Turns the error of a file operation into a [`VolumeError::Io`], which names the file.
trait AtPath<T> {
    fn at_path(self, path: &Path) -> Result<T, VolumeError>;
}

impl<T> AtPath<T> for io::Result<T> {
    fn at_path(self, path: &Path) -> Result<T, VolumeError> {
        self.map_err(|source| VolumeError::Io { path: path.to_owned(), source })
    }
}

impl Unavailable for VolumeError {
    fn is_unavailable(&self) -> bool {
        matches!(self, Self::Api { cause, .. } if cause.is_unavailable())
    }
}

/// Directories by volume name.
pub(crate) type Directories = BTreeMap<String, PathBuf>;

/// The volumes of all pods of this node.
pub(crate) struct Volumes {
    client: kube::Client,
    checkpoint: Checkpoint,
    tokens: service_account_token::Tokens,
    certificates: pod_certificate::Certificates,
    sizes: limits::PodSizes,
    kubelet_dir: Arc<KubeletDir>,
    /// What pods get as `/var/log`.
    var_log: PathBuf,
}

impl Volumes {
    pub(crate) fn new(
        client: kube::Client,
        checkpoint: Checkpoint,
        kubelet_dir: Arc<KubeletDir>,
        var_log: PathBuf,
    ) -> Self {
        let tokens = service_account_token::Tokens::new(client.clone());
        Self {
            tokens,
            sizes: limits::PodSizes::default(),
            certificates: pod_certificate::Certificates::new(client.clone()),
            kubelet_dir,
            var_log,
            client,
            checkpoint,
        }
    }

    /// Creates or refreshes one volume below `pod_dir` and returns its path.
    pub(crate) async fn set_up(
        &self,
        pod: &Pod,
        volume: &Volume,
        pod_dir: &Path,
        facts: &Facts,
    ) -> Result<PathBuf, VolumeError> {
        if let Some(mut source) = volume.host_path.clone() {
            let kubelet_dir = self.kubelet_dir.clone();
            if let Ok(relative) = Path::new(&source.path).strip_prefix(VAR_LOG) {
                let path = PathBuf::from_iter(self.var_log.iter().chain(relative));
                source.path = path.to_string_lossy().into_owned();
            }
            return blocking(move || {
                if let Some(path) = kubelet_dir.on_node(Path::new(&source.path)) {
                    kubelet_dir.share().at_path(&path)?;
                    source.path = path.to_string_lossy().into_owned();
                }
                host_path::set_up(&source)
            })
            .await;
        }
        let fs_group = fs_group(pod)?;
        if let Some(source) = volume.empty_dir.clone() {
            let target = empty_dir_path(pod_dir, &volume.name);
            let pod_memory = crate::pod::resources::of_pod(pod).memory_limit;
            let memory = [pod_memory, u64::try_from(facts.node_memory).ok()];
            let page_size = huge_pages::page_size(&source, &crate::pod::resources::huge_pages_of_pod(pod))?;
            let place = self.placer(pod, volume, source.medium.as_deref().unwrap_or_default().is_empty());
            return blocking(move || {
                let target = place(target)?;
                match page_size {
                    Some(size) => huge_pages::mount(&source, &target, fs_group, size).at_path(&target)?,
                    None => empty_dir::set_up(&source, &target, fs_group, memory)?,
                }
                Ok(target)
            })
            .await;
        }
        let Some(target) = api_data_path(pod_dir, volume) else {
            return Err(unmet("the volume manager sets up volumes of this type"));
        };
        let entry = format!("volume/{}", volume.name);
        let uid = crate::pod::uid(pod);
        let admitted = async {
            let payload = self.payload(pod, volume, facts).await?;
            self.sizes.admit(uid, &volume.name, &payload).map(|()| payload)
        };
        let payload = self.checkpoint.remember(uid, &entry, admitted).await?;
        let in_memory = volume.secret.is_some() || volume.projected.is_some() || volume.downward_api.is_some();
        let place = self.placer(pod, volume, !in_memory);
        blocking(move || {
            let target = place(target)?;
            let write = || {
                // A tmpfs would hide the files of a running pod from later updates.
                if !atomic_writer::has_content(&target) {
                    match in_memory {
                        true => empty_dir::in_memory(&target, None, empty_dir::MEMORY_MODE, fs_group)?,
                        false => empty_dir::on_disk(&target, empty_dir::DISK_MODE, fs_group)?,
                    }
                }
                atomic_writer::write(&target, &payload, fs_group)
            };
            write().at_path(&target).map(|()| target)
        })
        .await
    }

    /// A function that blocks. From a volume's path in the pod's directory, it says where to make the volume, and creates the parent.
    fn placer(
        &self,
        pod: &Pod,
        volume: &Volume,
        is_on_disk: bool,
    ) -> impl FnOnce(PathBuf) -> Result<PathBuf, VolumeError> + use<> {
        let relative = pod_view::relative_path(volume).filter(|_| is_on_disk);
        let (kubelet_dir, uid) = (self.kubelet_dir.clone(), crate::pod::uid(pod).to_owned());
        move |own| {
            create_parent(&own)?;
            let Some(relative) = relative else { return Ok(own) };
            pod_view::place(&kubelet_dir, &uid, &relative, &own).at_path(&own)
        }
    }

    /// Shows the pod in `/var/lib/kubelet/pods`, with those of its volumes that [`Self::set_up`] has made.
    pub(crate) async fn show(&self, pod: &Pod, directories: &Directories) -> Result<(), VolumeError> {
        let shown = |volume| Some((pod_view::relative_path(volume)?, directories.get(&volume.name)?.clone()));
        let volumes = Vec::from_iter(declared(pod).iter().filter_map(shown));
        let (kubelet_dir, uid) = (self.kubelet_dir.clone(), crate::pod::uid(pod).to_owned());
        blocking(move || pod_view::create(&kubelet_dir, &uid, &volumes)).await
    }

    /// Removes the pod's volumes. What lies in `hostPath` volumes stays.
    pub(crate) async fn tear_down(&self, uid: &str, pod_dir: &Path) -> Result<(), VolumeError> {
        self.sizes.forget(uid);
        self.tokens.forget(uid);
        self.certificates.forget(uid);
        let (kubelet_dir, uid, pod_dir) = (self.kubelet_dir.clone(), uid.to_owned(), pod_dir.to_owned());
        let remove = move || {
            pod_view::remove(&kubelet_dir, &uid).at_path(&kubelet_dir.pod(&uid))?;
            linux::mount_point::unmount_below(&pod_dir).at_path(&pod_dir)?;
            linux::files::remove_all(&pod_dir).at_path(&pod_dir)
        };
        blocking(remove).await
    }

    /// The content of a volume that comes from the API.
    async fn payload(&self, pod: &Pod, volume: &Volume, facts: &Facts) -> Result<Payload, VolumeError> {
        let namespace = crate::pod::namespace(pod);
        if let Some(source) = &volume.config_map {
            let optional = source.optional == Some(true);
            let map = self.config_map(namespace, &source.name, optional).await?;
            let access = Access { mode: source.default_mode, user: source.default_user };
            return payload::config_map(map.as_ref(), source.items.as_deref(), access, optional);
        }
        if let Some(source) = &volume.secret {
            let optional = source.optional == Some(true);
            let name = source.secret_name.as_deref().unwrap_or_default();
            let secret = self.secret(namespace, name, optional).await?;
            let access = Access { mode: source.default_mode, user: source.default_user };
            return payload::secret(secret.as_ref(), source.items.as_deref(), access, optional);
        }
        if let Some(source) = &volume.downward_api {
            let access = Access { mode: source.default_mode, user: source.default_user };
            return payload::downward_api(pod, facts, source.items.as_deref(), access);
        }
        match &volume.projected {
            Some(source) => self.projected(pod, &volume.name, source, facts).await,
            None => Ok(Payload::new()),
        }
    }

    /// `None` is an optional object that does not exist.
    async fn config_map(&self, namespace: &str, name: &str, optional: bool) -> Result<Option<ConfigMap>, VolumeError> {
        let api: Api<ConfigMap> = Api::namespaced(self.client.clone(), namespace);
        found(api.get_opt(name).await, "configmap", name, optional)
    }

    async fn secret(&self, namespace: &str, name: &str, optional: bool) -> Result<Option<Secret>, VolumeError> {
        let api: Api<Secret> = Api::namespaced(self.client.clone(), namespace);
        found(api.get_opt(name).await, "secret", name, optional)
    }
}

fn found<K>(
    answer: Result<Option<K>, kube::Error>,
    kind: &str,
    name: &str,
    optional: bool,
) -> Result<Option<K>, VolumeError> {
    match answer {
        Ok(None) if !optional => Err(unmet(format!("{kind} \"{name}\" not found"))),
        Ok(object) => Ok(object),
        Err(error) => Err(VolumeError::api(kind, name)(error)),
    }
}

/// All volumes of the pod.
pub(crate) fn declared(pod: &Pod) -> &[Volume] {
    spec_of(pod).volumes.as_deref().unwrap_or_default()
}

/// The volumes that some container mounts or uses as a device, except those of type `image`.
pub(crate) fn in_use(pod: &Pod) -> impl Iterator<Item = &Volume> {
    let ephemeral = crate::pod::ephemeral_containers(pod);
    let mut names = BTreeSet::new();
    for container in all_containers(pod).chain(&ephemeral) {
        names.extend(used_by(container).cloned());
    }
    declared(pod).iter().filter(move |volume| volume.image.is_none() && names.contains(&volume.name))
}

/// The names of the volumes that a container mounts, or uses as devices.
pub(crate) fn used_by(container: &Container) -> impl Iterator<Item = &String> {
    let mounts = container.volume_mounts.iter().flatten().map(|mount| &mount.name);
    mounts.chain(container.volume_devices.iter().flatten().map(|device| &device.name))
}

/// Whether the agent writes the volume's files, so that containers may only read them.
pub(crate) fn is_api_data(volume: &Volume) -> bool {
    api_data_kind(volume).is_some()
}

/// The path of a volume whose files were written earlier, also by an earlier agent.
pub(crate) fn written_earlier(pod_dir: &Path, volume: &Volume) -> Option<PathBuf> {
    api_data_path(pod_dir, volume).filter(|path| atomic_writer::has_content(path))
}

/// Where an `emptyDir` volume is on the node, or a link to it.
pub(crate) fn empty_dir_path(pod_dir: &Path, volume_name: &str) -> PathBuf {
    directory(pod_dir, "empty-dir", volume_name)
}

fn api_data_kind(volume: &Volume) -> Option<&'static str> {
    let kinds = [
        ("config-map", volume.config_map.is_some()),
        ("secret", volume.secret.is_some()),
        ("downward-api", volume.downward_api.is_some()),
        ("projected", volume.projected.is_some()),
    ];
    kinds.into_iter().find_map(|(kind, is_it)| is_it.then_some(kind))
}

fn api_data_path(pod_dir: &Path, volume: &Volume) -> Option<PathBuf> {
    api_data_kind(volume).map(|kind| directory(pod_dir, kind, &volume.name))
}

fn directory(pod_dir: &Path, kind: &str, name: &str) -> PathBuf {
    pod_dir.join("volumes").join(kind).join(name)
}

/// Volumes are open to every user, so the directories above them keep the node's other users out.
pub(crate) fn create_parent(volume: &Path) -> Result<(), VolumeError> {
    let parent = volume.parent().unwrap_or(volume);
    create_private(parent).at_path(parent)
}

fn fs_group(pod: &Pod) -> Result<Option<u32>, VolumeError> {
    let group = spec_of(pod).security_context.as_ref().and_then(|context| context.fs_group);
    group.map(|group| u32::try_from(group).map_err(|_| unmet(format!("fsGroup {group} is not a group id")))).transpose()
}

async fn blocking<T: Send + 'static>(
    f: impl FnOnce() -> Result<T, VolumeError> + Send + 'static,
) -> Result<T, VolumeError> {
    // Boxed, so that tokio's task code is compiled for each type of result, and not for each caller.
    let f: Box<dyn FnOnce() -> _ + Send> = Box::new(f);
    match tokio::task::spawn_blocking(f).await {
        Ok(result) => result,
        Err(error) => Err(unmet(format!("the volume task ended early: {error}"))),
    }
}

#[cfg(test)]
mod tests;
