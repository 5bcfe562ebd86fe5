//! The files in subdirectories of a location that is a directory. All functions but `pieces` block.
//!
//! No symbolic link is followed: whoever can write to a share could otherwise read and write the master's own files.

use std::{
    fs::{self, File},
    io::{self, ErrorKind},
    ops::Range,
    os::{fd::AsRawFd as _, unix::fs::FileExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::{Result, anyhow};
use futures_util::{StreamExt as _, stream};
use rustix::fs::{Mode, OFlags};

use super::{
    PermanentError, Pieces, Stat, directory,
    link::{PIECE_BYTES, Pace},
};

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

pub(super) fn directories(root: &Path, path: &str) -> Result<Vec<String>> {
    let Some(dir) = descend(root, path, false)? else { return Ok(Vec::new()) };
    let entries = fs::read_dir(path_of(&dir)).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.map_err(|error| directory::explain("read", &root.join(path), &error))?.into_iter();
    let directories = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
    Ok(directories.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
}

/// A file and its size.
pub(super) fn open(root: &Path, path: &str) -> Result<Option<(u64, File)>> {
    let Some(dir) = descend(root, split(path).0, false)? else { return Ok(None) };
    match open_in(&dir, split(path).1, OFlags::RDONLY).and_then(|file| Ok((file.metadata()?.len(), file))) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some).map_err(|error| directory::explain("read", &root.join(path), &error)),
    }
}

/// A part of the file that was opened as `path`.
pub(super) fn pieces(path: PathBuf, file: File, range: Range<u64>, pace: Pace) -> Pieces {
    let (file, end) = (Arc::new(file), range.end);
    let piece = move |start: u64| {
        let (file, path) = (file.clone(), path.clone());
        let read = move |path: &Path| {
            let mut piece = vec![0; usize::try_from(end - start).map_or(PIECE_BYTES, |rest| rest.min(PIECE_BYTES))];
            file.read_exact_at(&mut piece, start).map_err(|error| directory::explain("read", path, &error))?;
            Ok(piece.into())
        };
        async move { directory::detached(&path, TIMEOUT, read).await }
    };
    pace.apply(stream::iter(range.step_by(PIECE_BYTES)).then(piece)).boxed()
}

/// The error names the directory by its real path.
fn in_directory(root: &Path, path: &str, dir: &File, change: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    let (alias, real) = (path_of(dir), root.join(path));
    change(&alias).map_err(|error| {
        let text = format!("{error:#}").replace(&*alias.to_string_lossy(), &real.to_string_lossy());
        if error.is::<PermanentError>() { anyhow!(PermanentError(text)) } else { anyhow!(text) }
    })
}

pub(super) fn write(root: &Path, path: &str, fill: impl FnOnce(&mut File) -> Result<()>) -> Result<()> {
    let (parent, name) = split(path);
    let dir = descend(root, parent, true)?.ok_or_else(|| anyhow!("{parent} has gone"))?;
    in_directory(root, parent, &dir, |dir| directory::write(dir, name, fill).map(drop))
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
        write(root.path(), "a/b/file", |file| Ok(file.set_len(7)?)).unwrap();
        assert_eq!(open(root.path(), "a/b/file").unwrap().unwrap().0, 7);
        assert!(open(root.path(), "a/c/file").unwrap().is_none());

        fs::write(outside.path().join("key"), "secret").unwrap();
        std::os::unix::fs::symlink(outside.path(), root.path().join("a/dir")).unwrap();
        std::os::unix::fs::symlink(outside.path().join("key"), root.path().join("a/link")).unwrap();
        assert!(open(root.path(), "a/dir/key").is_err() && open(root.path(), "a/link").is_err());
        assert!(write(root.path(), "a/dir/key", |_| Ok(())).is_err() && remove(root.path(), "a/dir/key").is_err());
        assert_eq!(Vec::from_iter(files(root.path(), "a").unwrap().into_iter().map(|it| it.name)), ["file"]);
        assert_eq!(directories(root.path(), "a").unwrap(), ["b"]);
        assert!(files(&root.path().join("missing"), "a").is_err());
    }
}
