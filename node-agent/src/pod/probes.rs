//! Startup, liveness and readiness probes: one task per probe of a running container, which reports changes only.

mod check;
mod connection;
mod grpc;
mod http;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use futures_util::FutureExt;
use k8s_openapi::api::core::v1::{Container, Probe};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::pauses::Pauses;
use super::worker_state::ProbeState;
use crate::base::metrics::ProbeCounter;
use check::Outcome;
pub(crate) use check::{Programs, http_get};

/// Changes that wait for the worker; each probe adds one at most before it looks again.
const CHANGES_MAX: usize = 16;

/// A container that is not up at its first check is checked again after this time, whatever the period.
const SECOND_LOOK: Duration = Duration::from_secs(1);

/// Which question a probe asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Startup,
    Liveness,
    Readiness,
}

impl Kind {
    fn title(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Liveness => "Liveness",
            Self::Readiness => "Readiness",
        }
    }
}

/// What a worker learns from its probes.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) id: String,
    pub(crate) kind: Kind,
    pub(crate) news: News,
}

#[derive(Debug)]
pub(crate) enum News {
    /// The threshold of successes or failures was reached.
    Verdict(bool),
    /// One check passed, but not cleanly; the sentence is for an event.
    Warning(String),
    /// One check failed; the sentence is for an event.
    Failed(String),
    /// The check itself did not work, which says nothing about the container; the sentence is for an event.
    Unknown(String),
}

/// The probes of one pod. Dropping it ends them.
pub(crate) struct Probes {
    running: BTreeMap<String, DropGuard>,
    tasks: JoinSet<()>,
    programs: Programs,
    /// The node's pauses, and the pod's UID.
    pauses: (Pauses, String),
    terminating: CancellationToken,
    sender: mpsc::Sender<Change>,
    pub(crate) changes: mpsc::Receiver<Change>,
}

impl Probes {
    /// Probes of a pod, whose containers run programs by `programs`.
    pub(crate) fn new(programs: Programs, pauses: (Pauses, String)) -> Self {
        let (sender, changes) = mpsc::channel(CHANGES_MAX);
        Self {
            running: BTreeMap::new(),
            tasks: JoinSet::new(),
            programs,
            pauses,
            terminating: CancellationToken::new(),
            sender,
            changes,
        }
    }

    /// Begins to probe a container that has run for `age`; does nothing when it is probed already. Returns its first
    /// state, in which what an earlier agent has found out (`known`) holds until it is proven wrong.
    pub(crate) fn watch(
        &mut self,
        id: &str,
        container: &Container,
        address: Option<IpAddr>,
        age: Duration,
        known: ProbeState,
    ) -> Option<ProbeState> {
        if self.running.contains_key(id) {
            return None;
        }
        while self.tasks.try_join_next().is_some() {}
        let token = CancellationToken::new();
        let startup = container.startup_probe.clone().filter(|_| !known.started);
        let state =
            ProbeState { started: startup.is_none(), ready: known.ready || container.readiness_probe.is_none() };
        let probe = ContainerProbes {
            id: id.to_owned(),
            counter: ProbeCounter(id.to_owned()),
            container: container.clone(),
            address,
            since: Instant::now(),
            age,
            programs: self.programs.clone(),
            pauses: self.pauses.clone(),
            terminating: self.terminating.clone(),
            sender: self.sender.clone(),
        };
        let stop = token.clone();
        self.tasks.spawn(FutureExt::boxed(async move {
            stop.run_until_cancelled(probe.run(startup)).await;
        }));
        self.running.insert(id.to_owned(), token.drop_guard());
        Some(state)
    }

    /// The pod is Terminating: only readiness is probed from now on.
    pub(crate) fn terminating(&self) {
        self.terminating.cancel();
    }

    /// Ends the probes of all containers but these.
    pub(crate) fn retain(&mut self, alive: &[&str]) {
        self.running.retain(|id, _| alive.contains(&id.as_str()));
    }
}

struct ContainerProbes {
    id: String,
    counter: ProbeCounter,
    container: Container,
    address: Option<IpAddr>,
    /// The container had run for `age` at `since`.
    since: Instant,
    age: Duration,
    programs: Programs,
    /// The node's pauses, and the pod's UID.
    pauses: (Pauses, String),
    terminating: CancellationToken,
    sender: mpsc::Sender<Change>,
}

impl ContainerProbes {
    /// Startup first; liveness and readiness once it has succeeded.
    async fn run(&self, startup: Option<Probe>) {
        if let Some(probe) = &startup
            && self.terminating.run_until_cancelled(self.probe(Kind::Startup, probe)).await.is_none()
        {
            return;
        }
        let liveness = async {
            if let Some(probe) = &self.container.liveness_probe {
                self.terminating.run_until_cancelled(self.probe(Kind::Liveness, probe)).await;
            }
        };
        let readiness = async {
            if let Some(probe) = &self.container.readiness_probe {
                self.probe(Kind::Readiness, probe).await;
            }
        };
        tokio::join!(liveness, readiness);
    }

