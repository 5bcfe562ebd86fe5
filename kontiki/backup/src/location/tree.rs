//! The files in subdirectories of a location that is a directory. All functions block.
//!
//! No symbolic link is followed: whoever can write to a share could otherwise read and write the master's own files.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    ops::Range,
    os::{fd::AsRawFd as _, unix::fs::FileExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Result, anyhow};
use bytes::Bytes;
use rustix::fs::{Mode, OFlags};

use super::{Stat, directory};

pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

fn open_in(dir: &File, name: &str, flags: OFlags) -> io::Result<File> {
    Ok(rustix::fs::openat(dir, name, flags | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?
        .into())
}

fn path_of(dir: &File) -> PathBuf {
    format!("/proc/self/fd/{}", dir.as_raw_fd()).into()
}

/// Opens a subdirectory; `None` if it does not exist. The location itself must exist.
fn descend(root: &Path, path: &str, creates: bool) -> Result<Option<File>> {
    let mut dir = File::open(root).map_err(|error| directory::explain("read", root, &error))?;
    for name in path.split('/').filter(|name| !name.is_empty()) {
        let failed =
            |error: io::Error| directory::explain(if creates { "create" } else { "read" }, &root.join(path), &error);
        if creates {
            match rustix::fs::mkdirat(&dir, name, Mode::RWXU).map_err(io::Error::from) {
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                // Some network file systems cannot flush a directory.
                created => created.map(|()| drop(dir.sync_all())).map_err(failed)?,
            }
        }
        dir = match open_in(&dir, name, OFlags::DIRECTORY) {
            Err(error) if error.kind() == ErrorKind::NotFound && !creates => return Ok(None),
            opened => opened.map_err(failed)?,
        };
    }
    Ok(Some(dir))
}

fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('/').unwrap_or(("", path))
}

pub(super) fn files(root: &Path, path: &str) -> Result<Vec<Stat>> {
    fn walk(dir: &Path, found: &mut Vec<Stat>) -> io::Result<()> {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            match entry.metadata() {
                Ok(it) if it.is_dir() => walk(&entry.path(), found)?,
                Ok(it) if it.is_file() => found.push(Stat {
                    name: entry.file_name().to_string_lossy().into_owned(),
                    bytes: it.len(),
                    modified: it.modified()?.try_into().unwrap_or_default(),
                }),
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }
    let mut found = Vec::new();
    if let Some(dir) = descend(root, path, false)? {
        walk(&path_of(&dir), &mut found).map_err(|error| directory::explain("read", &root.join(path), &error))?;
    }
    Ok(found)
}

pub(super) fn read(root: &Path, path: &str, range: Range<u64>) -> Result<Option<(u64, Bytes)>> {
    let Some(dir) = descend(root, split(path).0, false)? else { return Ok(None) };
    let read = open_in(&dir, split(path).1, OFlags::RDONLY).and_then(|file| {
        let size = file.metadata()?.len();
        let mut part = vec![0; range.end.min(size).saturating_sub(range.start).try_into().map_err(io::Error::other)?];
        file.read_exact_at(&mut part, range.start).map(|()| (size, part.into()))
    });
    match read {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(|error| directory::explain("read", &root.join(path), &error)),
    }
}

/// The error names the directory by its real path.
fn in_directory(root: &Path, path: &str, dir: &File, change: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let (alias, real) = (path_of(dir), root.join(path));
    change(&alias)
        .map_err(|error| anyhow!(format!("{error:#}").replace(&*alias.to_string_lossy(), &real.to_string_lossy())))
}

pub(super) fn write(root: &Path, path: &str, content: &[u8]) -> Result<()> {
    let (parent, name) = split(path);
    let dir = descend(root, parent, true)?.ok_or_else(|| anyhow!("{parent} has gone"))?;
    in_directory(root, parent, &dir, |dir| directory::write(dir, name, |file| Ok(file.write_all(content)?)).map(drop))
}

pub(super) fn remove(root: &Path, path: &str) -> Result<()> {
    let (parent, name) = split(path);
    descend(root, parent, false)?
        .map_or(Ok(()), |dir| in_directory(root, parent, &dir, |dir| directory::delete(dir, name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_found_at_any_depth_but_not_through_links() {
        let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        write(root.path(), "a/b/file", b"content").unwrap();
        assert_eq!(read(root.path(), "a/b/file", 3..99).unwrap(), Some((7, "tent".into())));
        assert_eq!(read(root.path(), "a/c/file", 0..1).unwrap(), None);

        fs::write(outside.path().join("key"), "secret").unwrap();
        std::os::unix::fs::symlink(outside.path(), root.path().join("a/dir")).unwrap();
        std::os::unix::fs::symlink(outside.path().join("key"), root.path().join("a/link")).unwrap();
        assert!(read(root.path(), "a/dir/key", 0..9).is_err() && read(root.path(), "a/link", 0..9).is_err());
        assert!(write(root.path(), "a/dir/key", b"").is_err() && remove(root.path(), "a/dir/key").is_err());
        assert_eq!(Vec::from_iter(files(root.path(), "a").unwrap().into_iter().map(|it| it.name)), ["file"]);
        assert!(files(&root.path().join("missing"), "a").is_err());
    }
}
