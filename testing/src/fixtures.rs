//! Files that the released programs wrote; testing/fixtures/README.md describes them.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::Value;

/// A release, named by its commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release(&'static str);

impl Release {
    /// The oldest release.
    pub const FIRST: Self = Self("ed5e685");
    /// The newest release.
    pub const LAST: Self = Self("eb119c09");
    /// Every release, oldest first.
    pub const ALL: &[Self] =
        &[Self::FIRST, Self("63ce3151"), Self("8b1dca0d"), Self("c56ce3ae"), Self("2e538b19"), Self::LAST];
    /// The releases that have an agent's directory among their files.
    pub const WITH_AGENT: &[Self] = Self::ALL.split_at(1).1;
    /// The releases whose command line, resources and routes are recorded.
    pub const WITH_INTERFACE: &[Self] = Self::ALL.split_at(1).1;
    /// The releases that have files of formats 3 to 9, and the settings of a local cluster.
    pub const WITH_NUMBERED_FORMATS: &[Self] = Self::ALL.split_at(2).1;
    /// The releases that have files of formats 10 to 20.
    pub const WITH_FORMATS_TO_20: &[Self] = Self::ALL.split_at(3).1;
    /// The releases that have files of format 21.
    pub const WITH_FORMAT_21: &[Self] = Self::ALL.split_at(4).1;
    /// The releases that have files of formats 22 to 25.
    pub const WITH_FORMATS_TO_25: &[Self] = Self::ALL.split_at(5).1;

    /// The feature level at which its new clusters begin.
    pub fn feature_level(self) -> u32 {
        if Self::WITH_FORMATS_TO_20.contains(&self) { 2 } else { 1 }
    }

    /// The directory of its files.
    pub fn dir(self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(self.0)
    }

    /// The content of one of its JSON files.
    ///
    /// # Panics
    /// When the release has no such file.
    pub fn json(self, name: &str) -> Value {
        let path = self.dir().join(name);
        let bytes = fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        serde_json::from_slice(&bytes).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    /// Unpacks a master's directory, its backup and what they are expected to hold.
    ///
    /// # Panics
    /// When `tar` or `xz` is missing, or the directory cannot be written.
    pub fn unpack_master(self, into: &Path) {
        self.unpack("master.tar.xz", &["--no-same-owner"], into);
    }

    /// Unpacks an agent's directory and the objects of its volumes.
    ///
    /// # Panics
    /// As [`Self::unpack_master`], and without root: layers have whiteouts and files of other users.
    pub fn unpack_agent(self, into: &Path) {
        self.unpack("agent.tar.xz", &["--numeric-owner", "--xattrs", "--xattrs-include=*"], into);
    }

    fn unpack(self, archive: &str, flags: &[&str], into: &Path) {
        let mut tar = Command::new("tar");
        tar.args(["--extract", "--xz"]).args(flags).arg("--file").arg(self.dir().join(archive));
        let status = tar.arg("--directory").arg(into).status();
        assert!(status.as_ref().is_ok_and(|status| status.success()), "{tar:?}: {status:?}");
    }
}

/// Compares what a release wrote with what was read from it, which may have more fields.
///
/// # Panics
/// When a value is lost or has changed.
#[track_caller]
pub fn assert_kept(written: &Value, read: &Value) {
    assert!(is_kept(written, read), "the release wrote {written}, which was read as {read}");
}

fn is_kept(written: &Value, read: &Value) -> bool {
    match (written, read) {
        (Value::Object(fields), Value::Object(_)) => fields.iter().all(|(name, value)| is_kept(value, &read[name])),
        (Value::Array(written), Value::Array(read)) => {
            written.len() == read.len() && written.iter().zip(read).all(|(written, read)| is_kept(written, read))
        }
        _ => written == read,
    }
}

/// The directory of the first release's files.
pub fn released() -> PathBuf {
    Release::FIRST.dir()
}

/// [`Release::unpack_master`] for the first release.
pub fn unpack_master(into: &Path) {
    Release::FIRST.unpack_master(into);
}
