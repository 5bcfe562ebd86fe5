//! `kontiki up`: runs a local cluster, in which each host is a network namespace with real processes.
//!
//! Hosts join with tokens, exactly like real machines. Everything created outside the cluster directory carries that
//! directory's tag, and `cluster.json` is written first, so that [`down`] finds everything after any crash.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Child,
};

use anyhow::{Context as _, Result, bail};
use kontiki_access::{
    admin::MasterDir,
    cluster::{Cluster, Host, clusters},
    output::Output,
};
use kontiki_admin::{
    local_credentials,
    snapshot::{self, RestoreArgs},
    volume::lost_site,
};
use kontiki_host::{files, process::Process, runtime::block_on};
use kontiki_master::MasterArgs;
use kontiki_proxy::credential;
use nix::fcntl::{Flock, FlockArg};
use tokio::time::Instant;

use crate::{down, gateway, kill, memory, network};

mod args;
mod readiness;
mod registry;
mod rejoin;
mod scheduler_config;
mod settings;
pub mod start;
mod summary;
mod zones;

pub use args::UpArgs;
use readiness::Watcher;
pub use settings::Settings;

/// A file in the cluster's directory until `--restore` has succeeded. It holds [`restore_stamp`].
const RESTORING: &str = "restoring";

/// Undoes the faults that a killed `kontiki chaos` left in a cluster.
pub type Heal = fn(&Cluster, &mut dyn FnMut(&str)) -> Result<()>;

/// Starts a cluster, or says that it runs.
pub fn run(args: UpArgs, heal: Heal, say: &mut dyn FnMut(&str)) -> Result<()> {
    if args.run_gateway {
        return block_on(gateway::run(&args.folder.dir, &Settings::load(&args.folder.dir)?.gateway(), say));
    }

    let is_json = args.output == Output::Json;
    #[allow(clippy::print_stderr, reason = "the standard output is for the document")]
    let mut progress = |line: &str| if is_json { eprintln!("{line}") } else { say(line) };
    in_turn(&args.folder.dir, || block_on(start_cluster(&args, heal, &mut progress)))?;

    let cluster = Cluster::open(&args.folder.dir)?.context("the cluster was removed meanwhile")?;
    let settings = Settings::load(&cluster.dir)?;
    let announced =
        block_on(async { registry::announce(&Watcher::new(&cluster)?.kube, &settings, args.registry.is_some()).await });
    announced.unwrap_or_else(|why| progress(&format!("warning: {why:#}")));
    if is_json {
        say(&format!("{:#}", summary::json(&cluster)));
    }
    Ok(())
}

/// Works on a directory once no other `kontiki up` does. If it cannot be locked, the work itself reports why.
fn in_turn(dir: &Path, work: impl FnOnce() -> Result<()>) -> Result<()> {
    let is_new = fs::create_dir(dir).is_ok();
    let _lock = fs::File::open(dir).map(|dir| Flock::lock(dir, FlockArg::LockExclusive));

    let outcome = work();
    if is_new {
        // Only that of a refused start is empty.
        fs::remove_dir(dir).ok();
    }
    outcome
}

/// Gives the cluster its name. It works without one, so a failure is only reported.
fn list(cluster: &Cluster, say: &mut dyn FnMut(&str)) {
    if let Err(why) = down::lock_machine().and_then(|_lock| Ok(clusters::add(cluster)?)) {
        say(&format!("warning: `kontiki list` will not show this cluster: {why:#}"));
    }
}

/// The directory holds the administrator's keys, and usually lies in a project's work tree.
fn hide_from_git(cluster: &Cluster) -> Result<()> {
    let file = cluster.dir.join(".gitignore");
    if file.exists() { Ok(()) } else { files::write_durably(&file, b"*\n", 0o644) }
}

