//! `upgrade/state.json`: which binary a service runs. The installed binary reads it, however old it is, so fields are only added.

use std::{
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::Result;
use kontiki_host::{
    files::{self, Format},
    release,
};
use semver::Version;
use serde::{Deserialize, Serialize};
use store::command::{FEATURE_LEVEL, FIRST_FEATURE_LEVEL};

use crate::protocol::{Digest, Order, Task};

const FILE: &str = "state.json";
/// After this many short runs in a row, an uncommitted binary is given up.
const STARTS_MAX: u32 = 5;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Binary {
    pub(crate) digest: Digest,
    pub(crate) version: String,
}

/// The digest of a file, which holds for as long as the file keeps its [`stamp`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Hashed {
    stamp: String,
    digest: Digest,
}

/// Packages keep a file's modification time, but cannot set the time of its inode's last change.
fn stamp(path: &Path) -> Option<String> {
    let file = path.metadata().ok()?;
    Some(format!("{} {} {} {}.{:09}", file.ino(), file.len(), file.mtime(), file.ctime(), file.ctime_nsec()))
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct State {
    format: Format,
    /// The binary that the service manager starts, as last seen.
    pub(crate) installed: Option<Digest>,
    /// Where that is.
    installed_path: Option<PathBuf>,
    /// Spares a start the reading of the installed binary. A release that does not know this field drops it.
    #[serde(skip_serializing_if = "Option::is_none")]
    hashed: Option<Hashed>,
    /// What runs in its place.
    pub(crate) selected: Option<Binary>,
    /// What ran before the upgrade, until that is committed.
    pub(crate) former: Option<Binary>,
    /// What is to have a test run, or is having it.
    pub(crate) candidate: Option<Binary>,
    pub(crate) timeout_seconds: u32,
    /// Those of the order that selected it.
    pub(crate) upgrade: i64,
    pub(crate) attempt: i64,
    /// Why the new binary was given up in that attempt.
    pub(crate) failure: Option<String>,
    /// The starts of an uncommitted binary since it last ran for a while.
    pub(crate) starts: u32,
    /// The highest feature level that the service has been told to use; 0 stands for the first.
    pub(crate) feature_level: u32,
}

impl State {
    pub(crate) fn load(dir: &Path) -> Result<Self> {
        Ok(files::read_json(&dir.join(FILE))?.unwrap_or_default())
    }

    /// Changes the file, unless the change has no effect.
    pub(crate) fn update(dir: &Path, change: impl FnOnce(&mut Self)) -> Result<Self> {
        let before = Self::load(dir)?;
        let mut state = before.clone();
        change(&mut state);
        if state != before {
            files::private_folder(dir)?;
            files::write_json(&dir.join(FILE), &state)?;
        }
        Ok(state)
    }

    /// This process runs the installed binary.
    pub(crate) fn note_installed_path(&mut self) {
        let own = std::env::current_exe().ok().and_then(|path| path.into_os_string().into_string().ok());
        self.installed_path = own.map(|path| path.trim_end_matches(" (deleted)").into());
    }

    pub(crate) fn note_digest(&mut self, path: &Path, digest: Digest) {
        self.hashed = stamp(path).map(|stamp| Hashed { stamp, digest });
    }

    /// The digest of the installed binary, which is read only if it has changed.
    pub(crate) fn digest_of(&mut self, path: &Path) -> Result<Digest> {
        let stamp = stamp(path);
        let known = self.hashed.take().filter(|known| Some(&known.stamp) == stamp.as_ref());
        let digest = known.map_or_else(|| Digest::of_file(path), |known| Ok(known.digest))?;
        self.hashed = stamp.map(|stamp| Hashed { stamp, digest: digest.clone() });
        Ok(digest)
    }

    /// The new binary is given up. If its package has been installed meanwhile, that must not take over at the next start.
    pub(crate) fn disregard_installed(&mut self) {
        if let Some(digest) = self.installed_path.clone().and_then(|path| self.digest_of(&path).ok()) {
            self.installed = Some(digest);
        }
    }

    /// Takes note of an order. True if the service is to return, because it has missed a rollback.
    pub(crate) fn follow(&mut self, order: &Order) -> bool {
        if self.former.is_some() && order.rolled_back.contains(&self.upgrade) {
            return true;
        }
        // A quorum has confirmed an open order, so a lower number is that of another cluster, or of a restored one.
        if order.is_open && order.upgrade < self.upgrade {
            (self.upgrade, self.attempt, self.failure) = (0, 0, None);
        }
        if order.upgrade > self.upgrade || (order.upgrade == self.upgrade && order.task == Task::Finish) {
            self.former = None;
        }
        // So that a later crash loop counts as a failure of the attempt that is current then.
        if order.upgrade == self.upgrade && order.attempt > self.attempt {
            (self.attempt, self.failure) = (order.attempt, None);
        }
        let level = order.feature_level.min(FEATURE_LEVEL);
        if level > FIRST_FEATURE_LEVEL {
            self.feature_level = self.feature_level.max(level);
        }
        false
    }

    /// The service manager has started the installed binary.
    pub(crate) fn start(&mut self, installed: &Binary) {
        // A test run that was cut short, by a power loss for example, is ordered again.
        self.candidate = None;
        let Some(selected) = &mut self.selected else { return };
        let is_replaced = self.installed.replace(installed.digest.clone()).as_ref() != Some(&installed.digest);
        let versions = Version::parse(&installed.version).ok().zip(Version::parse(&selected.version).ok());
        if is_replaced && versions.is_none_or(|(installed, selected)| installed >= selected) {
            (*selected, self.starts) = (installed.clone(), 0);
        }
        self.starts = if self.former.is_some() { self.starts + 1 } else { 0 };
        if self.starts > STARTS_MAX {
            self.failure =
                Some(format!("the new binary exited soon after each of {STARTS_MAX} starts; the former runs again"));
            self.go_back();
        }
        if self.former.is_none() {
            self.selected.take_if(|selected| selected == installed);
        }
    }

    /// The candidate has passed its test run.
    pub(crate) fn accept(&mut self) {
        if let Some(candidate) = self.candidate.take() {
            let before = self.selected.replace(candidate);
            self.former = self.former.take().or(before);
        }
    }

    /// The candidate has failed its test run, unless it has already recorded another result.
    pub(crate) fn reject(&mut self, failure: String) {
        if self.candidate.take().is_some() {
            tracing::error!("{failure}");
            self.failure = Some(failure);
            self.disregard_installed();
        }
    }

    /// The candidate fails its test run at once if the service runs a release from which it cannot take over.
    pub(crate) fn reject_unsupported_upgrade(&mut self) {
        let running = self.selected.as_ref().map(|binary| binary.version.clone());
        if let Some(running) = running.filter(|version| release::is_unsupported(version)) {
            self.reject(format!("it runs {running}, so nothing was changed: {}", release::upgrade_path()));
        }
    }

    pub(crate) fn go_back(&mut self) {
        self.selected = self.former.take().or(self.selected.take());
        self.starts = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn binary(digit: &str, version: &str) -> Binary {
        Binary { digest: digit.repeat(64).try_into().unwrap(), version: version.to_owned() }
    }

    /// The old binary is installed, and the new one is on trial.
    fn upgraded() -> (State, Binary, Binary) {
        let (old, new) = (binary("1", "0.9.0"), binary("2", "0.10.0"));
        let (installed, selected, candidate) = (Some(old.digest.clone()), Some(old.clone()), Some(new.clone()));
        let mut state = State { installed, selected, candidate, ..State::default() };
        state.accept();
        (state, old, new)
    }

    #[test]
    fn a_test_run_is_rejected_only_after_an_unsupported_release() {
        let after = |version: &str| {
            let selected = Some(binary("1", version));
            let mut state = State { selected, candidate: Some(binary("2", "9.0.0")), ..State::default() };
            state.reject_unsupported_upgrade();
            state
        };
        let refused = after("0.4.0");
        assert_eq!(refused.candidate, None);
        assert!(refused.failure.unwrap().contains("Upgrade to 0.5.0 first"));
        assert!(after("0.5.0").candidate.is_some());
    }

    #[test]
    fn a_package_that_is_installed_later_takes_over_unless_it_is_older() {
        for (version, takes_over) in [("0.9.1", false), ("0.10.0-rc1", false), ("0.10.0", true), ("0.11.0", true)] {
            let (mut state, old, new) = upgraded();
            state.start(&old);
            assert_eq!(state.selected.as_ref(), Some(&new));
            let package = binary("3", version);
            state.start(&package);
            assert_eq!(state.selected.as_ref(), Some(if takes_over { &package } else { &new }), "{version}");

            state.go_back();
            state.start(&package);
            assert_eq!(state.selected, Some(old), "a rollback outlasts a restart");
        }
    }

    #[test]
    fn a_package_that_was_installed_before_the_rollback_does_not_undo_it() {
        let ((mut state, old, _), file) = (upgraded(), tempfile::NamedTempFile::new().unwrap());
        let package = Binary { digest: Digest::of_file(file.path()).unwrap(), version: "0.10.0".into() };
        state.installed_path = Some(file.path().into());
        state.disregard_installed();
        state.go_back();
        state.start(&package);
        assert_eq!(state.selected, Some(old));
    }

    fn order(upgrade: i64, is_open: bool, rolled_back: &[i64]) -> Order {
        let rolled_back = rolled_back.to_vec();
        let (task, binaries) = (Task::Wait, [].into());
        let (attempt, is_moving, timeout_seconds, feature_level) = (upgrade, false, 1, 1);
        Order { upgrade, attempt, task, is_open, is_moving, binaries, timeout_seconds, feature_level, rolled_back }
    }

    #[test]
    fn a_later_upgrade_commits_this_one_unless_it_was_rolled_back() {
        let mut state = State { upgrade: 5, ..upgraded().0 };
        assert!(state.follow(&order(9, true, &[5])) && state.former.is_some());
        assert!(!state.follow(&order(9, true, &[4])) && state.former.is_none());
    }

    #[test]
    fn only_an_open_order_replaces_one_with_a_higher_number() {
        let mut state = State { upgrade: 500, ..upgraded().0 };
        state.follow(&order(9, false, &[]));
        assert_eq!(state.upgrade, 500);
        state.follow(&order(9, true, &[]));
        assert_eq!(state.upgrade, 0);
    }

    #[test]
    fn a_binary_that_keeps_exiting_is_given_up_only_before_the_commit() {
        let (mut state, old, new) = upgraded();
        let mut committed = State { former: None, ..state.clone() };
        for _ in 0..=STARTS_MAX {
            assert_eq!((state.selected.as_ref(), &state.failure), (Some(&new), &None));
            state.start(&old);
            committed.start(&old);
        }
        assert_eq!((state.selected, state.failure.is_some()), (None, true));
        assert_eq!((committed.selected, committed.failure), (Some(new), None));
    }

    #[test]
    fn an_interrupted_test_run_leaves_the_former_binary_in_place() {
        let (_, old, new) = upgraded();
        let mut state = State { selected: Some(old.clone()), candidate: Some(new), ..State::default() };
        state.start(&old);
        assert_eq!((state.selected, state.candidate, state.failure), (None, None, None));
    }

    #[test]
    fn a_service_that_was_never_upgraded_gets_no_file() {
        let dir = tempfile::tempdir().unwrap();
        State::update(&dir.path().join("upgrade"), |state| state.starts = 0).unwrap();
        assert!(!dir.path().join("upgrade").exists());
    }

    #[test]
    fn the_installed_binary_is_read_only_when_it_has_changed() {
        let dir = tempfile::tempdir().unwrap();
        let (path, noted) = (dir.path().join("kontiki"), Digest::try_from("0".repeat(64)).unwrap());
        files::write_durably(&path, b"old", 0o700).unwrap();
        State::update(dir.path(), |state| state.note_digest(&path, noted.clone())).unwrap();
        let mut state = State::load(dir.path()).unwrap();
        assert_eq!(state.digest_of(&path).unwrap(), noted);
        files::write_durably(&path, b"new", 0o700).unwrap();
        assert_eq!(state.digest_of(&path).unwrap(), Digest::of_file(&path).unwrap());
        assert_eq!(state.hashed.map(|known| known.stamp), stamp(&path));
    }
}
