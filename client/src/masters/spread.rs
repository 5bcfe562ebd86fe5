//! Spreads the nodes evenly over the masters by rendezvous hashing: each node ranks the masters, and returns to the best that is ready.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::net::SocketAddr;
use std::time::Duration;

use super::{Health, Masters, Table};

/// A node returns to a master that has been ready for between one and two times this long, so that it does not get all at once.
const RETURN_AFTER: Duration = Duration::from_secs(60);

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(value)
}

impl Masters {
    /// From now on the name of this node decides which of the ready masters gets new requests. Open streams stay where they are.
    pub fn spread_by(&self, node: &str) {
        self.shared.table.lock().spread = Some(hash(node));
    }
}

impl Table {
    /// Puts the best of equally healthy masters first. True if that one is to replace the master in use.
    pub(super) fn rank(&self, found: &mut [SocketAddr]) -> bool {
        let Some(node) = self.spread else {
            found.rotate_left(rand::random_range(0..found.len().max(1)));
            return false;
        };
        found.sort_by_key(|address| hash((node, address)));
        let patience = RETURN_AFTER + RETURN_AFTER * u32::from(node.to_le_bytes()[0]) / 256;
        let best = found.first().and_then(|address| self.masters.get(address));
        best.is_some_and(|master| master.health == Health::Ready && master.ready_since.elapsed() >= patience)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::masters::Master;

    #[tokio::test(start_paused = true)]
    async fn nodes_return_gradually_to_a_master_that_was_restarted() {
        let addresses = [1, 2, 3].map(|host: u8| SocketAddr::from(([10, 0, 0, host], 6443)));
        let ready = |address| (address, Master { health: Health::Ready, ..Master::new() });
        let table = |n| Table { spread: Some(hash(n)), masters: addresses.map(ready).into(), ..Table::default() };
        let mut nodes: Vec<Table> = (0..900).map(|number| table(format!("w{number}"))).collect();
        let mut counts = |first_master: Option<Health>| {
            let choose = |node: &mut Table| {
                node.masters.get_mut(&addresses[0]).unwrap().record(first_master, true, Instant::now());
                node.choose().unwrap().address
            };
            let chosen: Vec<SocketAddr> = nodes.iter_mut().map(choose).collect();
            addresses.map(|address| chosen.iter().filter(|it| **it == address).count())
        };
        let even = counts(Some(Health::Ready));
        assert!(even.iter().all(|count| (240..360).contains(count)), "{even:?}");
        sleep(RETURN_AFTER * 10).await;
        let without = counts(None);
        assert!(without[0] == 0 && (390..510).contains(&without[1]), "{without:?}");
        assert_eq!(counts(Some(Health::Ready)), without);
        sleep(RETURN_AFTER * 3 / 2).await;
        assert!((100..200).contains(&counts(Some(Health::Ready))[0]));
        sleep(RETURN_AFTER / 2).await;
        assert_eq!(counts(Some(Health::Ready)), even);
    }
}
