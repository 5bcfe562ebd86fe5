//! `kontiki snapshot`: backups of the store, in the format of Raft snapshots.
//!
//! A backup holds everything that the store holds, Secrets encrypted as they are there. It does not hold the master key, nor
//! the CAs' keys and the service account key unless they were rotated: a restore takes those from a master's directory or a copy
//! of one.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use kontiki_master::MasterArgs;
use kontiki_pki::{identity::Master, keys, master_key, random};
use store::{
    View,
    restore::{self, Contents, Heir},
};

use crate::connection::{self, Connection, TargetArgs};

mod source;

use source::Source;

/// Where a cluster says which authority its pods are to trust. Only administrators write in that namespace.
const ROOT_CA_KEY: &[u8] = b"/registry/configmaps/kube-system/kube-root-ca.crt";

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
    Restore(RestoreArgs),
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
        SnapshotCommand::Restore(args) => {
            let master = restore(&args, say).await?;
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
            Err(error) => failures.push(format!("{name}: {}", connection::describe_failure(&error))),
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
            fs::rename(&unfinished, file).with_context(|| format!("cannot write {}", file.display()))?;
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

fn folder_of(file: &Path) -> &Path {
    match file.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    }
}

/// Reads and checks a whole backup.
async fn inspect(file: &Path) -> Result<(View, Contents)> {
    let file = file.to_path_buf();
    Ok(tokio::task::spawn_blocking(move || restore::inspect(&file)).await??)
}

/// What a backup holds, as text.
fn describe(file: &Path, contents: &Contents) -> Result<String> {
    let Contents { owner, position, revision, compacted, keys, past, leases, bytes, hash, members } = contents;
    let size = fs::metadata(file).with_context(|| format!("cannot read {}", file.display()))?.len();
    let writer = members.iter().find(|member| member.id == owner.member_id).map_or("a former member", |m| &m.name);
    let mut names: Vec<_> = members.iter().map(|member| member.name.as_str()).collect();
    names.sort_unstable();
    Ok(format!(
        "{file}: {size} bytes, whole and undamaged\n\
         cluster    {cluster:016x}, written by {writer} ({member:016x})\n\
         revision   {revision}, compacted below {compacted}\n\
         log        term {term}, index {index}\n\
         holds      {keys} keys, {past} older versions, {leases} leases; {bytes} bytes\n\
         hash       {hash:032x}\n\
         members    {names}",
        file = file.display(),
        cluster = owner.cluster_id,
        member = owner.member_id,
        term = position.term,
        index = position.index,
        names = names.join(", "),
    ))
}

/// The keys of a cluster, from the directory of one of its masters.
struct Keys {
    master: Master,
    shared: keys::Keys,
    master_key: [u8; 32],
}

impl Keys {
    fn load(folder: &Path) -> Result<Self> {
        let load = || -> Result<Self> {
            Ok(Self {
                master: Master::load(folder)?
                    .with_context(|| format!("there is no master.json in {}", folder.display()))?,
                shared: keys::Keys::load(&folder.join("pki"))?,
                master_key: master_key::read(folder)?,
            })
        };
        load().context(
            "a restore needs the cluster's keys, which no backup holds: name with --keys-from the directory of \
             one of its masters, or a copy of master.json, master.key and pki/ from there",
        )
    }

    /// Keys of another cluster would make a cluster whose nodes and Secrets are lost.
    fn check(&self, view: &View, contents: &Contents) -> Result<()> {
        let (ours, theirs) = (&self.master.settings, contents.owner.cluster_id);
        ensure!(
            ours.cluster_id == theirs || ours.predecessors.contains(&theirs) || self.are_trusted_in(view),
            "the backup is of cluster {theirs:016x}, the keys are of cluster {:016x}: name the directory of one \
             of its masters",
            ours.cluster_id
        );
        let unopened = master_key::unopened(&self.master_key, view);
        if let Some(name) = unopened.context("the encryption keys of Secrets cannot be read from the backup")? {
            bail!(
                "this master.key does not open {name} of the backup, so its Secrets would be lost: name the folder of a master \
                 with the master key of that time"
            );
        }
        Ok(())
    }

    /// A restore or a recovery since the keys were saved has given the cluster an id that they do not know, and left its authority.
    fn are_trusted_in(&self, view: &View) -> bool {
        let published = view.get(ROOT_CA_KEY).and_then(|row| {
            let json = row.value.strip_prefix(&[api::stored::FORMAT_JSON])?;
            serde_json::from_slice::<serde_json::Value>(json).ok()
        });
        published.is_some_and(|map| {
            map["data"]["ca.crt"].as_str().is_some_and(|it| it.contains(&self.shared.authorities.cluster.cert))
        })
    }
}

/// Makes the directory of a new master that begins with a backup.
pub async fn restore(args: &RestoreArgs, say: &mut dyn FnMut(&str)) -> Result<Master> {
    kontiki_master::ensure_empty(&args.dir)?;
    let mut keys = Keys::load(&args.keys_from)?;
    let (view, contents) = inspect(&args.file).await?;
    // Keys that were rotated after the directory was copied are in the backup, under the same master key.
    let rotated = view.get(keys::ROW.as_bytes()).map(|row| keys.shared.newer(&row.value, &keys.master_key));
    if let Some(Ok(Some(newer))) = &rotated {
        keys.shared = newer.clone();
    }
    keys.check(&view, &contents)?;
    rotated.transpose()?;
    let mut settings = keys.master.settings.succeeded(random::random_id()?);
    if !settings.predecessors.contains(&contents.owner.cluster_id) {
        settings.predecessors.push(contents.owner.cluster_id);
    }
    let master = kontiki_master::describe(&args.master, settings, random::random_id()?, true)?;
    let (data, heir) = (args.dir.join("data"), heir(&master));
    let skip =
        args.skip_revisions.unwrap_or_else(|| restore::revisions_to_skip(contents.revision, api::clock::system_time()));
    kontiki_host::files::private_folder(&args.dir)?;
    let target = data.clone();
    let made = async {
        let planted = tokio::task::spawn_blocking(move || restore::plant(&target, &view, &heir, skip)).await??;
        kontiki_master::save(&args.dir, &master, &keys.shared, &keys.master_key)?;
        anyhow::Ok(planted)
    };
    let planted = match made.await {
        Ok(planted) => planted,
        Err(error) => {
            // So that the same command works once the reason is gone. The reason is worth telling, not what could not be removed.
            drop(fs::remove_dir_all(&data));
            return Err(error);
        }
    };
    say(&format!(
        "Restored {} keys at revision {} as {}; the new cluster is {:016x}, and masters of {:016x} are refused.",
        planted.keys, contents.revision, planted.revision, planted.owner.cluster_id, contents.owner.cluster_id
    ));
    Ok(master)
}

/// The store's member of a master.
pub(crate) fn heir(master: &Master) -> Heir {
    Heir {
        cluster_id: master.settings.cluster_id,
        member_id: master.member_id,
        name: master.name.clone(),
        peer_url: master.url(master.ports.peer),
        client_url: master.url(master.ports.client),
    }
}
