//! Shows a volume to restic (docs/decisions/0112). All functions block.
//!
//! | the volume | is read |
//! |---|---|
//! | an image that can have a reflink | from one |
//! | else, one that no pod uses | in place, until a pod wants it |
//! | else, an image, or a directory that is copied quickly | from a copy |
//! | else, if its claim accepts that | in place, file by file |

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use kontiki_api::local_storage::Form;
use kontiki_api::node_storage::BackupTask;
use kontiki_api::volume_backup::annotation::{MAX_PAUSE, READ_LIVE};
use linux::{disk_usage, mount_point};
use rustix::mount::MountFlags;

use super::Work;
use super::copy::reflink::Reflink;
use super::copy::{self, Source};
use super::repository::DATA;
use super::target::mount;
use crate::volumes::plugins::local::ext4;
use crate::volumes::plugins::local::image::Image;
use crate::volumes::plugins::local::pool::Volume;
use crate::volumes::{AtPath as _, VolumeError, unmet};

const READ_ONLY: [&str; 5] = ["ro", "nodev", "nosuid", "noexec", "errors=continue"];
/// What a slow node copies in a second.
const FILES_A_SECOND: u64 = 4000;
const BYTES_A_SECOND: u64 = 100 << 20;
/// A directory that may be read live is copied only if that would take at most this part of the longest pause.
const PAUSE_DIVISOR: u32 = 3;
/// A longer pause is worth a warning.
const PAUSE_HARMLESS: Duration = Duration::from_secs(1);

enum Way {
    Reflink(Box<Reflink>),
    /// The file that the volume's next mount removes.
    InPlace(PathBuf),
    Copy,
    Live,
}

/// What a backup reads. Drop it before the work directory.
pub(super) struct Captured {
    data: PathBuf,
    form: Form,
    way: Way,
    epoch: Option<String>,
    warning: Option<String>,
}

/// Makes `directory/data` the volume's root directory, or the image of a block volume.
pub(super) fn for_backup(
    work: &Work,
    volume: &Volume,
    directory: &Path,
    task: &BackupTask,
) -> Result<Captured, VolumeError> {
    let source = Source::hold(work, volume, task.pause_seconds)?;
    let mut captured =
        Captured { data: directory.join(DATA), form: volume.form, way: Way::Copy, epoch: None, warning: None };
    match volume.form {
        Form::Directory => captured.show_directory(&source, task)?,
        Form::FileSystem | Form::Block => captured.show_image(&source, directory, task)?,
    }
    if work.paused.get() > PAUSE_HARMLESS {
        let (time, advice) = (work.paused.get(), copy::advice(volume));
        let cause = if matches!(captured.way, Way::Copy) { "a copy of its data" } else { "a reflink" };
        captured.warning = Some(format!("the volume's pods were paused for {time:.1?}, for {cause}: {advice}"));
    }
    Ok(captured)
}

/// Whether a slow node copies so much within the pause that the task allows.
fn fits_in_pause(task: &BackupTask, files: u64, bytes: u64) -> bool {
    let expected = Duration::from_millis(files * 1000 / FILES_A_SECOND + bytes / (BYTES_A_SECOND / 1000));
    let divisor = if task.may_read_live && task.form == Form::Directory { PAUSE_DIVISOR } else { 1 };
    expected < Duration::from_secs(task.pause_seconds.into()) / divisor
}

fn too_long(task: &BackupTask, advice: &str) -> String {
    format!("a copy may pause the volume's pods for over {} s: raise {MAX_PAUSE}, or {advice}", task.pause_seconds)
}

/// Names the time within which every write to a file changes its timestamps (docs/decisions/0133). `image` is what was captured.
fn epoch(source: &Source<'_>, image: &Path) -> Option<String> {
    // Only after a freeze does the next write through a mapping set them. A move's last backup finds no container.
    if source.volume.form != Form::FileSystem || !source.is_used || !source.has_running_container() {
        return None;
    }
    // The time of the boot also changes whenever the clock is set.
    let statistics = fs::read_to_string("/proc/stat").ok()?;
    let boot = statistics.lines().find_map(|line| line.strip_prefix("btime "))?;
    let (time, count) = ext4::last_mount(image).ok()?;
    Some(format!("{} {boot} {time} {count}", source.volume.handle))
}

