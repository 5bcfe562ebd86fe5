//! The devices and OCI hooks that a container is granted, and how they reach its cgroup and the shim.

use std::{
    fs, io,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

use serde::Deserialize;

use super::{
    ContainerSpec,
    protocol::{DeviceSetup, HookSetup},
};
use crate::cgroup::AllowedDevice;

/// In seconds: for a hook that names no timeout, and for any.
const HOOK_TIMEOUT: u32 = 30;
const HOOK_TIMEOUT_MAX: u32 = 120;
const HOOK_PATH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A device file in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// Absolute path in the container.
    pub path: PathBuf,
    /// A block device, not a character device.
    pub block: bool,
    /// The major device number.
    pub major: u32,
    /// The minor device number.
    pub minor: u32,
    /// Permission bits of the file.
    pub mode: u32,
    /// Its owner; by default the container's user.
    pub user: Option<u32>,
    /// Its group; by default the container's.
    pub group: Option<u32>,
    /// The cgroup allows reading.
    pub read: bool,
    /// The cgroup allows writing.
    pub write: bool,
}

impl Device {
    /// The node's device at `source`, or all that are below this directory, as they appear at `path`.
    pub(super) fn of_node(source: &Path, path: &Path) -> io::Result<Vec<Self>> {
        let metadata = fs::metadata(source)?;
        if !metadata.is_dir() {
            return Ok(Vec::from_iter(Self::of_file(&metadata, path)));
        }
        let mut found = Vec::new();
        for entry in fs::read_dir(source)? {
            let entry = entry?;
            let (source, path) = (entry.path(), path.join(entry.file_name()));
            // A link to a directory is not followed: it may lead back.
            match entry.file_type()?.is_dir() {
                true => found.extend(Self::of_node(&source, &path)?),
                false => found.extend(fs::metadata(source).ok().and_then(|metadata| Self::of_file(&metadata, &path))),
            }
        }
        Ok(found)
    }

    pub(super) fn of_file(metadata: &fs::Metadata, path: &Path) -> Option<Self> {
        let kind = metadata.file_type();
        (kind.is_block_device() || kind.is_char_device()).then(|| Self {
            path: path.to_owned(),
            block: kind.is_block_device(),
            major: rustix::fs::major(metadata.rdev()),
            minor: rustix::fs::minor(metadata.rdev()),
            mode: metadata.mode() & 0o777,
            user: None,
            group: Some(metadata.gid()).filter(|group| *group != 0),
            read: true,
            write: true,
        })
    }

    /// How the shim creates it, at a path relative to `/dev`.
    pub(super) fn setup(&self, granted: bool) -> DeviceSetup {
        let path = self.path.trim_prefix("/dev").to_string_lossy().into_owned();
        let Self { block, major, minor, mode, user, group, .. } = *self;
        DeviceSetup { path, block, major, minor, mode, group, granted, user }
    }
}

/// An OCI hook, as a CDI specification writes it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hook {
    /// Its list in an OCI configuration, for example `createContainer`.
    #[serde(rename = "hookName")]
    pub stage: String,
    /// Absolute path of the program: in the container for `startContainer`, else on the node.
    pub path: String,
    /// Its arguments, beginning with its name.
    #[serde(default)]
    pub args: Vec<String>,
    /// `NAME=value` lines.
    #[serde(default)]
    pub env: Vec<String>,
    /// In seconds.
    pub timeout: Option<u32>,
}

impl Hook {
    pub(super) fn setup(&self) -> HookSetup {
        let mut env = self.env.clone();
        if !env.iter().any(|line| line.starts_with("PATH=")) {
            env.push(HOOK_PATH.to_owned());
        }
        HookSetup {
            stage: self.stage.clone(),
            path: self.path.clone(),
            args: if self.args.is_empty() { vec![self.path.clone()] } else { self.args.clone() },
            env,
            timeout: self.timeout.filter(|seconds| *seconds > 0).unwrap_or(HOOK_TIMEOUT).min(HOOK_TIMEOUT_MAX),
        }
    }
}

/// A granted device replaces the one with its path.
pub(super) fn add_granted(mut all: Vec<DeviceSetup>, granted: &[Device]) -> Vec<DeviceSetup> {
    for device in granted {
        let setup = device.setup(true);
        all.retain(|other| other.path != setup.path);
        all.push(setup);
    }
    all
}

/// What the container may open besides the harmless devices.
pub(super) fn allowed(spec: &ContainerSpec) -> Vec<AllowedDevice> {
    let granted = spec.devices.iter().map(|device| {
        let Device { block, major, minor, read, write, .. } = *device;
        AllowedDevice { block, major, minor, read, write }
    });
    spec.block_devices.iter().copied().map(AllowedDevice::from).chain(granted).collect()
}

/// The namespaces of this thread, by a path that is valid in other processes too.
pub(super) fn node_namespaces() -> PathBuf {
    PathBuf::from(format!("/proc/{}/task/{}/ns", std::process::id(), nix::unistd::gettid()))
}
