//! Files that the released program wrote; testing/fixtures/README.md describes them.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// The directory of the released program's files.
pub fn released() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/ed5e685")
}

/// Unpacks a master's directory, its backup and what they are expected to hold.
///
/// # Panics
/// When `tar` or `xz` is missing, or the directory cannot be written.
pub fn unpack_master(into: &Path) {
    let mut tar = Command::new("tar");
    tar.args(["--extract", "--xz", "--no-same-owner", "--file"]).arg(released().join("master.tar.xz"));
    let status = tar.arg("--directory").arg(into).status();
    assert!(status.as_ref().is_ok_and(|status| status.success()), "{tar:?}: {status:?}");
}
