//! Finds the master whose keys a command uses.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use kontiki_access::admin::Admin;
use kontiki_config::Config;
use kontiki_host::flags::CONFIG_VARIABLE;

const SERVER_DIR: &str = "/var/lib/kontiki/server";

/// The directory of this machine's master: by the environment, by the configuration file, or the default.
pub(crate) fn server_dir() -> PathBuf {
    let configured = || {
        let file = std::env::var_os(CONFIG_VARIABLE).map_or_else(|| kontiki_config::PATH.into(), PathBuf::from);
        // Only root can read it.
        let (_, config) = Config::read(&file).ok()??;
        config.get("server-dir").map(PathBuf::from)
    };
    std::env::var_os("KONTIKI_SERVER_DIR").map(PathBuf::from).or_else(configured).unwrap_or_else(|| SERVER_DIR.into())
}

/// Whose keys a command uses.
#[derive(Args, Clone, Debug)]
pub(crate) struct AdminArgs {
    /// A master's directory, or that of a cluster of `kontiki up` [default: /var/lib/kontiki/server, or else .kontiki]
    #[arg(long, global = true, env = "KONTIKI_SERVER_DIR")]
    pub(crate) dir: Option<PathBuf>,
}

impl AdminArgs {
    /// Connects through the named directory, or else through this machine's master or the local cluster.
    pub(crate) async fn connect(&self) -> Result<Admin> {
        if let Some(dir) = &self.dir {
            return Admin::connect(&[dir]).await;
        }
        let local = std::env::var_os("KONTIKI_DIR").map_or_else(|| ".kontiki".into(), PathBuf::from);
        Admin::connect(&[&server_dir(), &local]).await
    }
}
