//! Copies a volume as it is at one moment: for a snapshot, a clone or a backup. All functions block.

mod merge;
pub(super) mod reflink;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kontiki_api::local_storage::{DRIVER, Form, SNAPSHOT_PREFIX, image_size};
use kontiki_api::node_storage::NewVolume;
use kontiki_api::volume_backup::annotation::MAX_PAUSE;
use linux::{disk_usage, mount_point};
use node_agent_runtime::runtime::ContainerState;

use self::reflink::Reflink;
use super::pause::Pause;
use super::{CP, Work};
use crate::volumes::manager::Held;
use crate::volumes::plugins::local::image::{create_file, extents};
use crate::volumes::plugins::local::pool::Volume;
use crate::volumes::plugins::local::wrapper;
use crate::volumes::plugins::loop_device::LoopDevice;
use crate::volumes::plugins::program::Program;
use crate::volumes::{AtPath as _, VolumeError, unmet};

const FSTRIM: Program = Program { name: "fstrim", package: "util-linux" };
const COPY_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Between two of these, a copy checks whether it may go on.
const PIECE_BYTES: u64 = 16 << 20;
/// An image that holds more than this of deleted files is trimmed before it is copied.
const DELETED_BYTES_MAX: u64 = 128 << 20;
/// A reflink of so many extents takes about 0.2 s.
const EXTENTS_MANY: usize = 10_000;
/// Before a pause, the volume is flushed until that takes no longer than this, or so many times.
const FLUSH_QUICK: Duration = Duration::from_millis(100);
const FLUSHES_MAX: usize = 8;

type Check<'a> = &'a dyn Fn() -> Result<(), VolumeError>;

pub(super) fn run(work: &Work, from: &str, to: &NewVolume, pause_seconds: u32) -> Result<(), VolumeError> {
    let (volume, new) = (work.volume(from, to.form)?, work.volume(&to.handle, to.form)?);
    if new.path().exists() {
        return Ok(());
    }
    let size = image_size(to.capacity, to.form == Form::Block);
    let is_new_image = !to.handle.starts_with(SNAPSHOT_PREFIX) && to.form != Form::Directory;
    if is_new_image {
        work.pool.require_room(size)?;
    }
    let directory = work.directory(&new)?;
    let (data, bytes) = (directory.path().join("data"), written_bytes(&volume)?);
    let wrapped = is_new_image.then(|| new.create_wrapped(&data, size)).flatten();
    let copy = wrapped.as_ref().map_or(&data, |image| &image.path);
    let source = Source::hold(work, &volume, pause_seconds)?;
    let shares_blocks = if to.form == Form::Directory {
        require_room(work, bytes)?;
        source.copy_directory(copy).map(|()| false)?
    } else if volume.is_wrapped() && source.is_used {
        require_room(work, if copy.exists() { 0 } else { bytes })?;
        let reflink = source.reflink(directory.path())?;
        drop(source);
        copy_file(&reflink.path, copy, &|| work.check().and_then(|()| reflink.check()))?
    } else {
        source.copy_image(copy)?
    };
    flush(copy)?;
    work.check()?;
    if shares_blocks {
        let marker = work.pool.file(&to.handle, "shares");
        fs::write(&marker, bytes.to_string()).at_path(&marker)?;
    }
    new.adopt(&data, wrapped.is_some(), &to.claim, is_new_image && to.form == Form::FileSystem)
}

fn require_room(work: &Work, bytes: u64) -> Result<(), VolumeError> {
    work.pool.require_room(bytes).map_err(|error| unmet(format!("for a copy, {error}")))
}

/// Flushes the file system that this is in.
pub(super) fn flush(path: &Path) -> Result<(), VolumeError> {
    File::open(path).and_then(|it| Ok(rustix::fs::syncfs(it)?)).at_path(path)
}

pub(super) fn require_data(volume: &Volume) -> Result<(), VolumeError> {
    let missing = || unmet("the volume has no data on its node: a volume gets it when a pod first uses it");
    volume.path().exists().then_some(()).ok_or_else(missing)
}

pub(super) fn written_bytes(volume: &Volume) -> Result<u64, VolumeError> {
    require_data(volume)?;
    if volume.form == Form::Directory {
        return Ok(disk_usage::of_tree(&volume.path()).bytes.unsigned_abs());
    }
    let image = volume.image()?;
    let extents = File::open(&image.path).and_then(|file| extents(&file)).at_path(&volume.path())?;
    Ok(extents.iter().map(|(start, end)| end - start).sum())
}

