//! `kontiki backup`: asks for a backup, lists, verifies and restores backups, and prints the recovery key.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use apimachinery::text::printable;
use clap::{Args, Subcommand};
use http::Method;
use kontiki_access::{
    admin::{Admin, MasterDir},
    backup_record::{KEY_EXPORTED, Place, Record},
    connection::{Connection, TargetArgs},
    operation::{
        Operation,
        backups::{Outcome, report},
    },
    output::{self, OutputArgs},
    routes::{BACKUP_KEY_PATH, BACKUP_LIST_PATH, RECOVERY_KEYS_PATH, TAKE_OVER_PATH},
};
use kontiki_backup::{
    key::RecoveryKey,
    location::{Access, Location},
};
use kontiki_host::text::{age, align};
use kontiki_master::{BACKUPS_DIR, Backups, BucketArgs, ListedBackup, MasterArgs, recovery_key_file};
use kontiki_pki::{master_key, records};
use kontiki_upgrade::settings::is_credential;
use tokio::time::timeout;

use crate::{
    cluster::Cluster,
    master_dir::{AdminArgs, own_master, own_masters},
    restore::{self, Backup},
    restore_namespace::{self, NamespaceArgs, Source},
    session::{self, ClusterArgs, Credentials, Session},
    volume::catalog,
};

pub(crate) mod rehearse;

const POLL: Duration = Duration::from_millis(200);
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Flags of `kontiki backup`.
#[derive(Args, Clone, Debug)]
pub struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum BackupCommand {
    /// Print the recovery key, which opens this cluster's backups
    Key(ClusterArgs),
    /// Make a backup now, and send it to --backup-to
    Save(ClusterArgs),
    /// List the backups in a directory or a bucket
    List {
        /// A directory or s3://BUCKET/PREFIX?endpoint=URL [default: the cluster's --backup-to, or else one master's own backups]
        #[arg(conflicts_with_all = ["kubeconfig", "context"])]
        url: Option<Location>,
        #[command(flatten)]
        bucket: BucketArgs,
        #[command(flatten)]
        target: ClusterArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Decrypt and check a backup as a restore would, and summarize its contents
    Verify {
        #[command(flatten)]
        source: SourceArgs,
        /// The file with the recovery key, or - for the standard input [default: the key of this machine's master]
        #[arg(long, value_name = "FILE")]
        recovery_key: Option<PathBuf>,
    },
    /// Verify the newest backup, restore the newest of each claim to scratch space, and report the time
    Rehearse(rehearse::RehearseArgs),
    /// Create a new master's directory from a backup; `kontiki install server --restore` also starts it
    Restore(RestoreArgs),
    /// Bring a deleted namespace back from a backup, with its volumes, into this cluster or a new one
    RestoreNamespace(NamespaceArgs),
    /// Make a restored copy the successor of its original, so that it gets that one's nodes and backups, and runs its CronJobs
    TakeOver(TargetArgs),
    /// Let this cluster use the volume backups of another, by that one's recovery key
    AddKey {
        /// The file that `kontiki backup key` wrote there, or - for the standard input
        file: PathBuf,
        #[command(flatten)]
        target: TargetArgs,
    },
    /// Forget all keys that `kontiki backup add-key` has added
    RemoveKeys(TargetArgs),
}

#[derive(Args, Clone, Debug)]
struct SourceArgs {
    /// A backup, a directory or s3://BUCKET/PREFIX?endpoint=URL [default: this master's --backup-to, or else its own backups; in a
    /// local cluster, those of the master that has the newest]
    url: Option<Location>,
    #[command(flatten)]
    bucket: BucketArgs,
    #[command(flatten)]
    admin: AdminArgs,
}

#[derive(Args, Clone, Debug)]
struct RestoreArgs {
    /// A backup, or a directory or s3://BUCKET/PREFIX?endpoint=URL to take the newest from
    url: Location,
    /// The file with the recovery key, or - for the standard input
    #[arg(long, value_name = "FILE")]
    recovery_key: PathBuf,
    #[command(flatten)]
    bucket: BucketArgs,
    /// The new master's directory, which must be empty
    #[arg(long, default_value = "/var/lib/kontiki/server", env = "KONTIKI_SERVER_DIR")]
    dir: PathBuf,
    /// The saved cluster is gone for good: take its nodes, addresses and backups, and run its CronJobs [default: make a copy]
    #[arg(long)]
    take_over: bool,
    #[command(flatten)]
    master: MasterArgs,
}

/// Runs one of the commands.
pub async fn run(args: BackupArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    match args.command {
        BackupCommand::Key(target) => key(&target, say).await,
        BackupCommand::Save(target) => save(&target.connect().await?, say).await,
        BackupCommand::List { url, bucket, target, output } => {
            let source = SourceArgs { url, bucket, admin: AdminArgs { dir: target.dir.clone() } };
            output.render(&list(source, &target).await?, table).map(|text| say(&text))
        }
        BackupCommand::Verify { source, recovery_key } => {
            let key = source.admin.recovery_key(recovery_key, "give --recovery-key")?;
            let (location, access) = source.resolve().await?;
            say(&Backup::fetch(&location, &access, key).await?.describe());
            Ok(())
        }
        BackupCommand::Rehearse(args) => rehearse::run(&args, say).await,
        BackupCommand::Restore(args) => restore(&args, say).await,
        BackupCommand::RestoreNamespace(args) => restore_namespace(&args, say).await,
        BackupCommand::TakeOver(target) => take_over(&connect(&target).await?).await.map(say),
        BackupCommand::AddKey { file, target } => {
            let key = RecoveryKey::read(&file)?;
            catalog::add_key(&connect(&target).await?, &key).await?;
            say("Added the key. `kontiki volume backups -A` lists the backups that this cluster can open.");
            Ok(())
        }
        BackupCommand::RemoveKeys(target) => {
            connect(&target).await?.send(Method::DELETE, RECOVERY_KEYS_PATH, None).await?;
            say("The cluster has only its own recovery key now.");
            Ok(())
        }
    }
}

async fn connect(target: &TargetArgs) -> Result<Cluster> {
    Cluster::connect(&Connection::find(target)?, "kontiki-backup").await
}

async fn take_over(cluster: &Cluster) -> Result<&'static str> {
    let was_copy = cluster.send(Method::POST, TAKE_OVER_PATH, None).await?["wasCopy"] == true;
    let resumed = restore::cron_jobs::resume_all(cluster).await?;
    Ok(match was_copy || resumed > 0 {
        true => {
            "This cluster has taken over: the original's nodes return to it, and its CronJobs run. Its backups now go to \
             --backup-to, and expire those of the original's volumes."
        }
        false => "This cluster is no copy, or has taken over already. Nothing was changed.",
    })
}

