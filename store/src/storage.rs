//! What a member keeps on disk: the write-ahead log, checkpoints and snapshots of the state, and its data directory.

pub mod checkpoint;
pub(crate) mod data_dir;
pub(crate) mod persistence;
pub(crate) mod rows;
pub mod snapshot;
pub(crate) mod verify;
pub(crate) mod wal;