    /// Checks until a startup probe has succeeded, or for ever.
    ///
    /// The kubelet's first check comes up to a period after the start, and manifests rely on that time. So here a
    /// failure within the first period counts for nothing, while a success counts at once.
    async fn probe(&self, kind: Kind, probe: &Probe) {
        let seconds = |value: Option<i32>, least: u64, default: u64| {
            Duration::from_secs(value.and_then(|value| u64::try_from(value).ok()).unwrap_or(default).max(least))
        };
        let after_start = |time: Duration| self.since + time.saturating_sub(self.age);
        let (delay, period) = (seconds(probe.initial_delay_seconds, 0, 0), seconds(probe.period_seconds, 1, 10));
        let limit = seconds(probe.timeout_seconds, 1, 1);
        let counts_from = after_start(delay.max(period));
        let mut judge = Judge::new(kind, probe);
        let mut next = if kind == Kind::Liveness { counts_from } else { after_start(delay) };
        let mut second_look = Some(SECOND_LOOK);
        loop {
            if next > Instant::now() {
                sleep_until(next).await;
            }
            let began = Instant::now();
            next = began + period;
            let target = check::Target { container: &self.container, id: &self.id, address: self.address };
            let outcome = check::check(probe, &target, &self.programs, limit).await;
            if !matches!(outcome, Outcome::Success) && self.pauses.0.has_held_up(&self.pauses.1, began) {
                continue;
            }
            let result = match outcome {
                Outcome::Success | Outcome::Warning(_) => "successful",
                Outcome::Failure(_) => "failed",
                Outcome::Unknown(_) => "unknown",
            };
            self.counter.add(kind.title(), result);
            let succeeded = match outcome {
                Outcome::Success => true,
                Outcome::Warning(why) => {
                    self.send(kind, News::Warning(format!("{} probe warning: {why}", kind.title()))).await;
                    true
                }
                Outcome::Failure(_) if began < counts_from => {
                    next = second_look.take().map_or(counts_from, |soon| counts_from.min(began + soon));
                    continue;
                }
                Outcome::Failure(why) => {
                    self.send(kind, News::Failed(format!("{} probe failed: {why}", kind.title()))).await;
                    false
                }
                Outcome::Unknown(why) => {
                    let title = kind.title();
                    self.send(
                        kind,
                        News::Unknown(format!("{title} probe errored and resulted in unknown state: {why}")),
                    )
                    .await;
                    continue;
                }
            };
            if let Some(verdict) = judge.count(succeeded) {
                self.send(kind, News::Verdict(verdict)).await;
                if kind == Kind::Startup && verdict {
                    return;
                }
            }
        }
    }

    async fn send(&self, kind: Kind, news: News) {
        // The worker is gone: so is the need to tell it.
        self.sender.send(Change { id: self.id.clone(), kind, news }).await.ok();
    }
}

/// Counts results in a row against the thresholds.
struct Judge {
    verdict: bool,
    successes_needed: i32,
    failures_needed: i32,
    in_a_row: i32,
    last: Option<bool>,
}

impl Judge {
    fn new(kind: Kind, probe: &Probe) -> Self {
        Self {
            // A container lives until proven dead, and is unready until proven ready.
            verdict: kind == Kind::Liveness,
            successes_needed: probe.success_threshold.unwrap_or(1).max(1),
            failures_needed: probe.failure_threshold.unwrap_or(3).max(1),
            in_a_row: 0,
            last: None,
        }
    }

