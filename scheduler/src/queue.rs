//! The scheduling queue.
//!
//! *Active* pods are ordered as [`active`] says. Pods that just failed are in *back-off*. Pods that fit nowhere
//! are *unschedulable* until an event occurs that matters to a plugin that rejected them, or five minutes have passed.
//! The queue does no I/O, and takes the time as a parameter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::back_off::BackOff;
use client::Key;
use tokio::time::Instant;

mod active;
mod interest;

use active::Active;
pub(crate) use interest::{Event, Interest};

const UNSCHEDULABLE_MAX: Duration = Duration::from_secs(300);
/// The first wait after a write that failed only because a cache was behind.
const CACHE_LAG: Duration = Duration::from_millis(10);

/// The default wait after a failed attempt.
pub(crate) const BACK_OFF: BackOff = BackOff::millis(1000, 10_000);

/// A pod in the queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Queued {
    /// Which pod.
    pub key: Key,
    /// Its identity.
    pub uid: Box<str>,
    /// Higher first.
    pub priority: i32,
    /// How often it was tried.
    pub attempts: u32,
    arrival: u64,
    /// When it was first tried.
    pub(crate) first_tried: Option<Instant>,
}

/// See the module's documentation.
#[derive(Default)]
pub struct Queue {
    pods: BTreeMap<Box<str>, (Queued, Place)>,
    active: Active,
    back_off: BTreeSet<(Instant, Box<str>)>,
    unschedulable: BTreeMap<Box<str>, Refused>,
    /// The unschedulable pods by what they wait for, and by when they are tried again regardless.
    by_interest: BTreeMap<Arc<Interest>, BTreeSet<Box<str>>>,
    by_deadline: BTreeSet<(Instant, Box<str>)>,
    delays: BackOff,
    arrivals: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Active,
    BackOff(Instant),
    Unschedulable,
    /// A cycle or a binding holds it.
    InFlight,
}

struct Refused {
    interest: Arc<Interest>,
    deadline: Instant,
    back_off_ends: Instant,
}

impl Queue {
    pub(crate) fn with_back_off(delays: BackOff) -> Self {
        Self { delays, ..Self::default() }
    }

    pub(crate) fn contains(&self, uid: &str) -> bool {
        self.pods.contains_key(uid)
    }

    pub(crate) fn first_tried(&self, uid: &str) -> Option<Instant> {
        self.pods.get(uid)?.0.first_tried
    }

    /// A pod waits for a node. Known ones stay where they are.
    pub fn add(&mut self, key: Key, uid: &str, priority: i32) {
        if let Some((queued, _)) = self.pods.get(uid)
            && queued.priority == priority
        {
            return;
        }
        let before = self.detach(uid);
        self.arrivals += 1;
        let (attempts, first_tried) = before.map_or((0, None), |queued| (queued.attempts, queued.first_tried));
        let queued = Queued { key, uid: uid.into(), priority, attempts, arrival: self.arrivals, first_tried };
        self.activate(queued);
    }

    /// A pod no longer waits: it was bound or is gone.
    pub fn remove(&mut self, uid: &str) {
        self.detach(uid);
    }

    /// The next pod to try.
    pub fn pop(&mut self, now: Instant) -> Option<Queued> {
        self.promote(now);
        let uid = self.active.pop(now)?;
        let (queued, place) = self.pods.get_mut(&uid)?;
        *place = Place::InFlight;
        queued.attempts += 1;
        queued.first_tried.get_or_insert(now);
        // If it comes back, it goes behind the pods that are here now: pods that fit nowhere must not starve new ones.
        self.arrivals += 1;
        queued.arrival = self.arrivals;
        Some(queued.clone())
    }

    /// How many pods are active, in back-off and unschedulable.
    pub(crate) fn lengths(&self) -> [usize; 3] {
        [self.active.len(), self.back_off.len(), self.unschedulable.len()]
    }

    /// When [`Queue::pop`] may have something again, if nothing changes.
    pub fn next_wake(&self) -> Option<Instant> {
        let ends = self.back_off.first().into_iter().chain(self.by_deadline.first()).map(|(at, _)| at);
        ends.chain(self.active.paused.values()).min().copied()
    }

    /// No pod of the namespace is tried before `until`.
    pub(crate) fn pause(&mut self, namespace: &Arc<str>, until: Instant) {
        let end = self.active.paused.entry(namespace.clone()).or_insert(until);
        *end = until.max(*end);
    }

