//! Pods that have their node and wait for their ResourceClaims, and how changes of devices reach the snapshot and the queue.
//!
//! Such a pod gets one write a turn, which follows from what the cache shows: the claim's finalizer, then its allocation and its
//! reservation. It is bound when the cache shows all its claims as reserved for it and their devices as ready. A write that changes an
//! allocation names the claim's revision, so it can be repeated, and none takes effect once the claim has changed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::Key;
use client::resource_claims::{CONSUMERS_MAX, PodClaim};
use tokio::time::Instant;

use super::claim_users::ClaimUsers;
use super::{State, Verdict, WRITE_TIMEOUT, Waiting};
use crate::config::Profile;
use crate::facts::PodInfo;
use crate::facts::devices::{Readiness, ResourceClaim};
use crate::plugin::Reason;
use crate::plugins::Plugin;
use crate::plugins::dynamic_resources::{DevicePlan, ExtendedClaim, Release};
use crate::queue::Event;
use crate::rejection::{Rejection, one_clause};
use crate::snapshot::{Devices, NodeFacts};

mod writes;

pub(crate) use writes::{ClaimAction, ClaimOutcome, ClaimWrite};

/// A claim needs two. Many more mean that something undoes them.
const WRITES_PER_CLAIM: usize = 8;
/// For so long, a new pod is not told that its claims have yet to be made from their templates.
const TEMPLATE_GRACE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Holders {
    /// The pods in the queue on whose last cycle each claim bore.
    pub(super) users: ClaimUsers,
    reservations: BTreeMap<Box<str>, Reservation>,
}

/// A pod that is assumed on a node and waits for its claims.
struct Reservation {
    pod: Key,
    node: Box<str>,
    /// Each with the revision of its last write, which the cache has to show before the next.
    claims: BTreeMap<Key, i64>,
    extended: Option<ExtendedClaim>,
    /// The pod's status names the claim for its extended resources.
    is_announced: bool,
    /// The pod's condition says that it waits for binding conditions.
    is_explained: bool,
    writes: usize,
    failure: Option<Reason>,
    timeout: Duration,
    /// From its first turn on, which comes when its volumes are bound.
    deadline: Option<Instant>,
}

enum Step {
    Write(ClaimWrite),
    /// The cache is behind a write.
    Cache,
    /// The drivers have yet to report the devices of this claim as ready.
    Conditions(Key),
    Done,
}

fn failed(problem: &str) -> Reason {
    Rejection::DeviceBindingFailed { problem: &one_clause(problem) }.into()
}

fn told(Reason(message): Reason) -> Verdict {
    Verdict::Wait(Waiting { message, ..Waiting::default() })
}

impl Reservation {
    fn step(&self, uid: &str, devices: &Devices, node: Option<&NodeFacts>) -> Result<Step, Reason> {
        if let Some(why) = &self.failure {
            return Err(why.clone());
        }
        let node = node.ok_or_else(|| failed(&format!("node {:?} was deleted", self.node)))?;
        let mut last = Step::Done;
        for key in self.claims.keys() {
            match self.step_of(key, uid, devices, node)? {
                Step::Done => {}
                Step::Conditions(key) => last = Step::Conditions(key),
                step => return Ok(step),
            }
        }
        Ok(match self.extended.as_ref().filter(|_| !self.is_announced) {
            Some(extended) => Step::Write(ClaimWrite::announce(&self.pod, uid, Some(extended))),
            None => last,
        })
    }

