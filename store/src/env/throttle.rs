//! Throttling of background work.
//!
//! A checkpoint or a snapshot file at full speed takes a core and the disk, and every write of that time waits longer for both. In
//! short stretches with rests between them it costs the same in all, and no write notices much of it. PostgreSQL spreads its
//! checkpoints for the same reason.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};

/// Work between two rests, at least.
const STRETCH: Duration = Duration::from_millis(2);
/// A rest is so many times as long as the work before it.
pub(crate) const REST_FACTOR: u32 = 4;
/// A rest is not cut short, so this is how long somebody may wait for one.
const REST_MAX: Duration = Duration::from_millis(50);
/// The rests of one piece of work together: the log grows meanwhile.
const RESTS_MAX: Duration = Duration::from_secs(10);
/// So many small steps make one look at the clock.
const SMALL_STEPS: u32 = 256;

/// A lock whose holder may take its time for as long as nobody else wants it.
#[derive(Debug, Default)]
pub(crate) struct RateLimitedLock<T> {
    value: Mutex<T>,
    waiting: AtomicUsize,
}

impl<T> RateLimitedLock<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: Mutex::new(value), waiting: AtomicUsize::new(0) }
    }

    /// Whoever holds it now rests no more.
    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        self.waiting.fetch_add(1, Relaxed);
        let guard = self.value.lock();
        self.waiting.fetch_sub(1, Relaxed);
        guard
    }

    /// For a holder that nobody waits for.
    pub(crate) fn leisure(&self) -> RateLimit<'_> {
        RateLimit { waiting: Some(&self.waiting), ..RateLimit::unlimited() }
    }
}

/// Slows one piece of blocking work down, by rests between its steps.
#[derive(Debug)]
pub(crate) struct RateLimit<'a> {
    /// How many wait for it; `None` if it never rests.
    waiting: Option<&'a AtomicUsize>,
    working_since: Instant,
    rested: Duration,
    small_steps: u32,
}

impl RateLimit<'_> {
    /// Never rests.
    pub(crate) fn unlimited() -> Self {
        Self { waiting: None, working_since: Instant::now(), rested: Duration::ZERO, small_steps: 0 }
    }

    /// A place to rest at.
    pub(crate) fn step(&mut self) {
        let now = Instant::now();
        if let Some(rest) = self.rest_after(now - self.working_since) {
            std::thread::park_timeout(rest);
            self.working_since = Instant::now();
            self.rested += self.working_since - now;
        }
    }

    /// The same, after about a microsecond of work.
    pub(crate) fn small_step(&mut self) {
        self.small_steps = (self.small_steps + 1) % SMALL_STEPS;
        if self.small_steps == 0 {
            self.step();
        }
    }

    /// All rests so far.
    pub(crate) fn rested(&self) -> Duration {
        self.rested
    }

    fn rest_after(&self, worked: Duration) -> Option<Duration> {
        let has_time = self.waiting?.load(Relaxed) == 0 && self.rested < RESTS_MAX;
        (has_time && worked >= STRETCH).then(|| REST_MAX.min(worked * REST_FACTOR))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rests_follow_the_work_and_are_bounded() {
        let lock = RateLimitedLock::new(());
        let mut rate_limit = lock.leisure();
        let rests = [STRETCH / 2, STRETCH, RESTS_MAX].map(|worked| rate_limit.rest_after(worked));
        assert_eq!(rests, [None, Some(STRETCH * REST_FACTOR), Some(REST_MAX)]);
        rate_limit.rested = RESTS_MAX;
        for rate_limit in [rate_limit, RateLimit::unlimited()] {
            assert_eq!(rate_limit.rest_after(STRETCH), None);
        }
    }

    #[test]
    fn nobody_rests_while_another_waits() {
        let lock = RateLimitedLock::new(());
        let rests = || lock.leisure().rest_after(STRETCH).is_some();
        std::thread::scope(|threads| {
            let (_held, start) = (lock.lock(), Instant::now());
            assert!(rests());
            threads.spawn(|| drop(lock.lock()));
            while rests() {
                assert!(start.elapsed() < Duration::from_secs(60), "the holder is not told");
                std::thread::yield_now();
            }
        });
        assert!(rests());
    }
}
