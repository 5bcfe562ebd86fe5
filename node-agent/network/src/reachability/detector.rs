//! Decides whom to probe, and who is unreachable or lossy. Pure: replies and ticks go in, [`Action`]s come out.
//!
//! The nodes form a ring by their addresses. Each watches the next few closely, and the rest in turns. When a closely watched one
//! fails or returns, all others get a hint and probe it too. So the cost of a node is the same in a cluster of any size, and no
//! node takes another's word about a third.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use super::loss::{self, Losses};
use super::message::{Message, Token, Tokens};
use crate::network::impairment::ImpairedPeer;
use crate::network::targets::Target;
use crate::pod_health::Corrections;

/// The unit of all times here.
pub(super) const TICK: Duration = Duration::from_millis(50);
/// So many reachable nodes, and so many unreachable ones, are probed at every other tick.
const CLOSE: usize = 8;
/// So many nodes in doubt are probed at every tick.
const DOUBTED_MAX: usize = 32;
/// A node is unreachable after so many probes without a reply, and those of two round trips.
const MISSES: u64 = 5;
const ROUND_TRIP_MAX: u64 = 10;
/// A later reply does not count.
const TOKEN_VALID: u64 = 60;
/// A node is back after so many replies. By then it has said which of its pods do not run yet.
const REPLIES: u32 = 20;
/// Without its agent it takes so many, in which time a master has judged its pods.
const KERNEL_REPLIES: u32 = 150;
/// A report is requested again after this time. While there are masters, it expires after the second.
const REPORT_INTERVAL: u64 = 4;
const REPORT_VALID: u64 = 20;
/// With more nodes than this, a failed pod is left to the masters while there are any.
pub(super) const REPORTED_TO_MAX: usize = 100;
/// Hints are sent to so many nodes at a time, and so many subjects wait for that.
const HINTS_MAX: usize = 256;
const SUBJECTS_MAX: usize = 16;
/// The tunnel replaces a direct route after it has worked in both directions for so many probes that the route has lost.
const TUNNEL_TESTS: u32 = 10;
/// A token has the probe's [`loss::Slot`] in the highest byte of its tick.
const SLOT: u64 = 1 << 56;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    Echo(IpAddr, Token),
    /// An echo request of at least this size, which only measures loss.
    Sample(IpAddr, Token, u32),
    Send(IpAddr, Message),
    SendThroughTunnel(Target, Message),
    Unreachable(String),
    Reachable(String),
    /// The node has sent its first report. Any [`Action::Pods`] for it comes first.
    Heard(String),
    /// What is believed of a node's pods.
    Pods(String, Corrections),
    /// The node has left the cluster.
    Forget(String),
    /// A node is alive and unreachable, so another program may have removed a route.
    CheckRoutes,
    /// The node's pods can be reached through VXLAN, and not otherwise.
    Tunnel(Target),
}

/// What is known of another node.
#[derive(Default)]
struct State {
    /// The probes since the last reply.
    misses: u64,
    /// The longest of the recent ones, and when that was measured. `None` until the node has replied.
    round_trip: Option<(u64, u64)>,
    /// When the last probes that its namespace and its kernel have replied to were sent.
    replied: [u64; 2],
    /// The replies of each since it was last found unreachable.
    replies: [u32; 2],
    pods: Corrections,
    /// When a report was last requested, and when the one that it has given was.
    requested: u64,
    reported: u64,
    /// A request is due at the next tick.
    has_news: bool,
    /// When its last tunnel test came, and how many of them have confirmed this node's.
    tunnel_test: Option<u64>,
    confirmations: u32,
}

/// One node's view of the others, which it knows by their probe addresses.
pub(super) struct Detector {
    own: IpAddr,
    tokens: Tokens,
    now: u64,
    is_unwatched: bool,
    own_pods: Corrections,
    peers: BTreeMap<IpAddr, (Target, State)>,
    by_kernel: BTreeMap<IpAddr, IpAddr>,
    reachable: Ring,
    unreachable: Ring,
    /// Those that owe a reply, that may be back, or that a hint is about.
    doubted: Ring,
    /// Those with a report.
    reporting: Ring,
    /// The subjects of hints, and the last node that has got each.
    hints: VecDeque<(IpAddr, Option<IpAddr>)>,
    losses: Losses,
    actions: Vec<Action>,
}

/// A set whose members take turns.
struct Ring {
    members: BTreeSet<IpAddr>,
    last: IpAddr,
}

impl Ring {
    fn after(&self, start: IpAddr) -> impl Iterator<Item = IpAddr> {
        self.members.range((Excluded(start), Unbounded)).chain(self.members.range(..=start)).copied()
    }

    fn next(&mut self, count: usize) -> Vec<IpAddr> {
        let turn: Vec<IpAddr> = self.after(self.last).take(count).collect();
        self.last = turn.last().copied().unwrap_or(self.last);
        turn
    }
}

