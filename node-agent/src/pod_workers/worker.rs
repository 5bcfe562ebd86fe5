//! The pod worker: observes, reports, acts and waits until the pod is gone.

mod admission;
mod checkpoint;
mod credentials;
mod devices;
mod fence;
mod image;
mod isolation;
mod logs;
mod network;
mod report;
mod resize;
mod sandbox;
mod sick_node;
mod start;
mod stop;
mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use node_agent_runtime::runtime::{ContainerState, ContainerStatus, SandboxStatus};
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::monotonic_clock::MonotonicClock;
use crate::node::Context;
use crate::pod::events::PodEvents;
use crate::pod::plan::{self, Action, View};
use crate::pod::probes::{self, Kind, News, Probes, Programs};
use crate::pod::status::{self, PodAddresses};
use crate::pod::table::Eviction;
use crate::pod::worker_state::{Failure, Memory, ProbeState, Stop};
use crate::pod::{all_containers, runs};
pub(super) use admission::was_admitted;
use fence::{FenceMemory, Permit};
use report::{Reported, Reporter};

/// How often volumes that come from the API are brought up to date.
const REFRESH: Duration = Duration::from_secs(60);
/// A pod whose last word the API has not taken is looked at again after this time.
const RETRY: Duration = Duration::from_secs(1);
/// How long the status may hide the gap between a container that the node has stopped and its replacement.
const REPLACEMENT_GAP: Duration = Duration::from_secs(5);

/// What the API wants of the pod.
#[derive(Debug, Clone)]
pub(crate) struct Desired {
    pub(crate) pod: Arc<Pod>,
    /// The object is gone.
    pub(crate) gone: bool,
    /// The node itself ends the pod.
    pub(crate) eviction: Option<Eviction>,
    /// The object comes from the checkpoint, and no master has listed it yet.
    pub(crate) is_recalled: bool,
}

impl Desired {
    /// Whether the pod is to stop, so that a pull or a hook is not waited for any longer.
    pub(crate) fn is_stopping(&self) -> bool {
        self.gone || self.eviction.is_some() || self.pod.metadata.deletion_timestamp.is_some()
    }
}

/// Runs the pod until it is gone, or until the agent stops; then the pod goes on without it.
pub(crate) async fn run(
    context: Arc<Context>,
    desired: watch::Receiver<Desired>,
    wake: Arc<Notify>,
    shutdown: CancellationToken,
) {
    let first = desired.borrow().clone();
    let (record, unreported) = checkpoint::open(&context, &first).await;
    let contact = context.contact.clone();
    let mut worker = Worker::new(context, desired, wake.clone(), record, unreported);
    worker.adopt_logs(&first.pod).await;
    let mut pending_since = matches!(worker.status.phase.as_deref(), None | Some("Pending")).then(Instant::now);
    loop {
        let began = Instant::now();
        let next = tokio::select! {
            next = worker.round() => next,
            () = shutdown.cancelled() => return,
        };
        crate::base::metrics::POD_WORKER.observe(&["sync"], began.elapsed());
        if let Some(since) = pending_since.take_if(|_| worker.status.phase.as_deref() == Some("Running")) {
            crate::base::metrics::POD_START.observe(&[], since.elapsed());
        }
        let pause = match next {
            Next::Again => continue,
            Next::Done => break,
            Next::Wait(pause) => pause,
        };
        let refresh = worker.refresh_at;
        tokio::select! {
            // An error means that the manager is gone, and so is this task soon.
            changed = worker.desired.changed() => if changed.is_err() { return },
            () = wake.notified() => {}
            Some(change) = worker.probes.changes.recv() => worker.take(change),
            Some(_) = worker.stopping.join_next() => {}
            Some(()) = worker.devices.health_changed() => {}
            () = tokio::time::sleep(pause) => {}
            () = tokio::time::sleep_until(refresh) => worker.refresh().await,
            () = contact.found(), if worker.record.is_outdated => worker.refresh_soon(),
            () = shutdown.cancelled() => return,
        }
    }
    worker.context.admission.release(&worker.uid);
    worker.context.table.remove(&worker.uid);
    worker.context.checkpoint.forget_pod(&worker.uid);
    let pod = worker.desired.borrow().pod.clone();
    worker.remove_logs(&pod).await;
}

enum Next {
    /// The world has changed by what was done: look again at once.
    Again,
    /// Nothing to do before something happens, or before this time is over.
    Wait(Duration),
    /// Nothing is left of the pod.
    Done,
}

