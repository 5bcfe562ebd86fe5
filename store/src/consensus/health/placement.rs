//! Where the members are: their zones, and their distance from a quorum (docs/decisions/0177).
//!
//! Each member reports both in its responses to probes. Nothing is stored, and only liveness depends on it.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{Health, State};
use crate::consensus::replica::Replica;

/// A voter is far if its round trip to a quorum is so much longer than twice the shortest.
const FAR: Duration = Duration::from_millis(10);

/// What speaks against a member as the leader. Every choice of a leader prefers the smallest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Handicap {
    pub(crate) is_tie_breaker: bool,
    pub(crate) is_impaired: bool,
    pub(crate) is_far: bool,
}

impl State {
    /// The voters from which a write would take clearly longer than from another.
    pub(super) fn far_voters(&self, own_id: u64, voters: &BTreeSet<u64>) -> BTreeSet<u64> {
        let round_trip = |id: u64| {
            let report = if id == own_id { &self.own } else { self.links.get(&id)?.report()? };
            report.quorum_round_trip
        };
        let Some(shortest) = voters.iter().copied().filter_map(round_trip).min() else { return BTreeSet::new() };
        let limit = shortest.saturating_mul(2).saturating_add(FAR);
        voters.iter().copied().filter(|id| round_trip(*id) > Some(limit)).collect()
    }
}

impl Health {
    pub(crate) fn set_zone(&self, zone: &str) {
        self.state.lock().own.zone = Some(zone.to_owned());
    }
}

impl Replica {
    pub(crate) fn handicap(&self, id: u64) -> Handicap {
        let is_far = self.health.state.lock().far.contains(&id);
        Handicap { is_tie_breaker: self.is_tie_breaker(id), is_impaired: !self.health.is_fit(id), is_far }
    }

    /// The members that have a zone, as they last reported it.
    pub(crate) fn zones(&self) -> BTreeMap<u64, String> {
        let state = self.health.state.lock();
        let others = state.links.iter().filter_map(|(id, link)| Some((*id, link.zone()?)));
        let own = state.own.zone.as_deref().map(|zone| (self.id(), zone));
        others.chain(own).filter(|(_, zone)| !zone.is_empty()).map(|(id, zone)| (id, zone.to_owned())).collect()
    }

    /// The voters in the order in which they should try to lead.
    pub(crate) fn voters_by_handicap(&self) -> Vec<u64> {
        let mut voters: Vec<u64> = self.raft.voter_ids().collect();
        voters.sort_by_cached_key(|id| self.handicap(*id));
        voters
    }
}
