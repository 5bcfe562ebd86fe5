//! Links that work in part, and what TCP makes of them.
//!
//! A dropped packet holds up every stream of its connection until a retransmission arrives. There is no fast retransmit, so light
//! loss costs more here than on Linux. There is no send buffer either, so the streams on a narrow link take turns frame by frame.

use std::{sync::Arc, time::Duration};

use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::{Instant, sleep, sleep_until, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{ConnectionId, Net, Place, RETRANSMIT_FIRST, SILENCE_MAX};

/// The largest packet that passes a black hole.
const PACKET_BYTES: usize = 1400;
/// The largest frame of HTTP/2.
pub(super) const FRAME_BYTES: usize = 16 << 10;
/// What follows a retransmission this closely has queued behind it, and is not lost by chance again.
const BACKLOG: Duration = Duration::from_millis(3);

/// What is wrong with a link, in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    /// It drops large packets, as with a wrong MTU.
    BlackHole,
    Lossy {
        percent: usize,
    },
    /// The narrow links of a machine share this rate, as they share its network interface.
    Narrow {
        kbit_per_second: u32,
    },
    Flapping {
        down: Duration,
        up: Duration,
    },
    /// It adds a constant time to each round trip.
    Distant {
        round_trip: Duration,
    },
}

/// One direction of a link with a flaw.
pub(super) struct Flawed {
    flaw: Flaw,
    since: Instant,
    /// When a narrow link will have sent what it has taken.
    busy_until: Instant,
    carried_bytes: usize,
}

/// A connection. Clones are the same one.
#[derive(Clone)]
pub(super) struct Connection {
    id: ConnectionId,
    pub(super) broken: CancellationToken,
    /// For each direction, when its last retransmission arrived. It is locked while a packet is missing.
    resumed: [Arc<Mutex<Option<Instant>>>; 2],
}

impl Connection {
    pub(super) fn new(id: ConnectionId) -> Self {
        Self { id, broken: CancellationToken::new(), resumed: Default::default() }
    }
}

impl Net {
    /// Gives the link between two places a flaw, which [`Self::heal`] does not end.
    pub(crate) fn impair(&self, a: Place, b: Place, flaw: Flaw) {
        let now = Instant::now();
        for link in [(a, b), (b, a)] {
            self.state.lock().flawed.insert(link, Flawed { flaw, since: now, busy_until: now, carried_bytes: 0 });
        }
    }

    /// Ends the flaws of all links of a place.
    pub(crate) fn repair(&self, place: Place) {
        self.state.lock().flawed.retain(|(from, to), _| *from != place && *to != place);
    }

    /// What a link has carried since it got its flaw.
    pub(crate) fn carried_bytes(&self, from: Place, to: Place) -> usize {
        self.state.lock().flawed.get(&(from, to)).map_or(0, |link| link.carried_bytes)
    }

    pub(super) fn flaw(&self, link: (Place, Place)) -> Option<Flaw> {
        self.state.lock().flawed.get(&link).map(|link| link.flaw)
    }

    /// Waits until a handshake gets through. Members dial again at a constant pace.
    pub(super) async fn dial(&self, from: Place, to: Place) {
        while self.drops((from, to), 1) || self.drops((to, from), 1) {
            sleep(RETRANSMIT_FIRST).await;
        }
    }

    /// Waits until a frame has passed the link's flaw, or its connection has broken. Headers and trailers count as no bytes.
    pub(super) async fn pass_flaw(&self, connection: &Connection, link: (Place, Place), bytes: usize) {
        let direction = &connection.resumed[usize::from(link.0 < link.1)];
        if self.flaw(link).is_none() && direction.try_lock().is_ok() {
            return;
        }
        let resumed = direction.clone().lock_owned().await;
        let is_spared =
            matches!(self.flaw(link), Some(Flaw::Lossy { .. })) && resumed.is_some_and(|at| at.elapsed() <= BACKLOG);
        if !is_spared && self.drops(link, bytes) {
            // In a task, because TCP goes on when the call is given up.
            drop(tokio::spawn(self.clone().retransmit(connection.clone(), link, bytes, resumed)).await);
        } else {
            drop(resumed);
        }
        if let Some(sent) = self.enqueue(link, bytes) {
            sleep_until(sent).await;
        }
    }

