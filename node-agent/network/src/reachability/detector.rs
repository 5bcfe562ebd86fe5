//! Decides who is unreachable or lossy. Pure: replies and ticks go in, [`Action`]s come out.
//!
//! Each node watches a few others closely, and the rest in turns (`schedule.rs`). When a closely watched one fails or returns, all
//! others get a hint and probe it too, so no node takes another's word about a third. All that is found here is a suspicion.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use kontiki_api::node_loss::{MISSED_AFTER, OBSERVED_MAX};

use super::loss::{Losses, Size};
use super::message::{Message, Token, Tokens};
use super::schedule::Schedule;
use crate::network::impairment::ImpairedPeer;
use crate::network::observations::Observations;
use crate::network::peer_health::Reach;
use crate::network::targets::Target;
use crate::pod_health::ReadinessOverrides;

/// The unit of all times here.
pub(super) const TICK: Duration = Duration::from_millis(50);
/// A node is unreachable after so many probes without a reply, and those of two round trips.
const MISSES: u64 = 5;
const ROUND_TRIP_MAX: u64 = 10;
/// A later reply does not count.
const TOKEN_VALID: u64 = 60;
/// A node is back when it has replied for this long. By then it has said which of its pods do not run yet.
const RETURN: u64 = 20;
/// How often losses are compared, and reports of failed pods are refreshed.
const REVIEW_INTERVAL: u64 = 10;
/// How often a report is requested from a node that returns or has failed pods, and from any node while there is no master.
const REPORT_INTERVAL: u64 = 4;
const UNWATCHED_REPORT_INTERVAL: u64 = 40;
/// While there are masters, a report expires after this time.
const REPORT_VALID: u64 = 30;
/// With more nodes than this, a failed pod is left to the masters while there are any.
pub(super) const REPORTED_TO_MAX: usize = 100;
/// Hints are sent to so many nodes at a time, and so many subjects wait for that.
const HINTS_MAX: usize = 256;
const SUBJECTS_MAX: usize = 16;
/// The tunnel replaces a direct route after it has worked in both directions for so many probes that the route has lost.
const TUNNEL_TESTS: u32 = 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    /// An echo request of at least this size.
    Echo(IpAddr, Token, u32),
    Send(IpAddr, Message),
    SendThroughTunnel(Target, Message),
    Reach(String, Reach),
    /// The node has sent its first report. Any [`Action::Pods`] for it comes first.
    Heard(String),
    /// What is believed of a node's pods.
    Pods(String, ReadinessOverrides),
    /// The node has left the cluster.
    Forget(String),
    /// A node is alive and unreachable, so another program may have removed a route.
    CheckRoutes,
    /// The node's pods can be reached through VXLAN, and not otherwise.
    Tunnel(Target),
    /// The latest findings for the leader and the monitor.
    Observed(Observations),
}

/// The packets that a probe can consist of.
#[derive(Clone, Copy)]
enum Packet {
    /// An echo request to the node's probe namespace, which ends with its agent.
    Echo,
    /// One to an address that the node has without an agent too.
    KernelEcho,
    /// A request for a report. It also passes a firewall that drops echo requests.
    Request,
    TunnelTest,
}

/// What is known of another node.
#[derive(Default)]
struct State {
    reach: Reach,
    /// The probes since the last reply, and when that came.
    misses: u64,
    last_reply: u64,
    /// The longest of the recent ones, and when that was measured. `None` until the node has replied.
    round_trip: Option<(u64, u64)>,
    /// When the last probes that its namespace and its kernel have replied to were sent.
    replied: [u64; 2],
    pods: ReadinessOverrides,
    /// When a report was last requested, and when the one that it has given was.
    requested: u64,
    reported: u64,
    /// A request is due with the next probe.
    has_news: bool,
    /// When its last tunnel test came, and how many of them have confirmed this node's.
    tunnel_test: Option<u64>,
    confirmations: u32,
}

impl State {
    fn has_missed_too_many(&self) -> bool {
        self.misses >= MISSES + 2 * self.round_trip.map_or(2, |(longest, _)| longest)
    }

