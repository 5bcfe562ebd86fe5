//! Puts the polls of a master on one clock, so that they share their wake-ups. At rest, waking a thread costs more than a poll's work.
//!
//! A poll is due at the multiples of its period, counted from the start of the process's first store. It never waits longer than that
//! period. A simulation has no such start, because its runs must not depend on each other, so there each poll has its own phase.

use std::{sync::OnceLock, time::Duration};

use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep, interval_at, sleep_until};

static ORIGIN: OnceLock<Instant> = OnceLock::new();

/// From now on, the polls of this process are in step.
pub(crate) fn synchronize() {
    ORIGIN.get_or_init(Instant::now);
}

/// Sleeps until a poll with this period is due.
pub fn wait(period: Duration) -> Sleep {
    sleep_until(due_after(Instant::now(), period))
}

/// Ticks at once, and then whenever a poll with this period is due. Ticks that were missed count as one.
pub(crate) fn every(period: Duration) -> Interval {
    let mut ticks = interval_at(ORIGIN.get().copied().unwrap_or_else(Instant::now), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// When the poll after the one at `last` is due.
pub(crate) fn due_after(last: Instant, period: Duration) -> Instant {
    next_multiple(ORIGIN.get().copied().unwrap_or(last), last, period)
}

fn next_multiple(origin: Instant, last: Instant, period: Duration) -> Instant {
    let into_period = (last - origin).as_nanos() % period.as_nanos();
    last + period - Duration::from_nanos(u64::try_from(into_period).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polls_fall_into_step_without_waiting_longer_than_their_period() {
        let ms = Duration::from_millis;
        let origin = Instant::now();
        for (last, period, due) in [(0, 250, 250), (760, 250, 1000), (501, 500, 1000), (1000, 500, 1500)] {
            assert_eq!(next_multiple(origin, origin + ms(last), ms(period)), origin + ms(due));
        }
    }
}
