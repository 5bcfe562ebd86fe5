//! etcd's Cluster service.

use std::collections::BTreeSet;

use openraft::rt::watch::WatchReceiver as _;
use proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest, MemberUpdateResponse,
    cluster_server::Cluster,
};
use tonic::{Request, Response};

use super::{Reply, Service};
use crate::{error::Error, membership, raft::type_config::MemberInfo};

impl Service {
    fn members(&self) -> Vec<Member> {
        let metrics = self.store.inner.replica.raft.server_metrics();
        reported_members(metrics.borrow_watched().membership_config.membership())
    }

    /// The voters, or during joint consensus the previous and the next ones.
    pub(super) fn voter_sets(&self) -> Vec<BTreeSet<u64>> {
        let metrics = self.store.inner.replica.raft.server_metrics();
        metrics.borrow_watched().membership_config.membership().get_joint_config().clone()
    }
}

/// A new voter is reported as a learner until joint consensus has ended. Until then the previous voters must agree to
/// everything, so it cannot make up for the loss of one, and whoever waits for high availability must go on waiting.
fn reported_members(membership: &openraft::Membership<u64, MemberInfo>) -> Vec<Member> {
    let previous_voters = membership.get_joint_config().first();
    let reported = |member: membership::Member| Member {
        id: member.id,
        name: member.name,
        peer_urls: member.peer_urls,
        client_urls: member.client_urls,
        is_learner: previous_voters.is_none_or(|voters| !voters.contains(&member.id)),
    };
    membership::listed(membership).into_iter().map(reported).collect()
}

#[tonic::async_trait]
impl Cluster for Service {
    /// Adds a learner. It gets its vote when it has caught up and is needed, whatever the request says.
    async fn member_add(&self, request: Request<MemberAddRequest>) -> Reply<MemberAddResponse> {
        let peer_urls = request.into_inner().peer_urls;
        check_urls(&peer_urls)?;
        let id = self.store.inner.replica.env.identifier();
        let member = Member { id, peer_urls: peer_urls.clone(), is_learner: true, ..Member::default() };
        self.store.member_add(id, String::new(), peer_urls, Vec::new()).await?;
        let members = self.members();
        Ok(Response::new(MemberAddResponse { header: Some(self.store.header()), member: Some(member), members }))
    }

    async fn member_remove(&self, request: Request<MemberRemoveRequest>) -> Reply<MemberRemoveResponse> {
        let id = request.into_inner().id;
        self.store.member_remove(id).await?;
        // A member that removes itself still finds itself in its list.
        let mut members = self.members();
        members.retain(|member| member.id != id);
        Ok(Response::new(MemberRemoveResponse { header: Some(self.store.header()), members }))
    }

    async fn member_update(&self, request: Request<MemberUpdateRequest>) -> Reply<MemberUpdateResponse> {
        let MemberUpdateRequest { id, peer_urls } = request.into_inner();
        check_urls(&peer_urls)?;
        let others = self.store.members().into_iter().filter(|member| member.id != id);
        if others.flat_map(|member| member.peer_urls).any(|url| peer_urls.contains(&url)) {
            return Err(Error::PeerUrlExists.into());
        }
        self.store.member_update(id, peer_urls, Vec::new()).await?;
        let members = self.members();
        Ok(Response::new(MemberUpdateResponse { header: Some(self.store.header()), members }))
    }

    async fn member_list(&self, request: Request<MemberListRequest>) -> Reply<MemberListResponse> {
        if request.into_inner().linearizable {
            self.store.read_index().await?;
        }
        Ok(Response::new(MemberListResponse { header: Some(self.store.header()), members: self.members() }))
    }

    async fn member_promote(&self, request: Request<MemberPromoteRequest>) -> Reply<MemberPromoteResponse> {
        self.store.member_promote(request.into_inner().id).await?;
        let members = self.members();
        Ok(Response::new(MemberPromoteResponse { header: Some(self.store.header()), members }))
    }
}

/// A member is reached at an address, over TLS, and nothing below it.
fn check_urls(urls: &[String]) -> Result<(), Error> {
    let is_url = |url: &String| {
        let address = url.trim().strip_prefix("https://").and_then(|address| address.rsplit_once(':'));
        address.is_some_and(|(host, port)| !host.is_empty() && !host.contains('/') && port.parse::<u16>().is_ok())
    };
    if !urls.is_empty() && urls.iter().all(is_url) { Ok(()) } else { Err(Error::BadMemberUrls) }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn learners(configs: &[&[u64]]) -> Vec<u64> {
        let configs = configs.iter().map(|voters| BTreeSet::from_iter(voters.iter().copied())).collect();
        let nodes = BTreeMap::from([1, 2, 3].map(|id| (id, MemberInfo::default())));
        let members = reported_members(&openraft::Membership::new(configs, nodes).unwrap());
        members.iter().filter(|member| member.is_learner).map(|member| member.id).collect()
    }

    #[test]
    fn a_promoted_member_is_a_learner_until_joint_consensus_has_ended() {
        assert_eq!(learners(&[&[1]]), [2, 3]);
        assert_eq!(learners(&[&[1], &[1, 2, 3]]), [2, 3]);
        assert_eq!(learners(&[&[1, 2, 3]]), [0; 0]);
        assert_eq!(learners(&[&[1, 2, 3], &[1]]), [0; 0]);
    }
}
