//! Turns the members' reports into a list of impairments.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

/// What is wrong with a member that responds, or with a link. An earlier one explains the later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", rename_all_fields = "camelCase")]
pub enum Symptom {
    /// Its clock differs from that of a quorum by more than 30 s.
    Clock {
        /// Negative if it is behind.
        ahead_seconds: i64,
    },
    /// Its responses are often late, and its threads wait for the CPU.
    Starved,
    /// Its responses are often late: the link loses packets, flaps or is congested.
    Late,
    /// Small messages pass, and large ones do not: the MTU is wrong, or the link is saturated.
    Stuck,
    /// Its disk stalls, while another member's is fast.
    SlowDisk,
    /// It cannot serve a linearizable read in time, or only its own writes have stopped.
    Behind,
}

impl Symptom {
    /// The name for logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Clock { .. } => "clock",
            Self::Starved => "starved",
            Self::Late => "late",
            Self::Stuck => "stuck",
            Self::SlowDisk => "slow-disk",
            Self::Behind => "behind",
        }
    }
}

/// A member or a link that does not keep up with its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Impairment {
    /// The member's ID.
    pub member: u64,
    /// The other end, if only the link between the two is impaired.
    pub peer: Option<u64>,
    /// What is wrong.
    pub symptom: Symptom,
}

impl Impairment {
    /// Whether the member should not lead because of this. A slow leader makes all members fall behind, and disks have a rule
    /// of their own, so those two symptoms do not count.
    pub(super) fn hinders(&self, id: u64) -> bool {
        (self.member == id || self.peer == Some(id)) && !matches!(self.symptom, Symptom::SlowDisk | Symptom::Behind)
    }
}

/// What a member says in response to a probe, as JSON. It must stay well within one packet. A new symptom needs a new field,
/// since a member discards a response that it cannot read.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// Changes with each start of the member.
    pub(super) run: u64,
    /// Its wall clock, in Unix seconds.
    pub(super) time: Option<i64>,
    pub(super) complaints: Vec<(u64, Symptom)>,
    /// What it finds wrong with itself.
    pub(super) symptom: Option<Symptom>,
    pub(super) is_starved: bool,
    /// The term in which its writes have stopped, while they have.
    pub(super) stalled_in: Option<u64>,
    /// The index of the last entry in its log.
    pub(super) last_index: Option<u64>,
    /// Its zone, which is empty if it has none. For a moment after its start, it does not know.
    pub(super) zone: Option<String>,
    /// How long a round trip to the nearest quorum takes.
    pub(super) quorum_round_trip: Option<Duration>,
}

/// The members that a majority complains of, then the links whose two ends complain, then the members that complain of themselves.
pub(super) fn of(reports: &BTreeMap<u64, &Report>, voters: &BTreeSet<u64>) -> Vec<Impairment> {
    let says = |by: u64, of: u64| reports.get(&by)?.complaints.iter().find(|(id, _)| *id == of).map(|(_, it)| *it);
    let by_majority = reports.keys().filter_map(|&member| {
        // Entries are larger than probes, so the leader may be the only one to see that they are stuck.
        let complaint = |&voter: &u64| says(voter, member).or(says(member, voter).filter(|it| *it == Symptom::Stuck));
        let symptoms: Vec<_> = voters.iter().filter_map(complaint).collect();
        let symptom = *symptoms.iter().min().filter(|_| symptoms.len() > voters.len() / 2)?;
        Some(Impairment { member, peer: None, symptom })
    });
    let mut found: Vec<_> = by_majority.collect();
    let mut others: Vec<u64> = reports.keys().copied().filter(|id| found.iter().all(|it| it.member != *id)).collect();
    if others.iter().filter(|id| voters.contains(id)).count() <= voters.len() / 2 {
        // There is no quorum without them.
        (found, others) = (Vec::new(), reports.keys().copied().collect());
    }
    for &member in &others {
        found.extend(others.iter().filter(|peer| **peer > member).filter_map(|&peer| {
            let symptom = says(member, peer)?.min(says(peer, member)?);
            let is_of_link = matches!(symptom, Symptom::Late | Symptom::Stuck);
            is_of_link.then_some(Impairment { member, peer: Some(peer), symptom })
        }));
    }
    let by_itself = |member| Some(Impairment { member, peer: None, symptom: reports.get(&member)?.symptom? });
    found.extend(others.into_iter().filter_map(by_itself));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_names_a_member_and_two_ends_name_a_link() {
        use Symptom::{Late, Stuck};
        // Whom each of the members 1, 2 and 3 complains of.
        let cases: [([&[u64]; 3], _, &[_]); 7] = [
            ([&[3], &[3], &[]], Late, &[(3, None)]),
            ([&[3], &[3], &[1]], Late, &[(3, None)]),
            ([&[3], &[], &[]], Late, &[]),
            ([&[3], &[], &[1]], Stuck, &[(1, Some(3))]),
            ([&[2, 3], &[1], &[1]], Stuck, &[(1, None)]),
            ([&[2, 3], &[], &[]], Stuck, &[(1, None)]),
            ([&[2, 3], &[1, 3], &[1, 2]], Stuck, &[(1, Some(2)), (1, Some(3)), (2, Some(3))]),
        ];
        for (complaints, symptom, expected) in cases {
            let reports = complaints
                .map(|ids| Report { complaints: ids.iter().map(|id| (*id, symptom)).collect(), ..Report::default() });
            let found = of(&(1..).zip(&reports).collect(), &[1, 2, 3].into());
            assert_eq!(Vec::from_iter(found.iter().map(|it| (it.member, it.peer))), expected, "{complaints:?}");
        }
    }
}
