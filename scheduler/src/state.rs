//! The scheduler without its I/O: changes of the cluster go in, and what to write for each waiting pod comes out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::stored::StoredObject;
use client::{Key, panics};
use k8s_openapi::api::core::v1::PodSpec;
use tokio::time::Instant;

use crate::config::{Profile, SchedulerConfiguration};
use crate::cycle::{Attempt, Decision, Failure};
use crate::facts::{NodeDetails, PodInfo, TermKind};
use crate::plugin::Candidate;
use crate::plugins::Plugin;
use crate::plugins::dynamic_resources::{DevicePlan, Release};
use crate::plugins::volume_binding::Advice;
use crate::preemption::{Preemption, Victim, preempt};
use crate::queue::{Event, Interest, Queue};
use crate::rejection::{PREEMPTION, placement_found};
use crate::selectors::Labels;
use crate::snapshot::{Choice, NodeFacts, Snapshot};

mod claim_users;
mod devices;
mod volumes;

use devices::Holders;
pub(crate) use devices::{ClaimAction, ClaimOutcome, ClaimWrite};
use volumes::Claimants;
pub(crate) use volumes::{Write, Written};

/// No write takes effect later than this after it was sent: the API server gives up earlier.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(70);

/// The most required pod affinity terms of a pod, and the most spread constraints. A cycle's work grows with their square.
const TERMS_MAX: usize = 100;

/// In reports of panics.
pub(crate) const COMPONENT: &str = "the scheduler";

pub(crate) struct State {
    pub(crate) snapshot: Snapshot,
    pub(crate) queue: Queue,
    config: Arc<SchedulerConfiguration>,
    /// The uids of the pods that were chosen as victims and still hold their place.
    victims: BTreeSet<Box<str>>,
    /// The pods with a binding that may or may not have been written, and when that attempt ended.
    uncertain: BTreeMap<Box<str>, Instant>,
    claimants: Claimants,
    holders: Holders,
}

/// What a cycle decided.
#[derive(Debug)]
pub(crate) enum Verdict {
    Bind(Decision),
    /// The pod has its node, and is bound when these writes have got it its volumes. Without writes, a pod only waits.
    Reserve(Vec<Write>),
    /// The pod has its node, and this is the next write that its ResourceClaims need.
    Claim(ClaimWrite),
    Wait(Waiting),
}

#[derive(Debug, Default)]
pub(crate) struct Waiting {
    pub(crate) message: String,
    /// The node on which room is reserved.
    pub(crate) nominated: Option<Box<str>>,
    /// The pods to delete there.
    pub(crate) victims: Vec<Victim>,
    /// What to tell the pod's claims.
    pub(crate) advice: Vec<Advice>,
    /// How the pod lets go of ResourceClaims, in this order.
    pub(crate) releases: Vec<ClaimWrite>,
}

/// What an error says about a binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BindingError {
    /// The pod is gone, or bound already.
    Settled,
    /// It was not written.
    Refused,
    /// It may have been written, or may still be.
    Uncertain,
}

impl State {
    pub(crate) fn new(config: Arc<SchedulerConfiguration>) -> Self {
        let queue = Queue::with_back_off(config.back_off);
        Self {
            snapshot: Snapshot::default(),
            queue,
            config,
            victims: BTreeSet::new(),
            uncertain: BTreeMap::new(),
            claimants: Claimants::default(),
            holders: Holders::default(),
        }
    }

    /// Drops all that only this scheduler knew. The pods have to be given to [`State::enqueue`] again.
    pub(crate) fn reset(&mut self) {
        self.snapshot.forget_all();
        self.snapshot.clear_nominations();
        self.queue = Queue::with_back_off(self.config.back_off);
        self.victims.clear();
        self.uncertain.clear();
        self.snapshot.storage.forget_all();
        self.claimants = Claimants::default();
        self.snapshot.devices.forget_all();
        self.holders = Holders::default();
    }

