//! The interface between the volume manager and one type of volume.
//!
//! A volume is staged once for the node and published once for each pod. The manager guarantees:
//!
//! - Calls for one volume never overlap, and run outside the pod workers. A call is not cancelled, except by the agent's end.
//! - The intent is on disk before `stage` and `publish`. `unpublish` and `unstage` follow even if those calls failed or never ran,
//!   also after a crash or a reboot, and are repeated until they succeed.
//! - `stage` and `publish` are repeated after a restart of the agent, while pods use the volume.
//! - It creates the staging directory and the parent of the target, and removes them and the target only when they are empty.
//!
//! So every call must be idempotent, have a timeout of its own, and keep blocking system calls off the runtime's threads.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use client::storage::CsiVolume;
use futures_util::future::BoxFuture;
use k8s_openapi::api::core::v1::{GitRepoVolumeSource, PersistentVolumeSpec, Pod};
use linux::mount_point;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::plugins::on_thread;
use super::{AtPath as _, VolumeError, blocking};

/// One call of a plugin. The text of its error is shown in the pod's Events.
pub(crate) type Call<'a, T = ()> = BoxFuture<'a, Result<T, VolumeError>>;

/// A volume as plugins see it. It is stored with the intent, so it is available without the API.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct VolumeSpec {
    /// The name of the PersistentVolume, or of the pod's volume if it is inline.
    pub(crate) name: String,
    /// The UID of the pod that declares the volume inline; `None` for a PersistentVolume.
    pub(crate) inline_in: Option<String>,
    /// The PersistentVolume's annotations.
    pub(crate) annotations: BTreeMap<String, String>,
    /// An inline source has the same form, with the pod's namespace in its references to Secrets and Endpoints.
    pub(crate) source: PersistentVolumeSpec,
    /// The one source that a PersistentVolume cannot have.
    pub(crate) git_repo: Option<GitRepoVolumeSource>,
}

impl VolumeSpec {
    /// Whether pods get a block device instead of a file system.
    pub(crate) fn is_block(&self) -> bool {
        self.source.volume_mode.as_deref() == Some("Block")
    }

    pub(crate) fn has_access_mode(&self, mode: &str) -> bool {
        self.source.access_modes.iter().flatten().any(|listed| listed == mode)
    }

    /// Its name in the Node's `volumesInUse`, if a built-in plugin needs it to be this node's alone.
    pub(crate) fn exclusive_name(&self) -> Option<String> {
        CsiVolume::attached_as(&self.source).map(|volume| volume.unique_name())
    }

    pub(crate) fn mount_options(&self) -> &[String] {
        self.source.mount_options.as_deref().unwrap_or_default()
    }
}

/// What the manager does for a volume besides calling its plugin.
#[derive(Debug, Clone, Default)]
pub(crate) struct Needs {
    /// Its name in the Node's `volumesInUse`, if the attach controller attaches it.
    pub(crate) attachment: Option<String>,
    pub(crate) applies_fs_group: bool,
    /// `publish` is repeated periodically, to refresh the content.
    pub(crate) republishes: bool,
    /// The plugin is asked periodically whether the mount has broken.
    pub(crate) may_break: bool,
}

/// How a node stops writing to an attached volume when its fence runs out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Cutoff {
    /// It need not: the volume's driver takes it from the node, or its administrator accepts late writes.
    Unneeded,
    /// A forced unmount of this path aborts the client, and drops what that has not sent.
    Abort(PathBuf),
    /// This file in sysfs sets the disk offline. The disk is then deleted, or iscsid would bring it back after the next login.
    Offline(PathBuf),
}

/// A volume on this node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Staged<'a> {
    pub(crate) spec: &'a VolumeSpec,
    /// A directory for this volume alone.
    pub(crate) staging: &'a Path,
    /// While it is staged for a pod: cancelled when that pod no longer waits for it.
    pub(crate) released: Option<&'a CancellationToken>,
}

/// A volume in one pod.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Published<'a> {
    pub(crate) spec: &'a VolumeSpec,
    pub(crate) staging: &'a Path,
    /// What containers get: a directory, or in block mode a path that resolves to the device.
    pub(crate) target: &'a Path,
    /// The manager makes the containers' mounts read-only in any case.
    pub(crate) read_only: bool,
}

