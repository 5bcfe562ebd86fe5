//! User namespaces of pods, and the ranges of the node's IDs that they map.
//!
//! A pod's user namespace lives as long as the network namespace that it owns, which is mounted on a file. The range
//! is recorded in `<run_dir>/user-namespaces/<uid>`. Volumes are idmapped, so nothing on disk depends on the range and
//! it need not survive a reboot.

use std::{
    collections::BTreeSet,
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    io,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use linux::files;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::{
    Error, Runtime,
    protocol::{HOLD_NAMESPACES, IDS_PER_POD, SetupResult},
    sandbox::check_uid,
};

/// Far above the ranges that useradd(8) hands out, and within those that systemd leaves to containers.
const FIRST_ID: u32 = 1 << 30;
const RANGES: u32 = 12_288;
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Serialize, Deserialize)]
struct Record {
    first_id: u32,
    netns: PathBuf,
}

impl Record {
    /// `None` also for one whose namespace is gone.
    fn read(path: &Path) -> Option<Self> {
        let record: Self = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
        let kind = nix::sys::statfs::statfs(&record.netns).ok()?.filesystem_type();
        (kind == nix::sys::statfs::NSFS_MAGIC).then_some(record)
    }
}

impl Runtime {
    /// Whether the kernel lets this node make user namespaces.
    pub fn supports_user_namespaces(&self) -> bool {
        fs::read_to_string("/proc/sys/user/max_user_namespaces").is_ok_and(|limit| limit.trim() != "0")
    }

    /// The node's user and group ID that is root in the pod's user namespace, if the pod has one.
    pub fn user_namespace(&self, uid: &str) -> Option<u32> {
        check_uid(uid).ok()?;
        Record::read(&self.ranges_dir().join(uid)).map(|record| record.first_id)
    }

    /// Makes a user namespace for a pod, with 65536 IDs that no other pod has, and mounts a new network namespace that
    /// it owns at `netns`. Both last until that is unmounted. Returns the first ID; a second call changes nothing.
    pub async fn create_user_namespace(&self, uid: &str, netns: &Path) -> Result<u32, Error> {
        check_uid(uid)?;
        let _allocating = self.inner.allocating.lock().await;
        if let Some(first_id) = self.user_namespace(uid) {
            return Ok(first_id);
        }
        let create = async {
            let record = Record { first_id: self.free_range(uid)?, netns: netns.to_owned() };
            files::write_atomically(&self.ranges_dir().join(uid), &serde_json::to_vec(&record)?, 0o600)?;
            tokio::time::timeout(TIMEOUT, self.unshare(&record)).await??;
            io::Result::Ok(record.first_id)
        };
        create.await.map_err(Error::io("creating the pod's user namespace"))
    }

    /// Frees the IDs of a pod whose processes and network namespace are gone. Freeing twice is fine.
    pub fn release_user_namespace(&self, uid: &str) -> Result<(), Error> {
        check_uid(uid)?;
        files::remove_all(&self.ranges_dir().join(uid)).map_err(Error::io("freeing the pod's user IDs"))
    }

    fn ranges_dir(&self) -> PathBuf {
        self.inner.config.run_dir.join("user-namespaces")
    }

    /// Also removes the records of namespaces that are gone.
    fn free_range(&self, uid: &str) -> io::Result<u32> {
        fs::create_dir_all(self.ranges_dir())?;
        let mut taken: BTreeSet<u32> = self.inner.pods.read().values().filter_map(|pod| pod.record.first_id).collect();
        for entry in fs::read_dir(self.ranges_dir())? {
            let path = entry?.path();
            match Record::read(&path) {
                Some(record) => taken.extend([record.first_id]),
                None => files::remove_all(&path)?,
            }
        }
        pick(uid, &taken).ok_or_else(|| io::Error::other(format!("all {RANGES} ranges of IDs are in use")))
    }

    /// Only a process with one thread can make a user namespace, so the shim's program does it.
    async fn unshare(&self, record: &Record) -> io::Result<()> {
        let mut child = tokio::process::Command::new(self.inner.shim.path())
            .arg0("kontiki-shim")
            .arg(HOLD_NAMESPACES)
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let (Some(pid), Some(stdout)) = (child.id(), child.stdout.take()) else {
            return Err(io::Error::other("the process has no output"));
        };
        let mut line = String::new();
        BufReader::new(stdout).read_line(&mut line).await?;
        if let SetupResult::Failed(message) = serde_json::from_str(&line)? {
            return Err(io::Error::other(message));
        }
        for map in ["uid_map", "gid_map"] {
            fs::write(format!("/proc/{pid}/{map}"), format!("0 {} {IDS_PER_POD}\n", record.first_id))?;
        }
        record.netns.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::File::create(&record.netns)?;
        rustix::mount::mount_bind(format!("/proc/{pid}/ns/net"), &record.netns)?;
        // Waiting closes its standard input, which ends it.
        child.wait().await.map(drop)
    }
}

/// The search begins at a hash of the pod's uid, so that several agents on one machine rarely choose the same range.
fn pick(uid: &str, taken: &BTreeSet<u32>) -> Option<u32> {
    let mut hasher = DefaultHasher::new();
    uid.hash(&mut hasher);
    let start = u32::try_from(hasher.finish() % u64::from(RANGES)).unwrap_or(0);
    (0..RANGES).map(|step| FIRST_ID + (start + step) % RANGES * IDS_PER_POD).find(|first| !taken.contains(first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_free_range_is_found_and_then_none() {
        let mut taken: BTreeSet<u32> = (1..RANGES).map(|range| FIRST_ID + range * IDS_PER_POD).collect();
        assert_eq!(pick("a", &taken), Some(FIRST_ID));
        taken.insert(FIRST_ID);
        assert_eq!(pick("a", &taken), None);
    }
}