    /// Whether a healthy node on a short path owes only the reply to the probe that was just sent.
    fn is_routine(&self) -> bool {
        let is_near = self.round_trip.is_some_and(|(longest, _)| longest == 1);
        self.reach == Reach::Reachable && self.misses == 1 && is_near && !self.has_news && self.pods.is_empty()
    }

    fn is_testing_the_tunnel(&self, now: u64) -> bool {
        self.tunnel_test.is_some_and(|at| now - at <= TOKEN_VALID)
    }

    /// A probe has two packets at most. A silent node gets one, of each kind in turn.
    fn next_probe(&self, now: u64, is_unwatched: bool) -> (Packet, Option<Packet>) {
        if self.has_missed_too_many() {
            return match self.misses % 4 {
                _ if self.is_testing_the_tunnel(now) => (Packet::Echo, Some(Packet::TunnelTest)),
                0 => (Packet::Echo, None),
                1 => (Packet::KernelEcho, None),
                2 => (Packet::Request, None),
                _ => (Packet::TunnelTest, None),
            };
        }

        let report_interval = match self.reach {
            _ if self.has_news || self.misses > 0 => 0,
            Reach::Returning(_) => REPORT_INTERVAL,
            _ if is_unwatched => UNWATCHED_REPORT_INTERVAL,
            _ if !self.pods.is_empty() => REPORT_INTERVAL,
            _ => u64::MAX,
        };
        let second = if self.misses.is_multiple_of(2) && now - self.requested >= report_interval {
            Some(Packet::Request)
        } else {
            let [namespace, kernel] = self.replied;
            (self.misses > 0 || kernel > namespace).then_some(Packet::KernelEcho)
        };
        (Packet::Echo, second)
    }
}

/// One node's view of the others, which it knows by their probe addresses.
pub(super) struct Detector {
    own: IpAddr,
    tokens: Tokens,
    now: u64,
    is_unwatched: bool,
    own_pods: ReadinessOverrides,
    peers: BTreeMap<IpAddr, (Target, State)>,
    by_kernel: BTreeMap<IpAddr, IpAddr>,
    schedule: Schedule,
    /// The subjects of hints, and the last node that has got each.
    hints: VecDeque<(IpAddr, Option<IpAddr>)>,
    losses: Losses,
    actions: Vec<Action>,
}

impl Detector {
    pub(super) fn new(own: IpAddr, secret: &[u8; 32]) -> Self {
        Self {
            own,
            tokens: Tokens::new(secret),
            now: 1,
            is_unwatched: false,
            own_pods: ReadinessOverrides::new(),
            peers: BTreeMap::new(),
            by_kernel: BTreeMap::new(),
            schedule: Schedule::new(own),
            hints: VecDeque::new(),
            losses: Losses::default(),
            actions: Vec::new(),
        }
    }

    pub(super) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    pub(super) fn impaired_peers(&self) -> Vec<ImpairedPeer> {
        let peers = self.losses.suspicions.iter().filter_map(|(address, suspicion)| {
            let (target, _) = self.peers.get(address).filter(|(_, state)| state.reach == Reach::Reachable)?;
            let node = target.node.clone();
            Some(ImpairedPeer { node, symptom: suspicion.symptom, loss_percent: suspicion.percent })
        });
        peers.collect()
    }

    pub(super) fn is_own_link_impaired(&self) -> bool {
        self.losses.is_own_link_impaired()
    }

    /// A new node counts as reachable, and is probed soon.
    pub(super) fn set_peers(&mut self, targets: &[Target]) {
        let names: BTreeMap<_, _> = targets.iter().map(|target| (target.address, &target.node)).collect();
        self.peers.retain(|address, (target, _)| {
            let stays = names.get(address) == Some(&&target.node);
            if !stays {
                self.actions.push(Action::Forget(target.node.clone()));
                self.losses.forget(*address);
            }
            stays
        });

        for target in targets {
            let (known, _) = self.peers.entry(target.address).or_insert_with(|| {
                self.schedule.doubted.members.insert(target.address);
                (target.clone(), State { last_reply: self.now, ..State::default() })
            });
            if known != target {
                *known = target.clone();
            }
        }
        self.by_kernel = targets.iter().map(|target| (target.kernel, target.address)).collect();
        self.schedule.set_peers(self.peers.keys().copied().collect());
    }

