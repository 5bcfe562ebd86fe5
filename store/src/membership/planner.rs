//! Chooses the voters: a pure function of the members' roles and health (docs/decisions/0176).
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
}

impl Reason {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Lost => "it is silent or impaired",
            Self::Leaving => "it is being removed",
            Self::Surplus => "there are enough voters without it",
            Self::Replacement => "it takes the place of another voter",
            Self::Growth => "enough members are healthy for more voters",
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

/// The change that is due and safe, if any. Among equal members, the earlier one gets the vote.
pub(crate) fn plan(members: &[Candidate]) -> Option<Plan> {
    let before: BTreeSet<u64> = members.iter().filter(|member| member.votes()).map(|member| member.id).collect();

    let mut ranked: Vec<&Candidate> = members.iter().filter(|member| member.may_vote()).collect();
    ranked.sort_by_key(|member| (member.is_lost(), member.role, member.condition));
    let voters: BTreeSet<u64> = ranked.iter().take(voter_count(members)).map(|member| member.id).collect();

    // Joint consensus commits nothing without a majority of both.
    if voters == before || !has_fit_majority(members, &before) || !has_fit_majority(members, &voters) {
        return None;
    }

    let grows = voters.len() > before.len();
    let changed = members.iter().filter(|member| member.votes() != voters.contains(&member.id));
    let reasons = changed.map(|member| (member.id, reason(member, grows))).collect();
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

fn has_fit_majority(members: &[Candidate], voters: &BTreeSet<u64>) -> bool {
    let fit = members.iter().filter(|member| voters.contains(&member.id) && member.condition == Condition::Fit);
    fit.count() > voters.len() / 2
}

fn reason(member: &Candidate, grows: bool) -> Reason {
    match member.role {
        Role::Spare if grows => Reason::Growth,
        Role::Spare => Reason::Replacement,
        _ if member.is_leaving => Reason::Leaving,
        _ if member.is_lost() => Reason::Lost,
        _ => Reason::Surplus,
    }
}
