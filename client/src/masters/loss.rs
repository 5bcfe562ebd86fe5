//! Tells a master that is lost from one that is slow, for connections whose requests nobody can repeat (docs/decisions/0080).

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{Choice, Health, Masters, PROBE_PERIOD, Table};

/// How long a slow master keeps such connections after [`Choice::life`] has ended. A master that runs ends a write within this time.
const GRACE: Duration = Duration::from_secs(5);
/// For this long after an outage, a master that is not ready counts as slow. Masters return one after the other, and a stalled one
/// has no quorum for a moment.
const SETTLING: Duration = Duration::from_secs(3);
/// A shorter time without a ready master is an election.
const OUTAGE_MIN: Duration = Duration::from_secs(2);

/// The finding that a master's open connections are of no more use. Only [`Masters::await_loss`] creates it.
#[derive(Debug)]
pub struct LostMaster(SocketAddr);

impl LostMaster {
    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.0
    }
}

/// What has become of a master whose [`Choice::life`] ended.
#[derive(Debug)]
enum Verdict {
    /// It is ready again, with this life.
    Recovered(CancellationToken),
    /// Its machine accepts connections, and it may still finish its requests.
    Slow,
    /// No other master is ready either, so closing gains nothing.
    NoAlternative,
    /// It cannot be reached, has no quorum, or has left the cluster.
    Lost,
}

impl Masters {
    /// The masters whose machines accepted the last connection. If such a master does not respond, it is only slow.
    pub fn reachable(&self) -> Vec<SocketAddr> {
        let table = self.shared.table.lock();
        table.masters.iter().filter(|(_, master)| master.is_reachable).map(|(address, _)| *address).collect()
    }

    pub(super) fn set_reachable(&self, address: SocketAddr, is_reachable: bool) {
        let mut table = self.shared.table.lock();
        let previous = table.masters.get_mut(&address).map(|it| std::mem::replace(&mut it.is_reachable, is_reachable));
        drop(table);
        if previous != Some(is_reachable) {
            self.bump();
        }
    }

    /// Returns when a connection to this master is to be closed although its client cannot repeat what is in flight.
    ///
    /// That is when [`Choice::life`] ends if the master cannot be reached or has no quorum. One that is only slow or not ready gets
    /// five more seconds to recover, in which another master must be ready.
    pub async fn lost(&self, choice: &Choice) {
        self.await_loss(choice.address, choice.life.clone()).await;
    }

    /// The same for a master's address. The wait begins when `life` ends.
    pub async fn await_loss(&self, address: SocketAddr, mut life: CancellationToken) -> LostMaster {
        // Counted in pauses, so that a stall of this process is not held against the master.
        let mut waited = Duration::ZERO;
        loop {
            life.cancelled().await;
            let verdict = self.shared.table.lock().verdict(address);
            match verdict {
                Verdict::Recovered(next) => (life, waited) = (next, Duration::ZERO),
                Verdict::NoAlternative => waited = Duration::ZERO,
                Verdict::Slow if waited < GRACE => waited += PROBE_PERIOD,
                Verdict::Slow | Verdict::Lost => return LostMaster(address),
            }
            sleep(PROBE_PERIOD).await;
        }
    }
}

impl Table {
    /// Notes when a time without any ready master begins and ends.
    pub(super) fn track_outage(&mut self, now: Instant) {
        if self.masters.values().all(|master| master.health != Health::Ready) {
            self.outage_began.get_or_insert(now);
        } else if self.outage_began.take().is_some_and(|began| now - began >= OUTAGE_MIN) {
            self.outage_ended = Some(now);
        }
    }

    fn verdict(&self, address: SocketAddr) -> Verdict {
        let Some(master) = self.masters.get(&address) else { return Verdict::Lost };
        let is_settling = [self.outage_ended, master.returned_at].iter().flatten().any(|at| at.elapsed() < SETTLING);
        match master.health {
            Health::Ready => Verdict::Recovered(master.life.clone()),
            _ if !self.masters.values().any(|other| other.health == Health::Ready) => Verdict::NoAlternative,
            _ if is_settling => Verdict::Slow,
            Health::Leaderless => Verdict::Lost,
            Health::Dead if !master.is_reachable => Verdict::Lost,
            Health::Dead | Health::Suspect | Health::Unready | Health::Unknown => Verdict::Slow,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::masters::Master;

    #[test]
    fn only_an_unreachable_or_leaderless_master_is_lost_at_once() {
        let address = |n: u8| SocketAddr::from(([127, 0, 0, n], 6443));
        let cases = [
            (Health::Dead, false, Health::Ready, "Lost"),
            (Health::Leaderless, true, Health::Ready, "Lost"),
            (Health::Dead, true, Health::Ready, "Slow"),
            (Health::Unready, true, Health::Ready, "Slow"),
            (Health::Suspect, false, Health::Ready, "Slow"),
            (Health::Dead, false, Health::Dead, "NoAlternative"),
            (Health::Leaderless, true, Health::Leaderless, "NoAlternative"),
            (Health::Ready, true, Health::Dead, "Recovered"),
        ];
        for (health, is_reachable, other, expected) in cases {
            let mut table = Table::default();
            table.masters.insert(address(1), Master { health, is_reachable, ..Master::new() });
            table.masters.insert(address(2), Master { health: other, ..Master::new() });
            let verdict = format!("{:?}", table.verdict(address(1)));
            assert!(
                verdict.starts_with(expected),
                "{health:?}, reachable: {is_reachable}, other: {other:?}: {verdict}"
            );
            assert!(matches!(table.verdict(address(3)), Verdict::Lost), "it has left the cluster");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_master_that_returns_later_than_the_others_or_without_its_quorum_gets_time() {
        let [late, first] = [1, 2].map(|host| SocketAddr::from(([127, 0, 0, host], 6443)));
        let verdict = |table: &Table| format!("{:?}", table.verdict(late));
        for (outage, expected) in [(Duration::from_secs(1), "Lost"), (Duration::from_secs(8), "Slow")] {
            let mut table = Table::default();
            table.masters.insert(late, Master { health: Health::Dead, ..Master::new() });
            table.track_outage(Instant::now());
            tokio::time::advance(outage).await;
            table.masters.insert(first, Master { health: Health::Ready, ..Master::new() });
            table.track_outage(Instant::now());
            assert_eq!(verdict(&table), expected, "after an outage of {outage:?}");

            tokio::time::advance(SETTLING).await;
            assert_eq!(verdict(&table), "Lost");
            table.masters.get_mut(&late).unwrap().record(Some(Health::Leaderless), true, Instant::now());
            assert_eq!(verdict(&table), "Slow");
            tokio::time::advance(SETTLING).await;
            assert_eq!(verdict(&table), "Lost");
        }
    }
}
