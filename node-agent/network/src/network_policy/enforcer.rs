//! The task that follows the API, loads the rules, and tells pod workers when a pod may start.

use std::time::Duration;

use client::changes::Change;
use client::event_recorder::{Event, Severity, node_reference};
use futures_util::stream::{self, AbortHandle, BoxStream, SelectAll};
use futures_util::{FutureExt, StreamExt};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use super::kernel::Kernel;
use super::metrics::{self, Figures};
use super::peer::{Labels, OwnPod, Peer};
use super::policy::Policy;
use super::state::State;
use super::table::Subject;
use super::watches::{Snapshot, Watches};
use super::{Admitted, Inputs};
use crate::events::about;

/// The table is checked, and a failed load is repeated, this often.
const TICK: Duration = Duration::from_secs(2);
/// So many inputs go into one transaction at most.
const BURST_MAX: usize = 1000;
/// New rules wait so long for the list of their peers. Then they are loaded without, and allow less than they should.
const PEERS_WAIT: Duration = Duration::from_secs(2);
/// The same while the table of the last agent is still in force.
const FIRST_PEERS_WAIT: Duration = Duration::from_secs(60);
/// All pods are still watched for so long after the last rule that needed them, so that a Job's pods do not each cause a list.
const PEERS_LINGER: Duration = Duration::from_secs(600);

/// What the enforcer is told.
pub(super) enum Input {
    /// With the revision of the change.
    Policies(Change<Policy>, i64),
    Namespaces(Change<(String, Labels)>),
    Peers(Change<Peer>),
    OwnPods(Change<OwnPod>),
    Admit(OwnPod, Waiter),
    Detached(String),
}

/// A pod worker that waits for its pod's rules.
pub(super) struct Waiter {
    pub(super) uid: String,
    pub(super) snapshot: Option<Snapshot>,
    pub(super) reply: oneshot::Sender<Result<Admitted, String>>,
}

/// The watch of all pods.
struct PeerWatch {
    handle: AbortHandle,
    began: Instant,
    last_needed: Instant,
}

pub(super) struct Enforcer {
    node: Inputs,
    watches: Watches,
    inputs: SelectAll<BoxStream<'static, Input>>,
    state: State,
    kernel: Kernel,
    waiters: Vec<Waiter>,
    knows_own_pods: bool,
    watches_namespaces: bool,
    peer_watch: Option<PeerWatch>,
    /// When to drop the lists of an earlier agent that this one has not come to follow.
    forget_at: Option<Instant>,
    /// Whether the table is still the one that an earlier agent left.
    has_inherited_table: bool,
    /// Why the last load failed.
    failure: Option<String>,
    /// The problem of the last Event.
    reported: Option<String>,
    figures: Figures,
}

impl Enforcer {
    pub(super) fn new(node: Inputs, client: kube::Client, receiver: mpsc::Receiver<Input>) -> Self {
        let watches = Watches::new(client, node.lists.clone());
        let kernel = Kernel::new(node.network.agent());
        Self {
            inputs: stream::select_all([ReceiverStream::new(receiver).boxed(), watches.policies()]),
            watches,
            state: State::new(node.dns_port),
            has_inherited_table: kernel.has_table().unwrap_or(false),
            kernel,
            waiters: Vec::new(),
            knows_own_pods: false,
            watches_namespaces: false,
            peer_watch: None,
            forget_at: Some(Instant::now() + PEERS_LINGER),
            failure: None,
            reported: None,
            figures: Figures::default(),
            node,
        }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self) {
        let mut tick = Instant::now();
        loop {
            if let Ok(Some(input)) = tokio::time::timeout_at(tick, self.inputs.next()).await {
                self.take(input);
            }
            for _ in 1..BURST_MAX {
                let Some(Some(input)) = self.inputs.next().now_or_never() else { break };
                self.take(input);
            }
            let is_due = Instant::now() >= tick;
            self.watch_what_is_needed();
            if self.is_ready() && self.load(is_due).await.is_err() {
                return;
            }
            if is_due {
                tick = Instant::now() + TICK;
            }
            self.report();
            for waiter in std::mem::take(&mut self.waiters) {
                match self.verdict(&waiter) {
                    Some(verdict) => drop(waiter.reply.send(verdict)),
                    None if waiter.reply.is_closed() => {}
                    None => self.waiters.push(waiter),
                }
            }
        }
    }

    fn take(&mut self, input: Input) {
        match input {
            Input::Policies(change, revision) => {
                match &change {
                    Change::Reset(all) => all.iter().for_each(|policy| self.report_unusable(policy)),
                    Change::Applied(policy) => self.report_unusable(policy),
                    Change::Deleted(_) => {}
                }
                self.state.take_policies(change, revision);
            }
            Input::Namespaces(change) => self.state.take_namespaces(change),
            Input::Peers(change) => self.state.take_peers(change),
            Input::OwnPods(Change::Reset(pods)) => {
                let attached = self.node.network.attached().into_iter().map(OwnPod::unknown);
                pods.into_iter().chain(attached).for_each(|pod| self.take_own(pod));
                self.knows_own_pods = true;
            }
            Input::OwnPods(Change::Applied(pod) | Change::Deleted(pod)) => self.take_own(pod),
            Input::Admit(pod, waiter) => {
                self.take_own(pod);
                self.waiters.push(waiter);
            }
            Input::Detached(uid) => self.state.remove_local(&uid),
        }
    }

