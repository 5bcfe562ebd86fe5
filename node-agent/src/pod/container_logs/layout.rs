//! Puts logs where the kubelet does: `pods/NAMESPACE_POD_UID` and links in `containers`, below what pods see as `/var/log`.
//!
//! The agent finds every pod's logs at `Config::pod_log_dir`. On a node that has the machine's `/var/log`, that is a link to the
//! directory there, and the agent removes only what it has such a link to (decision 83). All functions block.

use std::os::fd::AsRawFd;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::base::files::create_private;
use linux::files::{paths_in, remove_all};
use node_agent_runtime::runtime::ContainerStatus;
use rustix::fs::{CWD, Mode, OFlags, RenameFlags, ResolveFlags, openat2, renameat_with};

/// The path in log shippers' manifests.
pub const VAR_LOG: &str = "/var/log";
const PODS: &str = "pods";
const CONTAINERS: &str = "containers";
/// Keeps the machine's other users out.
const PRIVATE: u32 = 0o750;
/// The longest name of a link, before `.log`.
const STEM_MAX: usize = 251;

/// Creates the two directories below `root`.
pub(crate) fn create_root(root: &Path) -> io::Result<()> {
    fs::create_dir_all(root.join(CONTAINERS))?;
    create_private(&root.join(PODS))
}

/// Creates a pod's directory, below `var_log` if there is one. It moves a directory that is not there yet.
///
/// After an error the logs are still written, in the agent's own directory.
pub(crate) fn place(pod_dir: &Path, var_log: Option<&Path>) -> io::Result<()> {
    if let Some(real) = linked(pod_dir) {
        // `/var/log` may be in memory, and empty after a boot.
        return create_private(&real).or_else(|error| fs::remove_file(pod_dir).and(Err(error)));
    }
    let Some((root, name)) = var_log.zip(pod_dir.file_name()) else { return Ok(()) };
    create_root(root)?;
    let real = root.join(PODS).join(name);
    if real.is_symlink() {
        fs::remove_file(&real)?;
    }
    if !pod_dir.exists() {
        symlink(&real, pod_dir)?;
        return create_private(&real).or_else(|error| fs::remove_file(pod_dir).and(Err(error)));
    }
    fs::set_permissions(pod_dir, fs::Permissions::from_mode(PRIVATE))?;
    // In one step, so that the path of a running container's log never stops working.
    symlink(&real, &real)?;
    let exchanged = renameat_with(CWD, pod_dir, CWD, &real, RenameFlags::EXCHANGE);
    exchanged.or_else(|error| fs::remove_file(&real).and(Err(error.into())))
}

/// The target of a link that [`place`] has made.
fn linked(pod_dir: &Path) -> Option<PathBuf> {
    let expected = Path::new(PODS).join(pod_dir.file_name()?);
    fs::read_link(pod_dir).ok().filter(|real| real.is_absolute() && real.ends_with(expected))
}

/// Opens `POD_DIR/CONTAINER/FILE` for reading. A pod with a writable `/var/log` can plant links and devices below `pods`, so this
/// follows only the link that [`place`] has made, and opens only a regular file.
pub(crate) fn open_log(log: &Path) -> io::Result<fs::File> {
    let refused = || {
        let log = log.display();
        io::Error::other(format!(
            "{log} is not a regular file, or is reached through a symbolic link: \
             recreate the pod, and mount /var/log read-only in other pods"
        ))
    };
    let pod_dir = log.ancestors().nth(2).ok_or_else(refused)?;
    let real = linked(pod_dir).unwrap_or_else(|| pod_dir.to_owned());
    let (pods, below) =
        real.parent().zip(pod_dir.parent().and_then(|it| log.strip_prefix(it).ok())).ok_or_else(refused)?;
    // `PATH` opens no device, and waits for no writer of a pipe.
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let pods = rustix::fs::open(pods, flags | OFlags::DIRECTORY, Mode::empty())?;
    let found = match openat2(pods, below, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS) {
        Err(rustix::io::Errno::LOOP) => return Err(refused()),
        found => fs::File::from(found?),
    };
    if !found.metadata()?.is_file() {
        return Err(refused());
    }
    fs::File::open(format!("/proc/self/fd/{}", found.as_raw_fd()))
}

/// The directory with the links to a pod's logs, and the pod's directory as seen from there.
fn links_of(pod_dir: &Path) -> Option<(PathBuf, PathBuf)> {
    let real = linked(pod_dir).unwrap_or_else(|| pod_dir.to_owned());
    Some((real.parent()?.parent()?.join(CONTAINERS), Path::new("..").join(PODS).join(real.file_name()?)))
}

/// Creates `containers/POD_NAMESPACE_CONTAINER-ID.log`, from whose name shippers learn whose log it is.
pub(crate) fn link(pod_dir: &Path, namespace: &str, pod: &str, container: &ContainerStatus) -> io::Result<()> {
    let ContainerStatus { name, id, attempt, .. } = container;
    link_as(pod_dir, &format!("{pod}_{namespace}_{name}-{id}"), &format!("{name}/{attempt}.log"))
}

fn link_as(pod_dir: &Path, stem: &str, log: &str) -> io::Result<()> {
    let Some((links, relative)) = links_of(pod_dir) else { return Ok(()) };
    let path = links.join(format!("{}.log", stem.get(..STEM_MAX).unwrap_or(stem)));
    let target = relative.join(log);
    if fs::read_link(&path).is_ok_and(|present| present == target) {
        return Ok(());
    }
    // A shortened name may be that of the container's last run.
    remove_all(&path)?;
    fs::create_dir_all(links)?;
    symlink(target, path)
}

