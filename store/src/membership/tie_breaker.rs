//! The rules that keep a tie-breaker from being the only member that could lead (docs/decisions/0178).

use std::collections::BTreeMap;

use super::{Cluster, Member, found_within};
use crate::{consensus::progress::ALIVE, error::Error, raft::type_config::MemberInfo};

/// Refuses a second tie-breaker, since two could be a quorum in which nobody serves.
pub(super) fn admit(new: &MemberInfo, members: &BTreeMap<u64, MemberInfo>) -> Result<(), Error> {
    let stays = |id: u64| new.replaces != Some(id);
    match members.iter().find(|(id, member)| new.tie_breaker && member.tie_breaker && stays(**id)) {
        Some((_, MemberInfo { name, .. })) => {
            Err(Error::Invalid(format!("a cluster has at most one tie-breaker: remove {name} first")))
        }
        None => Ok(()),
    }
}

impl Cluster {
    /// Refuses a removal that would leave the tie-breaker without a member to hand leadership to.
    pub(super) async fn check_another_can_lead(&self, leaving: &Member) -> Result<(), Error> {
        let mut remaining = self.members();
        remaining.retain(|member| member.id != leaving.id);
        // Only the leader knows who responds. Any other member passes the request on.
        let tie_breaker = remaining.iter().find(|member| member.tie_breaker && self.replica.leads());
        let Some(tie_breaker) = tie_breaker.filter(|_| !leaving.tie_breaker) else { return Ok(()) };

        let can_lead = |member: &&Member| !member.tie_breaker && self.replica.is_alive(member.id);
        match found_within(ALIVE, || remaining.iter().find(can_lead)).await {
            Some(_) => Ok(()),
            None => Err(Error::Invalid(format!(
                "without {}, only the tie-breaker {} would respond, which serves nobody: start or add another member first",
                leaving.name, tie_breaker.name
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tie_breaker_joins_only_in_the_place_of_the_present_one() {
        let info = |tie_breaker, replaces| MemberInfo { tie_breaker, replaces, ..MemberInfo::default() };
        let members = BTreeMap::from([(1, info(false, None)), (2, info(true, None))]);

        assert!(admit(&info(false, None), &members).is_ok());
        assert!(admit(&info(true, Some(2)), &members).is_ok());
        assert!(admit(&info(true, Some(1)), &members).is_err());
        assert!(admit(&info(true, None), &members).is_err());
    }

    #[test]
    fn the_mark_of_format_35_is_read_and_written() {
        let stored = r#"{"name":"t","peer_urls":[],"client_urls":[],"feature_level":3,"tie_breaker":true}"#;
        let info: MemberInfo = serde_json::from_str(stored).unwrap();

        assert!(info.tie_breaker);
        assert_eq!(serde_json::to_string(&info).unwrap(), stored);
    }
}
