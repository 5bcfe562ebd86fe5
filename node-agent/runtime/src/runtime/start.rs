//! Creates and removes containers.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use linux::{capacity, files};
use ring::digest;

use super::{
    AppArmor, ContainerSpec, ContainerState, ContainerStatus, Error, Runtime, StartError, StartReason, User, blocking,
    devices,
    pod::Pod,
    programs::sealed_file,
    protocol::{Failure, Reply, Request, SPEC_MAX},
    record::{self, ContainerRecord, timestamp},
    setup::{self, Node, Places},
    signals,
};
use crate::cgroup::DeviceAccess;

impl Runtime {
    /// Starts a container; returns when its program is executed. A failed start leaves nothing behind. The same start
    /// (pod, name, attempt) again returns the container as it is.
    pub async fn start_container(&self, pod_uid: &str, spec: ContainerSpec) -> Result<ContainerStatus, Error> {
        let pod = self.find(pod_uid)?;
        let _changes = pod.changes.lock().await;
        check_name(&spec.name)?;
        check_shim(&pod, &spec)?;
        let record = self.record(&pod, &spec)?;
        let id = record.id.clone();
        if let Some(status) = pod.container(&id) {
            return Ok(status);
        }
        pod.add(record.clone(), ContainerState::Created);
        let result = self.create(&pod, &spec, record).await;
        if let Err(error) = result {
            pod.drop_container(&id);
            if let Err(cleanup) = self.delete(&pod, &id).await {
                tracing::warn!(pod = pod.uid(), container = id, error = %cleanup, "leftovers of a failed start");
            }
            return Err(error);
        }
        pod.container(&id).ok_or(Error::ContainerNotFound(id))
    }

    /// The user that a container's first process started as; known only to the runtime that started it.
    pub fn container_user(&self, pod_uid: &str, id: &str) -> Option<User> {
        self.find(pod_uid).ok()?.user(id)
    }

    fn record(&self, pod: &Pod, spec: &ContainerSpec) -> Result<ContainerRecord, Error> {
        Ok(ContainerRecord {
            id: container_id(pod.uid(), &spec.name, spec.attempt),
            name: spec.name.clone(),
            attempt: spec.attempt,
            image: spec.image.reference.clone(),
            image_id: spec.image.id.clone(),
            log_path: spec.log_path.clone(),
            stop_signal: signals::stop_signal(spec.stop_signal.as_deref(), spec.image.config.stop_signal.as_deref())?,
            resources: spec.resources.clone(),
            labels: spec.labels.clone(),
            shares_pid: !setup::has_private_pid(&pod.record, spec),
        })
    }

    async fn create(&self, pod: &Pod, spec: &ContainerSpec, record: ContainerRecord) -> Result<(), Error> {
        let (id, layer) = (record.id.clone(), self.layer_dir(&record.id));
        let folder = record::folder(&pod.dir, &id);
        let places = Places {
            upper: self.writable_layer(&id),
            work: layer.join("work"),
            attach_at: folder.join("root"),
            shm: super::sandbox::shm(&pod.dir, &pod.record.spec),
        };
        let group = pod.group.join(&id);
        let mut placement = self.inner.cgroups.placement(&group, &spec.resources);
        placement.procs.extend(self.limit_huge_pages(pod, &group, spec)?);
        let views = self.inner.cgroups.views();
        let apparmor = self.apparmor_profile(&spec.apparmor, spec.security.privileged).await?;
        let hostname = rustix::system::uname().nodename().to_string_lossy().into_owned();
        let node = Node { capabilities: self.inner.capabilities, cgroup_views: &views, hostname, apparmor };
        let mut setup = setup::container(&pod.record, spec, &node, places, placement)?;
        self.add_oci_config(pod, &id, spec, &mut setup)?;
        let (cgroups, resources) = (Arc::clone(&self.inner.cgroups), spec.resources.clone());
        // An OCI runtime restricts devices itself.
        let all_devices = setup::has_all_devices(&pod.record, spec) || pod.record.oci.is_some();
        let allowed = devices::allowed(spec);
        let owner = pod.record.first_id;
        let pod_dir = pod.dir.clone();
        let file = blocking(move || {
            let io = |error| Error::io("creating the container's directories")(error);
            fs::create_dir_all(&setup.attach_at).map_err(io)?;
            files::create_private_directory(&layer).map_err(io)?;
            for dir in [&setup.upper, &setup.work] {
                fs::create_dir(dir).map_err(io)?;
                // The upper directory's permissions are those of the container's root directory.
                fs::set_permissions(dir, fs::Permissions::from_mode(0o755)).map_err(io)?;
            }
            if owner.is_some() {
                std::os::unix::fs::chown(&setup.upper, owner, owner).map_err(io)?;
            }
            record.write(&pod_dir).map_err(io)?;
            let devices = if all_devices { DeviceAccess::Inherited } else { DeviceAccess::Container(&allowed) };
            cgroups.create_container(&group, &resources, devices)?;
            let text = serde_json::to_vec(&setup).map_err(|error| io(error.into()))?;
            if text.len() > SPEC_MAX {
                return Err(Error::Invalid(format!("arguments and environment exceed {SPEC_MAX} bytes")));
            }
            sealed_file("container", &text).map_err(io)
        })
        .await?;
        match pod.call(Request::Start { id: id.clone() }, Some(file)).await? {
            Reply::Started { pid, started_nanos, user } => {
                pod.set_user(&id, user.map(|user| User { uid: user.uid, gid: user.gid, groups: user.groups }));
                pod.started(&id, pid, timestamp(started_nanos));
                Ok(())
            }
            Reply::Failed { failure, message } => Err(StartError { reason: reason(failure), message }.into()),
            Reply::Done | Reply::Attached { .. } | Reply::State { .. } => {
                Err(Error::Invalid("unexpected response from the shim to a start".to_owned()))
            }
        }
    }

