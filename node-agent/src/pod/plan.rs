//! Decides the next actions for a pod. It is a pure function of the view, which includes the time.

mod restart;
mod stop;

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container, Pod, PodStatus};
use node_agent_runtime::runtime::{ContainerStatus, SandboxState, SandboxStatus};

use super::restart_backoff::ran_long;
use super::runs::{self, Run};
use super::worker_state::{Failure, Memory};
use super::{all_containers, containers, ephemeral_containers, init_containers, is_sidecar};

pub(crate) use restart::{definition, is_outdated, should_restart};

/// Everything a plan depends on.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    /// The pod as the API has it.
    pub(crate) pod: &'a Pod,
    /// The object is gone from the API; `pod` is its last state.
    pub(crate) gone: bool,
    /// The pod as the runtime has it.
    pub(crate) sandbox: Option<&'a SandboxStatus>,
    /// The status last reported.
    pub(crate) previous: &'a PodStatus,
    /// What the worker remembers.
    pub(crate) memory: &'a Memory,
    /// The time that waits are measured by (`pod_workers/monotonic_clock.rs`).
    pub(crate) now: Timestamp,
    /// The time of day, for what is shown.
    pub(crate) time_of_day: Timestamp,
}

impl<'a> View<'a> {
    /// The container's latest run, in this sandbox or as it was last reported.
    pub(crate) fn latest_run(&self, container: &Container) -> Run<'a> {
        runs::latest(self.sandbox, self.previous, &container.name)
    }

    /// The container's latest run in this sandbox.
    fn run_in_sandbox(&self, container: &Container) -> Run<'a> {
        runs::in_sandbox(self.sandbox, &container.name)
    }
}

/// One thing to do. The order of a plan's actions is the order to do them in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Set up network, volumes and sandbox.
    CreateSandbox,
    /// Remove a lost sandbox, so that a new one can be made. Network and volumes stay.
    RemoveSandbox,
    /// Start a container for the `attempt`-th time.
    Start {
        /// Its name.
        name: String,
        /// How often it was started before.
        attempt: u32,
    },
    /// Run the hook of a sidecar whose turn to stop comes later.
    PreStop {
        /// Its id.
        id: String,
        /// Its name.
        name: String,
        /// How long hook and end may take.
        grace: SignedDuration,
    },
    /// Ask a container to stop.
    Terminate {
        /// Its id.
        id: String,
        /// Its name.
        name: String,
        /// How long it may take.
        grace: SignedDuration,
        /// Why, for the event.
        message: String,
    },
    /// End a container at once.
    Kill {
        /// Its id.
        id: String,
    },
    /// Forget an old record of a container.
    RemoveContainer {
        /// Its id.
        id: String,
    },
    /// Remove everything of the pod from the node.
    TearDown,
    /// Remove the object from the API: the last word on the pod.
    DeleteObject,
}

/// Why a container does not run yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Waiting {
    pub(crate) reason: String,
    pub(crate) message: String,
}

/// What to do, what to say about containers that wait, and when to look again though nothing happens.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) actions: Vec<Action>,
    pub(crate) waiting: BTreeMap<String, Waiting>,
    pub(crate) wake: Option<Timestamp>,
    /// The pod as a whole fails now: reason and message.
    pub(crate) fail: Option<(String, String)>,
    /// Containers that are to be started again whatever their exit code, by name.
    pub(crate) must_restart: Vec<String>,
    /// A restart rule has all containers start again.
    pub(crate) restarts_all: bool,
}

impl Plan {
    fn wake_at(&mut self, time: Timestamp) {
        self.wake = Some(self.wake.map_or(time, |earlier| earlier.min(time)));
    }

    fn wait(&mut self, container: &Container, reason: &str, message: String) {
        self.waiting.insert(container.name.clone(), Waiting { reason: reason.to_owned(), message });
    }
}

/// How long a failure is shown as itself before it becomes a back-off.
const NEWS: SignedDuration = SignedDuration::from_secs(2);
/// How many records of one container are kept: the present one and the one for `kubectl logs --previous`.
const KEPT_RECORDS: usize = 2;

/// Decides.
pub(crate) fn plan(view: &View) -> Plan {
    if is_stopping(view) { stop::plan(view) } else { run(view) }
}

/// Whether nothing of the pod shall run any more.
pub(crate) fn is_stopping(view: &View) -> bool {
    view.gone || view.pod.metadata.deletion_timestamp.is_some() || view.memory.failed.is_some() || is_finished(view)
}