    fn step_of(&self, key: &Key, uid: &str, devices: &Devices, node: &NodeFacts) -> Result<Step, Reason> {
        let problem = |what: &str| failed(&format!("resourceclaim {:?}: {what}", key.name));
        let cached = devices.claim(key);
        if self.claims.get(key).is_some_and(|written| *written > cached.map_or(0, |claim| claim.revision)) {
            return Ok(Step::Cache);
        }
        let claim = match (cached, self.extended.as_ref().filter(|extended| extended.key == *key)) {
            (None, Some(extended)) => return Ok(Step::Write(ClaimWrite::create(&self.pod, uid, extended))),
            (Some(claim), Some(extended)) if claim.owner.as_deref() != Some(uid) || claim.spec != extended.spec => {
                return Err(problem("it is not the one that was made for the pod"));
            }
            (Some(claim), _) if !claim.deleting => claim,
            _ => return Err(problem("it was deleted")),
        };
        let Some(allocation) = &claim.allocation else {
            let wanted = devices.wanted(key, uid).ok_or_else(|| problem("it was deallocated"))?;
            return Ok(Step::Write(match claim.is_protected() {
                true => ClaimWrite::allocate(claim, wanted, &self.pod, uid),
                false => ClaimWrite::protect(claim),
            }));
        };
        if let Some(why) = devices.failure_of(claim) {
            return Err(problem(why));
        }
        if !allocation.is_reachable_from(node) {
            return Err(problem("it was allocated for other nodes"));
        }
        Ok(match allocation.readiness {
            _ if !claim.is_reserved_for(uid) => Step::Write(ClaimWrite::reserve(claim, &self.pod, uid)),
            Readiness::Pending => Step::Conditions(key.clone()),
            _ => Step::Done,
        })
    }
}

/// What of a claim decides whether a waiting pod can use it, or can have it deallocated.
fn outline(claim: &ResourceClaim) -> (&str, bool, Option<&Readiness>, usize, bool) {
    let (consumers, readiness) = (claim.consumers.len(), claim.allocation.as_ref().map(|it| &it.readiness));
    (&*claim.uid, claim.deleting, readiness, consumers.min(2), consumers >= CONSUMERS_MAX)
}

impl State {
    /// Holds a new pod until its status names its claims, which usually takes a moment. Returns whether it is held.
    pub(super) fn hold_for_templates(&mut self, uid: &str, pod: &PodInfo, profile: &Profile, now: Instant) -> bool {
        let is_awaited = pod.resource_claims.iter().any(|claim| matches!(claim, PodClaim::Awaited(_)));
        if !is_awaited || !profile.filters.contains(&Plugin::DynamicResources) {
            return false;
        }
        let deadline = self.queue.first_tried(uid).map_or(now, |first| first + TEMPLATE_GRACE);
        if now < deadline {
            self.queue.hold(uid, deadline);
        }
        now < deadline
    }

    /// Takes the devices for a pod that has just been assumed on the node.
    pub(super) fn hold_devices(&mut self, uid: &str, pod: &PodInfo, node: &str, plan: DevicePlan, timeout: Duration) {
        let mut claims = BTreeMap::new();
        for (key, allocation) in plan.claims {
            if allocation.is_some() {
                self.snapshot.devices.hold(&key, uid, allocation);
            }
            claims.insert(key, 0);
        }
        let reservation = Reservation {
            pod: Key::new(&*pod.placed.namespace, &*pod.name),
            node: node.into(),
            claims,
            extended: plan.extended,
            is_announced: false,
            is_explained: false,
            writes: 0,
            failure: None,
            timeout,
            deadline: None,
        };
        self.holders.reservations.insert(uid.into(), reservation);
    }