impl Captured {
    fn show_image(&mut self, source: &Source<'_>, directory: &Path, task: &BackupTask) -> Result<(), VolumeError> {
        let (work, volume) = (source.work, source.volume);
        if !volume.is_sparse() && (volume.is_wrapped() || work.pool.has_reflinks()) {
            match source.reflink(directory) {
                Ok(reflink) => {
                    self.epoch = epoch(source, &reflink.path);
                    let shown = self.show(&reflink.image, &reflink.path);
                    self.way = Way::Reflink(Box::new(reflink));
                    return shown;
                }
                Err(error) if source.is_used && volume.is_wrapped() => return Err(error),
                // The reflink was made, but its pause did not hold. A copy would pause the pods again at once.
                Err(error) if !work.paused.get().is_zero() => return Err(error),
                // OpenZFS may refuse a reflink of blocks that have just been written.
                Err(_) => {}
            }
        }
        if !source.is_used {
            let image = volume.image()?;
            self.way = Way::InPlace(volume.begin_reading()?);
            return self.show(&image, &image.path);
        }

        // A backup that was asked for tries, since most disks are faster than the estimate.
        if task.is_default && !fits_in_pause(task, 0, source.trimmed_bytes()?) {
            return Err(unmet(too_long(task, &copy::advice(volume))));
        }
        let copy = directory.join("image");
        source.copy_image(&copy)?;
        self.epoch = epoch(source, &copy);
        self.show(&Image::plain(&copy), &copy)
    }

    fn show(&self, image: &Image, file: &Path) -> Result<(), VolumeError> {
        match self.form {
            Form::FileSystem => mount(file, &self.data, &READ_ONLY),
            _ => image.bind(file, &self.data).at_path(&self.data),
        }
    }

    fn show_directory(&mut self, source: &Source<'_>, task: &BackupTask) -> Result<(), VolumeError> {
        let (pool, path) = (&source.work.pool, source.volume.path());
        if !source.is_used {
            self.way = Way::InPlace(source.volume.begin_reading()?);
            return self.bind_directory(&path);
        }

        let usage = disk_usage::of_tree_up_to(&path, u64::from(task.pause_seconds) * FILES_A_SECOND);
        let (files, bytes) = (usage.inodes.unsigned_abs(), usage.bytes.unsigned_abs());
        let copied = if pool.has_reflinks() { 0 } else { bytes };
        let why = if !fits_in_pause(task, files, copied) {
            too_long(task, "use the class `local`")
        } else if let Err(error) = pool.require_room(bytes) {
            format!("for a copy, {error}")
        } else {
            return source.copy_directory(&self.data);
        };

        if !task.may_read_live {
            let message = format!(
                "{why}. If it holds no database, set {READ_LIVE} to true, and its files are read while pods change them"
            );
            return Err(VolumeError::Task { reason: kontiki_api::reason::TOO_LARGE_TO_COPY, message });
        }
        self.way = Way::Live;
        self.warning = Some(format!(
            "the files were read one after the other while pods could change them, which does not save a database, since {why}"
        ));
        self.bind_directory(&path)
    }

    /// A pod can put a link in place of a directory that restic is about to open, and it would lead to the node's files.
    fn bind_directory(&self, path: &Path) -> Result<(), VolumeError> {
        let flags = MountFlags::BIND | MountFlags::RDONLY | MountFlags::NODEV | MountFlags::NOSYMFOLLOW;
        mount_point::bind(path, &self.data)
            .and_then(|()| Ok(rustix::mount::mount_remount(&self.data, flags, "")?))
            .at_path(path)
    }

    /// Fails if the backup must be given up. Call it while restic runs, and once more when it has ended.
    pub(super) fn check(&self) -> Result<(), VolumeError> {
        match &self.way {
            Way::Reflink(reflink) => reflink.check(),
            Way::InPlace(marker) if !marker.exists() => {
                Err(unmet("a pod has begun to use the volume while it was read"))
            }
            Way::InPlace(_) | Way::Copy | Way::Live => Ok(()),
        }
    }

    /// `None` if the timestamps of the files prove nothing about their content.
    pub(super) fn epoch(&self) -> Option<&str> {
        self.epoch.as_deref()
    }

    /// Whether files may change or vanish while they are read.
    pub(super) fn is_live(&self) -> bool {
        matches!(self.way, Way::Live)
    }

    pub(super) fn warning(&self) -> Option<String> {
        self.warning.clone()
    }
}

impl Drop for Captured {
    fn drop(&mut self) {
        if mount_point::is_mounted(&self.data).unwrap_or(false) && mount_point::detach(&self.data).is_ok() {
            mount_point::end_copies(&self.data);
            fs::remove_file(&self.data).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use kontiki_api::build;

    use super::*;

    #[test]
    fn a_copy_is_expected_to_fit_by_its_files_and_bytes() {
        let task = build!(BackupTask { form: Form::Directory, pause_seconds: 2 });
        assert!(fits_in_pause(&task, 2000, 100 << 20));
        assert!(!fits_in_pause(&task, 8000, 0) && !fits_in_pause(&task, 0, 201 << 20));

        let live = BackupTask { may_read_live: true, ..task };
        assert!(fits_in_pause(&live, 2000, 0) && !fits_in_pause(&live, 2000, 100 << 20));
    }
}
