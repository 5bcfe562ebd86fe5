//! Copies a volume as it is at one moment: for a snapshot, a clone or a backup. All functions block.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kontiki_api::local_storage::{DRIVER, Form, SNAPSHOT_PREFIX, image_size};
use kontiki_api::node_storage::NewVolume;
use node_agent_host::{disk_usage, mount_point};
use node_agent_runtime::runtime::ContainerState;
use rustix::fs::SeekFrom;
use rustix::io::Errno;

use super::Work;
use super::pause::Pause;
use crate::volumes::VolumeError;
use crate::volumes::manager::Held;
use crate::volumes::plugins::local::pool::Volume;
use crate::volumes::plugins::loop_device::LoopDevice;
use crate::volumes::plugins::program::Program;
use crate::volumes::plugins::unmet;

const CP: Program = Program { name: "cp", package: "coreutils" };
const COPY_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Between two of these, a copy checks whether it may go on.
const PIECE_BYTES: u64 = 16 << 20;

pub(super) fn run(work: &Work, from: &str, to: &NewVolume, pause_seconds: u32) -> Result<(), VolumeError> {
    let (source, new) = (work.volume(from, to.form)?, work.volume(&to.handle, to.form)?);
    if new.path().exists() {
        return Ok(());
    }
    let is_snapshot = to.handle.starts_with(SNAPSHOT_PREFIX);
    if !is_snapshot && to.form != Form::Directory {
        work.pool.require_room(image_size(to.capacity, to.form == Form::Block))?;
    }
    let directory = work.directory(&new)?;
    let data = directory.path().join("data");
    let shared_bytes = capture(work, &source, &data, pause_seconds)?;
    flush(directory.path())?;
    work.check()?;
    if let Some(bytes) = shared_bytes {
        let marker = work.pool.file(&to.handle, "shares");
        fs::write(&marker, bytes.to_string()).map_err(VolumeError::io(&marker))?;
    }
    new.adopt(&data, &to.claim, !is_snapshot && to.form == Form::FileSystem)
}

/// Flushes the pool's file system.
pub(super) fn flush(directory: &Path) -> Result<(), VolumeError> {
    File::open(directory).and_then(|it| Ok(rustix::fs::syncfs(it)?)).map_err(VolumeError::io(directory))
}

pub(super) fn written_bytes(volume: &Volume) -> Result<u64, VolumeError> {
    let path = volume.path();
    if !path.exists() {
        return Err(unmet("the volume has no data on its node: a volume gets it when a pod first uses it"));
    }
    if volume.form == Form::Directory {
        return Ok(disk_usage::of_tree(&path).bytes.unsigned_abs());
    }
    let extents = File::open(&path).and_then(|image| extents(&image)).map_err(VolumeError::io(&path))?;
    Ok(extents.iter().map(|(start, end)| end - start).sum())
}

/// Makes `copy`. Returns the bytes that it shares with the volume, if it is a reflink of an image.
pub(super) fn capture(
    work: &Work,
    volume: &Volume,
    copy: &Path,
    pause_seconds: u32,
) -> Result<Option<u64>, VolumeError> {
    let (path, bytes) = (volume.path(), written_bytes(volume)?);
    work.pool.require_room(bytes).map_err(|error| unmet(format!("for a copy, {error}")))?;
    let held = work.tokio.block_on(work.node.manager.hold(DRIVER, &volume.handle));
    let started = started_containers(work, &held);
    let (pause, began) = (pause(work, volume, &held, pause_seconds)?, Instant::now());
    let mut check = || {
        work.check()?;
        pause.as_ref().inspect(|_| work.paused.set(began.elapsed())).map_or(Ok(()), Pause::check)
    };
    let is_reflink = match volume.form {
        Form::Directory => {
            let mut command = CP.tied_command()?;
            command
                .args(["--archive", "--reflink=auto", "--sparse=auto", "--no-target-directory"])
                .arg(&path)
                .arg(copy);
            CP.supervise(&mut command, COPY_TIMEOUT, &mut check)?.require(&[0]).map(|_| false)?
        }
        Form::FileSystem | Form::Block => copy_image(&path, copy, &check)?,
    };
    check()?;
    // It has not been paused, so it may have written, or put a link in place of a directory.
    if volume.form != Form::FileSystem && !started_containers(work, &held).is_subset(&started) {
        return Err(unmet("a container has started during the copy"));
    }
    Ok(is_reflink.then_some(bytes))
}

