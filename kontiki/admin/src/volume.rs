//! `kontiki volume`: lists local volumes, backs them up, restores, moves and recovers them.

use std::path::PathBuf;

use anyhow::{Result, bail};
use apimachinery::view::View as _;
use clap::{Args, Subcommand};
use kontiki_access::{connection::TargetArgs, output::OutputArgs};
use kontiki_api::repository::Repository;

use self::{cluster::Cluster, replace::Wishes};
use crate::{
    master_dir::AdminArgs,
    volume_objects::{Volume, annotation, node_of},
};

pub(crate) mod backups;
pub(crate) mod catalog;
pub(crate) mod cluster;
pub(crate) mod inventory;
mod listing;
pub mod lost_site;
mod replace;
mod snapshot_api;
pub(crate) mod trash;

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
    Backup {
        #[command(flatten)]
        claim: ClaimArgs,
        /// Read its whole repository first, and repair any damage
        #[arg(long)]
        verify: bool,
    },
    /// List the backups of a claim, of a namespace or of all, also of those that are gone
    Backups(listing::ListingArgs),
    /// Give a claim the data of a backup, on any node, and restart its pods. Its former data is retained
    Restore(RestoreArgs),
    /// Move a claim's data to another node through a backup, with the other claims of its pods. The pods are stopped meanwhile
    Move {
        #[command(flatten)]
        claim: ClaimArgs,
        /// The node to move it to, which may be its own [default: another one, which the scheduler chooses]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// The size that it is to have, such as 20Gi, if that is more than it has
        #[arg(long, value_name = "SIZE")]
        size: Option<String>,
    },
    /// List the deleted volumes that can still be recovered
    Trash {
        #[command(flatten)]
        target: TargetArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Take a deleted volume out of the trash, and reserve it for its claim
    Recover {
        /// The volume, or its claim as NAMESPACE/NAME, as `kontiki volume trash` shows them
        volume: String,
        /// The claim to reserve it for [default: its own, unless that one's namespace was deleted]
        #[arg(long, value_name = "NAMESPACE/NAME")]
        claim: Option<String>,
        #[command(flatten)]
        target: TargetArgs,
    },
    /// Erase a deleted volume from the trash now. This cannot be undone
    Erase {
        /// The volume, or its claim as NAMESPACE/NAME, as `kontiki volume trash` shows them
        volume: String,
        #[command(flatten)]
        target: TargetArgs,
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
    /// The claim's name. Several claims go to one node
    #[arg(required_unless_present = "lost")]
    claim: Vec<String>,
    /// Its namespace
    #[arg(short, long, default_value = "default")]
    namespace: String,
    /// Restore every claim whose Node was deleted or has lost its disk
    #[arg(long, conflicts_with_all = ["claim", "namespace", "backup", "size"])]
    lost: bool,
    /// The backup, as `kontiki volume backups` shows it [default: the newest]
    #[arg(long, value_name = "ID")]
    backup: Option<String>,
    /// The size that it is to have, such as 20Gi, if that is more than it has [default: that of the backup's volume]
    #[arg(long, value_name = "SIZE")]
    size: Option<String>,
    /// The node to restore it on [default: its own if its pods can run there, or else the one that the scheduler chooses]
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
        VolumeCommand::Backup { claim: args, verify } => {
            let (cluster, name) = (Cluster::of(&args.target).await?, name(&args.namespace, &args.claim)?);
            let place = cluster
                .local_claim(&name)
                .await
                .map(|(_, volume)| format!(" on node {}", node_of(Volume::of(&volume))));
            say(&format!("Backing {name} up{}.", place.unwrap_or_default()));
            let backup = backups::make(&cluster, &name, verify).await?;
            say(&format!("Saved the backup {} of {:.0}.", backup.id, backup.time));
            Ok(())
        }
        VolumeCommand::Backups(args) => listing::run(&args).await.map(|text| say(&text)),
        VolumeCommand::Restore(args) => {
            let names = args.claim.iter().map(|claim| name(&args.namespace, claim)).collect::<Result<Vec<_>>>()?;
            let wishes = Wishes { backup: args.backup.as_deref(), size: args.size.as_deref(), to: args.to.as_deref() };
            match args.lost {
                true => replace::restore_lost(&Cluster::of(&args.target).await?, wishes, say).await,
                false => replace::restore(&Cluster::of(&args.target).await?, &names, wishes, say).await,
            }
        }
        VolumeCommand::Move { claim: args, to, size } => {
            let wishes = Wishes { backup: None, size: size.as_deref(), to: to.as_deref() };
            replace::relocate(&Cluster::of(&args.target).await?, &name(&args.namespace, &args.claim)?, wishes, say)
                .await
        }
        VolumeCommand::Trash { target, output } => {
            let volumes = trash::list(&Cluster::of(&target).await?).await?;
            output.render(&volumes, trash::table).map(|text| say(&text))
        }
        VolumeCommand::Recover { volume, claim, target } => {
            trash::recover(&Cluster::of(&target).await?, &volume, claim.as_deref(), say).await
        }
        VolumeCommand::Erase { volume, target } => trash::erase(&Cluster::of(&target).await?, &volume, say).await,
        VolumeCommand::Adopt { volume, target } => inventory::adopt(&Cluster::of(&target).await?, &volume, say).await,
        VolumeCommand::Password { claim, namespace, recovery_key, admin } => {
            let key = admin.recovery_key(recovery_key, "give --recovery-key")?;
            say(&key.repository_password(&name(&namespace, &claim)?.to_string()));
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