/// Capacity and usage, in bytes or in inodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Amounts {
    pub(crate) capacity: u64,
    pub(crate) used: u64,
    pub(crate) available: u64,
}

/// The usage of a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Statistics {
    pub(crate) bytes: Amounts,
    pub(crate) inodes: Amounts,
}

/// One type of volume. The defaults suit a file system that `stage` mounts on the staging directory.
pub(crate) trait Plugin: Send + Sync {
    /// As in `kubernetes.io/nfs`. It is stored and is part of paths, so it never changes.
    fn name(&self) -> &'static str;

    /// Identifies the volume within this plugin; `None` if the volume is of another type. Pods share the staging of equal IDs.
    fn volume_id(&self, spec: &VolumeSpec) -> Option<String>;

    /// The path of the staging directory's parent, below the plugin's own directory.
    fn staging_name(&self, id: &str) -> String {
        sha256(id)
    }

    /// Whether the target is the directory `mount` below the volume's name, as for CSI.
    fn has_mount_level(&self) -> bool {
        true
    }

    /// Runs before anything is recorded, so an error here leaves nothing to undo.
    fn prepare<'a>(&'a self, spec: &'a VolumeSpec) -> Call<'a, Needs> {
        Box::pin(std::future::ready(Ok(Needs { applies_fs_group: self.applies_fs_group(spec), ..Needs::default() })))
    }

    /// Makes the volume available on the node. `pod` is the first pod that needs it.
    fn stage<'a>(&'a self, volume: Staged<'a>, pod: &'a Pod) -> Call<'a>;

    /// Makes the volume available at the target, which the plugin creates.
    fn publish<'a>(&'a self, volume: Published<'a>, _pod: &'a Pod) -> Call<'a> {
        let (staging, target) = (volume.staging.to_owned(), volume.target.to_owned());
        Box::pin(blocking(move || mount_point::bind(&staging, &target).at_path(&target)))
    }

    /// What containers get of a published volume.
    fn path(&self, volume: Published<'_>) -> PathBuf {
        volume.target.to_owned()
    }

    /// Leaves the target absent, or an empty directory or file that is not a mount point.
    fn unpublish<'a>(&'a self, volume: Published<'a>) -> Call<'a> {
        let target = volume.target.to_owned();
        Box::pin(blocking(move || mount_point::unmount(&target).at_path(&target)))
    }

    /// Leaves the staging directory empty and not a mount point.
    fn unstage<'a>(&'a self, volume: Staged<'a>) -> Call<'a> {
        let staging = volume.staging.to_owned();
        Box::pin(blocking(move || mount_point::unmount(&staging).at_path(&staging)))
    }

    /// Whether a published volume needs `stage` and `publish` again. It may overlap with the other calls.
    fn is_broken<'a>(&'a self, _volume: Published<'a>) -> Call<'a, bool> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// For a staged volume that is attached. `None`: it may be written to after the fence, so it stays with a lost node. It blocks.
    fn cutoff(&self, _volume: Staged<'_>) -> Option<Cutoff> {
        None
    }

    /// Whether the manager gives the files to the pod's `fsGroup` after `publish`.
    fn applies_fs_group(&self, _spec: &VolumeSpec) -> bool {
        false
    }

    /// Grows a published volume to `bytes`, the PersistentVolume's new capacity. The manager updates the claim's status, and repeats
    /// a failed call.
    fn expand<'a>(&'a self, _volume: Published<'a>, _bytes: u64) -> Call<'a> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// The usage, if it is known. Unlike the other calls, it may overlap with them.
    fn statistics<'a>(&'a self, volume: Published<'a>) -> Call<'a, Option<Statistics>> {
        let (target, is_block) = (self.path(volume), volume.spec.is_block());
        Box::pin(on_thread(move || crate::volumes::statistics::of_volume(&target, is_block).map(Some).at_path(&target)))
    }
}

/// In hexadecimal.
pub(super) fn sha256(text: &str) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()))
}
