//! `kontiki backup rehearse`: verifies the newest backup of the cluster, and has the nodes restore the newest of each claim.
//!
//! The command only asks and watches. There is one BackupRehearsal for all namespaces and one for each single namespace, so a run
//! by hand that succeeds also ends the alarm of a scheduled one.

use std::{collections::BTreeSet, path::PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::text::printable;
use clap::Args;
use kontiki_access::{
    connection::{Connection, TargetArgs},
    output::counted,
};
use kontiki_api::{
    activity::Activity,
    backup_rehearsal::{BackupRehearsal, BackupRehearsalSpec, BackupRehearsalStatus, Run, Trial},
    build,
    condition::{self, Condition, READY, Status},
    repository::Repository,
    volume_backup::parse_every,
};
use kontiki_backup::key::RecoveryKey;
use kontiki_host::text::align;
use kontiki_master::BucketArgs;
use kube::Resource as _;
use serde_json::json;
use tokio::time::sleep;

use super::{POLL, SourceArgs, own_master, quick_report};
use crate::{cluster::Cluster, master_dir::AdminArgs, restore::Backup, volume::backups::age_of};

#[derive(Args, Clone, Debug)]
pub(super) struct RehearseArgs {
    /// Repeat the claims' part this long after each run, such as 7d; `off` ends that [default: as it was]
    #[arg(long, value_name = "DURATION", value_parser = interval)]
    every: Option<String>,
    /// Rehearse only the claims of this namespace [default: all]
    #[arg(short, long)]
    namespace: Option<String>,
    /// The file with the recovery key, or - for the standard input [default: the key of this machine's master]
    #[arg(long, value_name = "FILE")]
    recovery_key: Option<PathBuf>,
    /// Succeed although a claim has no backup, or this machine cannot verify the cluster's own
    #[arg(long)]
    allow_partial: bool,
    #[command(flatten)]
    bucket: BucketArgs,
    #[command(flatten)]
    target: TargetArgs,
}

fn interval(text: &str) -> Result<String, String> {
    parse_every(text).map(|_| text.to_owned()).map_err(|rule| format!("it must be {rule}"))
}

pub(super) async fn run(args: &RehearseArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    let connection = Connection::find(&args.target)?;
    let admin = AdminArgs::of(&connection);
    ensure!(
        admin.dir.is_some() || args.recovery_key.is_none(),
        "--recovery-key works only with a master's --dir: elsewhere, give it to `kontiki backup verify URL`"
    );
    let cluster = Cluster::connect(&connection, "kontiki-backup").await?;
    let (path, asked) = ask(&cluster, args).await?;
    let generation = asked.metadata.generation.unwrap_or_default();
    let verified = verify(args, admin).await;
    say(&match &verified {
        Ok(Ok(description)) => format!("The cluster's newest backup is verified.\n{description}"),
        Ok(Err(why)) => format!("The cluster's own backup is NOT verified, because {why}."),
        Err(error) => {
            let failure = format!("The cluster's newest backup has FAILED: {error:#}");
            Vec::from_iter(failure.lines().map(printable)).join("\n")
        }
    });
    let (spec, run, ready) = follow(&cluster, &path, generation, say).await?;
    say(&table(&run));
    if let Some(every) = spec.every.filter(|every| every != "off") {
        say(&format!("The claims are rehearsed again every {}; `--every off` ends that.", printable(&every)));
    }
    ensure!(ready.status == Status::True, "the rehearsal has failed: {}", printable(&ready.message));
    let verified = verified.context("the cluster's newest backup cannot be restored");
    if let Err(error) = &verified {
        // The controller knows only of the claims, and has recorded a success.
        let failure =
            Condition::ready(Status::False, "ClusterBackupFailed", &format!("{error:#}"), apimachinery::clock::now());
        let earlier = asked.status.and_then(|status| status.last_success_time);
        let change = json!({"status": {"conditions": [failure], "lastSuccessTime": earlier}});
        cluster.patch(&format!("{path}/status"), &change).await.context("cannot record the failure")?;
    }
    let verified = verified?;
    ensure!(verified.is_ok() || run.restored > 0, "nothing was rehearsed: make a backup with `kontiki volume backup`");
    if !args.allow_partial {
        ensure!(
            run.without_backup == 0,
            "the rehearsal has left out the claims that have no backup: run `kontiki volume backup`, or give --allow-partial"
        );
        if let Err(why) = verified {
            bail!("the rehearsal has left out the cluster's own backup, because {why}. --allow-partial accepts that");
        }
    }
    Ok(())
}

/// Begins a run, and returns the object's path and the object as it was then.
async fn ask(cluster: &Cluster, args: &RehearseArgs) -> Result<(String, BackupRehearsal)> {
    if let Some(namespace) = &args.namespace {
        let is_name = Repository { namespace: namespace.clone(), claim: namespace.clone() }.is_valid();
        let exists = is_name && cluster.get(&format!("/api/v1/namespaces/{namespace}")).await?.is_some();
        ensure!(exists, "there is no namespace {}: see `kubectl get namespaces`", printable(namespace));
    }
    let name = args.namespace.as_ref().map_or_else(|| "all".to_owned(), |namespace| format!("namespace-{namespace}"));
    let request = Some(apimachinery::clock::now().to_string());
    let spec = build!(BackupRehearsalSpec { every: args.every.clone(), namespace: args.namespace.clone(), request });
    let (all, mut change) = (BackupRehearsal::url_path(&(), None), json!({"spec": spec}));
    change["spec"]["namespace"] = json!(args.namespace);
    let path = format!("{all}/{name}");
    let created = cluster.create(&all, &json!(BackupRehearsal::new(&name, spec))).await;
    created.context("cannot create a BackupRehearsal, which needs an administrator")?;
    let object = cluster.patch(&path, &change).await?;
    Ok((path, serde_json::from_value(object)?))
}

/// The description of the newest backup of the cluster, or why this machine cannot open it.
async fn verify(args: &RehearseArgs, admin: AdminArgs) -> Result<Result<String, &'static str>> {
    if admin.dir.is_none() {
        return Ok(Err("this needs a master's directory: run the command there, or use `kontiki backup verify URL`"));
    }
    let source = SourceArgs { url: None, bucket: args.bucket.clone(), admin };
    let key = match &args.recovery_key {
        Some(file) => file.clone(),
        None => {
            if matches!(quick_report(&source.admin).await, Ok(Some(record)) if record.has_recipients) {
                return Ok(Err("it is encrypted to --backup-recipient: give that private key as --recovery-key"));
            }
            own_master(&source.admin)?.dir
        }
    };
    let (location, access) = source.resolve().await?;
    Ok(Ok(Backup::fetch(&location, &access, RecoveryKey::read(&key)?).await?.describe()))
}

