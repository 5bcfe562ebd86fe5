//! `kontiki chaos`: injects seeded faults under checking clients, and gives a verdict.
//!
//! A run acts from outside on a cluster from `kontiki up`: it kills and pauses processes, drops packets and takes links
//! down. Meanwhile, writers and watchers use both APIs, and probes check the user's workload ([`clients`]). At the end,
//! the [`oracles`] check what the clients saw.
//!
//! **Faults are always healed.** The undo action is on disk before a fault is injected ([`record`]), a [`guard`]
//! process applies it however the run ends, and packet filters expire in the kernel.
//!
//! Reading order: [`faults`], [`run`], [`clients`], [`oracles`], [`report`].

use std::path::Path;

use anyhow::{Context as _, Result};

use self::{
    faults::{guard, record},
    run::manual,
};
use crate::{
    cli::{ChaosArgs, ChaosCommand},
    up::cluster::Cluster,
};

mod clients;
mod faults;
mod oracles;
mod report;
mod run;

pub use clients::writer::{Acknowledged, History, Place, Writer};
pub(crate) use faults::DEFAULT as DEFAULT_FAULTS;
pub use oracles::linearizability;

/// A mistake on the command line: nothing was done, and the exit code is 2.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Usage(String);

/// Runs a command; false when a run broke a promise.
pub(crate) async fn command(args: ChaosArgs, say: &mut dyn FnMut(&str)) -> Result<bool> {
    match args.command {
        ChaosCommand::Run(args) => return run::run(&args, say).await,
        ChaosCommand::List => manual::list(say),
        ChaosCommand::Kill(args) => manual::kill(&args, say).await?,
        ChaosCommand::Pause(args) => manual::pause(&args, say).await?,
        ChaosCommand::Cut(args) => manual::cut(&args, say).await?,
        ChaosCommand::Heal(args) => manual::heal(&args.dir, say).await?,
        ChaosCommand::Guard(args) => guard::run(&args.dir)?,
    }
    Ok(true)
}

/// Undoes what a killed run left, where there is any; processes are left to the caller. A run that is under way is not
/// disturbed.
pub(crate) fn heal_leftovers(cluster: &Cluster, say: &mut dyn FnMut(&str)) -> Result<()> {
    if record::load(cluster)?.is_empty() {
        return Ok(());
    }
    match record::hold(cluster)? {
        Some(_held) => {
            for undone in record::heal_all_but_starts(cluster)? {
                say(&format!("Healed what `kontiki chaos` left: {}", undone.describe()));
            }
        }
        None => say("A `kontiki chaos` run is in progress and will heal its own faults"),
    }
    Ok(())
}

/// The cluster of a directory, for somebody who may hurt it.
fn cluster(dir: &Path) -> Result<Cluster> {
    let missing = || format!("there is no cluster in {}: start one with `kontiki up`", dir.display());
    let cluster = Cluster::load(dir)?.with_context(missing)?;
    anyhow::ensure!(
        nix::unistd::geteuid().is_root(),
        "kontiki chaos changes processes and networks of hosts, which needs root: run it with `sudo`"
    );
    Ok(cluster)
}