/// Whether the pod is on its way to its end, be it that only sidecars are left to run.
pub(crate) fn is_ending(view: &View) -> bool {
    is_stopping(view) || is_done(view) || has_failed_init(view)
}

/// Whether the last word on the pod was said: it ran to its end.
pub(crate) fn is_finished(view: &View) -> bool {
    super::status::is_final(view.previous)
}

fn run(view: &View) -> Plan {
    let mut plan = Plan::default();
    if let Some(deadline) = active_deadline(view.pod, view.previous) {
        // The worker's clock stays behind if the agent started before the machine's clock was set.
        let is_behind = view.previous.start_time.as_ref().is_some_and(|start| view.now < start.0);
        if view.now >= deadline || (is_behind && view.time_of_day >= deadline) {
            let message = "Pod was active on the node longer than the specified deadline".to_owned();
            plan.fail = Some(("DeadlineExceeded".to_owned(), message));
            return plan;
        }
        plan.wake_at(deadline);
    }
    match view.sandbox.map(|sandbox| sandbox.state) {
        None if is_done(view) => {}
        None => create_sandbox(view, &mut plan),
        Some(SandboxState::Lost) if is_done(view) => {}
        Some(SandboxState::Lost) => plan.actions.push(Action::RemoveSandbox),
        Some(SandboxState::Ready) if is_ending(view) => {
            // What may still run are sidecars, and nobody needs them any more.
            stop::containers(view, &mut plan);
        }
        Some(SandboxState::Ready) if restart::all(view, &mut plan) => {}
        Some(SandboxState::Ready) => {
            run_ephemeral_containers(view, &mut plan);
            if run_init_containers(view, &mut plan) {
                for container in containers(view.pod) {
                    run_container(view, container, &mut plan);
                }
            }
            forget_old_records(view, &mut plan);
        }
    }
    plan
}

/// When the pod has been active for as long as it may.
pub(crate) fn active_deadline(pod: &Pod, status: &PodStatus) -> Option<Timestamp> {
    let seconds = pod.spec.as_ref()?.active_deadline_seconds?;
    let start = status.start_time.as_ref()?.0;
    start.checked_add(SignedDuration::from_secs(seconds)).ok()
}

/// Whether every container has ended for good, so that no sandbox is needed.
fn is_done(view: &View) -> bool {
    let all = containers(view.pod);
    !all.is_empty()
        && all.iter().all(|container| match view.latest_run(container) {
            Run::Ended { code, .. } => !should_restart(view, container, code),
            Run::Never | Run::Created(_) | Run::Running(_) => false,
        })
}

/// Whether an init container has failed for good, so that the others never start.
fn has_failed_init(view: &View) -> bool {
    let mut init = init_containers(view.pod).iter().filter(|container| !is_sidecar(container));
    init.any(|container| match view.run_in_sandbox(container) {
        Run::Ended { code, .. } => code != 0 && !should_restart(view, container, code),
        Run::Never | Run::Created(_) | Run::Running(_) => false,
    })
}

/// Whether a regular container was started in this sandbox, so that the init containers are through.
pub(crate) fn is_initialized(view: &View) -> bool {
    containers(view.pod).iter().any(|container| !view.run_in_sandbox(container).is_never())
}

fn create_sandbox(view: &View, plan: &mut Plan) {
    match &view.memory.sandbox_failure {
        Some(failure) if failure.retry_at > view.now => plan.wake_at(failure.retry_at),
        _ => plan.actions.push(Action::CreateSandbox),
    }
}

/// Brings the init containers forward; returns whether the regular ones may run.
fn run_init_containers(view: &View, plan: &mut Plan) -> bool {
    let past = is_initialized(view);
    let init = init_containers(view.pod);
    // A later init container with a record proves that the earlier ones are through.
    let furthest = init.iter().rposition(|c| !view.run_in_sandbox(c).is_never());
    for (index, container) in init.iter().enumerate() {
        let through = past || furthest.is_some_and(|furthest| index < furthest);
        let run = view.run_in_sandbox(container);
        if is_sidecar(container) {
            run_container(view, container, plan);
            let started = matches!(run, Run::Running(record) if is_started(view, record));
            if !started && !through {
                return false;
            }
            continue;
        }
        match run {
            _ if through => {}
            Run::Ended { code: 0, .. } if !should_restart(view, container, 0) => {}
            Run::Ended { code, .. } if !should_restart(view, container, code) => return false,
            Run::Running(_) | Run::Never | Run::Created(_) | Run::Ended { .. } => {
                run_container(view, container, plan);
                return false;
            }
        }
    }
    true
}