/// What came of a round's actions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Acted {
    /// There were none.
    Nothing,
    /// The world is not what it was; memory of a failed try, with the time of the next, counts as a change.
    Changed,
    /// One did not work and nothing remembers that: try again a little later.
    Failed,
}

struct Worker {
    context: Arc<Context>,
    desired: watch::Receiver<Desired>,
    /// Makes the worker look again.
    wake: Arc<Notify>,
    /// What waits are measured by.
    clock: MonotonicClock,
    /// The sandbox was looked at before.
    has_looked: bool,
    uid: String,
    events: PodEvents,
    memory: Memory,
    fence: FenceMemory,
    record: checkpoint::Record,
    /// The newest status, whether or not the API has it.
    status: PodStatus,
    reporter: Reporter,
    probes: Probes,
    /// Containers that are being stopped.
    stopping: JoinSet<()>,
    /// Those among them that wait for their turn, by id.
    turns: BTreeMap<String, oneshot::Sender<()>>,
    /// The slow pulls of containers that wait to start, by name.
    pulls: BTreeMap<String, image::Pull>,
    volumes: volumes::VolumeState,
    devices: devices::DeviceState,
    refresh_at: Instant,
    /// The pod as it was in the last round.
    seen: Arc<Pod>,
    is_judged: bool,
    /// A NetworkPolicy names the pod as a peer, and its address has not been published yet.
    is_new_peer: bool,
    /// The failures that may be the node's fault, since a container last started.
    failed_tries: u32,
    /// How often in a row the CNI plugins have failed to add the pod.
    plugin_failures: u32,
    deleted: bool,
}

impl Worker {
    fn new(
        context: Arc<Context>,
        desired: watch::Receiver<Desired>,
        wake: Arc<Notify>,
        record: checkpoint::Record,
        unreported: Option<PodStatus>,
    ) -> Self {
        let pod = desired.borrow().pod.clone();
        let reported = pod.status.clone().unwrap_or_default();
        let recalled = match unreported {
            Some(status) => Arc::new(Pod { status: Some(status), ..Pod::clone(&pod) }),
            None => pod.clone(),
        };
        let status = recalled.status.clone().unwrap_or_default();
        let (runtime, uid) = (context.runtime.clone(), crate::pod::uid(&pod).to_owned());
        let programs: Programs = Arc::new(move |id: String, command, limit| {
            let (runtime, uid) = (runtime.clone(), uid.clone());
            Box::pin(
                async move { runtime.exec_sync(&uid, &id, command, limit).await.map_err(|error| error.to_string()) },
            )
        });
        Self {
            clock: MonotonicClock::new(apimachinery::clock::now()),
            has_looked: false,
            uid: crate::pod::uid(&pod).to_owned(),
            events: PodEvents::new(context.recorder.clone(), &pod),
            memory: Memory { failed: admission::failure(&status), ..Memory::recalled(&recalled) },
            fence: FenceMemory::default(),
            reporter: Reporter::new(&context, &pod, reported),
            status,
            probes: Probes::new(programs, (context.table.pauses().clone(), crate::pod::uid(&pod).to_owned())),
            stopping: JoinSet::new(),
            turns: BTreeMap::new(),
            pulls: BTreeMap::new(),
            volumes: volumes::VolumeState::default(),
            devices: devices::DeviceState::default(),
            refresh_at: Instant::now() + if record.references_at.is_some() { Duration::ZERO } else { REFRESH },
            record,
            seen: pod,
            is_judged: false,
            is_new_peer: false,
            failed_tries: 0,
            plugin_failures: 0,
            deleted: false,
            desired,
            wake,
            context,
        }
    }

    /// Looks at everything once, says what is new and does what is due.
    async fn round(&mut self) -> Next {
        let desired = self.desired.borrow_and_update().clone();
        if !self.judge(&desired).await {
            return Next::Wait(RETRY);
        }
        self.record_pod(&desired);
        self.take_in(&desired);
        match self.sync_fence(&desired).await {
            Permit::Nothing => Next::Wait(RETRY),
            _ if self.record.is_held => self.reconcile(desired, Permit::Hold).await,
            permit => self.reconcile(desired, permit).await,
        }
    }

