//! A pod's volumes: set up before its sandbox, refreshed while it runs, and mounted into its containers.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;

use futures_util::future::join_all;
use k8s_openapi::api::core::v1::{Container, Pod, Volume};
use node_agent_runtime::runtime::{BlockDevice, Mount};

use super::Worker;
use super::sandbox::chain;
use crate::pod::ConfigError;
use crate::volumes::{self, Directories, Ready, VolumeError, container_mounts, mount_target};

/// So many volumes of a pod are fetched and held in memory at a time.
const AT_ONCE: usize = 4;

/// What a worker knows of its pod's volumes.
#[derive(Debug, Default)]
pub(super) struct VolumeState {
    /// The volumes that can be mounted.
    directories: Directories,
    /// The open `subPath` sources of the container that was started last.
    handles: Vec<OwnedFd>,
    /// That container's block volumes.
    pub(super) devices: Vec<BlockDevice>,
    /// The volumes that are read-only whatever a container asks for.
    read_only: BTreeSet<String>,
    /// The last attempt at a sandbox ended at a limit on the size of volumes.
    pub(super) is_too_large: bool,
}

impl Worker {
    /// The volumes of a pod that an earlier agent has started are measured and expanded again.
    pub(super) fn adopt_volumes(&self, pod: &Pod) {
        let is_over = self.desired.borrow().is_stopping() || crate::pod::status::is_final(&self.status);
        if !is_over && !self.record.is_held {
            self.context.volume_manager.want(pod, &self.events);
        }
    }

    /// Waits a moment for the volumes that the volume manager mounts, and returns whether all are ready.
    pub(super) async fn wait_for_managed_volumes(&mut self, pod: &Pod) -> bool {
        let (manager, mut desired) = (self.context.volume_manager.clone(), self.desired.clone());
        manager.want(pod, &self.events);
        tokio::select! {
            biased;
            ready = manager.wait(&self.uid) => ready,
            Ok(()) = desired.changed() => false,
        }
    }

    /// The volume manager reports its own failures.
    async fn take_managed(&mut self, pod: &Pod, due: Vec<&Volume>) -> bool {
        let manager = self.context.volume_manager.clone();
        if !due.is_empty() {
            manager.want(pod, &self.events);
            manager.wait(&self.uid).await;
        }
        let mut all_ready = true;
        for volume in due {
            let ready = self.mounted(pod, volume).await;
            all_ready &= ready.is_some();
            if let Some(ready) = ready {
                self.volumes.read_only.extend(ready.read_only.then(|| volume.name.clone()));
                self.volumes.directories.insert(volume.name.clone(), ready.path);
            }
        }
        all_ready
    }

    /// Where a managed volume is mounted. Without a master, a pod that still has its sandbox still has an earlier agent's mounts.
    async fn mounted(&self, pod: &Pod, volume: &Volume) -> Option<Ready> {
        let (context, entry) = (&self.context, format!("mount/{}", volume.name));
        if let Some(ready) = context.volume_manager.ready(pod, volume) {
            context.checkpoint.put(&self.uid, &entry, &ready);
            return Some(ready);
        }
        let runs = context.has_ready_sandbox(&self.uid);
        if runs && context.contact.is_lost() { context.checkpoint.get(&self.uid, &entry).await } else { None }
    }

    /// Whether this is an `emptyDir` that somebody has deleted on the node. It comes back empty.
    pub(super) fn is_wiped(&self, volume: &Volume) -> bool {
        volume.empty_dir.is_some() && self.volumes.directories.get(&volume.name).is_some_and(|dir| !dir.exists())
    }

    /// Makes or refreshes each volume by itself, and returns whether all of them can be mounted.
    pub(super) async fn set_up_volumes(&mut self, pod: &Pod) -> bool {
        self.volumes.handles.clear();
        let known = &self.volumes.directories;
        let is_there = |volume: &Volume| known.contains_key(&volume.name) && !self.is_wiped(volume);
        let due = volumes::in_use(pod).filter(|volume| volumes::is_api_data(volume) || !is_there(volume)).collect();
        self.set_up_each(pod, due).await
    }

