//! Where backups are kept: a directory, or a prefix in an S3 bucket.

use std::{
    fmt,
    fs::File,
    ops::Range,
    path::{Path, PathBuf},
    str::FromStr,
};

use anyhow::Result;
use bytes::Bytes;
use futures_util::{TryStreamExt as _, stream::BoxStream};
use jiff::Timestamp;

pub use self::link::Bandwidth;
use self::s3::{Address, Bucket};
use crate::name::{Entry, Name, SUFFIX};

mod credentials;
pub mod directory;
mod http_client;
mod link;
mod s3;
mod tree;

/// The directory of a location that holds the restic repositories of claims, each as `NAMESPACE/CLAIM`.
pub const VOLUMES: &str = "volumes";
/// The file that [`Storage::check`] writes and deletes.
const PROBE: &str = "kontiki-write-check";

/// A part of a file, as it arrives.
pub type Pieces = BoxStream<'static, Result<Bytes>>;

/// A failure that waiting does not mend, such as a missing bucket or refused credentials.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct PermanentError(pub(crate) String);

impl PermanentError {
    /// The text names the cause and the fix.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}

/// A directory, or `s3://BUCKET/PREFIX?endpoint=URL&region=NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location(Kind);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Kind {
    Directory(PathBuf),
    S3(Address),
}

/// The files that give access to a bucket.
#[derive(Clone, Debug, Default)]
pub struct Access {
    /// The access key; without it, the environment must have one.
    pub credentials: Option<PathBuf>,
    /// The CAs to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
}

impl FromStr for Location {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once("://") {
            Some(("s3", _)) => Address::parse(text).map(|address| Self(Kind::S3(address))),
            Some(("file", path)) if path.starts_with('/') => Ok(Self::of_directory(Path::new(path))),
            None if !text.is_empty() => Ok(Self::of_directory(Path::new(text))),
            _ => Err(format!("write a directory's path, or {}", s3::SYNTAX)),
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Kind::Directory(path) => path.display().fmt(f),
            Kind::S3(address) => address.fmt(f),
        }
    }
}

impl Location {
    /// The location that is this directory.
    pub fn of_directory(path: &Path) -> Self {
        Self(Kind::Directory(path.to_owned()))
    }

    /// The path, unless it is in a bucket.
    pub fn directory(&self) -> Option<&Path> {
        match &self.0 {
            Kind::Directory(path) => Some(path),
            Kind::S3(_) => None,
        }
    }

    /// The location of one file in this one.
    pub fn join(&self, file: &str) -> Self {
        match &self.0 {
            Kind::Directory(path) => Self::of_directory(&path.join(file)),
            Kind::S3(address) => Self(Kind::S3(address.join(file))),
        }
    }

    /// The directory or prefix, and the file's name if this location is one file.
    pub fn split(&self) -> (Self, Option<String>) {
        let file = match &self.0 {
            Kind::Directory(path) if path.is_file() || path.to_string_lossy().ends_with(SUFFIX) => {
                let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
                path.file_name().map(|name| (Self::of_directory(dir), name.to_string_lossy().into_owned()))
            }
            Kind::Directory(_) => None,
            Kind::S3(address) => address.split(SUFFIX).map(|(prefix, name)| (Self(Kind::S3(prefix)), name)),
        };
        file.map_or_else(|| (self.clone(), None), |(location, name)| (location, Some(name)))
    }

    /// Reads the credentials. Nothing is sent yet.
    pub fn open(&self, access: &Access) -> Result<Storage> {
        self.open_limited(access, &Bandwidth::default())
    }

    /// The same, with a limit on what is sent and received.
    pub fn open_limited(&self, access: &Access, bandwidth: &Bandwidth) -> Result<Storage> {
        let backend = match &self.0 {
            Kind::Directory(path) => Backend::Directory(path.clone()),
            Kind::S3(address) => {
                let bucket = Bucket::open(address, access, bandwidth.clone());
                Backend::S3(Box::new(bucket.map_err(|error| PermanentError(format!("{error:#}")))?))
            }
        };
        Ok(Storage(backend, bandwidth.clone()))
    }
}

/// A file in a location.
#[derive(Clone, Debug)]
pub struct Stat {
    /// The last part of its path.
    pub name: String,
    /// Its size.
    pub bytes: u64,
    /// When it was written.
    pub modified: Timestamp,
}

/// A location that is ready for use. A call fails when it stalls, and every error names the location and a fix.
pub struct Storage(Backend, Bandwidth);

enum Backend {
    Directory(PathBuf),
    S3(Box<Bucket>),
}

impl Storage {
    /// The backups, oldest first.
    pub async fn list(&self) -> Result<Vec<Entry>> {
        let mut entries = match &self.0 {
            Backend::Directory(dir) => directory::detached(dir, directory::BRIEF, directory::list).await?,
            Backend::S3(bucket) => bucket.list().await?,
        };
        entries.sort();
        Ok(entries)
    }