    /// The round of an admitted pod, as far as its fence permits.
    async fn reconcile(&mut self, desired: Desired, permit: Permit) -> Next {
        let gone = desired.gone;
        let pod = self.resize(desired.pod).await;
        let sandbox = self.observe(&pod).await;
        let now = self.clock.now();
        let view = View {
            pod: &pod,
            gone,
            sandbox: sandbox.as_ref(),
            previous: &self.status,
            memory: &self.memory,
            now,
            time_of_day: apimachinery::clock::now(),
        };
        if plan::is_ending(&view) && self.memory.stopping_since.is_none() {
            self.memory.stopping_since = Some(now);
            self.probes.terminating();
            self.pulls.clear();
            return Next::Again;
        }
        let plan = plan::plan(&view);
        let addresses = PodAddresses {
            host_ips: self.context.network.node_addresses(),
            pod_ips: self.context.network.addresses(&self.uid).unwrap_or_default(),
        };
        let said = status::status(&view, &plan, &addresses);
        let was_finished = plan::is_finished(&view);
        let said = self.with_device_health(&pod, said);
        let said = self.end_after_devices(said).await;
        self.announce(&plan, &said);
        self.status = said;
        if status::is_final(&self.status) {
            self.context.admission.release(&self.uid);
        }
        self.memory.must_restart.extend(plan.must_restart);
        self.context.table.set(pod.clone(), self.status.clone());
        if let Some(failure) = plan.fail {
            self.events.warn(&failure.0, failure.1.clone());
            self.memory.failed = Some(failure);
            return Next::Again;
        }
        self.publish_address(gone).await;
        // The API learns the news while the node acts; only the end of the object must come after the last word.
        let actions = plan.actions.into_iter().filter(|action| permit.allows(action));
        let (last, first): (Vec<_>, Vec<_>) = actions.partition(|a| *a == Action::DeleteObject);
        let (reported, acted) = self.report_and_act(&pod, first, gone).await;
        self.record_status(reported);
        if !last.is_empty() && reported == Some(Reported::Accepted) {
            self.deleted = self.reporter.delete_object().await;
        }
        if self.is_over(gone) {
            return Next::Done;
        }
        let finished_now = !was_finished && status::is_final(&self.status);
        if acted == Acted::Changed || finished_now {
            return Next::Again;
        }
        let mut pause = plan.wake.map_or(REFRESH, |wake| until(wake, self.clock.now()));
        let resize_waits = self.memory.resize.pending.is_some() || self.memory.resize.error.is_some();
        let resize_waits = resize_waits && self.memory.stopping_since.is_none();
        let waits = resize_waits || self.devices.holds_end || permit != Permit::All;
        if reported == Some(Reported::Refused) || acted == Acted::Failed || !last.is_empty() || waits {
            pause = pause.min(RETRY);
        }
        Next::Wait(pause)
    }

    /// Reports the status while it carries out the actions. The kubelet stops and replaces a container without a report in
    /// between, so the pod stays Ready. Here, a quick replacement leaves the report to the next round.
    async fn report_and_act(&mut self, pod: &Arc<Pod>, actions: Vec<Action>, gone: bool) -> (Option<Reported>, Acted) {
        let replaces = actions
            .iter()
            .any(|action| matches!(action, Action::Start { name, .. } if self.memory.must_restart.contains(name)));
        let replaces = replaces && self.pulls.is_empty();
        let (mut reporter, status) = (std::mem::take(&mut self.reporter), self.status.clone());
        let result = {
            let mut acting = std::pin::pin!(self.act(pod, actions));
            if replaces && let Ok(acted) = tokio::time::timeout(REPLACEMENT_GAP, &mut acting).await {
                (None, acted)
            } else {
                let (reported, acted) = tokio::join!(reporter.report(&status, gone), acting);
                (Some(reported), acted)
            }
        };
        self.reporter = reporter;
        result
    }

