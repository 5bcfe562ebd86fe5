//! Chooses the voters: a pure function of the members' roles, health and zones (docs/decisions/0176).
//!
//! It decides how many members vote, and then which. It removes no member, and knows no clock.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

/// Fewer voters tolerate no failure.
const FEW_VOTERS: usize = 3;
/// More voters would slow down every write.
const MANY_VOTERS: usize = 5;

/// A member's part in the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    /// The voter that carries out the change.
    Leader,
    Voter,
    /// A learner.
    Spare,
}

/// Whether the quorum can rely on a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Condition {
    /// It is healthy. A spare is also in sync, and has waited long enough.
    Fit,
    /// It is too early to tell, so a voter keeps its vote and a spare gets none.
    Pending,
    /// It is silent or impaired, and not expected back soon.
    Lost,
}

/// What the planner knows of a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) id: u64,
    pub(crate) role: Role,
    pub(crate) condition: Condition,
    /// Members that may fail together have the same number.
    pub(crate) zone: u64,
    /// It is about to be removed.
    pub(crate) is_leaving: bool,
}

impl Candidate {
    fn votes(&self) -> bool {
        self.role != Role::Spare
    }

    fn may_vote(&self) -> bool {
        !self.is_leaving && (self.votes() || self.condition == Condition::Fit)
    }

    /// An impaired leader keeps its vote until another member has taken over.
    fn is_lost(&self) -> bool {
        self.condition == Condition::Lost && self.role != Role::Leader
    }
}

/// Why a member gains or loses its vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    Lost,
    Leaving,
    Surplus,
    Replacement,
    Growth,
    Zones,
}

impl Reason {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Lost => "it is down or impaired",
            Self::Leaving => "it is being removed",
            Self::Surplus => "there are enough voters without it",
            Self::Replacement => "it takes the place of another voter",
            Self::Growth => "enough members are healthy for more voters",
            Self::Zones => "any one zone may then fail",
        }
    }
}

/// One change of the voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The voters afterwards.
    pub(crate) voters: BTreeSet<u64>,
    /// The members whose role changes.
    pub(crate) reasons: Vec<(u64, Reason)>,
}

/// How many of so many members vote when all are healthy. The others are spares.
pub fn voters_among(members: usize) -> usize {
    match members {
        ..FEW_VOTERS => members,
        FEW_VOTERS..MANY_VOTERS => FEW_VOTERS,
        MANY_VOTERS.. => MANY_VOTERS,
    }
}

/// How many healthy members vote so that any one zone may fail; `None` if no choice allows that. `zones` has each member's zone.
pub fn voters_across(zones: &[&str]) -> Option<usize> {
    let healthy = |(id, zone): (usize, &&str)| Candidate {
        id: id as u64,
        role: Role::Voter,
        condition: Condition::Fit,
        zone: zones.iter().position(|other| other == zone).unwrap_or(id) as u64,
        is_leaving: false,
    };
    let members = Vec::from_iter(zones.iter().enumerate().map(healthy));

    let voters = best_spread(&Vec::from_iter(&members), voters_among(members.len()))?;
    Some(voters.len())
}

/// The change that is due and safe, if any. Among equal members, the earlier one gets the vote.
pub(crate) fn plan(members: &[Candidate]) -> Option<Plan> {
    let before: BTreeSet<u64> = members.iter().filter(|member| member.votes()).map(|member| member.id).collect();

    let mut ranked: Vec<&Candidate> = members.iter().filter(|member| member.may_vote()).collect();
    ranked.sort_by_key(|member| (member.is_lost(), member.role, member.condition));
    let count = voter_count(members);
    let by_rank: BTreeSet<u64> = ranked.iter().take(count).map(|member| member.id).collect();

    let spread = best_spread(&ranked, count);
    let is_for_zones = spread.as_ref().is_some_and(|spread| *spread != by_rank);
    let voters = spread.unwrap_or(by_rank);

    // Joint consensus commits nothing without a majority of both.
    if voters == before || !has_fit_majority(members, &before) || !has_fit_majority(members, &voters) {
        return None;
    }
    if trades_fit_for_pending(members, &voters) {
        return None;
    }

    let grows = voters.len() > before.len();
    let changed = members.iter().filter(|member| member.votes() != voters.contains(&member.id));
    let reasons = changed.map(|member| (member.id, reason(member, grows, is_for_zones))).collect();
    Some(Plan { voters, reasons })
}

fn voter_count(members: &[Candidate]) -> usize {
    let current = members.iter().filter(|member| member.votes()).count();
    let staying = members.iter().filter(|member| !member.is_leaving).count();
    let eligible = members.iter().filter(|member| member.may_vote()).count();
    let available = members.iter().filter(|member| member.may_vote() && !member.is_lost()).count();

    // Two voters can lose neither, so a single one waits for the third member if there is one.
    if current == 1 && eligible < FEW_VOTERS && staying >= FEW_VOTERS {
        return 1;
    }

    // Four of five tolerate one more failure, as three of three do. The fifth counts again as soon as it returns.
    if current >= MANY_VOTERS && eligible >= MANY_VOTERS && available == MANY_VOTERS - 1 {
        return MANY_VOTERS;
    }

    // Lost voters fill the places for which there is nobody else.
    voters_among(available).max(eligible.min(FEW_VOTERS))
}

/// Three voters that survive the loss of any zone are better than five that do not.
fn best_spread(ranked: &[&Candidate], count: usize) -> Option<BTreeSet<u64>> {
    across_zones(ranked, count).or_else(|| across_zones(ranked, count.min(FEW_VOTERS)))
}

/// The best so many voters that keep a majority without any one zone, if there are such.
fn across_zones(ranked: &[&Candidate], count: usize) -> Option<BTreeSet<u64>> {
    let (lost, available): (Vec<&Candidate>, Vec<&Candidate>) = ranked.iter().partition(|member| member.is_lost());
    let needed = available.len().min(count);
    let per_zone_max = needed.checked_sub(count / 2 + 1)?;

    let mut chosen: Vec<&Candidate> = Vec::new();
    for member in available {
        if chosen.iter().filter(|other| other.zone == member.zone).count() < per_zone_max {
            chosen.push(member);
        }
    }
    (chosen.len() >= needed).then(|| chosen.into_iter().chain(lost).take(count).map(|member| member.id).collect())
}

/// Whether a healthy voter would lose its vote while one that may be down keeps it.
fn trades_fit_for_pending(members: &[Candidate], voters: &BTreeSet<u64>) -> bool {
    let staying = || members.iter().filter(|member| member.votes() && !member.is_leaving);
    let demotes_fit = staying().any(|member| member.condition == Condition::Fit && !voters.contains(&member.id));
    demotes_fit && staying().any(|member| member.condition == Condition::Pending && voters.contains(&member.id))
}

fn has_fit_majority(members: &[Candidate], voters: &BTreeSet<u64>) -> bool {
    let fit = members.iter().filter(|member| voters.contains(&member.id) && member.condition == Condition::Fit);
    fit.count() > voters.len() / 2
}

fn reason(member: &Candidate, grows: bool, is_for_zones: bool) -> Reason {
    match member.role {
        Role::Spare if grows => Reason::Growth,
        _ if member.is_leaving => Reason::Leaving,
        _ if member.is_lost() => Reason::Lost,
        _ if is_for_zones => Reason::Zones,
        Role::Spare => Reason::Replacement,
        _ => Reason::Surplus,
    }
}
