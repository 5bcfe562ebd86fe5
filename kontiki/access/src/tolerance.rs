//! How many masters, and which zones, may fail before the quorum is lost.

use std::collections::BTreeSet;

use serde::Serialize;

use crate::store_report::MemberReport;

/// What the voters tolerate at this moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Tolerance {
    /// How many more voters may fail at once; `None` without a quorum.
    pub may_fail: Option<usize>,
    /// The zones whose loss would take the quorum.
    pub vital_zones: BTreeSet<String>,
}

impl Tolerance {
    /// Judges all members of a cluster.
    pub fn of(members: &[MemberReport]) -> Self {
        let needed = members.iter().filter(|member| member.voter).count() / 2 + 1;
        let up = || members.iter().filter(|member| member.is_in_quorum());
        let may_fail = up().count().checked_sub(needed);

        let is_vital = |zone: &&String| {
            let in_zone = up().filter(|member| member.zone.as_ref() == Some(zone)).count();
            may_fail.is_some_and(|may_fail| in_zone > may_fail)
        };
        let vital_zones = up().filter_map(|member| member.zone.as_ref()).filter(is_vital).cloned().collect();
        Self { may_fail, vital_zones }
    }

    /// Says which zones may fail, unless there is no quorum or no master has a zone.
    pub fn about_zones(members: &[MemberReport]) -> Option<String> {
        let Self { may_fail, vital_zones } = Self::of(members);
        may_fail.filter(|_| members.iter().any(|member| member.zone.is_some()))?;
        if vital_zones.is_empty() {
            return Some("any one zone may fail".to_owned());
        }
        Some(format!("the loss of zone {} takes the quorum", Vec::from_iter(vital_zones).join(" or ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store_report::Role;

    /// A zone's letter for each master: in upper case for a voter, and followed by `!` if it is down. `-` votes without a zone.
    fn members(layout: &str) -> Vec<MemberReport> {
        let member = |word: &str| MemberReport {
            voter: word.to_uppercase() == word,
            zone: Some(word[..1].to_lowercase()).filter(|zone| zone != "-"),
            role: if word.ends_with('!') { Role::Silent } else { Role::Follower },
            ..MemberReport::default()
        };
        layout.split(' ').map(member).collect()
    }

    #[test]
    fn a_zone_is_vital_if_the_voters_elsewhere_are_no_majority() {
        for (layout, may_fail, zones) in [
            ("- - -", Some(1), None),
            ("A B C a", Some(1), Some("any one zone may fail")),
            ("A A - b", Some(1), Some("the loss of zone a takes the quorum")),
            ("A A B B C", Some(2), Some("any one zone may fail")),
            ("A A B B C!", Some(1), Some("the loss of zone a or b takes the quorum")),
            ("A B! C!", None, None),
        ] {
            let members = members(layout);
            assert_eq!(Tolerance::of(&members).may_fail, may_fail, "{layout}");
            assert_eq!(Tolerance::about_zones(&members).as_deref(), zones, "{layout}");
        }
    }
}
