//! Power cuts of a host.

use anyhow::{Result, ensure};
use kontiki_access::cluster::{Cluster, Host};
use kontiki_local_cluster::{
    down::processes_on,
    power::{self, RunDir},
};

use super::{Action, BY_VICTIM, Fault, Target, no_quorum::Second, record::Undo};

impl Fault {
    /// Whether the agent's directory `run` is lost unless `--keep-run-dir` is given.
    pub(crate) fn loses_run_dir(&self) -> bool {
        let is_power_off = self.action == Action::PowerOff && (BY_VICTIM.contains(self) || self.target == Target::Zone);
        is_power_off || self.second().is_some_and(Second::cuts_power)
    }
}

/// How a power cut is undone: the host gets its network, and then its server and agent start.
pub(crate) fn boot(cluster: &Cluster, name: &str) -> Vec<Undo> {
    let hosts = cluster.hosts.iter().filter(|host| host.name == name);
    let starts = hosts.flat_map(Host::roles).map(|role| Undo::Start(name.to_owned(), role.to_owned()));
    std::iter::once(Undo::PowerOn(name.to_owned())).chain(starts).collect()
}

/// Cuts the power. [`boot`] must have been recorded.
pub(crate) async fn cut(cluster: &Cluster, host: &str, run_dir: RunDir) -> Result<()> {
    let (cluster, host) = (cluster.clone(), host.to_owned());
    tokio::task::spawn_blocking(move || power::off(&cluster, &host, run_dir)).await?
}

/// Fails if anything runs on the host.
pub(crate) fn is_off(cluster: &Cluster, host: &str) -> Result<()> {
    let found = processes_on(cluster, host);
    ensure!(found == 0, "{found} processes survived");
    Ok(())
}

/// What `--keep-run-dir` says.
pub(crate) fn run_dir(keep: bool) -> RunDir {
    if keep { RunDir::Kept } else { RunDir::Lost }
}
