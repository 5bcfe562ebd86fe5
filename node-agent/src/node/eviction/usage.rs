//! What pods request and what they use.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use apimachinery::collect::CollectMap as _;
use apimachinery::quantity::Quantity;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use linux::{
    deleted_files::DeletedFiles,
    disk_usage::{self, DiskUsage},
    mountinfo::Mount,
};
use node_agent_runtime::image::volumes::DECLARED_DIR;
use node_agent_runtime::runtime::{ContainerState, ContainerStatus, Runtime};

use super::pressure::Signal;
use crate::base::config::Config;
use crate::pod::resources::amount;
use crate::pod::table::PodTable;
use crate::{pod, volumes};

/// In a pod's directory: the files that the agent mounts into every container, and that root may write to there.
const HOST_FILES: [&str; 3] = ["hosts", "resolv.conf", "hostname"];
/// In a pod's directory: the termination logs, the ingress proxy's tables, and the copies for images' `VOLUME`s.
const WRITABLE_DIRS: [&str; 3] = ["messages", "ingress-tables", DECLARED_DIR];
/// In the kubelet's directory: where a pod's `gitRepo` volumes are mounted, and where all of them are stored.
const GIT_REPOS: &str = "volumes/kubernetes.io~git-repo";
const GIT_CLONES: &str = "/plugins/kubernetes.io/git-repo/";

/// How much of one resource a pod uses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Usage {
    pub(super) total: i64,
    /// By name, for running containers.
    pub(super) containers: BTreeMap<String, i64>,
    /// By name, for `emptyDir` volumes on disk.
    pub(super) volumes: BTreeMap<String, i64>,
}

/// What a pod has on disk, in bytes or in inodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PodDiskUsage {
    /// When the scan began.
    pub(crate) time: Timestamp,
    pub(crate) total: i64,
    /// By name, for running containers.
    pub(crate) containers: BTreeMap<String, ContainerDiskUsage>,
    /// By name, for `emptyDir` volumes on disk.
    pub(crate) volumes: BTreeMap<String, i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ContainerDiskUsage {
    /// The writable layer and the image's volumes.
    pub(crate) written: i64,
    pub(crate) logs: i64,
}

impl From<PodDiskUsage> for Usage {
    fn from(disk: PodDiskUsage) -> Self {
        let containers = disk.containers.into_iter().map(|(name, used)| (name, used.written + used.logs)).collect_map();
        Self { total: disk.total, containers, volumes: disk.volumes }
    }
}

/// The pods that may be evicted.
pub(super) fn evictable(table: &PodTable) -> Vec<Arc<Pod>> {
    let active = table.all().into_iter().filter(|entry| !entry.is_finished());
    active.map(|entry| entry.pod).filter(|pod| !pod::is_critical(pod)).collect()
}

pub(super) fn request(resources: Option<&ResourceRequirements>, name: &str) -> Option<Quantity> {
    amount(resources?.requests.as_ref(), name)
}

pub(super) fn limit(resources: Option<&ResourceRequirements>, name: &str) -> Option<Quantity> {
    amount(resources?.limits.as_ref(), name).filter(|limit| !limit.is_zero())
}

/// The pod's own [`request`] or [`limit`], or else the most that its containers need at one time; with its overhead.
pub(super) fn of_pod(
    pod: &Pod,
    name: &str,
    pick: fn(Option<&ResourceRequirements>, &str) -> Option<Quantity>,
) -> Option<Quantity> {
    let spec = pod.spec.as_ref()?;
    let own = |container: &Container| pick(container.resources.as_ref(), name);
    let of_containers = || {
        apimachinery::pod_resources::at_most(
            pod::init_containers(pod).iter().map(|container| (pod::is_sidecar(container), own(container))),
            spec.containers.iter().map(own),
            |sum, one| *sum = sum.iter().chain(one).copied().reduce(|a, b| a + b),
            |most, one| *most = (*most).max(*one),
        )
    };
    let total = pick(spec.resources.as_ref(), name).or_else(of_containers)?;
    Some(amount(spec.overhead.as_ref(), name).map_or(total, |overhead| total + overhead))
}

