//! The flags for backups.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use anyhow::{Result, ensure};
use clap::Args;
use kontiki_backup::{
    key::{self, Recipient},
    location::{Access, Bandwidth, Location, Storage},
    retention::Retention,
};
use kontiki_host::flags;

use super::INTERVAL_MIN;

/// When backups are made, where they go and how many are kept.
#[derive(Args, Clone, Debug)]
pub struct BackupArgs {
    /// Also send backups to a mounted directory, or to s3://BUCKET/PREFIX?endpoint=URL&region=NAME; shared by all masters
    #[arg(long, value_name = "URL|off", value_parser = destination)]
    backup_to: Option<Destination>,
    /// The credentials and the CA for S3.
    #[command(flatten)]
    pub bucket: BucketArgs,
    /// The most that this master sends to --backup-to each second, and receives, such as 10Mbit; shared by all masters
    #[arg(long, value_name = "RATE|off", default_value = "off")]
    backup_bandwidth: Bandwidth,
    /// How often a backup is made
    #[arg(long, value_name = "DURATION|off", default_value = "1h", value_parser = interval)]
    backup_every: Interval,
    /// How many of the newest backups are kept; 0 keeps all
    #[arg(long, value_name = "COUNT", default_value_t = 24)]
    backup_keep: usize,
    /// Also keep the last backup of each of this many days
    #[arg(long, value_name = "DAYS", default_value_t = 14)]
    backup_keep_daily: usize,
    /// Encrypt backups to this age public key instead of the cluster's recovery key; repeatable; shared by all masters
    #[arg(long, value_name = "KEY", value_delimiter = ',', value_parser = key::recipient)]
    pub(crate) backup_recipient: Vec<Recipient>,
    /// The flags that a backup keeps for the master that is restored from it.
    #[arg(skip)]
    pub saved_flags: SavedFlags,
}

/// How to get into a bucket.
#[derive(Args, Clone, Debug)]
pub struct BucketArgs {
    /// A file with the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=... [default: those variables]
    #[arg(long, value_name = "FILE", env = "KONTIKI_BACKUP_CREDENTIALS")]
    pub backup_credentials: Option<PathBuf>,
    /// The CA of the S3 server, as PEM [default: the system's]
    #[arg(long, value_name = "FILE", env = "KONTIKI_BACKUP_CA_FILE")]
    pub backup_ca_file: Option<PathBuf>,
}

/// Flags by their keys in the configuration file.
#[derive(Clone, Debug, Default)]
pub struct SavedFlags {
    /// The values of each.
    pub values: BTreeMap<String, Vec<String>>,
    /// The files that some of them name.
    pub files: BTreeMap<String, PathBuf>,
}

#[derive(Clone, Debug)]
struct Destination(Option<Location>);

#[derive(Clone, Copy, Debug)]
struct Interval(Option<Duration>);

impl BucketArgs {
    /// The files that the flags name.
    pub fn access(&self) -> Access {
        Access { credentials: self.backup_credentials.clone(), ca_file: self.backup_ca_file.clone() }
    }
}

impl BackupArgs {
    /// Where backups go besides the master's directory.
    pub fn destination(&self) -> Option<&Location> {
        self.backup_to.as_ref()?.0.as_ref()
    }

    /// Opens a location with these credentials. All that is opened so shares one limit on its bandwidth.
    pub(crate) fn open(&self, location: &Location) -> Result<Storage> {
        location.open_limited(&self.bucket.access(), &self.backup_bandwidth)
    }

    pub(crate) fn every(&self) -> Option<Duration> {
        self.backup_every.0
    }

    pub(crate) fn retention(&self) -> Retention {
        Retention { newest: self.backup_keep, daily: self.backup_keep_daily }
    }

    /// Refuses flags that would have no effect. A destination that does not work never keeps a master from starting.
    pub(crate) fn check(&self) -> Result<()> {
        let BucketArgs { backup_credentials, backup_ca_file } = &self.bucket;
        ensure!(
            self.backup_to.is_some() || (backup_credentials.is_none() && backup_ca_file.is_none()),
            "--backup-credentials and --backup-ca-file need --backup-to: name the bucket, or give --backup-to off"
        );
        ensure!(
            self.backup_to.is_some() || !self.backup_bandwidth.is_limited(),
            "--backup-bandwidth needs --backup-to: name the location, or give --backup-to off"
        );
        Ok(())
    }
}

fn destination(text: &str) -> Result<Destination, String> {
    if text == "off" {
        return Ok(Destination(None));
    }
    let location: Location = text.parse()?;
    match location.directory() {
        Some(path) if path.is_relative() => Err("write an absolute path, s3://BUCKET/PREFIX or off".to_owned()),
        _ => Ok(Destination(Some(location))),
    }
}

fn interval(text: &str) -> Result<Interval, String> {
    if text == "off" {
        return Ok(Interval(None));
    }
    let every = flags::long_duration(text).ok().filter(|every| *every >= INTERVAL_MIN);
    let syntax = || format!("write it like 30m, 6h or 1d, at least {}s; or off", INTERVAL_MIN.as_secs());
    every.map(|every| Interval(Some(every))).ok_or_else(syntax)
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches as _};

    use super::*;

    fn parse(line: &str) -> Result<BackupArgs> {
        let command = BackupArgs::augment_args(Command::new("server").no_binary_name(true));
        let args = BackupArgs::from_arg_matches(&command.try_get_matches_from(line.split_whitespace())?)?;
        args.check().map(|()| args)
    }

    #[test]
    fn backups_are_on_by_default_and_mistakes_are_refused() {
        assert_eq!(parse("").unwrap().every(), Some(Duration::from_secs(3600)));
        let off = parse("--backup-every off --backup-to off --backup-credentials /c").unwrap();
        assert_eq!((off.every(), off.destination()), (None, None));
        for line in [
            "--backup-every 1s",
            "--backup-to bucket/prefix",
            "--backup-credentials /c",
            "--backup-recipient age1",
            "--backup-bandwidth 1Mbit",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }
}
