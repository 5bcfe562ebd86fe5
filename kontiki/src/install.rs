//! `kontiki install`: checks this machine, joins it to a cluster, and runs its master and its agent as services.
//!
//! The join happens in this process, before anything is installed: a wrong token or address leaves nothing behind, and no token is
//! stored. A service that then fails to start is removed again, or gets its former configuration back.

use std::{ffi::OsString, fs, os::unix::fs::MetadataExt as _, path::Path};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use kontiki_access::leaving;
use kontiki_admin::volume::lost_site;
use kontiki_agent::AgentArgs;
use kontiki_config::{Config, Service};
use kontiki_host::{
    files::{self, PathContext as _},
    shutdown,
};
use kontiki_master::ServerArgs;
use kontiki_pki::{
    identity::{Master, Node},
    join,
};
use nix::fcntl::{Flock, FlockArg};
use tokio::signal::unix::{SignalKind, signal};

use self::args::InstallArgs;

mod apparmor;
pub(crate) mod args;
mod backups;
mod checks;
mod join_history;
mod output;
mod plan;
mod proxies;
mod readiness;
mod restore;
mod services;
pub(crate) mod shared_flags;
pub(crate) mod tie_breaker;
mod unattended;
pub(crate) mod uninstall;

use plan::Plan;
use proxies::Proxies;
use readiness::{Exited, Lack};
use services::Manager;
use unattended::Unattended;

const LOCK: &str = "/run/lock/kontiki-install.lock";
const CONFIG_DIR: &str = "/etc/kontiki";
const MODULES: &str = "/etc/modules-load.d/kontiki.conf";
/// A file in a service's directory: the hash of everything that the service was last started with.
const STAMP: &str = "installed";

/// Installs what is missing, restarts what has changed, and waits until it is ready.
pub(crate) async fn run(mut args: InstallArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let _lock = lock()?;
    let manager = Manager::of_this_machine()?;
    let unattended = Unattended::prepare(&mut args, say).await?;
    let replace_nodes = args.restore.as_ref().and_then(|restore| restore.replace_nodes);
    let (mut plan, restored_files) = restore::plan(args, say).await?;
    let previous_proxies = Proxies::stored();
    let proxies = previous_proxies.clone().with(|name| std::env::var(name).ok())?;
    checks::run(&mut plan, &manager, say).await?;
    restore::check_address(&plan)?;
    backups::check_key(&plan).await?;
    backups::check(&plan, say).await?;
    let modules = if plan.agent.is_some() { kontiki_preflight::load_modules()? } else { Vec::new() };
    let (stop, mut hangup) = (shutdown::on_signal(), signal(SignalKind::hangup())?);
    let mut installation = Installation {
        is_new_master: plan.server.as_ref().is_some_and(|args| !args.dir.join("master.json").exists()),
        is_new_node: plan.agent.as_ref().is_some_and(|args| !args.dir.join("node.json").exists()),
        previous_files: Service::ALL.map(|service| plan.dir(service).map_or_default(names_in)),
        modules,
        proxies,
        previous_proxies,
        plan: &plan,
        manager: &manager,
        started: Vec::new(),
        stopped: None,
        upload_hold: None,
    };
    let installed = tokio::select! {
        installed = installation.run(replace_nodes.is_some(), say) => installed,
        () = stop.cancelled() => Err(anyhow!("interrupted")),
        _ = hangup.recv() => Err(anyhow!("the terminal was closed")),
    };
    if let Err(error) = installed {
        let outcome = installation.undo(error.is::<Exited>()).await;
        let outcome = outcome.unwrap_or_else(|why| format!("Undoing it failed ({why:#}): run `kontiki uninstall`."));
        bail!("{error:#}\n{outcome}");
    }
    restored_files.keep();
    drop(installation.upload_hold);
    if plan.final_text() != plan.text {
        write(kontiki_host::config_file::PATH, &plan.final_text(), 0o600)?;
    }
    backups::export_key(&plan).await?;
    if let Some((unattended, server)) = unattended.as_ref().zip(plan.server.as_ref()) {
        unattended.admit_others(server, say).await?;
    }
    output::finish(&plan, &manager, say).await?;
    let Some(server) = &plan.server else { return Ok(()) };
    if let Some(count) = replace_nodes {
        tokio::select! {
            restored = lost_site::restore_volumes(&server.dir, count, say) => restored?,
            _ = hangup.recv() => bail!("the terminal was closed: repeat this command"),
        }
    }
    files::remove_durably(&server.dir.join(restore::UNFINISHED))
}

