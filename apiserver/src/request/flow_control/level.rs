//! A priority level: its seats, and the queues in which requests wait for them.
//!
//! Shuffle sharding deals each flow a hand of queues, and a request joins the shortest of its hand, so a heavy flow fills few
//! queues. Fair queuing serves next the queue that has had the fewest seat-seconds.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use apimachinery::view::{
    View as _,
    flowcontrol::v1::{LimitedPriorityLevelConfiguration, PriorityLevelConfiguration},
};
use parking_lot::Mutex;
use tokio::{sync::oneshot, time::Instant};

use super::borrowing::{Claim, Seats};

/// What a request is taken to last until it has ended, in seconds.
const ESTIMATE: f64 = 0.003;
/// No request takes more seats than this, nor more than [`WIDEST_PERCENT`] of its level.
const WIDEST: usize = 100;
const WIDEST_PERCENT: usize = 15;
/// This fraction of a level is kept for requests of one seat, so that they do not wait for a large list to end.
const NARROW_FRACTION: usize = 10;
/// A full level admits a request from an idle queue while fewer queues than this fraction of its seats have requests running.
const IDLE_QUEUE_FRACTION: usize = 4;

/// What a PriorityLevelConfiguration says.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LevelSpec {
    shares: usize,
    lendable_percent: usize,
    borrowing_percent: Option<usize>,
    /// `None` rejects what cannot run at once.
    queuing: Option<Queuing>,
}

#[derive(Debug, Clone, Copy)]
struct Queuing {
    queues: u64,
    hand_size: usize,
    length: usize,
}

/// Why a request gets no seat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rejection {
    ConcurrencyLimit,
    QueueFull,
    TimeOut,
    Cancelled,
}

/// Who waits, for the debug endpoint.
#[derive(Debug, Clone)]
pub(super) struct Description {
    pub(super) schema: String,
    pub(super) distinguisher: String,
    /// User, verb, path, namespace, name, version, resource and subresource.
    pub(super) details: [String; 8],
}

pub(super) struct Level {
    pub(super) name: String,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    spec: LevelSpec,
    seats: Seats,
    seats_in_use: usize,
    /// Of those, by requests of one seat.
    narrow_in_use: usize,
    /// Reads and writes.
    executing: [usize; 2],
    seats_awaited: usize,
    /// Only queues with requests that wait or run.
    queues: BTreeMap<u64, Queue>,
    /// The virtual time: the service of the queue that was served last.
    clock: f64,
    /// The highest demand in this period and in the one before.
    peaks: [usize; 2],
    next_id: u64,
    dispatched: u64,
    /// By [`Rejection`].
    rejected: [u64; 4],
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Waiter>,
    executing: usize,
    seats_in_use: usize,
    /// The seat-seconds that it has had, on the level's clock.
    service: f64,
}

struct Waiter {
    id: u64,
    width: Width,
    since: Instant,
    description: Description,
    grant: oneshot::Sender<()>,
}

/// What a request takes of its level.
#[derive(Debug, Clone, Copy)]
pub(super) struct Width {
    pub(super) seats: usize,
    pub(super) mutating: bool,
}

/// Seats that a request holds or waits for, until dropped.
pub(super) struct Place<'a> {
    level: &'a Level,
    pub(super) width: Width,
    /// The queue, and the request's id in it.
    queued: Option<(u64, u64)>,
    /// When it began to run, if it had to wait.
    pub(super) started: Option<Instant>,
}

/// The state of a level at one moment.
pub(super) struct Snapshot {
    pub(super) name: String,
    pub(super) seats: Seats,
    pub(super) executing: [usize; 2],
    pub(super) dispatched: u64,
    pub(super) rejected: [u64; 4],
    pub(super) queues: Vec<QueueSnapshot>,
}

pub(super) struct QueueSnapshot {
    pub(super) index: u64,
    pub(super) executing: usize,
    pub(super) seats_in_use: usize,
    pub(super) service: f64,
    /// The seats, the arrival and the description of each request.
    pub(super) waiting: Vec<(usize, Instant, Description)>,
}

impl LevelSpec {
    pub(super) fn of(object: PriorityLevelConfiguration<'_>) -> Self {
        let number = |value: i64| usize::try_from(value).ok();
        let spec = match object.spec().type_() {
            "Exempt" => LimitedPriorityLevelConfiguration::like(object.spec().exempt()),
            _ => object.spec().limited(),
        };
        let queuing = spec.limit_response().queuing();
        Self {
            shares: spec.nominal_concurrency_shares().and_then(number).unwrap_or_default(),
            lendable_percent: spec.lendable_percent().and_then(number).unwrap_or_default(),
            borrowing_percent: spec.borrowing_limit_percent().and_then(number),
            queuing: (spec.limit_response().type_() == "Queue").then(|| Queuing {
                queues: queuing.queues().max(1).unsigned_abs(),
                hand_size: number(queuing.hand_size()).unwrap_or(1).max(1),
                length: number(queuing.queue_length_limit()).unwrap_or(1).max(1),
            }),
        }
    }
}

