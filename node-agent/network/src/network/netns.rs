//! Named network namespaces: a namespace is kept alive by a bind mount of it on a file.
//!
//! Each namespace switch happens on a short-lived thread, so no runtime thread is ever in the wrong namespace.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};

use nix::mount::MntFlags;
use nix::sched::CloneFlags;

/// The magic number of the kernel's namespace file system (`NSFS_MAGIC`).
const NSFS_MAGIC: i64 = 0x6e73_6673;

/// Makes a new network namespace and binds it to `path`. An existing one is kept.
pub(crate) fn create(path: &Path) -> io::Result<()> {
    if is_namespace(path) {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent)?;
    }
    File::create(path)?;
    let target = path.to_owned();
    on_own_thread(move || {
        nix::sched::unshare(CloneFlags::CLONE_NEWNET)?;

        Ok(rustix::mount::mount_bind("/proc/thread-self/ns/net", &target)?)
    })
}

/// Makes a network namespace that lives as long as the returned file is open, and runs `prepare` in it.
pub(crate) fn unnamed(prepare: fn() -> io::Result<()>) -> io::Result<File> {
    on_own_thread(move || {
        nix::sched::unshare(CloneFlags::CLONE_NEWNET)?;
        prepare()?;
        File::open("/proc/thread-self/ns/net")
    })
}

/// The path of an [`unnamed`] namespace, while its file is open.
pub(crate) fn path(namespace: &File) -> PathBuf {
    format!("/proc/self/fd/{}", namespace.as_raw_fd()).into()
}

/// Takes the name of a namespace away; the namespace itself ends with its last process. A missing one is fine.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    if is_namespace(path) {
        nix::mount::umount2(path, MntFlags::MNT_DETACH)?;
    }
    linux::files::remove_all(path)
}

/// Whether a namespace is bound to `path`, and not just a left-over file.
pub(crate) fn is_namespace(path: &Path) -> bool {
    nix::sys::statfs::statfs(path).is_ok_and(|stat| stat.filesystem_type().0 == NSFS_MAGIC)
}

/// Runs `f` inside the namespace at `path`.
pub fn within<T, F>(path: &Path, f: F) -> io::Result<T>
where
    T: Send + 'static,
    F: FnOnce() -> io::Result<T> + Send + 'static,
{
    let namespace = File::open(path)?;
    on_own_thread(move || {
        nix::sched::setns(&namespace, CloneFlags::CLONE_NEWNET)?;
        f()
    })
}

fn on_own_thread<T, F>(f: F) -> io::Result<T>
where
    T: Send + 'static,
    F: FnOnce() -> io::Result<T> + Send + 'static,
{
    let thread = std::thread::Builder::new().name("netns".to_owned()).spawn(f)?;
    thread.join().map_err(|_| io::Error::other("the namespace thread panicked"))?
}
