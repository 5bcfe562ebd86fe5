//! Atomic, crash-safe writes of small files: write a temporary file, fsync, rename.

use std::{
    fs,
    io::Write as _,
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::Path,
    time::Duration,
};

use anyhow::{Result, bail};
use nix::{
    errno::Errno,
    fcntl::{Flock, FlockArg},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// How long a process that was killed may take to end: the kernel gives its memory back first.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// Says in an error what could not be done with which file.
pub trait PathContext<T, E>: anyhow::Context<T, E> + Sized {
    /// Adds the context "cannot `verb` `path`".
    fn cannot(self, verb: &str, path: &Path) -> Result<T> {
        self.with_context(|| format!("cannot {verb} {}", path.display()))
    }
}

impl<T, E, R: anyhow::Context<T, E>> PathContext<T, E> for R {}

/// Writes `content` to `path` with these permissions: after a crash the file has the old content or the new one, whole.
pub fn write_durably(path: &Path, content: &[u8], mode: u32) -> Result<()> {
    let write = || -> std::io::Result<()> {
        let beside = path.with_added_extension("new");
        let mut file = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(mode).open(&beside)?;
        file.set_permissions(fs::Permissions::from_mode(mode))?;
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&beside, path)?;
        match path.parent() {
            Some(folder) => fs::File::open(folder)?.sync_all(),
            None => Ok(()),
        }
    };
    write().cannot("write", path)
}

/// Removes a file, if it is there, so that it stays removed after a crash.
pub fn remove_durably(path: &Path) -> Result<()> {
    let removed = match fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        removed => removed.and_then(|()| path.parent().map_or(Ok(()), |dir| fs::File::open(dir)?.sync_all())),
    };
    removed.cannot("remove", path)
}

/// Reads a JSON file, if it is there.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    let Some(text) = read_if_present(path)? else { return Ok(None) };
    serde_json::from_slice(&text).map(Some).cannot("read", path)
}

/// The content of a file, or `None` if there is no such file.
pub fn read_if_present(path: &Path) -> Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).cannot("read", path),
    }
}

/// Replaces a file durably with indented JSON that only its owner can read.
pub fn write_json(path: &Path, value: &impl Serialize) -> Result<()> {
    write_durably(path, &serde_json::to_vec_pretty(value)?, 0o600)
}

/// The field `format` of a JSON form that is at its first version: it is written as 1, and any other number is refused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct Format;

impl From<Format> for u32 {
    fn from(Format: Format) -> Self {
        1
    }
}

impl TryFrom<u32> for Format {
    type Error = String;

    fn try_from(number: u32) -> Result<Self, String> {
        if number == 1 { Ok(Self) } else { Err(format!("it has format {number}, this kontiki knows 1: upgrade it")) }
    }
}

/// Holds a directory for this process: no other master may run in it, and no command may change it meanwhile. The
/// kernel lets go of it when the process ends, however it ends.
pub fn lock(dir: &Path) -> Result<Flock<fs::File>> {
    let path = dir.join("lock");
    let open = fs::OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path);
    let file = open.cannot("open", &path)?;
    match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
        Ok(lock) => Ok(lock),
        Err((_, Errno::EWOULDBLOCK)) => bail!("{} is in use by a running master", dir.display()),
        Err((_, error)) => Err(error).cannot("lock", &path),
    }
}

/// The same, retried until a timeout: the process before this one may still be exiting.
pub async fn lock_with_timeout(dir: &Path) -> Result<Flock<fs::File>> {
    let deadline = tokio::time::Instant::now() + LOCK_TIMEOUT;
    loop {
        match lock(dir) {
            Err(_) if tokio::time::Instant::now() < deadline => tokio::time::sleep(LOCK_PAUSE).await,
            locked => return locked,
        }
    }
}

/// Makes a directory that only its owner may enter.
pub fn private_folder(path: &Path) -> Result<()> {
    fs::create_dir_all(path)
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o700)))
        .cannot("create the directory", path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_replaced_whole_and_keeps_its_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("secret");
        for content in ["a longer first content", "second"] {
            write_durably(&path, content.as_bytes(), 0o600).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
        }
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
