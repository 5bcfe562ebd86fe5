//! Benchmarks members that are already running, described by a directory.
//!
//! ```text
//! <dir>/ca.crt, client.crt, client.key   what a client shows and trusts
//! <dir>/urls, <dir>/pids                 one line for each member
//! ```

use std::{fs, path::Path};

use anyhow::{Context as _, Result, bail};
use kontiki_access::etcd::Access as EtcdAccess;
use nix::sys::signal::Signal;

use super::server::Members;

/// Members that outlive the bench.
pub struct Running {
    access: EtcdAccess,
    urls: Vec<String>,
    pids: Vec<i32>,
}

impl Running {
    /// Reads the directory.
    ///
    /// # Errors
    /// When a file is missing.
    pub fn load(folder: &Path) -> Result<Self> {
        let urls = fs::read_to_string(folder.join("urls")).context("urls")?.lines().map(str::to_owned).collect();
        let pids = fs::read_to_string(folder.join("pids")).context("pids")?;
        let pids = pids.lines().map(str::parse).collect::<Result<_, _>>()?;
        Ok(Self { access: EtcdAccess::load(folder)?, urls, pids })
    }
}

impl Members for Running {
    fn access(&self) -> &EtcdAccess {
        &self.access
    }

    fn urls(&self) -> &[String] {
        &self.urls
    }

    fn pid(&self, member: usize) -> Result<i32> {
        self.pids.get(member).copied().context("fewer pids than urls")
    }

    fn end(&mut self, _member: usize, _signal: Signal) -> Result<()> {
        bail!("the bench cannot stop members that it did not start: leave the faults out")
    }

    fn start(&mut self) -> Result<()> {
        bail!("the bench cannot start these members")
    }
}
