//! Avoids a ready master whose responses are late far more often than another's, as on a path that loses packets.
//!
//! It counts as not ready, but keeps its connections, because it may only be busy.

use std::net::SocketAddr;

use super::{Health, Master, Masters};

/// What a probe leaves of the count, which thus covers about 100 probes: 20 s.
const DECAY: f32 = 0.99;
/// A master is avoided when its count exceeds [`RATIO`] times the best one by this much, and until it has fallen to half of that.
const MARGIN: f32 = 5.0;
const RATIO: f32 = 3.0;

#[derive(Default)]
pub(super) struct Lateness {
    /// Of the recent probes and beats that were late.
    pub(super) count: f32,
    is_avoided: bool,
}

impl Lateness {
    /// `best` is the lowest count of the other ready masters.
    pub(super) fn record(&mut self, is_late: bool, best: Option<f32>) {
        self.count = self.count * DECAY + f32::from(is_late);
        let share = if self.is_avoided { 0.5 } else { 1.0 };
        self.is_avoided = best.is_some_and(|best| self.count > (best * RATIO + MARGIN) * share);
    }
}

impl Master {
    /// Its health for whoever chooses a master.
    pub(super) fn standing(&self) -> Health {
        if self.health == Health::Ready && self.lateness.is_avoided { Health::Unready } else { self.health }
    }
}

impl Masters {
    /// Says that a request that takes no time stalls at this master, whatever its probes show.
    pub(crate) fn avoid(&self, address: SocketAddr) {
        if let Some(master) = self.shared.table.lock().masters.get_mut(&address) {
            master.lateness = Lateness { count: master.lateness.count.max(MARGIN), is_avoided: true };
        }
        self.bump();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The probes at which the verdict changes, if every `period`th of the first 500 is late, and none of the next 500.
    fn changes(period: u32, best: Option<f32>) -> Vec<u32> {
        let mut lateness = Lateness::default();
        let changes_at = |probe: &u32| {
            let before = lateness.is_avoided;
            lateness.record(*probe <= 500 && probe.is_multiple_of(period), best);
            lateness.is_avoided != before
        };
        (1..=1000).filter(changes_at).collect()
    }

    #[test]
    fn a_lossy_path_is_avoided_without_a_break_and_only_for_a_better_one() {
        assert!(matches!(changes(3, Some(0.0))[..], [18, 700..800]));
        assert!(matches!(changes(10, Some(0.0))[..], [70, 600..700]));
        for (period, best) in [(50, Some(0.0)), (3, Some(20.0)), (1, None)] {
            assert!(changes(period, best).is_empty(), "every {period}th, beside {best:?}");
        }
    }
}
