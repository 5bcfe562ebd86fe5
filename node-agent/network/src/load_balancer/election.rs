//! Decides which node of a link holds each address. Pure: heartbeats and time go in, [`Action`]s come out.
//!
//! As in VRRP, a holder broadcasts its claims, and the others take over when these stop. A node that has missed a heartbeat is
//! asked for its own address by ARP or NDP, which its kernel answers: a busy or restarting agent is not taken for a dead machine.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use sha2::{Digest as _, Sha256};

use super::frames::{BROADCAST, Mac, Neighbour};

const HEARTBEAT: Duration = Duration::from_millis(100);
/// A peer is probed after this much silence, and again at the interval.
const PROBE_AFTER: Duration = Duration::from_millis(150);
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
/// A machine that gives no sign for this long is dead.
const SILENCE: Duration = Duration::from_millis(350);
const DEAD_PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// By then the API says what has become of a dead machine.
const DEAD_REMEMBERED: Duration = Duration::from_secs(600);
/// How long a live machine keeps its addresses without an agent. Its rules forward meanwhile, and the others answer ARP for it.
const AGENT_GRACE: Duration = Duration::from_secs(5);
/// Candidates wait a part of this, by rank, so that one is first.
const STAGGER_MILLISECONDS: u64 = 150;
/// A better candidate leaves the service proxy this much time to program its new endpoint.
const CHALLENGE_DELAY: Duration = Duration::from_millis(100);
/// How long a node that must not hold an address waits for a successor.
const HANDOVER: Duration = Duration::from_secs(1);
/// After a change an address is announced often for a while, and rarely afterwards.
const BURST: Duration = Duration::from_secs(5);
const BURST_INTERVAL: Duration = Duration::from_millis(250);
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(30);
/// Kubernetes' limit of nodes.
const PEERS_MAX: usize = 5000;

/// How well a node can serve an address. A better node takes it from a worse one; an equal one does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Preference {
    /// It is excluded or shutting down, or reaches no endpoint while there are some.
    Never,
    /// The traffic policy is Local and no node has an endpoint: it can only refuse connections.
    NoEndpoint,
    /// It has lost the masters or its pod network, or its link loses packets.
    Degraded,
    Full,
}

impl Preference {
    /// By their numbers in a heartbeat.
    pub(super) const ALL: [Self; 4] = [Self::Never, Self::NoEndpoint, Self::Degraded, Self::Full];
}

/// This node as a candidate for one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Standing {
    pub(super) preference: Preference,
    /// It takes the address from a live holder whose preference is below this. Never above `preference`.
    pub(super) challenge: Preference,
    /// The holder has to know whether this node is alive.
    pub(super) has_endpoint: bool,
}

/// "I hold this address."
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) address: IpAddr,
    pub(super) preference: Preference,
    /// Grows with each takeover, so that a holder that was away yields to its successor.
    pub(super) epoch: u32,
}

/// What a node sends every [`HEARTBEAT`]: to all if it has claims, otherwise to the holders that use its endpoints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Heartbeat {
    pub(super) node: String,
    pub(super) mac: Mac,
    /// The node's own address on the link.
    pub(super) address: IpAddr,
    pub(super) claims: Vec<Claim>,
}

/// What to send or report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    Heartbeat(Mac, Vec<Claim>),
    /// Ask who has this address.
    Probe(Mac, IpAddr),
    Announce(IpAddr),
    /// This node has become the holder.
    Took(IpAddr),
    /// A machine that is no node uses an address that this node holds.
    Conflict(IpAddr, Mac),
}

struct Peer {
    mac: Mac,
    address: IpAddr,
    last_heartbeat: Duration,
    /// The last heartbeat or response to a probe.
    last_sign: Duration,
    last_probe: Duration,
    /// It has been dead since its last heartbeat, so it may be booting and have no rules yet.
    has_died: bool,
}

impl Peer {
    fn new(mac: Mac, address: IpAddr, now: Duration) -> Self {
        Self { mac, address, last_heartbeat: now, last_sign: now, last_probe: now, has_died: false }
    }

    fn is_dead(&self, now: Duration) -> bool {
        now.saturating_sub(self.last_sign) >= SILENCE
    }
}

/// Another node's last claim.
struct Holder {
    node: String,
    preference: Preference,
    at: Duration,
}

/// This node's tenure.
struct Held {
    burst_until: Duration,
    next_announcement: Duration,
    leaving_since: Option<Duration>,
    /// Who else has said that it has the address, and when.
    rival: Option<(Mac, Duration)>,
    has_reported_rival: bool,
}

impl Held {
    fn announce_again(&mut self, now: Duration) {
        (self.burst_until, self.next_announcement) = (now + BURST, now);
    }
}