/// Lets one `install` or `uninstall` run at a time.
fn lock() -> Result<Lock> {
    ensure!(nix::unistd::geteuid().is_root(), "this command changes the machine, which needs root: run it with `sudo`");
    fs::create_dir_all("/run/lock").context("cannot create /run/lock")?;
    let file = fs::File::create(LOCK).with_context(|| format!("cannot write {LOCK}"))?;
    let inode = file.metadata()?.ino();
    let locked = Flock::lock(file, FlockArg::LockExclusiveNonblock).ok();
    // The former holder may have removed the file since it was opened.
    let locked = locked.filter(|_| fs::metadata(LOCK).is_ok_and(|present| present.ino() == inode));
    Ok(Lock {
        _file: locked.context("another `kontiki install` or `kontiki uninstall` is running: wait until it ends")?,
    })
}

/// Removes its file before it lets go.
struct Lock {
    _file: Flock<fs::File>,
}

impl Drop for Lock {
    fn drop(&mut self) {
        drop(fs::remove_file(LOCK));
    }
}

/// The entries of a directory; none if it does not exist.
fn names_in(dir: &Path) -> Vec<OsString> {
    dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.file_name()).collect()
}

/// Writes a file, and creates its directory.
fn write(path: &str, text: &str, mode: u32) -> Result<()> {
    let path = Path::new(path);
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).cannot("create", dir)?;
    }
    files::write_durably(path, text.as_bytes(), mode)
}

/// One run of `install`, with what it needs to undo itself.
struct Installation<'a> {
    plan: &'a Plan,
    manager: &'a Manager,
    is_new_master: bool,
    is_new_node: bool,
    /// What the master's and the node's directories held before. Undoing never deletes it.
    previous_files: [Vec<OsString>; 2],
    /// The kernel modules to load at boot.
    modules: Vec<&'static str>,
    proxies: Proxies,
    previous_proxies: Proxies,
    /// The services that it started, each with its former stamp if it was installed before.
    started: Vec<(Service, Option<String>)>,
    /// The service that it has begun to stop, and that has to run again if the installation ends now.
    stopped: Option<Service>,
    /// A restore that is undone must leave no backup of its own at `--backup-to`.
    upload_hold: Option<fs::File>,
}

