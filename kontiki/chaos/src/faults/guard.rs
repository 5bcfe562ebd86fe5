//! A guard process that heals the cluster when the run ends for any reason, including SIGKILL.
//!
//! It waits on a pipe that only the run holds open, and has its own process group, so Ctrl-C does not reach it. If the
//! run healed everything, the record is empty and the guard does nothing.

use std::{
    io::Read as _,
    os::unix::process::CommandExt as _,
    path::Path,
    process::{Child, ChildStdin, Command, Stdio},
};

use anyhow::{Context as _, Result};
use kontiki_access::cluster::Cluster;

use super::record;

/// The guard of this process. Dropping it lets the guard look, and waits for it.
pub(crate) struct Guard {
    pipe: Option<ChildStdin>,
    child: Child,
}

impl Guard {
    /// Starts one; from now on nothing that is recorded stays injected. With an `owner`, it heals only the record of that process.
    pub(crate) fn start(cluster: &Cluster, owner: Option<u32>) -> Result<Self> {
        let program = std::env::current_exe().context("cannot find this program's executable")?;
        let mut child = Command::new(program)
            .args(["chaos", "guard", "--dir"])
            .arg(&cluster.dir)
            .args(owner.map(|pid| pid.to_string()))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .context("cannot start the guard")?;
        Ok(Self { pipe: child.stdin.take(), child })
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        drop(self.pipe.take());
        if let Err(error) = self.child.wait() {
            tracing::warn!(%error, "the guard cannot be waited for");
        }
    }
}

/// The guard's own work.
pub(crate) fn run(dir: &Path, owner: Option<u32>) -> Result<()> {
    let mut nothing = Vec::new();
    std::io::stdin().read_to_end(&mut nothing).context("the pipe broke")?;
    let Some(cluster) = Cluster::open(dir)? else { return Ok(()) };
    if let Some(pid) = owner {
        record::use_own(pid);
        return record::heal(&cluster).map(drop);
    }
    match record::hold_with_timeout(&cluster)? {
        Some(_held) => record::heal(&cluster).map(drop),
        // Whoever holds it has found the record, too.
        None => Ok(()),
    }
}
