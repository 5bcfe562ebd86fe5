//! Isolation beyond what [`SandboxSpec`](super::SandboxSpec) and [`ContainerSpec`](super::ContainerSpec) describe.

use std::{collections::BTreeMap, path::PathBuf};

use super::{Device, Hook, SeccompProfile};
use crate::resources::BlockDevice;

/// Further namespaces of a pod. Start from the default and change fields.
#[derive(Debug, Clone, Default)]
pub struct SandboxOptions {
    /// The containers share one PID namespace, whose PID 1 reaps orphans.
    pub share_pid: bool,
    /// The containers run in the user namespace that [`super::Runtime::create_user_namespace`] made for the pod.
    pub user_namespace: bool,
    /// The program of the OCI runtime that runs the containers, and its flags; empty is the shim's own runtime.
    pub oci_runtime: Vec<String>,
}

/// Further settings of a container. Start from the default and change fields.
#[derive(Debug, Clone, Default)]
pub struct ContainerOptions {
    /// Replaces the image's stop signal: a name or a number.
    pub stop_signal: Option<String>,
    /// The id of a running container of the pod whose PID namespace this one joins.
    pub pid_namespace_of: Option<String>,
    /// Replaces the seccomp setting of the spec, unless the container is privileged.
    pub seccomp_profile: Option<SeccompProfile>,
    /// The default seccomp profile refuses socketcall(2), which can open sockets of every address family.
    pub refuse_socketcall: bool,
    /// The AppArmor profile.
    pub apparmor: AppArmor,
    /// Makes the primary group a supplementary group too, so that a setgid program cannot shed it.
    pub keep_primary_group: bool,
    /// `noexec`, `nodev` and `nosuid`, by the mount's path in the container.
    pub mount_options: BTreeMap<PathBuf, Vec<String>>,
    /// Logs a last line without a line break as partial, so that readers add none.
    pub partial_last_line: bool,
    /// Devices that the container may open besides the harmless ones. Their files come as mounts.
    pub block_devices: Vec<BlockDevice>,
    /// Device files to create, whose devices the container may open. Of two with one path, the later counts.
    pub devices: Vec<Device>,
    /// OCI hooks; those of one stage run in this order.
    pub hooks: Vec<Hook>,
    /// OCI annotations, which hooks read.
    pub annotations: BTreeMap<String, String>,
    /// The container's limits on huge pages: bytes by page size. Of any other size it gets none.
    pub huge_pages: BTreeMap<u64, u64>,
    /// The same for its pod as a whole.
    pub pod_huge_pages: BTreeMap<u64, u64>,
    /// The exact values of the variables that are not UTF-8, by name. The spec has their text with U+FFFD, which is all that an OCI
    /// runtime can be given.
    pub binary_env: BTreeMap<String, Vec<u8>>,
}

/// Which AppArmor profile confines a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum AppArmor {
    /// None.
    #[default]
    Unconfined,
    /// The runtime's profile where the node can load it, else none. Privileged containers get none.
    DefaultIfAvailable,
    /// The runtime's profile, or the container does not start. Privileged containers get none.
    RuntimeDefault,
    /// A profile that is loaded on the node.
    Localhost(String),
}
