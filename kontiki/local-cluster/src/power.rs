//! A power cut of one host, and the return of its power.
//!
//! The kernel is shared, so two things differ from a real machine: unflushed writes survive outside the images of local volumes,
//! and the boot ID stays.

use std::{fs, io::ErrorKind};

use anyhow::{Context as _, Result};
use kontiki_access::cluster::{Cluster, Host};

use crate::{down, network};

/// What a power cut does to the agent's directory `run`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunDir {
    /// It is on the disk, and its stale records stay.
    Kept,
    /// It is gone, as a tmpfs is.
    Lost,
}

/// Kills every process of a host, and removes what only its kernel knew: mounts, cgroups and all network state.
pub fn off(cluster: &Cluster, host: &str, run_dir: RunDir) -> Result<()> {
    let host = known(cluster, host)?;
    // Otherwise its kernel would close the connections of the dead, and go on forwarding.
    network::unplug(cluster, host)?;
    down::end_host(cluster, &host.name)?;
    let run = cluster.host_dir(&host.name).join("agent/run");
    if run_dir == RunDir::Lost
        && let Err(error) = fs::remove_dir_all(&run)
        && error.kind() != ErrorKind::NotFound
    {
        return Err(error).with_context(|| format!("cannot remove {}", run.display()));
    }
    network::renew(cluster, host)
}

/// Connects the host again. The caller starts its server and agent.
pub fn on(cluster: &Cluster, host: &str) -> Result<()> {
    network::plug_in(cluster, known(cluster, host)?)
}

fn known<'a>(cluster: &'a Cluster, name: &str) -> Result<&'a Host> {
    cluster.hosts.iter().find(|host| host.name == name).with_context(|| format!("there is no host {name}"))
}
