//! `kontiki backup restore-namespace`: brings one namespace back from a backup, with its volumes (docs/decisions/0115).

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    path::PathBuf,
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::text::printable;
use apimachinery::view::metadata;
use clap::Args;
use http::Method;
use jiff::Timestamp;
use kontiki_access::{
    connection::{Connection, TargetArgs},
    output::counted,
};
use kontiki_api::{
    repository::{Catalog, Listed},
    snapshot::Snapshot,
};
use kontiki_backup::{location::Location, restic::Repository};
use kontiki_master::BucketArgs;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

pub(crate) use self::saved::Source;
use self::{
    apply::{NAMESPACES, Restore, VOLUMES, restores_path},
    claims::{Storage, when},
    object::{CLAIMS, Names, RESTORING},
    plan::{Live, Plan, Request},
    saved::Saved,
};
use crate::{
    cluster::{Cluster, has_code, into_items},
    volume::{catalog, trash::NODE_TIMEOUT},
    volume_objects::annotation,
};

mod apply;
mod claims;
mod object;
mod plan;
mod saved;
#[cfg(test)]
mod tests;

/// Between two looks at a cluster whose nodes are putting volumes into their trash.
const SURVEY_PAUSE: Duration = Duration::from_secs(1);

/// Flags of `kontiki backup restore-namespace`.
#[derive(Args, Clone, Debug)]
pub(crate) struct NamespaceArgs {
    /// The namespace's name in the backup
    #[arg(value_parser = namespace_name)]
    name: String,
    /// A backup, or a directory or s3://BUCKET/PREFIX?endpoint=URL to take the newest with the namespace from [default: this
    /// master's --backup-to, or else its own backups; in a local cluster, those of the master that has the newest]
    #[arg(long, value_name = "URL")]
    pub(crate) from: Option<Location>,
    /// The file with the recovery key, or - for the standard input [default: the key of this machine's master]
    #[arg(long, value_name = "FILE")]
    pub(crate) recovery_key: Option<PathBuf>,
    /// If several namespaces have had the name, the UID of the one to restore
    #[arg(long)]
    uid: Option<String>,
    /// Restore it under this name
    #[arg(long = "as", value_name = "NAME", value_parser = namespace_name)]
    other_name: Option<String>,
    /// Print the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// If another namespace has the name, add the objects that it lacks
    #[arg(long)]
    merge: bool,
    /// Create these claims without their data
    #[arg(long, value_name = "CLAIM", value_delimiter = ',')]
    empty: Vec<String>,
    /// Fill each of these claims from this backup [default: its volume in the trash, or else its newest backup]
    #[arg(long, value_name = "CLAIM=ID", value_delimiter = ',')]
    backup: Vec<String>,
    /// Leave these objects out
    #[arg(long, value_name = "RESOURCE[/NAME]", value_delimiter = ',')]
    exclude: Vec<String>,
    #[command(flatten)]
    pub(crate) bucket: BucketArgs,
    #[command(flatten)]
    pub(crate) target: TargetArgs,
}

fn namespace_name(text: &str) -> Result<String, &'static str> {
    let rule = "give a namespace's name: at most 63 lowercase letters, digits and inner hyphens";
    apimachinery::names::dns1123_label(text).is_empty().then(|| text.to_owned()).ok_or(rule)
}

/// When a namespace of the name was last deleted, if the store's history still shows that. A backup that is made now then holds it.
pub(crate) async fn recent_deletion(args: &NamespaceArgs, cluster: &Cluster) -> Result<Option<Timestamp>> {
    #[derive(Deserialize)]
    struct History {
        /// The newest is first.
        versions: Vec<Version>,
    }
    #[derive(Deserialize)]
    struct Version {
        /// A deletion has none.
        object: Option<Value>,
    }

    let history = cluster.get(&format!("{NAMESPACES}/{}?history=100", args.name)).await?;
    let history = history.and_then(|history| serde_json::from_value::<History>(history).ok());
    let mut namespaces = history.into_iter().flat_map(|history| history.versions).filter_map(|version| version.object);
    Ok(namespaces.find_map(|namespace| metadata(&namespace).deletion_timestamp().as_time()))
}

