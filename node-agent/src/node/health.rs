//! Finds out whether this node can start pods (docs/decisions/0106).
//!
//! A pod that fails to start only prompts a self-test, which uses nothing of that pod. An idle node only calls statvfs(3).

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use node_agent_network::network::PodNetwork;
use rustix::fs::StatVfsMountFlags;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::base::config::Config;

/// The Node condition. While it is true, the node lifecycle controller sets [`TAINT`] with the effect NoSchedule.
pub(crate) const CONDITION: &str = "PodStartFailing";
pub(crate) const TAINT: &str = "node.kubernetes.io/not-ready";

const DISK_INTERVAL: Duration = Duration::from_secs(10);
/// Between two self-tests.
const PAUSE: Duration = Duration::from_secs(5);
/// Before the test that confirms a first failure.
const CONFIRMATION_PAUSE: Duration = Duration::from_secs(1);
/// A test that took longer to fail may have met a timeout on a busy machine.
const QUICK: Duration = Duration::from_secs(4);
/// Such failures count when no test has passed for this long.
const PATIENCE: Duration = Duration::from_mins(5);
const TEST_NAME: &str = "kontiki-self-test";

/// What [`monitor`] needs of a node.
pub(crate) trait Subject {
    /// A check that costs next to nothing. If it returns false, a self-test follows.
    async fn looks_well(&self) -> bool;
    async fn test(&self) -> Result<(), String>;
    /// Takes the reason why the node cannot start pods, if there is one.
    fn report(&self, fault: Option<String>);
}

/// Tests the node at once, after `suspicion`, and for as long as it fails. `stop` does not interrupt a test.
pub(crate) async fn monitor(node: &impl Subject, suspicion: &Notify, stop: &CancellationToken) {
    let (mut failing_since, mut failed_quickly) = (None, false);
    loop {
        let (began, mut test) = (Instant::now(), std::pin::pin!(node.test()));
        let result = match timeout(PATIENCE, &mut test).await {
            Ok(result) => result,
            Err(_) => {
                node.report(Some("the self-test hangs: check the machine's disks".to_owned()));
                test.await
            }
        };
        let pause = if result.is_err() && failing_since.is_none() { CONFIRMATION_PAUSE } else { PAUSE };
        let failed_before = std::mem::replace(&mut failed_quickly, result.is_err() && began.elapsed() < QUICK);
        failing_since = result.is_err().then(|| failing_since.unwrap_or(began));
        if (failed_before && failed_quickly) || failing_since.is_none_or(|since| since.elapsed() >= PATIENCE) {
            node.report(result.err());
        }
        let due = async {
            sleep(pause).await;
            if failing_since.is_none() {
                while timeout(DISK_INTERVAL, suspicion.notified()).await.is_err() && node.looks_well().await {}
            }
        };
        if stop.run_until_cancelled(due).await.is_none() {
            return;
        }
    }
}

/// Which directories [`check_disks`] writes to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writes {
    All,
    /// Those on a file system that says it is read-only or full. This spares an idle machine's flash memory.
    Suspicious,
}

/// Checks the directories that the start of a pod writes to.
pub(crate) async fn check_disks(config: &Config, writes: Writes) -> Result<(), String> {
    let Config { dir, run_dir, log_dir, .. } = config;
    let all: [PathBuf; 5] = [dir.clone(), config.pods_dir(), dir.join("images"), run_dir.clone(), log_dir.clone()];
    let check =
        move || all.iter().filter(|dir| writes == Writes::All || is_suspicious(dir)).try_for_each(|dir| write_to(dir));
    tokio::task::spawn_blocking(check).await.map_err(|error| error.to_string())?
}

fn is_suspicious(dir: &Path) -> bool {
    rustix::fs::statvfs(dir).map_or(true, |disk| {
        disk.f_flag.contains(StatVfsMountFlags::RDONLY)
            || disk.f_bavail == 0
            || (disk.f_files > 0 && disk.f_favail == 0)
    })
}

fn write_to(dir: &Path) -> Result<(), String> {
    let path = dir.join(TEST_NAME);
    let written = fs::write(&path, [1; 4096]).and(fs::remove_file(&path));

    // A pod's start creates the directories that are missing.
    linux::files::ignore_missing(written)
        .map_err(|error| format!("cannot write to {}: {error}; repair that disk or free space on it", dir.display()))
}

/// Sets up the network of a pod, and removes it.
pub(crate) async fn check_network(network: &PodNetwork) -> Result<(), String> {
    let attached = network.attach(TEST_NAME).await;
    attached.and(network.detach(TEST_NAME).await).map_err(|error| format!("cannot give a pod a network: {error}"))
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    struct Scripted {
        began: Instant,
        /// For each test, its seconds and whether it passes. The last is repeated.
        script: Vec<(u64, bool)>,
        looks_well: bool,
        tests: Cell<usize>,
        /// The seconds at which the node fell sick and recovered, in turn.
        changes: RefCell<Vec<u64>>,
    }

    impl Subject for Scripted {
        async fn looks_well(&self) -> bool {
            self.looks_well
        }

        async fn test(&self) -> Result<(), String> {
            let (seconds, passes) = self.script[self.tests.replace(self.tests.get() + 1).min(self.script.len() - 1)];
            sleep(Duration::from_secs(seconds)).await;
            passes.then_some(()).ok_or_else(String::new)
        }

        fn report(&self, fault: Option<String>) {
            let mut changes = self.changes.borrow_mut();
            if fault.is_some() == changes.len().is_multiple_of(2) {
                changes.push(self.began.elapsed().as_secs());
            }
        }
    }

    /// The number of tests in an hour, and the changes.
    async fn hour(script: &[(u64, bool)], looks_well: bool, failed_pods: usize) -> (usize, Vec<u64>) {
        let (tests, changes, suspicion) = (Cell::new(0), RefCell::default(), Notify::new());
        let node = Scripted { began: Instant::now(), script: script.to_vec(), looks_well, tests, changes };
        (0..failed_pods).for_each(|_| suspicion.notify_one());
        timeout(Duration::from_hours(1), monitor(&node, &suspicion, &CancellationToken::new())).await.unwrap_err();
        (node.tests.get(), node.changes.take())
    }

    #[tokio::test(start_paused = true)]
    async fn a_healthy_node_tests_itself_only_after_failed_pods() {
        assert_eq!(hour(&[(0, true)], true, 0).await, (1, vec![]));
        assert_eq!(hour(&[(0, true)], true, 100).await, (2, vec![]));
    }

    #[tokio::test(start_paused = true)]
    async fn two_failures_make_a_node_sick_until_a_test_passes() {
        assert_eq!(hour(&[(0, false), (0, true)], true, 0).await, (2, vec![]));
        let script = [(0, true), (0, false), (0, false), (0, true)];
        assert_eq!(hour(&script, true, 1).await, (4, vec![6, 11]));
        assert_eq!(hour(&script, false, 0).await.1, [16, 21]);
    }

    #[tokio::test(start_paused = true)]
    async fn timeouts_count_only_after_minutes() {
        assert_eq!(hour(&[(20, false), (20, false), (0, false), (20, false), (19, true)], true, 0).await, (5, vec![]));
        assert_eq!(hour(&[(20, false)], true, 0).await.1, [316]);
        assert_eq!(hour(&[(1000, true)], true, 0).await, (1, vec![300, 1000]));
    }
}