async fn start_cluster(args: &UpArgs, heal: Heal, say: &mut dyn FnMut(&str)) -> Result<()> {
    let start = Instant::now();
    apiserver::RuntimeConfig::parse(&args.runtime_config).context("--runtime-config")?;
    kontiki_preflight::check(args.single || args.machines.is_some() || args.hosts().1 > 0)?;
    let dir = absolute(&args.folder.dir)?;
    let known = Cluster::open(&dir)?;
    if args.dual_stack {
        network::check_dual_stack(known.as_ref())?;
    }
    zones::check(&args.zones, args.hosts(), known.as_ref())?;
    let former = Settings::load(&dir)?;
    let settings = former.with(args)?;
    if args.replace_nodes && !settings.server_args.iter().any(|flag| flag.starts_with("--backup-to")) {
        bail!("--replace-nodes reads the volumes from the masters' backups: add --server-arg=--backup-to=LOCATION");
    }
    if let Some(cluster) = &known {
        if args.restore.is_some() && fs::read_to_string(dir.join(RESTORING)).ok() != restore_stamp(args) {
            bail!(
                "there is a cluster in {}: restore into another directory with --dir, or run `kontiki down`",
                dir.display()
            );
        }
        check_hosts(args, cluster, &former, say)?;
        undo_interruptions(cluster, heal, say)?;
        list(cluster, say);
        hide_from_git(cluster)?;
        local_credentials::refresh(cluster)?;
        rejoin::forget(cluster)?;
        if settings.memory != former.memory {
            let lowered = settings.memory.filter(|limit| former.memory.is_none_or(|former| *limit < former));
            if let Some(limit) = lowered.filter(|_| settings.machines) {
                memory::check_reservations(cluster, limit, &settings.server_args)?;
            }
            memory::change(cluster, former.memory, settings.memory)?;
        }
        settings.save(&dir)?;
        stop_for_changes(cluster, &former, &settings, say)?;
        scheduler_config::change(cluster, args.scheduler_config.as_ref(), say)?;

        if args.restore.is_none() && cluster.runs_fully() && !rejoin::is_needed(cluster).await? {
            gateway::open(cluster, &settings.gateway(), say)?;
            say(&format!("The cluster in {} is running already; `kontiki status` shows it.", dir.display()));
            return Ok(());
        }
    }
    let fresh = known.is_none();
    let prepared = if fresh { prepared_files(&dir)? } else { Vec::new() };
    let cluster = match known {
        Some(mut cluster) => {
            say("Restarting stopped processes");
            if !args.runtime_config.is_empty() {
                cluster.runtime_config.clone_from(&args.runtime_config);
                cluster.save()?;
            }
            if !cluster.dir.join("hosts").exists() {
                // The first run may have been killed while it built the network.
                network::remove(&cluster)?;
            }
            network::create(&cluster)?;
            cluster
        }
        None => plan(args, dir, &settings, &prepared)?,
    };
    let held_back = if fresh { Vec::new() } else { rejoin::without_identity(&cluster) };
    let mut up = Up { cluster, settings, children: BTreeMap::new(), held_back, start };
    if let Err(error) = up.bring_up(fresh || was_never_created(&up.cluster), args, say).await {
        let error = up.explain(error);
        return Err(if fresh { abandon(&up.cluster, &prepared, error) } else { error });
    }
    finish_restore(args, &up.cluster, say).await
}

/// Finishes an interrupted stop, and heals what `kontiki chaos` left. Either would keep the cluster from coming up.
fn undo_interruptions(cluster: &Cluster, heal: Heal, say: &mut dyn FnMut(&str)) -> Result<()> {
    let stopping = cluster.dir.join(down::STOPPING);
    if stopping.exists() && !cluster.running().is_empty() {
        say("Finishing an interrupted stop");
        down::stop(cluster)?;
    }
    files::remove_durably(&stopping)?;

    // A fault of the network can only be healed in one, and a stop or a reboot has removed it.
    if cluster.running().is_empty() {
        network::create(cluster)?;
    }
    heal(cluster, say)
}

/// Whether the first `kontiki up` was interrupted before its first master had an identity. A cluster that has lost its masters'
/// directories has a kubeconfig, and must not be replaced by an empty one.
fn was_never_created(cluster: &Cluster) -> bool {
    let has = |file: &str| cluster.dir.join(file).exists();
    !has("kubeconfig") && !has(RESTORING) && MasterDir::all_of(cluster).is_empty()
}

async fn finish_restore(args: &UpArgs, cluster: &Cluster, say: &mut dyn FnMut(&str)) -> Result<()> {
    if args.replace_nodes {
        lost_site::delete_nodes(&cluster.dir, say).await?;
        lost_site::restore_volumes(&cluster.dir, cluster.workers().count(), say).await?;
    } else if args.restore.is_some() {
        say("No volume was restored. `kontiki volume restore --lost` brings back those that have backups.");
    }
    files::remove_durably(&cluster.dir.join(RESTORING))
}

/// What a repeated `--restore` is recognised by.
fn restore_stamp(args: &UpArgs) -> Option<String> {
    args.restore.as_ref().map(|file| format!("{} {}", file.display(), args.take_over))
}

