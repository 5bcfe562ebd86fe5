//! Whether writes have stopped, as one follower sees it (docs/decisions/0179).
//!
//! A long wait alone may be load. An overloaded leader still delivers entries near its recent peak, and a sick one does not.

use std::{collections::VecDeque, time::Duration};

use tokio::time::Instant;

/// Writes have stopped when they wait this much longer than distance and disks explain, or the leader is late for this long.
/// Throughput is measured over the same time.
pub(super) const STALLED: Duration = Duration::from_millis(750);
/// The time over which lateness is added up.
const SPAN: Duration = Duration::from_millis(1500);
/// How long the followers need to agree that writes have stopped, and to elect one of them.
const TAKEOVER: Duration = Duration::from_millis(300);
/// Throughput has collapsed at this fraction of its peak.
const COLLAPSE: f64 = 0.25;
/// How fast the peak of throughput, and the longest gap, are forgotten.
const HALF_LIFE: Duration = Duration::from_mins(1);

/// What a follower finds at one look.
pub(super) struct Look {
    /// The time that it meant to rest before. A member that was held up itself cannot tell who was late.
    pub(super) rest: Duration,
    /// The age of its oldest request to the leader.
    pub(super) oldest_request: Duration,
    /// Whether the leader is late, while a quorum without it is not.
    pub(super) is_leader_late: bool,
    /// The size of its log.
    pub(super) log_bytes: u64,
}

/// What has happened between two looks.
struct Interval {
    ended: Instant,
    gained_bytes: u32,
    late: Duration,
}

/// What a follower remembers between two looks.
#[derive(Default)]
pub(super) struct Stall {
    /// How long this member has been awake and waiting for the leader.
    waited: Duration,
    /// Those within [`SPAN`].
    intervals: VecDeque<Interval>,
    log_bytes: Option<u64>,
    /// The most bytes within [`STALLED`], fading.
    peak: f64,
    /// The part of the wait since the last entries came.
    gap: Duration,
    /// The longest such gap that has ended with entries, fading. Large entries cross a narrow link in lumps.
    longest_gap: Duration,
}

impl Stall {
    pub(super) fn look(&mut self, look: &Look) {
        self.waited = look.oldest_request.min(self.waited + look.rest);

        let bytes_before = self.log_bytes.replace(look.log_bytes).unwrap_or(look.log_bytes);
        let gained_bytes = look.log_bytes.saturating_sub(bytes_before).try_into().unwrap_or(u32::MAX);
        let late = if look.is_leader_late { look.rest } else { Duration::ZERO };
        self.intervals.retain(|interval| interval.ended.elapsed() < SPAN);
        self.intervals.push_back(Interval { ended: Instant::now(), gained_bytes, late });

        let fading = 0.5_f64.powf(look.rest.div_duration_f64(HALF_LIFE));
        self.peak = self.throughput().max(self.peak * fading);

        self.longest_gap = self.longest_gap.mul_f64(fading);
        if gained_bytes > 0 {
            self.longest_gap = self.longest_gap.max(std::mem::take(&mut self.gap));
        } else {
            self.gap = look.oldest_request.min(self.gap + look.rest);
        }
    }

    /// The gaps and the lateness under one leader say nothing of the next.
    pub(super) fn forget_leader(&mut self) {
        self.gap = Duration::ZERO;
        self.longest_gap = Duration::ZERO;
        self.intervals.iter_mut().for_each(|interval| interval.late = Duration::ZERO);
    }

    fn throughput(&self) -> f64 {
        let recent = self.intervals.iter().filter(|interval| interval.ended.elapsed() < STALLED);
        recent.map(|interval| f64::from(interval.gained_bytes)).sum()
    }

    /// For how much of the last [`SPAN`] the leader has been late.
    pub(super) fn lateness(&self) -> Duration {
        self.intervals.iter().map(|interval| interval.late).sum()
    }

    /// `explained` is the wait that a healthy leader would cause.
    fn patience(&self, explained: Duration) -> Duration {
        STALLED + explained + self.longest_gap.min(STALLED)
    }

    /// A lossy or congested link lets a response through now and then, so no single wait has to be long.
    pub(super) fn has_stopped(&self, explained: Duration) -> bool {
        let is_slow = self.waited >= self.patience(explained) || self.lateness() >= STALLED;
        is_slow && self.throughput() <= self.peak * COLLAPSE
    }

    /// Whether no entry at all arrives, and the other followers have had the time to take over.
    pub(super) fn is_cut_off(&self, explained: Duration) -> bool {
        self.gap >= self.patience(explained) && self.waited >= self.patience(explained) + TAKEOVER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REST: Duration = Duration::from_millis(50);

    /// Looks for so many milliseconds, and finds the same each time: the oldest request's age, a late leader, and new bytes.
    async fn observe_late(stall: &mut Stall, millis: u64, age_millis: u64, is_leader_late: bool, bytes: u64) -> bool {
        for _ in 0..millis / 50 {
            tokio::time::sleep(REST).await;
            let oldest_request = Duration::from_millis(age_millis);
            let log_bytes = stall.log_bytes.unwrap_or(0) + bytes;
            stall.look(&Look { rest: REST, oldest_request, is_leader_late, log_bytes });
        }
        stall.has_stopped(Duration::ZERO)
    }

    async fn observe(stall: &mut Stall, millis: u64, age_millis: u64, bytes: u64) -> bool {
        observe_late(stall, millis, age_millis, false, bytes).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_wait_is_a_stall_only_if_throughput_has_collapsed() {
        let mut stall = Stall::default();
        assert!(!observe(&mut stall, 2000, 0, 0).await, "an idle cluster");
        assert!(!observe(&mut stall, 2000, 3000, 1000).await, "an overloaded one");
        assert!(!observe(&mut stall, 2000, 3000, 500).await, "one that is slower than at its peak");
        assert!(observe(&mut stall, 800, 3000, 100).await, "a trickle");
        assert!(!stall.has_stopped(Duration::from_secs(3)), "a distant leader");

        assert!(!stall.is_cut_off(Duration::ZERO));
        observe(&mut stall, 800, 3000, 0).await;
        assert!(stall.is_cut_off(Duration::ZERO));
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

    #[tokio::test(start_paused = true)]
    async fn short_delays_add_up_until_the_leader_changes() {
        let mut stall = Stall::default();
        for _ in 0..10 {
            assert!(!observe_late(&mut stall, 200, 200, true, 0).await, "a third of the time is too little");
            observe(&mut stall, 400, 0, 0).await;
        }

        for _ in 0..3 {
            observe_late(&mut stall, 300, 300, true, 0).await;
            observe(&mut stall, 100, 0, 0).await;
        }
        assert!(stall.has_stopped(Duration::ZERO) && !stall.is_cut_off(Duration::ZERO));

        stall.forget_leader();
        assert!(!stall.has_stopped(Duration::ZERO));
    }
}