pub(crate) fn is_started(view: &View, record: &ContainerStatus) -> bool {
    view.memory.probes.get(&record.id).is_some_and(|probes| probes.started)
}

/// Each is started once, also while init containers run, and never again.
fn run_ephemeral_containers(view: &View, plan: &mut Plan) {
    for container in ephemeral_containers(view.pod) {
        if matches!(view.latest_run(&container), Run::Never | Run::Created(_)) {
            run_container(view, &container, plan);
        }
    }
}

/// Keeps one container running, as far as its policy wants it to.
fn run_container(view: &View, container: &Container, plan: &mut Plan) {
    match view.latest_run(container) {
        Run::Never => start(view, container, plan),
        Run::Created(record) => {
            plan.actions.push(Action::RemoveContainer { id: record.id.clone() });
            start(view, container, plan);
        }
        Run::Running(record) => restart::replace(view, container, record, plan),
        Run::Ended { code, started_at, finished_at } => {
            let is_init = init_containers(view.pod).iter().any(|init| init.name == container.name);
            if should_restart(view, container, code) || (is_init && ran_in_another_sandbox(view, container)) {
                restart(view, container, started_at, finished_at, plan);
            }
        }
    }
}

/// Whether the container's last run was in an earlier sandbox, so that it does not count for this one.
fn ran_in_another_sandbox(view: &View, container: &Container) -> bool {
    view.run_in_sandbox(container).is_never()
}

fn restart(
    view: &View,
    container: &Container,
    started_at: Option<Timestamp>,
    finished_at: Option<Timestamp>,
    plan: &mut Plan,
) {
    let record = runs::last(view.sandbox, &container.name);
    let ended = record.and_then(|record| view.memory.ends.get(&record.id).copied()).or(finished_at);
    let is_forgiven = started_at.zip(ended).is_some_and(|(started, ended)| ran_long(started, ended));
    let delay = if is_forgiven { SignedDuration::ZERO } else { view.memory.restarts.delay(&container.name) };
    let due = ended.and_then(|ended| ended.checked_add(delay).ok());
    match due {
        // Without a delay nothing is due: an end may lie in the future of a clock that was set.
        Some(due) if due > view.now && !delay.is_zero() => {
            let message = format!(
                "back-off {} restarting failed container={} pod={}_{}({})",
                apimachinery::time::format_duration(delay.as_secs() * 1_000_000_000),
                container.name,
                super::name(view.pod),
                super::namespace(view.pod),
                super::uid(view.pod)
            );
            plan.wait(container, "CrashLoopBackOff", message);
            plan.wake_at(due);
        }
        _ => start(view, container, plan),
    }
}

fn start(view: &View, container: &Container, plan: &mut Plan) {
    match view.memory.failures.get(&container.name) {
        Some(failure) if failure.retry_at > view.now => wait_for_retry(view, container, failure, plan),
        earlier => {
            // The status keeps saying why until an attempt succeeds.
            if let Some(failure) = earlier.filter(|failure| failure.waiting.is_none()) {
                plan.wait(container, &failure.reason, failure.message.clone());
            }
            let attempt = runs::next_attempt(view.sandbox, view.previous, &container.name);
            plan.actions.push(Action::Start { name: container.name.clone(), attempt });
        }
    }
}

fn wait_for_retry(view: &View, container: &Container, failure: &Failure, plan: &mut Plan) {
    let stale_at = failure.at + NEWS;
    match failure.waiting.as_deref() {
        Some((reason, message)) if view.now >= stale_at => plan.wait(container, reason, message.clone()),
        Some(_) => {
            plan.wait(container, &failure.reason, failure.message.clone());
            plan.wake_at(stale_at);
        }
        None => plan.wait(container, &failure.reason, failure.message.clone()),
    }
    plan.wake_at(failure.retry_at);
}

fn forget_old_records(view: &View, plan: &mut Plan) {
    for container in all_containers(view.pod) {
        let mut records: Vec<&ContainerStatus> = runs::records(view.sandbox, &container.name).collect();
        records.sort_by_key(|record| std::cmp::Reverse(record.attempt));
        for record in records.into_iter().skip(KEPT_RECORDS) {
            plan.actions.push(Action::RemoveContainer { id: record.id.clone() });
        }
    }
}

#[cfg(test)]
mod tests;