struct Address {
    standing: Standing,
    /// This node's place among the candidates: the lowest is first.
    rank: u64,
    epoch: u32,
    held: Option<Held>,
    holder: Option<Holder>,
    /// Since when this node has had a reason to take it.
    contested_since: Option<Duration>,
}

/// One node's view of one link. Times are waking time: the caller leaves out stalls of its own.
#[derive(Default)]
pub(super) struct Election {
    node: String,
    addresses: BTreeMap<IpAddr, Address>,
    peers: BTreeMap<String, Peer>,
    next_heartbeat: Duration,
}

fn rank(address: IpAddr, node: &str) -> u64 {
    let digest = Sha256::digest(format!("{address} {node}"));
    digest.iter().take(8).fold(0, |rank, byte| (rank << 8) | u64::from(*byte))
}

impl Election {
    pub(super) fn new(node: &str) -> Self {
        Self { node: node.to_owned(), ..Self::default() }
    }

    /// Sets the addresses of this link.
    pub(super) fn set(&mut self, wanted: &BTreeMap<IpAddr, Standing>) {
        self.addresses.retain(|address, _| wanted.contains_key(address));
        for (&address, &standing) in wanted {
            let new = || {
                let rank = rank(address, &self.node);
                Address { standing, rank, epoch: 0, held: None, holder: None, contested_since: None }
            };
            self.addresses.entry(address).or_insert_with(new).standing = standing;
        }
    }

    pub(super) fn holds(&self, address: IpAddr) -> bool {
        self.addresses.get(&address).is_some_and(|state| state.held.is_some())
    }

    /// The machine that holds `address` without an agent to answer ARP for it.
    pub(super) fn unattended_holder(&self, now: Duration, address: IpAddr) -> Option<Mac> {
        let holder = self.addresses.get(&address)?.holder.as_ref()?;
        let peer = self.peers.get(&holder.node).filter(|peer| !peer.is_dead(now) && !peer.has_died)?;
        (now.saturating_sub(holder.at) >= PROBE_AFTER).then_some(peer.mac)
    }

    /// Takes in another node's heartbeat.
    pub(super) fn hear(&mut self, now: Duration, heartbeat: Heartbeat) {
        let Heartbeat { node, mac, address, claims } = heartbeat;
        // Another cluster on this link has other addresses, and may have the same node names.
        let is_ours = claims.is_empty() || claims.iter().any(|claim| self.addresses.contains_key(&claim.address));
        if !is_ours || node == self.node || (self.peers.len() >= PEERS_MAX && !self.peers.contains_key(&node)) {
            return;
        }
        if self.peers.insert(node.clone(), Peer::new(mac, address, now)).is_some_and(|former| former.is_dead(now)) {
            self.announce_all(now);
        }
        for claim in claims {
            let Some(state) = self.addresses.get_mut(&claim.address) else { continue };
            if let Some(held) = &mut state.held {
                // The last places are exchanged, since the lower rank wins.
                let own = (state.standing.preference, state.epoch, rank(claim.address, &node));
                if own > (claim.preference, claim.epoch, state.rank) {
                    held.announce_again(now);
                    continue;
                }
            }
            (state.held, state.epoch) = (None, claim.epoch);
            state.holder = Some(Holder { node: node.clone(), preference: claim.preference, at: now });
        }
    }

    /// Takes in an ARP packet or a neighbour discovery message.
    pub(super) fn overhear(&mut self, now: Duration, neighbour: &Neighbour) {
        let mut has_returned = false;
        for peer in self.peers.values_mut().filter(|peer| peer.address == neighbour.address) {
            has_returned |= peer.is_dead(now);
            peer.last_sign = now;
        }
        if has_returned {
            self.announce_all(now);
        }
        if let Some(held) = self.addresses.get_mut(&neighbour.address).and_then(|state| state.held.as_mut()) {
            held.rival.get_or_insert((neighbour.mac, now));
        }
    }

    /// When a partition begins or ends, clients may have learned another holder.
    pub(super) fn announce_all(&mut self, now: Duration) {
        self.addresses.values_mut().filter_map(|state| state.held.as_mut()).for_each(|held| held.announce_again(now));
    }

    /// What is due. Call it every few tens of milliseconds.
    pub(super) fn tick(&mut self, now: Duration) -> Vec<Action> {
        let mut actions = Vec::new();
        self.probe(now, &mut actions);
        for (&address, state) in &mut self.addresses {
            if state.held.is_none() && state.take_if_due(now, &self.peers) {
                self.next_heartbeat = now;
                // A machine that has the address by mistake answers.
                actions.extend([Action::Took(address), Action::Probe(BROADCAST, address)]);
            }
        }
        if now >= self.next_heartbeat {
            self.next_heartbeat = now + HEARTBEAT;
            actions.extend(self.heartbeats(now));
        }
        for (&address, state) in &mut self.addresses {
            state.keep(address, now, &self.peers, &mut actions);
        }
        actions
    }

