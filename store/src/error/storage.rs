//! Errors of the data directory, checkpoints and snapshot files.

use std::{io, path::PathBuf};

use crate::config::{DATA_DIR_FORMAT, Owner, ROW_FORMAT};

/// Why the directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DirError {
    /// The file system refused.
    #[error("{}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// A new member wants an empty directory.
    #[error(
        "{} is not empty: a new member needs an empty directory; to run the member in it, start it without \
         creating or joining a cluster", path.display()
    )]
    NotEmpty {
        /// The directory.
        path: PathBuf,
    },
    /// A restart wants one with a member in it.
    #[error("{} holds no member: create a cluster there, or join one", path.display())]
    NoMember {
        /// The directory.
        path: PathBuf,
    },
    /// Another member's directory.
    #[error(
        "{} belongs to member {member_id} of cluster {cluster_id}; start that member, or use an empty directory", path.display()
    )]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// The member it names.
        member_id: String,
        /// The cluster it names.
        cluster_id: String,
    },
    /// Written by a newer version.
    #[error("{} has format {found}, this version knows {DATA_DIR_FORMAT}; run the version that wrote it", path.display())]
    Newer {
        /// The stamp.
        path: PathBuf,
        /// Its format.
        found: u32,
    },
    /// Not what was written once, and no log beside it that says the same.
    #[error("{} is damaged, and there is no log: cannot identify the member that owns the directory", path.display())]
    Unreadable {
        /// The stamp.
        path: PathBuf,
    },
}

/// Why the state on disk cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The file system refused.
    #[error("{}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// The checkpoint belongs to somebody else.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The snapshot file cannot be read, and nothing else holds its state.
    #[error("{} cannot be used, and nothing else holds its state", path.display())]
    Snapshot {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: LoadError,
    },
    /// The snapshot file or the checkpoint is of a newer version.
    #[error("{} cannot be used", path.display())]
    Newer {
        /// The file.
        path: PathBuf,
        /// Which one.
        source: LoadError,
    },
    /// What can be read of the state ends before the log begins.
    #[error(
        "{}: the state that can be read ends with entry {state}, and the log begins after {purged}", path.display()
    )]
    Gap {
        /// The snapshot file, or where it should be.
        path: PathBuf,
        /// The last entry that the state holds.
        state: u64,
        /// The last entry that is gone from the log.
        purged: u64,
    },
    /// The files of the log are gone, and with them what was promised since the state was written.
    #[error("{}: the log's files are missing", path.display())]
    NoLog {
        /// Where they should be.
        path: PathBuf,
    },
}

/// Why a checkpoint cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    /// The storage below failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The rows are not those that were written: set it aside and rebuild.
    #[error(transparent)]
    Damaged(#[from] Damage),
    /// The directory belongs to another member or cluster.
    #[error("the data directory belongs to member {:016x} of cluster {:016x}", found.member_id, found.cluster_id)]
    Foreign {
        /// Whose it is.
        found: Owner,
    },
}

/// Why a snapshot file could not be read.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The file could not be read.
    #[error("cannot read the snapshot file")]
    Io(#[from] io::Error),
    /// It does not hold what was written.
    #[error(transparent)]
    Damaged(#[from] Damage),
}

/// Bytes from which no state can be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// They are not what was once written.
    #[error("damaged data: {0}")]
    Changed(String),
    /// They are, by a newer version.
    #[error("it has format {0}, this version reads {ROW_FORMAT}; run the version that wrote it")]
    Newer(u32),
}

impl Damage {
    pub(crate) fn new(what: impl Into<String>) -> Self {
        Self::Changed(what.into())
    }
}

impl From<bytes::TryGetError> for Damage {
    fn from(_: bytes::TryGetError) -> Self {
        Self::new("a row is truncated")
    }
}

impl From<prost::DecodeError> for Damage {
    fn from(error: prost::DecodeError) -> Self {
        Self::new(error.to_string())
    }
}

/// Why the engine failed. The rows can always be rebuilt from a snapshot and the log.
#[derive(Debug, Clone, thiserror::Error)]
#[error("the checkpoint's storage failed: {0}")]
pub struct EngineError(pub(crate) String);

impl EngineError {
    /// With what the storage said.
    pub fn new(what: impl Into<String>) -> Self {
        Self(what.into())
    }
}