/// Removes a new cluster that did not start, and adds to the error where its logs are.
fn abandon(cluster: &Cluster, prepared: &[OsString], error: anyhow::Error) -> anyhow::Error {
    let error = match summary::keep_logs(cluster) {
        Ok(Some(dir)) => anyhow::anyhow!("{error:#}\nThe logs are kept in {}", dir.display()),
        Ok(None) => error,
        Err(why) => anyhow::anyhow!("{error:#}\nThe logs could not be kept: {why:#}"),
    };
    match down::remove_except(cluster, prepared) {
        Ok(()) => error,
        Err(why) => why.context(format!("{error:#}; and what was started could not be removed")),
    }
}

/// Says so if the flags ask for other hosts than an existing cluster has. Only `--machines` is refused: earlier releases accept the rest.
fn check_hosts(args: &UpArgs, cluster: &Cluster, settings: &Settings, say: &mut dyn FnMut(&str)) -> Result<()> {
    let masters = cluster.masters().count();
    let workers = cluster.hosts.len() - masters;
    let counts = [(args.machines.or(args.masters), masters), (args.workers, workers)];
    if counts.iter().all(|(given, present)| given.is_none_or(|given| usize::from(given) == *present))
        && (args.machines.is_none() || settings.machines)
        && (!args.single || cluster.hosts.len() == 1)
    {
        return Ok(());
    }
    let made_with = match (settings.machines, cluster.masters().any(|host| host.worker)) {
        (true, _) => format!("--machines {masters} --workers {workers}"),
        (false, true) => "--single".to_owned(),
        (false, false) => format!("--masters {masters} --workers {workers}"),
    };
    let problem = format!(
        "the cluster in {} was made with {made_with}, and its hosts cannot change: use another --dir, or delete it with \
         `kontiki down` first",
        cluster.dir.display()
    );
    anyhow::ensure!(args.machines.is_none(), problem);
    say(&format!("warning: {problem}"));
    Ok(())
}

/// Stops the processes whose flags have changed.
fn stop_for_changes(
    cluster: &Cluster,
    former: &Settings,
    settings: &Settings,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    if settings.gateway() != former.gateway() {
        gateway::close(cluster)?;
    }

    let is_memory = settings.memory != former.memory;
    if is_memory || settings.disabled != former.disabled {
        let flag = if is_memory { "--memory" } else { "--disable" };
        say(&format!("Stopping masters and agents to change {flag}; pods keep running"));
        kill::kill_running(cluster, |_, _| true)?;
    } else if settings.agent_args != former.agent_args {
        say("Stopping the agents to change their flags; pods keep running");
        kill::kill_running(cluster, |_, role| role == "agent")?;
    }
    let is_pool = settings.load_balancer_pool != former.load_balancer_pool;
    if is_pool || settings.server_args != former.server_args {
        let what = if is_pool { "the load balancer's pool" } else { "their flags" };
        say(&format!("Stopping the masters to change {what}; pods keep running"));
        kill::kill_running(cluster, |_, role| role == "server")?;
    }
    Ok(())
}

/// Ends the cluster of a directory.
pub fn down(dir: &Path, say: &mut dyn FnMut(&str)) -> Result<()> {
    anyhow::ensure!(
        nix::unistd::geteuid().is_root(),
        "kontiki down removes network namespaces, which needs root: use `sudo`"
    );
    let dir = absolute(dir)?;
    match Cluster::open(&dir)? {
        Some(cluster) => {
            if let Err(why) = local_credentials::contexts::remove(&cluster) {
                say(&format!("warning: its context stays in your kubeconfig: {why:#}"));
            }
            down::remove_except(&cluster, &[])?;
            say(&format!(
                "The cluster in {} is gone: no process, namespace, mount, cgroup or file is left.",
                dir.display()
            ));
        }
        None => say(&format!("There is no cluster in {}.", dir.display())),
    }
    Ok(())
}

/// What the user put into the directory of a new cluster: `images`, `registries.yaml` with its certificates, and a link
/// `manifests`. Anything else is refused, because `kontiki down` deletes the directory.
fn prepared_files(dir: &Path) -> Result<Vec<OsString>> {
    let names: Vec<OsString> = dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.file_name()).collect();
    let has_registries = names.iter().any(|name| name == start::REGISTRIES);
    let is_certificate = |name: &OsString| {
        Path::new(name)
            .extension()
            .is_some_and(|extension| ["crt", "cert", "pem", "key"].iter().any(|e| extension == *e))
    };
    let is_expected = |name: &OsString| match name.to_str() {
        Some(start::REGISTRIES) => true,
        Some(kontiki_master::MANIFESTS_DIR) => dir.join(name).is_symlink(),
        Some("images") => holds_only_archives(&dir.join(name)),
        _ => has_registries && is_certificate(name),
    };
    if !names.iter().all(is_expected) {
        bail!("{} is not empty and holds no cluster: name another directory with --dir, or empty it", dir.display());
    }
    Ok(names)
}

