//! The part of the detector that decides which reachable nodes lose packets.
//!
//! The ordinary probes are too few to tell 2% from 10% in seconds, so their losses only start a *survey*: bursts of probes to the
//! suspects and, at the same moments, to other nodes. A node whose own link is bad loses as many to all, and so accuses nobody.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use crate::network::impairment::Symptom;

/// The ticks between two large probes to a node, outside of surveys.
const LARGE_INTERVAL: u64 = 30;
const UNANSWERED_MAX: usize = 32;
const SUSPECTS_MAX: usize = 4;
const WITNESSES: usize = 2;
/// A survey has so many bursts of so many small probes. Every third has a large probe too.
const BURSTS: usize = 30;
const BURST: u8 = 12;
const LARGE_EVERY: usize = 3;
/// All nodes survey a lossy one, so bursts are one more tick apart for each so many nodes.
const NODES_PER_TICK: usize = 100;
/// The ticks that a survey waits for its last replies, and those between surveys while there is a verdict.
const WAIT: u64 = 12;
const REST: u64 = 40;
/// In per mille. A node is lossy if it loses this much more than twice what the best one does. Between equal nodes, chance does
/// that in about one of ten million surveys.
const MARGIN: usize = 75;
/// This node is lossy if it loses this much to all others.
const OWN_LOSS: usize = 120;
/// A verdict ends after so many surveys that do not confirm it.
const CLEAN_SURVEYS: u8 = 3;
/// A node flaps if it returns twice within so many ticks.
const FLAP_INTERVAL: u64 = 300;
/// After so many ticks without any reply, this node's own link may be down.
const SILENCE: u64 = 5;
/// A reply counts as lost if it takes this many ticks more than the path's shortest round trip: it has waited in a full queue.
const QUEUED: u64 = 4;
/// The shortest round trip grows by a tick in so many, since a route may have changed.
const AGEING: u64 = 6000;

/// Tells apart the probes of one tick. Those of a burst count from 1.
pub(super) type Slot = u8;
pub(super) const ORDINARY: Slot = 0;
/// The slots from this one on are for large probes.
pub(super) const LARGE: Slot = BURST + 1;
const LARGE_ORDINARY: Slot = LARGE + 1;
/// Stands for all replies to a burst that were queued.
const TOO_LATE: Slot = LARGE + 2;

pub(super) struct Verdict {
    pub(super) symptom: Symptom,
    pub(super) per_mille: usize,
    surveys_left: u8,
}

/// What the ordinary probes have shown of a node.
#[derive(Default)]
struct Path {
    unanswered: VecDeque<(u64, Slot)>,
    /// A bit for each of the last probes, set if it was lost.
    lost: u16,
    /// The shortest round trip, and when it was seen.
    shortest: Option<(u64, u64)>,
    last_large: u64,
    failed: u64,
    returned: Option<u64>,
}

/// Times are in the detector's ticks.
#[derive(Default)]
pub(super) struct Losses {
    paths: BTreeMap<IpAddr, Path>,
    suspects: VecDeque<IpAddr>,
    /// The nodes of the running survey. For each burst, a bit for each slot that has a reply.
    survey: BTreeMap<IpAddr, [u16; BURSTS]>,
    /// When its bursts were sent.
    bursts: Vec<u64>,
    next_step: u64,
    last_reply: u64,
    last_silence: Option<u64>,
    pub(super) verdicts: BTreeMap<IpAddr, Verdict>,
    own_surveys_left: u8,
    /// For the detector to take: the probes to send, and the nodes with a new verdict.
    pub(super) probes: Vec<(IpAddr, Slot)>,
    pub(super) accused: Vec<IpAddr>,
}

impl Losses {
    pub(super) fn is_own_link_impaired(&self) -> bool {
        self.own_surveys_left > 0
    }

    pub(super) fn forget(&mut self, node: IpAddr) {
        self.paths.remove(&node);
        self.survey.remove(&node);
        self.verdicts.remove(&node);
    }

    pub(super) fn suspect(&mut self, node: IpAddr) {
        if !self.suspects.contains(&node) {
            self.suspects.push_back(node);
        }
    }

