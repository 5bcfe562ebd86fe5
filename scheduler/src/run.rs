//! The scheduler loop: updates the snapshot, takes pods from the queue and writes bindings.
//!
//! The snapshot is kept current on every master, so that a new leader can schedule immediately. Cycles run sequentially
//! and bindings concurrently. A pod counts against its node as soon as the node is chosen.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::env::{Env, InjectedBug};
use client::event_recorder::{self, Severity};
use client::kube_client::retry_after;
use client::{EventRecorder, Key, Source, panics};
use futures_util::FutureExt as _;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::config::SchedulerConfiguration;
use crate::cycle::Decision;
use crate::facts::PodInfo;
use crate::metrics::{self, Attempt};
use crate::queue::{Event, Queued};
use crate::state::{COMPONENT, ClaimOutcome, ClaimWrite, State, Verdict, Waiting, Write, Written};

pub(crate) mod changes;
mod evictions;
mod writes;

use changes::{Caches, Sink};

/// Gives a client whose writes are refused unless the given term is the current one.
pub type ClientFactory = Arc<dyn Fn(u64) -> kube::Client + Send + Sync>;

/// One group commit of the store takes them all; more would only wait there.
const BINDINGS_MAX: usize = 64;
/// After a cycle that took longer than this, its namespace waits for as long again, but at most for [`REST_MAX`].
const SLOW_CYCLE: Duration = Duration::from_millis(100);
const REST_MAX: Duration = Duration::from_secs(5);
/// After a task broke: not in a tight loop.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Everything [`run`] needs.
pub struct Config {
    /// Feeds the snapshot.
    pub source: Arc<dyn Source>,
    /// For acting.
    pub client_for: ClientFactory,
    /// The term this member acts under, while it does.
    pub leadership: watch::Receiver<Option<u64>>,
    /// The name of this master, as the source of Events.
    pub host: String,
    /// The profiles and their plugins.
    pub configuration: Arc<SchedulerConfiguration>,
    /// The time of day and chance.
    pub env: Env,
}

/// What the feeds and the loop share.
struct Shared {
    state: Mutex<State>,
    /// The queue may have something.
    wake: Notify,
    caches: Caches,
    configuration: Arc<SchedulerConfiguration>,
    env: Env,
}

impl Sink for Shared {
    fn update(&self, change: impl FnOnce(&mut State, Instant)) {
        change(&mut self.state.lock(), Instant::now());
        self.wake.notify_one();
    }
}

/// Schedules pods until `shutdown`.
pub async fn run(config: Config, shutdown: CancellationToken) {
    boxed(config, shutdown).await;
}

/// An `async fn` is compiled in every crate that awaits it; behind this function it is compiled once, here.
#[inline(never)]
fn boxed(config: Config, shutdown: CancellationToken) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(run_until(config, shutdown))
}

async fn run_until(config: Config, shutdown: CancellationToken) {
    let configuration = config.configuration.clone();
    let shared = Arc::new(Shared {
        state: Mutex::new(State::new(configuration.clone())),
        wake: Notify::new(),
        caches: Caches::new(),
        configuration,
        env: config.env.clone(),
    });
    let _subscriptions = shared.caches.subscribe(&shared);
    let mut feeds = shared.caches.spawn(&config.source, &shutdown);
    let mut leadership = config.leadership.clone();
    loop {
        let term = *leadership.borrow_and_update();
        let acting = async {
            match term {
                Some(term) => act(&config, &shared, term).await,
                None => std::future::pending().await,
            }
        };
        // Dropping `acting` drops its bindings: nothing is written under an old term any more.
        tokio::select! {
            () = acting => tokio::time::sleep(RESTART_PAUSE).await,
            changed = leadership.changed() => if changed.is_err() { break },
            () = shutdown.cancelled() => break,
        }
        shared.state.lock().reset();
        metrics::set_pending([0; 3]);
    }
    shutdown.cancelled().await;
    while feeds.join_next().await.is_some() {}
}

/// Writes under one term.
struct Writer {
    shared: Arc<Shared>,
    client: kube::Client,
    /// One for each profile, whose name is the source of its Events.
    recorders: BTreeMap<Box<str>, EventRecorder>,
}

