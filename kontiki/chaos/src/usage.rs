//! Checks and errors of how a chaos command is invoked.

use std::path::Path;

use anyhow::{Context as _, Result};
use kontiki_access::cluster::Cluster;

/// A mistake on the command line: nothing was done, and the exit code is 2.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Usage(pub(crate) String);

/// The cluster of a directory, for somebody who may hurt it.
pub(crate) fn cluster(dir: &Path) -> Result<Cluster> {
    let missing = || format!("there is no cluster in {}: start one with `kontiki up`", dir.display());
    let cluster = Cluster::load(dir)?.with_context(missing)?;
    anyhow::ensure!(
        nix::unistd::geteuid().is_root(),
        "kontiki chaos changes processes and networks of hosts, which needs root: run it with `sudo`"
    );
    Ok(cluster)
}
