//! A pool on a small disk of its own, for tests that fill it, cut its power or need a certain file system.

use std::cell::RefCell;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use kontiki_api::local_storage::Form;
use linux::mount_point;

use super::super::detach_loop_devices;
use super::super::loop_device::LoopDevice;
use super::pool::{Pool, Volume};

pub(in crate::volumes) const MIB: u64 = 1 << 20;

/// What a power cut does to the writes that nobody has flushed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::volumes) enum Unflushed {
    Lost,
    Kept,
}

struct PowerCut {
    /// The root directory of the test's disk.
    root: File,
    crash_points_left: usize,
    unflushed: Unflushed,
}

impl PowerCut {
    fn happen(self) {
        if self.unflushed == Unflushed::Kept {
            rustix::fs::syncfs(&self.root).unwrap();
        }
        sys::extents::shut_down(&self.root).unwrap();
    }
}

thread_local! {
    static PLANNED_CUT: RefCell<Option<PowerCut>> = const { RefCell::new(None) };
}

pub(super) fn pass_crash_point() {
    match PLANNED_CUT.take() {
        Some(cut) if cut.crash_points_left == 0 => cut.happen(),
        Some(cut) => PLANNED_CUT.set(Some(PowerCut { crash_points_left: cut.crash_points_left - 1, ..cut })),
        None => {}
    }
}

pub(in crate::volumes) struct Disk {
    pub(in crate::volumes) pool: Pool,
    pub(in crate::volumes) dir: tempfile::TempDir,
}

impl Disk {
    /// `mkfs` is a command without the device.
    pub(in crate::volumes) fn new(mkfs: &str, mebibytes: u64) -> Self {
        testing::require_root();
        let dir = tempfile::tempdir().unwrap();
        let script = format!(
            "truncate -s {mebibytes}M disk && {mkfs} -q disk && mkdir local-volumes && mount -o loop disk local-volumes"
        );
        let output = Command::new("sh").args(["-c", &script]).current_dir(&dir).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let pool = Pool::of(dir.path());
        pool.open().unwrap();
        Self { pool, dir }
    }

    pub(in crate::volumes) fn root(&self) -> PathBuf {
        self.dir.path().join("local-volumes")
    }

    pub(in crate::volumes) fn create(&self, handle: &str, form: Form, capacity: u64) -> Volume {
        let volume = Volume { pool: self.pool.clone(), handle: handle.to_owned(), form };
        volume.create_if_new(Some(&self.pool.open().unwrap()), capacity).unwrap();
        volume
    }

    pub(in crate::volumes) fn free(&self) -> u64 {
        rustix::fs::syncfs(File::open(self.root()).unwrap()).unwrap();
        let disk = rustix::fs::statvfs(self.root()).unwrap();
        disk.f_bavail * disk.f_frsize
    }

    /// Takes all free space but about so many bytes.
    pub(in crate::volumes) fn fill(&self, left: u64) {
        let filler = File::options().append(true).create(true).open(self.root().join("filler")).unwrap();
        let mut length = filler.metadata().unwrap().len();
        for piece in [64 * MIB, MIB, 4096] {
            while (left == 0 || self.free() >= left + piece)
                && rustix::fs::fallocate(&filler, rustix::fs::FallocateFlags::empty(), length, piece).is_ok()
            {
                length += piece;
            }
        }
    }

    /// Runs `work`, cuts the power once it has passed so many crash points or has ended, and mounts the disk again.
    /// Returns whether the cut has interrupted it.
    pub(in crate::volumes) fn cut_power(&self, crash_points: usize, unflushed: Unflushed, work: impl FnOnce()) -> bool {
        let root = File::open(self.root()).unwrap();
        let outer_device = fs::metadata(self.dir.path()).unwrap().dev();
        assert_ne!(root.metadata().unwrap().dev(), outer_device, "only the test's own disk may be stopped");
        PLANNED_CUT.set(Some(PowerCut { root, crash_points_left: crash_points, unflushed }));
        work();
        let was_interrupted = PLANNED_CUT.take().map(PowerCut::happen).is_none();

        let image = self.dir.path().join("disk");
        mount_point::detach(&self.root()).unwrap();
        mount_point::end_copies(&self.root());
        testing::eventually_blocking(Duration::from_secs(60), || {
            LoopDevice::find(&image).unwrap().map_or(Ok(()), |_| Err("still attached"))
        });
        fs::create_dir_all(self.root()).unwrap();
        assert!(Command::new("mount").args(["-o", "loop"]).arg(image).arg(self.root()).status().unwrap().success());
        was_interrupted
    }

    pub(in crate::volumes) fn empty(&self) {
        File::create(self.root().join("filler")).unwrap();
        fs::remove_file(self.root().join("filler")).unwrap();
        self.free();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        detach_loop_devices(self.dir.path()).ok();
        mount_point::unmount_below(self.dir.path()).ok();
    }
}
