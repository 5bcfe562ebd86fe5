//! The node's side of provisioned local volumes (docs/decisions/0069).
//!
//! The controller creates the PersistentVolume. Its data is created in the node's [`pool`] when it is first staged, and is
//! put into the trash, or erased, when the controller asks for it through the NodeStorage.

pub(in crate::volumes) mod ext4;
pub(in crate::volumes) mod image;
pub(in crate::volumes) mod inventory;
pub(in crate::volumes) mod pool;
mod tombstones;
pub(in crate::volumes) mod wrapper;

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::Pod;
use kontiki_api::local_storage::{self, DRIVER, Form};
use tokio_util::sync::CancellationToken;

use linux::mount_point;
use pool::{Pool, Volume};

use super::loop_device::LoopDevice;
use super::{device, on_thread};
use crate::base::config::Config;
use crate::base::files::create_private;
use crate::volumes::plugin::{Call, Plugin, Published, Staged, Statistics, VolumeSpec};
use crate::volumes::{AtPath as _, VolumeError, unmet};

/// Any user of a pod may write to a new volume, as with k3s' default class.
const ROOT_MODE: u32 = 0o777;

pub(super) struct Local {
    pool: Pool,
}

impl Local {
    pub(super) fn new(config: &Config) -> Self {
        Self { pool: Pool::of(&config.dir) }
    }

    fn volume(&self, spec: &VolumeSpec) -> Result<Volume, VolumeError> {
        if spec.inline_in.is_some() {
            return Err(unmet(format!("{DRIVER} has no inline volumes: use an `ephemeral` volume or a claim")));
        }
        let handle = self.volume_id(spec).unwrap_or_default();
        if !local_storage::is_handle(&handle) {
            return Err(unmet(format!("volumeHandle {handle:?} is not valid: use 1 to 63 letters, digits and \"-\"")));
        }
        let form = match (attribute(spec, local_storage::TYPE).unwrap_or(local_storage::IMAGE), spec.is_block()) {
            (local_storage::IMAGE, false) => Form::FileSystem,
            (local_storage::IMAGE, true) => Form::Block,
            (local_storage::DIRECTORY, false) => Form::Directory,
            (other, _) => return Err(unmet(format!("the type {other:?} is not valid for this volume: use \"image\""))),
        };
        let pool = self.pool.clone().wrapping(attribute(spec, local_storage::WRAP) != Some("false"));
        Ok(Volume { pool, handle, form })
    }
}

impl Plugin for Local {
    fn name(&self) -> &'static str {
        DRIVER
    }

    fn volume_id(&self, spec: &VolumeSpec) -> Option<String> {
        spec.source.csi.as_ref().filter(|csi| csi.driver == DRIVER).map(|csi| csi.volume_handle.clone())
    }

    fn stage<'a>(&'a self, staged: Staged<'a>, _pod: &'a Pod) -> Call<'a> {
        let (volume, spec, staging) = (self.volume(staged.spec), staged.spec.clone(), staged.staging.to_owned());
        let released = staged.released.cloned().unwrap_or_default();
        Box::pin(on_thread(move || stage(&volume?, &spec, &staging, &released)))
    }

    fn publish<'a>(&'a self, published: Published<'a>, _pod: &'a Pod) -> Call<'a> {
        let volume = self.volume(published.spec);
        let (staging, target) = (published.staging.to_owned(), published.target.to_owned());
        Box::pin(on_thread(move || {
            let volume = volume?;
            let source = if volume.form == Form::Block { attach(&volume)?.path } else { staging };
            mount_point::bind(&source, &target).at_path(&target)
        }))
    }

    fn unstage<'a>(&'a self, staged: Staged<'a>) -> Call<'a> {
        let (volume, staging) = (self.volume(staged.spec).ok(), staged.staging.to_owned());
        Box::pin(on_thread(move || unstage(volume.as_ref(), &staging)))
    }

    fn applies_fs_group(&self, spec: &VolumeSpec) -> bool {
        !spec.is_block()
    }

    fn expand<'a>(&'a self, published: Published<'a>, bytes: u64) -> Call<'a> {
        let volume = self.volume(published.spec);
        Box::pin(on_thread(move || expand(&volume?, bytes)))
    }

    fn statistics<'a>(&'a self, published: Published<'a>) -> Call<'a, Option<Statistics>> {
        let (volume, target) = (self.volume(published.spec), published.target.to_owned());
        Box::pin(on_thread(move || {
            let volume = volume?;
            let statistics = crate::volumes::statistics::of_volume(&target, volume.form == Form::Block);
            let mut statistics = statistics.at_path(&target)?;
            if volume.form == Form::Directory {
                let usage = linux::disk_usage::of_tree(&volume.path());
                (statistics.bytes.used, statistics.inodes.used) =
                    (usage.bytes.unsigned_abs(), usage.inodes.unsigned_abs());
            }
            Ok(Some(statistics))
        }))
    }
}

fn attribute<'a>(spec: &'a VolumeSpec, name: &str) -> Option<&'a str> {
    spec.source.csi.as_ref()?.volume_attributes.as_ref()?.get(name).map(String::as_str)
}

fn capacity(spec: &VolumeSpec) -> u64 {
    let storage = spec.source.capacity.as_ref().and_then(|capacity| capacity.get("storage"));
    storage.and_then(|storage| storage.0.parse::<Quantity>().ok()).map_or(0, |storage| storage.value().unsigned_abs())
}