/// A pod whose cycle has run.
pub(crate) struct Job {
    pub(crate) queued: Queued,
    /// Without its spec and its managed fields.
    pub(crate) pod: Box<Pod>,
    info: Arc<PodInfo>,
    began: Instant,
}

impl Job {
    fn ended(&self, attempt: Attempt) {
        metrics::attempt_ended(&self.info.scheduler, attempt, &self.queued, self.began.elapsed());
    }
}

/// Acts under `term`; returns only when a task broke.
async fn act(config: &Config, shared: &Arc<Shared>, term: u64) {
    // What the last leader bound must count before anything is placed beside it.
    let has_devices = shared.env.has(InjectedBug::ScheduleByOldCaches) || shared.caches.catch_up(&*config.source).await;
    tracing::info!(term, "scheduler started on this leader");
    let client = (config.client_for)(term);
    let (mut background, mut recorders) = (JoinSet::new(), BTreeMap::new());
    for profile in &shared.configuration.profiles {
        let (recorder, events) = EventRecorder::new(&profile.name, &config.host);
        background.spawn(events.with_env(config.env.clone()).run(client.clone(), CancellationToken::new()).boxed());
        recorders.insert(profile.name.as_str().into(), recorder);
    }
    shared.state.lock().snapshot.devices.stale = !has_devices;
    if !has_devices {
        background.spawn(list_devices(shared.clone()).boxed());
    }
    let writer = Arc::new(Writer { shared: shared.clone(), client, recorders });
    background.spawn(evictions::rebalance(writer.clone()).boxed());
    let mut writes = JoinSet::new();
    let spared = take_over(&mut shared.state.lock(), &shared.caches);
    for key in spared {
        let writer = writer.clone();
        writes.spawn(async move { writer.reprieve(&key).await }.boxed());
    }
    loop {
        while writes.len() < BINDINGS_MAX {
            let seed = || shared.env.random();
            let Some((job, verdict)) = next(&mut shared.state.lock(), &shared.caches, seed, Instant::now()) else {
                break;
            };
            let took = job.began.elapsed();
            metrics::cycle_ran(took);
            if took > SLOW_CYCLE {
                shared.state.lock().queue.pause(&job.queued.key.namespace, Instant::now() + took.min(REST_MAX));
            }
            writes.spawn(writer.clone().carry_out(job, verdict).boxed());
        }
        metrics::set_pending(shared.state.lock().queue.lengths());
        // While no write can start, a pod whose back-off has ended is no reason to wake.
        let next_wake = shared.state.lock().queue.next_wake().filter(|_| writes.len() < BINDINGS_MAX);
        tokio::select! {
            Some(written) = writes.join_next() => if let Err(error) = written {
                tracing::error!(%error, "a write broke; the scheduler starts again");
                return;
            },
            () = shared.wake.notified() => {}
            () = until(next_wake) => {}
        }
    }
}

/// Only pods that need devices wait for this.
async fn list_devices(shared: Arc<Shared>) {
    shared.caches.devices.relist().await;
    shared.update(|state, now| state.devices_changed(Some(Event::Devices), now, |devices| devices.stale = false));
}

/// Fills the queue from the cache. Returns the victims that an earlier leader marked but did not get to delete.
pub(crate) fn take_over(state: &mut State, caches: &Caches) -> Vec<Key> {
    state.reset();
    let mut spared = Vec::new();
    for entry in caches.unsettled_pods() {
        let Some(pod) = &entry.projection else { continue };
        if state.waits(pod) {
            state.enqueue(&Key::of(&entry.object), &entry.object.header().uid, pod);
        } else if is_spared(pod) {
            spared.push(Key::of(&entry.object));
        }
    }
    spared
}

