//! The place into which restic restores a volume. All functions block.

use std::fs;
use std::path::{Path, PathBuf};

use kontiki_api::local_storage::{Form, image_size};
use linux::mount_point;

use super::repository::DATA;
use super::{Work, copy};
use crate::volumes::plugins::local::ext4;
use crate::volumes::plugins::local::image::Image;
use crate::volumes::plugins::local::pool::Volume;
use crate::volumes::plugins::loop_device::LoopDevice;
use crate::volumes::{AtPath as _, VolumeError, unmet};

const IMAGE: &str = "image";

/// All of it is in the work directory, and goes with that.
pub(super) struct Target {
    volume: Volume,
    capacity: u64,
    directory: PathBuf,
    image: Option<Image>,
}

pub(super) fn mount(image: &Path, target: &Path, options: &[&str]) -> Result<(), VolumeError> {
    fs::create_dir(target).at_path(target)?;
    let device = LoopDevice::attach(image, false).at_path(image)?;
    ext4::mount(&device.path, target, &Vec::from_iter(options.iter().map(|option| (*option).to_owned())))
}

impl Target {
    /// Makes `directory/data` an empty file system, an empty image, or a path at which restic can create a directory.
    pub(super) fn prepare(volume: &Volume, capacity: u64, directory: &Path) -> Result<Self, VolumeError> {
        let (data, file) = (directory.join(DATA), directory.join(IMAGE));
        let image = match volume.form {
            Form::FileSystem => {
                let image = volume.create_image(&file, capacity)?;
                mount(&image.path, &data, &["nodev", "nosuid", "noexec"])?;
                fs::remove_dir(data.join("lost+found")).ok();
                Some(image)
            }
            Form::Block => {
                let image = volume.create_image(&file, capacity)?;
                // So that its length says what was restored.
                fs::write(&image.path, "").at_path(&file)?;
                image.bind(&image.path, &data).at_path(&data)?;
                Some(image)
            }
            Form::Directory => None,
        };
        Ok(Self { volume: volume.clone(), capacity, directory: directory.to_owned(), image })
    }

    /// Makes what has been restored the volume.
    pub(super) fn adopt(self, work: &Work, claim: &str) -> Result<(), VolumeError> {
        let (form, data, file) = (self.volume.form, self.directory.join(DATA), self.directory.join(IMAGE));
        // Another node has written the backup, and a link would lead out of the volume.
        let is_volume =
            |it: &fs::Metadata| if form == Form::Block { it.is_file() && it.len() > 0 } else { it.is_dir() };
        let root = fs::symlink_metadata(&data).ok().filter(is_volume);
        let root = root.ok_or_else(|| unmet("the backup holds no volume: choose another"))?;
        if form == Form::Block && root.len() > image_size(self.capacity, true) {
            return Err(unmet("the backup is of a larger volume: request more storage"));
        }
        if self.image.is_some() {
            copy::flush(&data)?;
            // A program that another thread is starting may still have the directory open.
            mount_point::detach(&data).at_path(&data)?;
            mount_point::end_copies(&data);
        }
        copy::flush(&self.directory)?;
        work.check()?;
        match &self.image {
            Some(image) => self.volume.adopt(&file, image.wrapper.is_some(), claim, false),
            None => self.volume.adopt(&data, false, claim, false),
        }
    }
}
