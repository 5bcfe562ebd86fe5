//! Backups in a directory, which may be a network file system that hangs. The directory is never created, so that a missing mount
//! is an error.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::Path,
    time::Duration,
};

use anyhow::{Result, anyhow};
use kontiki_host::files::PathContext as _;
use tokio::sync::{Semaphore, oneshot};

use super::{
    PermanentError,
    link::{PIECE_BYTES, Pace, Watchdog},
};
use crate::name::{Entry, Name};

pub(super) const BRIEF: Duration = Duration::from_secs(30);
const UNFINISHED: &str = ".unfinished";
/// Another master may still be writing a younger file.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);

/// Bounds the threads that a dead mount can hold.
static THREADS: Semaphore = Semaphore::const_new(32);

/// Runs `work` on a thread that neither the caller nor the end of the process waits for beyond `limit`.
pub(super) async fn detached<T: Send + 'static>(
    dir: &Path,
    limit: Duration,
    work: impl FnOnce(&Path) -> Result<T> + Send + 'static,
) -> Result<T> {
    watched(dir, limit, |dir, _| work(dir)).await
}

/// The same for work that reports its progress, from which `limit` then runs.
pub(super) async fn watched<T: Send + 'static>(
    dir: &Path,
    limit: Duration,
    work: impl FnOnce(&Path, &Watchdog) -> Result<T> + Send + 'static,
) -> Result<T> {
    let watchdog = Watchdog::new(limit);
    let run = async {
        let (permit, own, (sender, receiver)) = (THREADS.acquire().await?, dir.to_owned(), oneshot::channel());
        let watchdog = watchdog.clone();
        std::thread::Builder::new().name("backup".into()).spawn(move || {
            let _held = permit;
            drop(sender.send(work(&own, &watchdog)));
        })?;
        receiver.await?
    };
    let late = |_| anyhow!("{} does not respond: check its mount and the server behind it", dir.display());
    watchdog.watch(run).await.map_err(late)?
}

/// Copies at the given pace, and reports its progress. It blocks.
pub(super) fn copy(mut from: impl Read, to: &mut File, pace: &Pace, watchdog: &Watchdog) -> Result<()> {
    let (mut piece, mut copied) = (vec![0; PIECE_BYTES], 0);
    loop {
        let length = from.read(&mut piece)?;
        if length == 0 {
            return Ok(());
        }
        copied += length as u64;
        watchdog.note(copied);
        #[allow(clippy::disallowed_methods, reason = "this is a thread of its own")]
        std::thread::sleep(pace.book(length));
        to.write_all(&piece[..length])?;
        // The page cache would send everything at once.
        if pace.is_limited() {
            to.sync_data()?;
        }
    }
}

pub(super) fn explain(verb: &str, path: &Path, error: &io::Error) -> anyhow::Error {
    let fix = match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => "check the path, and create or mount the directory",
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => "run as root, and check the mount's options",
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free space there, or lower --backup-keep",
        _ => return anyhow!("cannot {verb} {}: {error}; check the disk or the mount", path.display()),
    };
    anyhow!(PermanentError(format!("cannot {verb} {}: {error}; {fix}", path.display())))
}

/// The backups, in no order. It blocks.
pub fn list(dir: &Path) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for file in fs::read_dir(dir).map_err(|error| explain("read", dir, &error))? {
        let file = file.map_err(|error| explain("read", dir, &error))?;
        // Another master may have deleted it since.
        if let (Some(name), Ok(metadata)) = (Name::parse(&file.file_name().to_string_lossy()), file.metadata()) {
            entries.push(Entry { name, bytes: metadata.len() });
        }
    }
    Ok(entries)
}

/// Writes a file whole and durably, or not at all, and returns its size. It blocks.
pub fn write(dir: &Path, name: &str, fill: impl FnOnce(&mut File) -> Result<()>) -> Result<u64> {
    remove_unfinished(dir, ABANDONED_AFTER);
    let (path, unfinished) = (dir.join(name), dir.join(format!("{name}{UNFINISHED}")));
    let write = || -> Result<u64> {
        // Whoever can write to a share could have put a symbolic link there.
        drop(fs::remove_file(&unfinished));
        let mut file = File::options().write(true).create_new(true).mode(0o600).open(&unfinished)?;
        fill(&mut file)?;
        file.sync_all()?;
        let bytes = file.metadata()?.len();
        drop(file);
        fs::rename(&unfinished, &path)?;
        match File::open(dir)?.sync_all() {
            // Some network file systems cannot flush a directory.
            Err(error) if !matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
                Err(error.into())
            }
            _ => Ok(bytes),
        }
    };
    write().or_else(|error| {
        drop(fs::remove_file(&unfinished));
        match error.downcast_ref::<io::Error>() {
            Some(error) => Err(explain("write to", dir, error)),
            None => Err(error).cannot("write", &path),
        }
    })
}

/// Removes what a crash left behind at least this long ago. What cannot be removed only takes space.
pub fn remove_unfinished(dir: &Path, age: Duration) {
    for file in fs::read_dir(dir).into_iter().flatten().flatten() {
        let is_ours = file.file_name().to_string_lossy().strip_suffix(UNFINISHED).and_then(Name::parse).is_some();
        let modified = || file.metadata().and_then(|it| it.modified()).ok();
        if is_ours && modified().is_some_and(|time| time.elapsed().unwrap_or_default() >= age) {
            drop(fs::remove_file(file.path()));
        }
    }
}

pub(super) fn open(dir: &Path, name: &str) -> Result<File> {
    let path = dir.join(name);
    File::open(&path).map_err(|error| explain("read", &path, &error))
}

/// Deletes a file, if it is there. It blocks.
pub fn delete(dir: &Path, name: &str) -> Result<()> {
    let path = dir.join(name);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(explain("delete", &path, &error)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_symbolic_link_is_not_followed() {
        let (dir, other) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
        fs::write(&other, "precious").unwrap();
        std::os::unix::fs::symlink(&other, dir.path().join(format!("name{UNFINISHED}"))).unwrap();
        assert_eq!(write(dir.path(), "name", |_| Ok(())).unwrap(), 0);
        assert_eq!(fs::read_to_string(&other).unwrap(), "precious");
    }

    #[tokio::test]
    async fn a_directory_that_hangs_is_given_up() {
        let (_release, hang) = std::sync::mpsc::channel::<()>();
        let hung = detached(Path::new("/mnt"), Duration::from_millis(1), move |_| Ok(hang.recv()?));
        assert!(hung.await.unwrap_err().to_string().contains("/mnt does not respond"));
    }
}