    async fn retransmit(
        self,
        connection: Connection,
        link: (Place, Place),
        bytes: usize,
        mut resumed: OwnedMutexGuard<Option<Instant>>,
    ) {
        self.state.lock().traversed.retransmitted += 1;
        // Only the missing packet is sent again.
        let bytes = if self.flaw(link) == Some(Flaw::BlackHole) { bytes } else { 1 };
        let arrives = async {
            let mut pause = RETRANSMIT_FIRST;
            sleep(pause).await;
            while self.drops(link, bytes) {
                pause *= 2;
                sleep(pause).await;
            }
        };
        if timeout(SILENCE_MAX, arrives).await.is_err() && !connection.broken.is_cancelled() {
            self.break_connections(|id| id == connection.id);
        }
        *resumed = Some(Instant::now());
    }

    /// Whether the link drops a packet of a frame that is sent now.
    fn drops(&self, link: (Place, Place), bytes: usize) -> bool {
        self.state.lock().flawed.get(&link).is_some_and(|link| match link.flaw {
            Flaw::BlackHole => bytes > PACKET_BYTES,
            Flaw::Lossy { percent } => (0..bytes.div_ceil(PACKET_BYTES)).any(|_| self.rng.below(100) < percent),
            Flaw::Flapping { down, up } => {
                link.since.elapsed().as_millis() % (down + up).as_millis() < down.as_millis()
            }
            Flaw::Narrow { .. } | Flaw::Distant { .. } => false,
        })
    }

    /// Counts a frame, and returns when a narrow link will have sent it.
    fn enqueue(&self, link: (Place, Place), bytes: usize) -> Option<Instant> {
        let mut state = self.state.lock();
        let sharing = state.flawed.iter().filter(|((from, to), _)| *from == link.0 || *to == link.1);
        let free = sharing.map(|(_, other)| other.busy_until).fold(Instant::now(), Instant::max);
        let link = state.flawed.get_mut(&link).filter(|_| bytes > 0)?;
        link.carried_bytes += bytes;
        let Flaw::Narrow { kbit_per_second } = link.flaw else { return None };
        link.busy_until = free + Duration::from_millis(8 * bytes as u64) / kbit_per_second;
        Some(link.busy_until)
    }
}

#[cfg(test)]
mod tests {
    use store::env::Traffic;

    use super::*;
    use crate::rng::Rng;

    /// A link from 1 to 2, with its bulk and its control connection.
    fn link_with(flaw: Flaw) -> (Net, [Connection; 2]) {
        let net = Net::new(Rng::new(1));
        net.impair(1, 2, flaw);
        let connections = [Traffic::Bulk, Traffic::Control].map(|traffic| Connection::new((1, 2, traffic)));
        net.state.lock().connections.extend(connections.clone().map(|connection| (connection.id, connection)));
        (net, connections)
    }

    async fn millis_for(net: &Net, connection: &Connection, bytes: usize) -> u128 {
        let sent = Instant::now();
        net.pass_flaw(connection, (1, 2), bytes).await;
        sent.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn a_large_message_blocks_its_connection_at_a_black_hole_even_if_it_is_given_up() {
        let (net, [bulk, control]) = link_with(Flaw::BlackHole);
        assert_eq!(millis_for(&net, &bulk, 1400).await, 0);
        assert!(timeout(Duration::from_secs(1), millis_for(&net, &bulk, 1401)).await.is_err());
        assert_eq!(millis_for(&net, &control, 10).await, 0);
        assert_eq!(millis_for(&net, &bulk, 10).await, 2000);
        assert!(bulk.broken.is_cancelled() && !control.broken.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn the_retransmission_timeout_doubles() {
        let (net, [bulk, _]) = link_with(Flaw::Flapping { down: Duration::from_secs(1), up: Duration::from_secs(1) });
        assert_eq!(millis_for(&net, &bulk, 10).await, 200 + 400 + 800);
        assert!(!bulk.broken.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn connections_share_a_narrow_link_and_do_not_break() {
        let (net, [bulk, control]) = link_with(Flaw::Narrow { kbit_per_second: 8 });
        assert_eq!(tokio::join!(millis_for(&net, &bulk, 4000), millis_for(&net, &control, 100)), (4000, 4100));
        assert_eq!((net.carried_bytes(1, 2), bulk.broken.is_cancelled()), (4100, false));
    }
}