    /// The cycle found no node: the pod waits for a change that can help it.
    pub(crate) fn park(&mut self, uid: &str, interest: Interest, now: Instant) {
        let Some((queued, Place::InFlight)) = self.pods.get(uid) else { return };
        let (back_off_ends, deadline) =
            (now + self.delays.after(queued.attempts.saturating_sub(1)), now + UNSCHEDULABLE_MAX);
        let known = self.by_interest.get_key_value(&interest).map(|(known, _)| known.clone());
        let interest = known.unwrap_or_else(|| Arc::new(interest));
        self.by_interest.entry(interest.clone()).or_default().insert(uid.into());
        self.by_deadline.insert((deadline, uid.into()));
        self.unschedulable.insert(uid.into(), Refused { interest, deadline, back_off_ends });
        self.set(uid, Place::Unschedulable);
    }

    /// The attempt failed for a reason that has nothing to do with the cluster: it is tried again.
    pub fn retry(&mut self, uid: &str, now: Instant) {
        if let Some((queued, Place::InFlight)) = self.pods.get(uid) {
            let ends = now + self.delays.after(queued.attempts.saturating_sub(1));
            self.wait(uid, ends);
        }
    }

    /// A pod waits for its claims, at most until `deadline`.
    pub(crate) fn hold(&mut self, uid: &str, deadline: Instant) {
        if let Some((_, Place::InFlight)) = self.pods.get(uid) {
            self.wait(uid, deadline);
        }
    }

    /// A held pod begins again after its back-off, which is short if `soon`.
    pub(crate) fn release(&mut self, uid: &str, soon: bool, now: Instant) {
        let Some(queued) = self.detach(uid) else { return };
        let delays = if soon { BackOff { first: CACHE_LAG, ..self.delays } } else { self.delays };
        let ends = now + delays.after(queued.attempts.saturating_sub(1));
        self.pods.insert(uid.into(), (queued, Place::BackOff(ends)));
        self.wait(uid, ends);
    }

    pub(crate) fn is_parked(&self, uid: &str) -> bool {
        self.unschedulable.contains_key(uid)
    }

    /// A held or unschedulable pod is tried again without back-off.
    pub(crate) fn activate_now(&mut self, uid: &str) {
        if matches!(self.pods.get(uid), Some((_, Place::BackOff(_) | Place::Unschedulable)))
            && let Some(queued) = self.detach(uid)
        {
            self.activate(queued);
        }
    }

    /// Wakes the parked pods that the event can help.
    pub(crate) fn notify(&mut self, event: Event<'_>, now: Instant) {
        let helped = self.by_interest.iter().filter(|(interest, _)| interest.is_helped_by(event));
        for uid in helped.flat_map(|(_, uids)| uids.iter().cloned()).collect::<Vec<_>>() {
            self.wake(&uid, now);
        }
    }

    /// An unschedulable pod is tried again, after its back-off.
    pub(crate) fn wake(&mut self, uid: &str, now: Instant) {
        if let Some(refused) = self.unpark(uid) {
            self.wait(uid, refused.back_off_ends.max(now));
        }
    }

    fn promote(&mut self, now: Instant) {
        while let Some((_, uid)) = self.by_deadline.first().filter(|(deadline, _)| *deadline <= now).cloned() {
            self.wake(&uid, now);
        }
        while let Some((at, uid)) = self.back_off.first().cloned() {
            if at > now {
                return;
            }
            if let Some(queued) = self.detach(&uid) {
                self.activate(queued);
            }
        }
    }

    fn activate(&mut self, queued: Queued) {
        self.active.insert(&queued);
        self.pods.insert(queued.uid.clone(), (queued, Place::Active));
    }

    fn wait(&mut self, uid: &str, ends: Instant) {
        self.back_off.insert((ends, uid.into()));
        self.set(uid, Place::BackOff(ends));
    }

    fn set(&mut self, uid: &str, place: Place) {
        if let Some((_, present)) = self.pods.get_mut(uid) {
            *present = place;
        }
    }

    fn detach(&mut self, uid: &str) -> Option<Queued> {
        let (queued, place) = self.pods.remove(uid)?;
        match place {
            Place::Active => self.active.remove(&queued),
            Place::BackOff(at) => {
                self.back_off.remove(&(at, queued.uid.clone()));
            }
            Place::Unschedulable => drop(self.unpark(uid)),
            Place::InFlight => {}
        }
        Some(queued)
    }

