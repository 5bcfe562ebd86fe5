//! Scheduled and requested backups.
//!
//! Each master saves its own state to its directory, once a quorum has confirmed that it is current. For `--backup-to`, the
//! listing there decides: a master uploads when the cluster's newest backup is an interval old, and a follower waits a little
//! longer than the leader. So one copy arrives, whichever masters run, and every master keeps testing its credentials.
//!
//! No failure here stops the master. It is logged, published in the master's row and in its metrics, and retried.

use std::{
    fs::{File, TryLockError},
    os::unix::fs::MetadataExt as _,
    path::Path,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result};
use apiserver::ApiServer;
use jiff::Timestamp;
use kontiki_access::backup_record::{MASTERS, Place, REQUESTS, Record, Saved, row};
use kontiki_backup::{
    location::{Location, Storage},
    name::Entry,
    retention::newest_first,
};
use kontiki_host::files::{self, PathContext as _};
use kontiki_pki::records;
use store::{Proposal, Store};
use tokio::time::Instant;

pub(crate) use self::local::Local;
use self::metrics::Metrics;
use crate::origin::Origin;

mod local;
mod metrics;
pub(crate) mod routes;

/// The directory for backups in a master's directory.
pub const BACKUPS_DIR: &str = "backups";
/// How often the schedule and the requests are looked at.
const POLL: Duration = Duration::from_secs(1);
/// The pause after a failure doubles from the first to the second, and never exceeds the interval.
const RETRY: (Duration, Duration) = (Duration::from_secs(15), Duration::from_secs(300));
/// The longest that a follower leaves an upload to the leader.
const FOLLOWER_DELAY_MAX: Duration = Duration::from_secs(300);

/// Keeps the master of this directory from uploading, until the result is dropped or this process ends.
pub fn hold_uploads(master_dir: &Path) -> Result<File> {
    let dir = master_dir.join(BACKUPS_DIR);
    files::private_folder(&dir)?;
    let hold = File::open(&dir).and_then(|file| file.lock().map(|()| file));
    hold.cannot("lock", &dir)
}