    /// Only attached pods have rules. One that is attached later comes with [`Input::Admit`].
    fn take_own(&mut self, pod: OwnPod) {
        if let Some(addresses) = self.node.network.addresses(&pod.uid) {
            let link = self.node.network.link_name(&pod.uid);
            self.state.put_local(pod, link, addresses);
        }
    }

    fn watch_what_is_needed(&mut self) {
        if self.state.has_policies() && !self.watches_namespaces {
            self.watches_namespaces = true;
            self.inputs.push(self.watches.namespaces());
        }
        let now = Instant::now();
        if self.forget_at.take_if(|at| now >= *at).is_some() {
            if !self.watches_namespaces {
                self.watches.forget_namespaces();
            }
            if self.peer_watch.is_none() {
                self.watches.forget_peers();
            }
        }
        match (&mut self.peer_watch, self.state.needs_peers()) {
            (None, true) => {
                let (peers, handle) = stream::abortable(self.watches.peers());
                self.inputs.push(peers.boxed());
                self.peer_watch = Some(PeerWatch { handle, began: now, last_needed: now });
            }
            (Some(watch), true) => watch.last_needed = now,
            (Some(watch), false) if now - watch.last_needed >= PEERS_LINGER => {
                watch.handle.abort();
                self.watches.forget_peers();
                self.peer_watch = None;
                self.state.forget_peers();
            }
            (Some(_) | None, false) => {}
        }
    }

    /// Whether enough is known to change the table. Half of the truth would open pods, or cut off allowed traffic.
    fn is_ready(&self) -> bool {
        let limit = if self.has_inherited_table { FIRST_PEERS_WAIT } else { PEERS_WAIT };
        let waits_for_peers =
            !self.state.knows_peers() && self.peer_watch.as_ref().is_some_and(|watch| watch.began.elapsed() < limit);
        let knows_the_rest = self.knows_own_pods && self.state.knows_namespaces() && !waits_for_peers;
        self.state.knows_policies() && (!self.state.has_policies() || knows_the_rest)
    }

    /// Brings the kernel up to date; with `is_due`, also checks the table. It fails if that panics.
    async fn load(&mut self, is_due: bool) -> Result<(), tokio::task::JoinError> {
        let is_needed = match self.failure {
            Some(_) => is_due || self.state.has_changed_subjects(),
            None => !self.kernel.is_current(&self.state) || (is_due && self.state.has_policies()),
        };
        if !is_needed {
            return Ok(());
        }
        let (mut kernel, mut state) = (std::mem::take(&mut self.kernel), std::mem::take(&mut self.state));
        let work = tokio::task::spawn_blocking(move || {
            let mut result = kernel.sync(&mut state);
            if is_due && result.is_ok() {
                kernel.check();
                result = kernel.sync(&mut state);
            }
            (kernel, state, result)
        });
        let (kernel, state, result) = work.await?;
        (self.kernel, self.state) = (kernel, state);
        self.state.take_too_broad().iter().for_each(|policy| self.report_unusable(policy));
        self.failure = result.err().map(|error| error.to_string());
        self.has_inherited_table &= self.failure.is_some();
        self.figures.load_failures += u64::from(self.failure.is_some());
        self.figures.isolated = self.kernel.isolated().unwrap_or(self.figures.isolated);
        Ok(())
    }

    /// Whether the pod may start; `None` while that is not known.
    fn verdict(&self, waiter: &Waiter) -> Option<Result<Admitted, String>> {
        let state = &self.state;
        let is_current = waiter.snapshot.as_ref().map_or(state.knows_policies(), |it| state.has_reached(it));
        if !is_current {
            return None;
        }
        if !state.has_policies() {
            return Some(Ok(Admitted::default()));
        }
        let (subject, is_peer) = (state.subject(&waiter.uid), state.is_peer(&waiter.uid));
        if let Some(failure) = &self.failure {
            return Some(if subject.is_some() { Err(failure.clone()) } else { Ok(Admitted { is_peer }) });
        }
        let lacks_peers = subject.is_some_and(Subject::needs_peers) && !state.knows_peers();
        let is_loaded = (subject.is_none() && !is_peer) || self.kernel.is_current(state);
        (state.knows_namespaces() && is_loaded && !lacks_peers).then_some(Ok(Admitted { is_peer }))
    }

    fn report_unusable(&self, policy: &Policy) {
        let Some(problem) = &policy.problem else { return };
        let about = about::<NetworkPolicy>(&policy.namespace, &policy.name, Some(policy.uid.clone()));
        let message = format!("The policy isolates its pods and allows nothing, because {problem}");
        let reason = "NetworkPolicyUnusable".to_owned();
        self.node.recorder.record(Event { about, severity: Severity::Warning, reason, message });
    }

    /// Publishes the metrics, and records an Event on the Node when a problem begins, changes or ends.
    fn report(&mut self) {
        let problem = self.failure.clone();
        metrics::publish(Figures { is_failing: problem.is_some(), ..self.figures });
        if problem == self.reported {
            return;
        }
        let (severity, reason, message) = if let Some(problem) = &problem {
            tracing::error!(problem, "cannot enforce NetworkPolicies");
            (Severity::Warning, "NetworkPolicyFailed", format!("Cannot enforce NetworkPolicies: {problem}"))
        } else {
            tracing::info!("NetworkPolicies are enforced again");
            (Severity::Normal, "NetworkPolicyRecovered", "NetworkPolicies are enforced again".to_owned())
        };
        self.reported = problem;
        let about = node_reference(&self.node.node_name);
        self.node.recorder.record(Event { about, severity, reason: reason.to_owned(), message });
    }
}
