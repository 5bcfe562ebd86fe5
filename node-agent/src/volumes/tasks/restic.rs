//! Runs the host's restic on the repository of one claim. All functions block.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use kontiki_api::repository::{ACCESS, Access, ROUTE, Repository};
use serde::Deserialize;

use super::Work;
use super::relay::Relay;
use crate::volumes::VolumeError;
use crate::volumes::plugins::program::Program;
use crate::volumes::plugins::unmet;

const RESTIC: Program = Program { name: "restic", package: "restic" };
const TIMEOUT: Duration = Duration::from_secs(7 * 24 * 3600);
const ACCESS_TIMEOUT: Duration = Duration::from_secs(300);

/// An open repository.
pub(super) struct Restic<'a> {
    work: &'a Work,
    relay: Relay,
    access: Access,
    /// Its working directory, and where its temporary files go.
    directory: PathBuf,
    /// For one command.
    pub(super) timeout: Duration,
}

/// What restic says of a backup.
#[derive(Deserialize)]
pub(super) struct Snapshot {
    pub(super) id: String,
    pub(super) time: Timestamp,
    /// The claim's UID.
    pub(super) hostname: String,
    /// Its ID before it was tagged.
    #[serde(default)]
    pub(super) original: String,
    /// The volume's form, once the backup is known to be complete.
    #[serde(default)]
    pub(super) tags: Vec<String>,
}

impl Snapshot {
    pub(super) fn is_complete(&self) -> bool {
        !self.tags.is_empty()
    }
}

impl<'a> Restic<'a> {
    /// Fails if restic is missing, or the masters cannot read the backups' location.
    pub(super) fn open(work: &'a Work, repository: &Repository, directory: &Path) -> Result<Self, VolumeError> {
        RESTIC.find()?;
        let client = &work.node.config.client;
        let request = http::Request::get(format!("{ROUTE}{repository}/{ACCESS}")).body(Vec::new());
        let request = request.map_err(|error| unmet(error.to_string()))?;
        let access = work.tokio.block_on(async { tokio::time::timeout(ACCESS_TIMEOUT, client.request(request)).await });
        let access = match access.map_err(|_| unmet("the masters do not respond"))? {
            Err(kube::Error::Api(status)) => return Err(unmet(status.message)),
            access => access.map_err(|error| unmet(format!("cannot reach the masters: {error}")))?,
        };
        let relay = work.tokio.block_on(Relay::start(client.clone(), repository))?;
        let directory = std::path::absolute(directory).map_err(VolumeError::io(directory))?;
        Ok(Self { work, relay, access, directory, timeout: TIMEOUT })
    }

    pub(super) fn exists(&self) -> bool {
        self.access.exists
    }

    /// Returns the output.
    pub(super) fn run(&self, arguments: &[impl AsRef<OsStr>]) -> Result<String, VolumeError> {
        let cache = self.work.node.config.dir.join("restic-cache");
        let mut command = RESTIC.tied_command()?;
        command.args(["--quiet", "--cleanup-cache"]).args(arguments).current_dir(&self.directory);
        command.env("RESTIC_REPOSITORY", &self.relay.url).env("RESTIC_PASSWORD", &self.access.password);
        command.env("RESTIC_CACHE_DIR", std::path::absolute(&cache).map_err(VolumeError::io(&cache))?);
        command.env("TMPDIR", &self.directory).env("TZ", "UTC");
        let mut check = || self.work.check().and_then(|()| self.relay.check());
        let ended = RESTIC.supervise(&mut command, self.timeout, &mut check)?.require(&[0]);
        let explain = |error: VolumeError| {
            let own = || error.to_string().replace(&self.relay.url, "the repository");
            unmet(self.relay.failure().unwrap_or_else(own))
        };
        ended.map(|outcome| outcome.whole_output()).map_err(explain)
    }

    /// All of restic's snapshots, also those of attempts that have failed.
    pub(super) fn attempts(&self) -> Result<Vec<Snapshot>, VolumeError> {
        let output = self.run(&["snapshots", "--json", "--no-lock"])?;
        let listed = output.lines().find_map(|line| serde_json::from_str::<Option<Vec<Snapshot>>>(line).ok());
        Ok(listed.ok_or_else(|| unmet("restic's list is not understood: install 0.14 or later"))?.unwrap_or_default())
    }

    /// The complete backups. The oldest is first.
    pub(super) fn snapshots(&self) -> Result<Vec<Snapshot>, VolumeError> {
        let mut snapshots = self.attempts()?;
        snapshots.retain(Snapshot::is_complete);
        snapshots.sort_by_key(|snapshot| snapshot.time);
        Ok(snapshots)
    }
}