    /// The turn of a pod that holds devices. `None` if it holds none, or its claims are ready and it can be bound.
    pub(super) fn resume_devices(&mut self, uid: &str, now: Instant) -> Option<Verdict> {
        let reservation = self.holders.reservations.get_mut(uid)?;
        let deadline = reservation.deadline.unwrap_or(now + reservation.timeout);
        reservation.deadline = Some(deadline);
        let node = self.snapshot.nodes.named(&reservation.node).map(|node| node.facts);
        let why = match reservation.step(uid, &self.snapshot.devices, node) {
            Ok(Step::Done) => {
                self.release_devices(uid, now);
                return None;
            }
            Ok(Step::Conditions(key)) if now < deadline => {
                reservation.is_explained = true;
                self.queue.hold(uid, deadline);
                return Some(told(Rejection::DeviceBindingPending { claim: &key.name }.into()));
            }
            Ok(Step::Conditions(key)) => {
                self.snapshot.devices.overdue.insert(key.clone());
                self.wake_users(&key, false);
                failed(&format!("resourceclaim {:?}: the binding conditions were not met in time", key.name))
            }
            Ok(_) if now >= deadline => failed("the claims could not be written in time"),
            Ok(Step::Cache) => {
                self.queue.hold(uid, deadline);
                return Some(Verdict::Reserve(Vec::new()));
            }
            Ok(Step::Write(_)) if reservation.writes >= WRITES_PER_CLAIM * reservation.claims.len() => {
                failed("what is written to the claims is undone; check the mutating webhooks")
            }
            Ok(Step::Write(write)) => {
                if write.action == ClaimAction::Allocate {
                    self.snapshot.devices.write_sent(&write.key, uid, write.revision, now);
                }
                return Some(Verdict::Claim(write));
            }
            Err(why) => why,
        };
        self.observe(uid, None, now);
        self.queue.retry(uid, now);
        Some(told(why))
    }

    /// A write of [`Verdict::Claim`] has ended.
    pub(crate) fn claim_written(&mut self, uid: &str, write: &ClaimWrite, outcome: &ClaimOutcome, now: Instant) {
        self.settle(uid, write, outcome, now);
        let Some(reservation) = self.holders.reservations.get_mut(uid) else { return };
        match outcome {
            ClaimOutcome::Applied(_) if write.action == ClaimAction::PodStatus => reservation.is_announced = true,
            ClaimOutcome::Applied(revision) => {
                reservation.claims.insert(write.key.clone(), *revision);
                reservation.writes += 1;
            }
            ClaimOutcome::Refused(why) => reservation.failure = Some(failed(why)),
            ClaimOutcome::Conflict => return self.queue.release(uid, true, now),
            ClaimOutcome::Uncertain(_) => return self.queue.release(uid, false, now),
        }
        self.queue.hold(uid, reservation.deadline.unwrap_or(now));
        self.check_devices(uid);
    }

    /// Until they have taken effect, no cycle relies on what these claims show.
    pub(super) fn begin_releases(
        &mut self,
        uid: &str,
        pod: &PodInfo,
        releases: &[Release],
        now: Instant,
    ) -> Vec<ClaimWrite> {
        let key = || Key::new(&*pod.placed.namespace, &*pod.name);
        let writes: Vec<_> = releases.iter().flat_map(|release| ClaimWrite::release(release, &key(), uid)).collect();
        for write in writes.iter().filter(|write| write.action == ClaimAction::Release) {
            self.snapshot.devices.hold(&write.key, uid, None);
            self.snapshot.devices.write_sent(&write.key, uid, write.revision, now);
        }
        writes
    }

    /// A write of [`Waiting::releases`] has ended.
    pub(crate) fn release_written(&mut self, uid: &str, write: &ClaimWrite, outcome: &ClaimOutcome, now: Instant) {
        self.settle(uid, write, outcome, now);
        if !matches!(outcome, ClaimOutcome::Applied(_)) {
            self.queue.wake(uid, now);
        }
    }

    /// The hold of a write that was applied ends when the cache shows it.
    fn settle(&mut self, uid: &str, write: &ClaimWrite, outcome: &ClaimOutcome, now: Instant) {
        if !matches!(write.action, ClaimAction::Allocate | ClaimAction::Release) {
            return;
        }
        match outcome {
            ClaimOutcome::Applied(_) => {}
            ClaimOutcome::Uncertain(_) => self.snapshot.devices.write_doubted(&write.key, uid, write.revision),
            ClaimOutcome::Conflict | ClaimOutcome::Refused(_) => {
                if self.snapshot.devices.write_refused(&write.key, uid, write.revision) {
                    self.hold_ended(&write.key, now);
                }
            }
        }
    }