    /// Notes an ordinary probe.
    pub(super) fn sent(&mut self, to: IpAddr, now: u64) {
        let path = self.paths.entry(to).or_default();
        path.unanswered.push_back((now, ORDINARY));
        if now - path.last_large >= LARGE_INTERVAL {
            path.last_large = now;
            path.unanswered.push_back((now, LARGE_ORDINARY));
            self.probes.push((to, LARGE_ORDINARY));
        }
        path.unanswered.drain(..path.unanswered.len().saturating_sub(UNANSWERED_MAX));
    }

    /// An ordinary probe is lost when a later one has its reply, so neither distance nor silence raises a suspicion.
    pub(super) fn hear(&mut self, from: IpAddr, (sent, slot): (u64, Slot), now: u64) {
        self.last_reply = now;
        let Some(path) = self.paths.get_mut(&from) else { return };
        let shortest = path.shortest.map_or(now - sent, |(ticks, at)| ticks + (now - at) / AGEING);
        if now - sent <= shortest {
            path.shortest = Some((now - sent, now));
        }
        let is_queued = now - sent >= shortest + QUEUED;
        if let (Some(replies), Ok(burst)) = (self.survey.get_mut(&from), self.bursts.binary_search(&sent)) {
            replies[burst] |= 1 << if is_queued { TOO_LATE } else { slot };
        }
        let Some(skipped) = path.unanswered.iter().position(|probe| *probe == (sent, slot)) else { return };
        let mut is_suspect = is_queued;
        for (_, slot) in path.unanswered.drain(..=skipped).take(skipped) {
            is_suspect |= path.lost != 0 || slot == LARGE_ORDINARY;
            path.lost = path.lost << 1 | 1;
        }
        path.lost <<= 1;
        if is_suspect {
            self.suspect(from);
        }
    }

    pub(super) fn failed(&mut self, node: IpAddr, now: u64) {
        self.paths.entry(node).or_default().failed = now;
    }

    pub(super) fn returned(&mut self, node: IpAddr, now: u64) {
        let (path, is_recent) = (self.paths.entry(node).or_default(), |at: &u64| now - at <= FLAP_INTERVAL);
        let Some(before) = path.returned.replace(now).filter(is_recent) else { return };
        let away = 1000 * (now - path.failed) / (now - before).max(1);
        match self.last_silence.filter(is_recent) {
            Some(_) => self.own_surveys_left = CLEAN_SURVEYS,
            None => self.accuse(node, Symptom::Loss, usize::try_from(away).unwrap_or_default()),
        }
    }

    /// `reachable` has the closely watched nodes first.
    pub(super) fn tick(&mut self, now: u64, reachable: impl Iterator<Item = IpAddr>) {
        if now - self.last_reply > SILENCE {
            self.last_silence = Some(now);
        }
        if now < self.next_step {
            return;
        }
        if self.bursts.len() == BURSTS {
            self.conclude();
            self.next_step = if self.has_verdict() { now + REST } else { now };
        } else if !self.bursts.is_empty() {
            self.burst(now);
        } else if self.has_verdict() || !self.suspects.is_empty() {
            self.begin(&Vec::from_iter(reachable), now);
        }
    }

    fn has_verdict(&self) -> bool {
        self.is_own_link_impaired() || !self.verdicts.is_empty()
    }

    fn begin(&mut self, reachable: &[IpAddr], now: u64) {
        for node in Vec::from_iter(self.verdicts.keys().copied()) {
            self.suspect(node);
        }
        self.suspects.retain(|node| reachable.contains(node));
        let suspects = Vec::from_iter(self.suspects.drain(..self.suspects.len().min(SUSPECTS_MAX)));
        if !suspects.is_empty() || self.is_own_link_impaired() {
            let others = reachable.iter().filter(|node| !suspects.contains(node) && !self.verdicts.contains_key(node));
            self.survey.extend(others.take(WITNESSES).chain(&suspects).map(|node| (*node, [0; BURSTS])));
            self.burst(now);
        }
    }

