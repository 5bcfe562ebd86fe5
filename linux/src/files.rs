//! File helpers, such as atomic replacement.

use std::ffi::CString;
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, Dir, Mode, OFlags, ResolveFlags, fstat, openat, openat2, unlinkat};
use rustix::io::Errno;

/// The longest configuration file that is read.
const CONFIGURATION_BYTES_MAX: u64 = 10 << 20;

/// Reads a configuration file of the node, of at most 10 MiB. The error names the file.
pub fn read_configuration(path: &Path) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    let read =
        std::fs::File::open(path).and_then(|file| file.take(CONFIGURATION_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read {
        Ok(length) if length as u64 > CONFIGURATION_BYTES_MAX => {
            Err(std::io::Error::other(format!("{} is over 10 MiB", path.display())))
        }
        Ok(_) => Ok(String::from_utf8_lossy_owned(bytes)),
        Err(error) => Err(std::io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))),
    }
}

/// Replaces `path` by `bytes` through a rename, so that a reader sees the old or the new content. It survives a crash of
/// this process; it is not synced, since nothing it is used for outlives a crash of the machine.
pub fn write_atomically(path: &Path, bytes: &[u8], mode: u32) -> std::io::Result<()> {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(".tmp");
    let temporary = path.with_file_name(name);
    ignore_missing(std::fs::remove_file(&temporary))?;
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
    file.write_all(bytes)?;
    drop(file);
    std::fs::rename(&temporary, path)
}

/// Replaces a private file by way of `temporary`, in the same directory. Returns when it would survive a loss of power.
pub fn write_durably(path: &Path, temporary: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let mut file = std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(temporary, path)?;
    path.parent().map_or(Ok(()), |directory| std::fs::File::open(directory)?.sync_all())
}

/// The last `limit` bytes of a file.
pub fn read_end(path: &Path, limit: usize) -> std::io::Result<Vec<u8>> {
    let mut file = std::fs::File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(limit as u64)))?;
    let mut content = Vec::new();
    file.take(limit as u64).read_to_end(&mut content)?;
    Ok(content)
}

/// Removes a file or a whole directory tree; a missing one is fine. A mount point is an error, and what is mounted there stays.
pub fn remove_all(path: &Path) -> std::io::Result<()> {
    let result = match std::fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => empty(path).and_then(|()| std::fs::remove_dir(path)),
        Ok(_) => std::fs::remove_file(path),
        Err(error) => Err(error),
    };
    ignore_missing(result)
}

/// Counts it as a success that the file of an operation does not exist.
pub fn ignore_missing(result: std::io::Result<()>) -> std::io::Result<()> {
    match result {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Removes all that is below a directory, following no link. A container can nest directories without end, so this does
/// not recurse and holds one of them open, unlike `std::fs::remove_dir_all`.
fn empty(path: &Path) -> std::io::Result<()> {
    const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);
    let identity = |directory: &OwnedFd| fstat(directory).map(|status| (status.st_dev, status.st_ino));
    let mounted = || std::io::Error::other("something is still mounted there, and its files are kept: unmount it");
    if crate::mount_point::is_mounted(path)? {
        return Err(mounted());
    }
    let mut current = rustix::fs::open(path, DIRECTORY, Mode::empty())?;
    // For each directory from the top down: its identity and its subdirectories, of which the last is being emptied.
    let mut trail = vec![(identity(&current)?, unlink_files(&current)?)];
    while let Some((_, pending)) = trail.last_mut() {
        if let Some(name) = pending.last() {
            match openat2(&current, name, DIRECTORY, Mode::empty(), ResolveFlags::NO_XDEV) {
                Err(Errno::XDEV) => return Err(mounted()),
                Err(Errno::NOENT) => drop(pending.pop()),
                child => {
                    current = child?;
                    trail.push((identity(&current)?, unlink_files(&current)?));
                }
            }
            continue;
        }
        trail.pop();
        let Some((parent, pending)) = trail.last_mut() else { break };
        current = openat(&current, c"..", DIRECTORY, Mode::empty())?;
        if identity(&current)? != *parent {
            // The directory was moved meanwhile, so ".." may lead anywhere.
            return Err(Errno::STALE.into());
        }
        match pending.pop().map(|name| unlinkat(&current, &name, AtFlags::REMOVEDIR)) {
            Some(Err(error)) if error != Errno::NOENT => return Err(error.into()),
            _ => {}
        }
    }
    Ok(())
}

/// Removes the entries of a directory that are not directories, and returns the names of the others.
fn unlink_files(directory: &OwnedFd) -> std::io::Result<Vec<CString>> {
    let mut directories = Vec::new();
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        match unlinkat(directory, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => {}
            Err(Errno::ISDIR) => directories.push(name.to_owned()),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(directories)
}

/// The content of a file, or `None` if there is no such file.
pub fn read_if_present(path: &Path) -> std::io::Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        bytes => bytes.map(Some),
    }
}

/// The number that a file holds, such as a setting of the kernel.
pub fn read_number<T: std::str::FromStr>(path: impl AsRef<Path>) -> Option<T> {
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// The paths in a directory. What cannot be read is left out.
pub fn paths_in(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// The entries of a directory; none if there is no such directory.
pub fn entries_if_present(directory: &Path) -> std::io::Result<Vec<std::fs::DirEntry>> {
    match std::fs::read_dir(directory) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.collect(),
    }
}

/// Creates a directory, and its missing parents, that only the owner can enter.
pub fn create_private_directory(path: impl AsRef<Path>) -> std::io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn replaces_whole_files_with_the_given_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("record");
        write_atomically(&path, b"one", 0o600).unwrap();
        write_atomically(&path, b"two", 0o640).unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"two");
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640 & !umask());
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn removing_what_is_missing_is_fine() {
        let dir = tempfile::tempdir().unwrap();
        remove_all(&dir.path().join("missing")).unwrap();
        std::fs::create_dir_all(dir.path().join("a/b")).unwrap();
        remove_all(&dir.path().join("a")).unwrap();
        assert!(!dir.path().join("a").exists());
    }

    #[test]
    fn a_tree_of_any_depth_is_removed_and_no_link_is_followed() {
        let (dir, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::write(outside.path().join("kept"), "").unwrap();
        let mut current = OwnedFd::from(std::fs::File::open(dir.path()).unwrap());
        for _ in 0..25_000 {
            rustix::fs::mkdirat(&current, "d", Mode::RWXU).unwrap();
            current = openat(&current, "d", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty()).unwrap();
        }
        rustix::fs::symlinkat(outside.path(), &current, "link").unwrap();
        // An open directory makes the kernel walk down to it for each of its ancestors.
        drop(current);
        remove_all(&dir.path().join("d")).unwrap();
        assert!(!dir.path().join("d").exists() && outside.path().join("kept").exists());
    }

    #[test]
    fn nothing_is_removed_through_a_mount() {
        let (dir, data) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let point = dir.path().join("pod/volume");
        std::fs::create_dir_all(&point).unwrap();
        std::fs::write(data.path().join("kept"), "").unwrap();
        rustix::mount::mount_bind(data.path(), &point).unwrap();
        let results = [remove_all(&point), remove_all(&dir.path().join("pod"))];
        crate::mount_point::unmount_below(dir.path()).unwrap();
        assert!(results.iter().all(Result::is_err) && data.path().join("kept").exists());
    }

    fn umask() -> u32 {
        let mask = nix::sys::stat::umask(nix::sys::stat::Mode::empty());
        nix::sys::stat::umask(mask);
        mask.bits()
    }
}