    /// Takes note of what others have changed in the pod, and of its eviction.
    fn take_in(&mut self, desired: &Desired) {
        let pod = &desired.pod;
        self.reporter.seen(pod);
        self.reporter.is_withheld = desired.is_recalled;
        // The checkpoint may have missed the pod's end.
        if std::mem::replace(&mut self.memory.is_recalled, desired.is_recalled)
            && let Some(ended) = pod.status.as_ref().filter(|listed| status::is_final(listed))
        {
            self.status = ended.clone();
        }
        status::adopt_foreign(&mut self.status, pod.status.as_ref().unwrap_or(&PodStatus::default()));
        let (old, new) = (&self.seen.metadata, &pod.metadata);
        if (&old.labels, &old.annotations) != (&new.labels, &new.annotations) {
            self.refresh_at = Instant::now();
        }
        // A new ephemeral container may mount a volume that nothing has needed so far.
        if old.generation != new.generation {
            self.refresh_at = Instant::now();
        }
        self.seen = pod.clone();
        self.pulls.retain(|name, pull| {
            crate::pod::any_container(pod, name).is_some_and(|it| it.image.as_ref() == Some(&pull.reference))
        });
        // The back-offs of a container are those of its image.
        for container in all_containers(pod) {
            if self.memory.images.get(&container.name).is_some_and(|tried| Some(tried) != container.image.as_ref()) {
                self.memory.images.remove(&container.name);
                self.memory.failures.remove(&container.name);
                self.memory.restarts.reset(&container.name);
            }
        }
        if let Some(eviction) = &desired.eviction
            && self.memory.failed.is_none()
            && !status::is_final(&self.status)
        {
            self.events.warn(admission::EVICTED, eviction.message.clone());
            self.memory.failed = Some((admission::EVICTED.to_owned(), eviction.message.clone()));
            self.memory.eviction = Some(eviction.clone());
        }
    }

    /// Whether the task may end: the object is gone and so is everything of it on the node.
    fn is_over(&self, gone: bool) -> bool {
        self.memory.torn_down && (gone || self.deleted)
    }

    /// The pod as the runtime has it, with the starts that failed; also keeps the probes in step.
    async fn observe(&mut self, pod: &Pod) -> Option<SandboxStatus> {
        let mut sandbox = self.context.runtime.pod(&self.uid)?;
        self.read_messages(pod, &sandbox).await;
        sandbox.containers.extend(self.memory.failed_starts.iter().cloned());
        let began = !std::mem::replace(&mut self.has_looked, true);
        if began {
            self.adopt_network(pod).await;
            self.adopt_volumes(pod);
        }
        self.memory.note_ends(&sandbox.containers, self.clock.now(), began);
        let running: Vec<&ContainerStatus> = sandbox.containers.iter().filter(|c| c.is_running()).collect();
        let ids: Vec<&str> = running.iter().map(|record| record.id.as_str()).collect();
        self.probes.retain(&ids);
        self.memory.users.retain(|id, _| sandbox.containers.iter().any(|record| record.id == *id));
        self.memory.probes.retain(|id, _| ids.contains(&id.as_str()));
        self.memory.unhealthy.retain(|id| ids.contains(&id.as_str()));
        self.memory.stops.retain(|id, _| ids.contains(&id.as_str()));
        self.memory.hooked.retain(|id| ids.contains(&id.as_str()));
        self.turns.retain(|id, _| ids.contains(&id.as_str()));
        let address = self.context.address(pod);
        for record in running {
            let Some(container) = crate::pod::container(pod, &record.name) else { continue };
            let ContainerState::Running { started_at, .. } = record.state else { continue };
            // The time of day is trusted only for what an earlier agent has started.
            let age = Duration::try_from(apimachinery::clock::now().duration_since(started_at)).ok().filter(|_| began);
            let id = Some(format!("kontiki://{}", record.id));
            let known = runs::reported(&self.status, &record.name).filter(|known| known.container_id == id);
            let known = ProbeState {
                started: known.is_some_and(|known| known.started == Some(true)),
                ready: known.is_some_and(|known| known.ready),
            };
            if let Some(state) = self.probes.watch(&record.id, container, address, age.unwrap_or_default(), known) {
                self.memory.probes.insert(record.id.clone(), state);
            }
        }
        Some(sandbox)
    }

    /// Notes what a plan's waiting containers mean for people, once per change.
    fn announce(&self, plan: &plan::Plan, said: &PodStatus) {
        for (name, waiting) in &plan.waiting {
            let before = runs::reported(&self.status, name).and_then(|status| status.state.as_ref()?.waiting.as_ref());
            if before.and_then(|before| before.reason.as_deref()) == Some(waiting.reason.as_str()) {
                continue;
            }
            match waiting.reason.as_str() {
                "CrashLoopBackOff" => {
                    let namespace = crate::pod::namespace(&self.seen);
                    let pod = crate::pod::name(&self.seen);
                    let message =
                        format!("Back-off restarting failed container {name} in pod {pod}_{namespace}({})", self.uid);
                    self.events.warn_of(name, "BackOff", message);
                }
                "ImagePullBackOff" => self.events.warn_of(name, "BackOff", waiting.message.clone()),
                _ => {}
            }
        }
        if said.phase != self.status.phase {
            tracing::info!(phase = said.phase, "pod phase");
        }
    }

