//! A power cut of one host, and the return of its power.
//!
//! The kernel is shared, so two things differ from a real machine: unflushed writes survive outside the images of local volumes,
//! and the boot ID stays.

use std::fs;

use anyhow::Result;
use kontiki_access::cluster::Cluster;
use kontiki_host::files::PathContext as _;
use linux::files::ignore_missing;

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
    let host = cluster.host(host)?;
    // Otherwise its kernel would close the connections of the dead, and go on forwarding.
    network::unplug(cluster, host)?;
    down::end_host(cluster, &host.name)?;
    let run = cluster.host_dir(&host.name).join("agent/run");
    if run_dir == RunDir::Lost {
        ignore_missing(fs::remove_dir_all(&run)).cannot("remove", &run)?;
    }
    network::renew(cluster, host)
}

/// Connects the host again. The caller starts its server and agent.
pub fn on(cluster: &Cluster, host: &str) -> Result<()> {
    network::plug_in(cluster, cluster.host(host)?)
}
