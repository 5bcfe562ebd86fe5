//! Finds the master whose keys a command uses.

use std::{io, path::PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use kontiki_access::{
    admin::{Admin, MasterDir},
    cluster::Cluster,
    connection::{Connection, server_dir},
};
use kontiki_backup::key::RecoveryKey;
use kontiki_config::Config;

/// A value of this machine's configuration file, which only root can read.
fn setting(key: &str) -> Option<String> {
    let file = kontiki_host::config_file::path();
    let (_, config) = Config::read(&file).ok()??;
    config.get(key).map(str::to_owned)
}

/// Whose keys a command uses.
#[derive(Args, Clone, Debug)]
pub(crate) struct AdminArgs {
    /// A master's directory, or that of a cluster of `kontiki up` [default: /var/lib/kontiki/server, or else .kontiki]
    #[arg(long, global = true, env = "KONTIKI_SERVER_DIR", value_parser = kontiki_access::cluster::clusters::dir_parser())]
    pub(crate) dir: Option<PathBuf>,
}

impl AdminArgs {
    /// The directory of a local cluster or a master. A connection by kubeconfig has none.
    pub(crate) fn of(connection: &Connection) -> Self {
        let dir = match connection {
            Connection::Local(cluster, _) => Some(cluster.dir.clone()),
            Connection::Master(dir, ..) => Some(dir.clone()),
            Connection::Remote(_) => None,
        };
        Self { dir }
    }

    /// The key in the given file, or else that of this machine's master. `fix` is the advice if there is no master.
    pub(crate) fn recovery_key(&self, file: Option<PathBuf>, fix: &'static str) -> Result<RecoveryKey> {
        let own = || own_master(self).context(fix).map(|master| master.dir);
        RecoveryKey::read(&file.map_or_else(own, Ok)?)
    }

    /// The named directory, or else those of this machine's master and of the local cluster.
    pub(crate) fn dirs(&self) -> Vec<PathBuf> {
        let local =
            || std::env::var_os("KONTIKI_DIR").map_or_else(kontiki_access::cluster::clusters::current, PathBuf::from);
        self.dir.clone().map_or_else(|| vec![server_dir(), local()], |dir| vec![dir])
    }

    /// A flag of these masters: one that they inherit, a `--server-arg` of `kontiki up`, or else a value of this machine's configuration file.
    pub(crate) fn setting(&self, key: &str) -> Option<String> {
        #[derive(serde::Deserialize)]
        struct Settings {
            server_args: Vec<String>,
        }
        let own = own_master(self).ok();
        if let Some(value) = own.as_ref().and_then(|own| kontiki_upgrade::settings::keeper::inherited(&own.dir, key)) {
            return Some(value);
        }
        let local = own.and_then(|own| Cluster::around(&own.dir));
        let Some(cluster) = local else { return setting(key) };
        let saved: Settings = serde_json::from_slice(&std::fs::read(cluster.dir.join("settings.json")).ok()?).ok()?;
        saved.server_args.iter().find_map(|flag| flag.strip_prefix(&format!("--{key}="))).map(str::to_owned)
    }

    /// Connects through the first of them that holds a master.
    pub(crate) async fn connect(&self) -> Result<Admin> {
        Admin::connect(&self.dirs().iter().map(PathBuf::as_path).collect::<Vec<_>>()).await
    }
}

pub(crate) fn own_master(args: &AdminArgs) -> Result<MasterDir> {
    own_masters(args)?.into_iter().next().context("there is no master")
}

/// This machine's master, or all masters of the local cluster. There is at least one.
pub(crate) fn own_masters(args: &AdminArgs) -> Result<Vec<MasterDir>> {
    let dirs = args.dirs();
    for dir in &dirs {
        let local = || Ok(Cluster::open(dir)?.map_or_default(|cluster| MasterDir::all_of(&cluster)));
        let found = MasterDir::load(dir).and_then(|master| master.map_or_else(local, |master| Ok(vec![master])));
        let is_denied = |error: &anyhow::Error| {
            error
                .root_cause()
                .downcast_ref::<io::Error>()
                .is_some_and(|it| it.kind() == io::ErrorKind::PermissionDenied)
        };
        let masters =
            found.map_err(|error| if is_denied(&error) { error.context("run this as root") } else { error })?;
        if !masters.is_empty() {
            return Ok(masters);
        }
    }
    let dirs: Vec<_> = dirs.iter().map(|dir| dir.display().to_string()).collect();
    bail!("{} holds no master: run this on one, with its --dir", dirs.join(" or "))
}