    /// Whether the pod waits for this scheduler.
    pub(crate) fn waits(&self, pod: &PodInfo) -> bool {
        let facts = &pod.placed.facts;
        let ready = facts.node.is_empty() && !facts.finished && !facts.deleting && !facts.gated;
        ready && self.config.profile(&pod.scheduler).is_some()
    }

    /// Queues a pod if it waits, with the nomination that its status shows.
    pub(crate) fn enqueue(&mut self, key: &Key, uid: &str, pod: &Arc<PodInfo>) {
        if self.waits(pod) {
            self.queue.add(key.clone(), uid, pod.priority());
            self.claimants.users.set(uid, pod.volumes.claim_keys().cloned().collect());
            self.snapshot.nominate(uid, pod.nominated.as_deref().map(|node| (node, pod.clone())));
        }
    }

    pub(crate) fn pod_changed(
        &mut self,
        key: &Key,
        uid: &str,
        before: Option<&PodInfo>,
        pod: &Arc<PodInfo>,
        now: Instant,
    ) {
        if before == Some(pod) {
            return;
        }
        if !self.waits(pod) {
            self.dequeue(uid, now);
        } else if let Some(before) = before.filter(|_| self.queue.contains(uid)) {
            // The status may lag behind this scheduler's own nomination, so only a change of it counts.
            let own = self.snapshot.nomination(uid).map(Box::<str>::from);
            let nominated = if before.nominated == pod.nominated { own } else { pod.nominated.clone() };
            if self.snapshot.assumed_on(uid).is_none() {
                self.nominate(uid, nominated.as_deref().map(|node| (node, pod.clone())), now);
            }
            if before.generation != pod.generation || before.placed.labels != pod.placed.labels {
                self.queue.wake(uid, now);
            }
            if before.resource_claims != pod.resource_claims && self.snapshot.assumed_on(uid).is_none() {
                self.queue.activate_now(uid);
            }
        } else {
            self.enqueue(key, uid, pod);
        }
        self.observe(uid, Some(pod.clone()), now);
    }

    pub(crate) fn pod_gone(&mut self, uid: &str, now: Instant) {
        self.dequeue(uid, now);
        self.observe(uid, None, now);
    }

    fn dequeue(&mut self, uid: &str, now: Instant) {
        self.queue.remove(uid);
        self.uncertain.remove(uid);
        self.forget_claims(uid, now);
        self.release_devices(uid, now);
        self.holders.users.set(uid, Vec::new());
        self.nominate(uid, None, now);
    }

    fn observe(&mut self, uid: &str, pod: Option<Arc<PodInfo>>, now: Instant) {
        let before = self.snapshot.pod(uid).cloned();
        let assumed = self.snapshot.assumed_on(uid).map(Box::<str>::from);
        if let Some(node) = self.snapshot.observe_pod(uid, pod) {
            self.victims.remove(uid);
            self.wake_nominees(&node, now);
        }
        self.release_if_unassumed(uid, now);
        match (before, self.snapshot.pod(uid)) {
            (None, None) => {}
            (None, Some(pod)) => self.queue.notify(Event::PodArrived(pod), now),
            (Some(before), None) => self.queue.notify(Event::PodLeft { pod: &before, freed: true }, now),
            (Some(before), Some(pod)) => {
                let (old, new) = (&before.placed, &pod.placed);
                let moved = assumed.is_some_and(|node| !new.facts.node.is_empty() && node != new.facts.node);
                let freed = moved || old.facts.requests != new.facts.requests;
                if freed || old.labels != new.labels || old.facts.deleting != new.facts.deleting {
                    self.queue.notify(Event::PodLeft { pod: &before, freed }, now);
                    self.queue.notify(Event::PodArrived(pod), now);
                }
            }
        }
    }