impl Level {
    pub(super) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), state: Mutex::default() }
    }

    pub(super) fn configure(&self, spec: LevelSpec) {
        self.state.lock().spec = spec;
    }

    /// Seats, if they are free and nobody waits. Otherwise whether the level has lent some of its own.
    pub(super) fn try_enter(&self, width: Width) -> Result<Place<'_>, bool> {
        let mut state = self.state.lock();
        let width = state.narrow(width);
        state.peaks[0] = state.peaks[0].max(state.seats_in_use + state.seats_awaited + width.seats);
        if state.seats_awaited > 0 || !state.has_room(width) {
            return Err(state.seats.current < state.seats.nominal);
        }
        state.occupy(width);
        Ok(Place { level: self, width, queued: None, started: None })
    }

    /// A place in a queue of the flow. The receiver completes when the seats are the request's.
    pub(super) fn enqueue(
        &self,
        width: Width,
        flow: u64,
        description: Description,
    ) -> Result<(Place<'_>, oneshot::Receiver<()>), Rejection> {
        let mut state = self.state.lock();
        let width = state.narrow(width);
        let queuing = state.spec.queuing.ok_or(Rejection::ConcurrencyLimit)?;
        let awaited = |index: &u64| -> usize {
            state.queues.get(index).map_or(0, |queue| queue.waiting.iter().map(|waiter| waiter.width.seats).sum())
        };
        let executing = |index: &u64| state.queues.get(index).map_or(0, |queue| queue.executing);
        let hand = deal(flow, queuing);
        let index = hand.into_iter().min_by_key(|index| (awaited(index), executing(index))).unwrap_or_default();
        if state.queues.get(&index).is_some_and(|queue| queue.waiting.len() >= queuing.length) {
            return Err(Rejection::QueueFull);
        }
        let (id, clock, (grant, granted)) = (state.next_id, state.clock, oneshot::channel());
        state.next_id += 1;
        state.seats_awaited += width.seats;
        let queue = state.queues.entry(index).or_default();
        // A queue saves up nothing while it is empty.
        if queue.waiting.is_empty() {
            queue.service = queue.service.max(clock);
        }
        queue.waiting.push_back(Waiter { id, width, since: Instant::now(), description, grant });
        state.dispatch();
        Ok((Place { level: self, width, queued: Some((index, id)), started: None }, granted))
    }

    pub(super) fn count_rejection(&self, rejection: Rejection) {
        self.state.lock().rejected[rejection as usize] += 1;
    }

    /// Its claim to seats, after `periods` of demand have ended.
    pub(super) fn claim(&self, periods: u64) -> Claim {
        let mut state = self.state.lock();
        let now = state.seats_in_use + state.seats_awaited;
        match periods {
            0 => {}
            1 => state.peaks = [now, state.peaks[0]],
            _ => state.peaks = [now, 0],
        }
        let LevelSpec { shares, lendable_percent, borrowing_percent, .. } = state.spec;
        let peak = now.max(state.peaks[0]).max(state.peaks[1]);
        Claim { shares, lendable_percent, borrowing_percent, demand: peak + peak / (NARROW_FRACTION - 1) }
    }

    pub(super) fn set_seats(&self, seats: Seats) {
        let mut state = self.state.lock();
        state.seats = seats;
        state.dispatch();
    }

    pub(super) fn snapshot(self: &Arc<Self>) -> Snapshot {
        let state = self.state.lock();
        let queue = |(index, queue): (&u64, &Queue)| QueueSnapshot {
            index: *index,
            executing: queue.executing,
            seats_in_use: queue.seats_in_use,
            service: queue.service,
            waiting: queue.waiting.iter().map(|one| (one.width.seats, one.since, one.description.clone())).collect(),
        };
        Snapshot {
            name: self.name.clone(),
            seats: state.seats,
            executing: state.executing,
            dispatched: state.dispatched,
            rejected: state.rejected,
            queues: state.queues.iter().map(queue).collect(),
        }
    }
}

impl State {
    fn narrow(&self, width: Width) -> Width {
        let hand_size = self.spec.queuing.map_or(1, |queuing| queuing.hand_size);
        let nominal = self.seats.nominal;
        let widest = (nominal * WIDEST_PERCENT).div_ceil(100).min(nominal / hand_size).clamp(1, WIDEST);
        Width { seats: width.seats.clamp(1, widest), ..width }
    }

    /// An idle level takes one request, however few seats it has.
    fn has_room(&self, width: Width) -> bool {
        let kept = if width.seats > 1 { self.kept_for_narrow() } else { 0 };
        self.seats_in_use == 0 || self.seats_in_use + width.seats + kept <= self.seats.current
    }

    /// How many of the seats that are kept for requests of one seat are not in use.
    fn kept_for_narrow(&self) -> usize {
        (self.seats.current / NARROW_FRACTION).saturating_sub(self.narrow_in_use)
    }

