//! Runs the host's restic on the repository of one claim. All functions block.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use apimachinery::back_off::BackOff;
use http::Method;
use kontiki_api::activity::Activity;
use kontiki_api::repository::{Repository, SESSION, Session};
use kontiki_api::snapshot::Snapshot;

use super::link::{Failure, Link};
use super::locks::OwnLocks;
use super::parts::Parts;
use super::relay::{Relay, Seen};
use crate::volumes::plugins::program::Program;
use crate::volumes::tasks::attempt::Attempt;
use crate::volumes::{AtPath as _, VolumeError, unmet};

const RESTIC: Program = Program { name: "restic", package: "restic" };
const OLDEST: Version = (0, 14, 0);
/// A break of the link, or the agent's death, loses at most two packs of this size.
const PACK_MIB: &str = "8";
const CONNECTIONS: &str = "rest.connections=2";
/// restic may read this long without finding anything new. A sparse file can be far larger than its volume.
const IDLE_MAX: Duration = Duration::from_secs(24 * 3600);
/// A backup that cannot begin has nothing to lose, so it fails early, which is loud.
const BEGIN_PATIENCE: Duration = Duration::from_secs(30);
const LOCK_PAUSE: BackOff = BackOff::millis(500, 15_000);

pub(super) type Version = (u32, u32, u32);
/// It is asked five times a second whether restic may go on.
pub(super) type Check<'a> = &'a dyn Fn() -> Result<(), VolumeError>;

/// What a repository uses of its node.
#[derive(Clone, Copy)]
pub(in crate::volumes::tasks) struct ResticContext<'a> {
    pub(in crate::volumes::tasks) attempt: &'a Attempt,
    pub(in crate::volumes::tasks) client: &'a kube::Client,
    /// The agent's directory.
    pub(in crate::volumes::tasks) state_dir: &'a Path,
    /// restic's working directory, and where its temporary files go.
    pub(in crate::volumes::tasks) directory: &'a Path,
}

impl ResticContext<'_> {
    /// Where the node keeps what it remembers of a repository.
    pub(super) fn memory_of(&self, repository: &Repository) -> PathBuf {
        self.state_dir.join("repositories").join(repository.to_string())
    }
}

/// An open repository.
pub(in crate::volumes::tasks) struct Restic<'a> {
    pub(super) attempt: &'a Attempt,
    pub(super) repository: Repository,
    pub(super) link: Link,
    pub(super) session: Session,
    pub(super) version: Version,
    pub(super) parts: Option<Arc<Parts>>,
    pub(super) own_locks: OwnLocks,
    relay: Relay,
    cache: PathBuf,
    directory: PathBuf,
}

/// How a run has ended, if it was not for the link or the caller's check.
pub(super) struct Run {
    /// `None` if restic was stopped for a missing pack, or has died.
    pub(super) code: Option<i32>,
    pub(super) output: String,
    /// For an error message.
    summary: String,
    pub(super) seen: Seen,
}

impl Run {
    pub(super) fn is_locked_out(&self) -> bool {
        self.code != Some(0) && self.output.contains("repository is already locked")
    }

    pub(super) fn error(&self) -> VolumeError {
        unmet(&self.summary)
    }

    pub(super) fn require_success(self) -> Result<Self, VolumeError> {
        if self.code == Some(0) { Ok(self) } else { Err(self.error()) }
    }
}

fn version() -> Result<Version, VolumeError> {
    let said = RESTIC.run(RESTIC.command()?.arg("version"), Duration::from_secs(120))?.require(&[0])?.output;
    let mut numbers = said.split(' ').nth(1).unwrap_or_default().split(['.', '-']).map(|it| it.parse().unwrap_or(0));
    let mut next = || numbers.next().unwrap_or(0);
    Some((next(), next(), next()))
        .filter(|version| *version >= OLDEST)
        .ok_or_else(|| unmet(format!("this node has {said:.14}: install restic 0.14 or later")))
}

async fn session(link: &Link, method: Method) -> Result<Session, Failure> {
    let said = link.fetch(method, SESSION, None).await?;
    serde_json::from_slice(&said.unwrap_or_default()).map_err(|_| Failure {
        status: None,
        message: "the masters do not serve volume backups: upgrade them".to_owned(),
    })
}

impl<'a> Restic<'a> {
    /// Fails if restic is missing, or the masters cannot read the backups' location.
    pub(in crate::volumes::tasks) fn open_to_read(
        restic_context: ResticContext<'a>,
        repository: &Repository,
        parts: Parts,
    ) -> Result<Self, VolumeError> {
        Self::open(restic_context, repository, Some(Arc::new(parts)))
    }

    /// Creates the repository if it is missing.
    pub(super) fn open_to_write(
        restic_context: ResticContext<'a>,
        repository: &Repository,
    ) -> Result<Self, VolumeError> {
        let mut restic = Self::open(restic_context, repository, None)?;
        if !restic.session.exists {
            restic.run(&["init"])?.require_success()?;
            restic.session = restic.ask(session(&restic.link, Method::POST))?;
        }
        Ok(restic)
    }