    pub(crate) fn node_changed(
        &mut self,
        name: &str,
        before: Option<&NodeDetails>,
        after: Option<&NodeDetails>,
        now: Instant,
    ) {
        let (old, new) = (before.map(|node| &*node.facts), after.map(|node| &*node.facts));
        if old != new && after.is_some() {
            self.snapshot.set_node(name, after.map(|node| node.facts.clone()));
        }
        let images = [before, after].map(|node| node.map_or(&[][..], |node| &node.images));
        if images[0] != images[1] {
            self.snapshot.set_images(name, images[0], images[1]);
        }
        if old == new {
            return;
        }
        if after.is_none() {
            self.snapshot.set_node(name, None);
        }
        self.wake_nominees(name, now);
        self.check_reservations_on(name);
        self.check_devices_on(name);
        for event in differences(old, new) {
            self.queue.notify(event, now);
        }
    }

    pub(crate) fn namespace_changed(&mut self, name: &str, labels: Option<&Labels>, now: Instant) {
        if self.snapshot.namespaces().get(name).map(|known| &**known) != labels {
            self.snapshot.set_namespace(name, labels.map(Box::from));
            self.queue.notify(Event::NamespaceLabels, now);
        }
    }

    /// Runs the cycle of a pod that was taken from the queue; `None` if it no longer waits.
    pub(crate) fn attempt(
        &mut self,
        uid: &str,
        pod: &Arc<PodInfo>,
        spec: &PodSpec,
        seed: u64,
        now: Instant,
    ) -> Option<Verdict> {
        let config = self.config.clone();
        let profile = config.profile(&pod.scheduler).filter(|_| self.waits(pod))?;
        if let Some(verdict) = self.resume(uid, now).or_else(|| self.resume_devices(uid, now)) {
            return Some(verdict);
        }
        if let Some(node) = self.snapshot.assumed_on(uid) {
            // An earlier binding may still take effect, so the pod keeps that node and its room there.
            if self.snapshot.nodes.named(node).is_some() {
                return Some(Verdict::Bind(Decision { node: node.into(), score: 0, feasible: 1 }));
            }
            self.snapshot.forget(uid);
        }
        if let Some(message) = excess(pod, spec) {
            self.nominate(uid, None, now);
            self.queue.park(uid, Interest { plugins: BTreeSet::new(), selectors: Vec::new() }, now);
            return Some(Verdict::Wait(Waiting { message, ..Waiting::default() }));
        }
        if self.hold_for_templates(uid, pod, profile, now) {
            return Some(Verdict::Reserve(Vec::new()));
        }
        self.expire_holds(now);
        let candidate = Candidate { uid, placed: pod.placed.clone(), spec };
        let (outcome, claims) = self.cycle(&candidate, pod, profile, seed);
        self.holders.users.set(uid, claims);
        let Chosen { decision, volumes, devices } = match outcome {
            Ok(chosen) => chosen,
            Err(refused) => return Some(Verdict::Wait(self.refuse(uid, pod, *refused, now))),
        };
        if self.snapshot.nomination(uid) != Some(&decision.node) {
            self.nominate(uid, None, now);
        }
        self.snapshot.assume_pod(uid, &decision.node, pod.clone());
        self.queue.notify(Event::PodArrived(pod), now);
        if let Some(plan) = devices {
            self.hold_devices(uid, pod, &decision.node, plan, profile.device_timeout);
        }
        Some(match volumes.is_empty() {
            true => self.resume_devices(uid, now).unwrap_or(Verdict::Bind(decision)),
            false => self.reserve_volumes(uid, decision.node, volumes, (now, profile.bind_timeout)),
        })
    }

    /// Where a pod with `spec` would go if this bound one were evicted; `None` if nowhere, or if a budget forbids the eviction.
    pub(crate) fn node_of_replacement(&mut self, object: &StoredObject, spec: &PodSpec, seed: u64) -> Option<Box<str>> {
        let uid = &*object.header().uid;
        let pod = self.snapshot.pod(uid).filter(|pod| !pod.placed.facts.node.is_empty())?.clone();
        let profile = self.config.profile(&pod.scheduler).filter(|_| excess(&pod, spec).is_none())?;
        if self.snapshot.budgets.covering(&pod.name, &pod.placed).iter().any(|(_, allowed)| *allowed <= 0) {
            return None;
        }
        self.snapshot.observe_pod(uid, None);
        let candidate = Candidate { uid, placed: pod.placed.clone(), spec };
        let decide = || Attempt::new(&candidate, &pod, &self.snapshot, profile).decide(seed).ok();
        let decision = panics::guard(COMPONENT, object, decide).flatten();
        self.snapshot.observe_pod(uid, Some(pod));
        decision.map(|decision| decision.node)
    }