fn attach(volume: &Volume) -> Result<LoopDevice, VolumeError> {
    let (path, image) = (volume.path(), volume.image()?);
    LoopDevice::attach(&image.path, volume.form == Form::Block)
        .map_err(|error| unmet(format!("cannot attach {} to a loop device: {error}", path.display())))
}

fn stage(volume: &Volume, spec: &VolumeSpec, staging: &Path, released: &CancellationToken) -> Result<(), VolumeError> {
    volume.create_if_new(attribute(spec, local_storage::POOL), capacity(spec))?;
    let claim =
        spec.source.claim_ref.as_ref().and_then(|it| Some(format!("{}/{}", it.namespace.as_ref()?, it.name.as_ref()?)));
    let claim = claim.unwrap_or_default();
    let _turn = volume.take_room(&claim, capacity(spec)).at_path(&volume.path())?;
    // Keeps a wrapper mounted from one step to the next.
    let image = volume.image()?;
    if volume.end_reading()? && volume.form == Form::FileSystem {
        device::wait_until_unused(&attach(volume)?.path);
    }
    volume.give_back(&image);
    // Without room to grow, the volume still works at its old size, and `expand` reports why.
    if let Err(error) = volume.grow(capacity(spec)) {
        tracing::warn!(volume = volume.handle, %error, "cannot grow a local volume");
    }
    if attribute(spec, local_storage::PREFILL) == Some("true")
        && let Err(error) = image.prefill(released)
    {
        if released.is_cancelled() {
            return Err(VolumeError::Waiting("the pod has ended".to_owned()));
        }
        // Without the zeros, the volume is only slower.
        tracing::warn!(volume = volume.handle, %error, "cannot prefill a local volume");
    }
    match volume.form {
        Form::Directory => device::bind(&volume.path(), staging, spec.mount_options())?,
        Form::Block => drop(attach(volume)?),
        Form::FileSystem => stage_file_system(volume, spec.mount_options(), staging)?,
    }
    volume.mark_used(&claim)
}

fn stage_file_system(volume: &Volume, options: &[String], staging: &Path) -> Result<(), VolumeError> {
    if !mount_point::is_mounted(staging).at_path(staging)? {
        let device = attach(volume)?;
        ext4::check_if_marked(&device.path)?;
        ext4::mount(&device.path, staging, options)?;
        // Growing while mounted is journalled and needs no check, but some kernels refuse it.
        if volume.is_growing() && finish_growing(volume, &device).is_err() {
            release(&device, staging)?;
            if let Err(error) = ext4::check(&device.path).and_then(|()| finish_growing(volume, &device)) {
                tracing::warn!(volume = volume.handle, %error, "cannot grow a local volume's file system");
            }
            ext4::mount(&device.path, staging, options)?;
        }
    }
    // Databases refuse a directory that is not empty. This fails if e2fsck has put something there.
    std::fs::remove_dir(staging.join("lost+found")).ok();
    if !volume.was_used() && std::fs::read_dir(staging).is_ok_and(|mut entries| entries.next().is_none()) {
        let root = std::fs::File::open(staging).at_path(staging)?;
        match root.set_permissions(std::fs::Permissions::from_mode(ROOT_MODE)).and_then(|()| root.sync_all()) {
            Err(error) if error.kind() == std::io::ErrorKind::ReadOnlyFilesystem => {}
            result => result.at_path(staging)?,
        }
    }
    Ok(())
}

/// Unmounts a file system that no pod has yet, so that it can be checked. If it stays in use, the check says so.
fn release(device: &LoopDevice, staging: &Path) -> Result<(), VolumeError> {
    let unmounted = mount_point::detach(staging).and_then(|()| {
        mount_point::end_copies(staging);
        create_private(staging)
    });
    unmounted.at_path(staging)?;
    device::wait_until_unused(&device.path);
    Ok(())
}

fn unstage(volume: Option<&Volume>, staging: &Path) -> Result<(), VolumeError> {
    mount_point::unmount(staging).at_path(staging)?;
    let block = volume.filter(|volume| volume.form == Form::Block);
    let Some(volume) = block.filter(|volume| volume.path().exists()) else { return Ok(()) };
    let image = volume.image()?;
    LoopDevice::find(&image.path).and_then(|device| device.map_or(Ok(()), LoopDevice::detach)).at_path(&volume.path())
}

fn expand(volume: &Volume, capacity: u64) -> Result<(), VolumeError> {
    volume.grow(capacity)?;
    if !volume.is_growing() {
        return Ok(());
    }
    finish_growing(volume, &attach(volume)?).map_err(|error| {
        unmet(format!(
            "the volume cannot grow while it is mounted: delete its pods, and it grows when they start again ({error})"
        ))
    })
}

/// Makes the device and the file system as large as the image.
fn finish_growing(volume: &Volume, device: &LoopDevice) -> Result<(), VolumeError> {
    device.update_size().at_path(&device.path)?;
    if volume.form == Form::FileSystem {
        ext4::grow(&device.path)?;
    }
    volume.mark_grown()
}

#[cfg(test)]
pub(in crate::volumes) mod test_disk;
#[cfg(test)]
mod tests;
