//! `kontiki snapshot`: copies of the store, in the format of Raft snapshots.
//!
//! A snapshot holds everything that the store holds, Secrets encrypted as they are there. It does not hold the master key, nor
//! the CAs' keys and the service account key unless they were rotated: a restore takes those from a master's directory or a copy
//! of one.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, bail, ensure};
use clap::{Args, Subcommand};
use kontiki_access::connection::{self, Connection, TargetArgs};
use kontiki_host::files::PathContext as _;
use kontiki_master::MasterArgs;
use kontiki_pki::identity::Master;
use store::restore::Contents;

use crate::restore::{Saved, inspect};

mod source;

use source::Source;

/// Flags of `kontiki snapshot`.
#[derive(Args, Clone, Debug)]
pub struct SnapshotArgs {
    #[command(subcommand)]
    pub(crate) command: SnapshotCommand,
}

/// Subcommands of `kontiki snapshot`.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum SnapshotCommand {
    /// Save the state of a running cluster to a file
    Save(SaveArgs),
    /// Verify a snapshot file and summarize its contents
    Verify {
        /// The snapshot file
        file: PathBuf,
    },
    /// Create a new master from a snapshot
    Restore {
        #[command(flatten)]
        args: RestoreArgs,
        /// The saved cluster is gone for good: take its nodes and backups, and run its CronJobs [default: make a copy]
        #[arg(long)]
        take_over: bool,
    },
}

/// Flags of `kontiki snapshot save`.
#[derive(Args, Clone, Debug)]
pub(crate) struct SaveArgs {
    /// The file to write; it must not exist
    pub(crate) file: PathBuf,
    #[command(flatten)]
    pub(crate) target: TargetArgs,
}

/// Flags of `kontiki snapshot restore`.
#[derive(Args, Clone, Debug)]
pub struct RestoreArgs {
    /// The snapshot file
    pub file: PathBuf,
    /// The new master's directory, which must be empty
    #[arg(long, default_value = "/var/lib/kontiki/server", env = "KONTIKI_SERVER_DIR")]
    pub dir: PathBuf,
    /// A master directory of the saved cluster, or a copy of its master.json, master.key and pki/
    #[arg(long)]
    pub keys_from: PathBuf,
    /// Bump the revision by this much, so that watchers of the old cluster relist [default: up to the Unix time in
    /// microseconds]
    #[arg(long, value_parser = clap::value_parser!(i64).range(0..))]
    pub skip_revisions: Option<i64>,
    /// The new master's name, address and ports.
    #[command(flatten)]
    pub master: MasterArgs,
}

/// Runs one of the commands.
pub async fn run(args: SnapshotArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    match args.command {
        SnapshotCommand::Save(args) => save(&args, say).await,
        SnapshotCommand::Verify { file } => {
            let contents = inspect(&file).await?.1;
            say(&describe(&file, &contents)?);
            Ok(())
        }
        SnapshotCommand::Restore { args, take_over } => {
            let master = restore_as(&args, take_over, say).await?;
            say(&format!(
                "{} holds the new master {}. Start it with `kontiki install server --dir {}`; further masters \
                 join it with a token.",
                args.dir.display(),
                master.name,
                args.dir.display()
            ));
            Ok(())
        }
    }
}

async fn save(args: &SaveArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let file = &args.file;
    ensure!(!file.exists(), "{} exists: name another file", file.display());
    let connection = Connection::find(&args.target)?;
    let mut failures = Vec::new();
    for (name, source) in source::all(&connection).await? {
        match download(&source, file).await {
            Ok((contents, up_to_date)) => {
                say(&describe(file, &contents)?);
                if !up_to_date {
                    say(&format!(
                        "No quorum responded: this is the state of {name}. Writes that only the other masters \
                         have are not in it."
                    ));
                }
                return Ok(());
            }
            Err(error) if connection::is_denied(&error) => return Err(error),
            Err(error) => failures.push(format!("{name}: {error:#}")),
        }
    }
    bail!("no master gave a snapshot: {}", failures.join("; "))
}

/// Fetches a snapshot into a file, which appears under its name once all of it has been read back and checked.
async fn download(source: &Source<'_>, file: &Path) -> Result<(Contents, bool)> {
    let unfinished = file.with_added_extension("unfinished");
    let fetched = source.fetch(&unfinished).await;
    let done = match fetched {
        Ok(up_to_date) => inspect(&unfinished).await.map(|(_, contents)| (contents, up_to_date)),
        Err(error) => Err(error),
    };
    match done {
        Ok(done) => {
            fs::rename(&unfinished, file).cannot("write", file)?;
            fs::File::open(folder_of(file))?.sync_all()?;
            Ok(done)
        }
        Err(error) => {
            // What is wrong with the snapshot is worth telling, not that there was nothing to remove.
            drop(fs::remove_file(&unfinished));
            Err(error)
        }
    }
}

pub(crate) fn folder_of(file: &Path) -> &Path {
    match file.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    }
}

/// What a snapshot holds, as text.
fn describe(file: &Path, contents: &Contents) -> Result<String> {
    let size = fs::metadata(file).cannot("read", file)?.len();
    Ok(format!("{}: {size} bytes, whole and undamaged\n{}", file.display(), crate::restore::describe(contents)))
}

/// Makes the directory of a new master that begins with a snapshot or a backup. Unless it `takes_over`, its cluster is a copy.
pub async fn restore_as(args: &RestoreArgs, takes_over: bool, say: &mut dyn FnMut(&str)) -> Result<Master> {
    crate::restore::prepare_dir(&args.dir)?;
    let mut saved = Saved::read(&args.file, &args.keys_from).await?;
    saved.set_takes_over(takes_over);
    saved.plant(&args.dir, &args.master, args.skip_revisions, say).await
}