impl Detector {
    pub(super) fn new(own: IpAddr, secret: &[u8; 32]) -> Self {
        let ring = || Ring { members: BTreeSet::new(), last: own };
        Self {
            own,
            tokens: Tokens::new(secret),
            now: 1,
            is_unwatched: false,
            own_pods: Corrections::new(),
            peers: BTreeMap::new(),
            by_kernel: BTreeMap::new(),
            reachable: ring(),
            unreachable: ring(),
            doubted: ring(),
            reporting: ring(),
            hints: VecDeque::new(),
            losses: Losses::default(),
            actions: Vec::new(),
        }
    }

    pub(super) fn take_actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    pub(super) fn impaired_peers(&self) -> Vec<ImpairedPeer> {
        let verdicts = self.losses.verdicts.iter().filter(|(address, _)| self.reachable.members.contains(address));
        let peers = verdicts.filter_map(|(address, verdict)| {
            let (node, loss_percent) = (self.peers.get(address)?.0.node.clone(), verdict.per_mille / 10);
            Some(ImpairedPeer { node, symptom: verdict.symptom, loss_percent: loss_percent.try_into().ok()? })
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
        for ring in [&mut self.reachable, &mut self.unreachable, &mut self.doubted, &mut self.reporting] {
            ring.members.retain(|address| self.peers.contains_key(address));
        }
        for target in targets {
            let state = self.peers.remove(&target.address).map(|(_, state)| state);
            if state.is_none() {
                self.reachable.members.insert(target.address);
                self.doubted.members.insert(target.address);
            }
            self.peers.insert(target.address, (target.clone(), state.unwrap_or_default()));
        }
        self.by_kernel = targets.iter().map(|target| (target.kernel, target.address)).collect();
    }

    /// Has every node asked for its report with its next probe.
    pub(super) fn ask_all(&mut self) {
        self.peers.values_mut().for_each(|(_, state)| state.has_news = true);
    }

    /// Sets what to report of this node's pods.
    pub(super) fn set_pods(&mut self, pods: Corrections) {
        let has_changed = std::mem::replace(&mut self.own_pods, pods) != self.own_pods;
        if has_changed && (self.is_unwatched || self.peers.len() < REPORTED_TO_MAX) {
            self.hint(self.own);
            self.send_hints();
        }
    }

    /// When the request with this token was sent to `from`, if it was a moment ago.
    fn sent(&self, from: IpAddr, token: &Token) -> Option<u64> {
        self.tokens.check(from, token).filter(|sent| *sent < SLOT && self.now - sent <= TOKEN_VALID)
    }

    /// Takes in an echo reply, which is read just before the next tick.
    pub(super) fn hear_echo(&mut self, from: IpAddr, token: &Token) {
        let Some(number) = self.tokens.check(from, token) else { return };
        let (sent, [slot, ..]) = (number % SLOT, number.to_be_bytes());
        self.losses.hear(from, (sent, slot), self.now);
        if slot == loss::ORDINARY && self.now - sent <= TOKEN_VALID {
            self.hear_reply(from, sent);
        }
    }

    /// Takes in the sign of life that an ordinary probe or the request for a report has brought.
    fn hear_reply(&mut self, from: IpAddr, sent: u64) {
        let is_kernel = !self.peers.contains_key(&from);
        let address = self.by_kernel.get(&from).copied().filter(|_| is_kernel).unwrap_or(from);
        let Some((target, state)) = self.peers.get_mut(&address) else {
            return;
        };
        let kind = usize::from(is_kernel);
        if sent <= state.replied[kind] {
            return;
        }
        // Its hints from before this agent's start went unheard.
        state.has_news |= !is_kernel && state.replied[0] == 0;
        (state.replied[kind], state.misses, state.tunnel_test, state.confirmations) = (sent, 0, None, 0);
        if self.unreachable.members.contains(&address) {
            state.replies[kind] = state.replies[kind].saturating_add(1);
            let has_joined = state.round_trip.is_none() && !is_kernel;
            let is_judged = !self.is_unwatched && (has_joined || state.replies[1] >= KERNEL_REPLIES);
            if state.replies[0] < REPLIES && !is_judged {
                self.doubted.members.extend((!is_kernel).then_some(address));
                return;
            }
            self.unreachable.members.remove(&address);
            self.reachable.members.insert(address);
            self.actions.push(Action::Reachable(target.node.clone()));
            if state.round_trip.is_some() {
                self.losses.returned(address, self.now);
            }
            return self.hint_if_close(address);
        }
        let round_trip = (self.now + 1 - sent).min(ROUND_TRIP_MAX);
        if state.round_trip.is_none_or(|(longest, at)| round_trip >= longest || self.now - at > TOKEN_VALID) {
            state.round_trip = Some((round_trip, self.now));
        }
        self.doubted.members.remove(&address);
    }

    /// Takes in a datagram. Nodes drop what their pods send from a probe address.
    pub(super) fn hear(&mut self, from: IpAddr, message: Message) {
        let sent = if let Message::Report(token, _) = &message { self.sent(from, token) } else { None };
        let Some((target, state)) = self.peers.get_mut(&from) else { return };
        match message {
            Message::Hint(subject) if subject == from => {
                state.has_news = true;
                self.doubted.members.insert(from);
                self.request_report(from);
            }
            Message::Hint(subject) => {
                if self.peers.contains_key(&subject) {
                    self.doubted.members.insert(subject);
                    self.losses.suspect(subject);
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
        self.doubted.members.insert(from);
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

    /// With a master, its verdict that a pod is not ready stands.
    fn believe(&mut self, address: IpAddr, mut pods: Corrections) {
        let Some((target, state)) = self.peers.get_mut(&address) else { return };
        pods.retain(|_, is_ready| !*is_ready || self.is_unwatched);
        match pods.is_empty() {
            true => self.reporting.members.remove(&address),
            false => self.reporting.members.insert(address),
        };
        if std::mem::replace(&mut state.pods, pods) != state.pods {
            self.actions.push(Action::Pods(target.node.clone(), state.pods.clone()));
        }
    }

    /// Does what is due. `is_unwatched`: no master keeps the endpoints up to date.
    pub(super) fn tick(&mut self, is_unwatched: bool) {
        (self.now, self.is_unwatched) = (self.now + 1, is_unwatched);
        let mut due = BTreeSet::from_iter(self.doubted.next(DOUBTED_MAX));
        if self.now.is_multiple_of(2) {
            due.extend(self.reachable.after(self.own).take(CLOSE));
            due.extend(self.reachable.next(2));
            due.extend(self.unreachable.next(CLOSE));
            due.extend(self.reporting.next(CLOSE));
        }
        for address in due {
            self.judge(address);
            self.probe(address);
            self.request_report(address);
        }
        self.measure_losses();
        self.send_hints();
    }

    fn measure_losses(&mut self) {
        self.losses.tick(self.now, self.reachable.after(self.own));
        for (to, slot) in self.losses.probes.drain(..) {
            let Some((target, _)) = self.peers.get(&to).filter(|(target, _)| target.has_route) else { continue };
            let token = self.tokens.make(to, u64::from(slot) * SLOT + self.now);
            self.actions.push(Action::Sample(to, token, if slot >= loss::LARGE { target.mtu } else { 0 }));
        }
        while let Some(address) = self.losses.accused.pop() {
            self.hint_if_close(address);
        }
    }

    fn judge(&mut self, address: IpAddr) {
        let Some((target, state)) = self.peers.get_mut(&address) else { return };
        let is_expired = !self.is_unwatched && self.now - state.reported > REPORT_VALID;
        if state.misses >= MISSES + 2 * state.round_trip.map_or(2, |(longest, _)| longest) {
            state.replies = [0; 2];
            if self.unreachable.members.insert(address) {
                self.actions.push(Action::Unreachable(target.node.clone()));
                self.losses.failed(address, self.now);
                self.hint_if_close(address);
                self.reachable.members.remove(&address);
            }
        }
        if is_expired {
            self.believe(address, Corrections::new());
        }
    }

    fn probe(&mut self, address: IpAddr) {
        let Some((target, state)) = self.peers.get_mut(&address) else { return };
        let is_unreachable = self.unreachable.members.contains(&address);
        // The namespace ends with the node's agent, and its pods do not.
        let kernel = (state.misses > 0 || is_unreachable).then_some(target.kernel);
        for to in [address].into_iter().chain(kernel).filter(|_| target.has_route) {
            self.actions.push(Action::Echo(to, self.tokens.make(to, self.now)));
        }
        if is_unreachable && state.misses > MISSES && target.tunnel.is_some() {
            let is_mutual = state.tunnel_test.is_some_and(|at| self.now - at <= TOKEN_VALID);
            self.actions.push(Action::SendThroughTunnel(target.clone(), Message::TunnelTest(is_mutual)));
        }
        if !is_unreachable {
            self.losses.sent(address, self.now);
        }
        state.misses += 1;
        match is_unreachable {
            true => self.doubted.members.remove(&address),
            false => self.doubted.members.insert(address),
        };
    }

    fn request_report(&mut self, address: IpAddr) {
        let Some((_, state)) = self.peers.get_mut(&address).filter(|(target, _)| target.has_route) else { return };
        let is_returning = state.replies[0] > 0 && self.unreachable.members.contains(&address);
        // A firewall may drop echo requests and nothing else.
        let is_urgent = state.has_news || state.misses > 1;
        let is_wanted = is_urgent || self.is_unwatched || is_returning || !state.pods.is_empty();
        if is_wanted && self.now - state.requested >= if is_urgent { 1 } else { REPORT_INTERVAL } {
            (state.requested, state.has_news) = (self.now, false);
            self.actions.push(Action::Send(address, Message::Request(self.tokens.make(address, self.now))));
        }
    }

    fn hint_if_close(&mut self, subject: IpAddr) {
        if self.peers.len() > CLOSE && self.reachable.after(self.own).take(CLOSE).any(|close| close == subject) {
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
            for (address, (target, _)) in self.peers.range((last.map_or(Unbounded, Excluded), Unbounded)).take(room) {
                self.actions.extend(target.has_route.then_some(Action::Send(*address, Message::Hint(*subject))));
                (*last, room) = (Some(*address), room - 1);
            }
            if room > 0 {
                self.hints.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests;