    /// Has every node asked for its report with its next probe.
    pub(super) fn ask_all(&mut self) {
        self.peers.values_mut().for_each(|(_, state)| state.has_news = true);
    }

    /// Sets what to report of this node's pods.
    pub(super) fn set_pods(&mut self, pods: ReadinessOverrides) {
        let has_changed = std::mem::replace(&mut self.own_pods, pods) != self.own_pods;
        if has_changed && (self.is_unwatched || self.peers.len() < REPORTED_TO_MAX) {
            self.hint(self.own);
            self.send_hints();
        }
    }

    /// When the request with this token was sent to `from`, if it was a moment ago.
    fn sent(&self, from: IpAddr, token: &Token) -> Option<u64> {
        self.tokens.check(from, token).filter(|sent| self.now - sent <= TOKEN_VALID)
    }

    /// Takes in an echo reply, which is read just before the next tick.
    pub(super) fn hear_echo(&mut self, from: IpAddr, token: &Token) {
        if let Some(sent) = self.sent(from, token) {
            self.losses.hear(from, sent, self.now);
            self.hear_reply(from, sent);
        }
    }

    /// Takes in the sign of life that an echo request or the request for a report has brought.
    fn hear_reply(&mut self, from: IpAddr, sent: u64) {
        let is_kernel = !self.peers.contains_key(&from);
        let address = self.by_kernel.get(&from).copied().filter(|_| is_kernel).unwrap_or(from);
        let Some((target, state)) = self.peers.get_mut(&address) else { return };
        let kind = usize::from(is_kernel);
        if sent <= state.replied[kind] {
            return;
        }

        // Its hints from before this agent's start went unheard.
        state.has_news |= !is_kernel && state.replied[0] == 0;
        state.replied[kind] = sent;
        state.last_reply = self.now;
        state.misses = 0;
        state.tunnel_test = None;
        state.confirmations = 0;

        match state.reach {
            Reach::Reachable => {
                let round_trip = (self.now + 1 - sent).min(ROUND_TRIP_MAX);
                if state.round_trip.is_none_or(|(longest, at)| round_trip >= longest || self.now - at > TOKEN_VALID) {
                    state.round_trip = Some((round_trip, self.now));
                }
                self.schedule.doubted.members.remove(&address);
            }
            // The machine may have booted. Without its agent and without a master, nobody would know that its pods are gone.
            _ if is_kernel && self.is_unwatched => {
                state.reach = Reach::Silent;
                self.actions.push(Action::Reach(target.node.clone(), state.reach));
                self.schedule.doubted.members.remove(&address);
            }
            Reach::Silent => {
                state.reach = Reach::Returning(self.now);
                self.actions.push(Action::Reach(target.node.clone(), state.reach));
                self.schedule.doubted.members.insert(address);
                self.hint_if_close(address);
            }
            Reach::Returning(since) => {
                let has_joined = state.round_trip.is_none() && !self.is_unwatched;
                if has_joined || self.now - since >= RETURN {
                    state.reach = Reach::Reachable;
                    self.actions.push(Action::Reach(target.node.clone(), state.reach));
                    if state.round_trip.is_some() {
                        self.losses.returned(address, self.now);
                    }
                }
            }
        }
    }

