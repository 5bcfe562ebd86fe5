//! One device with its peers: tests each by echoes, and tries a silent one's endpoints in turn.

use std::collections::{HashMap, HashSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use kontiki_api::node_network::PublicKey;
use node_agent_wireguard::config::{Change, Peer, PeerState, PrivateKey, Range};
use tokio::time::Instant;

use super::Options;
use super::device::Device;
use super::echo::Echo;
use super::layout::Id;
use crate::network::{NetworkError, PodNetwork};

/// After so many echoes in a row without a reply, one each tick, another path is prepared; after so many, it is taken. They are
/// counted and not timed, so that an agent that was stalled gives up no path.
const MISSES_DOUBTFUL: u32 = 3;
const MISSES_DOWN: u32 = 10;
/// An endpoint gets this long at first, and that much more with each round over all of them.
const DWELL: Duration = Duration::from_secs(1);
/// It is longer than the protocol's own retry, which a peer under load insists on.
const DWELL_MAX: Duration = Duration::from_secs(8);
/// For the endpoint that an earlier agent left.
const DWELL_ADOPTED: Duration = Duration::from_secs(3);
/// After a change of the endpoint, so many echoes are sent a tick apart.
const HURRIED: u32 = 6;

/// What a peer of a device is to be.
pub(super) struct Wanted {
    pub(super) key: PublicKey,
    /// Its address for echoes.
    pub(super) address: Ipv4Addr,
    pub(super) allowed: Vec<Range>,
    /// The best first.
    pub(super) endpoints: Vec<SocketAddr>,
    /// Whether this node looks for it. Otherwise it is only accepted.
    pub(super) is_sought: bool,
    /// One of the two waits longer, since handshakes that cross cancel each other.
    pub(super) yields: bool,
}

/// How well a peer responds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Standing {
    Down,
    Doubtful,
    Up,
}

/// What is known of the way to one peer.
struct Trial {
    address: Ipv4Addr,
    is_sought: bool,
    /// Echoes since the last reply; `None` before the first.
    misses: Option<u32>,
    hurried: u32,
    next_echo: Instant,
    /// When the next endpoint is tried.
    due: Instant,
    tries: u32,
    endpoints: Vec<SocketAddr>,
    /// The last one that had a session. It may be a port of a NAT router, which nothing else tells.
    known: Option<SocketAddr>,
    received: u64,
}

pub(super) struct Link {
    id: Id,
    /// `None` after a failure.
    device: Option<Device>,
    /// The device's index, once its link is up.
    pub(super) index: Option<u32>,
    trials: HashMap<PublicKey, Trial>,
}

impl Trial {
    fn new(address: Ipv4Addr, now: Instant) -> Self {
        let (due, endpoints) = (now + DWELL_ADOPTED, Vec::new());
        let (misses, known) = (None, None);
        Self {
            address,
            is_sought: false,
            misses,
            hurried: 0,
            next_echo: now,
            due,
            tries: 0,
            endpoints,
            known,
            received: 0,
        }
    }

    fn standing(&self) -> Standing {
        match self.misses {
            Some(..=MISSES_DOUBTFUL) => Standing::Up,
            Some(..=MISSES_DOWN) => Standing::Doubtful,
            _ => Standing::Down,
        }
    }

    /// Takes in what the peer is to be and what it is. Returns the endpoint to try now.
    fn step(
        &mut self,
        wanted: &Wanted,
        state: Option<&PeerState>,
        is_relayed: bool,
        now: Instant,
    ) -> Option<SocketAddr> {
        self.address = wanted.address;
        if std::mem::replace(&mut self.is_sought, wanted.is_sought) != wanted.is_sought {
            (self.misses, self.hurried, self.tries, self.due) = (None, HURRIED, 0, self.due.max(now + DWELL));
        }
        if self.endpoints != wanted.endpoints {
            (self.endpoints, self.tries) = (wanted.endpoints.clone(), 0);
            self.due = self.due.min(now + DWELL_ADOPTED);
        }
        if !self.is_sought {
            return None;
        }
        let Some(state) = state else {
            self.tries = 0;
            return self.next(wanted, is_relayed, now).or(self.known);
        };
        let is_left = state.endpoint.is_none_or(|endpoint| is_relayed && !self.endpoints.contains(&endpoint));
        if self.standing() > Standing::Down {
            (self.tries, self.due, self.received) = (0, now + DWELL, state.received);
            return None;
        }
        if !is_left && now < self.due {
            return None;
        }
        // A session that brings data is worth more than a try: the peer may only ignore echoes.
        if std::mem::replace(&mut self.received, state.received) < state.received && state.has_session && !is_left {
            self.due = now + DWELL_ADOPTED;
            return None;
        }
        self.next(wanted, is_relayed, now)
    }

