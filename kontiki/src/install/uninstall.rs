//! `kontiki uninstall`: stops the services and removes pods, mounts, links and rules. Data and configuration stay unless purged.
//!
//! Local volumes, a cluster's last keys and a vote that a quorum needs cannot be made again, so a purge deletes them only after a flag
//! or a confirmation.

use std::{
    ffi::OsString,
    fs,
    io::{self, IsTerminal as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::text::printable;
use kontiki_access::leaving;
use kontiki_admin::leave::Membership;
use kontiki_agent::AgentArgs;
use kontiki_config::{Config, Service};
use kontiki_host::{
    files::{self, PathContext as _},
    shutdown,
};
use kontiki_local_cluster::down;
use kontiki_master::ServerArgs;
use kontiki_pki::{identity::Node, join::token};
use node_agent::LocalVolumes;

use super::{
    CONFIG_DIR, MODULES, Manager, STAMP,
    checks::{self, DATA_DIR},
    output,
    plan::lasting_only,
    services::{LOG_DIR, RUN_DIR},
};
use crate::install::args::UninstallArgs;

/// Where a purge keeps the keys that nobody has agreed to delete.
const KEPT_KEYS_DIR: &str = "/var/lib/kontiki-keys";
const MASTER_KEY: &str = "master.key";

/// Removes whatever is installed; with nothing installed, it succeeds too.
pub(crate) async fn run(args: UninstallArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let _lock = super::lock()?;
    let manager = Manager::of_this_machine()?;
    let config = installed_config()?;
    let server: ServerArgs = config.args_of(Service::Server)?;
    let agent: AgentArgs = config.args_of(Service::Agent)?;
    let (is_master, node) = (server.dir.join("master.json").exists(), Node::load(&agent.dir)?);
    let has_keys = args.purge && server.dir.join(MASTER_KEY).try_exists()?;
    let asks_for_keys = has_keys && !args.delete_keys;
    let asks_for_volumes = args.purge && !args.delete_volumes;
    let listed = if asks_for_volumes { local_volumes(&agent)?.contents } else { Vec::new() };
    let is_confirmed = (asks_for_keys || !listed.is_empty()) && confirm(asks_for_keys, &listed, say)?;
    let may_delete_volumes = args.delete_volumes || (is_confirmed && !listed.is_empty());

    let has_left_earlier = args.purge && leaving::is_done(&server.dir);
    let left = if args.purge && is_master { leave_for_purge(&server.dir, args.force, say).await? } else { None };
    let keeps_keys = asks_for_keys && !is_confirmed && left.is_none();

    remove_node(&manager, &agent).await?;
    let is_node_gone = match &left {
        Some(membership) => delete_node(membership, &agent).await,
        None => false,
    };
    remove_master(&manager, &server.dir).await?;
    if keeps_keys {
        let kept = keep_keys(&server.dir).context("cannot keep the keys, so no data was deleted: see --delete-keys")?;
        say(&format!(
            "The keys that open this cluster's backups are kept in {}, for --recovery-key or --keys-from. Move them to a safe \
             place or delete them; --delete-keys keeps none.",
            kept.display()
        ));
    }
    if args.purge {
        let is_default = |dir: &Path| dir.parent() == Some(Path::new(DATA_DIR));
        if node.is_some() || is_default(&agent.dir) {
            purge_node(&agent, may_delete_volumes, say)?;
        }
        if is_master || has_left_earlier || is_default(&server.dir) {
            remove_data(&server.dir, &[])?;
        }
        remove_data(Path::new(LOG_DIR), &[])?;
        remove_data(&super::restore::files_dir(), &[])?;
        files::remove_durably(Path::new(super::proxies::PATH))?;
        files::remove_durably(Path::new(kontiki_host::config_file::PATH))?;
    }
    remove_empty_dirs();
    say(&conclusion(is_master || has_left_earlier, node.is_some(), args.purge));
    if let Some(node) = node.filter(|_| args.purge && !is_node_gone) {
        say(&format!(
            "Remove its Node from the cluster with `kubectl delete node {}`, unless another machine has taken that name.",
            node.name
        ));
    }
    Ok(())
}

/// `kontiki leave`. On an installed master it also removes the service, which would fail at every boot.
pub(crate) async fn leave_cluster(dir: &Path, say: &mut dyn FnMut(&str)) -> Result<()> {
    let is_installed = dir.join(STAMP).exists();
    let _lock = is_installed.then(super::lock).transpose()?;
    say(&kontiki_admin::leave::run(dir).await?);

    if is_installed {
        remove_master(&Manager::of_this_machine()?, dir).await?;
        say(next_roles(&installed_config()?)?);
    }
    Ok(())
}

fn installed_config() -> Result<Config> {
    let file = Config::read(Path::new(kontiki_host::config_file::PATH))?;
    Ok(lasting_only(file.map_or_default(|(_, config)| config)))
}

/// The commands for a machine whose master has left. Only a node needs no token, and the file remembers a tie-breaker.
fn next_roles(config: &Config) -> Result<&'static str> {
    let server: ServerArgs = config.args_of(Service::Server)?;
    let agent: AgentArgs = config.args_of(Service::Agent)?;

    Ok(if server.tie_breaker {
        "With --join and a new --token, `kontiki install agent` makes this machine a worker, `kontiki install server \
         --tie-breaker=false` a full master, and `kontiki install server --tie-breaker` a tie-breaker again."
    } else if agent.dir.join(STAMP).exists() {
        "`kontiki install agent` makes this machine a worker. With --join and --token, `kontiki install server` makes it a master again."
    } else {
        "With --join and a new --token, `kontiki install agent` makes this machine a worker, and `kontiki install server` a \
         master again."
    })
}

fn conclusion(is_master: bool, is_node: bool, is_purged: bool) -> String {
    let service = if is_master { Service::Server } else { Service::Agent };
    match (is_master || is_node, is_purged) {
        (false, _) => "This machine is neither a master nor a node: nothing is installed.".to_owned(),
        (true, true) => "Kontiki is uninstalled, and its data and configuration are deleted.".to_owned(),
        (true, false) => format!(
            "Kontiki is uninstalled. This machine keeps its data and its place in the cluster: `kontiki install {}` brings it \
             back, and `kontiki uninstall --purge` deletes the data.",
            service.name()
        ),
    }
}

/// Asks whether the keys and these volumes may go, and fails unless they may. False if there is no terminal to ask at.
fn confirm(has_keys: bool, volumes: &[String], say: &mut dyn FnMut(&str)) -> Result<bool> {
    if !(io::stdin().is_terminal() && io::stdout().is_terminal()) {
        return Ok(false);
    }

    let mut fixes = String::new();
    if !volumes.is_empty() {
        say(&format!("This deletes the local volumes of this machine, retained ones too:{}", indented(volumes)));
        fixes.push_str(". To keep a volume, run `kontiki volume move CLAIM`");
    }
    if has_keys {
        say(
            "This deletes this master's data, local backups and keys. Once no master has the keys, only the recovery key opens \
             the backups of the cluster and its volumes.",
        );
        fixes.push_str(". To keep the recovery key, run `kontiki backup key > recovery.key`");
    }
    ensure!(kontiki_host::text::confirm(say)?, "nothing was changed{fixes}");
    Ok(true)
}

fn indented(lines: &[String]) -> String {
    lines.iter().flat_map(|line| ["\n  ".to_owned(), printable(line)]).collect()
}

pub(super) fn local_volumes(agent: &AgentArgs) -> Result<LocalVolumes> {
    LocalVolumes::of(&agent.state_dir()).context("cannot list this machine's local volumes")
}

/// Deletes the directory of a stopped agent. The volumes that are kept stay where a later agent looks for them.
fn purge_node(agent: &AgentArgs, may_delete_volumes: bool, say: &mut dyn FnMut(&str)) -> Result<()> {
    if may_delete_volumes {
        return remove_data(&agent.dir, &[]);
    }
    let LocalVolumes { directory, contents } = local_volumes(agent)?;
    if contents.is_empty() {
        return remove_data(&agent.dir, &[]);
    }

    let state = agent.state_dir();
    let name_of = |path: &Path| Vec::from_iter(path.file_name().map(OsString::from));
    remove_data(&state, &name_of(&directory))?;
    remove_data(&agent.dir, &name_of(&state))?;
    say(&format!(
        "These local volumes are kept in {}:{}\nA node that is installed here finds them again. Otherwise delete that directory; \
         --delete-volumes keeps none.",
        directory.display(),
        indented(&contents)
    ));
    Ok(())
}

/// Copies what backups and snapshots need. The directory is named after the key, so it replaces no other cluster's.
fn keep_keys(dir: &Path) -> Result<PathBuf> {
    let kept = Path::new(KEPT_KEYS_DIR).join(format!("key-{:.16}", token::hash(&fs::read(dir.join(MASTER_KEY))?)));
    files::private_folder(&kept)?;
    files::private_folder(&kept.join("pki"))?;
    let pki = super::names_in(&dir.join("pki")).into_iter().map(|name| Path::new("pki").join(name));
    // An interrupted purge has copied and deleted some already.
    for name in pki.chain(["master.json", MASTER_KEY].map(PathBuf::from)).filter(|name| dir.join(name).is_file()) {
        files::write_durably(&kept.join(&name), &fs::read(dir.join(&name))?, 0o600)?;
    }
    kept.ancestors().take(3).try_for_each(|new| fs::File::open(new)?.sync_all())?;
    Ok(kept)
}

/// Removes the agent's service, and everything that the agent created outside its directory.
pub(super) async fn remove_node(manager: &Manager, args: &AgentArgs) -> Result<()> {
    manager.remove(Service::Agent).await?;
    if let Some(node) = Node::load(&args.dir)? {
        checks::refuse_foreign_agent(&node)?;
        kontiki_agent::clean_up(args, &node).await?;
        if let Err(error) = super::apparmor::unload(Path::new("/")) {
            tracing::warn!("{error:#}");
        }
        ["/var/log/pods", "/var/log/containers"].iter().for_each(|dir| remove_if_empty(Path::new(dir)));
    }
    files::remove_durably(Path::new(MODULES))?;
    files::remove_durably(&args.dir.join(STAMP))
}

pub(super) async fn remove_master(manager: &Manager, dir: &Path) -> Result<()> {
    manager.remove(Service::Server).await?;
    if dir.join("master.json").exists() {
        checks::refuse_foreign_master(dir).await?;
    }
    output::remove_kubeconfig()?;
    files::remove_durably(&dir.join(STAMP))
}

/// Takes a master out of its cluster, and returns the membership that it had. Fails if the other masters may still need it.
async fn leave_for_purge(dir: &Path, is_forced: bool, say: &mut dyn FnMut(&str)) -> Result<Option<Membership>> {
    let stop = shutdown::on_signal();
    let left = stop.run_until_cancelled(Membership::read(dir)).await.context("interrupted: nothing was deleted")?;
    let left = match left {
        Ok(Some(membership)) => membership.end(&stop).await.map(|()| Some(membership)),
        unchanged => unchanged,
    };

    match &left {
        Ok(Some(_)) => say("This master has left its cluster."),
        Ok(None) => say("This was the only master of its cluster."),
        Err(error) if is_forced && !stop.is_cancelled() => say(&format!(
            "warning: this master could not leave its cluster ({error:#}). If the others have a quorum, remove it with \
             `kontiki master remove`, or install a new master at this address. If they have none, see `kontiki recover --help`."
        )),
        Err(error) => bail!(
            "{error:#}\nNothing was deleted, since the other masters may need this one. If the cluster is gone or may stop for \
             good, add --force."
        ),
    }
    Ok(left.unwrap_or_default())
}

/// Takes a master, running or not, and the Node of its stopped agent out of the cluster.
pub(super) async fn leave(dir: &Path, agent: Option<&AgentArgs>) -> Result<()> {
    let Some(membership) = Membership::read(dir).await? else { return Ok(()) };
    membership.end(&shutdown::on_signal()).await?;

    if let Some(agent) = agent {
        delete_node(&membership, agent).await;
    }
    Ok(())
}

/// Deletes the Node of a stopped agent whose master has left, and returns whether it has.
async fn delete_node(membership: &Membership, agent: &AgentArgs) -> bool {
    let Ok(Some(node)) = Node::load(&agent.dir) else { return false };
    // The name of a revoked node may be another machine's now.
    if kontiki_agent::is_revoked(&agent.dir, &node).await {
        return false;
    }

    let deleted = membership.delete_node(&node.name).await;
    deleted.inspect_err(|error| tracing::warn!("cannot delete the Node: {error:#}")).unwrap_or(false)
}

/// Deletes a directory's contents except for the entries named in `kept`, and the directory too if that is possible.
pub(super) fn remove_data(dir: &Path, kept: &[OsString]) -> Result<()> {
    let Ok(real) = fs::canonicalize(dir) else { return Ok(()) };
    let mounts = down::mounts_below(&real);
    let is_kept = |mount: &Path| kept.iter().any(|name| mount.starts_with(real.join(name)));
    if let Some((mount, _)) = mounts.iter().find(|(mount, _)| *mount != real && !is_kept(mount)) {
        bail!("{} is a mount point, whose files may not be Kontiki's: unmount it, and repeat this", mount.display());
    }
    ensure!(real.parent().is_some(), "refusing to delete /");
    let mut entries: Vec<_> = fs::read_dir(&real)?.collect::<Result<_, _>>()?;
    entries.retain(|entry| !kept.contains(&entry.file_name()));
    // The identity goes last: it shows a repeated command that the directory is ours.
    entries.sort_by_key(|entry| ["master.json", "node.json"].iter().any(|name| entry.file_name() == *name));
    for entry in entries {
        let path = entry.path();
        let removed = if entry.file_type()?.is_dir() { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        removed.cannot("remove", &path)?;
    }
    remove_if_empty(dir);
    Ok(())
}

pub(super) fn remove_empty_dirs() {
    for dir in [CONFIG_DIR, DATA_DIR, RUN_DIR] {
        remove_if_empty(Path::new(dir));
    }
}

fn remove_if_empty(dir: &Path) {
    if let Err(error) = fs::remove_dir(dir) {
        tracing::debug!(%error, dir = %dir.display(), "the directory stays");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_after_leaving_fits_the_machine() {
        let agent_dir = tempfile::tempdir().unwrap();
        let advice = |is_tie_breaker: bool| {
            let mut config = Config::default();
            config.0.insert("agent-dir".to_owned(), vec![agent_dir.path().display().to_string()]);
            config.0.insert("tie-breaker".to_owned(), vec![is_tie_breaker.to_string()]);
            next_roles(&config).unwrap()
        };

        assert!(advice(true).contains("`kontiki install server --tie-breaker=false`"));
        assert!(advice(true).starts_with("With --join") && advice(false).starts_with("With --join"));

        fs::write(agent_dir.path().join(STAMP), "").unwrap();
        assert!(advice(false).starts_with("`kontiki install agent`"), "a node needs no token");
    }
}
