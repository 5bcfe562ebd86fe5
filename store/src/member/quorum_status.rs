//! Which of the others a member cannot reach. It needs no quorum to tell.

use std::{fmt, time::Duration};

use super::store::Store;
use crate::{consensus::latency_probe::PROBE_EVERY, membership::Member};

/// The voters, as one member reaches them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumStatus {
    /// The number of voters, including this member if it is one. Zero until it has learned the membership.
    pub voters: usize,
    /// How many of them make a quorum.
    pub needed: usize,
    /// Those that do not respond to this member, in the order of their ids.
    pub unreachable: Vec<UnreachableVoter>,
}

/// A voter that does not respond.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreachableVoter {
    /// Its name and addresses.
    pub member: Member,
    /// The time since its last response; at most the time since this member started.
    pub silent_for: Duration,
}

impl fmt::Display for QuorumStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { voters, needed, unreachable } = self;
        write!(f, "{} of {voters} voters reachable, {needed} needed", voters.saturating_sub(unreachable.len()))?;
        for (at, UnreachableVoter { member, silent_for }) in unreachable.iter().enumerate() {
            let separator = if at == 0 { "; unreachable:" } else { "," };
            let (name, urls) = (member.name.escape_debug(), member.peer_urls.join(" "));
            write!(f, "{separator} {name} ({}, for {} s)", urls.escape_debug(), silent_for.as_secs().max(1))?;
        }
        Ok(())
    }
}

impl Store {
    /// Which voters this member cannot reach, from its own probes. A voter is listed at the latest 0.7 s after it fell silent on a
    /// LAN, and later where latency is high.
    pub fn quorum_status(&self) -> QuorumStatus {
        let voters: Vec<Member> = self.members().into_iter().filter(|member| !member.learner).collect();
        let (count, needed) = (voters.len(), voters.len() / 2 + 1);
        let unreachable = voters.into_iter().filter_map(|member| {
            let silent_for = self.silent_for(member.id)?;
            Some(UnreachableVoter { member, silent_for })
        });
        QuorumStatus { voters: count, needed, unreachable: unreachable.collect() }
    }

    /// Whether a voter or a spare is this member, or responds to its probes. After a start, none does until its first response.
    pub fn reaches(&self, member: u64) -> bool {
        let replica = &self.inner.replica;
        let has_responded = replica.peers.latency.round_trip(member).is_some();
        member == replica.id() || has_responded && self.silent_for(member).is_none()
    }

    /// The time since a member's last response, if the next one is overdue.
    fn silent_for(&self, member: u64) -> Option<Duration> {
        let replica = &self.inner.replica;
        let limit = PROBE_EVERY + replica.peers.latency.at_least(replica.config.timing.election_max);
        replica.peers.latency.silence(member).filter(|silence| *silence > limit)
    }
}