    /// The queue that has had the least service, if its first request fits. A request of one seat may pass a wider one for a seat
    /// that the wider one cannot have.
    fn next_queue(&self) -> Option<u64> {
        let first = |widest: usize| {
            let heads = self.queues.iter().filter_map(|(index, queue)| Some((*index, queue, queue.waiting.front()?)));
            let heads = heads.filter(|(.., head)| head.width.seats <= widest);
            let first = heads.min_by(|a, b| a.1.service.total_cmp(&b.1.service).then(a.2.id.cmp(&b.2.id)));
            first.filter(|(.., head)| self.has_room(head.width)).map(|(index, ..)| index)
        };
        first(WIDEST).or_else(|| first(1).filter(|_| self.kept_for_narrow() > 0)).or_else(|| self.idle_queue())
    }

    /// A queue with nothing running, whose first request takes one seat. It runs beyond the limit, so that it does not wait for
    /// the slow requests of a flow that holds every seat.
    fn idle_queue(&self) -> Option<u64> {
        let busy = self.queues.values().filter(|queue| queue.executing > 0).count();
        if busy >= self.seats.current / IDLE_QUEUE_FRACTION {
            return None;
        }
        let idle = self.queues.iter().filter(|(_, queue)| queue.executing == 0);
        let heads = idle.filter_map(|(index, queue)| Some((*index, queue.waiting.front()?)));
        heads.filter(|(_, head)| head.width.seats == 1).min_by_key(|(_, head)| head.id).map(|(index, _)| index)
    }

    fn occupy(&mut self, width: Width) {
        self.seats_in_use += width.seats;
        self.narrow_in_use += usize::from(width.seats == 1);
        self.executing[usize::from(width.mutating)] += 1;
        self.dispatched += 1;
    }

    /// Starts waiting requests in fair order, until the next one does not fit.
    fn dispatch(&mut self) {
        while self.seats_awaited > 0 {
            let Some(index) = self.next_queue() else { return };
            let Some(queue) = self.queues.get_mut(&index) else { return };
            let Some(Waiter { width, grant, .. }) = queue.waiting.pop_front() else { return };
            self.clock = self.clock.max(queue.service);
            queue.service += float(width.seats) * ESTIMATE;
            queue.executing += 1;
            queue.seats_in_use += width.seats;
            self.seats_awaited -= width.seats;
            self.occupy(width);
            // If the request has just gone, its place frees the seats.
            grant.send(()).ok();
        }
    }

    /// Takes a request out of its queue. Returns whether it had been given its seats.
    fn leave_queue(&mut self, (index, id): (u64, u64), place: &Place<'_>) -> bool {
        let Some(queue) = self.queues.get_mut(&index) else { return false };
        let position = queue.waiting.iter().position(|waiter| waiter.id == id);
        if let Some(position) = position {
            queue.waiting.remove(position);
            self.seats_awaited -= place.width.seats;
        } else {
            let took = place.started.map_or(0.0, |started| started.elapsed().as_secs_f64());
            queue.service += float(place.width.seats) * (took - ESTIMATE);
            queue.executing -= 1;
            queue.seats_in_use -= place.width.seats;
        }
        if queue.waiting.is_empty() && queue.executing == 0 {
            self.queues.remove(&index);
        }
        position.is_none()
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut state = self.level.state.lock();
        if self.queued.is_none_or(|queued| state.leave_queue(queued, self)) {
            state.seats_in_use -= self.width.seats;
            state.narrow_in_use -= usize::from(self.width.seats == 1);
            state.executing[usize::from(self.width.mutating)] -= 1;
        }
        state.dispatch();
    }
}

/// The hand of a flow: distinct queues, read from its hash as digits.
fn deal(mut hash: u64, queuing: Queuing) -> Vec<u64> {
    let mut hand: Vec<u64> = Vec::with_capacity(queuing.hand_size);
    for left in (1..=queuing.queues).rev().take(queuing.hand_size) {
        let mut card = hash % left;
        hash /= left;
        for dealt in &hand {
            card += u64::from(*dealt <= card);
        }
        hand.insert(hand.partition_point(|dealt| *dealt < card), card);
    }
    hand
}

pub(super) fn float(number: usize) -> f64 {
    f64::from(u32::try_from(number).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn every_hand_has_distinct_queues_and_all_hands_are_equally_likely() {
        let queuing = Queuing { queues: 6, hand_size: 3, length: 1 };
        let mut hands = BTreeMap::<Vec<u64>, usize>::new();
        for hash in 0..6 * 5 * 4 {
            *hands.entry(deal(hash, queuing)).or_default() += 1;
        }
        assert_eq!(hands.len(), 20);
        for (hand, count) in hands {
            assert!(hand[0] < hand[1] && hand[1] < hand[2] && hand[2] < 6 && count == 6, "{hand:?} {count}");
        }
    }
}