    /// On a node with huge pages, a container gets only those that it has asked for. Returns a further file for its process ID.
    fn limit_huge_pages(&self, pod: &Pod, group: &Path, spec: &ContainerSpec) -> Result<Option<PathBuf>, Error> {
        let pools = capacity::huge_pages();
        let is_asked = !spec.huge_pages.is_empty() || !spec.pod_huge_pages.is_empty();
        if !is_asked && pools.values().all(|bytes| *bytes == 0) {
            return Ok(None);
        }
        let limit = |group: &Path, own: &BTreeMap<u64, u64>| {
            let mut limits: BTreeMap<u64, u64> = pools.keys().map(|size| (*size, 0)).collect();
            limits.extend(own);
            self.inner.cgroups.limit_huge_pages(group, &limits)
        };
        match limit(&pod.group, &spec.pod_huge_pages).and_then(|_| limit(group, &spec.huge_pages)) {
            Err(error) if !is_asked => {
                tracing::debug!(pod = pod.uid(), %error, "cannot keep a container from using huge pages");
                Ok(None)
            }
            result => Ok(result?),
        }
    }

    /// Removes an ended container; its log stays. Removing twice is fine.
    pub async fn remove_container(&self, pod_uid: &str, id: &str) -> Result<(), Error> {
        let pod = self.find(pod_uid)?;
        let _changes = pod.changes.lock().await;
        match pod.container(id) {
            None => return Ok(()),
            Some(status) if !matches!(status.state, ContainerState::Exited(_)) => {
                return Err(Error::Running(id.to_owned()));
            }
            Some(_) => {}
        }
        match pod.command(id, Request::Forget { id: id.to_owned() }).await {
            Ok(()) | Err(Error::ContainerNotFound(_) | Error::ShimLost(_)) => {}
            Err(error) => return Err(error),
        }
        self.delete(&pod, id).await?;
        pod.drop_container(id);
        Ok(())
    }

    /// Frees the writable layers of a pod's ended containers, which nothing reads again. Their records stay. It does
    /// nothing while the pod is being changed.
    pub async fn free_ended_layers(&self, pod_uid: &str) -> Result<(), Error> {
        let pod = self.find(pod_uid)?;
        let Ok(_changes) = pod.changes.try_lock() else { return Ok(()) };
        let has_ended =
            |id: &&String| pod.container(id).is_some_and(|it| matches!(it.state, ContainerState::Exited(_)));
        let layers = Vec::from_iter(pod.ids().iter().filter(has_ended).map(|id| self.writable_layer(id)));
        let free = |layer: &PathBuf| files::remove_all(layer).map_err(Error::at(layer));
        blocking(move || layers.iter().try_for_each(free)).await
    }

    /// Takes away what a container has on the node.
    pub(super) async fn delete(&self, pod: &Pod, id: &str) -> Result<(), Error> {
        let group = pod.group.join(id);
        self.inner.cgroups.kill(&group)?;
        self.inner.cgroups.remove(&group).await?;
        let (layer, folder) = (self.layer_dir(id), record::folder(&pod.dir, id));
        blocking(move || {
            for dir in [layer, folder] {
                files::remove_all(&dir).map_err(Error::at(&dir))?;
            }
            Ok(())
        })
        .await
    }
}

pub(super) fn reason(failure: Failure) -> StartReason {
    match failure {
        Failure::Config => StartReason::Config,
        Failure::Run => StartReason::Run,
        Failure::Create | Failure::NotFound | Failure::Refused => StartReason::Create,
    }
}

fn check_name(name: &str) -> Result<(), Error> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.' || byte == b'_';
    if !name.is_empty() && name.len() <= 253 && name.bytes().all(plain) {
        return Ok(());
    }
    Err(Error::Invalid(format!("{name:?} is not a valid container name")))
}

/// The same start has the same id, so that an agent that crashed in the middle of one finds it again.
fn container_id(pod_uid: &str, name: &str, attempt: u32) -> String {
    let hash = digest::digest(&digest::SHA256, format!("{pod_uid}/{name}/{attempt}").as_bytes());
    hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// An older shim would ignore these settings.
fn check_shim(pod: &Pod, spec: &ContainerSpec) -> Result<(), Error> {
    let has_devices = !spec.hooks.is_empty() || !spec.devices.is_empty();
    if has_devices && !pod.record.has_hooks {
        let message = "the pod was started by an older release, without devices: recreate the pod".to_owned();
        return Err(StartError { reason: StartReason::Create, message }.into());
    }
    let names_profile = matches!(spec.apparmor, AppArmor::RuntimeDefault | AppArmor::Localhost(_));
    let is_new = names_profile || spec.pid_namespace_of.is_some() || !spec.mount_options.is_empty();
    if pod.record.version >= 3 || !is_new {
        return Ok(());
    }
    let message = "the pod was started by an older release, without AppArmor, target containers and bind mount options: \
                   recreate the pod";
    Err(StartError { reason: StartReason::Create, message: message.to_owned() }.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_stable_and_distinct() {
        assert_eq!(container_id("u", "c", 1), container_id("u", "c", 1));
        assert_ne!(container_id("u", "c", 1), container_id("u", "c", 2));
        assert_eq!(container_id("u", "c", 1).len(), 64);
    }

    #[test]
    fn names_that_could_be_paths_are_refused() {
        assert!(check_name("web-1").is_ok());
        for name in ["", "a/b", "a b"] {
            assert!(check_name(name).is_err(), "{name:?}");
        }
    }
}
