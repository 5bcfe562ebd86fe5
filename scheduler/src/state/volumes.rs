//! Pods that wait for their claims, and how changes of storage reach the snapshot and the queue.
//!
//! A pod whose claims are bound only when its node is known keeps its room on that node, and holds no task, while the binder and
//! the provisioner work. It comes back from the queue as soon as all its claims are bound or one has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use client::storage::{Claim, SELECTED_NODE, Volume};
use client::{Key, Resource};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::claim_users::ClaimUsers;
use super::{State, Verdict, Waiting};
use crate::facts::storage::{CLAIMS, VOLUMES};
use crate::plugin::Reason;
use crate::queue::Event;
use crate::rejection::{Rejection, escaped};
use crate::snapshot::{Choice, NodeFacts, Storage};

/// A merge patch that tells the binder or a provisioner what was chosen.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) resource: Resource,
    pub(crate) key: Key,
    pub(crate) patch: Value,
}

/// What became of a pod's writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Written {
    All,
    /// The cache was behind.
    Conflict,
    Failed,
}

#[derive(Default)]
pub(super) struct Claimants {
    /// The pods in the queue that use each claim.
    pub(super) users: ClaimUsers,
    reservations: BTreeMap<Box<str>, Reservation>,
}

/// A pod that is assumed on a node and waits for its claims.
struct Reservation {
    node: Box<str>,
    choices: Vec<Choice>,
    written: bool,
    deadline: Instant,
}

fn failed(problem: &str) -> Reason {
    Rejection::BindingFailed { problem }.into()
}

impl Reservation {
    /// Whether the claim is bound and usable on the node; an error if it never will be.
    fn is_met(&self, choice: &Choice, storage: &Storage, node: &NodeFacts) -> Result<bool, Reason> {
        let name = &choice.claim.key.name;
        let claim =
            storage.claims.get(&choice.claim.key).filter(|claim| claim.uid == choice.claim.uid && !claim.deleting);
        let claim = claim.ok_or_else(|| Reason::from(Rejection::ClaimDeleted { claim: &escaped(name) }))?;
        if claim.is_bound() {
            return match storage.volume(&claim.volume) {
                Some(volume) if !volume.is_reachable_from(&node.name, &node.labels) => {
                    Err(failed(&format!("pv {:?} node affinity doesn't match node {:?}", volume.name, node.name)))
                }
                volume => Ok(volume.is_some() && claim.phase == "Bound"),
            };
        }
        // While the write is under way, or the cache shows the version that it was made on, it is too early to tell.
        let is_undone = match &choice.volume {
            Some(chosen) => {
                storage.volume(&chosen.name).is_none_or(|it| it.revision != chosen.revision && !it.is_for(claim))
            }
            None => claim.revision != choice.claim.revision && claim.selected_node.as_deref() != Some(&*self.node),
        };
        match &choice.volume {
            _ if !(is_undone && self.written) => Ok(false),
            Some(chosen) => Err(failed(&format!("ClaimRef got reset for pv {:?}", chosen.name))),
            None => Err(failed(&format!("provisioning failed for PVC {name:?}"))),
        }
    }

    fn writes(&self) -> Vec<Write> {
        let writes = self.choices.iter().filter_map(|Choice { claim, volume }| match volume {
            Some(volume) => volume.claim.is_none().then(|| Write {
                resource: VOLUMES,
                key: Key::new("", &*volume.name),
                patch: claim.reservation(volume.revision),
            }),
            None => claim.selected_node.is_none().then(|| {
                let metadata =
                    json!({"resourceVersion": claim.revision.to_string(), "annotations": {SELECTED_NODE: self.node}});
                Write { resource: CLAIMS, key: claim.key.clone(), patch: json!({"metadata": metadata}) }
            }),
        });
        writes.collect()
    }
}

impl State {
    /// Holds a pod that has just been assumed on the node until its claims are bound.
    pub(super) fn reserve_volumes(
        &mut self,
        uid: &str,
        node: Box<str>,
        choices: Vec<Choice>,
        (now, timeout): (Instant, Duration),
    ) -> Verdict {
        choices.iter().for_each(|choice| self.snapshot.storage.assume(choice, &node));
        let reservation = Reservation { node, choices, written: false, deadline: now + timeout };
        let writes = reservation.writes();
        self.queue.hold(uid, reservation.deadline);
        self.claimants.reservations.insert(uid.into(), reservation);
        Verdict::Reserve(writes)
    }