    async fn set_up_each(&mut self, pod: &Pod, due: Vec<&Volume>) -> bool {
        let (managed, due): (Vec<&Volume>, Vec<&Volume>) = due.into_iter().partition(|it| volumes::is_managed(it));
        let mut all_ready = self.take_managed(pod, managed).await;
        let facts = self.context.facts(pod);
        let pod_dir = self.context.config.pod_dir(&self.uid);
        let mut results = Vec::new();
        for some in due.chunks(AT_ONCE) {
            let mut tasks = Vec::new();
            for volume in some {
                tasks.push(self.context.volumes.set_up(pod, volume, &pod_dir, &facts));
            }
            results.extend(join_all(tasks).await);
            // The pod cannot start, so the rest would be fetched in vain at every attempt.
            let is_too_large = results.iter().any(|result| matches!(result, Err(VolumeError::TooLarge { .. })));
            if is_too_large && self.context.runtime.pod(&self.uid).is_none() {
                (all_ready, self.volumes.is_too_large) = (false, true);
                break;
            }
        }
        for (volume, result) in due.into_iter().zip(results) {
            let name = &volume.name;
            let is_shared = self.context.config.options.shared_machine;
            let result = result.map(|path| if is_shared { self.context.cni.host_path(path) } else { path });
            // A volume that cannot be refreshed keeps its content, and containers can still be restarted with it.
            let directory = result.map(Some).unwrap_or_else(|error| {
                let message = format!("MountVolume.SetUp failed for volume {name:?} : {}", chain(&error));
                self.events.warn("FailedMount", message);
                volumes::written_earlier(&pod_dir, volume)
            });
            all_ready &= directory.is_some();
            self.volumes.directories.extend(directory.map(|directory| (name.clone(), directory)));
        }
        // The pod can run without this, and the next refresh tries again.
        if let Err(error) = self.context.volumes.show(pod, &self.volumes.directories).await {
            tracing::warn!(%error, "cannot show a pod's volumes in /var/lib/kubelet/pods");
        }
        all_ready
    }

    /// The container's `volumeDevices` and `volumeMounts`, except those of `image` volumes.
    /// They are valid until the next call of this
    /// function or of [`Self::set_up_volumes`].
    pub(super) async fn volume_mounts(
        &mut self,
        pod: &Pod,
        container: &Container,
        variables: &[(String, String)],
    ) -> Result<Vec<Mount>, ConfigError> {
        let is_mounted = |name: &String| volumes::used_by(container).any(|used| used == name);
        let known = &self.volumes.directories;
        let missing =
            volumes::in_use(pod).filter(|volume| is_mounted(&volume.name) && !known.contains_key(&volume.name));
        let missing = missing.collect();
        if !self.set_up_each(pod, missing).await {
            return Err(ConfigError("the container's volumes are not ready: see the FailedMount events".to_owned()));
        }
        let mut container = container.clone();
        for mount in container.volume_mounts.iter_mut().flatten() {
            if self.volumes.read_only.contains(&mount.name) {
                mount.read_only = Some(true);
            }
        }
        let (name, devices) = (container.name.clone(), self.device_mounts(&container)?);
        // These may lie on a network file system that hangs.
        let may_hang = volumes::in_use(pod).any(|volume| volume.host_path.is_some() || volumes::is_managed(volume));
        let mut prepared = if may_hang {
            let (pod, directories, variables) = (pod.clone(), self.volumes.directories.clone(), variables.to_vec());
            let work =
                tokio::task::spawn_blocking(move || container_mounts(&pod, &container, &directories, &variables));
            let prepared =
                self.unless_stopping(work).await.ok_or_else(|| ConfigError("the pod is stopping".to_owned()))?;
            prepared.map_err(|error| ConfigError(error.to_string()))??
        } else {
            container_mounts(pod, &container, &self.volumes.directories, variables)?
        };
        for warning in prepared.warnings {
            self.events.warn_of(&name, "MountNotShared", warning);
        }
        self.volumes.handles = prepared.handles;
        prepared.mounts.extend(devices);
        Ok(prepared.mounts)
    }

    fn device_mounts(&mut self, container: &Container) -> Result<Vec<Mount>, ConfigError> {
        let pod_dir = self.context.config.pod_dir(&self.uid);
        let mut mounts = Vec::new();
        self.volumes.devices.clear();
        for device in container.volume_devices.iter().flatten() {
            let name = &device.name;
            let failed = |problem: String| ConfigError(format!("cannot use volume {name:?} as a device: {problem}"));
            let source = self.volumes.directories.get(name).ok_or_else(|| failed("it is not ready".to_owned()))?;
            let made = volumes::make_device(&pod_dir, name, source, self.volumes.read_only.contains(name));
            let (file, access) = made.map_err(|error| failed(error.to_string()))?;
            self.volumes.devices.push(access);
            mounts.push(Mount::new(file, mount_target(&device.device_path), false));
        }
        Ok(mounts)
    }
}
