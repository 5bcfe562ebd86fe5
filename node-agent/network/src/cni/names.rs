//! Gives a pod's network namespace a second name in `/var/run/netns`, as containerd has it. That is the directory which the pods of
//! Cilium, Multus and Istio mount.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use parking_lot::Mutex;

use crate::network::netns;

const DIRECTORY: &str = "/var/run/netns";
const PREFIX: &str = "cni-";
const NONE: Option<&str> = None;

pub(super) fn path(id: &str) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{PREFIX}{id}"))
}

/// Makes the directory a shared mount, as `ip netns add` does, so that containers see later names. It must precede their start.
pub(super) fn share() -> io::Result<()> {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    std::fs::create_dir_all(DIRECTORY)?;
    let make_shared = || mount(NONE, DIRECTORY, NONE, MsFlags::MS_SHARED | MsFlags::MS_REC, NONE);
    match make_shared() {
        // It is no mount point yet.
        Err(Errno::EINVAL) => mount(Some(DIRECTORY), DIRECTORY, NONE, MsFlags::MS_BIND | MsFlags::MS_REC, NONE)?,
        result => return Ok(result?),
    }
    Ok(make_shared()?)
}

pub(super) fn create(id: &str, namespace: &Path) -> io::Result<()> {
    std::fs::File::create(path(id))?;
    Ok(rustix::mount::mount_bind(namespace, path(id))?)
}

/// Removes the names that were made for CNI plugins of the namespaces with these inodes.
pub fn remove_names(inodes: &BTreeSet<u64>) -> io::Result<()> {
    for entry in std::fs::read_dir(DIRECTORY).into_iter().flatten().flatten() {
        let path = entry.path();
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && netns::is_namespace(&path)
            && path.metadata().is_ok_and(|file| inodes.contains(&file.ino()))
        {
            netns::remove(&path)?;
        }
    }
    Ok(())
}