fn holds_only_archives(dir: &Path) -> bool {
    let is_archive = |name: &str| name.contains(".tar") || name.ends_with(".tgz");
    dir.read_dir().is_ok_and(|entries| entries.flatten().all(|entry| is_archive(&entry.file_name().to_string_lossy())))
}

/// Chooses names and addresses, writes them down, and builds the network.
fn plan(args: &UpArgs, dir: PathBuf, settings: &Settings, prepared: &[OsString]) -> Result<Cluster> {
    files::private_folder(&dir)?;
    let lock = down::lock_machine()?;
    let (masters, workers) = args.hosts();
    let run_pods = args.single || settings.machines;
    let mut cluster = Cluster::plan(dir, 0, kontiki_preflight::free_port()?, masters, workers, run_pods);
    // Clusters of one machine begin to look at different places, so that their networks rarely move.
    let first = u8::from_str_radix(&cluster.tag[..2], 16).unwrap_or(0);
    cluster = Cluster::plan(cluster.dir, network::free_subnet(first)?, cluster.proxy_port, masters, workers, run_pods);
    if args.dual_stack {
        cluster.make_dual_stack();
    }
    cluster.deal_zones(&args.zones);
    cluster.runtime_config.clone_from(&args.runtime_config);
    cluster.save()?;
    if let Some(stamp) = restore_stamp(args) {
        files::write_durably(&cluster.dir.join(RESTORING), stamp.as_bytes(), 0o600)?;
    }
    let built = settings
        .save(&cluster.dir)
        .and_then(|()| scheduler_config::save(&cluster.dir, args.scheduler_config.as_ref()))
        .and_then(|_| network::create(&cluster));
    drop(lock);
    if let Err(error) = built {
        let removed = down::remove_except(&cluster, prepared);
        removed.context(format!("{error:#}; and the partly created network could not be removed"))?;
        return Err(error);
    }
    Ok(cluster)
}

fn absolute(dir: &Path) -> Result<PathBuf> {
    let dir = std::path::absolute(dir)?;
    Ok(fs::canonicalize(&dir).unwrap_or(dir))
}

