//! Proposal options, and the session and sequence numbers of this member's requests in flight.
//!
//! A request ID is (session, sequence): the session is one run of this member. The state machine answers a repeated request ID with the
//! first answer and refuses one below the mark, so that a request given up can never be applied later.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

use crate::{
    error::Error,
    state_machine::session::{ANSWERS_PER_SESSION_MAX, RequestId},
};

use std::time::Duration;

/// What a request may take when its caller does not say.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);

/// How a write is proposed.
#[derive(Clone, Copy, Debug)]
pub struct Proposal {
    /// Apply only in an entry of this term: what a component that runs on the leader writes must not be applied once
    /// another one leads.
    pub fence: Option<u64>,
    /// After this the outcome is unknown, and the write is applied now or never.
    pub timeout: Duration,
    /// The caller's own request ID. A write with one that was seen before is not applied again, and gets the first answer.
    pub request_id: Option<RequestId>,
}

impl Default for Proposal {
    fn default() -> Self {
        Self { fence: None, timeout: TIMEOUT, request_id: None }
    }
}

/// Requests under way at once. Half of what the state machine remembers, so that a mark that is late by one request's
/// deadline costs no answer.
const UNDER_WAY_MAX: usize = ANSWERS_PER_SESSION_MAX / 2;

/// The requests under way.
pub(crate) struct Proposals {
    pub(super) session: u64,
    slots: Semaphore,
    state: Mutex<State>,
    failures: AtomicU64,
}

struct State {
    next: u64,
    /// When each began, by its sequence number.
    under_way: BTreeMap<u64, Instant>,
}

/// One request under way; its request ID is settled when this is dropped.
pub(crate) struct OwnRequestId<'a> {
    proposals: &'a Proposals,
    _slot: SemaphorePermit<'a>,
    pub(crate) session: u64,
    pub(crate) sequence: u64,
    pub(crate) acknowledged_below: u64,
}

impl Proposals {
    pub(crate) fn new(session: u64) -> Self {
        let state = State { next: 1, under_way: BTreeMap::new() };
        Self { session, slots: Semaphore::new(UNDER_WAY_MAX), state: Mutex::new(state), failures: AtomicU64::new(0) }
    }

    /// The next request ID, once there is room; `None` when the store stops.
    pub(crate) async fn next_request_id(&self) -> Option<OwnRequestId<'_>> {
        let slot = self.slots.acquire().await.ok()?;
        let mut state = self.state.lock();
        let sequence = state.next;
        state.next += 1;
        state.under_way.insert(sequence, Instant::now());
        let acknowledged_below = state.under_way.keys().next().copied().unwrap_or(sequence);
        Some(OwnRequestId { proposals: self, _slot: slot, session: self.session, sequence, acknowledged_below })
    }

    /// How many requests are under way.
    pub(crate) fn under_way(&self) -> u64 {
        self.state.lock().under_way.len() as u64
    }

    /// How long the oldest request has been waiting; zero if there is none.
    pub(crate) fn oldest_age(&self) -> Duration {
        self.state.lock().under_way.values().next().map_or_default(Instant::elapsed)
    }

    /// Counts a request whose time ran out, and hands the error on.
    pub(crate) fn failed(&self, error: Error) -> Error {
        self.failures.fetch_add(1, Ordering::Relaxed);
        error
    }

    /// How many failed.
    pub(crate) fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    pub(crate) fn close(&self) {
        self.slots.close();
    }
}

impl Drop for OwnRequestId<'_> {
    fn drop(&mut self) {
        self.proposals.state.lock().under_way.remove(&self.sequence);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_mark_follows_the_oldest_request_under_way() {
        let proposals = Proposals::new(9);
        let first = proposals.next_request_id().await.unwrap();
        let second = proposals.next_request_id().await.unwrap();
        assert_eq!((second.session, second.sequence, second.acknowledged_below), (9, 2, 1));
        drop(first);
        let third = proposals.next_request_id().await.unwrap();
        assert_eq!((third.sequence, third.acknowledged_below), (3, 2));
        drop((second, third));
        assert_eq!(proposals.next_request_id().await.unwrap().acknowledged_below, 4);
    }

    #[tokio::test]
    async fn requests_under_way_are_bounded() {
        let proposals = Proposals::new(1);
        let mut request_ids = Vec::new();
        for _ in 0..UNDER_WAY_MAX {
            request_ids.push(proposals.next_request_id().await.unwrap());
        }
        // Tokio makes a task that has taken this many at once pause, which is not what is tested.
        let at_once = || futures_util::FutureExt::now_or_never(tokio::task::unconstrained(proposals.next_request_id()));
        assert!(at_once().is_none());
        request_ids.pop();
        assert!(at_once().is_some());
        proposals.close();
        assert!(proposals.next_request_id().await.is_none());
    }
}