/// Measures the pod's use of the resource behind `signal`.
pub(super) async fn measure(config: &Config, runtime: &Runtime, pod: &Pod, signal: Signal) -> Usage {
    let running = running_containers(runtime, pod);
    match signal {
        Signal::Disk => on_disk(config, runtime, pod, &running, |usage| usage.bytes).await.into(),
        Signal::Inodes => on_disk(config, runtime, pod, &running, |usage| usage.inodes).await.into(),
        Signal::Pids => {
            let stats = runtime.pod_stats(pod::uid(pod)).await.unwrap_or_default();
            Usage { total: stats.pids.cast_signed(), ..Usage::default() }
        }
        Signal::Memory | Signal::PodsMemory => {
            let stats = runtime.pod_stats(pod::uid(pod)).await.unwrap_or_default();
            let mut usage = Usage { total: stats.memory_working_set.cast_signed(), ..Usage::default() };
            for container in running {
                let stats = runtime.container_stats(pod::uid(pod), &container.id).await.unwrap_or_default();
                usage.containers.insert(container.name, stats.memory_working_set.cast_signed());
            }
            usage
        }
    }
}

/// Scans the pod's directories, and counts bytes.
pub(crate) async fn pod_disk_usage(config: &Config, runtime: &Runtime, pod: &Pod) -> PodDiskUsage {
    on_disk(config, runtime, pod, &running_containers(runtime, pod), |usage| usage.bytes).await
}

fn running_containers(runtime: &Runtime, pod: &Pod) -> Vec<ContainerStatus> {
    let mut containers = runtime.pod(pod::uid(pod)).map_or_default(|sandbox| sandbox.containers);
    containers.retain(|container| container.is_running());
    containers
}

/// What the pod's containers, running or ended, can write to in the pod's directory, apart from its volumes.
fn in_pod_dir(pod_dir: &Path) -> DiskUsage {
    let files = HOST_FILES.iter().filter_map(|name| pod_dir.join(name).symlink_metadata().ok());
    let files = files.map(|file| DiskUsage { bytes: file.blocks().saturating_mul(512).cast_signed(), inodes: 1 });
    files.chain(WRITABLE_DIRS.iter().map(|name| disk_usage::of_tree(&pod_dir.join(name)))).sum()
}

/// The deleted files that are open, by the name of the container and its mount.
fn deleted_files(runtime: &Runtime, uid: &str, running: &[ContainerStatus]) -> Vec<(String, Mount, DiskUsage)> {
    let (mut scan, mut found) = (DeletedFiles::default(), Vec::new());
    for container in running {
        let ContainerState::Running { pid, .. } = container.state else { continue };
        let mounts = scan.by_mount(pid, &runtime.processes(uid, &container.id));
        found.extend(mounts.into_iter().map(|(mount, used)| (container.name.clone(), mount, used)));
    }
    found
}

/// Adds deleted files that `container` holds open on one of its mounts, if what is written there counts.
fn add_deleted(usage: &mut PodDiskUsage, uid: &str, container: &str, mount: &Mount, used: i64) {
    // The source is a path within its file system, so only its end is the agent's.
    let source = format!("{}/", mount.root.display());
    let is_below = |path: &Path| source.contains(&format!("/{}/", path.display()));
    let is_empty_dir = |name: &str| {
        is_below(&volumes::empty_dir_path(Path::new(uid), name))
            || is_below(&Path::new(uid).join(volumes::EMPTY_DIRS).join(name))
    };
    if mount.point == Path::new("/") || is_below(&Path::new(uid).join(DECLARED_DIR)) {
        usage.containers.entry(container.to_owned()).and_modify(|own| own.written += used);
    } else if let Some((_, size)) = usage.volumes.iter_mut().find(|(name, _)| is_empty_dir(name)) {
        *size += used;
    } else if !source.contains(GIT_CLONES) && !is_below(&Path::new(uid).join("ingress-tables")) {
        return;
    }
    usage.total += used;
}