/// What would shorten the pause for a copy of this volume.
pub(super) fn advice(volume: &Volume) -> String {
    const CONVERT: &str = "schedule its backups and convert the volume with `kontiki volume move CLAIM --to ITS_NODE`";
    let pieces = || sys::extents::of(&File::open(&volume.image().ok()?.path).ok()?, 0..u64::MAX >> 1).ok();
    let is_small = fs::metadata(volume.path()).is_ok_and(|image| image.len() < wrapper::IMAGE_LEAST);
    match wrapper::unavailable() {
        _ if volume.form == Form::Directory => "use the class `local`, with a backup schedule".to_owned(),
        _ if volume.is_wrapped() || volume.pool.has_reflinks() => match pieces().map_or(0, |pieces| pieces.len()) {
            count @ EXTENTS_MANY.. => {
                format!("scattered writes have split its image into {count} extents, so {CONVERT}")
            }
            _ => "look for what slows the node's disk down".to_owned(),
        },
        _ if is_small => format!("request at least 1Gi, and then {CONVERT}"),
        Some(why) => format!("{why}, and then {CONVERT}"),
        None => CONVERT.to_owned(),
    }
}

/// A volume that no pod can mount or unmount while this lives.
pub(super) struct Source<'a> {
    pub(super) work: &'a Work,
    pub(super) volume: &'a Volume,
    pub(super) pause_seconds: u32,
    /// Whether anything can write to it.
    pub(super) is_used: bool,
    held: Held,
}

impl<'a> Source<'a> {
    pub(super) fn hold(work: &'a Work, volume: &'a Volume, pause_seconds: u32) -> Result<Self, VolumeError> {
        require_data(volume)?;
        let held = work.tokio.block_on(work.node.manager.hold(DRIVER, &volume.handle));
        let is_used = match volume.form {
            Form::FileSystem => mount_point::is_mounted(&held.staging).at_path(&held.staging)?,
            Form::Block | Form::Directory => !held.pods.is_empty(),
        };
        let source = Self { work, volume, pause_seconds, is_used, held };
        if !is_used {
            source.flush_image()?;
        }
        Ok(source)
    }

    pub(super) fn has_running_container(&self) -> bool {
        let pods = self.held.pods.iter().filter_map(|uid| self.work.node.runtime.pod(uid));
        pods.flat_map(|pod| pod.containers).any(|container| container.is_running())
    }

    /// `directory` is that of the task.
    pub(super) fn reflink(&self, directory: &Path) -> Result<Reflink, VolumeError> {
        let mut reflink = Reflink::prepare(self.volume, directory, self.work.node.kept_free)?;
        self.paused(|_| reflink.take())?;
        Ok(reflink)
    }

    pub(super) fn copy_directory(&self, copy: &Path) -> Result<(), VolumeError> {
        let mut command = CP.tied_command()?;
        command.args(["--archive", "--reflink=auto", "--sparse=auto", "--no-target-directory"]);
        command.arg(self.volume.path()).arg(copy);
        self.paused(|check| CP.supervise(&mut command, COPY_TIMEOUT, &mut || check())?.require(&[0]).map(drop))
    }

    /// `copy` is a new file, or an image of zeros. Returns whether it has become a reflink.
    pub(super) fn copy_image(&self, copy: &Path) -> Result<bool, VolumeError> {
        let bytes = self.trimmed_bytes()?;
        if !copy.exists() {
            require_room(self.work, bytes).map_err(|error| unmet(format!("{error}, or {}", advice(self.volume))))?;
        }
        let image = self.volume.image()?;
        self.paused(|check| copy_file(&image.path, copy, check))
    }

    /// Trims the image, and returns the bytes that a copy of it reads.
    pub(super) fn trimmed_bytes(&self) -> Result<u64, VolumeError> {
        if let Err(error) = self.trim() {
            tracing::warn!(volume = self.volume.handle, %error, "cannot trim a local volume");
        }
        written_bytes(self.volume)
    }

    /// Makes the blocks of deleted files count as never written. They are not reserved for a moment, so a full disk rules it out.
    fn trim(&self) -> Result<(), VolumeError> {
        let (pool, staging, path) = (&self.work.pool, &self.held.staging, self.volume.path());
        if self.volume.form != Form::FileSystem || !self.is_used || pool.has_reflinks() {
            return Ok(());
        }
        flush(staging)?;
        let disk = rustix::fs::statvfs(staging).map_err(io::Error::from).at_path(staging)?;
        let used = (disk.f_blocks - disk.f_bfree) * disk.f_frsize;
        if written_bytes(self.volume)? < used + DELETED_BYTES_MAX || !pool.has_room(used) {
            return Ok(());
        }
        let trimmed = FSTRIM.run(FSTRIM.command()?.arg(staging), COPY_TIMEOUT);
        let image = File::options().write(true).open(&path);
        image.and_then(|image| wrapper::reserve(&image, 0..image.metadata()?.len())).at_path(&path)?;
        trimmed?.require(&[0]).map(drop)
    }

    /// Writes to the image what the node has cached for it.
    fn flush_image(&self) -> Result<(), VolumeError> {
        match self.volume.form {
            Form::FileSystem if self.is_used => flush(&self.held.staging),
            Form::Block => {
                let image = self.volume.image()?;
                LoopDevice::find(&image.path)
                    .and_then(|device| device.map_or(Ok(()), |it| File::open(&it.path)?.sync_all()))
                    .at_path(&self.volume.path())
            }
            Form::FileSystem | Form::Directory => Ok(()),
        }
    }

