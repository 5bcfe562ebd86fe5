//! The commands for a local cluster that exists: `list`, `use`, `stop`, `save`, `reset` and `down`.

use std::{
    fs,
    io::{self, IsTerminal as _},
    path::Path,
};

use anyhow::{Context as _, Result, ensure};
use apimachinery::text::printable;
use clap::{Args, Subcommand};
use kontiki_access::{
    cluster::{Cluster, FolderArgs, clusters},
    output::Output,
};
use kontiki_admin::local_credentials::contexts;
use kontiki_host::text::align;
use serde_json::json;

use crate::{down, saved, up};

/// One of these commands.
#[derive(Subcommand, Clone, Debug)]
pub enum Command {
    /// Stop the local cluster and keep its data; `up` starts it again
    Stop(FolderArgs),
    /// Delete the local cluster, with its volumes and everything else that it created
    Down {
        /// The cluster directory
        #[command(flatten)]
        folder: FolderArgs,
        /// On a terminal: do not ask before deleting volumes
        #[arg(short, long)]
        yes: bool,
    },
    /// Show the local clusters of this machine
    List {
        /// The output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
    /// Add the local cluster to your kubeconfig, as the current context; `down` removes it
    Use(FolderArgs),
    /// Save the local cluster's objects, images and volumes; it restarts for that
    Save(StateArgs),
    /// Return the local cluster to a saved state, and discard all later changes
    Reset(StateArgs),
}

/// Flags of `kontiki save` and `kontiki reset`.
#[derive(Args, Clone, Debug)]
pub struct StateArgs {
    /// The name of the state
    #[arg(default_value = "default")]
    name: String,
    #[command(flatten)]
    folder: FolderArgs,
}

/// Runs the command.
pub fn run(command: Command, say: &mut dyn FnMut(&str)) -> Result<()> {
    match command {
        Command::Stop(folder) => {
            down::stop(&announce("Stopping", &folder.dir, say)?)?;
            say("It is stopped. `kontiki up` starts it again.");
        }
        Command::Down { folder, yes } => {
            if !yes && io::stdin().is_terminal() && io::stdout().is_terminal() {
                confirm(&folder.dir, say)?;
            }
            up::down(&folder.dir, say)?;
        }
        Command::List { output } => say(&list(output)),
        Command::Use(folder) => {
            let cluster = open(&folder.dir)?;
            let file = contexts::add(&cluster)?;
            say(&format!("{} is the current context of {}.", contexts::name_of(&cluster), file.display()));
        }
        Command::Save(StateArgs { name, folder }) => {
            saved::save(&announce("Saving", &folder.dir, say)?, &name)?;
            say(&format!("It is saved. `kontiki reset {name}` returns to this state."));
        }
        Command::Reset(StateArgs { name, folder }) => {
            saved::reset(&announce("Resetting", &folder.dir, say)?, &name)?;
            say(&format!("It runs with the state {name}."));
        }
    }
    Ok(())
}

fn open(dir: &Path) -> Result<Cluster> {
    let missing = || format!("there is no cluster in {}: name one of `kontiki list` with --dir @NAME", dir.display());
    Cluster::open(dir)?.with_context(missing)
}

/// Opens a cluster whose processes the command will end, and says which it is.
fn announce(doing: &str, dir: &Path, say: &mut dyn FnMut(&str)) -> Result<Cluster> {
    ensure!(nix::unistd::geteuid().is_root(), "this command removes network namespaces, which needs root: use `sudo`");
    let cluster = open(dir)?;
    say(&format!("{doing} {}.", title(&cluster)));
    Ok(cluster)
}

fn title(cluster: &Cluster) -> String {
    format!("the cluster {} in {}", clusters::name_of(cluster), cluster.dir.display())
}

/// Fails unless the cluster has no volume and no saved state, or the user agrees to lose them.
fn confirm(dir: &Path, say: &mut dyn FnMut(&str)) -> Result<()> {
    let Some(cluster) = Cluster::open(dir)? else { return Ok(()) };
    let pools = cluster.workers().map(|host| cluster.host_dir(&host.name).join("agent/state/local-volumes"));
    let mut entries = pools.flat_map(fs::read_dir).flatten().flatten();
    let has_volumes = entries.any(|entry| entry.file_name().to_string_lossy().starts_with("pvc-"));
    if !has_volumes && saved::names(&cluster).is_empty() {
        return Ok(());
    }

    say(&format!("This deletes {}, with its volumes and saved states.", title(&cluster)));
    let agrees = kontiki_host::text::confirm(say)?;
    ensure!(agrees, "nothing was deleted. `kontiki stop` ends a cluster and keeps its data");
    Ok(())
}

fn list(output: Output) -> String {
    let rows = clusters::all().into_iter().map(|(name, dir)| [name, state(&dir).to_owned(), dir.display().to_string()]);
    if output == Output::Json {
        let items = Vec::from_iter(rows.map(|[name, state, dir]| json!({"name": name, "state": state, "dir": dir})));
        return format!("{:#}", json!({"items": items}));
    }

    let head = ["NAME", "STATE", "DIRECTORY"].map(str::to_owned);
    let table = std::iter::once(head).chain(rows).map(|row| row.map(|cell| printable(&cell)).to_vec());
    align(&Vec::from_iter(table)).trim_end().to_owned()
}

/// The hosts' records of their processes are root's, so the network stands for them.
fn state(dir: &Path) -> &'static str {
    match Cluster::load(dir) {
        Ok(Some(cluster)) if cluster.netns_path(crate::network::FABRIC).exists() => "running",
        Ok(_) => "stopped",
        Err(_) => "unreadable",
    }
}
