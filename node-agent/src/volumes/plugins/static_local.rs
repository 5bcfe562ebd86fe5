//! `local` PersistentVolumes: a directory or block device that an administrator has prepared on the node.

use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Pod;
use linux::mount_point;

use super::{device, id_by_name, on_thread};
use crate::volumes::plugin::{Call, Plugin, Published, Staged, VolumeSpec};
use crate::volumes::{AtPath as _, VolumeError, unmet};

pub(super) struct StaticLocal;

impl Plugin for StaticLocal {
    fn name(&self) -> &'static str {
        "kubernetes.io/local-volume"
    }

    fn volume_id(&self, spec: &VolumeSpec) -> Option<String> {
        spec.source.local.is_some().then(|| id_by_name(spec))
    }

    fn has_mount_level(&self) -> bool {
        false
    }

    fn stage<'a>(&'a self, volume: Staged<'a>, _pod: &'a Pod) -> Call<'a> {
        let (spec, staging) = (volume.spec.clone(), volume.staging.to_owned());
        Box::pin(on_thread(move || stage(&spec, &staging)))
    }

    fn publish<'a>(&'a self, volume: Published<'a>, _pod: &'a Pod) -> Call<'a> {
        let source = if volume.spec.is_block() { path(volume.spec) } else { volume.staging.to_owned() };
        let target = volume.target.to_owned();
        Box::pin(on_thread(move || mount_point::bind(&source, &target).at_path(&source)))
    }

    fn applies_fs_group(&self, spec: &VolumeSpec) -> bool {
        !spec.is_block()
    }
}

fn path(spec: &VolumeSpec) -> PathBuf {
    spec.source.local.as_ref().map_or_default(|local| PathBuf::from(&local.path))
}

fn stage(spec: &VolumeSpec, staging: &Path) -> Result<(), VolumeError> {
    let path = path(spec);
    let name = path.display();
    let found = std::fs::metadata(&path)
        .map_err(|error| unmet(format!("local.path {name}: {error}; create or mount it on this node")))?;
    let fs_type = spec.source.local.as_ref().and_then(|local| local.fs_type.as_deref()).unwrap_or_default();
    match (found.file_type().is_block_device(), spec.is_block()) {
        (true, true) => Ok(()),
        (true, false) => device::format_and_mount(&path, staging, fs_type, spec.mount_options()),
        (false, false) if found.is_dir() => device::bind(&path, staging, spec.mount_options()),
        (false, false) => Err(unmet(format!("local.path {name} must be a directory or a block device"))),
        (false, true) => Err(unmet(format!("local.path {name} must be a block device, since volumeMode is Block"))),
    }
}
