//! Backups: one encrypted file with everything that a rebuild needs, the places that hold such files, and their retention.

pub mod archive;
pub mod key;
pub mod location;
pub mod name;
pub mod outside;
pub mod restic;
pub mod retention;
