//! The data directory, and the file that identifies its member.
//!
//! ```text
//! <dir>/member.json   who the directory belongs to     <dir>/wal/   the log     the rest   see persistence
//! ```

use std::{
    io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::{
    config::{Config, DATA_DIR_FORMAT, Start},
    env::{Disk, DiskReader, write_durably},
    error::storage::DirError,
};

pub(crate) const STAMP: &str = "member.json";
const MAGIC: &str = "kontiki store";

/// What every format of the stamp has.
#[derive(Deserialize)]
struct Format {
    magic: String,
    format: u32,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Stamp {
    magic: String,
    format: u32,
    cluster_id: String,
    member_id: String,
    /// Whether the member created the cluster, so that a creation cut short can be finished.
    creates_cluster: bool,
    /// The checksum of all the others.
    crc32: String,
}

impl Stamp {
    fn new(cluster_id: u64, member_id: u64, creates_cluster: bool) -> Self {
        let mut stamp = Self {
            magic: MAGIC.to_owned(),
            format: DATA_DIR_FORMAT,
            cluster_id: format!("{cluster_id:016x}"),
            member_id: format!("{member_id:016x}"),
            creates_cluster,
            crc32: String::new(),
        };
        stamp.crc32 = stamp.checksum();
        stamp
    }

    fn checksum(&self) -> String {
        let Self { magic, format, cluster_id, member_id, creates_cluster, crc32: _ } = self;
        let text = format!("{magic} {format} {cluster_id} {member_id} {creates_cluster}");
        format!("{:08x}", crc32fast::hash(text.as_bytes()))
    }
}

/// A directory checked and stamped.
#[derive(Debug)]
pub(crate) struct DataDir {
    path: PathBuf,
    /// Whether the cluster is to be created, should that not have happened yet.
    pub(crate) creates_cluster: bool,
}

/// Stamps a directory whose content was put there from outside: the member that starts in it goes on from that.
pub(crate) fn stamp(disk: &dyn Disk, path: &Path, cluster_id: u64, member_id: u64) -> io::Result<()> {
    let stamp = Stamp::new(cluster_id, member_id, false);
    write_durably(disk, path, STAMP, &serde_json::to_vec_pretty(&stamp)?)
}

/// Reads the stamp of a running member from the disk, and writes it again if it is damaged. Fails in that case.
pub(crate) fn verify_stamp(disk: &dyn Disk, config: &Config) -> io::Result<()> {
    let (path, expected) = (config.dir.join(STAMP), Stamp::new(config.cluster_id, config.member_id, false));
    // The check reports a file that cannot be opened.
    drop(super::verify::evict(disk, &path));
    let Err(error) = check(disk, &config.dir, &path, &expected) else { return Ok(()) };
    stamp(disk, &config.dir, config.cluster_id, config.member_id).and(Err(io::Error::other(error)))
}

impl DataDir {
    pub(crate) fn open(disk: &dyn Disk, config: &Config) -> Result<Self, DirError> {
        let path = config.dir.clone();
        let at = |path: &Path| {
            let path = path.to_path_buf();
            move |source| DirError::Io { path, source }
        };
        disk.create_folder(&path).map_err(at(&path))?;
        let stamp_path = path.join(STAMP);
        let expected = Stamp::new(config.cluster_id, config.member_id, config.start == Start::Init);
        if config.start == Start::Restart {
            let creates_cluster = match check(disk, &path, &stamp_path, &expected) {
                // The files of the log name their owner, too, and are not opened for another one.
                Err(DirError::Unreadable { .. } | DirError::NoMember { .. })
                    if has_log(disk, &path).map_err(at(&path.join("wal")))? =>
                {
                    tracing::warn!(path = %stamp_path.display(), "the identity file next to the log is missing or damaged; rewriting it");
                    stamp(disk, &path, config.cluster_id, config.member_id).map_err(at(&stamp_path))?;
                    false
                }
                checked => checked?,
            };
            return Ok(Self { path, creates_cluster });
        }
        if !disk.list(&path).map_err(at(&path))?.is_empty() {
            return Err(DirError::NotEmpty { path });
        }
        write_durably(
            disk,
            &path,
            STAMP,
            &serde_json::to_vec_pretty(&expected).map_err(io::Error::from).map_err(at(&stamp_path))?,
        )
        .map_err(at(&stamp_path))?;
        Ok(Self { path, creates_cluster: expected.creates_cluster })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    pub(crate) fn wal(&self) -> PathBuf {
        self.path.join("wal")
    }
}

/// Whether there is any file of a log in a member's directory. The stamp was there before the first of them.
///
/// # Errors
/// When that cannot be told: a log that cannot be looked at now is not one that is gone.
pub fn has_log(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    match disk.list(&dir.join("wal")) {
        Ok(files) => Ok(files.iter().any(|file| file.extension().is_some_and(|suffix| suffix == "wal"))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

fn check(disk: &dyn Disk, dir: &Path, stamp_path: &Path, expected: &Stamp) -> Result<bool, DirError> {
    let bytes = match DiskReader::read_file(disk, stamp_path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(DirError::NoMember { path: dir.to_path_buf() });
        }
        Err(source) => return Err(DirError::Io { path: stamp_path.to_path_buf(), source }),
    };
    let unreadable = || DirError::Unreadable { path: stamp_path.to_path_buf() };
    let Format { magic, format } = serde_json::from_slice(&bytes).map_err(|_| unreadable())?;
    // A checksum that fits our own number shows that the number is what is damaged.
    let as_ours = serde_json::from_slice(&bytes).ok().map(|stamp| Stamp { format: DATA_DIR_FORMAT, ..stamp });
    let stamp = match as_ours.filter(|stamp| stamp.magic == MAGIC && stamp.crc32 == stamp.checksum()) {
        Some(stamp) if format == DATA_DIR_FORMAT => stamp,
        None if magic == MAGIC && format > DATA_DIR_FORMAT => {
            return Err(DirError::Newer { path: stamp_path.to_path_buf(), found: format });
        }
        _ => return Err(unreadable()),
    };
    if (&stamp.cluster_id, &stamp.member_id) != (&expected.cluster_id, &expected.member_id) {
        let Stamp { cluster_id, member_id, .. } = stamp;
        return Err(DirError::Foreign { path: dir.to_path_buf(), member_id, cluster_id });
    }
    Ok(stamp.creates_cluster)
}