    /// Carries actions out in their order; a failure ends the round. No container starts before one whose pull goes on.
    async fn act(&mut self, pod: &Arc<Pod>, actions: Vec<Action>) -> Acted {
        let (mut acted, mut is_pulling) = (Acted::Nothing, false);
        for action in actions {
            let done = match action {
                Action::CreateSandbox | Action::Start { .. } if self.leave_sick_node(pod) => return Acted::Changed,
                Action::CreateSandbox => {
                    self.create_sandbox(pod).await;
                    true
                }
                Action::RemoveSandbox => self.remove_sandbox().await,
                Action::Start { name, .. }
                    if is_pulling || self.pulls.get(&name).is_some_and(image::Pull::is_running) =>
                {
                    is_pulling = true;
                    continue;
                }
                Action::Start { name, attempt } => {
                    self.start(pod, &name, attempt).await;
                    is_pulling = self.pulls.contains_key(&name);
                    true
                }
                Action::Terminate { id, name, grace, message } => {
                    self.events.tell_of(&name, "Killing", message);
                    self.terminate(pod, &name, id, Duration::try_from(grace).unwrap_or(Duration::MAX));
                    true
                }
                Action::PreStop { id, name, grace } => {
                    self.run_hook(pod, &name, id, Duration::try_from(grace).unwrap_or(Duration::MAX));
                    true
                }
                Action::Kill { id } => {
                    let now = self.clock.now();
                    let stop =
                        self.memory.stops.entry(id.clone()).or_insert(Stop { signalled_at: now, killed_at: None });
                    stop.killed_at = Some(now);
                    self.stop_container(id, Duration::ZERO, None, None);
                    true
                }
                Action::RemoveContainer { id } => self.remove_container(&id).await,
                Action::TearDown => self.tear_down(pod).await,
                Action::DeleteObject => true,
            };
            if !done {
                return Acted::Failed;
            }
            acted = Acted::Changed;
        }
        acted
    }

    async fn remove_container(&mut self, id: &str) -> bool {
        let before = self.memory.failed_starts.len();
        self.memory.failed_starts.retain(|failed| failed.id != id);
        if self.memory.failed_starts.len() < before {
            return true;
        }
        self.memory.messages.remove(id);
        match self.context.runtime.remove_container(&self.uid, id).await {
            Ok(()) => true,
            Err(error) => {
                tracing::warn!(%error, container = id, "cannot remove a container's record");
                false
            }
        }
    }

    /// Takes over what a probe says.
    fn take(&mut self, change: probes::Change) {
        let probes::Change { id, kind, news } = change;
        let Some(state) = self.memory.probes.get_mut(&id) else { return };
        let name = self.context.runtime.pod(&self.uid).and_then(|sandbox| {
            sandbox.containers.into_iter().find(|record| record.id == id).map(|record| record.name)
        });
        let name = name.unwrap_or_default();
        match (kind, news) {
            (_, News::Failed(message) | News::Unknown(message)) => self.events.warn_of(&name, "Unhealthy", message),
            (_, News::Warning(message)) => self.events.warn_of(&name, "ProbeWarning", message),
            (Kind::Startup, News::Verdict(true)) => state.started = true,
            (Kind::Readiness, News::Verdict(ready)) => state.ready = ready,
            (Kind::Liveness, News::Verdict(true)) => {}
            (Kind::Startup | Kind::Liveness, News::Verdict(false)) => {
                self.memory.unhealthy.insert(id);
            }
        }
    }

    /// Brings files that come from the API up to date.
    async fn refresh(&mut self) {
        self.refresh_at = Instant::now() + REFRESH;
        let pod = self.memory.resize.granted.applied_to(&self.desired.borrow().pod);
        let is_up = self.context.has_ready_sandbox(&self.uid);
        if self.context.contact.is_lost() {
            self.record.is_outdated = true;
        } else if is_up && self.memory.stopping_since.is_none() {
            self.set_up_volumes(&pod).await;
            self.record_references(&pod).await;
        }
    }

    fn fail_start(&mut self, name: &str, failure: Failure) {
        self.memory.failures.insert(name.to_owned(), failure);
    }
}

/// The time from `now` until `then`; never negative, and never so short that a busy loop could come of it.
fn until(then: Timestamp, now: Timestamp) -> Duration {
    const LEAST: Duration = Duration::from_millis(1);
    Duration::try_from(then.duration_since(now)).unwrap_or(LEAST).max(LEAST)
}