/// A container uses its writable layer, its image's volumes and its logs. A pod also uses its `emptyDir` volumes on
/// disk, its `gitRepo` volumes and all that [`in_pod_dir`] counts. Deleted files count while they are open.
async fn on_disk(
    config: &Config,
    runtime: &Runtime,
    pod: &Pod,
    running: &[ContainerStatus],
    pick: fn(DiskUsage) -> i64,
) -> PodDiskUsage {
    let (uid, pod_dir) = (pod::uid(pod).to_owned(), config.pod_dir(pod::uid(pod)));
    let git_repos = config.dir.join("kubelet/pods").join(&uid).join(GIT_REPOS);
    // This and an `emptyDir` may be links, which the scan follows only with the dot.
    let log_dir = config.pod_log_dir(pod::namespace(pod), pod::name(pod), pod::uid(pod)).join(".");
    let containers = Vec::from_iter(running.iter().map(|container| {
        let own = [runtime.writable_layer(&container.id), pod_dir.join(DECLARED_DIR).join(&container.name)];
        (container.name.clone(), own)
    }));
    let is_on_disk = |medium: &Option<String>| medium.as_deref().unwrap_or_default().is_empty();
    let empty_dirs: Vec<(String, PathBuf)> = volumes::declared(pod)
        .iter()
        .filter(|volume| volume.empty_dir.as_ref().is_some_and(|source| is_on_disk(&source.medium)))
        .map(|volume| (volume.name.clone(), volumes::empty_dir_path(&pod_dir, &volume.name).join(".")))
        .collect();
    let (runtime, running) = (runtime.clone(), running.to_vec());
    let scan = move || {
        let time = apimachinery::clock::now();
        // First, so that a file that is deleted during the scan does not count twice.
        let deleted = deleted_files(&runtime, &uid, &running);
        let total =
            pick(disk_usage::of_tree(&log_dir)) + pick(in_pod_dir(&pod_dir)) + pick(disk_usage::of_tree(&git_repos));
        let mut usage = PodDiskUsage { time, total, ..PodDiskUsage::default() };
        for (name, own) in containers {
            let [layer, declared] = own.map(|path| pick(disk_usage::of_tree(&path)));
            let written = layer + declared;
            usage.total += layer;
            let logs = pick(disk_usage::of_tree(&log_dir.join(&name)));
            usage.containers.insert(name, ContainerDiskUsage { written, logs });
        }
        for (name, path) in empty_dirs {
            let used = pick(disk_usage::of_tree(&path));
            usage.total += used;
            usage.volumes.insert(name, used);
        }
        for (container, mount, used) in deleted {
            add_deleted(&mut usage, &uid, &container, &mount, pick(used));
        }
        usage
    };
    tokio::task::spawn_blocking(scan).await.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_that_the_agent_mounts_are_counted() {
        let dir = tempfile::tempdir().unwrap();
        let files =
            ["hosts", "resolv.conf", "hostname", "messages/a/0", "ingress-tables/a/t", "container-volumes/a/0/f"];
        for (file, mebibytes) in files.into_iter().zip(1..) {
            let path = dir.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, vec![1; 1 << 20]).unwrap();
            assert_eq!(in_pod_dir(dir.path()).bytes >> 20, mebibytes, "{file}");
        }
    }

    #[test]
    fn deleted_files_count_only_where_files_do() {
        for (root, point, expected) in [
            ("/", "/", [1, 1, 0]),
            ("/lib/pods/u/container-volumes/a/0", "/data", [1, 1, 0]),
            ("/lib/pods/u/volumes/empty-dir/v/part", "/data", [1, 0, 1]),
            ("/lib/kubelet/pods/u/volumes/kubernetes.io~empty-dir/v", "/data", [1, 0, 1]),
            ("/lib/kubelet/plugins/kubernetes.io/git-repo/0/globalmount/volume", "/data", [1, 0, 0]),
            ("/lib/pods/other/volumes/empty-dir/v", "/data", [0; 3]),
            ("/lib/claims/u", "/data", [0; 3]),
            ("/", "/dev/shm", [0; 3]),
        ] {
            let mounts = linux::mountinfo::parse(format!("1 0 8:1 {root} {point} rw - ext4 a rw").as_bytes());
            let mut usage = PodDiskUsage { volumes: [("v".to_owned(), 0)].into(), ..PodDiskUsage::default() };
            usage.containers.insert("a".to_owned(), ContainerDiskUsage { written: 0, logs: 0 });
            add_deleted(&mut usage, "u", "a", &mounts[0], 1);
            assert_eq!([usage.total, usage.containers["a"].written, usage.volumes["v"]], expected, "{root}");
        }
    }
}
