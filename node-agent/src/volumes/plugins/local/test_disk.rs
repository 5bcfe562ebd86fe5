//! A pool on a small disk of its own, for tests that fill it or need a certain file system.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use kontiki_api::local_storage::Form;
use node_agent_host::mount_point;

use super::super::detach_loop_devices;
use super::pool::{Pool, Volume};

pub(in crate::volumes) const MIB: u64 = 1 << 20;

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
        pool.allow_wrappers(true).unwrap();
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