    /// Ends the reservation of a pod that is no longer assumed on its node.
    pub(super) fn release_if_unassumed(&mut self, uid: &str, now: Instant) {
        if self.holders.reservations.contains_key(uid) && self.snapshot.assumed_on(uid).is_none() {
            self.release_devices(uid, now);
        }
    }

    /// Ends a pod's reservation, if it has one. Its devices stay taken while a write of them may take effect.
    pub(super) fn release_devices(&mut self, uid: &str, now: Instant) {
        let Some(reservation) = self.holders.reservations.remove(uid) else { return };
        for key in reservation.claims.keys() {
            if self.snapshot.devices.give_up(key, uid) {
                self.hold_ended(key, now);
            }
        }
    }

    pub(super) fn expire_holds(&mut self, now: Instant) {
        for key in self.snapshot.devices.expire(|sent| now >= sent + WRITE_TIMEOUT) {
            self.hold_ended(&key, now);
        }
    }

    fn hold_ended(&mut self, key: &Key, now: Instant) {
        self.queue.notify(Event::Devices, now);
        for uid in self.holders.users.of(key) {
            self.queue.wake(&uid, now);
        }
    }

    /// Gives a held pod its turn if there is something to do.
    fn check_devices(&mut self, uid: &str) {
        let Some(reservation) = self.holders.reservations.get(uid).filter(|it| it.deadline.is_some()) else { return };
        let node = self.snapshot.nodes.named(&reservation.node).map(|node| node.facts);
        match reservation.step(uid, &self.snapshot.devices, node) {
            Ok(Step::Cache) => {}
            Ok(Step::Conditions(_)) if reservation.is_explained => {}
            _ => self.queue.activate_now(uid),
        }
    }

    pub(super) fn check_devices_on(&mut self, node: &str) {
        let held = self.holders.reservations.iter().filter(|(_, reservation)| *reservation.node == *node);
        for uid in held.map(|(uid, _)| uid.clone()).collect::<Vec<_>>() {
            self.check_devices(&uid);
        }
    }

    /// A refused pod does not wait for its back-off if the change `matters`: a claim often comes a moment after its pod.
    fn wake_users(&mut self, key: &Key, matters: bool) {
        for uid in self.holders.users.of(key) {
            self.check_devices(&uid);
            if matters && self.snapshot.assumed_on(&uid).is_none() {
                self.queue.activate_now(&uid);
            }
        }
    }

    pub(crate) fn resource_claim_changed(&mut self, key: &Key, claim: Option<Arc<ResourceClaim>>, now: Instant) {
        let (before, was_held) = (self.snapshot.devices.claim(key).cloned(), self.snapshot.devices.is_held(key));
        let matters = before.as_deref().map(outline) != claim.as_deref().map(outline);
        if before.is_some_and(|before| claim.as_ref().is_none_or(|claim| claim.uid != before.uid)) {
            // What was decided for a claim does not hold for the next of its name.
            for uid in self.holders.users.of(key) {
                if let Some(reservation) =
                    self.holders.reservations.get_mut(&uid).filter(|it| it.claims.contains_key(key))
                {
                    reservation.failure = Some(failed(&format!("resourceclaim {:?}: it was deleted", key.name)));
                }
            }
        }
        if self.snapshot.devices.set_claim(key, claim) {
            self.queue.notify(Event::Devices, now);
        }
        self.wake_users(key, matters || (was_held && !self.snapshot.devices.is_held(key)));
    }

    /// Applies a change of a slice, a rule or a class, and tells the queue if it may let a pod fit.
    pub(crate) fn devices_changed(
        &mut self,
        event: Option<Event<'_>>,
        now: Instant,
        change: impl FnOnce(&mut Devices),
    ) {
        change(&mut self.snapshot.devices);
        if let Some(event) = event {
            self.queue.notify(event, now);
        }
    }
}