    fn open(
        restic_context: ResticContext<'a>,
        repository: &Repository,
        parts: Option<Arc<Parts>>,
    ) -> Result<Self, VolumeError> {
        let ResticContext { attempt, client, state_dir, directory } = restic_context;
        let (version, link) = (version()?, Link::new(client.clone(), repository, attempt.report.clone()));
        attempt.report.set_activity("opening the repository");
        let (mut first, method) = (link.clone(), if parts.is_some() { Method::GET } else { Method::POST });
        if parts.is_none() {
            first.patience = BEGIN_PATIENCE;
        }
        let session = attempt.block_on(session(&first, method))?.map_err(|failure| unmet(failure.message))?;
        let own_locks = OwnLocks(restic_context.memory_of(repository).join("locks"));
        let relay = attempt.block_on(Relay::start(link.clone(), own_locks.clone(), parts.clone()))??;
        let absolute = |path: &Path| std::path::absolute(path).at_path(path);
        let (cache, directory) = (absolute(&state_dir.join("restic-cache"))?, absolute(directory)?);
        let repository = repository.clone();
        Ok(Self { attempt, repository, link, session, version, parts, own_locks, relay, cache, directory })
    }

    /// Waits for a request over the link.
    pub(super) fn ask<T>(&self, request: impl Future<Output = Result<T, Failure>>) -> Result<T, VolumeError> {
        self.attempt.check()?;
        self.attempt.block_on(request)?.map_err(|failure| unmet(failure.message))
    }

    /// Whether a node is restoring from the repository now.
    pub(super) fn is_being_read(&self) -> Result<bool, VolumeError> {
        Ok(self.ask(session(&self.link, Method::GET))?.is_being_read)
    }

    pub(super) fn run(&self, arguments: &[impl AsRef<OsStr>]) -> Result<Run, VolumeError> {
        self.run_checked(arguments, &|| Ok(()))
    }

    pub(super) fn run_checked(&self, arguments: &[impl AsRef<OsStr>], own: Check<'_>) -> Result<Run, VolumeError> {
        let mut command = RESTIC.tied_command()?;
        command.args(["--quiet", "--cleanup-cache", "--option", CONNECTIONS]).current_dir(&self.directory);
        if self.version >= (0, 17, 1) {
            // Only the link knows whether a request is stuck.
            command.arg("--stuck-request-timeout=24h");
        }
        command.args(arguments).env("RESTIC_REPOSITORY", &self.relay.url).env("RESTIC_PACK_SIZE", PACK_MIB);
        command.env("RESTIC_PASSWORD", &self.session.password).env("RESTIC_KEY_HINT", &self.session.key_hint);
        command.env("RESTIC_CACHE_DIR", &self.cache).env("TMPDIR", &self.directory).env("TZ", "UTC");
        self.relay.begin(arguments.first().is_some_and(|first| first.as_ref() == "backup"));
        let mut moved = (0, Instant::now());
        let ended = RESTIC.supervise(&mut command, Duration::MAX, &mut || {
            let bytes = self.attempt.report.progress().transferred_bytes;
            if bytes != moved.0 {
                moved = (bytes, Instant::now());
            }
            if self.relay.is_hopeless() || moved.1.elapsed() > IDLE_MAX {
                return Err(unmet(
                    "restic has transferred nothing for a day: look for huge sparse files in the volume",
                ));
            }
            self.attempt.check().and_then(|()| own())
        });
        let seen = self.relay.end();
        let hide_url = |text: &str| text.replace(&self.relay.url, "the repository");
        match (ended, &seen.failure, &seen.missing) {
            (Ok(ended), None, None) => {
                let summary = format!("restic failed ({}): {}", ended.status, hide_url(&ended.output));
                Ok(Run { code: ended.status.code(), output: hide_url(&ended.whole_output()), summary, seen })
            }
            (_, Some(failure), _) => Err(unmet(failure)),
            (_, None, Some(pack)) => {
                let summary = format!("the repository has lost its file {pack:.13}");
                Ok(Run { code: None, output: String::new(), summary, seen })
            }
            (Err(error), None, None) => Err(error),
        }
    }

    /// As [`Self::run_checked`], and clears the locks of processes that have died. Another lock shuts the command out.
    pub(super) fn run_unless_locked(
        &self,
        arguments: &[impl AsRef<OsStr>],
        own: Check<'_>,
    ) -> Result<Run, VolumeError> {
        let run = self.run_checked(arguments, own)?;
        if !run.is_locked_out() {
            return Ok(run);
        }
        self.run(&["unlock"])?.require_success()?;
        self.run_checked(arguments, own)
    }

    /// As [`Self::run_unless_locked`], and waits until other locks are removed or stale.
    pub(super) fn run_when_unlocked(
        &self,
        arguments: &[impl AsRef<OsStr>],
        own: Check<'_>,
    ) -> Result<Run, VolumeError> {
        let mut pause = LOCK_PAUSE.first;
        loop {
            let run = self.run_unless_locked(arguments, own)?;
            if !run.is_locked_out() {
                return Ok(run);
            }
            let holder =
                run.output.split_once(" by ").and_then(|(_, rest)| rest.lines().next()).unwrap_or("another restic");
            self.attempt.give_way();
            let obstacle = format!("the repository's lock, which is held by {holder:.200}");
            self.attempt.report.set_obstacle(Some(Activity::Blocked(&obstacle)));
            self.attempt.block_on(async { tokio::time::sleep(pause).await })?;
            pause = LOCK_PAUSE.next(pause);
            own()?;
            self.attempt.take_turn()?;
        }
    }

    /// All of restic's snapshots, also incomplete and damaged ones. The oldest is first.
    pub(super) fn snapshots(&self) -> Result<Vec<Snapshot>, VolumeError> {
        if !self.session.exists {
            return Ok(Vec::new());
        }
        let output = self.run(&["snapshots", "--json", "--no-lock"])?.require_success()?.output;
        let listed = output.lines().find_map(|line| serde_json::from_str::<Option<Vec<Snapshot>>>(line).ok());
        let mut all = listed.ok_or_else(|| unmet("restic's list of backups is not understood"))?.unwrap_or_default();
        all.sort_by_key(|snapshot| snapshot.time);
        Ok(all)
    }
}
