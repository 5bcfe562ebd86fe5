//! Decides which nodes are probed at each tick. This is the prober's budget, which neither trouble nor the cluster's size raises.
//!
//! | who | probes a second |
//! |---|---|
//! | the next eight nodes on a ring, whether or not they reply | 10 each |
//! | the others, in turns; half of these go to nodes that may lose packets | 20 in all |
//! | up to five nodes, if there are no more and one has just lost a probe | 10 more each |
//! | nodes in doubt | 40 in all, of which ten seconds' worth can be saved |

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::ops::Bound::{Excluded, Unbounded};

use kontiki_api::node_loss::OBSERVED_MAX;

/// Each tick adds so many probes to the credit for nodes in doubt.
const CREDIT_PER_TICK: usize = 2;
const CREDIT_MAX: usize = 400;
const DOUBTED_PER_TICK_MAX: usize = 32;
/// So many peers can be probed at every tick with the budget of a large cluster.
const SMALL_CLUSTER_PEERS: usize = 5;
/// All nodes sample a lossy one, so each does so one round later for every so many nodes.
const NODES_PER_ROUND: usize = 100;

/// A set whose members take turns.
#[derive(Default)]
pub(super) struct Turns {
    pub(super) members: BTreeSet<IpAddr>,
    last: Option<IpAddr>,
}

impl Turns {
    fn next(&mut self, count: usize) -> Vec<IpAddr> {
        let later = self.members.range((self.last.map_or(Unbounded, Excluded), Unbounded));
        let turn: Vec<IpAddr> = later.chain(&self.members).take(count.min(self.members.len())).copied().collect();
        self.last = turn.last().copied().or(self.last);
        turn
    }
}

pub(super) struct Schedule {
    own: IpAddr,
    /// The nodes that this one observes for the leader.
    pub(super) close: Vec<IpAddr>,
    others: Turns,
    sampled: Turns,
    /// Those that owe a reply, that may be back, or that a hint is about.
    pub(super) doubted: Turns,
    credit: usize,
    /// Whether a small cluster spends the rest of its budget on measuring losses.
    is_hurrying: bool,
}

impl Schedule {
    pub(super) fn new(own: IpAddr) -> Self {
        // Each node begins after itself, so that not all probe the same one at once.
        let turns = || Turns { members: BTreeSet::new(), last: Some(own) };
        Self {
            own,
            close: Vec::new(),
            others: turns(),
            sampled: turns(),
            doubted: turns(),
            credit: CREDIT_MAX,
            is_hurrying: false,
        }
    }

    /// The ring is ordered by hashes. Nodes that joined together may share a rack, and must not be each other's only observers.
    pub(super) fn set_peers(&mut self, mut peers: Vec<IpAddr>) {
        let position = |address: IpAddr| BuildHasherDefault::<DefaultHasher>::default().hash_one(address);
        let start = position(self.own);
        peers.sort_by_cached_key(|peer| position(*peer).wrapping_sub(start));

        self.others.members = peers.split_off(OBSERVED_MAX.min(peers.len())).into_iter().collect();
        self.close = peers;
        self.doubted.members.retain(|peer| self.close.contains(peer) || self.others.members.contains(peer));
    }

    pub(super) fn set_sampled(&mut self, nodes: impl Iterator<Item = IpAddr>) {
        self.sampled.members = nodes.collect();
        self.is_hurrying = self.close.len() <= SMALL_CLUSTER_PEERS && !self.sampled.members.is_empty();
        self.sampled.members.retain(|node| self.others.members.contains(node));
    }

    /// Whether only nodes in doubt are due at this tick.
    pub(super) fn has_only_doubted(&self, tick: u64) -> bool {
        !tick.is_multiple_of(2) && !self.is_hurrying
    }

    /// A round is two ticks.
    pub(super) fn due(&mut self, tick: u64) -> BTreeSet<IpAddr> {
        self.credit = CREDIT_MAX.min(self.credit + CREDIT_PER_TICK);
        let mut due = BTreeSet::from_iter(self.doubted.next(DOUBTED_PER_TICK_MAX.min(self.credit)));
        self.credit -= due.len();

        if tick.is_multiple_of(2) {
            let rounds_apart = 1 + self.others.members.len() / NODES_PER_ROUND;
            let sampled = self.sampled.next(usize::from((tick / 2).is_multiple_of(rounds_apart as u64)));
            due.extend(self.others.next(2 - sampled.len()));
            due.extend(sampled);
        }
        if !self.has_only_doubted(tick) {
            due.extend(&self.close);
        }
        due
    }
}
