//! [`Store`], the public handle of a member.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, atomic::Ordering},
};

use proto::{
    etcdserverpb::{
        CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest,
        LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse,
        LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, PutRequest, PutResponse, RangeRequest,
        RangeResponse, ResponseHeader, TxnRequest, TxnResponse,
    },
    raftpb::{CommandResponse, command, command_response},
};
use tokio::sync::watch;

use crate::{
    command::{
        FIRST_FEATURE_LEVEL, TIE_BREAKER_LEVEL, is_brief_txn, is_read_only, is_serializable, validate_range,
        validate_txn,
    },
    config::{Config, Owner, Tls},
    consensus::{
        divergence::WritesInDoubt,
        leadership::Leadership,
        peer_probe,
        proposals::{Proposal, TIMEOUT},
    },
    env::ClientFilter,
    error::{Error, start::TlsError},
    maintenance::physical_compaction::forget_compacted,
    member::{Inner, removal::RemovalReason, status::Status},
    membership::{JoinOptions, Member, Request},
    raft::type_config::MemberInfo,
    state_machine::{
        View,
        lease::FIXED_IDS,
        watch::{WatchRange, WatchStream},
    },
};

/// A running member. Clones are the same member.
#[derive(Clone)]
pub struct Store {
    pub(crate) inner: Arc<Inner>,
}

/// Proposes a command of one kind, and takes the answer of that kind out of the response. Errors return from the caller.
macro_rules! propose {
    ($store:ident, $kind:ident($request:expr), $proposal:expr) => {
        match $store.inner.replica.propose(command::Body::$kind($request), $proposal).await? {
            CommandResponse { body: Some(command_response::Body::$kind(answer)) } => answer,
            other => return Err(Error::Internal(format!("a response of the wrong kind: {other:?}"))),
        }
    };
}

impl Store {
    /// Hands leadership over, if this member has it and somebody can take it; returns once that is done or has failed.
    pub async fn resign(&self) {
        self.inner.replica.resign().await;
    }

    /// Stops the member; if it leads, another one does first.
    pub async fn shutdown(&self) {
        self.inner.retire().await;
    }

    /// Stops at once, as a crash would: nobody is told.
    pub async fn halt(&self) {
        self.inner.halt().await;
    }

    /// Returns once the member has stopped, by request or because it cannot go on.
    pub async fn stopped(&self) {
        self.inner.replica.shutdown.cancelled().await;
    }

    /// Why this member belongs to its group no more, if so: it has stopped then, and does not start again.
    pub fn removal_reason(&self) -> Option<RemovalReason> {
        *self.inner.removal_reason.borrow()
    }

    /// The writes that the cluster may have lost, if this member left while the leader's history contradicted its own.
    pub fn writes_in_doubt(&self) -> Option<&WritesInDoubt> {
        self.inner.writes_in_doubt.get()
    }

    /// Writes what this member has to a file: all of it, durably, or nothing. Blocks.
    pub fn save_snapshot(&self, file: &Path) -> std::io::Result<u64> {
        self.check_sound().map_err(std::io::Error::other)?;
        let Config { cluster_id, member_id, .. } = self.inner.replica.config;
        crate::storage::snapshot::save(
            &*self.inner.replica.env.disk,
            file,
            self.view(),
            Owner { cluster_id, member_id },
        )
    }

    /// Reads keys; linearizable unless the request says serializable.
    pub async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Error> {
        validate_range(&request)?;
        self.check_sound()?;
        if !request.serializable {
            self.inner.replica.read_barrier(TIMEOUT).await?;
        }
        let view = self.view();
        let mut response = self.read(view.is_brief_range(&request), move || view.range(&request)).await?;
        self.inner.replica.state.operations().ranges.fetch_add(1, Ordering::Relaxed);
        self.sign(&mut response.header);
        Ok(response)
    }