/// With a master's directory, it works while that master is down.
async fn key(target: &ClusterArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    output::keep_private();
    let args = &match target.find()? {
        Credentials::Directory(admin) => admin,
        Credentials::Kubeconfig(access) => {
            return session::request::<String>(&access, BACKUP_KEY_PATH).await.map(|text| say(&text));
        }
    };

    let own = own_master(args)?;
    let record = quick_report(args).await;
    let responds = record.is_ok();
    let has_recipients = match record {
        Ok(Some(record)) => record.has_recipients,
        _ => args.setting("backup-recipient").is_some(),
    };
    say(&recovery_key_file(&own.master.name, &master_key::read(&own.dir)?, has_recipients)?);
    if !(responds && note_key_exported(&own.dir).await) {
        eprintln!(
            "warning: the cluster does not respond, so it still reports that nobody has this key: run this again later"
        );
    }
    Ok(())
}

/// Ends the warning that nobody has the key, and returns whether that has worked.
pub async fn note_key_exported(master_dir: &Path) -> bool {
    let write = async { Admin::connect(&[master_dir]).await?.write(vec![records::put(KEY_EXPORTED, "")]).await };
    matches!(timeout(WRITE_TIMEOUT, write).await, Ok(Ok(_)))
}

/// Connects and reads the master's record, without waiting long for a master that is down.
async fn quick_report(args: &AdminArgs) -> Result<Option<Record>> {
    timeout(WRITE_TIMEOUT, async { report(&args.connect().await?).await }).await?
}

/// Has a master make a backup, and prints where it is.
async fn save(session: &Session, say: &mut dyn FnMut(&str)) -> Result<()> {
    let Outcome { master: name, record } = session.perform(Operation::SaveBackup).await?;
    for Place { last_good, error, warning, .. } in [record.local].into_iter().chain(record.remote) {
        match (error, last_good) {
            (Some(error), _) => bail!("the backup failed on {name}: {}", printable(&error)),
            (None, Some(saved)) => say(&format!("Saved {} ({} bytes)", printable(&saved.file), saved.bytes)),
            (None, None) => bail!("{name} made no backup: read its log"),
        }
        if let Some(warning) = warning {
            say(&format!("warning: {}", printable(&warning)));
        }
    }
    Ok(())
}

impl SourceArgs {
    /// What is not given comes from the masters' flags.
    async fn resolve(&self) -> Result<(Location, Access)> {
        let mut access = self.bucket.access();
        let configured = |key| self.admin.setting(key).map(PathBuf::from);
        access.credentials = access.credentials.or_else(|| configured("backup-credentials"));
        access.ca_file = access.ca_file.or_else(|| configured("backup-ca-file"));
        if let Some(url) = &self.url {
            return Ok((url.clone(), access));
        }
        let masters = own_masters(&self.admin).context("name a directory or a bucket")?;
        let destination = match quick_report(&self.admin).await {
            Ok(Some(record)) => record.remote.map(|place| place.location),
            _ => self.admin.setting("backup-to").filter(|url| url != "off"),
        };
        let location = match destination {
            Some(url) => url.parse().map_err(|error| anyhow!("--backup-to: {error}"))?,
            None => with_newest_backup(&masters, &access).await.context("name a directory or a bucket")?,
        };
        Ok((location, access))
    }
}

