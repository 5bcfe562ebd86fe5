//! `kontiki volume`: lists local volumes, backs them up, restores and moves them.

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use clap::{Args, Subcommand};
use kontiki_api::repository::Repository;
use kontiki_backup::key::RecoveryKey;

use self::cluster::Cluster;
use crate::{
    connection::TargetArgs,
    master_dir::AdminArgs,
    output::OutputArgs,
    volume_objects::{annotation, node_of, text},
};

mod backups;
mod cluster;
mod inventory;
mod replace;
mod snapshot_api;

/// Flags of `kontiki volume`.
#[derive(Args, Clone, Debug)]
pub struct VolumeArgs {
    #[command(subcommand)]
    command: VolumeCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum VolumeCommand {
    /// List the local volumes with their last backups, and the data that no volume names
    List {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Back a claim up now, and wait for it
    Backup(ClaimArgs),
    /// List the backups of a claim
    Backups {
        #[command(flatten)]
        claim: ClaimArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Give a claim the data of a backup, on any node, and restart its pods. Its former data is retained
    Restore(RestoreArgs),
    /// Move a claim's data to another node through a backup. Its pods are stopped meanwhile
    Move {
        #[command(flatten)]
        claim: ClaimArgs,
        /// The node to move it to [default: the one with most room]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
    },
    /// Create a PersistentVolume for data that has none
    Adopt {
        /// The volume, as `kontiki volume list` shows it
        volume: String,
        #[command(flatten)]
        target: TargetArgs,
    },
    /// Print the password of a claim's restic repository
    Password {
        /// The claim's name
        claim: String,
        /// Its namespace
        #[arg(short, long, default_value = "default")]
        namespace: String,
        /// The file that `kontiki backup key` wrote [default: the key of this machine's master]
        #[arg(long, value_name = "FILE")]
        recovery_key: Option<PathBuf>,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Install the VolumeSnapshot API unless it is there, and a class for local volumes
    EnableSnapshots(TargetArgs),
}

#[derive(Args, Clone, Debug)]
struct ClaimArgs {
    /// The claim's name
    claim: String,
    /// Its namespace
    #[arg(short, long, default_value = "default")]
    namespace: String,
    #[command(flatten)]
    target: TargetArgs,
}

#[derive(Args, Clone, Debug)]
struct RestoreArgs {
    /// The claim's name
    #[arg(required_unless_present = "lost")]
    claim: Option<String>,
    /// Its namespace
    #[arg(short, long, default_value = "default")]
    namespace: String,
    /// Restore every claim whose Node was deleted or has lost its disk
    #[arg(long, conflicts_with_all = ["claim", "namespace", "backup"])]
    lost: bool,
    /// The backup, as `kontiki volume backups` shows it [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// The node to restore it on [default: its own if that is ready, or else the one with most room]
    #[arg(long, value_name = "NODE")]
    to: Option<String>,
    #[command(flatten)]
    target: TargetArgs,
}

/// Runs one of the commands.
pub async fn run(args: VolumeArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    match args.command {
        VolumeCommand::List { target, output } => {
            let volumes = inventory::list(&Cluster::of(&target).await?).await?;
            output.render(&volumes, inventory::table).map(|text| say(&text))
        }
        VolumeCommand::Backup(args) => {
            let (cluster, name) = (Cluster::of(&args.target).await?, name(&args.namespace, &args.claim)?);
            let place = cluster.local_claim(&name).await.map(|(_, volume)| format!(" on node {}", node_of(&volume)));
            say(&format!("Backing {name} up{}.", place.unwrap_or_default()));
            let backup = backups::make(&cluster, &name).await?;
            say(&format!("Saved the backup {} of {:.0}.", backup.id, backup.time));
            Ok(())
        }
        VolumeCommand::Backups { claim: args, output } => {
            let found = backups::list(&Cluster::of(&args.target).await?, &name(&args.namespace, &args.claim)?).await?;
            output.render(&found, backups::table).map(|text| say(&text))
        }
        VolumeCommand::Restore(args) => {
            let (cluster, to) = (Cluster::of(&args.target).await?, args.to.as_deref());
            match &args.claim {
                Some(claim) => {
                    replace::restore(&cluster, &name(&args.namespace, claim)?, args.backup.as_deref(), to, say).await
                }
                None => replace::restore_lost(&cluster, to, say).await,
            }
        }
        VolumeCommand::Move { claim: args, to } => {
            replace::relocate(
                &Cluster::of(&args.target).await?,
                &name(&args.namespace, &args.claim)?,
                to.as_deref(),
                say,
            )
            .await
        }
        VolumeCommand::Adopt { volume, target } => inventory::adopt(&Cluster::of(&target).await?, &volume, say).await,
        VolumeCommand::Password { claim, namespace, recovery_key, admin } => {
            let own = || crate::backup::own_master(&admin).context("give --recovery-key").map(|master| master.dir);
            say(&RecoveryKey::read(&recovery_key.map_or_else(own, Ok)?)?
                .repository_password(&name(&namespace, &claim)?.to_string()));
            Ok(())
        }
        VolumeCommand::EnableSnapshots(target) => snapshot_api::enable(&Cluster::of(&target).await?, say).await,
    }
}

fn name(namespace: &str, claim: &str) -> Result<Repository> {
    let name = Repository { namespace: namespace.to_owned(), claim: claim.to_owned() };
    if !name.is_valid() {
        bail!("give the claim's name alone, and its namespace with -n");
    }
    Ok(name)
}