    /// Heartbeats do not wait for a read that may take long.
    async fn read<T: Send + 'static>(
        &self,
        is_brief: bool,
        read: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        if is_brief {
            return read();
        }
        self.inner.replica.env.threads.run(read).await.map_err(|error| Error::Internal(error.to_string()))?
    }

    /// Applies a transaction; one that only reads does not touch the log.
    pub async fn txn(&self, request: TxnRequest, proposal: Proposal) -> Result<TxnResponse, Error> {
        let mut response = if is_read_only(&request) {
            validate_txn(&request)?;
            self.check_sound()?;
            if !is_serializable(&request) {
                self.inner.replica.read_barrier(proposal.timeout).await?;
            }
            let view = self.view();
            let response = self.read(is_brief_txn(&request), move || view.txn(&request)).await?;
            self.inner.replica.state.operations().count_txn(&response);
            response
        } else {
            propose!(self, Txn(request), proposal)
        };
        self.sign(&mut response.header);
        Ok(response)
    }

    /// Writes one key.
    pub async fn put(&self, request: PutRequest, proposal: Proposal) -> Result<PutResponse, Error> {
        let mut response = propose!(self, Put(request), proposal);
        self.sign(&mut response.header);
        Ok(response)
    }

    /// Deletes keys.
    pub async fn delete_range(
        &self,
        request: DeleteRangeRequest,
        proposal: Proposal,
    ) -> Result<DeleteRangeResponse, Error> {
        let mut response = propose!(self, DeleteRange(request), proposal);
        self.sign(&mut response.header);
        Ok(response)
    }

    /// Forgets what was before a revision. A `physical` compaction is answered when nothing of it is left; otherwise what is
    /// left goes step by step with the commands that follow.
    pub async fn compact(&self, request: CompactionRequest) -> Result<CompactionResponse, Error> {
        let physical = request.physical;
        let mut response = propose!(self, Compaction(request), Proposal::default());
        if physical {
            forget_compacted(&self.inner.replica).await?;
        }
        self.sign(&mut response.header);
        Ok(response)
    }

    /// Grants a lease; its id is drawn here when the request has none.
    pub async fn lease_grant(&self, mut request: LeaseGrantRequest) -> Result<LeaseGrantResponse, Error> {
        if FIXED_IDS.contains(&request.id) {
            return Err(Error::Invalid(format!("the lease IDs {FIXED_IDS:x?} are reserved: choose another, or 0")));
        }
        while request.id == 0 || FIXED_IDS.contains(&request.id) {
            request.id = (self.inner.replica.env.identifier() >> 1).cast_signed();
        }
        let mut response = propose!(self, LeaseGrant(request), Proposal::default());
        self.sign(&mut response.header);
        Ok(response)
    }

    /// Grants a lease that cannot be renewed, and whose time goes on across changes of leader. Returns its id.
    pub async fn lease_grant_fixed(&self, ttl: i64) -> Result<i64, Error> {
        let offset = self.inner.replica.env.identifier().cast_signed() & (FIXED_IDS.end() - FIXED_IDS.start());
        let request = LeaseGrantRequest { id: FIXED_IDS.start() + offset, ttl };
        let response = propose!(self, LeaseGrant(request), Proposal::default());
        Ok(response.id)
    }

    /// Ends a lease, and deletes its keys.
    pub async fn lease_revoke(&self, id: i64) -> Result<LeaseRevokeResponse, Error> {
        let mut response = propose!(self, LeaseRevoke(LeaseRevokeRequest { id }), Proposal::default());
        self.sign(&mut response.header);
        Ok(response)
    }

    /// Renews a lease; its time to live is 0 when there is no such lease.
    pub async fn lease_keep_alive(&self, id: i64) -> Result<LeaseKeepAliveResponse, Error> {
        // The header comes first: a client that is told revision r must not find the lease gone at a revision below it.
        let header = Some(self.header());
        let ttl = self.inner.cluster.lessor.keep_alive(id, TIMEOUT).await?.unwrap_or(0);
        Ok(LeaseKeepAliveResponse { header, id, ttl })
    }

    /// What a lease has left.
    pub async fn lease_time_to_live(&self, request: LeaseTimeToLiveRequest) -> Result<LeaseTimeToLiveResponse, Error> {
        let remaining = self.inner.cluster.manage(Request::LeaseRemaining { id: request.id }, TIMEOUT).await?;
        self.inner.replica.read_barrier(TIMEOUT).await?;
        let view = self.view();
        let lease = view.lease(request.id);
        Ok(LeaseTimeToLiveResponse {
            header: Some(self.header()),
            id: request.id,
            ttl: if lease.is_some() { remaining } else { -1 },
            granted_ttl: lease.map_or(0, |lease| lease.ttl),
            keys: if request.keys { view.lease_keys(request.id) } else { Vec::new() },
        })
    }

    /// All leases.
    pub async fn leases(&self) -> Result<LeaseLeasesResponse, Error> {
        self.inner.replica.read_barrier(TIMEOUT).await?;
        let leases = self.view().leases().into_iter().map(|lease| LeaseStatus { id: lease.id }).collect();
        Ok(LeaseLeasesResponse { header: Some(self.header()), leases })
    }

    /// Proposes any other command.
    pub async fn propose(&self, body: command::Body, proposal: Proposal) -> Result<CommandResponse, Error> {
        self.inner.replica.propose(body, proposal).await
    }

    /// A barrier: after it `view` holds every write acknowledged before the call. The revision is that view's.
    pub async fn read_index(&self) -> Result<i64, Error> {
        self.inner.replica.read_barrier(TIMEOUT).await?;
        Ok(self.view().revision())
    }

    /// [`Error::Corrupt`] while this member's state differs from the leader's: whoever shows a view or events to others asks first.
    pub fn check_sound(&self) -> Result<(), Error> {
        self.inner.replica.check_sound()
    }

    /// What this member has applied, without a barrier.
    pub fn view(&self) -> View {
        self.inner.replica.state.view()
    }

    /// Starts a watch on this member.
    pub fn watch(&self, range: WatchRange) -> WatchStream {
        self.inner.replica.state.watch(range)
    }

    /// Who leads, now and from now on.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.replica.leadership.clone()
    }

    /// Whether this member is in contact with a quorum, now and from now on. It stays true during an ordinary election, and turns
    /// false within a second of a partition. It no longer changes once the member has stopped.
    pub fn quorum(&self) -> watch::Receiver<bool> {
        self.inner.replica.peers.quorum.subscribe()
    }

    /// Whether this member is running and in contact with a quorum: see [`Store::quorum`].
    pub fn has_quorum(&self) -> bool {
        !self.inner.replica.shutdown.is_cancelled() && *self.quorum().borrow()
    }

    /// Whether this member's disk holds up its requests, while another member's is at least four times as fast.
    pub fn lags_on_its_disk(&self) -> bool {
        self.inner.replica.lags_on_its_disk()
    }

    /// What this member says about itself.
    pub fn status(&self) -> Status {
        self.inner.status()
    }

    /// The cluster's feature level: every member understands it. It never falls, and rises only by [`Store::commit_feature_level`].
    pub fn feature_level(&self) -> u32 {
        self.inner.replica.feature_level()
    }

    /// Raises the cluster's feature level to the highest that all members' programs have, and returns it. Only the leader can, and
    /// every member must respond. Afterwards, a program of a lower level no longer starts.
    pub async fn commit_feature_level(&self) -> Result<u32, Error> {
        crate::membership::feature_level::commit(&self.inner.cluster).await
    }

    /// Fails unless the cluster is at this feature level or above; the error names the members to upgrade. Proposals are checked
    /// in any case. Call this before storing a value that the programs of a lower level cannot read.
    pub async fn require_feature_level(&self, level: u32) -> Result<(), Error> {
        self.inner.replica.require_feature_level(level).await
    }

    /// The members, as this one knows them.
    pub fn members(&self) -> Vec<Member> {
        self.inner.cluster.members()
    }

    /// Adds a member as a learner; it gets a vote by itself once it has caught up and the cluster needs it. The caller
    /// vouches that its program has this member's feature level.
    pub async fn member_add(
        &self,
        id: u64,
        name: String,
        peer_urls: Vec<String>,
        client_urls: Vec<String>,
    ) -> Result<(), Error> {
        let options = JoinOptions { replaces: None, feature_level: Some(self.inner.replica.features.level) };
        self.member_join(Member { id, name, peer_urls, client_urls, learner: true, tie_breaker: false }, options).await
    }

    /// Adds a member that states its own feature level. One below the [cluster's level](Store::feature_level) is refused.
    pub async fn member_join(&self, member: Member, options: JoinOptions) -> Result<(), Error> {
        let Member { id, name, peer_urls, client_urls, tie_breaker, .. } = member;
        if tie_breaker {
            self.require_feature_level(TIE_BREAKER_LEVEL).await?;
        }

        let replaces = options.replaces;
        let info = MemberInfo { name, peer_urls, client_urls, replaces, feature_level: None, tie_breaker };
        let info = info.at_feature_level(options.feature_level.unwrap_or(FIRST_FEATURE_LEVEL));
        self.change_members(Request::Add { id, info }).await
    }

    /// Removes a member, for good: its id is not used again.
    pub async fn member_remove(&self, id: u64) -> Result<(), Error> {
        self.change_members(Request::Remove { id }).await
    }

    /// Gives a learner its vote without the usual wait, if the cluster needs it.
    pub async fn member_promote(&self, id: u64) -> Result<(), Error> {
        self.change_members(Request::Promote { id }).await
    }

    /// Changes where a member is reached; an empty list leaves its URLs as they are.
    pub async fn member_update(&self, id: u64, peer_urls: Vec<String>, client_urls: Vec<String>) -> Result<(), Error> {
        let info = MemberInfo { peer_urls, client_urls, ..MemberInfo::default() };
        self.change_members(Request::Update { id, info }).await
    }

    /// Has the leader change the membership, and waits until [`Store::members`] shows that. The leader may commit the change
    /// without this member, and it stands even if the wait fails.
    async fn change_members(&self, request: Request) -> Result<(), Error> {
        let is_leaving = matches!(request, Request::Remove { id } if id == self.inner.replica.id());
        self.inner.cluster.manage(request, TIMEOUT * 2).await?;

        // A removed member receives no further entries.
        if !is_leaving && let Err(error) = self.read_index().await {
            tracing::debug!(%error, "this member has not yet seen its change of the membership");
        }
        Ok(())
    }

    /// Looks for members, by their names, at the peer URLs where they are said to be now. When all of them have moved while they
    /// were down, each knows only where the others were. What a member says about itself counts more.
    pub fn look_for(&self, moved: BTreeMap<String, String>) {
        self.inner.replica.spawn(peer_probe::look_for(self.inner.replica.clone(), moved));
    }

    /// Has another member lead.
    pub async fn move_leader(&self, to: u64) -> Result<(), Error> {
        self.inner.cluster.manage(Request::MoveLeader { to }, TIMEOUT * 2).await.map(drop)
    }

    /// Closes the connections to the client port whose certificate the filter refuses, and refuses such ones from now on.
    pub fn set_client_filter(&self, accepts: ClientFilter) {
        self.inner.replica.env.network.set_client_filter(accepts);
    }

    /// Presents another certificate and trusts other CAs, from the next connection on.
    pub fn replace_certificate(&self, tls: &Tls) -> Result<(), TlsError> {
        self.inner.replica.env.network.replace_certificate(tls)
    }

    /// The header of an answer given now.
    pub fn header(&self) -> ResponseHeader {
        self.header_at(self.view().revision())
    }

    /// A header with this revision.
    pub(crate) fn header_at(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.inner.replica.config.cluster_id,
            member_id: self.inner.replica.config.member_id,
            revision,
            raft_term: self.inner.replica.leadership.borrow().term,
        }
    }

    /// Says who answered; the revision is the answer's own.
    pub(crate) fn sign(&self, header: &mut Option<ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        *header = Some(self.header_at(revision));
    }
}