/// In a local cluster, `save` asks whichever master responds first, so any of their directories may have the newest backup.
async fn with_newest_backup(masters: &[MasterDir], access: &Access) -> Option<Location> {
    let mut found = Vec::new();
    for master in masters.iter().rev() {
        let location = Location::of_directory(&master.dir.join(BACKUPS_DIR));
        // If no directory can be read, the first master's is taken, and the caller reports its error.
        let entries = async { location.open(access).ok()?.list().await.ok() }.await;
        found.push((entries.into_iter().flatten().map(|entry| entry.name.time).max(), location));
    }
    found.into_iter().max_by_key(|(newest, _)| *newest).map(|(_, location)| location)
}

async fn list_at(source: &SourceArgs) -> Result<Backups> {
    let (location, access) = source.resolve().await?;
    let location = location.split().0;
    Backups::read(&location, &location.open(&access)?).await
}

/// With a master's directory, it works while that master is down.
async fn list(mut source: SourceArgs, target: &ClusterArgs) -> Result<Backups> {
    if source.url.is_none() {
        source.admin = match target.find()? {
            Credentials::Directory(admin) => admin,
            Credentials::Kubeconfig(access) => {
                let has_flags = source.bucket.backup_credentials.is_some() || source.bucket.backup_ca_file.is_some();
                ensure!(!has_flags, "the masters use their own credentials and CA: to use these, name the bucket");
                return session::request(&access, BACKUP_LIST_PATH).await;
            }
        };
    }
    list_at(&source).await
}

fn table(Backups { location, items }: &Backups) -> String {
    if items.is_empty() {
        return format!("There is no backup in {location}.");
    }
    let mut rows = vec![["NAME", "AGE", "BYTES"].map(str::to_owned).to_vec()];
    for ListedBackup { name, time, bytes } in items {
        let seconds = u64::try_from(apimachinery::clock::now().duration_since(*time).as_secs());
        rows.push(vec![name.clone(), seconds.map_or_else(|_| "in the future".to_owned(), age), bytes.to_string()]);
    }
    format!("In {location}:\n{}", align(&rows))
}

async fn restore_namespace(args: &NamespaceArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let connection = Connection::find(&args.target)?;
    let source = SourceArgs { url: args.from.clone(), bucket: args.bucket.clone(), admin: AdminArgs::of(&connection) };
    let key = source.admin.recovery_key(args.recovery_key.clone(), "give --recovery-key and --from")?;
    if args.from.is_none()
        && source.admin.dir.is_some()
        && let Err(error) = save_recent_deletion(args, &source).await
    {
        say(&format!("warning: cannot save the objects that were deleted last: {error:#}"));
    }
    let (url, access) = source.resolve().await.context("give --from")?;
    restore_namespace::run(args, &connection, &Source { url, access, key }, say).await
}

/// Makes a backup if the namespace was deleted after the last one, and the store's history still has its objects.
async fn save_recent_deletion(args: &NamespaceArgs, source: &SourceArgs) -> Result<()> {
    let Some(deleted) = restore_namespace::recent_deletion(args, &connect(&args.target).await?).await? else {
        return Ok(());
    };
    let is_saved = list_at(source).await.is_ok_and(|backups| backups.items.iter().any(|backup| backup.time > deleted));
    if is_saved { Ok(()) } else { save(&Session::of_directory(&source.admin).await?, &mut |_| ()).await }
}

async fn restore(args: &RestoreArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    restore::prepare_dir(&args.dir)?;
    let mut backup = Backup::fetch(&args.url, &args.bucket.access(), RecoveryKey::read(&args.recovery_key)?).await?;
    backup.saved.set_takes_over(args.take_over);
    say(&backup.describe());
    backup.volumes(&args.bucket.access()).await.inspect(|text| say(text));
    let master = backup.saved.plant(&args.dir, &args.master, None, say).await?;
    let files_dir = args.dir.join(restore::FILES_DIR);
    let settings = backup.settings(&files_dir, |key| !is_credential(key))?;
    let credentials = backup.settings(&files_dir, is_credential)?;
    backup.left_out().inspect(|text| say(text));
    say(&format!(
        "{dir} holds the new master {}. Start it with `kontiki install server --dir {dir}`; further masters join it with a token.",
        master.name,
        dir = args.dir.display()
    ));
    if !settings.0.is_empty() {
        say(&format!(
            "The saved masters had these settings, for its configuration file:\n{}",
            settings.to_text("").trim_end()
        ));
    }

    if !credentials.0.is_empty() {
        let file = files_dir.join("alerts.yaml");
        kontiki_host::files::private_folder(&files_dir)?;
        kontiki_host::files::write_durably(&file, credentials.to_text("").as_bytes(), 0o600)?;
        say(&format!("The lines with their URLs for alerts, which are credentials, are in {}.", file.display()));
    }
    Ok(())
}