    fn probe(&mut self, now: Duration, actions: &mut Vec<Action>) {
        self.peers.retain(|_, peer| {
            peer.has_died |= peer.is_dead(now);
            let quiet = now.saturating_sub(peer.last_sign);
            let has_left = peer.last_sign.saturating_sub(peer.last_heartbeat) > AGENT_GRACE;
            // A machine that returns may have another Ethernet address.
            let (to, interval) =
                if peer.is_dead(now) { (BROADCAST, DEAD_PROBE_INTERVAL) } else { (peer.mac, PROBE_INTERVAL) };
            if quiet >= PROBE_AFTER && now.saturating_sub(peer.last_probe) >= interval {
                peer.last_probe = now;
                actions.push(Action::Probe(to, peer.address));
            }
            !has_left && quiet < DEAD_REMEMBERED
        });
    }

    fn heartbeats(&self, now: Duration) -> Vec<Action> {
        let held = self.addresses.iter().filter(|(_, state)| state.held.is_some());
        let claims: Vec<Claim> = held
            .map(|(&address, state)| Claim { address, preference: state.standing.preference, epoch: state.epoch })
            .collect();
        if !claims.is_empty() {
            return vec![Action::Heartbeat(BROADCAST, claims)];
        }
        let served = self.addresses.values().filter(|state| state.standing.has_endpoint);
        let holders = served.filter_map(|state| self.peers.get(&state.holder.as_ref()?.node));
        let holders: BTreeSet<Mac> = holders.filter(|peer| !peer.is_dead(now)).map(|peer| peer.mac).collect();
        holders.into_iter().map(|mac| Action::Heartbeat(mac, Vec::new())).collect()
    }
}

impl Address {
    /// How long this node has to wait before it takes the address; `None` if it has no reason to.
    fn delay(&self, now: Duration, peers: &BTreeMap<String, Peer>) -> Option<Duration> {
        let handicap = match self.standing.preference {
            Preference::Never => return None,
            Preference::NoEndpoint => 2,
            Preference::Degraded => 1,
            Preference::Full => 0,
        };
        let is_gone = |holder: &Holder| {
            peers.get(&holder.node).is_none_or(|peer| peer.is_dead(now)) || now.saturating_sub(holder.at) >= AGENT_GRACE
        };
        let base = match &self.holder {
            // Listen first: it may have a holder.
            None => SILENCE,
            Some(holder) if is_gone(holder) => Duration::ZERO,
            Some(holder) if holder.preference < self.standing.challenge => CHALLENGE_DELAY,
            Some(_) => return None,
        };
        // The rank's upper byte, scaled.
        let stagger = (self.rank >> 56) * STAGGER_MILLISECONDS / 256;
        Some(base + Duration::from_millis(handicap * STAGGER_MILLISECONDS + stagger))
    }

    fn take_if_due(&mut self, now: Duration, peers: &BTreeMap<String, Peer>) -> bool {
        let Some(delay) = self.delay(now, peers) else {
            self.contested_since = None;
            return false;
        };
        if now.saturating_sub(*self.contested_since.get_or_insert(now)) < delay {
            return false;
        }
        (self.holder, self.contested_since, self.epoch) = (None, None, self.epoch.saturating_add(1));
        self.held = Some(Held {
            burst_until: now + BURST,
            next_announcement: now,
            leaving_since: None,
            rival: None,
            has_reported_rival: false,
        });
        true
    }

    /// A holder's duties.
    fn keep(&mut self, address: IpAddr, now: Duration, peers: &BTreeMap<String, Peer>, actions: &mut Vec<Action>) {
        let Some(held) = &mut self.held else { return };
        let must_leave = self.standing.preference == Preference::Never;
        held.leaving_since = must_leave.then(|| held.leaving_since.unwrap_or(now));
        if held.leaving_since.is_some_and(|since| now.saturating_sub(since) >= HANDOVER) {
            self.held = None;
            return;
        }
        if now >= held.next_announcement && !must_leave {
            held.next_announcement = now + if now < held.burst_until { BURST_INTERVAL } else { ANNOUNCE_INTERVAL };
            actions.push(Action::Announce(address));
        }
        // A node's heartbeat may be read after its announcement, so the verdict waits.
        if let Some((mac, _)) = held.rival.take_if(|(_, at)| now.saturating_sub(*at) >= SILENCE)
            && peers.values().all(|peer| peer.mac != mac)
            && !std::mem::replace(&mut held.has_reported_rival, true)
        {
            actions.push(Action::Conflict(address, mac));
        }
    }
}

#[cfg(test)]
mod tests;
