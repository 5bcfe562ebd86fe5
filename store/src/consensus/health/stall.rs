//! Whether writes have stopped, as one follower sees it (docs/decisions/0179).
//!
//! A long wait alone may be load. An overloaded leader still delivers entries near its recent peak, and a sick one does not.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

/// Writes have stopped when they wait this much longer than distance and disks explain. Throughput is measured over the same time.
pub(super) const STALLED: Duration = Duration::from_millis(750);
/// Throughput has collapsed at this fraction of its peak.
const COLLAPSE: f64 = 0.25;
/// How fast the peak of throughput, and the longest gap, are forgotten.
const HALF_LIFE: Duration = Duration::from_mins(1);

/// What a follower remembers between two looks.
#[derive(Default)]
pub(super) struct Stall {
    /// How long this member has been awake and waiting for the leader.
    waited: Duration,
    /// The bytes that the log has gained at each look within [`STALLED`].
    received: VecDeque<(Instant, u32)>,
    log_bytes: Option<u64>,
    /// The most bytes within [`STALLED`], fading.
    peak: f64,
    /// The part of the wait since the last entries came.
    gap: Duration,
    /// The longest such gap that has ended with entries, fading. Large entries cross a narrow link in lumps.
    longest_gap: Duration,
}

impl Stall {
    /// Takes the age of the oldest request to the leader, the time that this member meant to rest, and the size of its log.
    pub(super) fn look(&mut self, oldest_request: Duration, rest: Duration, log_bytes: u64) {
        // A member that was held up itself cannot tell who was late.
        self.waited = oldest_request.min(self.waited + rest);

        let gained = log_bytes.saturating_sub(self.log_bytes.replace(log_bytes).unwrap_or(log_bytes));
        self.received.retain(|(at, _)| at.elapsed() < STALLED);
        self.received.push_back((Instant::now(), gained.try_into().unwrap_or(u32::MAX)));

        let fading = 0.5_f64.powf(rest.div_duration_f64(HALF_LIFE));
        self.peak = self.throughput().max(self.peak * fading);

        self.longest_gap = self.longest_gap.mul_f64(fading);
        if gained > 0 {
            self.longest_gap = self.longest_gap.max(std::mem::take(&mut self.gap));
        } else {
            self.gap = oldest_request.min(self.gap + rest);
        }
    }

    /// The gaps under one leader excuse nothing under the next.
    pub(super) fn forget_gaps(&mut self) {
        self.gap = Duration::ZERO;
        self.longest_gap = Duration::ZERO;
    }

    fn throughput(&self) -> f64 {
        self.received.iter().map(|(_, bytes)| f64::from(*bytes)).sum()
    }

    /// `explained` is the wait that a healthy leader would cause.
    pub(super) fn has_stopped(&self, explained: Duration) -> bool {
        self.waited >= STALLED + explained + self.longest_gap.min(STALLED) && self.throughput() <= self.peak * COLLAPSE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REST: Duration = Duration::from_millis(50);

    /// Looks for so many milliseconds, while the oldest request has this age and each look finds so many new bytes.
    async fn observe(stall: &mut Stall, millis: u64, age_millis: u64, bytes: u64) -> bool {
        for _ in 0..millis / 50 {
            tokio::time::sleep(REST).await;
            stall.look(Duration::from_millis(age_millis), REST, stall.log_bytes.unwrap_or(0) + bytes);
        }
        stall.has_stopped(Duration::ZERO)
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_wait_is_a_stall_only_if_throughput_has_collapsed() {
        let mut stall = Stall::default();
        assert!(!observe(&mut stall, 2000, 0, 0).await, "an idle cluster");
        assert!(!observe(&mut stall, 2000, 3000, 1000).await, "an overloaded one");
        assert!(!observe(&mut stall, 2000, 3000, 500).await, "one that is slower than at its peak");
        assert!(observe(&mut stall, 800, 3000, 100).await, "a trickle");
        assert!(!stall.has_stopped(Duration::from_secs(3)), "a distant leader");
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_delivers_in_lumps_gets_more_time() {
        let mut stall = Stall::default();
        observe(&mut stall, 600, 600, 0).await;
        observe(&mut stall, 50, 0, 1000).await;
        assert!(!observe(&mut stall, 1200, 9000, 0).await);
        assert!(observe(&mut stall, 200, 9000, 0).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_counts_only_while_this_member_is_awake() {
        let mut stall = Stall::default();
        assert!(!observe(&mut stall, 700, 9000, 0).await);
        assert!(observe(&mut stall, 50, 9000, 0).await);
    }
}