impl Installation<'_> {
    async fn run(&mut self, replaces_nodes: bool, say: &mut dyn FnMut(&str)) -> Result<()> {
        let plan = self.plan;
        if let Some(args) = &plan.server {
            self.master(args, say).await?;
        }
        if let Some(args) = &plan.agent {
            self.node(args, say).await?;
        }
        if let Some(args) = plan.disabled_agent.as_ref().filter(|args| args.dir.join(STAMP).exists()) {
            self.stop(Service::Agent).await?;
            uninstall::remove_node(self.manager, args).await?;
            self.stopped = None;
            say("Removed this master's agent and its pods; `kubectl delete node` removes its Node");
        }
        if replaces_nodes {
            lost_site::delete_nodes(plan.dir(Service::Server)?, say).await?;
        }
        Ok(())
    }

    async fn master(&mut self, args: &ServerArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
        if self.is_new_master {
            files::private_folder(&args.dir)?;
            let _lock = files::lock(&args.dir)?;
            match &self.plan.backup {
                Some(backup) => {
                    files::write_durably(
                        &args.dir.join(restore::UNFINISHED),
                        self.plan.restore_stamp.as_bytes(),
                        0o600,
                    )?;
                    backup.saved.plant(&args.dir, &args.master, None, say).await?;
                }
                None => drop(kontiki_master::own_master(args).await?),
            }
            // If this installation is undone, a backup of its cluster would make later restores ambiguous.
            self.upload_hold = Some(kontiki_master::hold_uploads(&args.dir)?);
            join_history::record(args)?;
        } else {
            self.rejoin_if_needed(args, say).await?;
        }
        let master = Master::load(&args.dir)?.context("the master's identity is gone")?;
        let verb = self.start(Service::Server, &args.dir, &[], say).await?;
        readiness::master(self.manager, args, &master, say).await?;
        let kind = if master.tie_breaker { "Tie-breaker" } else { "Master" };
        say(&format!("{kind} {} {verb} ready", master.name));
        Ok(())
    }

    /// Uses the token for a master that has lost its place in the cluster, or its data.
    async fn rejoin_if_needed(&mut self, args: &ServerArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
        let master = Master::load(&args.dir)?.context("the master's identity is gone")?;
        if !join_history::must_rejoin(args, &master, say).await? {
            return Ok(());
        }

        self.stop(Service::Server).await?;
        kontiki_master::rejoin_with_token(args).await?;
        join_history::record(args)?;
        say(&format!("Master {} has rejoined as a new member; its former data is set aside", master.name));
        Ok(())
    }

    async fn node(&mut self, args: &AgentArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
        let node = kontiki_agent::own_node(args).await?;
        let verb = self.start(Service::Agent, &args.dir, &["node.json", "pki/client.crt"], say).await?;
        if !self.modules.is_empty() {
            write(MODULES, &format!("{}\n", self.modules.join("\n")), 0o644)?;
        }
        // Only now, since an agent runs its pods even without valid certificates.
        if !self.is_new_node {
            kontiki_agent::check_certificates(args, &node).await?;
        }

        let name = &node.name;
        let lack = readiness::node(self.manager, args, &node, say).await?;
        say(&match lack {
            None => format!("Node {name} {verb} Ready"),
            Some(Lack::CniPlugin) => format!("Node {name} runs only hostNetwork pods until you install its CNI plugin"),
            Some(Lack::CloudController) => {
                format!(
                    "Node {name} {verb} Ready, but a taint keeps pods off it until your cloud controller initialises it"
                )
            }
        });
        Ok(())
    }

    /// Starts or restarts a service, unless it runs with these settings, this program and these files of its directory. Returns the
    /// verb for saying that it is ready.
    async fn start(
        &mut self,
        service: Service,
        dir: &Path,
        identity: &[&str],
        say: &mut dyn FnMut(&str),
    ) -> Result<&'static str> {
        if fs::read_to_string(kontiki_host::config_file::PATH).ok().as_ref() != Some(&self.plan.text) {
            write(kontiki_host::config_file::PATH, &self.plan.text, 0o600)?;
        }
        if Proxies::stored() != self.proxies {
            self.proxies.store()?;
            say(&format!("Stored this shell's proxy variables for the services in {}", proxies::PATH));
        }
        let mut inputs = Vec::from_iter(self.proxies.lines());
        inputs.push(self.manager.program_identity()?);
        let master = self.plan.server.as_ref().filter(|_| service == Service::Server);
        inputs.extend(master.and_then(|args| args.master.advertise_address).map(|address| address.to_string()));
        // The agent inherits it.
        inputs.extend(self.plan.server.as_ref().and_then(|args| args.external_address).map(|it| it.to_string()));
        // The agent reserves nothing for a master that has left.
        let master_dir = self.plan.agent.as_ref().and_then(|args| args.server_dir.as_deref());
        inputs.extend(master_dir.is_some_and(leaving::is_done).then(|| "left".to_owned()));
        inputs.extend(self.plan.files_of(service).into_iter().map(|file| fs::read_to_string(file).unwrap_or_default()));
        inputs.extend(identity.iter().map(|name| fs::read_to_string(dir.join(name)).unwrap_or_default()));
        let stamp_with = |config: &Config| {
            serde_json::to_vec(&[config.flags_of(service), inputs.clone()].concat()).map(|it| join::token::hash(&it))
        };
        let stamp = stamp_with(&self.plan.config)?;
        // The service is just as current once new addresses have left the file.
        let stamps = format!("{stamp}\n{}", stamp_with(&self.plan.final_config())?);

        let former = fs::read_to_string(dir.join(STAMP)).ok();
        let is_running = self.manager.state(service)?.is_running();
        if is_running && former.iter().flat_map(|stamps| stamps.lines()).any(|line| line == stamp) {
            self.manager.install(service)?;
            return Ok("is unchanged and");
        }
        say(&format!("{} kontiki-{}", if is_running { "Restarting" } else { "Starting" }, service.name()));
        // A packaged unit may have been enabled by hand.
        self.started.push((service, former.or(is_running.then(String::new))));
        // Until the restart is done, the running process matches no stamp.
        files::write_durably(&dir.join(STAMP), b"", 0o600)?;
        self.stopped = Some(service);
        self.resume(service).await?;
        self.stopped = None;
        files::write_durably(&dir.join(STAMP), stamps.as_bytes(), 0o600)?;
        Ok("is")
    }

    /// Stops a service in such a way that undoing the installation starts it again.
    async fn stop(&mut self, service: Service) -> Result<()> {
        self.stopped = self.manager.state(service)?.is_running().then_some(service);
        self.manager.stop(service).await
    }

    /// Starts a new process of a service, which may be stopped or removed in part.
    async fn resume(&self, service: Service) -> Result<()> {
        self.manager.install(service)?;
        self.manager.restart(service).await
    }

    /// Returns the machine to its former state, and says what that is.
    async fn undo(&self, has_exited: bool) -> Result<String> {
        let plan = self.plan;
        let has_started = |service: Service| self.started.iter().any(|(started, _)| *started == service);
        let started_new_node = self.is_new_node && has_started(Service::Agent);
        // A member of a cluster may only be waiting for the other masters.
        if !has_exited && !self.is_new_master && !started_new_node && !self.started.is_empty() {
            if let Some(service) = self.stopped {
                self.resume(service).await?;
            }
            return Ok("The services stay installed and keep trying.".to_owned());
        }
        match &plan.former_text {
            Some(text) => write(kontiki_host::config_file::PATH, text, 0o600)?,
            None => files::remove_durably(Path::new(kontiki_host::config_file::PATH))?,
        }
        self.previous_proxies.store()?;
        let mut outcome = "Nothing was installed or changed.".to_owned();
        if let Some(service) = self.stopped.filter(|service| !has_started(*service)) {
            self.resume(service).await?;
            outcome = format!("Nothing was installed. kontiki-{} was stopped, and is started again.", service.name());
        }

        let mut has_left = false;
        for (service, former) in self.started.iter().rev() {
            match (service, former, &plan.server, &plan.agent) {
                (_, Some(stamp), ..) => {
                    self.manager.restart(*service).await?;
                    files::write_durably(&plan.dir(*service)?.join(STAMP), stamp.as_bytes(), 0o600)?;
                    outcome = match readiness::stays_up(self.manager, *service).await? {
                        true => "The former configuration is back in force.".to_owned(),
                        false => format!(
                            "kontiki-{} is down: it does not start with its files as they were before this command either. \
                             Follow the advice in its log, or correct them and repeat this command.",
                            service.name()
                        ),
                    };
                }
                (Service::Agent, None, _, Some(args)) => uninstall::remove_node(self.manager, args).await?,
                (Service::Server, None, Some(args), _) => {
                    let node = plan.agent.as_ref().filter(|_| self.is_new_node);
                    has_left = self.is_new_master && uninstall::leave(&args.dir, node).await.is_ok();
                    uninstall::remove_master(self.manager, &args.dir).await?;
                    if has_left && args.join.is_some() {
                        outcome = "Nothing was installed. This master had joined, and has left again.".to_owned();
                    } else if !self.is_new_master {
                        outcome.push_str(" This master is still a member of its cluster, and is down.");
                    }
                }
                _ => {}
            }
        }
        outcome.push_str(&self.discard_identities(has_left)?);
        uninstall::remove_empty_dirs();
        Ok(outcome)
    }

    /// Deletes the new identities that no cluster knows. The others are kept for the next attempt, which the result says.
    fn discard_identities(&self, has_left: bool) -> Result<String> {
        let [of_master, of_node] = &self.previous_files;
        let mut kept = Vec::new();
        let mut is_forgotten = false;
        if let Some(args) = self.plan.server.as_ref().filter(|_| self.is_new_master) {
            is_forgotten = has_left || Master::load(&args.dir)?.is_none_or(|master| master.first);
            if is_forgotten {
                uninstall::remove_data(&args.dir, of_master)?;
            } else {
                kept.push(args.dir.display().to_string());
            }
        }
        if let Some(args) = self.plan.agent.as_ref().filter(|_| self.is_new_node) {
            match Node::load(&args.dir)? {
                Some(_) if is_forgotten => uninstall::remove_data(&args.dir, of_node)?,
                Some(_) => kept.push(args.dir.display().to_string()),
                None => {}
            }
        }
        if kept.is_empty() {
            return Ok(String::new());
        }
        Ok(format!(
            " This machine has joined, and keeps its identity in {} for the next attempt; `kontiki uninstall --purge` deletes it.",
            kept.join(" and ")
        ))
    }
}