    /// Parks a pod that fits nowhere.
    fn refuse(&mut self, uid: &str, pod: &Arc<PodInfo>, refused: Refused, now: Instant) -> Waiting {
        let Refused { message, interest, preemption, advice, releases } = refused;
        let (message, victims) = match preemption {
            Some(Preemption::Possible { node, victims }) => {
                let found = placement_found(&node, victims.len());
                (format!("{message}{PREEMPTION}{found}"), self.reserve(uid, pod, &node, victims, now))
            }
            Some(Preemption::NotEligible(why)) => (format!("{message}{PREEMPTION}{why}"), Vec::new()),
            Some(Preemption::Impossible(why)) => {
                self.nominate(uid, None, now);
                (format!("{message}{PREEMPTION}{why}"), Vec::new())
            }
            None => {
                self.nominate(uid, None, now);
                (message, Vec::new())
            }
        };
        let message = advice.iter().fold(message, |message, (_, advice)| format!("{message} {advice}"));
        self.queue.park(uid, interest, now);
        let releases = self.begin_releases(uid, pod, &releases, now);
        Waiting { message, nominated: self.snapshot.nomination(uid).map(Box::from), victims, advice, releases }
    }

    /// Also returns the ResourceClaims that bear on the pod.
    fn cycle(
        &self,
        candidate: &Candidate<'_>,
        pod: &PodInfo,
        profile: &Profile,
        seed: u64,
    ) -> (Result<Chosen, Box<Refused>>, Vec<Key>) {
        let attempt = Attempt::new(candidate, pod, &self.snapshot, profile);
        let decision = attempt.decide(seed).map_err(|failure: Failure<'_>| {
            let is_leaving =
                |uid: &str, pod: &PodInfo| self.victims.contains(uid) || (pod.preempted && pod.placed.facts.deleting);
            let releases = attempt.devices.as_ref().map_or_default(|devices| devices.releases());
            // With other devices the pod may fit without victims.
            let preempts = profile.preempts && failure.why.nodes > 0 && releases.is_empty();
            let preemption = preempts.then(|| preempt(&attempt, &failure, is_leaving));
            let required = pod.terms.iter().filter(|term| !matches!(term.kind, TermKind::Preferred(_)));
            let selectors = required.map(|term| &term.selector).chain(attempt.spread.selectors());
            let mut plugins = failure.why.plugins.clone();
            if let Some(Preemption::Impossible(why)) = &preemption {
                // What stands in the way once the victims are gone may change, too.
                plugins.extend(&why.plugins);
            }
            let advice =
                if plugins.contains(Plugin::VolumeBinding.name()) { attempt.claims.advice() } else { Vec::new() };
            let interest = Interest { plugins, selectors: selectors.cloned().collect() };
            Box::new(Refused { message: failure.message(), interest, preemption, advice, releases })
        });
        let outcome = decision.map(|decision| {
            let node = self.snapshot.nodes.named(&decision.node);
            let binds = profile.filters.contains(&Plugin::VolumeBinding);
            let volumes = node.filter(|_| binds).and_then(|node| attempt.claims.choose(node.facts).ok());
            let devices = node.and_then(|node| attempt.devices.as_ref()?.plan(node));
            Chosen { decision, volumes: volumes.unwrap_or_default(), devices }
        });
        (outcome, attempt.devices.as_ref().map_or_default(|devices| devices.keys.clone()))
    }

    /// Nominates the node for the pod. Returns the victims that nobody is deleting yet.
    fn reserve(
        &mut self,
        uid: &str,
        pod: &Arc<PodInfo>,
        node: &str,
        mut victims: Vec<Victim>,
        now: Instant,
    ) -> Vec<Victim> {
        let outranked = self.snapshot.nominees(node).filter(|(_, nominee)| nominee.priority() < pod.priority());
        for other in outranked.map(|(uid, _)| Box::from(uid)).collect::<Vec<Box<str>>>() {
            self.nominate(&other, None, now);
            self.queue.wake(&other, now);
        }
        self.nominate(uid, Some((node, pod.clone())), now);
        victims.retain(|(uid, victim)| self.victims.insert(uid.clone()) && !victim.placed.facts.deleting);
        for (_, victim) in &victims {
            self.snapshot.budgets.spend(&victim.name, &victim.placed);
        }
        victims
    }

    /// Changes a pod's nomination; room that was reserved for it elsewhere is free for others again.
    fn nominate(&mut self, uid: &str, nomination: Option<(&str, Arc<PodInfo>)>, now: Instant) {
        let node = nomination.as_ref().map(|(node, _)| *node);
        if let Some((before, pod)) = self.snapshot.nominate(uid, nomination)
            && node != Some(&before)
        {
            self.queue.notify(Event::PodLeft { pod: &pod, freed: true }, now);
        }
    }

    fn wake_nominees(&mut self, node: &str, now: Instant) {
        for (uid, _) in self.snapshot.nominees(node) {
            self.queue.wake(uid, now);
        }
    }

    /// A victim could not be deleted: the pods that wait for its room try again.
    pub(crate) fn preemption_failed(&mut self, victim: &str, node: &str, now: Instant) {
        self.victims.remove(victim);
        self.wake_nominees(node, now);
    }

    /// The pod's room is given to others only when no binding of it can take effect any more.
    pub(crate) fn binding_failed(&mut self, uid: &str, error: BindingError, now: Instant) {
        if self.snapshot.assumed_on(uid).is_none() {
            // The cache has shown what became of the pod.
            return;
        }
        match error {
            // The cache will show it.
            BindingError::Settled => return,
            BindingError::Uncertain => drop(self.uncertain.insert(uid.into(), now)),
            BindingError::Refused if self.uncertain.get(uid).is_some_and(|since| now < *since + WRITE_TIMEOUT) => {}
            BindingError::Refused => self.observe(uid, None, now),
        }
        self.queue.retry(uid, now);
    }
}