/// Tells how the run is going until it has ended.
async fn follow(
    cluster: &Cluster,
    path: &str,
    generation: i64,
    say: &mut dyn FnMut(&str),
) -> Result<(BackupRehearsalSpec, Run, Condition)> {
    say("The nodes restore the claims' newest backups to scratch space. They go on if you end this command.");
    let mut told = BTreeSet::new();
    loop {
        let Some(object) = cluster.get(path).await? else { bail!("somebody has deleted the BackupRehearsal") };
        let BackupRehearsal { spec, status, .. } = serde_json::from_value(object)?;
        let BackupRehearsalStatus { conditions, run, .. } = status.unwrap_or_default();
        let run = run.filter(|run| run.generation >= generation);
        if let Some((run, ready)) = run.zip(condition::find(&conditions, READY)) {
            if run.end_time.is_some() {
                return Ok((spec, run, ready.clone()));
            }
            let started = run.running.iter().map(|trial| format!("Restoring {} on node {}", trial.claim, trial.node));
            let is_waiting = |text: &str| Activity::from_rehearsal_status(text).is_some_and(Activity::is_waiting);
            let waits = ready.message.split("; ").filter(|it| ready.status == Status::Unknown && is_waiting(it));
            for line in started.chain(waits.map(str::to_owned)).filter(|line| told.insert(line.clone())) {
                say(&printable(&line));
            }
        }
        sleep(POLL).await;
    }
}

fn table(run: &Run) -> String {
    let mut rows = vec![["CLAIM", "BACKUP", "MADE", "NODE", "SECONDS", "BYTES", "RESULT"].map(str::to_owned).to_vec()];
    for Trial { claim, backup, backup_time, node, seconds, transferred_bytes, error, .. } in &run.results {
        let or_dash = |text: Option<String>| text.filter(|it| !it.is_empty()).unwrap_or_else(|| "-".to_owned());
        rows.push(vec![
            claim.clone(),
            or_dash(backup_time.map(|_| backup.clone())),
            or_dash(backup_time.map(|time| time.0.to_string())),
            or_dash(Some(node.clone())),
            seconds.to_string(),
            transferred_bytes.to_string(),
            error.as_ref().map_or_else(|| "verified".to_owned(), |error| format!("FAILED: {error}")),
        ]);
    }
    let mut text = if run.results.is_empty() { String::new() } else { align(&rows) };
    let seconds = run.end_time.map_or(0, |ended| ended.0.duration_since(run.start_time.0).as_secs().unsigned_abs());
    let (restored, all) = (run.restored, u64::from(run.restored) + u64::from(run.failed));
    text += &format!("Restored and verified the backups of {restored} of {} in {seconds} s.", counted(all, "claim"));
    if run.without_backup > 0 {
        let names = printable(&run.claims_without_backup.join(", "));
        text += &format!("\nClaims that have NO backup ({}): {names}", run.without_backup);
    }
    text
}

/// For `status`: when a rehearsal last succeeded.
pub(crate) async fn last_success(connection: &Connection) -> Result<String> {
    let cluster = Cluster::connect(connection, "kontiki-status").await?;
    let all: Vec<BackupRehearsal> = cluster.list_of(&BackupRehearsal::url_path(&(), None)).await?;
    let successes = all.into_iter().filter_map(|it| Some((it.status?.last_success_time?.0, it.spec.namespace)));
    let Some((time, namespace)) = successes.max_by_key(|(time, namespace)| (namespace.is_none(), *time)) else {
        return Ok("never; `kontiki backup rehearse` tries the backups".to_owned());
    };
    let scope = namespace.map(|namespace| format!(", of namespace {} only", printable(&namespace)));
    Ok(format!("{} ago{}", age_of(time), scope.unwrap_or_default()))
}
