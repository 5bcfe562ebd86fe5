//! The masters, as `kontiki master list` shows them.

use std::{path::Path, process::Command};

use chaos_tests::{Cluster, command::run};
use serde::Deserialize;

use crate::program;

/// A command about the cluster or the master in this directory.
pub(super) fn kontiki(arguments: &[&str], dir: &Path) -> Command {
    let mut command = Command::new(program());
    command.args(arguments).arg("--dir").arg(dir);
    command
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Listing {
    pub(super) items: Vec<Master>,
    /// How many more voters may fail at once; `None` without a quorum.
    pub(super) may_fail: Option<usize>,
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct Master {
    pub(super) name: String,
    pub(super) id: String,
    pub(super) role: String,
    pub(super) zone: Option<String>,
    pub(super) problem: Option<String>,
}

impl Listing {
    /// An error has what the command printed.
    pub(super) fn read(cluster: &Cluster) -> Result<Self, String> {
        let said = run(&mut kontiki(&["master", "list", "-o", "json"], &cluster.dir()));
        if !said.success {
            return Err(said.all());
        }
        Ok(serde_json::from_str(&said.out).expect("the list of the masters"))
    }

    pub(super) fn voters(&self) -> Vec<&str> {
        let voters = self.items.iter().filter(|master| !master.role.starts_with("spare"));
        voters.map(|master| master.name.as_str()).collect()
    }
}