    /// Whether all claims of a held pod are bound; an error if they never will be.
    fn progress(&self, reservation: &Reservation) -> Result<bool, Reason> {
        let node = self.snapshot.nodes.named(&reservation.node);
        let node = node.ok_or_else(|| failed(&format!("node {:?} was deleted", reservation.node)))?;
        let mut choices = reservation.choices.iter();
        choices.try_fold(true, |all, choice| Ok(reservation.is_met(choice, &self.snapshot.storage, node.facts)? && all))
    }

    /// The turn of a held pod. `None` if it is not held, or no longer, and can be bound.
    pub(super) fn resume(&mut self, uid: &str, now: Instant) -> Option<Verdict> {
        let reservation = self.claimants.reservations.get(uid)?;
        let Reason(message) = match self.progress(reservation) {
            Ok(true) => {
                self.release_volumes(uid, now, false);
                return None;
            }
            Ok(false) if now < reservation.deadline => {
                self.queue.hold(uid, reservation.deadline);
                return Some(Verdict::Reserve(Vec::new()));
            }
            Ok(false) => failed("they were not bound in time; the Events of the claims say why"),
            Err(why) => why,
        };
        self.release_volumes(uid, now, true);
        self.observe(uid, None, now);
        self.queue.retry(uid, now);
        Some(Verdict::Wait(Waiting { message, ..Waiting::default() }))
    }

    pub(crate) fn volumes_written(&mut self, uid: &str, written: Written, now: Instant) {
        let Some(reservation) = self.claimants.reservations.get_mut(uid) else { return };
        if written == Written::All {
            reservation.written = true;
            return self.check(uid);
        }
        self.release_volumes(uid, now, true);
        self.observe(uid, None, now);
        self.queue.release(uid, written == Written::Conflict, now);
    }

    /// Ends a pod's reservation, if it has one. `unused` if its volumes may go to other pods.
    fn release_volumes(&mut self, uid: &str, now: Instant, unused: bool) {
        let Some(reservation) = self.claimants.reservations.remove(uid) else { return };
        reservation.choices.iter().for_each(|choice| self.snapshot.storage.forget(&choice.claim.key));
        if unused {
            self.queue.notify(Event::Storage, now);
        }
    }

    /// The pod has left the queue.
    pub(super) fn forget_claims(&mut self, uid: &str, now: Instant) {
        self.release_volumes(uid, now, true);
        self.claimants.users.set(uid, Vec::new());
    }

    /// Gives a held pod its turn if there is nothing more to wait for.
    fn check(&mut self, uid: &str) {
        if self.claimants.reservations.get(uid).is_some_and(|reservation| self.progress(reservation) != Ok(false)) {
            self.queue.activate_now(uid);
        }
    }

    pub(super) fn check_reservations_on(&mut self, node: &str) {
        let held = self.claimants.reservations.iter().filter(|(_, reservation)| *reservation.node == *node);
        for uid in held.map(|(uid, _)| uid.clone()).collect::<Vec<_>>() {
            self.check(&uid);
        }
    }

    /// A refused pod does not wait for its back-off if the change `matters`: a claim often comes a moment after its pod.
    fn wake_claimants(&mut self, claim: &Key, matters: bool) {
        for uid in self.claimants.users.of(claim) {
            self.check(&uid);
            if matters && self.queue.is_parked(&uid) {
                self.queue.activate_now(&uid);
            }
        }
    }

    pub(crate) fn claim_changed(&mut self, key: &Key, claim: Option<Arc<Claim>>) {
        let claims = &mut self.snapshot.storage.claims;
        let before = match &claim {
            Some(claim) => claims.insert(key.clone(), claim.clone()),
            None => claims.remove(key),
        };
        let [before, after] = [before, claim].map(|claim| {
            let mut claim = Arc::unwrap_or_clone(claim?);
            claim.revision = 0;
            Some(claim)
        });
        self.wake_claimants(key, before != after);
    }

    pub(crate) fn volume_changed(&mut self, name: &str, volume: Option<Arc<Volume>>, now: Instant) {
        let before = self.snapshot.storage.set_volume(name, volume.clone());
        let named = before.iter().chain(&volume).filter_map(|volume| Some(volume.claim.as_ref()?.key.clone()));
        let claims: BTreeSet<Key> = named.chain(self.snapshot.storage.taken_for(name).cloned()).collect();
        for claim in &claims {
            self.wake_claimants(claim, true);
        }
        if volume.is_some_and(|volume| volume.is_available()) {
            self.queue.notify(Event::Storage, now);
        }
    }

    /// Applies a change of a class, a driver, a capacity, a limit or an attachment, which `helps` if it may let a pod fit.
    pub(crate) fn storage_changed(&mut self, helps: bool, now: Instant, change: impl FnOnce(&mut Storage)) {
        change(&mut self.snapshot.storage);
        if helps {
            self.queue.notify(Event::Storage, now);
        }
    }
}
