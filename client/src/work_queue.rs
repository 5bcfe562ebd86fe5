//! A deduplicating work queue: a key is queued at most once and is never processed by two workers at a time.
//!
//! A key added during processing is requeued when the worker is done. The queue also implements delays and back-off.
//! Keys carry no payload, so its length is bounded by the number of objects. In a [fair](WorkQueue::fair) queue, namespaces take turns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use self::fair_queue::FairQueue;

mod fair_queue;

use apimachinery::back_off::BackOff;

/// The queue. Cheap to clone; clones share it.
pub struct WorkQueue<T> {
    inner: Arc<Inner<T>>,
}

impl<T> Clone for WorkQueue<T> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

struct Inner<T> {
    back_off: BackOff,
    state: Mutex<State<T>>,
    changed: Notify,
}

struct State<T> {
    ready: FairQueue<T>,
    /// In `ready`, or to be put there when its worker is done; with the time at which it was added.
    dirty: BTreeMap<T, Instant>,
    processing: BTreeSet<T>,
    delayed: BTreeSet<(Instant, T)>,
    due: BTreeMap<T, Instant>,
    failures: BTreeMap<T, u32>,
    /// Keys that are not urgent. They take every other turn, and all turns that no other key wants.
    backlog: BTreeSet<T>,
    is_backlog_turn: bool,
}

impl<T: Ord + Clone> WorkQueue<T> {
    /// An empty queue.
    pub fn new(back_off: BackOff) -> Self {
        Self::fair(back_off, |_| Arc::default(), usize::MAX)
    }

    /// An empty queue in which the keys' namespaces take turns, and each occupies at most `workers` workers.
    pub fn fair(back_off: BackOff, namespace: fn(&T) -> Arc<str>, workers: usize) -> Self {
        let state = State {
            ready: FairQueue::new(namespace, workers),
            dirty: BTreeMap::new(),
            processing: BTreeSet::new(),
            delayed: BTreeSet::new(),
            due: BTreeMap::new(),
            failures: BTreeMap::new(),
            backlog: BTreeSet::new(),
            is_backlog_turn: false,
        };
        Self { inner: Arc::new(Inner { back_off, state: Mutex::new(state), changed: Notify::new() }) }
    }

    /// Asks for a look at `key`, now.
    pub fn add(&self, key: T) {
        self.inner.state.lock().add(key);
        self.inner.changed.notify_one();
    }

    /// Asks for a look at `key` that does not hold up keys added later, as when all objects are checked after a start.
    pub fn add_to_backlog(&self, key: T) {
        if self.inner.state.lock().backlog.insert(key) {
            self.inner.changed.notify_one();
        }
    }

    /// Asks for a look at `key` after `delay`; an earlier appointment stands. Beyond what the clock can tell is never.
    pub fn add_after(&self, key: T, delay: Duration) {
        let Some(at) = Instant::now().checked_add(delay) else { return };
        self.inner.state.lock().schedule(key, at);
        self.inner.changed.notify_one();
    }

    /// Asks for a look after the back-off of a key that failed once more. Returns the delay.
    pub fn add_rate_limited(&self, key: T) -> Duration {
        let mut state = self.inner.state.lock();
        let failures = state.failures.entry(key.clone()).or_default();
        let delay = self.inner.back_off.after(*failures);
        *failures = failures.saturating_add(1);
        drop(state);
        self.add_after(key, delay);
        delay
    }

    /// Hands out no key of this key's namespace for a while.
    pub fn pause_namespace(&self, key: &T, duration: Duration) {
        self.inner.state.lock().ready.pause(key, Instant::now() + duration);
        self.inner.changed.notify_one();
    }

    /// The key did well: its next failure is its first.
    pub fn forget(&self, key: &T) {
        self.inner.state.lock().failures.remove(key);
    }

    /// The next key. The caller says [`WorkQueue::done`] when it has looked.
    pub async fn get(&self) -> T {
        self.get_timed().await.0
    }

    /// As [`WorkQueue::get`], with how long the key has waited.
    pub async fn get_timed(&self) -> (T, Duration) {
        loop {
            let next = {
                let mut state = self.inner.state.lock();
                state.promote(Instant::now());
                if let Some((key, added)) = state.pop() {
                    if !state.ready.is_empty() || !state.backlog.is_empty() {
                        self.inner.changed.notify_one();
                    }
                    return (key, added.elapsed());
                }
                state.delayed.first().map(|(at, _)| *at).into_iter().chain(state.ready.next_resume()).min()
            };
            let changed = self.inner.changed.notified();
            match next {
                None => changed.await,
                Some(at) => tokio::select! { () = changed => {}, () = sleep_until(at) => {} },
            }
        }
    }

    /// The worker that got `key` is finished with it.
    pub fn done(&self, key: &T) {
        let mut state = self.inner.state.lock();
        if state.processing.remove(key) {
            state.ready.done(key);
        }
        if state.dirty.contains_key(key) {
            state.ready.push_back(key.clone());
        }
        if !state.ready.is_empty() || !state.backlog.is_empty() {
            drop(state);
            self.inner.changed.notify_one();
        }
    }

    /// Keys ready or waiting for their worker.
    pub fn len(&self) -> usize {
        let state = self.inner.state.lock();
        state.dirty.len() + state.backlog.len()
    }