    /// Runs `action` while nothing changes the volume. Its argument fails once that is not sure any more.
    fn paused<T>(&self, action: impl FnOnce(Check<'_>) -> Result<T, VolumeError>) -> Result<T, VolumeError> {
        let (work, form) = (self.work, self.volume.form);
        if !self.is_used {
            return action(&|| work.check());
        }
        // What this writes need not be written during the pause.
        for _ in 0..FLUSHES_MAX {
            let began = Instant::now();
            self.flush_image()?;
            if began.elapsed() < FLUSH_QUICK {
                break;
            }
        }
        let started = started_containers(work, &self.held);
        let (_excused, began) = (work.node.table.pauses().begin(&self.held.pods), Instant::now());
        let pause = match form {
            Form::FileSystem => Pause::of_file_system(&self.held.staging, self.pause_seconds)?,
            Form::Block | Form::Directory => Pause::of_containers(&freezers(work, &self.held)?, self.pause_seconds)?,
        };
        if form == Form::Block {
            self.flush_image()?;
        }
        let check = || {
            work.paused.set(began.elapsed());
            work.check()?;
            pause.check().map_err(|error| VolumeError::Task {
                reason: kontiki_api::reason::PAUSE_EXCEEDED,
                message: format!("{error}: {}, or raise the claim's annotation {MAX_PAUSE}", advice(self.volume)),
            })
        };
        let result = action(&check)?;
        check()?;
        // It has not been paused, so it may have written, or put a link in place of a directory.
        if form != Form::FileSystem && !started_containers(work, &self.held).is_subset(&started) {
            return Err(unmet("a container has started during the copy"));
        }
        drop(pause);
        tracing::info!(volume = self.volume.handle, time = ?began.elapsed(), "paused the pods of a volume");
        Ok(result)
    }
}

/// The IDs of the containers of the volume's pods that run or have run.
fn started_containers(work: &Work, held: &Held) -> BTreeSet<String> {
    let containers = held.pods.iter().filter_map(|uid| work.node.runtime.pod(uid)).flat_map(|pod| pod.containers);
    containers.filter(|it| !matches!(it.state, ContainerState::Created)).map(|it| it.id).collect()
}

/// Those of the running containers of the volume's pods.
fn freezers(work: &Work, held: &Held) -> Result<Vec<PathBuf>, VolumeError> {
    let (runtime, mut files) = (&work.node.runtime, Vec::new());
    for uid in &held.pods {
        for container in runtime.pod(uid).into_iter().flat_map(|pod| pod.containers).filter(|it| it.is_running()) {
            let missing = || unmet("cannot pause a container: the node needs the cgroup freezer");
            files.push(runtime.freezer(uid, &container.id).ok_or_else(missing)?);
        }
    }
    Ok(files)
}

/// `to` is a new file, or an image of zeros. Returns whether it has become a reflink.
fn copy_file(from: &Path, to: &Path, check: Check<'_>) -> Result<bool, VolumeError> {
    let source = File::open(from).at_path(from)?;
    let copy = if to.exists() { File::options().write(true).open(to) } else { create_file(to, Some(&source)) };
    let copy = copy.at_path(to)?;
    if rustix::fs::ioctl_ficlone(&copy, &source).is_ok() {
        return Ok(true);
    }
    let lengthen = || copy.set_len(source.metadata()?.len().max(copy.metadata()?.len()));
    lengthen().at_path(to)?;
    // Reading ahead would put reserved blocks into the cache, where they pass for written ones.
    rustix::fs::fadvise(&source, 0, None, rustix::fs::Advice::Random).ok();
    let copy_piece = |start: u64, length: u64| {
        (&source).seek(io::SeekFrom::Start(start))?;
        (&copy).seek(io::SeekFrom::Start(start))?;
        let mut piece = io::BufReader::with_capacity(1 << 20, (&source).take(length));
        if io::copy(&mut piece, &mut &copy)? == length { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    };
    for (mut start, end) in extents(&source).at_path(from)? {
        while start < end {
            check()?;
            copy_piece(start, (end - start).min(PIECE_BYTES)).at_path(to)?;
            start += PIECE_BYTES;
        }
    }
    rustix::fs::fadvise(&source, 0, None, rustix::fs::Advice::DontNeed).ok();
    check().map(|()| false)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt as _, MetadataExt as _};

    use super::*;

    #[test]
    fn a_copy_has_the_content_and_takes_no_space_for_what_was_only_reserved() {
        let dir = tempfile::tempdir().unwrap();
        let (from, to) = (dir.path().join("from"), dir.path().join("to"));
        let image = File::create(&from).unwrap();
        image.set_len(32 << 20).unwrap();
        for offset in [0, 5 << 20] {
            image.write_all_at(b"written", offset).unwrap();
        }
        copy_file(&from, &to, &|| Ok(())).unwrap();
        assert!(fs::read(&from).unwrap() == fs::read(&to).unwrap());
        assert!(fs::metadata(&to).unwrap().blocks() * 512 < 8 << 20);
    }
}