/// `None` if nothing can write to the volume.
fn pause(work: &Work, volume: &Volume, held: &Held, seconds: u32) -> Result<Option<Pause>, VolumeError> {
    if volume.form == Form::FileSystem {
        let is_mounted = mount_point::is_mounted(&held.staging).map_err(VolumeError::io(&held.staging))?;
        return is_mounted.then(|| Pause::of_file_system(&held.staging, seconds)).transpose();
    }
    let pause = (!held.pods.is_empty()).then(|| Pause::of_containers(&freezers(work, held)?, seconds)).transpose()?;
    if volume.form == Form::Block {
        let device = LoopDevice::find(&volume.path()).map_err(VolumeError::io(&volume.path()))?;
        device.map_or(Ok(()), |it| File::open(&it.path)?.sync_all()).map_err(VolumeError::io(&volume.path()))?;
    }
    Ok(pause)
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
        for container in runtime.pod(uid).into_iter().flat_map(|pod| pod.containers).filter(super::hooks::is_running) {
            let missing = || unmet("cannot pause a container: the node needs the cgroup freezer");
            files.push(runtime.freezer(uid, &container.id).ok_or_else(missing)?);
        }
    }
    Ok(files)
}

/// The parts of a file that have been written.
fn extents(file: &File) -> io::Result<Vec<(u64, u64)>> {
    let (mut extents, mut end) = (Vec::new(), 0);
    loop {
        let start = match rustix::fs::seek(file, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => return Ok(extents),
            start => start?,
        };
        end = rustix::fs::seek(file, SeekFrom::Hole(start))?;
        extents.push((start, end));
    }
}

/// Returns whether the copy is a reflink.
fn copy_image(from: &Path, to: &Path, check: &dyn Fn() -> Result<(), VolumeError>) -> Result<bool, VolumeError> {
    let source = File::open(from).map_err(VolumeError::io(from))?;
    let copy = File::options().write(true).create_new(true).mode(0o600).open(to).map_err(VolumeError::io(to))?;
    if rustix::fs::ioctl_ficlone(&copy, &source).is_ok() {
        return Ok(true);
    }
    source.metadata().and_then(|it| copy.set_len(it.len())).map_err(VolumeError::io(to))?;
    // Reading ahead would put reserved blocks into the cache, where they pass for written ones.
    rustix::fs::fadvise(&source, 0, None, rustix::fs::Advice::Random).ok();
    for (mut read, end) in extents(&source).map_err(VolumeError::io(from))? {
        while read < end {
            check()?;
            let (mut written, length) = (read, usize::try_from((end - read).min(PIECE_BYTES)).unwrap_or(0));
            match rustix::fs::copy_file_range(&source, Some(&mut read), &copy, Some(&mut written), length) {
                Ok(0) => return Err(VolumeError::io(from)(io::ErrorKind::UnexpectedEof.into())),
                result => drop(result.map_err(io::Error::from).map_err(VolumeError::io(to))?),
            }
        }
    }
    rustix::fs::fadvise(&source, 0, None, rustix::fs::Advice::DontNeed).ok();
    Ok(false)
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
        copy_image(&from, &to, &|| Ok(())).unwrap();
        assert!(fs::read(&from).unwrap() == fs::read(&to).unwrap());
        assert!(fs::metadata(&to).unwrap().blocks() * 512 < 8 << 20);
    }
}
