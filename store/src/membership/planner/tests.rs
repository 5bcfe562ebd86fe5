//! The planner in examples, and against a search through every set of voters.

use std::cmp::Reverse;

use super::*;

/// A member as a letter. Voters are `V` (fit), `P` (pending) and `X` (lost), and spares the same in lower case. The first one leads.
fn members(letters: &str, leaving: Option<u64>) -> Vec<Candidate> {
    let member = |(id, letter): (u64, char)| Candidate {
        id,
        role: match letter {
            _ if id == 0 => Role::Leader,
            'A'..='Z' => Role::Voter,
            _ => Role::Spare,
        },
        condition: match letter.to_ascii_uppercase() {
            'V' => Condition::Fit,
            'P' => Condition::Pending,
            _ => Condition::Lost,
        },
        is_leaving: leaving == Some(id),
    };
    (0..).zip(letters.chars()).map(member).collect()
}

#[test]
fn each_change_has_its_reason() {
    use Reason::{Growth, Leaving, Lost, Replacement, Surplus};
    let cases: [(&str, Option<u64>, &[_], &str); 16] = [
        ("Vv", None, &[(1, Growth)], "two members both vote"),
        ("Vvp", None, &[], "the second waits for the third"),
        ("Vvv", None, &[(1, Growth), (2, Growth)], "three vote"),
        ("VVVv", None, &[], "the fourth is a spare"),
        ("VVPv", None, &[], "a short silence changes nothing"),
        ("VVXv", None, &[(2, Lost), (3, Replacement)], "a swap"),
        ("VVXp", None, &[], "a spare that is still waiting gets no vote"),
        ("XVVv", None, &[], "the leader keeps its vote"),
        ("VVVVX", None, &[], "three would tolerate no more"),
        ("VVVXX", None, &[(3, Lost), (4, Lost)], "three tolerate more"),
        ("VPXvv", None, &[], "the voters have no healthy majority"),
        ("VVVVVVV", None, &[(5, Surplus), (6, Surplus)], "five vote at most"),
        ("VVV", Some(2), &[(2, Leaving)], "only a removal leaves two"),
        ("VVX", Some(1), &[], "the remaining voters would have no healthy majority"),
        ("Vv", Some(0), &[(0, Leaving), (1, Replacement)], "the only vote is passed on"),
        ("V", Some(0), &[], "the last member stays"),
    ];
    for (letters, leaving, expected, what) in cases {
        let reasons = plan(&members(letters, leaving)).map(|plan| plan.reasons);
        assert_eq!(reasons.unwrap_or_default(), expected, "{letters}: {what}");
    }
}

/// A set of members, with one bit for each ID.
type Set = u32;

/// The rules, stated for any set of voters.
struct Rules {
    voters: Set,
    fit: Set,
    /// The leader is never among them.
    lost: Set,
    leaving: Set,
    all: Set,
}

impl Rules {
    fn of(members: &[Candidate]) -> Self {
        let set = |has: fn(&Candidate) -> bool| members.iter().filter(|it| has(it)).map(|it| 1 << it.id).sum();
        Self {
            voters: set(|it| it.role != Role::Spare),
            fit: set(|it| it.condition == Condition::Fit),
            lost: set(|it| it.condition == Condition::Lost && it.id != 0),
            leaving: set(|it| it.is_leaving),
            all: set(|_| true),
        }
    }

    fn has_majority(&self, voters: Set) -> bool {
        2 * (voters & self.fit).count_ones() > voters.count_ones()
    }

    fn allows(&self, voters: Set) -> bool {
        let staying = self.all & !self.leaving;
        let eligible = staying & (self.voters | self.fit);
        let leader = staying & 1;
        let sizes: &[u32] = match eligible.count_ones() {
            3.. => &[3, 5],
            2 if self.voters != 1 || staying.count_ones() == 2 => &[2],
            _ => &[1],
        };
        voters & !eligible == 0 && voters & leader == leader && sizes.contains(&voters.count_ones())
    }

    /// How many more may fail, then how few roles change.
    fn merit(&self, voters: Set) -> (i64, Reverse<u32>) {
        let available = (voters & !self.lost).count_ones();
        let margin = i64::from(available) - i64::from(voters.count_ones() / 2 + 1);
        (margin, Reverse((voters ^ self.voters).count_ones()))
    }

    fn check(&self, planned: Option<Set>) -> Result<(), &'static str> {
        let allowed = || (1..=self.all).filter(|voters| self.allows(*voters));
        let best = allowed().map(|voters| self.merit(voters)).max();
        let is_best = |voters: Set| self.allows(voters) && Some(self.merit(voters)) == best;
        let is_safe = |voters: Set| self.has_majority(self.voters) && self.has_majority(voters);

        match planned {
            Some(voters) if !is_safe(voters) => Err("a majority is missing"),
            Some(voters) if !is_best(voters) => Err("the voters are not the best that are allowed"),
            Some(_) if is_best(self.voters) => Err("the change gains nothing"),
            None if !is_best(self.voters) && allowed().any(|voters| is_best(voters) && is_safe(voters)) => {
                Err("a change is due")
            }
            _ => Ok(()),
        }
    }
}

/// Every leader, with every choice of up to six others. Their order only breaks ties, so each choice comes once.
fn clusters() -> Vec<String> {
    const LETTERS: &str = "xpvXPV";
    let mut clusters = Vec::from(["V", "P", "X"].map(str::to_owned));
    let mut next = 0;
    while let Some(cluster) = clusters.get(next).filter(|cluster| cluster.len() < 7).cloned() {
        let last = cluster[1..].chars().last().and_then(|letter| LETTERS.find(letter));
        clusters.extend(LETTERS[last.unwrap_or(0)..].chars().map(|letter| format!("{cluster}{letter}")));
        next += 1;
    }
    clusters
}

#[test]
fn no_search_finds_better_voters_among_up_to_seven_members() {
    let clusters = clusters();
    assert_eq!(clusters.len(), 3 * 924);

    for letters in clusters {
        let voters = (0..).zip(letters.chars()).filter(|(_, letter)| letter.is_uppercase());
        for leaving in voters.map(|(id, _)| Some(id)).chain([None]) {
            let members = members(&letters, leaving);
            let planned = plan(&members).map(|plan| plan.voters.iter().map(|id| 1 << id).sum());
            assert_eq!(Rules::of(&members).check(planned), Ok(()), "{letters} without {leaving:?}: {planned:?}");
        }
    }
}
