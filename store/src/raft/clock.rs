//! The clock that openraft reads.
//!
//! openraft takes its timeouts once, at start. A leader accepts writes only while a quorum's acknowledgement is younger than the
//! lease, so a lease of 200 ms rules out a slow network. Slowing this clock down lengthens the lease and every other timeout by
//! the same factor, at run time. Safety does not depend on it: no read is served from a lease.

use std::{
    cmp::Ordering,
    ops::{Add, AddAssign, Sub, SubAssign},
    sync::Arc,
    time::Duration,
};

use futures_util::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::Instant as RealInstant;

tokio::task_local! {
    /// The clock of the member that the running code belongs to. Without one, it is real time.
    static CLOCK: Clock;
}

/// The clock of one member; clones share it. It never runs backwards, nor faster than real time.
#[derive(Clone, Debug)]
pub(crate) struct Clock(Arc<Mutex<Rate>>);

#[derive(Clone, Copy, Debug)]
struct Rate {
    /// When the factor last changed.
    since: Instant,
    /// Real seconds per second on this clock.
    factor: f64,
}

impl Rate {
    fn now(self) -> Instant {
        let real = RealInstant::now();
        let passed = real - self.since.real;
        let passed = if self.factor > 1.0 { passed.div_f64(self.factor) } else { passed };
        Instant { slowed: self.since.slowed + passed, real }
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Rate { since: Instant::real_now(), factor: 1.0 })))
    }
}

impl Clock {
    /// The clock in whose scope the caller runs.
    pub(super) fn current() -> Option<Self> {
        CLOCK.try_with(Self::clone).ok()
    }

    /// Runs openraft's code by this clock.
    pub(crate) fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        CLOCK.scope(self, future)
    }

    /// The same for a stream that another task polls. openraft notes the time as it yields each request.
    pub(super) fn scope_stream<S: Stream + Unpin>(self, mut inner: S) -> impl Stream<Item = S::Item> + Unpin {
        stream::poll_fn(move |context| CLOCK.sync_scope(self.clone(), || inner.poll_next_unpin(context)))
    }

    fn now(&self) -> Instant {
        self.0.lock().now()
    }

    /// From now on a second on this clock takes `factor` real seconds.
    pub(crate) fn slow_down(&self, factor: f64) {
        let mut rate = self.0.lock();
        *rate = Rate { since: rate.now(), factor: factor.max(1.0) };
    }

    /// The real time at which this clock shows `deadline`, at its present rate.
    fn real_time_of(&self, deadline: Instant) -> RealInstant {
        let rate = *self.0.lock();
        let left = deadline - rate.since;
        let is_slowed = rate.factor > 1.0 && deadline > rate.now();
        // Rounded up, so that a sleeper never wakes just before its deadline.
        let left = if is_slowed { (left + Duration::from_micros(1)).mul_f64(rate.factor) } else { left };
        rate.since.real + left
    }
}

/// A reading of a [`Clock`]. Comparisons and differences are in that clock's time; `elapsed` is in real time, for the code outside
/// openraft that reads its metrics.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Instant {
    slowed: RealInstant,
    real: RealInstant,
}

impl Instant {
    /// The reading of a clock that was never slowed down.
    fn real_now() -> Self {
        let real = RealInstant::now();
        Self { slowed: real, real }
    }

    /// The real time at which to wake up for this deadline.
    pub(super) fn as_deadline(self) -> RealInstant {
        CLOCK.try_with(|clock| clock.real_time_of(self)).unwrap_or(self.real)
    }
}

impl openraft::Instant for Instant {
    fn now() -> Self {
        CLOCK.try_with(Clock::now).unwrap_or_else(|_| Self::real_now())
    }

    fn elapsed(&self) -> Duration {
        self.real.elapsed()
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        Some(Self { slowed: self.slowed.checked_add(duration)?, real: self.real.checked_add(duration)? })
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        Some(Self { slowed: self.slowed.checked_sub(duration)?, real: self.real.checked_sub(duration)? })
    }
}

impl PartialEq for Instant {
    fn eq(&self, other: &Self) -> bool {
        self.slowed == other.slowed
    }
}

impl Eq for Instant {}

impl PartialOrd for Instant {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Instant {
    fn cmp(&self, other: &Self) -> Ordering {
        self.slowed.cmp(&other.slowed)
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self { slowed: self.slowed + duration, real: self.real + duration }
    }
}

impl AddAssign<Duration> for Instant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self { slowed: self.slowed - duration, real: self.real - duration }
    }
}

impl SubAssign<Duration> for Instant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

impl Sub for Instant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.slowed - earlier.slowed
    }
}

#[cfg(test)]
mod tests {
    use openraft::Instant as _;
    use tokio::time::{sleep, sleep_until};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_change_of_rate_makes_no_jump_and_deadlines_follow_it() {
        let ms = Duration::from_millis;
        let clock = Clock::default();
        let start = clock.now();
        sleep(ms(100)).await;
        clock.slow_down(4.0);
        assert_eq!(clock.now() - start, ms(100));
        sleep(ms(400)).await;
        assert_eq!((clock.now() - start, start.elapsed()), (ms(200), ms(500)));

        let deadline = clock.now() + ms(50);
        sleep_until(clock.real_time_of(deadline)).await;
        assert!(clock.now() >= deadline && start.elapsed() <= ms(701));

        clock.slow_down(0.5);
        let before = clock.now();
        sleep(ms(100)).await;
        assert_eq!(clock.now() - before, ms(100), "it never runs faster than real time");
    }
}