    /// Stores a copy of the file, which appears under its name only when it is whole.
    pub async fn put(&self, name: &Name, file: File) -> Result<()> {
        self.put_as(name.to_string(), file).await
    }

    async fn put_as(&self, name: String, file: File) -> Result<()> {
        match &self.0 {
            Backend::Directory(dir) => {
                let pace = self.1.up.clone();
                directory::watched(dir, tree::TIMEOUT, move |dir, watchdog| {
                    directory::write(dir, &name, |out| directory::copy(file, out, &pace, watchdog)).map(drop)
                })
                .await
            }
            Backend::S3(bucket) => bucket.put(&name, file).await,
        }
    }

    /// Opens a file, or downloads it to a temporary file that has no name.
    pub async fn get(&self, name: &str) -> Result<File> {
        let name = name.to_owned();
        match &self.0 {
            Backend::Directory(dir) => {
                directory::detached(dir, directory::BRIEF, move |dir| directory::open(dir, &name)).await
            }
            Backend::S3(bucket) => bucket.get(&name).await,
        }
    }

    /// Deletes a backup, if it is there.
    pub async fn delete(&self, name: &Name) -> Result<()> {
        self.delete_as(name.to_string()).await
    }

    async fn delete_as(&self, name: String) -> Result<()> {
        match &self.0 {
            Backend::Directory(dir) => {
                directory::detached(dir, directory::BRIEF, move |dir| directory::delete(dir, &name)).await
            }
            Backend::S3(bucket) => bucket.delete(&name).await,
        }
    }

    /// The files below a directory of the location, at any depth. As for the following, the path has `/` between plain names.
    pub async fn files(&self, path: &str) -> Result<Vec<Stat>> {
        let path = path.to_owned();
        match &self.0 {
            Backend::Directory(dir) => {
                directory::detached(dir, tree::TIMEOUT, move |dir| tree::files(dir, &path)).await
            }
            Backend::S3(bucket) => bucket.files(&path).await,
        }
    }

    /// The names of the directories in a directory of the location.
    pub async fn directories(&self, path: &str) -> Result<Vec<String>> {
        let path = path.to_owned();
        match &self.0 {
            Backend::Directory(dir) => {
                directory::detached(dir, tree::TIMEOUT, move |dir| tree::directories(dir, &path)).await
            }
            Backend::S3(bucket) => bucket.directories(&path).await,
        }
    }

    /// The size of a file, and the part of it in `range`; `None` if it does not exist.
    pub async fn read(&self, path: &str, range: Range<u64>) -> Result<Option<(u64, Bytes)>> {
        let Some((size, pieces)) = self.stream(path, range).await? else { return Ok(None) };
        Ok(Some((size, pieces.try_collect::<Vec<_>>().await?.concat().into())))
    }

    /// The same, without waiting for the content.
    pub async fn stream(&self, path: &str, range: Range<u64>) -> Result<Option<(u64, Pieces)>> {
        match &self.0 {
            Backend::Directory(dir) => {
                let (own, pace) = (path.to_owned(), self.1.down.clone());
                let opened = directory::detached(dir, tree::TIMEOUT, move |dir| tree::open(dir, &own)).await?;
                let part = |size: u64| range.start..range.end.min(size);
                Ok(opened.map(|(size, file)| (size, tree::pieces(dir.join(path), file, part(size), pace))))
            }
            Backend::S3(bucket) => bucket.stream(path, range).await,
        }
    }

    /// Writes a file whole or not at all, and creates its directories.
    pub async fn write(&self, path: &str, content: Bytes) -> Result<()> {
        let path = path.to_owned();
        match &self.0 {
            Backend::Directory(dir) => {
                let pace = self.1.up.clone();
                directory::watched(dir, tree::TIMEOUT, move |dir, watchdog| {
                    tree::write(dir, &path, |out| directory::copy(&content[..], out, &pace, watchdog))
                })
                .await
            }
            Backend::S3(bucket) => bucket.write(&path, content).await,
        }
    }

    /// Deletes a file, if it is there.
    pub async fn remove(&self, path: &str) -> Result<()> {
        let path = path.to_owned();
        match &self.0 {
            Backend::Directory(dir) => {
                directory::detached(dir, tree::TIMEOUT, move |dir| tree::remove(dir, &path)).await
            }
            Backend::S3(bucket) => bucket.delete(&path).await,
        }
    }

    /// Proves that backups can be listed and written here.
    pub async fn check(&self) -> Result<()> {
        self.list().await?;
        self.put_as(PROBE.to_owned(), tempfile::tempfile()?).await?;
        // A bucket may forbid deletion on purpose.
        drop(self.delete_as(PROBE.to_owned()).await);
        Ok(())
    }
}