    /// True when no key is ready.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<T: Ord + Clone> State<T> {
    fn add(&mut self, key: T) {
        if self.dirty.contains_key(&key) {
            return;
        }
        self.dirty.insert(key.clone(), Instant::now());
        if !self.processing.contains(&key) {
            self.ready.push_back(key);
        }
    }

    fn schedule(&mut self, key: T, at: Instant) {
        match self.due.get(&key).copied() {
            Some(earlier) if earlier <= at => return,
            Some(later) => {
                self.delayed.remove(&(later, key.clone()));
            }
            None => {}
        }
        self.due.insert(key.clone(), at);
        self.delayed.insert((at, key));
    }

    fn promote(&mut self, now: Instant) {
        self.ready.resume(now);
        while let Some((at, _)) = self.delayed.first() {
            if *at > now {
                return;
            }
            if let Some((_, key)) = self.delayed.pop_first() {
                self.due.remove(&key);
                self.add(key);
            }
        }
    }

    /// The first key or else the last, so that one namespace that has to wait does not hold up the backlog.
    fn take_from_backlog(&mut self) -> Option<T> {
        if self.ready.admits(self.backlog.first()?) {
            self.backlog.pop_first()
        } else if self.ready.admits(self.backlog.last()?) {
            self.backlog.pop_last()
        } else {
            None
        }
    }

    fn pop(&mut self) -> Option<(T, Instant)> {
        self.is_backlog_turn = !self.is_backlog_turn;
        let mut admit = self.is_backlog_turn;
        while (admit || !self.ready.has_next())
            && let Some(key) = self.take_from_backlog()
        {
            self.add(key);
            admit = false;
        }
        let key = self.ready.pop_front()?;
        let added = self.dirty.remove(&key).unwrap_or_else(Instant::now);
        self.processing.insert(key.clone());
        Some((key, added))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue() -> WorkQueue<&'static str> {
        WorkQueue::new(BackOff { first: Duration::from_millis(1), most: Duration::from_millis(5) })
    }

    fn is_quiet(queue: &WorkQueue<&'static str>) -> bool {
        queue.inner.state.lock().ready.is_empty()
    }

    #[tokio::test]
    async fn a_key_is_queued_once_and_comes_back_when_added_meanwhile() {
        let queue = queue();
        queue.add("a");
        queue.add("a");
        assert_eq!(queue.get().await, "a");
        assert!(is_quiet(&queue));
        queue.add("a");
        assert!(is_quiet(&queue), "its worker is not done");
        queue.done(&"a");
        assert_eq!(queue.get().await, "a");
        queue.done(&"a");
        assert!(queue.is_empty());
    }

    #[test]
    fn what_is_further_away_than_the_clock_can_tell_is_no_appointment() {
        let queue = queue();
        queue.add_after("never", Duration::MAX);
        assert!(queue.is_empty());
    }

    #[test]
    fn the_earliest_appointment_stands() {
        let queue = queue();
        let mut state = queue.inner.state.lock();
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        for seconds in [9, 3, 5] {
            state.schedule("a", at(seconds));
        }
        state.promote(at(2));
        assert!(state.ready.is_empty());
        state.promote(at(3));
        assert_eq!(state.ready.pop_front(), Some("a"));
        assert!(state.delayed.is_empty() && state.due.is_empty());
    }

    #[tokio::test]
    async fn failures_double_the_delay_up_to_the_most_and_are_forgotten() {
        let queue = queue();
        let mut delays = Vec::new();
        for _ in 0..4 {
            delays.push(queue.add_rate_limited("a").as_millis());
            queue.get().await;
            queue.done(&"a");
        }
        assert_eq!(delays, [1, 2, 4, 5]);
        queue.forget(&"a");
        assert_eq!(queue.add_rate_limited("a").as_millis(), 1);
    }

    #[tokio::test]
    async fn a_backlog_neither_holds_up_new_keys_nor_starves() {
        let queue = queue();
        for key in ["a", "b", "c", "d", "a"] {
            queue.add_to_backlog(key);
        }
        let mut order = Vec::new();
        for _ in 0..12 {
            queue.add("busy");
            order.push(queue.get().await);
            queue.done(order.last().unwrap());
        }
        assert_eq!(order[0], "busy");
        order.retain(|key| *key != "busy");
        assert_eq!(order, ["a", "b", "c", "d"]);
    }

    #[tokio::test(start_paused = true)]
    async fn namespaces_take_turns_and_none_occupies_all_workers() {
        let queue = WorkQueue::<&str>::fair(BackOff::default(), |key| key[..1].into(), 2);
        for key in ["a1", "a2", "a3", "a4", "b1"] {
            queue.add(key);
        }
        assert_eq!([queue.get().await, queue.get().await, queue.get().await], ["a1", "b1", "a2"]);
        queue.add_to_backlog("a5");
        queue.add_to_backlog("c1");
        assert_eq!(queue.get().await, "c1");
        assert!(tokio::time::timeout(Duration::from_secs(60), queue.get()).await.is_err());

        let paused = Instant::now();
        queue.pause_namespace(&"a1", Duration::from_secs(3));
        queue.done(&"a1");
        queue.add("b2");
        assert_eq!((queue.get().await, paused.elapsed().as_secs()), ("b2", 0));
        assert_eq!((queue.get().await, paused.elapsed().as_secs()), ("a3", 3));
    }
}