/// A cluster being brought up.
struct Up {
    cluster: Cluster,
    settings: Settings,
    /// The processes that this command started, by host and role.
    children: BTreeMap<(String, &'static str), Child>,
    /// The processes that are not started before there is a token for them.
    held_back: Vec<(String, &'static str)>,
    start: Instant,
}

impl Up {
    async fn bring_up(&mut self, mut fresh: bool, args: &UpArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
        let has_history = !fresh || args.restore.is_some();
        let first = &self.cluster.hosts.first().context("a cluster has at least one master")?.clone();
        files::private_folder(&self.cluster.dir.join("images"))?;
        list(&self.cluster, say);
        hide_from_git(&self.cluster)?;
        gateway::open(&self.cluster, &self.settings.gateway(), say)?;
        if let Some((file, keys_from)) = args.restore.clone().zip(args.keys_from.clone())
            && MasterDir::all_of(&self.cluster).is_empty()
        {
            let (name, advertise_address) = (Some(first.name.clone()), Some(first.address.into()));
            let master = MasterArgs { name, advertise_address, ..MasterArgs::default() };
            let dir = self.cluster.host_dir(&first.name).join("server");
            files::private_folder(&self.cluster.host_dir(&first.name))?;
            let restore = RestoreArgs { file, dir, keys_from, skip_revisions: None, master };
            snapshot::restore_as(&restore, args.take_over, say).await?;
            // The backup has Nodes of their names.
            self.held_back = self.cluster.workers().map(|host| (host.name.clone(), "agent")).collect();
            fresh = true;
        }
        if self.is_missing(first, "server") {
            self.start(first, "server", fresh)?;
        }
        if fresh {
            readiness::first_master(self).await?;
            local_credentials::refresh(&self.cluster)?;
            start::admit_all_masters(&self.cluster).await?;
            say(&format!("first master serves ({})", self.elapsed()));
        }
        self.start_missing()?;
        if has_history {
            rejoin::run(self, say).await?;
        }

        let masters = self.cluster.masters().count();
        let nodes = self.cluster.workers().count();
        let watcher = Watcher::new(&self.cluster)?;
        watcher.masters(self, fresh).await?;
        let serve = if masters == 1 { "master serves" } else { "masters serve" };
        say(&format!("{masters} of {masters} {serve} ({})", self.elapsed()));
        if nodes > 0 {
            let waiting = watcher.nodes(self).await?;
            let are = if nodes == 1 { "node is" } else { "nodes are" };
            say(&format!("{} of {nodes} {are} Ready ({})", nodes - waiting.len(), self.elapsed()));
            waiting.iter().for_each(|reason| say(reason));
        }
        rejoin::forget(&self.cluster)?;
        let address = ([127, 0, 0, 1], self.cluster.proxy_port).into();
        credential::ensure_proxy(&self.cluster.dir, address).await?;
        kontiki_access::cluster::hand_over(&self.cluster)?;
        say(&summary::greeting(&self.cluster, self.start.elapsed()));
        Ok(())
    }

    /// Starts every process that should run and does not. One that was killed a moment ago may still be on its way out, so
    /// that a single look is not enough.
    fn start_missing(&mut self) -> Result<()> {
        for host in self.cluster.hosts.clone() {
            if host.master && self.is_missing(&host, "server") {
                self.start(&host, "server", false)?;
            }
            if host.worker && self.is_missing(&host, "agent") && !self.awaits_own_master(&host) {
                self.start(&host, "agent", false)?;
            }
        }
        Ok(())
    }

    /// As on an installed machine, a new agent joins through the master of its host, which has to join first.
    fn awaits_own_master(&self, host: &Host) -> bool {
        let has = |file: &str| self.cluster.host_dir(&host.name).join(file).exists();
        self.settings.machines && host.master && !has("agent/node.json") && !has("server/master.json")
    }

    /// Fails when a process that this command started has ended: starting it again would not help.
    fn find_ended(&mut self) -> Result<()> {
        for ((host, role), child) in &mut self.children {
            if let Some(status) = child.try_wait()? {
                bail!("{role} on {host} exited ({status})");
            }
        }
        Ok(())
    }

    /// Both, while a cluster is waited for.
    fn tend(&mut self) -> Result<()> {
        self.find_ended()?;
        self.start_missing()
    }

    fn is_missing(&self, host: &Host, role: &'static str) -> bool {
        let process = (host.name.clone(), role);
        !self.children.contains_key(&process) && !self.held_back.contains(&process) && !self.runs(host, role)
    }

    fn elapsed(&self) -> String {
        format!("{:.1} s", self.start.elapsed().as_secs_f64())
    }

    fn runs(&self, host: &Host, role: &str) -> bool {
        let dir = self.cluster.host_dir(&host.name).join(role);
        let process = Process::load(&self.cluster.process_file(&host.name, role)).inspect(Process::await_release);
        // A master that was started by hand holds its directory's lock.
        process.is_some_and(|process| process.is_alive())
            || dir.join("master.json").exists() && files::lock(&dir).is_err()
    }

    fn start(&mut self, host: &Host, role: &'static str, fresh: bool) -> Result<()> {
        let child = start::start(&self.cluster, host, role, fresh)?;
        self.children.insert((host.name.clone(), role), child);
        Ok(())
    }

    /// Adds what the hosts' logs say last, where a process has ended.
    fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        let mut text = format!("{error:#}");
        for ((host, role), child) in &mut self.children {
            let Ok(Some(status)) = child.try_wait() else { continue };
            let log = self.cluster.host_dir(host).join(format!("{role}.log"));
            let tail = fs::read_to_string(&log).unwrap_or_default();
            let tail: Vec<&str> = tail.lines().rev().take(5).collect();
            let tail: Vec<&str> = tail.into_iter().rev().collect();
            text.push_str(&format!("\n{role} on {host} exited ({status}); its last output:\n  {}", tail.join("\n  ")));
        }
        anyhow::anyhow!(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_clusters_directory_may_hold_images_and_registry_settings_only() {
        for (files, accepted) in [
            (&["registries.yaml", "ca.crt", "images/web.tar"][..], true),
            (&["ca.crt", "ca.key"], false),
            (&["images/holiday.jpg"], false),
            (&["registries.yaml", "notes.txt"], false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            fs::create_dir(dir.path().join("images")).unwrap();
            files.iter().for_each(|file| fs::write(dir.path().join(file), "").unwrap());
            assert_eq!(prepared_files(dir.path()).is_ok(), accepted, "{files:?}");
        }
    }
}