    /// Returns the verdict when it changes; a startup probe's failure counts as a change each time.
    fn count(&mut self, succeeded: bool) -> Option<bool> {
        self.in_a_row = if self.last == Some(succeeded) { self.in_a_row + 1 } else { 1 };
        self.last = Some(succeeded);
        let needed = if succeeded { self.successes_needed } else { self.failures_needed };
        let decided = self.in_a_row == needed;
        if decided && (succeeded != self.verdict || !succeeded) {
            self.verdict = succeeded;
            return Some(succeeded);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNKNOWN: ProbeState = ProbeState { started: false, ready: false };

    /// The seconds at which the container's exec probes run during a minute; all fail. Also the first that counted.
    async fn checks(container: serde_json::Value, age: u64, known: ProbeState, terminating: bool) -> (Vec<u64>, u64) {
        let (begun, times) = (Instant::now(), std::sync::Arc::new(parking_lot::Mutex::new(Vec::new())));
        let seen = times.clone();
        let programs: Programs = std::sync::Arc::new(move |_, _, _| {
            seen.lock().push(begun.elapsed().as_secs());
            Box::pin(async { Ok(node_agent_runtime::runtime::Ran { code: Some(1), output: String::new() }) })
        });
        let mut probes = Probes::new(programs, Default::default());
        probes.watch("id", &serde_json::from_value(container).unwrap(), None, Duration::from_secs(age), known);
        if terminating {
            probes.terminating();
        }
        let mut counted = 60;
        while tokio::time::timeout_at(begun + Duration::from_secs(59), probes.changes.recv()).await.is_ok() {
            counted = counted.min(begun.elapsed().as_secs());
        }
        let times = times.lock().clone();
        (times, counted)
    }

    #[tokio::test(start_paused = true)]
    async fn checks_are_timed_from_the_containers_start() {
        let with = |kind: &str, delay: u64| {
            let probe =
                serde_json::json!({ "exec": { "command": ["x"] }, "periodSeconds": 20, "initialDelaySeconds": delay });
            serde_json::json!({ "name": "a", kind: probe })
        };
        assert_eq!(checks(with("livenessProbe", 0), 0, UNKNOWN, false).await, (vec![20, 40], 20));
        assert_eq!(checks(with("startupProbe", 3), 0, UNKNOWN, false).await, (vec![3, 4, 20, 40], 20));
        assert_eq!(checks(with("livenessProbe", 300), 290, UNKNOWN, false).await, (vec![10, 30, 50], 10));
        let started = ProbeState { started: true, ready: true };
        assert_eq!(checks(with("startupProbe", 0), 500, started, false).await, (vec![], 60));
        assert_eq!(checks(with("livenessProbe", 0), 500, started, true).await, (vec![], 60));
        assert_eq!(checks(with("readinessProbe", 0), 500, started, true).await, (vec![0, 20, 40], 0));
    }

    #[tokio::test(start_paused = true)]
    async fn no_failure_counts_while_the_node_pauses_the_pod() {
        let probe = serde_json::json!({ "exec": { "command": ["x"] }, "periodSeconds": 1, "failureThreshold": 1 });
        let container = serde_json::json!({ "name": "a", "livenessProbe": probe, "readinessProbe": probe });
        let pauses = Pauses::default();
        let [first, second] = [(); 2].map(|()| pauses.begin(&["pod".to_owned()].into()));
        let fails: Programs = std::sync::Arc::new(|_, _, _| {
            Box::pin(async { Ok(node_agent_runtime::runtime::Ran { code: Some(1), output: String::new() }) })
        });
        let mut probes = Probes::new(fails, (pauses.clone(), "pod".to_owned()));
        probes.watch("id", &serde_json::from_value(container).unwrap(), None, Duration::from_secs(60), UNKNOWN);
        drop(first);
        assert!(tokio::time::timeout(Duration::from_secs(30), probes.changes.recv()).await.is_err());
        assert!(!pauses.has_held_up("other", Instant::now()));
        drop(second);
        let ended = Instant::now();
        assert!(matches!(probes.changes.recv().await.unwrap().news, News::Failed(_)));
        assert!((2..=3).contains(&ended.elapsed().as_secs()));
    }

    #[test]
    fn thresholds_decide() {
        let probe = Probe { success_threshold: Some(2), failure_threshold: Some(3), ..Probe::default() };
        let mut judge = Judge::new(Kind::Readiness, &probe);
        let verdicts: Vec<Option<bool>> = [true, true, true, false, false, true, false, false, false]
            .into_iter()
            .map(|succeeded| judge.count(succeeded))
            .collect();
        let mut expected = vec![None; 9];
        expected[1] = Some(true);
        expected[8] = Some(false);
        assert_eq!(verdicts, expected);
    }

    #[tokio::test]
    async fn a_listening_container_becomes_ready_and_a_deaf_one_not_live() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let container: Container = serde_json::from_value(serde_json::json!({
            "name": "a",
            "readinessProbe": { "tcpSocket": { "port": port }, "periodSeconds": 1 },
            "livenessProbe": { "tcpSocket": { "port": 1 }, "periodSeconds": 1, "failureThreshold": 1 },
        }))
        .unwrap();
        let mut probes = Probes::new(check::no_programs(), Default::default());
        let state =
            probes.watch("id", &container, Some("127.0.0.1".parse().unwrap()), Duration::ZERO, UNKNOWN).unwrap();
        assert_eq!(state, ProbeState { started: true, ready: false });
        assert!(probes.watch("id", &container, None, Duration::ZERO, UNKNOWN).is_none(), "probed already");
        let (mut ready, mut dead) = (false, false);
        while !(ready && dead) {
            let change = probes.changes.recv().await.unwrap();
            match (change.kind, change.news) {
                (Kind::Readiness, News::Verdict(true)) => ready = true,
                (Kind::Liveness, News::Verdict(false)) => dead = true,
                _ => {}
            }
        }
    }
}
