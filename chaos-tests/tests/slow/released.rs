//! The program of the previous release, which `KONTIKI_RELEASED` names. `make test-slow` builds it with `tools/build-release`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use chaos_tests::{Cluster, command::succeed};

pub(crate) const RELEASED_VERSION: &str = "0.5.0";

pub(crate) fn released() -> PathBuf {
    let path = std::env::var_os("KONTIKI_RELEASED");
    let path = path.expect("set KONTIKI_RELEASED to the released kontiki, which tools/build-release builds");
    fs::canonicalize(path).expect("KONTIKI_RELEASED names a file")
}

/// A cluster that `program` restores from a backup of the release, which has the Secret `kept`. Its log has no first entry,
/// so a master without data needs a snapshot.
pub(crate) fn restored_cluster(program: &Path, flags: &[&str]) -> Cluster {
    let (first, dir) =
        (Cluster::up(released(), &["--masters", "1", "--workers", "0"]), tempfile::tempdir().expect("a directory"));
    first.kubectl("kubectl").ok("create secret generic kept --from-literal=password=in-plain-sight");
    let (backup, keys) = (dir.path().join("backup"), dir.path().join("keys"));
    succeed(Command::new(released()).args(["snapshot", "save"]).arg(&backup).arg("--dir").arg(first.dir()));
    fs::create_dir(&keys).expect("a directory for the keys");
    for name in ["master.json", "master.key", "pki"] {
        succeed(Command::new("cp").arg("-a").arg(first.host_dir("m1", "server").join(name)).arg(&keys));
    }
    drop(first);
    let (backup, keys) = (backup.to_string_lossy(), keys.to_string_lossy());
    Cluster::up(program, &[flags, &["--restore", &backup, "--keys-from", &keys]].concat())
}