    fn unpark(&mut self, uid: &str) -> Option<Refused> {
        let (uid, refused) = self.unschedulable.remove_entry(uid)?;
        if let Some(uids) = self.by_interest.get_mut(&refused.interest) {
            uids.remove(&uid);
            if uids.is_empty() {
                self.by_interest.remove(&refused.interest);
            }
        }
        self.by_deadline.remove(&(refused.deadline, uid));
        Some(refused)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::facts::PodInfo;
    use crate::placed::Placed;

    fn refused_by(plugin: &'static str) -> Interest {
        Interest { plugins: BTreeSet::from([plugin]), selectors: Vec::new() }
    }

    fn queue(pods: &[(&str, i32)]) -> Queue {
        let mut queue = Queue::with_back_off(BACK_OFF);
        for (uid, priority) in pods {
            queue.add(Key::new("a", *uid), uid, *priority);
        }
        queue
    }

    fn pop(queue: &mut Queue, now: Instant) -> Option<String> {
        queue.pop(now).map(|queued| queued.uid.into())
    }

    #[test]
    fn important_pods_come_first_then_earlier_ones() {
        let now = Instant::now();
        let mut queue = queue(&[("a", 0), ("b", 5), ("c", 0), ("d", 5)]);
        let order: Vec<_> = std::iter::from_fn(|| pop(&mut queue, now)).collect();
        assert_eq!(order, ["b", "d", "a", "c"]);
        assert_eq!(queue.pods.len(), 4, "all are in flight");
    }

    #[test]
    fn a_refused_pod_comes_back_when_something_changes_that_matters() {
        let other = PodInfo::bare(Placed { namespace: "a".into(), labels: Arc::default(), facts: Arc::default() });
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let mut queue = queue(&[("a", 0)]);
        pop(&mut queue, at(0));
        queue.park("a", refused_by("NodeResourcesFit"), at(0));
        queue.notify(Event::NodeLabels, at(5));
        assert_eq!(pop(&mut queue, at(5)), None);
        queue.notify(Event::PodLeft { pod: &other, freed: true }, at(6));
        assert_eq!(pop(&mut queue, at(6)).as_deref(), Some("a"));
        queue.park("a", refused_by("NodeResourcesFit"), at(6));
        queue.notify(Event::PodLeft { pod: &other, freed: true }, at(6));
        assert_eq!(pop(&mut queue, at(6)), None, "the second back-off is two seconds");
        assert_eq!(queue.next_wake(), Some(at(8)));
        assert_eq!(pop(&mut queue, at(8)).as_deref(), Some("a"));
    }

    #[test]
    fn a_pod_that_comes_back_goes_behind_those_that_were_waiting() {
        let begin = Instant::now();
        let mut queue = queue(&[("a", 0), ("b", 0)]);
        pop(&mut queue, begin);
        queue.retry("a", begin);
        assert_eq!(pop(&mut queue, begin + BACK_OFF.most).as_deref(), Some("b"));
    }

    #[test]
    fn a_pod_that_was_forgotten_comes_back_after_five_minutes() {
        let begin = Instant::now();
        let mut queue = queue(&[("a", 0)]);
        pop(&mut queue, begin);
        queue.park("a", refused_by("NodeName"), begin);
        assert_eq!(queue.next_wake(), Some(begin + UNSCHEDULABLE_MAX));
        assert_eq!(pop(&mut queue, begin + UNSCHEDULABLE_MAX).as_deref(), Some("a"));
    }

    #[test]
    fn a_removed_pod_does_not_come_back() {
        let begin = Instant::now();
        let mut queue = queue(&[("a", 0), ("b", 0)]);
        pop(&mut queue, begin);
        queue.remove("a");
        queue.retry("a", begin);
        queue.remove("b");
        assert!(queue.pods.is_empty() && pop(&mut queue, begin + BACK_OFF.most).is_none());
    }

    #[test]
    fn namespaces_take_turns_unless_they_are_paused() {
        let now = Instant::now();
        let mut queue = queue(&[("a1", 0), ("a2", 0), ("a3", 0), ("urgent", 1)]);
        for uid in ["b1", "b2", "b3", "gone"] {
            queue.add(Key::new(&uid[..1], uid), uid, 0);
        }
        queue.remove("gone");
        let order: Vec<_> = std::iter::from_fn(|| pop(&mut queue, now)).take(4).collect();
        assert_eq!(order, ["urgent", "a1", "b1", "a2"]);
        let later = now + Duration::from_secs(1);
        queue.pause(&"b".into(), later);
        assert_eq!([pop(&mut queue, now), pop(&mut queue, now)], [Some("a3".to_owned()), None]);
        assert_eq!((queue.next_wake(), queue.lengths()), (Some(later), [2, 0, 0]));
        assert_eq!(pop(&mut queue, later).as_deref(), Some("b2"));
    }
}
