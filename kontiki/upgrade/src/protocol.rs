//! The messages of an upgrade. Different versions exchange them, so unknown fields are ignored.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    fs::File,
    io,
    path::Path,
};

use anyhow::{Result, ensure};
use digest_io::IoWrapper;
use kontiki_host::files::PathContext as _;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use store::command::FEATURE_LEVEL;

/// `GET` gives the status; `POST` takes a [`Request`].
pub const PATH: &str = "/kontiki/v1/upgrade";
/// A node posts its [`Report`] or `null`, and gets its [`Order`] or `null`.
pub const ORDER_PATH: &str = "/kontiki/v1/upgrade/order";
/// Followed by a digest: `PUT` stores a binary, and `GET` returns it. Below `/kontiki/`, a body of at most 64 KiB is read before
/// the caller is checked; this route checks the caller first, and then streams.
pub const PROGRAMS_PATH: &str = "/kontiki-binaries/v1/";
/// The hidden command that prints a binary's [`Description`].
pub const DESCRIBE_COMMAND: &str = "describe-binary";
/// The size of the largest binary.
pub const PROGRAM_BYTES_MAX: u64 = 1 << 30;
const FAILURE_CHARS_MAX: usize = 500;

/// An error as a report carries it.
pub(crate) fn failure_text(error: &anyhow::Error) -> String {
    format!("{error:#}").chars().take(FAILURE_CHARS_MAX).collect()
}

/// A SHA-256 checksum in lowercase hexadecimal digits, and so a safe file name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Digest(String);

impl TryFrom<String> for Digest {
    type Error = anyhow::Error;

    fn try_from(text: String) -> Result<Self> {
        ensure!(text.len() == 64 && text.bytes().all(|it| it.is_ascii_hexdigit()), "write 64 hexadecimal digits");
        Ok(Self(text.to_ascii_lowercase()))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Digest {
    pub(crate) fn finish(hasher: Sha256) -> Self {
        Self(hex::encode(hasher.finalize()))
    }

    /// The checksum of a file.
    pub fn of_file(path: &Path) -> Result<Self> {
        let mut hasher = IoWrapper(Sha256::new());
        let read = File::open(path).and_then(|mut file| io::copy(&mut file, &mut hasher));
        read.cannot("read", path)?;
        Ok(Self::finish(hasher.0))
    }
}

/// The binaries of an upgrade, by architecture.
pub type Binaries = BTreeMap<String, Digest>;

/// This machine's architecture, as packages name it.
pub fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// The lowest feature level of a running cluster that this program can join. Stored data of any level opens.
pub(crate) const LOWEST_FEATURE_LEVEL: u32 = 2;

/// What a binary says about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Description {
    /// Its Kontiki version.
    pub version: String,
    /// The lowest feature level whose commands and formats it reads and writes.
    pub lowest_feature_level: u32,
    /// The highest.
    pub feature_level: u32,
}

impl Description {
    /// That of the running program.
    pub fn own() -> Self {
        let version = env!("CARGO_PKG_VERSION").to_owned();
        Self { version, lowest_feature_level: LOWEST_FEATURE_LEVEL, feature_level: FEATURE_LEVEL }
    }

    /// Fails unless the binary can work with the data of this level.
    pub(crate) fn check(&self, level: u32) -> Result<()> {
        let Self { version, lowest_feature_level, feature_level } = self;
        ensure!(
            *feature_level >= level,
            "version {version} cannot read the data, which has feature level {level}: use a newer version"
        );
        ensure!(
            *lowest_feature_level <= level,
            "version {version} needs feature level {lowest_feature_level}, and the data has level {level}: upgrade to a \
             version in between first, and commit that"
        );
        Ok(())
    }
}

/// One process that an upgrade restarts. A machine may have both.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Service {
    /// The master of this name.
    Master(String),
    /// The agent of this node.
    Node(String),
}

impl Service {
    /// The name of its machine.
    pub fn name(&self) -> &str {
        let (Self::Master(name) | Self::Node(name)) = self;
        name
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Master(name) => write!(f, "master {name}"),
            Self::Node(name) => write!(f, "node {name}"),
        }
    }
}

/// The administrator's choices for an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Settings {
    /// What the machines are to run.
    pub binaries: Binaries,
    /// The nodes that are left as they are.
    pub skipped: BTreeSet<String>,
    /// How long a new binary may take to become ready.
    pub timeout_seconds: u32,
    /// The time from the last restart to the commit; `None` to wait for the command.
    pub trial_seconds: Option<u32>,
}

/// What an administrator asks for.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// Fail where `Start` would, and change nothing.
    Check(Settings),
    /// Start an upgrade, or resume it.
    Start(Settings),
    /// Make it final.
    Commit,
    /// Return to the former binaries.
    Rollback,
}

/// What a service is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Task {
    /// Download the binaries, and check its own.
    Fetch,
    /// Run the new binary.
    Switch,
    /// Run the former binary.
    Return,
    /// Forget the former binary.
    Finish,
    /// Nothing.
    #[serde(other)]
    Wait,
}

/// The part of the plan that concerns one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Order {
    /// Identifies the upgrade. A later one has a higher number.
    pub upgrade: i64,
    /// Rises with every command of the administrator.
    pub attempt: i64,
    /// What to do.
    pub task: Task,
    /// The upgrade is not over, and the leader reads reports.
    pub is_open: bool,
    /// Further orders follow soon.
    pub is_moving: bool,
    /// See [`Settings`].
    pub binaries: Binaries,
    /// See [`Settings`].
    pub timeout_seconds: u32,
    /// The cluster's feature level.
    pub feature_level: u32,
    /// Earlier upgrades that were rolled back, for a node that was down then.
    #[serde(default)]
    pub rolled_back: Vec<i64>,
}

/// What a service says about itself during an upgrade.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// The attempt of the last order.
    pub attempt: i64,
    /// The version that runs.
    pub version: String,
    /// It does its work.
    pub is_ready: bool,
    /// It has `--disable-upgrade`.
    pub refuses: bool,
    /// It has the new binary, which passed the checks.
    pub has_fetched: bool,
    /// It runs the new binary.
    pub has_switched: bool,
    /// It has a former binary to return to.
    pub can_return: bool,
    /// Why it cannot follow the orders of this attempt.
    pub failure: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_cannot_name_another_file() {
        let read = |text: &str| serde_json::from_value::<Digest>(text.into()).map(|it| it.to_string()).ok();
        assert_eq!(read(&"A".repeat(64)), Some("a".repeat(64)));
        for bad in [String::new(), "a".repeat(63), format!("../{}", "a".repeat(61))] {
            assert_eq!(read(&bad), None);
        }
    }

    #[test]
    fn a_binary_must_know_the_level_of_the_data() {
        let binary = Description { version: "3.0.0".into(), lowest_feature_level: 2, feature_level: 3 };
        assert!(binary.check(1).unwrap_err().to_string().contains("a version in between"));
        assert!(binary.check(2).is_ok() && binary.check(3).is_ok());
        assert!(binary.check(4).unwrap_err().to_string().contains("use a newer version"));
    }
}
