//! Files that the released programs wrote; testing/fixtures/README.md describes them.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// A release, named by its commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release(&'static str);

impl Release {
    /// The oldest release.
    pub const FIRST: Self = Self("ed5e685");
    /// The newest release.
    pub const LAST: Self = Self("63ce3151");
    /// Every release, oldest first.
    pub const ALL: &[Self] = &[Self::FIRST, Self::LAST];
    /// The releases that have an agent's directory among their files.
    pub const WITH_AGENT: &[Self] = Self::ALL.split_at(1).1;

    /// The directory of its files.
    pub fn dir(self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures").join(self.0)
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

/// The directory of the first release's files.
pub fn released() -> PathBuf {
    Release::FIRST.dir()
}

/// [`Release::unpack_master`] for the first release.
pub fn unpack_master(into: &Path) {
    Release::FIRST.unpack_master(into);
}