    /// Takes in a datagram. Nodes drop what their pods send from a probe address.
    pub(super) fn hear(&mut self, from: IpAddr, message: Message) {
        let sent = if let Message::Report(token, _) = &message { self.sent(from, token) } else { None };
        let Some((target, state)) = self.peers.get_mut(&from) else { return };
        match message {
            Message::Hint(subject) if subject == from => {
                // Only a second hint within the same tick has to wait.
                state.has_news = true;
                if state.requested < self.now {
                    self.send(from, Packet::Request);
                }
                self.schedule.doubted.members.insert(from);
            }
            Message::Hint(subject) => {
                if let Some((_, state)) = self.peers.get_mut(&subject) {
                    // A silent node gets a few more probes.
                    state.misses = if state.reach == Reach::Silent { state.misses.min(MISSES) } else { state.misses };
                    self.schedule.doubted.members.insert(subject);
                    self.losses.sample(subject);
                }
            }
            Message::Request(token) => {
                self.actions.push(Action::Send(from, Message::Report(token, self.own_pods.clone())));
            }
            Message::Report(_, pods) => {
                if let Some(sent) = sent.filter(|sent| *sent > state.reported) {
                    let heard = (state.reported == 0).then(|| Action::Heard(target.node.clone()));
                    state.reported = sent;
                    self.believe(from, pods);
                    self.actions.extend(heard);
                    self.hear_reply(from, sent);
                }
            }
            Message::TunnelTest(is_mutual) => self.hear_tunnel_test(from, is_mutual),
        }
    }

    fn hear_tunnel_test(&mut self, from: IpAddr, is_mutual: bool) {
        self.schedule.doubted.members.insert(from);
        let Some((target, state)) = self.peers.get_mut(&from).filter(|(_, state)| state.misses > MISSES) else {
            return;
        };
        match state.tunnel_test.replace(self.now) {
            None => self.actions.push(Action::CheckRoutes),
            Some(last) if is_mutual && last < self.now => state.confirmations = state.confirmations.saturating_add(1),
            Some(_) => {}
        }
        if state.confirmations >= TUNNEL_TESTS && target.is_direct {
            self.actions.push(Action::Tunnel(target.clone()));
        }
    }

    /// With a master, its word that a pod is not ready stands.
    fn believe(&mut self, address: IpAddr, mut pods: ReadinessOverrides) {
        let Some((target, state)) = self.peers.get_mut(&address) else { return };
        pods.retain(|_, is_ready| !*is_ready || self.is_unwatched);
        if std::mem::replace(&mut state.pods, pods) != state.pods {
            self.actions.push(Action::Pods(target.node.clone(), state.pods.clone()));
        }
    }

    /// Does what is due. `is_unwatched`: no master keeps the endpoints up to date.
    pub(super) fn tick(&mut self, is_unwatched: bool) {
        self.now += 1;
        self.is_unwatched = is_unwatched;
        self.losses.tick(self.now);

        for address in self.schedule.due(self.now) {
            self.judge(address);
            self.probe(address);
        }
        if self.now.is_multiple_of(REVIEW_INTERVAL) {
            self.review();
        }
        self.send_hints();
    }

    /// Whether the next tick would do nothing, unless a routine probe is lost. Any other call that changes the detector ends this.
    pub(super) fn can_skip_tick(&self) -> bool {
        let is_routine = |address: &IpAddr| {
            self.peers.get(address).is_some_and(|(_, state)| state.is_routine()) && !self.losses.is_sampled(*address)
        };
        self.schedule.has_only_doubted(self.now + 1)
            && self.hints.is_empty()
            && self.schedule.doubted.members.iter().all(is_routine)
    }

    /// Stands for a tick that was slept through. A node that has not replied misses that tick's probe too, although none is sent,
    /// so it is found unreachable at the same tick as otherwise.
    pub(super) fn skip_tick(&mut self) {
        self.now += 1;
        self.losses.tick(self.now);

        for address in self.schedule.due(self.now) {
            if let Some((_, state)) = self.peers.get_mut(&address) {
                state.misses += 1;
            }
        }
    }

    fn review(&mut self) {
        for address in self.losses.compare(self.now, &self.schedule.close) {
            self.hint_if_close(address);
        }
        let is_heard = |address: &IpAddr| self.peers.get(address).is_some_and(|(_, it)| it.reach != Reach::Silent);
        self.schedule.set_sampled(self.losses.to_sample().filter(is_heard));

        let reporting = self.peers.iter().filter(|(_, (_, state))| !self.is_unwatched && !state.pods.is_empty());
        self.schedule.doubted.members.extend(reporting.map(|(address, _)| *address));

        self.actions.push(Action::Observed(self.observations()));
    }

