//! A pod's volumes: set up before its sandbox, refreshed while it runs, and mounted into its containers.

use std::os::fd::OwnedFd;

use futures_util::future::join_all;
use k8s_openapi::api::core::v1::{Container, Pod, Volume};

use super::Worker;
use super::sandbox::chain;
use crate::pod::{ConfigError, is_host_network};
use crate::runtime::Mount;
use crate::volumes::{self, Directories, container_mounts};

/// What a worker knows of its pod's volumes.
#[derive(Debug, Default)]
pub(super) struct VolumeState {
    /// The volumes that can be mounted.
    directories: Directories,
    /// The open `subPath` sources of the container that was started last.
    handles: Vec<OwnedFd>,
}

impl Worker {
    /// Makes or refreshes each volume by itself, and returns whether all of them can be mounted.
    pub(super) async fn set_up_volumes(&mut self, pod: &Pod) -> bool {
        self.volumes.handles.clear();
        let known = &self.volumes.directories;
        let due =
            volumes::in_use(pod).filter(|volume| volumes::is_api_data(volume) || !known.contains_key(&volume.name));
        let due = due.collect();
        self.set_up_each(pod, due).await
    }

    async fn set_up_each(&mut self, pod: &Pod, due: Vec<&Volume>) -> bool {
        let addresses = match is_host_network(pod) {
            true => self.context.network.node_addresses(),
            false => self.context.network.addresses(&self.uid).unwrap_or_default(),
        };
        let facts = self.context.facts(&addresses).within(pod);
        let pod_dir = self.context.config.pod_dir(&self.uid);
        let mut tasks = Vec::new();
        for volume in &due {
            tasks.push(self.context.volumes.set_up(pod, volume, &pod_dir, &facts));
        }
        let results = join_all(tasks).await;
        let mut all_ready = true;
        for (volume, result) in due.into_iter().zip(results) {
            let name = &volume.name;
            // A volume that cannot be refreshed keeps its content, and containers can still be restarted with it.
            let directory = result.map(Some).unwrap_or_else(|error| {
                let message = format!("MountVolume.SetUp failed for volume {name:?} : {}", chain(&error));
                self.events.warn("FailedMount", message);
                volumes::written_earlier(&pod_dir, volume)
            });
            all_ready &= directory.is_some();
            self.volumes.directories.extend(directory.map(|directory| (name.clone(), directory)));
        }
        all_ready
    }

    /// The container's `volumeMounts`, except those of `image` volumes. They are valid until the next call of this
    /// function or of [`Self::set_up_volumes`].
    pub(super) async fn volume_mounts(
        &mut self,
        pod: &Pod,
        container: &Container,
        variables: &[(String, String)],
    ) -> Result<Vec<Mount>, ConfigError> {
        let is_mounted = |name: &String| container.volume_mounts.iter().flatten().any(|mount| mount.name == *name);
        let known = &self.volumes.directories;
        let missing =
            volumes::in_use(pod).filter(|volume| is_mounted(&volume.name) && !known.contains_key(&volume.name));
        let missing = missing.collect();
        if !self.set_up_each(pod, missing).await {
            return Err(ConfigError("the container's volumes are not ready: see the FailedMount events".to_owned()));
        }
        let directories = &self.volumes.directories;
        // A hostPath may lie on a network file system that hangs.
        let prepared = if volumes::in_use(pod).any(|volume| volume.host_path.is_some()) {
            let (pod, container, directories) = (pod.clone(), container.clone(), directories.clone());
            let variables = variables.to_vec();
            let work =
                tokio::task::spawn_blocking(move || container_mounts(&pod, &container, &directories, &variables));
            work.await.map_err(|error| ConfigError(error.to_string()))??
        } else {
            container_mounts(pod, container, directories, variables)?
        };
        self.volumes.handles = prepared.handles;
        Ok(prepared.mounts)
    }
}