/// The node of a pod, and what its claims need there.
struct Chosen {
    decision: Decision,
    volumes: Vec<Choice>,
    devices: Option<DevicePlan>,
}

/// Why a pod fits nowhere, what may change that, what preemption can do, what the user can, and what the pod lets go of.
struct Refused {
    message: String,
    interest: Interest,
    preemption: Option<Preemption>,
    advice: Vec<Advice>,
    releases: Vec<Release>,
}

/// Why the pod is beyond the scheduler's limits, if it is.
fn excess(pod: &PodInfo, spec: &PodSpec) -> Option<String> {
    let counts = [
        (pod.terms_of(TermKind::Affinity).count(), "required pod affinity terms"),
        (spec.topology_spread_constraints.as_ref().map_or(0, Vec::len), "topology spread constraints"),
    ];
    let (count, what) = counts.into_iter().find(|(count, _)| *count > TERMS_MAX)?;
    Some(format!("The pod has {count} {what}: use at most {TERMS_MAX}."))
}

fn differences(before: Option<&NodeFacts>, after: Option<&NodeFacts>) -> Vec<Event<'static>> {
    let Some(after) = after else { return vec![Event::NodeRemoved] };
    let Some(before) = before else { return vec![Event::NodeAdded] };
    let changes = [
        (before.allocatable != after.allocatable || before.pods_max != after.pods_max, Event::NodeAllocatable),
        (before.labels != after.labels, Event::NodeLabels),
        (before.taints != after.taints || before.unschedulable != after.unschedulable, Event::NodeTaints),
    ];
    changes.into_iter().filter_map(|(changed, event)| changed.then_some(event)).collect()
}

#[cfg(test)]
mod tests;