fn is_spared(pod: &PodInfo) -> bool {
    pod.preempted && !pod.placed.facts.deleting && !pod.placed.facts.finished
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Runs the cycle of the next pod. Synchronous: the snapshot does not change during it.
///
/// A pod whose cycle panics leaves the queue, and comes back when it changes.
pub(crate) fn next(state: &mut State, caches: &Caches, seed: impl Fn() -> u64, now: Instant) -> Option<(Job, Verdict)> {
    loop {
        let queued = state.queue.pop(now)?;
        let entry = caches.pods.get(&queued.key).filter(|entry| entry.object.header().uid == queued.uid);
        if let Some(entry) = entry
            && let Some(info) = entry.projection.clone()
            && let Ok(mut pod) = client::decode::decode::<Box<Pod>>(&entry.object.json_without_managed_fields())
            && let Some(spec) = pod.spec.take()
            && let Some(Some(verdict)) =
                panics::guard(COMPONENT, &entry.object, || state.attempt(&queued.uid, &info, &spec, seed(), now))
        {
            return Some((Job { queued, pod, info, began: now }, verdict));
        }
        state.queue.remove(&queued.uid);
    }
}

impl Writer {
    async fn carry_out(self: Arc<Self>, job: Job, verdict: Verdict) {
        let writing = async {
            match verdict {
                Verdict::Bind(decision) => self.bind(&job, &decision).await,
                Verdict::Reserve(writes) => self.reserve(&job, &writes).await,
                Verdict::Claim(write) => self.claim(&job, &write).await,
                Verdict::Wait(waiting) => {
                    self.wait(&job, &waiting).await;
                    self.release(&job, &waiting.releases).await;
                }
            }
        };
        if panics::catch_async(writing).await.is_none() {
            // The pod keeps its room, since a binding may have been sent.
            self.shared.update(|state, _| state.queue.remove(&job.queued.uid));
            if let Some(entry) = self.shared.caches.pods.get(&job.queued.key) {
                panics::report(COMPONENT, &entry.object);
            }
        }
    }

    /// After a 429, the writes for the namespace's other pods would be refused too.
    fn back_off(&self, key: &Key, error: &kube::Error) {
        if let Some(wait) = retry_after(error) {
            self.shared.update(|state, now| state.queue.pause(&key.namespace, now + wait));
        }
    }

    async fn bind(&self, job: &Job, decision: &Decision) {
        let (Queued { key, uid, .. }, Self { shared, client, .. }) = (&job.queued, self);
        if let Err(error) = writes::bind(client, key, uid, &decision.node).await {
            tracing::debug!(%key, node = %decision.node, %error, "a binding failed");
            self.back_off(key, &error);
            job.ended(Attempt::Error);
            return shared.update(|state, now| state.binding_failed(uid, writes::binding_error(&error), now));
        }
        tracing::debug!(%key, node = %decision.node, score = decision.score, feasible = decision.feasible, "bound");
        job.ended(Attempt::Scheduled);
        let message = format!("Successfully assigned {key} to {}", decision.node);
        self.record(job, (key, uid), Severity::Normal, "Scheduled", message);
        if shared.env.has(InjectedBug::BindAgain) {
            let nodes: Vec<_> = shared.state.lock().snapshot.nodes().map(|(facts, _)| facts.name.clone()).collect();
            if let Some(other) = nodes.into_iter().find(|name| *name != decision.node) {
                drop(writes::bind(client, key, uid, &other).await);
            }
        }
    }

    async fn reserve(&self, job: &Job, writes: &[Write]) {
        let Queued { key, uid, .. } = &job.queued;
        let written = match writes::reserve(&self.client, writes).await {
            Ok(()) => Written::All,
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Written::Conflict,
            Err(error) => {
                job.ended(Attempt::Error);
                let message = format!("running PreBind plugin \"VolumeBinding\": {error}");
                self.record(job, (key, uid), Severity::Warning, "FailedScheduling", message);
                Written::Failed
            }
        };
        self.shared.update(|state, now| state.volumes_written(uid, written, now));
    }

    async fn claim(&self, job: &Job, write: &ClaimWrite) {
        let outcome = self.write_claim(job, write).await;
        self.shared.update(|state, now| state.claim_written(&job.queued.uid, write, &outcome, now));
    }

    async fn release(&self, job: &Job, writes: &[ClaimWrite]) {
        let mut has_failed = false;
        for write in writes {
            let outcome = if has_failed { ClaimOutcome::Conflict } else { self.write_claim(job, write).await };
            has_failed = !matches!(outcome, ClaimOutcome::Applied(_));
            self.shared.update(|state, now| state.release_written(&job.queued.uid, write, &outcome, now));
        }
    }

    async fn write_claim(&self, job: &Job, write: &ClaimWrite) -> ClaimOutcome {
        let Queued { key, uid, .. } = &job.queued;
        let outcome = writes::claim(&self.client, write, self.shared.env.now()).await;
        if let ClaimOutcome::Refused(why) | ClaimOutcome::Uncertain(why) = &outcome {
            job.ended(Attempt::Error);
            let message = format!("DynamicResources could not write {}: {why}", write.key);
            self.record(job, (key, uid), Severity::Warning, "FailedScheduling", message);
        }
        outcome
    }

    /// Whoever looks at a claim that no node can serve finds the reason there, too.
    fn advise(&self, job: &Job, waiting: &Waiting) {
        for (claim, advice) in &waiting.advice {
            let about = reference("PersistentVolumeClaim", &claim.key, &claim.uid);
            self.record_about(&job.info, about, Severity::Warning, "FailedBinding", advice.clone());
        }
    }

    /// The nomination is written before any victim is deleted, so that a new leader keeps the room for the pod.
    async fn wait(&self, job: &Job, waiting: &Waiting) {
        let (Queued { key, uid, .. }, Self { shared, client, .. }) = (&job.queued, self);
        job.ended(Attempt::Unschedulable);
        metrics::victims_chosen(waiting.victims.len());
        if let Err(error) = writes::explain(client, key, &job.pod, waiting, shared.env.now()).await {
            tracing::debug!(%key, %error, "the status of a waiting pod was not written");
            self.back_off(key, &error);
            let node = waiting.nominated.as_deref().unwrap_or_default();
            return shared.update(|state, now| {
                waiting.victims.iter().for_each(|(victim, _)| state.preemption_failed(victim, node, now));
                state.queue.wake(uid, now);
            });
        }
        self.record(job, (key, uid), Severity::Warning, "FailedScheduling", waiting.message.clone());
        self.advise(job, waiting);
        let Some(node) = &waiting.nominated else { return };
        for (victim_uid, victim) in &waiting.victims {
            let version = (&**victim_uid, victim.generation);
            let victim = Key::new(&*victim.placed.namespace, &*victim.name);
            match writes::preempt(client, &victim, version, &job.info.scheduler, shared.env.now()).await {
                Ok(()) => {
                    tracing::info!(%victim, preemptor = %key, %node, "preempted a pod");
                    let message = format!("Preempted by pod {uid} on node {node}");
                    self.record(job, (&victim, victim_uid), Severity::Normal, "Preempted", message);
                }
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                Err(error) => {
                    tracing::warn!(%victim, preemptor = %key, %error, "could not preempt a pod");
                    self.reprieve(&victim).await;
                    shared.update(|state, now| state.preemption_failed(victim_uid, node, now));
                }
            }
        }
        if shared.env.has(InjectedBug::BindBeforeVictimsEnd) {
            drop(writes::bind(client, key, uid, node).await);
        }
    }

    async fn reprieve(&self, key: &Key) {
        let entry = self.shared.caches.pods.get(key).filter(|entry| entry.projection.as_deref().is_some_and(is_spared));
        let Some(revision) = entry.map(|entry| entry.object.revision()) else { return };
        if let Err(error) = writes::reprieve(&self.client, key, revision, self.shared.env.now()).await {
            tracing::debug!(%key, %error, "the condition DisruptionTarget was not taken back");
        }
    }

    fn record(&self, job: &Job, (key, uid): (&Key, &str), severity: Severity, reason: &str, message: String) {
        let about = ObjectReference {
            resource_version: job.pod.metadata.resource_version.clone().filter(|_| *uid == *job.queued.uid),
            ..reference("Pod", key, uid)
        };
        self.record_about(&job.info, about, severity, reason, message);
    }

    /// Records an Event in the name of the pod's scheduler profile.
    fn record_about(&self, pod: &PodInfo, about: ObjectReference, severity: Severity, reason: &str, message: String) {
        if let Some(recorder) = self.recorders.get(&pod.scheduler) {
            recorder.record(event_recorder::Event { about, severity, reason: reason.to_owned(), message });
        }
    }
}

fn reference(kind: &str, key: &Key, uid: &str) -> ObjectReference {
    client::event_recorder::subject("v1", kind, &key.namespace, &key.name, uid)
}