    fn next(&mut self, wanted: &Wanted, is_relayed: bool, now: Instant) -> Option<SocketAddr> {
        let known = self.known.filter(|known| !is_relayed && !self.endpoints.contains(known));
        let all: Vec<SocketAddr> = known.into_iter().chain(self.endpoints.iter().copied()).collect();
        let count = u32::try_from(all.len()).ok().filter(|count| *count > 0)?;
        let (round, place) = (self.tries / count, self.tries % count);
        self.due =
            now + (DWELL * round.clamp(1, 1000)).min(DWELL_MAX) + if wanted.yields { DWELL } else { Duration::ZERO };
        (self.tries, self.hurried, self.received) = (self.tries.saturating_add(1), HURRIED, 0);
        all.get(usize::try_from(place).ok()?).copied()
    }
}

impl Link {
    pub(super) fn new(id: Id) -> Self {
        Self { id, device: None, index: None, trials: HashMap::new() }
    }

    pub(super) fn implementation(&self) -> Option<&'static str> {
        self.device.as_ref().map(Device::implementation)
    }

    /// `None` if the device does not have the peer.
    pub(super) fn standing(&self, key: &PublicKey) -> Option<Standing> {
        self.trials.get(key).map(Trial::standing)
    }

    /// The endpoint of the peer's last session.
    pub(super) fn endpoint(&self, key: &PublicKey) -> Option<SocketAddr> {
        self.trials.get(key)?.known
    }

    /// Whether a peer that had a session is still to reply.
    pub(super) fn awaits_replies(&self) -> bool {
        self.trials.values().any(|trial| trial.is_sought && trial.known.is_some() && trial.misses.is_none())
    }

    /// Takes in replies, and sends the echoes that are due. Returns whether a peer's standing has changed.
    pub(super) fn tick(&mut self, echo: &Echo, replies: &HashSet<Ipv4Addr>, interval: Duration, now: Instant) -> bool {
        let mut has_changed = false;
        for trial in self.trials.values_mut().filter(|trial| trial.is_sought) {
            let before = trial.standing();
            if replies.contains(&trial.address) {
                (trial.misses, trial.hurried) = (Some(0), 0);
            }
            let is_urgent = trial.hurried > 0 || trial.misses.is_some_and(|misses| (1..=MISSES_DOWN).contains(&misses));
            // Without a route over the device, an echo would take the default route.
            if (is_urgent || now >= trial.next_echo) && self.index.is_some() {
                echo.send(trial.address);
                (trial.next_echo, trial.hurried) = (now + interval, trial.hurried.saturating_sub(1));
                trial.misses = trial.misses.map(|misses| misses.saturating_add(1));
            }
            has_changed |= trial.standing() != before;
        }
        has_changed
    }

    /// Brings the device to `wanted`. It compares with the device, so it also adopts and repairs.
    pub(super) async fn sync(
        &mut self,
        network: &PodNetwork,
        options: &Options,
        private_key: &PrivateKey,
        wanted: &[Wanted],
    ) -> Result<(), NetworkError> {
        let mut device = match self.device.take() {
            Some(device) => device,
            None => Device::open(network, self.id, options).await?,
        };
        let (now, port, state) = (Instant::now(), self.id.port(options.port), device.read().await?);
        let mut present: HashMap<PublicKey, PeerState> = state.peers.into_iter().map(|peer| (peer.key, peer)).collect();
        let mut trials = std::mem::take(&mut self.trials);
        for peer in wanted {
            let mut trial = trials.remove(&peer.key).unwrap_or_else(|| Trial::new(peer.address, now));
            let state = present.get(&peer.key).filter(|state| state.has_session);
            trial.known = state.and_then(|state| state.endpoint).or(trial.known);
            self.trials.insert(peer.key, trial);
        }
        let is_other = (state.key, state.port) != (Some(private_key.public()), port);
        if device.renew(is_other && state.key.is_some()).await? {
            present.clear();
        }
        let mut change = Change { private_key: private_key.clone(), port, remove: Vec::new(), peers: Vec::new() };
        for peer in wanted {
            self.compare(peer, present.remove(&peer.key), now, &mut change);
        }
        change.remove.extend(present.into_keys());
        if is_other || !change.remove.is_empty() || !change.peers.is_empty() {
            device.apply(change).await?;
        }
        self.device = Some(device);
        Ok(())
    }

    fn compare(&mut self, wanted: &Wanted, mut state: Option<PeerState>, now: Instant, change: &mut Change) {
        let Some(trial) = self.trials.get_mut(&wanted.key) else { return };
        let endpoint = trial.step(wanted, state.as_ref(), self.id.is_relayed, now);
        // A new peer shakes hands at once. An existing one would wait for its timers, or go on with a session that the other has lost.
        let is_moved = self.id.is_relayed && trial.tries == 1 && state.as_ref().is_some_and(|state| state.has_session);
        if endpoint.is_some() && state.is_some() && !is_moved {
            change.remove.push(wanted.key);
        }
        let is_same = state.as_mut().is_some_and(|state| {
            state.allowed.sort_unstable();
            state.allowed == wanted.allowed
        });
        if endpoint.is_some() || !is_same {
            let keep_alive = !self.id.is_relayed;
            change.peers.push(Peer { key: wanted.key, endpoint, allowed: wanted.allowed.clone(), keep_alive });
        }
    }
}