/// Removes the links to logs that are gone: those of one container, or with an empty name of the whole pod.
pub(crate) fn remove_stale_links(pod_dir: &Path, container: &str) -> io::Result<()> {
    let Some((links, relative)) = links_of(pod_dir) else { return Ok(()) };
    let below = relative.join(container);
    let is_stale = |path: &PathBuf| fs::read_link(path).is_ok_and(|to| to.starts_with(&below)) && !path.exists();
    paths_in(&links).filter(is_stale).try_for_each(|path| remove_all(&path))
}

/// Removes a pod's logs and all links to them.
pub(crate) fn remove(pod_dir: &Path) -> io::Result<()> {
    remove_all(linked(pod_dir).as_deref().unwrap_or(pod_dir))?;
    remove_stale_links(pod_dir, "")?;
    remove_all(pod_dir)
}

/// Removes the logs of all pods of the agent that has this log directory.
pub(crate) fn remove_root(log_dir: &Path) -> io::Result<()> {
    fs::read_dir(log_dir.join(PODS)).into_iter().flatten().try_for_each(|entry| remove(&entry?.path()))?;
    [PODS, CONTAINERS].iter().try_for_each(|name| remove_all(&log_dir.join(name)))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// The agent's directory of one pod, and a `/var/log`.
    fn paths(dir: &tempfile::TempDir) -> (PathBuf, PathBuf) {
        create_root(&dir.path().join("own")).unwrap();
        (dir.path().join("own/pods/shop_web_u1"), dir.path().join("var/log"))
    }

    fn open(pod_dir: &Path, attempt: u32) -> fs::File {
        fs::create_dir_all(pod_dir.join("c")).unwrap();
        fs::File::create(pod_dir.join(format!("c/{attempt}.log"))).unwrap()
    }

    fn names(directory: &Path) -> Vec<String> {
        let mut names = Vec::from_iter(fs::read_dir(directory).unwrap().map(|it| it.unwrap().file_name()));
        names.sort();
        names.into_iter().map(|name| name.into_string().unwrap()).collect()
    }

    #[test]
    fn an_earlier_agent_s_logs_move_while_they_are_written() {
        let dir = tempfile::tempdir().unwrap();
        let (pod_dir, var_log) = paths(&dir);
        let mut log = open(&pod_dir, 0);
        write!(log, "before ").unwrap();
        for _ in 0..2 {
            place(&pod_dir, Some(&var_log)).unwrap();
            link_as(&pod_dir, "web_shop_c-0a", "c/0.log").unwrap();
        }
        write!(log, "after").unwrap();
        assert!(!var_log.join("pods/shop_web_u1").is_symlink());
        for path in [pod_dir.join("c/0.log"), var_log.join("containers/web_shop_c-0a.log")] {
            assert_eq!(fs::read_to_string(path).unwrap(), "before after");
        }
    }

    #[test]
    fn links_go_with_their_logs_and_nothing_of_others_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let (pod_dir, var_log) = paths(&dir);
        place(&pod_dir, Some(&var_log)).unwrap();
        fs::create_dir(var_log.join("pods/other_kubelet_u2")).unwrap();
        symlink("../pods/other_kubelet_u2/c/0.log", var_log.join("containers/other.log")).unwrap();
        symlink(&var_log, pod_dir.with_file_name("not_placed_u3")).unwrap();
        for attempt in 0..2 {
            open(&pod_dir, attempt);
            link_as(&pod_dir, &format!("run{attempt}"), &format!("c/{attempt}.log")).unwrap();
        }
        fs::remove_file(pod_dir.join("c/0.log")).unwrap();
        remove_stale_links(&pod_dir, "c").unwrap();
        assert_eq!(names(&var_log.join(CONTAINERS)), ["other.log", "run1.log"]);
        link_as(&pod_dir, &"long".repeat(100), "c/1.log").unwrap();
        remove_root(&dir.path().join("own")).unwrap();
        let left = [CONTAINERS, PODS].map(|name| names(&var_log.join(name)));
        assert_eq!(left, [["other.log"], ["other_kubelet_u2"]]);
    }

    #[test]
    fn logs_are_written_whatever_happens_to_var_log() {
        let dir = tempfile::tempdir().unwrap();
        let (pod_dir, var_log) = paths(&dir);
        place(&pod_dir, Some(&var_log)).unwrap();
        fs::remove_dir_all(&var_log).unwrap();
        place(&pod_dir, Some(&var_log)).unwrap();
        open(&pod_dir, 0);

        fs::remove_dir_all(&var_log).unwrap();
        fs::write(&var_log, "no directory").unwrap();
        place(&pod_dir, Some(&var_log)).unwrap_err();
        open(&pod_dir, 1);

        fs::remove_file(&var_log).unwrap();
        fs::create_dir(&var_log).unwrap();
        nix::mount::mount(Some("tmpfs"), &var_log, Some("tmpfs"), nix::mount::MsFlags::empty(), None::<&str>).unwrap();
        let (moved, left) = (place(&pod_dir, Some(&var_log)), names(&var_log.join(PODS)));
        linux::mount_point::detach(&var_log).unwrap();
        assert_eq!(moved.unwrap_err().kind(), io::ErrorKind::CrossesDevices);
        assert!(left.is_empty() && pod_dir.join("c/1.log").exists());
    }
}
