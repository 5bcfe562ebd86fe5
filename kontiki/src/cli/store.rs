//! Flags of the store's maintenance commands: snapshots and status.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};

use super::{MasterArgs, Output};
use crate::commands::snapshot::schedule::Schedule;

/// More often, backups would keep the disk busy.
const INTERVAL_MIN: Duration = Duration::from_secs(10);

/// Which cluster a command talks to.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct TargetArgs {
    /// A local cluster's or a master's directory [default: $KUBECONFIG, .kontiki, /var/lib/kontiki/server or ~/.kube/config]
    #[arg(long, env = "KONTIKI_DIR")]
    pub(crate) dir: Option<PathBuf>,
    /// Reach the cluster through this kubeconfig
    #[arg(long, value_name = "FILE")]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// The kubeconfig's context [default: the current one]
    #[arg(long, value_name = "NAME")]
    pub(crate) context: Option<String>,
}

/// Flags of `kontiki store`.
#[derive(Args, Clone, Debug)]
pub(crate) struct StoreArgs {
    #[command(subcommand)]
    pub(crate) command: StoreCommand,
}

/// Subcommands of `kontiki store`.
#[derive(Subcommand, Clone, Debug)]
pub(crate) enum StoreCommand {
    /// Show each member's role, log position, lag, size, fsync latency and alarms
    Status {
        #[command(flatten)]
        target: TargetArgs,
        /// The output format
        #[arg(short, long, value_enum, default_value_t)]
        output: Output,
    },
}

/// Flags of `kontiki snapshot`.
#[derive(Args, Clone, Debug)]
pub(crate) struct SnapshotArgs {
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
pub(crate) struct RestoreArgs {
    /// The snapshot file
    pub(crate) file: PathBuf,
    /// The new master's directory, which must be empty
    #[arg(long, default_value = "/var/lib/kontiki/server", env = "KONTIKI_SERVER_DIR")]
    pub(crate) dir: PathBuf,
    /// A master directory of the saved cluster, or a copy of its master.json, master.key and pki/
    #[arg(long)]
    pub(crate) keys_from: PathBuf,
    /// Bump the revision by this much, so that watchers of the old cluster relist [default: up to the Unix time in
    /// microseconds]
    #[arg(long, value_parser = clap::value_parser!(i64).range(0..))]
    pub(crate) skip_revisions: Option<i64>,
    #[command(flatten)]
    pub(crate) master: MasterArgs,
}

/// Flags of `kontiki recover`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RecoverArgs {
    /// The surviving master's directory; the master must be stopped
    #[arg(long, default_value = "/var/lib/kontiki/server", env = "KONTIKI_SERVER_DIR")]
    pub(crate) dir: PathBuf,
    /// Perform the recovery; without this, only show what would happen
    #[arg(long)]
    pub(crate) yes: bool,
}

/// Scheduled snapshots.
#[derive(Args, Clone, Debug)]
pub(crate) struct BackupArgs {
    /// Save a snapshot at this interval, such as 6h or 30m
    #[arg(long, env = "KONTIKI_SNAPSHOT_EVERY")]
    pub(crate) snapshot_every: Option<String>,
    /// The directory for scheduled snapshots; defaults to <dir>/snapshots
    #[arg(long, env = "KONTIKI_SNAPSHOT_DIR", requires = "snapshot_every")]
    pub(crate) snapshot_dir: Option<PathBuf>,
    /// How many scheduled snapshots to keep
    #[arg(long, env = "KONTIKI_SNAPSHOT_KEEP", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) snapshot_keep: u32,
}

impl BackupArgs {
    /// What the flags ask for, if anything.
    pub(crate) fn schedule(&self, dir: &Path) -> Result<Option<Schedule>> {
        let Some(every) = &self.snapshot_every else { return Ok(None) };
        let parsed: jiff::SignedDuration = every
            .parse()
            .with_context(|| format!("--snapshot-every {every} is not a duration: write it like 6h or 30m"))?;
        let every: Duration = parsed.try_into().with_context(|| format!("--snapshot-every {every} is negative"))?;
        ensure!(every >= INTERVAL_MIN, "--snapshot-every must be at least {} s", INTERVAL_MIN.as_secs());
        let dir = self.snapshot_dir.clone().unwrap_or_else(|| dir.join("snapshots"));
        Ok(Some(Schedule { every, keep: self.snapshot_keep as usize, dir }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_is_a_duration_of_some_length() {
        let args = |every: Option<&str>| BackupArgs {
            snapshot_every: every.map(str::to_owned),
            snapshot_dir: None,
            snapshot_keep: 3,
        };
        let dir = Path::new("/master");
        assert!(args(None).schedule(dir).unwrap().is_none());
        let schedule = args(Some("1h 30m")).schedule(dir).unwrap().unwrap();
        assert_eq!((schedule.every, schedule.keep), (Duration::from_secs(5400), 3));
        assert_eq!(schedule.dir, Path::new("/master/snapshots"));
        for bad in ["soon", "-1h", "1s", ""] {
            assert!(args(Some(bad)).schedule(dir).is_err(), "{bad}");
        }
    }
}