fn are_uploads_held(dir: &Path) -> bool {
    File::open(dir).is_ok_and(|dir| matches!(dir.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Saves and sends backups whenever they are due.
pub(crate) async fn run(local: Arc<Local>, api: ApiServer) -> Result<()> {
    let mut schedule = Schedule::new(local);
    let metrics = Metrics::register(&api);
    loop {
        schedule.turn(&metrics).await;
        store::polls::wait(POLL).await;
    }
}

/// When a location is looked at next.
struct Timer {
    /// `None` without a schedule.
    due: Option<Instant>,
    pause: Duration,
    /// A backup is to be made, however new the last one is.
    is_owed: bool,
}

impl Timer {
    fn now() -> Self {
        Self { due: Some(Instant::now()), pause: RETRY.0, is_owed: false }
    }

    fn owe(&mut self) {
        (self.due, self.is_owed) = (Some(Instant::now()), true);
    }

    fn is_due(&self) -> bool {
        self.due.is_some_and(|due| due <= Instant::now())
    }

    /// Notes the outcome of an attempt, which says how long the location needs no further backup.
    fn note(&mut self, outcome: Result<Option<Duration>>, every: Option<Duration>, place: &mut Place) {
        let wait = match outcome {
            Ok(wait) => {
                (place.error, self.pause, self.is_owed) = (None, RETRY.0, false);
                wait
            }
            Err(error) => {
                let (error, wait) = (format!("{error:#}"), self.pause.min(every.unwrap_or(RETRY.1)));
                tracing::error!(error, location = place.location, "a backup failed");
                (place.error, self.pause) = (Some(error), (2 * self.pause).min(RETRY.1));
                Some(wait)
            }
        };
        self.due = wait.map(|wait| Instant::now() + wait);
    }
}

/// How long a backup of this time is still new enough; zero if there is none, or if a wrong clock has dated it.
fn fresh_for(made: Option<Timestamp>, every: Duration, now: Timestamp) -> Duration {
    // Another master's clock may be a little ahead.
    let distance = made.map(|made| now.duration_since(made).unsigned_abs());
    distance.map_or(Duration::ZERO, |distance| every.saturating_sub(distance))
}

struct Schedule {
    local: Arc<Local>,
    record: Record,
    local_timer: Timer,
    remote_timer: Timer,
    /// The revision of the last request that was carried out.
    answered: i64,
    /// When to try again to write the record, if that has failed.
    publish_due: Option<Instant>,
    /// Whether this process has made a backup. An earlier one may have other settings, and other recipients.
    has_saved: bool,
    /// Whether the cluster was a restored copy at the last turn.
    is_copy: bool,
    /// Why expired backups could not be deleted after the last upload.
    prune_error: Option<String>,
}

impl Schedule {
    fn new(local: Arc<Local>) -> Self {
        let place = |location: &Location| Place { location: location.to_string(), ..Place::default() };
        let record = Record {
            every_seconds: local.args.every().map(|every| every.as_secs()),
            has_recipients: !local.args.backup_recipient.is_empty(),
            local: place(&local.location()),
            remote: local.args.destination().map(place),
            ..Record::default()
        };
        let (mut local_timer, mut remote_timer) = (Timer::now(), Timer::now());
        let is_rekeyed = stored_record(&local).is_some_and(|it| it.has_recipients != record.has_recipients);
        if is_rekeyed && record.every_seconds.is_some() {
            local_timer.owe();
            remote_timer.owe();
        }
        Self {
            local,
            record,
            local_timer,
            remote_timer,
            answered: 0,
            publish_due: None,
            has_saved: false,
            is_copy: false,
            prune_error: None,
        }
    }

    async fn turn(&mut self, metrics: &Metrics) {
        let (store, every) = (self.local.store.clone(), self.local.args.every());
        let request = store.view().get(row(REQUESTS, self.local.master.member_id).as_bytes());
        let request = request.map(|row| row.mod_revision).filter(|revision| *revision != self.answered);
        if request.is_some() {
            self.local_timer.owe();
            self.remote_timer.owe();
        }
        let is_copy = Origin::of(&store.view()).is_ok_and(|origin| origin.is_copy());
        if std::mem::replace(&mut self.is_copy, is_copy) && !is_copy {
            self.remote_timer.due = Some(Instant::now());
        }
        let saves = self.local_timer.is_due();
        let sends = self.record.remote.is_some() && self.remote_timer.is_due() && !are_uploads_held(&self.local.dir());
        let publishes = self.publish_due.is_some_and(|due| due <= Instant::now());
        // A master that is cut off would give an old state a new date, and one with a wrong clock any state a wrong one.
        let misdates = matches!(store.withdrawal(), Some(store::Symptom::Clock { .. }));
        if !(saves || sends || publishes) || misdates || store.read_index().await.is_err() {
            return;
        }
        if saves {
            let outcome = self.save(self.local_timer.is_owed).await;
            self.local_timer.note(outcome, every, &mut self.record.local);
        }
        if sends && let Some(mut place) = self.record.remote.take() {
            place.last_good = place.last_good.take().or_else(|| self.reported_before(&place.location));
            let outcome = self.send(&mut place, self.remote_timer.is_owed).await;
            self.remote_timer.note(outcome, every, &mut place);
            self.record.remote = Some(place);
        }
        self.answered = request.unwrap_or(self.answered);
        metrics.observe(&self.record);
        let published = self.publish(&store).await;
        let published = published.inspect_err(|error| tracing::debug!(%error, "cannot report on backups"));
        self.publish_due = published.is_err().then(|| Instant::now() + RETRY.0);
    }

    /// What this master knew of a location before it was restarted, for the case that it cannot look now.
    fn reported_before(&self, location: &str) -> Option<Saved> {
        stored_record(&self.local)?.remote.filter(|it| it.location == location)?.last_good
    }

    /// The newest local backup, which is made now unless one is newer than `age_max`.
    async fn local_backup(&mut self, age_max: Option<Duration>) -> Result<Option<Entry>> {
        let local = self.local.clone();
        let mut newest = tokio::task::spawn_blocking(move || local.newest()).await??;
        self.record.local.last_good = newest.as_ref().map(|entry| saved(&self.local.location(), entry));
        let made = newest.as_ref().map(|entry| entry.name.time);
        if age_max.is_some_and(|age_max| fresh_for(made, age_max, apimachinery::clock::now()).is_zero()) {
            let confirmed = self.local.store.read_index().await.ok();
            confirmed.context("no quorum confirms the state; start the other masters")?;
            let local = self.local.clone();
            let entry = tokio::task::spawn_blocking(move || local.save()).await??;
            tracing::info!(file = %entry.name, bytes = entry.bytes, "saved a backup");
            self.record.local.last_good = Some(saved(&self.local.location(), &entry));
            (newest, self.has_saved) = (Some(entry), true);
        }
        Ok(newest)
    }

    async fn save(&mut self, is_owed: bool) -> Result<Option<Duration>> {
        let every = self.local.args.every();
        let newest = self.local_backup(if is_owed { Some(Duration::ZERO) } else { every }).await?;
        Ok(every.map(|every| fresh_for(newest.map(|entry| entry.name.time), every, apimachinery::clock::now())))
    }

    async fn send(&mut self, place: &mut Place, is_owed: bool) -> Result<Option<Duration>> {
        let local = self.local.clone();
        let Some(location) = local.args.destination() else { return Ok(None) };
        let storage = local.args.open(location)?;
        let mut entries = storage.list().await?;
        Origin::of(&local.store.view())?.check(location, &entries)?;
        entries.retain(|entry| entry.name.cluster_id == local.master.settings.cluster_id);
        newest_first(&mut entries, apimachinery::clock::now() + FOLLOWER_DELAY_MAX);
        place.last_good = entries.first().map(|entry| saved(location, entry));
        let is_leader = local.store.status().leader == Some(local.master.member_id);
        let delay = |every: Duration| if is_leader { Duration::ZERO } else { (every / 2).min(FOLLOWER_DELAY_MAX) };
        let period = local.args.every().map(|every| every + delay(every));
        let fresh = |place: &Place| {
            let made = place.last_good.as_ref().and_then(|saved| Timestamp::from_second(saved.time).ok());
            period.map(|period| fresh_for(made, period, apimachinery::clock::now()))
        };
        if is_owed || fresh(place) == Some(Duration::ZERO) {
            // A request has just been given a local backup, unless that failed. Retries share one.
            let age_max = match is_owed {
                true => self.record.local.error.as_ref().map(|_| Duration::ZERO),
                false if !self.has_saved => Some(Duration::ZERO),
                false => local.args.every().map(|every| every / 2),
            };
            let entry = self.local_backup(age_max).await?.context("the local backup is gone; try again")?;
            let file = File::open(local.dir().join(entry.name.to_string()))?;
            // So that a lower --backup-keep makes room in a full location. A failure shows after the upload.
            drop(self.prune(&storage, entries.clone()).await);
            storage.put(&entry.name, file).await?;
            tracing::info!(file = %entry.name, %location, "sent a backup");
            place.last_good = Some(saved(location, &entry));
            entries.retain(|other| other.name != entry.name);
            entries.push(entry);
            self.prune_error = self.prune(&storage, entries).await.err().map(|error| format!("{error:#}"));
        }
        place.warning = self.shares_a_disk(location).await.or_else(|| self.prune_error.clone());
        Ok(fresh(place))
    }

    async fn prune(&self, storage: &Storage, entries: Vec<Entry>) -> Result<()> {
        let retention = self.local.args.retention();
        for entry in retention.expired(entries, apimachinery::clock::now() + FOLLOWER_DELAY_MAX, u64::MAX) {
            storage.delete(&entry.name).await?;
            tracing::info!(file = %entry.name, ?retention, "deleted an expired backup at --backup-to");
        }
        Ok(())
    }

    /// The mount point of a file system that is not mounted takes backups without complaint.
    async fn shares_a_disk(&self, location: &Location) -> Option<String> {
        let is_same = device(location.directory()?).await? == device(&self.local.dir()).await?;
        is_same.then(|| {
            format!("{location} is on the same file system as the master's data; mount another machine's storage there")
        })
    }

    /// Writes this master's row, and removes the request that it answers and the rows of former members.
    async fn publish(&self, store: &Store) -> Result<()> {
        let (own, view) = (self.local.master.member_id, store.view());
        let (key, value) = (row(MASTERS, own), serde_json::to_vec(&self.record)?);
        let mut changes = Vec::new();
        if view.get(key.as_bytes()).is_none_or(|row| row.value != value) {
            changes.push(records::put(&key, value));
        }
        let (members, request) = (store.members(), row(REQUESTS, own));
        for prefix in [MASTERS, REQUESTS] {
            for found in records::rows(&view, prefix)? {
                let key = String::from_utf8_lossy(&found.key);
                let is_answered = key == request && found.mod_revision == self.answered;
                if is_answered || (key != row(prefix, own) && members.iter().all(|it| key != row(prefix, it.id))) {
                    changes.push(records::delete(records::one(&key)));
                }
            }
        }
        if !changes.is_empty() {
            let unchanged = records::unchanged(&request, view.get(request.as_bytes()).as_ref());
            let written = store.txn(records::txn(vec![unchanged], changes), Proposal::default()).await?;
            anyhow::ensure!(written.succeeded, "a request came in between");
        }
        Ok(())
    }
}

fn stored_record(local: &Local) -> Option<Record> {
    serde_json::from_slice(&local.store.view().get(row(MASTERS, local.master.member_id).as_bytes())?.value).ok()
}

async fn device(path: &Path) -> Option<u64> {
    tokio::fs::metadata(path).await.ok().map(|metadata| metadata.dev())
}

fn saved(location: &Location, entry: &Entry) -> Saved {
    Saved {
        file: location.join(&entry.name.to_string()).to_string(),
        time: entry.name.time.as_second(),
        bytes: entry.bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn the_interval_runs_from_the_newest_backup() {
        let now = Timestamp::UNIX_EPOCH + 100 * HOUR;
        assert_eq!(fresh_for(Some(now - HOUR), 3 * HOUR, now), 2 * HOUR);
        assert_eq!(fresh_for(Some(now + HOUR), 3 * HOUR, now), 2 * HOUR);
        for made in [None, Some(now - 3 * HOUR), Some(now + 50 * HOUR)] {
            assert_eq!(fresh_for(made, 3 * HOUR, now), Duration::ZERO);
        }
    }

    #[test]
    fn uploads_are_held_only_while_the_hold_lives() {
        let dir = tempfile::tempdir().unwrap();
        let (hold, backups) = (hold_uploads(dir.path()).unwrap(), dir.path().join(BACKUPS_DIR));
        assert!(are_uploads_held(&backups));
        // A child process that another test is starting may have the descriptor for a moment.
        hold.unlock().unwrap();
        assert!(!are_uploads_held(&backups));
    }

    #[test]
    fn a_failure_is_kept_and_retried_until_an_attempt_succeeds() {
        let (mut timer, mut place) = (Timer::now(), Place::default());
        timer.owe();
        for _ in 0..10 {
            timer.note(Err(anyhow::anyhow!("it is gone")), Some(HOUR), &mut place);
        }
        assert_eq!((place.error.as_deref(), timer.pause), (Some("it is gone"), RETRY.1));
        assert!(timer.due.is_some_and(|due| due <= Instant::now() + RETRY.1));
        assert!(timer.is_owed, "the retry must make a backup, even if the last is still new enough");
        timer.note(Ok(None), None, &mut place);
        assert!(!timer.is_owed);
        assert_eq!((place.error, timer.due, timer.pause), (None, None, RETRY.0));
    }
}
