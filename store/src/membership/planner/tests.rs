//! The planner in examples, and against a search through every set of voters.

use std::cmp::Reverse;

use super::*;

/// A member as a letter. Voters are `V` (fit), `P` (pending) and `X` (lost), and spares the same in lower case. The first one leads.
/// Each is a zone of its own, unless a slash and a letter for each member's zone follow.
fn members(letters: &str, leaving: Option<u64>) -> Vec<Candidate> {
    let (letters, zones) = letters.split_once('/').unwrap_or((letters, "abcdefg"));
    let member = |(id, (letter, zone)): (u64, (char, u8))| Candidate {
        id,
        zone: (zone - b'a').into(),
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
    (0..).zip(letters.chars().zip(zones.bytes())).map(member).collect()
}

#[test]
fn each_change_has_its_reason() {
    use Reason::{Growth, Leaving, Lost, Replacement, Surplus, Zones};
    let cases: [(&str, Option<u64>, &[_], &str); 22] = [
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
        ("VVVv/aabc", None, &[(1, Zones), (3, Zones)], "no zone keeps two of three votes"),
        ("VVPv/aabc", None, &[], "but not while a voter that is needed may be down"),
        ("VVVv/aabb", None, &[], "one of two zones has the majority anyway"),
        ("VVVVV/aabbc", None, &[], "any of the three zones may fail"),
        ("VVVVV/aaabc", None, &[(1, Zones), (2, Zones)], "three voters survive the large zone"),
        ("VXVVV/aabbc", None, &[(1, Lost), (3, Zones)], "four of five would not survive the second zone"),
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
    pending: Set,
    zones: [Set; 7],
}

impl Rules {
    fn of(members: &[Candidate]) -> Self {
        let set = |has: fn(&Candidate) -> bool| members.iter().filter(|it| has(it)).map(|it| 1 << it.id).sum();
        let mut zones = [0; 7];
        members.iter().for_each(|it| zones[usize::try_from(it.zone).unwrap()] |= 1 << it.id);
        Self {
            zones,
            pending: set(|it| it.condition == Condition::Pending),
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

    fn is_safe(&self, voters: Set) -> bool {
        let demotes_fit = self.voters & self.fit & !self.leaving & !voters != 0;
        self.has_majority(self.voters) && self.has_majority(voters) && !(demotes_fit && voters & self.pending != 0)
    }

    /// Whether any one zone may fail, then how many more members may, then how few roles change.
    fn merit(&self, voters: Set) -> (bool, i64, Reverse<u32>) {
        let majority = i64::from(voters.count_ones() / 2 + 1);
        let margin = |gone: Set| i64::from((voters & !self.lost & !gone).count_ones()) - majority;
        let survives_zones = self.zones.iter().all(|zone| margin(*zone) >= 0);
        (survives_zones, margin(0), Reverse((voters ^ self.voters).count_ones()))
    }

    fn check(&self, planned: Option<Set>) -> Result<(), &'static str> {
        let allowed = || (1..=self.all).filter(|voters| self.allows(*voters));
        let best = allowed().map(|voters| self.merit(voters)).max();
        let is_best = |voters: Set| self.allows(voters) && Some(self.merit(voters)) == best;

        match planned {
            Some(voters) if !self.is_safe(voters) => Err("the change is not safe"),
            Some(voters) if !is_best(voters) => Err("the voters are not the best that are allowed"),
            Some(_) if is_best(self.voters) => Err("the change gains nothing"),
            None if !is_best(self.voters) && allowed().any(|voters| is_best(voters) && self.is_safe(voters)) => {
                Err("a change is due")
            }
            _ => Ok(()),
        }
    }
}

/// Every choice of up to six of these, each once: the order of members only breaks ties.
fn choices<T: Copy + Ord>(kinds: &[T]) -> Vec<Vec<T>> {
    let mut choices: Vec<Vec<T>> = vec![Vec::new()];
    let mut next = 0;
    while let Some(choice) = choices.get(next).filter(|choice| choice.len() < 6).cloned() {
        let later = kinds.iter().filter(|kind| choice.last() <= Some(*kind));
        choices.extend(later.map(|kind| [&choice[..], &[*kind]].concat()));
        next += 1;
    }
    choices
}

/// Compares the plan with the search, also with each voter leaving.
fn check_with_each_removal(letters: &str) {
    let voters = (0..).zip(letters.chars()).filter(|(_, letter)| letter.is_uppercase());
    for leaving in voters.map(|(id, _)| Some(id)).chain([None]) {
        let members = members(letters, leaving);
        let planned = plan(&members).map(|plan| plan.voters.iter().map(|id| 1 << id).sum());
        assert_eq!(Rules::of(&members).check(planned), Ok(()), "{letters} without {leaving:?}: {planned:?}");
    }
}

#[test]
fn no_search_finds_better_voters_among_up_to_seven_members() {
    let choices = choices(&['x', 'p', 'v', 'X', 'P', 'V']);
    assert_eq!(choices.len(), 924);

    for others in choices.iter().map(String::from_iter) {
        for leader in ['V', 'P', 'X'] {
            check_with_each_removal(&format!("{leader}{others}"));
        }
    }
}

#[test]
fn no_search_finds_better_voters_in_up_to_three_zones() {
    let kinds = ['v', 'X', 'P', 'V'].map(|letter| ['a', 'b', 'c'].map(|zone| (letter, zone)));
    let choices = choices(kinds.as_flattened());
    assert_eq!(choices.len(), 18_564);

    for others in choices {
        let (letters, zones): (String, String) = others.into_iter().unzip();
        check_with_each_removal(&format!("V{letters}/a{zones}"));
    }
}