pub(crate) async fn run(
    args: &NamespaceArgs,
    connection: &Connection,
    source: &Source,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    let names = Names { source: &args.name, target: args.other_name.as_deref().unwrap_or(&args.name) };
    let request = Request { names, merges: args.merge, empty: &args.empty, excluded: &args.exclude };
    let cluster = Cluster::connect(connection, "kontiki-restore").await?;
    let path = format!("{NAMESPACES}/{}", names.target);
    let present = cluster.get(&path).await?;
    let unfinished = present.as_ref().map(|it| annotation(it, RESTORING)).filter(|file| !file.is_empty());
    let saved = saved::find(source, names.source, args.uid.as_deref(), unfinished).await?;
    say(&format!("Objects of {}: {}, made {}", names.source, saved.file, when(saved.made)));
    say(&format!("Into {} at {}:", names.target, connection.api()?.servers.first().map_or("", String::as_str)));

    let mut live = survey(&cluster, &saved, request).await?;
    let deadline = Instant::now() + NODE_TIMEOUT;
    while Plan::new(&saved, &live, request).is_early && Instant::now() < deadline {
        sleep(SURVEY_PAUSE).await;
        live = survey(&cluster, &saved, request).await?;
    }
    let needs_key = open_with_saved_key(&mut live.storage, &saved, source).await;
    let chosen = args.backup.iter().map(|choice| live.storage.choose(choice)).collect::<Result<Vec<_>>>()?;
    let mut plan = Plan::new(&saved, &live, request);
    plan.require_filling(&chosen);
    if needs_key {
        plan.notes
            .push("this cluster is given the saved cluster's recovery key, to read its volumes' backups".to_owned());
    }
    if let Some(restore) = plan.volume_restore(names, saved.uid()) {
        match cluster.send(Method::POST, &format!("{}?dryRun=All", restores_path()), Some(&json!(restore))).await {
            Err(error) if !has_code(&error, 409) => {
                plan.obstacles.push(format!("no volume can be restored: {error:#}"))
            }
            Ok(_) | Err(_) => {}
        }
    }
    say(&plan.describe());
    let obstacles = Vec::from_iter(plan.obstacles.iter().map(|it| printable(it)));
    ensure!(obstacles.is_empty(), "nothing was changed:\n  {}", obstacles.join("\n  "));
    if args.dry_run {
        say("This was a dry run, so nothing was changed.");
        return Ok(());
    }

    if needs_key {
        catalog::add_key(&cluster, &saved.key).await?;
    }
    let mut restore = Restore { cluster: &cluster, names, say };
    let uid = restore.begin(&saved, live.namespace.as_ref()).await?;
    restore.recover_volumes(&plan).await?;
    let created = restore.create_objects(&plan, &uid).await?;
    (restore.say)(&format!("Created {}.", counted(created, "object")));
    restore.await_volumes(&plan, &uid).await?;
    ensure!(
        !plan.is_partial,
        "the saved objects are back, but a newer backup of a volume was left out: see the notes above"
    );
    say(&format!("The namespace {} is restored.", names.target));
    Ok(())
}

/// Reads what the plan depends on.
async fn survey(cluster: &Cluster, saved: &Saved, request: Request<'_>) -> Result<Live> {
    let Names { source, target } = request.names;
    let wanted = || saved.objects.iter().filter(|object| request.reason_to_omit(object).is_none());
    let mut lists = BTreeMap::new();
    for object in wanted() {
        if let Entry::Vacant(entry) = lists.entry(object.collection(target)) {
            let list = cluster.get(entry.key()).await.with_context(|| format!("cannot list {}", object.resource()))?;
            let named = |it: Value| (metadata(&it).name().to_owned(), it);
            entry.insert(list.map(|list| BTreeMap::from_iter(into_items(list).into_iter().map(named))));
        }
    }
    let needs = wanted().flat_map(|object| plan::needs(object).into_keys());
    let mut absent = BTreeSet::new();
    for path in BTreeSet::from_iter(needs.chain(saved.referrers.iter().map(plan::referrer_path))) {
        if cluster.get(&path).await?.is_none() {
            absent.insert(path);
        }
    }
    // A PersistentVolume goes only after its node has reported it in the trash, so this order of the lists misses none.
    let mut storage = Storage {
        volumes: cluster.list(VOLUMES).await?,
        nodes: cluster.nodes().await?,
        classes: cluster.list("/apis/storage.k8s.io/v1/storageclasses").await?,
        chosen: Vec::new(),
        catalog: Ok(Catalog::default()),
    };
    if wanted().any(|object| object.is(CLAIMS)) {
        storage.catalog = catalog::fetch(cluster, Some(source), None).await.map_err(|error| format!("{error:#}"));
    }
    Ok(Live {
        namespace: cluster.get(&format!("{NAMESPACES}/{target}")).await?,
        objects: lists.into_iter().filter_map(|(path, list)| Some((path, list?))).collect(),
        absent,
        storage,
    })
}

/// A new cluster cannot open the old one's repositories until it has that key, which a dry run must not give it. So they are
/// read beside the backup. Returns whether there are any such.
async fn open_with_saved_key(storage: &mut Storage, saved: &Saved, source: &Source) -> bool {
    let mut needs_key = false;
    for listed in storage.catalog.iter_mut().flat_map(|catalog| &mut catalog.items) {
        let Some(error) = listed.error.clone().filter(|_| listed.backups.is_empty()) else { continue };
        match read_repository(listed, saved, source).await {
            Ok(backups) => (listed.backups, listed.error, needs_key) = (backups, None, true),
            Err(why) => listed.error = Some(format!("{error}; {why:#}")),
        }
    }
    needs_key
}

async fn read_repository(listed: &Listed, saved: &Saved, source: &Source) -> Result<Vec<Snapshot>> {
    let (location, name) = (saved.file.split().0, listed.repository.to_string());
    let storage = location.open(&source.access)?;
    let repository = Repository::new(&storage, &name);
    let Some(header) = repository.header().await? else {
        bail!("{location} does not have them: give --from the place that was the masters' --backup-to");
    };
    let key = repository.open(&header, &[saved.key.repository_password(&name)]).await?;
    let key = key.context("the key of the saved cluster does not open them either")?;
    let mut backups = Vec::new();
    for id in repository.ids("snapshots").await? {
        if let Some(json) = repository.snapshot(&key, &id).await? {
            let mut backup: Snapshot = serde_json::from_slice(&json)?;
            backup.id = id;
            backups.extend(backup.is_good().then_some(backup));
        }
    }
    backups.sort_by_key(|backup| backup.time);
    Ok(backups)
}