    fn burst(&mut self, now: u64) {
        let last = if self.bursts.len().is_multiple_of(LARGE_EVERY) { LARGE } else { BURST };
        // A single node cannot be compared, so its verdict only ages.
        for node in self.survey.keys().filter(|_| self.survey.len() > 1) {
            self.probes.extend((1..=last).map(|slot| (*node, slot)));
        }
        self.bursts.push(now);
        let spacing = 1 + (self.paths.len() / NODES_PER_TICK) as u64;
        self.next_step = now + if self.bursts.len() == BURSTS { WAIT } else { spacing };
    }

    fn conclude(&mut self) {
        self.bursts.clear();
        let survey = std::mem::take(&mut self.survey);
        self.own_surveys_left = self.own_surveys_left.saturating_sub(1);
        self.verdicts.retain(|node, verdict| {
            verdict.surveys_left -= u8::from(survey.contains_key(node));
            verdict.surveys_left > 0
        });
        let losses = Vec::from_iter(survey.iter().filter_map(|(node, replies)| Some((*node, Loss::of(replies)?))));
        if losses.len() > 1 && losses.iter().all(|(_, loss)| loss.small >= OWN_LOSS || loss.is_of_large_packets()) {
            self.own_surveys_left = CLEAN_SURVEYS;
        }
        for (node, loss) in &losses {
            if losses.iter().any(|(_, other)| loss.small >= 2 * other.small + MARGIN) {
                self.accuse(*node, Symptom::Loss, loss.small);
            } else if loss.is_of_large_packets() && losses.iter().any(|(_, other)| 2 * other.large < loss.large) {
                self.accuse(*node, Symptom::LargePackets, loss.large);
            }
        }
    }

    fn accuse(&mut self, node: IpAddr, symptom: Symptom, per_mille: usize) {
        if self.verdicts.insert(node, Verdict { symptom, per_mille, surveys_left: CLEAN_SURVEYS }).is_none() {
            self.accused.push(node);
        }
    }
}

/// The shares of a survey's probes that a node has lost, in per mille.
struct Loss {
    small: usize,
    large: usize,
}

impl Loss {
    /// One spell of silence is left out, because a restart of the node's agent causes that. `None` if too little remains.
    fn of(replies: &[u16; BURSTS]) -> Option<Self> {
        let lost = |burst: usize| (1..=BURST).filter(|slot| replies[burst] & (1 << slot) == 0).count();
        let is_silent = |burst: &usize| lost(*burst) == usize::from(BURST) && replies[*burst] & (1 << TOO_LATE) == 0;
        let silence = Vec::from_iter((0..BURSTS).skip_while(|burst| !is_silent(burst)).take_while(is_silent));
        let bursts = Vec::from_iter((0..BURSTS).filter(|burst| !silence.contains(burst)));
        let large = Vec::from_iter(bursts.iter().filter(|burst| burst.is_multiple_of(LARGE_EVERY)));
        (silence.len() <= BURSTS / 3).then(|| Self {
            small: 1000 * bursts.iter().copied().map(lost).sum::<usize>() / (bursts.len() * usize::from(BURST)),
            large: 1000 * large.iter().filter(|burst| replies[***burst] & (1 << LARGE) == 0).count() / large.len(),
        })
    }

    fn is_of_large_packets(&self) -> bool {
        self.large == 1000 && self.small < OWN_LOSS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_behind_a_full_queue_is_lossy_and_a_distant_one_is_not() {
        let nodes @ [_, distant, congested] = [1, 2, 3].map(|host| IpAddr::from([10, 244, host, 1]));
        let (mut losses, mut under_way) = (Losses::default(), Vec::new());
        for now in 1..180 {
            for node in nodes {
                losses.sent(node, now);
                losses.probes.push((node, ORDINARY));
            }
            losses.tick(now, nodes.into_iter());
            for (to, slot) in losses.probes.drain(..) {
                let delay = if to == distant || to == congested && now > 100 { 9 } else { 0 };
                under_way.push((now + delay, to, (now, slot)));
            }
            for (_, from, probe) in under_way.extract_if(.., |(due, ..)| *due == now) {
                losses.hear(from, probe, now);
            }
        }
        assert_eq!(losses.accused, [congested]);
    }
}
