//! Members that run, but badly: behind flawed links, short of CPU time, or with a wrong clock.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, SystemTime},
};

use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::Cluster;
use crate::network::{Flaw, Place};

/// The right time when a run begins.
const BEGINNING: Timestamp = Timestamp::constant(1_800_000_000, 0);
/// A starved process runs for so long between two holds, which is 3% of the time.
const TURN: Duration = Duration::from_millis(10);
const HOLD_MS: std::ops::Range<u64> = 150..500;

/// What is wrong with a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sickness {
    /// Its links to all other members have this flaw.
    Links(Flaw),
    /// Its link to one member has.
    LinkTo(Place, Flaw),
    Starved,
    Clock {
        ahead_seconds: i64,
    },
}

impl Sickness {
    pub(crate) const HOURS_AHEAD: Self = Self::Clock { ahead_seconds: 2 * 3600 };
    pub(crate) const A_YEAR_AHEAD: Self = Self::Clock { ahead_seconds: 400 * 86_400 };
    pub(crate) const IN_1970: Self = Self::Clock { ahead_seconds: -1_800_000_000 };
}

/// The machines' wall clocks. Members hold them, so they must not hold the cluster.
#[derive(Clone)]
pub(super) struct Clocks {
    began: Instant,
    ahead_seconds: Arc<Mutex<BTreeMap<Place, i64>>>,
}

impl Default for Clocks {
    fn default() -> Self {
        Self { began: Instant::now(), ahead_seconds: Arc::default() }
    }
}

impl Clocks {
    pub(super) fn now(&self, member: Place) -> SystemTime {
        let ahead = self.ahead_seconds.lock().get(&member).copied().unwrap_or_default();
        (BEGINNING + self.began.elapsed() + SignedDuration::from_secs(ahead)).into()
    }
}

impl Cluster {
    /// Makes a machine sick until it is cured. Restarts do not help.
    pub(crate) fn sicken(&self, member: Place, sickness: Sickness) {
        match sickness {
            Sickness::Links(flaw) => {
                for other in self.places().into_iter().filter(|other| *other != member) {
                    self.net.impair(member, other, flaw);
                }
            }
            Sickness::LinkTo(other, flaw) => self.net.impair(member, other, flaw),
            Sickness::Starved => {
                if self.state.lock().starved.insert(member) {
                    tokio::spawn(self.clone().starve(member));
                }
            }
            Sickness::Clock { ahead_seconds } => {
                self.state.lock().clocks.ahead_seconds.lock().insert(member, ahead_seconds);
            }
        }
    }

    /// Ends every sickness of a machine.
    pub(crate) fn cure(&self, member: Place) {
        self.net.repair(member);
        let mut state = self.state.lock();
        state.starved.remove(&member);
        state.clocks.ahead_seconds.lock().remove(&member);
    }

    async fn starve(self, member: Place) {
        while self.state.lock().starved.contains(&member) {
            self.pause(member, self.rng.millis(HOLD_MS)).await;
            sleep(TURN).await;
        }
    }
}
