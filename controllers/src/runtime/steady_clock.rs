//! The controllers' time of day, which does not follow a jump of the wall clock.
//!
//! A leader whose clock alone has jumped loses its leadership within seconds. Until then it must not expire Jobs, evict pods or start
//! CronJobs by the new time. If it still leads after [`SETTLE`], the controllers restart with that time, which also resets their timers.

use std::time::Duration;

use apimachinery::env::Env;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Smaller steps are followed at once. Masters tolerate as much between their clocks.
const JUMP: Duration = Duration::from_secs(30);
const SETTLE: Duration = Duration::from_secs(10);

pub(super) struct SteadyClock {
    env: Env,
    /// The last reading of the wall clock that was no jump.
    trusted: Mutex<(Timestamp, Instant)>,
}

impl SteadyClock {
    pub(super) fn new(env: Env) -> Self {
        Self { trusted: Mutex::new((env.now(), Instant::now())), env }
    }

    pub(super) fn now(&self) -> Timestamp {
        self.read().0
    }

    /// Whether the wall clock has jumped, and has not come back.
    pub(super) fn was_set(&self) -> bool {
        self.read().1 >= SETTLE
    }

    /// The time, and for how long the wall clock has disagreed with it.
    fn read(&self) -> (Timestamp, Duration) {
        let mut trusted = self.trusted.lock();
        let wall = self.env.now();
        let passed = trusted.1.elapsed();
        let expected = trusted.0.checked_add(passed).unwrap_or(wall);
        if wall.duration_since(expected).unsigned_abs() > JUMP {
            return (expected, passed);
        }
        *trusted = (wall, Instant::now());
        (wall, Duration::ZERO)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_jump_is_not_followed_and_is_reported_once_it_has_lasted() {
        static WALL: AtomicI64 = AtomicI64::new(9000);
        let wall = || Timestamp::from_second(WALL.load(Ordering::Relaxed)).unwrap();
        let clock = SteadyClock::new(Env::new(wall, || 0));
        for (wall, expected) in [
            (9020, (9020, false)),
            (99_000, (9026, false)),
            (9032, (9032, false)),
            (0, (9038, false)),
            (6, (9044, true)),
        ] {
            tokio::time::advance(Duration::from_secs(6)).await;
            WALL.store(wall, Ordering::Relaxed);
            assert_eq!((clock.now().as_second(), clock.was_set()), expected);
        }
    }
}
