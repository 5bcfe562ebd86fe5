//! `kontiki install server --restore`: fetches and checks a backup before anything is changed, and adopts its settings.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::text::printable;
use kontiki_admin::restore::{Backup, FILES_DIR, prepare_dir};
use kontiki_agent::AgentArgs;
use kontiki_backup::key::RecoveryKey;
use kontiki_config::Config;
use kontiki_host::machine;
use kontiki_master::ServerArgs;

use super::{CONFIG_DIR, Plan, args::InstallArgs, shared_flags};

/// A file in a master's directory, until the installation that restores it has succeeded. It holds [`Plan::restore_stamp`].
pub(super) const UNFINISHED: &str = "installing";

/// Where the files go that a backup's settings name.
pub(super) fn files_dir() -> PathBuf {
    Path::new(CONFIG_DIR).join(FILES_DIR)
}

/// The files of the backup's settings, which are removed again unless the installation is kept.
pub(super) struct Files {
    is_new: bool,
}

impl Files {
    pub(super) fn keep(mut self) {
        self.is_new = false;
    }
}

impl Drop for Files {
    fn drop(&mut self) {
        if self.is_new && fs::remove_dir_all(files_dir()).is_ok() {
            // Only if it is empty.
            drop(fs::remove_dir(CONFIG_DIR));
        }
    }
}

fn is_node(agent: &AgentArgs) -> bool {
    agent.dir.join("node.json").exists()
}

/// Returns whether an interrupted run of the same command has created the master already.
fn check_master(server: &ServerArgs, stamp: &str) -> Result<bool> {
    ensure!(
        !server.init && server.join.is_none(),
        "--restore creates the cluster: remove init and join from the settings"
    );
    let unfinished = fs::read_to_string(server.dir.join(UNFINISHED)).ok();
    let is_master = server.dir.join("master.json").exists();
    ensure!(
        !is_master || unfinished.as_deref() == Some(stamp),
        "this machine is a master already. To start it, leave --restore out. To replace its cluster with the backup, follow \
         docs/how-to/back-up-and-restore.md#roll-a-cluster-back"
    );
    if unfinished.is_some() && !is_master {
        prepare_dir(&server.dir)?;
    }
    Ok(is_master)
}

/// Refuses a copy at the address of one of the original's masters, since the others would take it for their successor.
pub(super) fn check_address(plan: &Plan) -> Result<()> {
    let Some(backup) = plan.backup.as_ref().filter(|backup| !backup.saved.takes_over()) else { return Ok(()) };
    let address = plan.server.as_ref().and_then(|server| server.master.advertise_address);
    let Some(name) = address.and_then(|address| backup.saved.replicated_master_at(address)) else { return Ok(()) };
    bail!(
        "this machine has the address of the saved master {}, so the other masters would stop when they reach a copy here. If \
         they are gone for good, add --take-over; otherwise use another address",
        printable(name)
    )
}

/// The plan, with the backup that it is to restore. A flag or the present configuration file wins over the backup's settings.
pub(super) async fn plan(mut args: InstallArgs, say: &mut dyn FnMut(&str)) -> Result<(Plan, Files)> {
    let mut files = Files { is_new: false };
    let Some(source) = args.restore.take() else { return Ok((Plan::new(args)?, files)) };
    let given = Plan::new(args.clone())?;
    let server = given.server.as_ref().context("only a master can be restored")?;
    let stamp = kontiki_pki::join::token::hash(format!("{} {}", source.url, source.take_over).as_bytes());
    let is_master = check_master(server, &stamp)?;
    let fetch = async {
        Backup::fetch(&source.url, &server.backup.bucket.access(), RecoveryKey::read(&source.recovery_key)?).await
    };
    let mut backup = fetch.await.map_err(|error| anyhow::anyhow!("{error:#}\nNothing was installed or changed."))?;
    backup.saved.set_takes_over(source.take_over);
    if let Some(trusted) =
        given.agent.as_ref().and_then(|it| fs::read_to_string(it.dir.join("pki/cluster-ca.crt")).ok())
    {
        ensure!(
            trusted.contains(backup.saved.authority()),
            "this machine is a node of another cluster than the backup's: `kontiki uninstall --purge` deletes its data"
        );
    }
    let (name, is_node) = (machine::name(server.master.name.as_deref())?, given.agent.as_ref().is_some_and(is_node));
    ensure!(
        source.take_over || is_master || !is_node,
        "this machine is a node of the saved cluster, whose pods and volumes a copy must not get. If that cluster's masters are \
         gone for good, add --take-over; otherwise use another machine"
    );
    ensure!(
        is_node || given.agent.is_none() || !backup.saved.has_worker(&name),
        "{name} is a worker in the backup, and this machine would take over its Node and its pods: give another --name"
    );
    say(&match is_master {
        true => "Finishing an interrupted restore. The master keeps the state that it has now.".to_owned(),
        false => format!("Restoring {}", backup.origin()),
    });
    backup.volumes(&server.backup.bucket.access()).await.inspect(|text| say(text));
    files.is_new = !files_dir().exists();
    let is_wanted = |key: &str| {
        if !shared_flags::is_saved(key) {
            say(&format!("warning: this version does not restore the setting {}", printable(key)));
        }
        shared_flags::is_saved(key)
            && !given.config.0.contains_key(key)
            && !(is_node && key == kontiki_config::DISABLE_AGENT)
    };
    let mut settings =
        if source.ignores_settings { Config::default() } else { backup.settings(&files_dir(), is_wanted)? };
    if let Some(address) = settings.get("api-vip").and_then(|address| address.parse().ok())
        && let Err(error) = kontiki_master::check_api_vip(address, server.master.advertise_address)
    {
        say(&format!("warning: leaving out the saved {error:#}"));
        settings.0.remove("api-vip");
    }
    if !settings.0.is_empty() {
        say(&format!("Settings from the backup: {}", settings.0.keys().cloned().collect::<Vec<_>>().join(", ")));
    }
    backup.left_out().inspect(|text| say(text));
    args.given.0.extend(settings.0);
    // The bucket's flags may have been given only to read the backup.
    if ["backup-credentials", "backup-ca-file"].iter().any(|key| args.given.0.contains_key(*key))
        && !given.config.0.contains_key("backup-to")
    {
        args.given.0.entry("backup-to".to_owned()).or_insert_with(|| vec!["off".to_owned()]);
    }
    let mut plan = Plan::new(args)?;
    plan.backup = Some(backup);
    plan.restore_stamp = stamp;
    Ok((plan, files))
}