    fn observations(&self) -> Observations {
        let mut observations = Observations::default();
        let close = self.schedule.close.iter().filter_map(|address| self.peers.get(address));
        for (target, state) in close.filter(|(target, _)| target.has_route) {
            let silence = TICK.saturating_mul((self.now - state.last_reply).try_into().unwrap_or(u32::MAX));
            let is_missed = state.reach == Reach::Silent && silence >= MISSED_AFTER;
            let names = if is_missed { &mut observations.missed } else { &mut observations.heard };
            names.insert(target.node.clone());
        }

        let narrow = self.losses.narrow().filter_map(|address| self.peers.get(&address));
        observations.narrow = narrow.map(|(target, _)| target.node.clone()).collect();
        observations
    }

    fn judge(&mut self, address: IpAddr) {
        let Some((target, state)) = self.peers.get_mut(&address) else { return };
        let is_expired = !self.is_unwatched && self.now - state.reported > REPORT_VALID;
        if state.has_missed_too_many() && state.reach != Reach::Silent {
            self.actions.push(Action::Reach(target.node.clone(), Reach::Silent));
            if std::mem::replace(&mut state.reach, Reach::Silent) == Reach::Reachable {
                self.losses.failed(address, self.now);
                self.hint_if_close(address);
            }
        }
        if is_expired {
            self.believe(address, ReadinessOverrides::new());
        }
    }

    fn probe(&mut self, address: IpAddr) {
        let Some((_, state)) = self.peers.get_mut(&address) else { return };
        let (first, second) = state.next_probe(self.now, self.is_unwatched);
        match state.has_missed_too_many() {
            true => self.schedule.doubted.members.remove(&address),
            false => self.schedule.doubted.members.insert(address),
        };
        state.misses += 1;

        for packet in std::iter::once(first).chain(second) {
            self.send(address, packet);
        }
    }

    fn send(&mut self, address: IpAddr, packet: Packet) {
        let Some((target, state)) = self.peers.get_mut(&address).filter(|(target, _)| target.has_route) else { return };
        let token = |to: IpAddr| self.tokens.make(to, self.now);
        self.actions.push(match packet {
            Packet::TunnelTest if target.tunnel.is_some() => {
                Action::SendThroughTunnel(target.clone(), Message::TunnelTest(state.is_testing_the_tunnel(self.now)))
            }
            Packet::Echo | Packet::TunnelTest => {
                let is_large = state.reach == Reach::Reachable && self.losses.send(address, self.now) == Size::Large;
                Action::Echo(address, token(address), if is_large { target.mtu } else { 0 })
            }
            Packet::KernelEcho => Action::Echo(target.kernel, token(target.kernel), 0),
            Packet::Request => {
                state.requested = self.now;
                state.has_news = false;
                Action::Send(address, Message::Request(token(address)))
            }
        });
    }

    fn hint_if_close(&mut self, subject: IpAddr) {
        if self.peers.len() > OBSERVED_MAX && self.schedule.close.contains(&subject) {
            self.hint(subject);
        }
    }

    fn hint(&mut self, subject: IpAddr) {
        if self.hints.len() < SUBJECTS_MAX && !self.hints.contains(&(subject, None)) {
            self.hints.push_back((subject, None));
        }
    }

    fn send_hints(&mut self) {
        let mut room = HINTS_MAX;
        while let Some((subject, last)) = self.hints.front_mut().filter(|_| room > 0) {
            let later = self.peers.range((last.map_or(Unbounded, Excluded), Unbounded));
            for (address, (target, state)) in later.take(room) {
                // A node that has just started may count as silent, and must still hear of this one's pods.
                if target.has_route && (state.reach != Reach::Silent || *subject == self.own) {
                    self.actions.push(Action::Send(*address, Message::Hint(*subject)));
                }
                *last = Some(*address);
                room -= 1;
            }
            if room > 0 {
                self.hints.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests;
