//! Membership changes. Any member accepts a request; the leader carries it out.

pub(crate) mod disk_reports;
pub(crate) mod feature_level;
pub(crate) mod planner;
mod tie_breaker;
mod voters;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::{
    ChangeMembers,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
    raft::Precondition,
    rt::watch::WatchReceiver as _,
};
use proto::raftpb::{CommandError, Frame};
use serde::{Deserialize, Serialize};

use crate::{
    consensus::{lessor::Lessor, progress::ALIVE, replica::Replica},
    env::Traffic,
    error::Error,
    membership::disk_reports::Space,
    raft::{
        network::CallKind,
        peers,
        type_config::{LogId, MemberInfo, Types},
    },
};

/// Between two looks at who is alive.
const LOOK_AGAIN: Duration = Duration::from_millis(20);
/// Between two attempts to tell the others a new address.
const ANNOUNCE_EVERY: Duration = Duration::from_millis(500);
/// How long one question to the leader may take: a membership change is two entries of the log.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

/// One member of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Drawn at random, never used again.
    pub id: u64,
    /// For people.
    pub name: String,
    /// Where the other members reach it.
    pub peer_urls: Vec<String>,
    /// Where clients reach it.
    pub client_urls: Vec<String>,
    /// It has no vote: it is new, or a spare.
    pub learner: bool,
    /// It replicates and votes like any member, but serves no client, and leads only until another voter has its log.
    pub tie_breaker: bool,
}

/// How a member joins.
#[derive(Clone, Copy, Debug, Default)]
pub struct JoinOptions {
    /// The silent member whose place it takes once it has caught up.
    pub replaces: Option<u64>,
    /// The [`FEATURE_LEVEL`](crate::command::FEATURE_LEVEL) of its program; the first level if it names none.
    pub feature_level: Option<u32>,
}

/// What the leader is asked.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    Add {
        id: u64,
        info: MemberInfo,
    },
    Remove {
        id: u64,
    },
    Promote {
        id: u64,
    },
    Update {
        id: u64,
        info: MemberInfo,
    },
    MoveLeader {
        to: u64,
    },
    LeaseRemaining {
        id: i64,
    },
    /// Whether the member belongs to the group: `Done { number: 1 }` if it does.
    Belongs {
        id: u64,
    },
    /// A member says whether its disk has little room.
    Space {
        id: u64,
        low: bool,
    },
}

/// What it says.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    Done { number: i64 },
    NotLeader,
    Refused { kind: u32, message: String, detail: i64 },
}

/// Why the leader did not do it.
enum Failure {
    NotLeader,
    /// Another change is under way, or the leader has only just been elected.
    Busy,
    Refused(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

impl From<RaftError<Types, ClientWriteError<Types>>> for Failure {
    fn from(error: RaftError<Types, ClientWriteError<Types>>) -> Self {
        match error {
            RaftError::Fatal(_) => Self::Refused(Error::Stopped),
            RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => match error {
                ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_) => Self::Busy,
                ChangeMembershipError::EmptyMembership(_) => Self::Refused(Error::NotEnoughStartedMembers),
                ChangeMembershipError::LearnerNotFound(_) => Self::Refused(Error::MemberNotFound),
                error => Self::Refused(Error::Internal(error.to_string())),
            },
            RaftError::APIError(ClientWriteError::PreconditionFailed(_)) => Self::Busy,
            RaftError::APIError(_) => Self::NotLeader,
        }
    }
}

/// The members of a membership, in the order of their ids.
pub(crate) fn listed(membership: &openraft::Membership<u64, MemberInfo>) -> Vec<Member> {
    let voters: BTreeSet<u64> = membership.voter_ids().collect();
    let member = |(id, info): (&u64, &MemberInfo)| Member {
        id: *id,
        name: info.name.clone(),
        peer_urls: info.peer_urls.clone(),
        client_urls: info.client_urls.clone(),
        learner: !voters.contains(id),
        tie_breaker: info.tie_breaker,
    };
    membership.nodes().map(member).collect()
}

/// Membership changes, and the other requests that members forward to the leader.
pub(crate) struct Cluster {
    pub(crate) replica: Arc<Replica>,
    pub(crate) lessor: Lessor,
    pub(crate) space: Space,
}

impl Cluster {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        Self { lessor: Lessor::new(replica.clone()), space: Space::default(), replica }
    }

    /// All members, in the order of their ids.
    pub(crate) fn members(&self) -> Vec<Member> {
        let metrics = self.replica.raft.server_metrics();
        let server = metrics.borrow_watched();
        listed(server.membership_config.membership())
    }

    /// Has the leader do it, whoever that is, until the deadline.
    pub(crate) async fn manage(&self, request: Request, timeout: Duration) -> Result<i64, Error> {
        let attempts = async {
            let mut leadership = self.replica.leadership.clone();
            loop {
                let leader = leadership.borrow_and_update().leader;
                let answer = match leader {
                    Some(leader) if leader == self.replica.id() => Some(self.leader_manage(request.clone()).await),
                    Some(leader) => self.ask_manage(leader, &request).await,
                    None => None,
                };
                match answer {
                    Some(Answer::Done { number }) => return Ok(number),
                    Some(Answer::Refused { kind, message, detail }) => {
                        return Err(CommandError { kind, message, detail }.into());
                    }
                    Some(Answer::NotLeader) | None => self.replica.wait_for_change(&mut leadership).await?,
                }
            }
        };
        tokio::time::timeout(timeout, attempts).await.unwrap_or(Err(Error::Timeout))
    }

    pub(crate) async fn ask_manage(&self, leader: u64, request: &Request) -> Option<Answer> {
        let mut client = self.replica.client(leader, Traffic::Control)?;
        let body = serde_json::to_vec(request).ok()?.into();
        let limit = self.replica.peers.latency.at_least(ANSWER_TIMEOUT);
        let answer = tokio::time::timeout(limit, client.manage(Frame { kind: 0, body })).await.ok()?;
        match answer {
            Ok(answer) => serde_json::from_slice(&answer.into_inner().body).ok(),
            Err(status) => {
                tracing::debug!(parent: &peers::span(leader), %status, "the leader did not respond");
                None
            }
        }
    }

    /// Carries a request out, if this member leads.
    pub(crate) async fn leader_manage(&self, request: Request) -> Answer {
        let done = match request {
            Request::Add { id, info } => self.add(id, info).await,
            Request::Remove { id } => self.remove(id).await,
            Request::Promote { id } => self.promote(id).await,
            Request::Update { id, info } => self.update(id, info).await,
            Request::MoveLeader { to } => self.move_leader(to).await,
            Request::LeaseRemaining { id } => self.lease_remaining(id),
            Request::Belongs { id } => self.belongs(id).await,
            Request::Space { id, low } => {
                self.space.report(id, low);
                Ok(0)
            }
        };
        match done {
            Ok(number) => Answer::Done { number },
            Err(Failure::NotLeader | Failure::Busy) => Answer::NotLeader,
            Err(Failure::Refused(error)) => {
                let CommandError { kind, message, detail } = (&error).into();
                Answer::Refused { kind, message, detail }
            }
        }
    }

    /// Voters that lose their vote stay as learners.
    async fn change(&self, change: ChangeMembers<u64, MemberInfo>) -> Result<(), Failure> {
        self.replica.raft.change_membership(change, true).await?;
        Ok(())
    }

    /// A change that was derived from [`Self::latest_members`], and is void if they have changed since.
    async fn change_if(&self, version: Option<LogId>, change: ChangeMembers<u64, MemberInfo>) -> Result<(), Failure> {
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: version };
        self.replica.raft.change_membership_if(change, true, [unchanged]).await?;
        Ok(())
    }

    /// The members in the log, committed or not, and the entry that holds them.
    fn latest_members(&self) -> (BTreeMap<u64, MemberInfo>, Option<LogId>) {
        let metrics = self.replica.raft.server_metrics();
        let latest = metrics.borrow_watched().membership_config.clone();
        (latest.nodes().map(|(id, info)| (*id, info.clone())).collect(), *latest.log_id())
    }

    async fn add(&self, id: u64, info: MemberInfo) -> Result<i64, Failure> {
        let (nodes, version) = self.latest_members();
        let info = feature_level::joining(info, &nodes)?;
        match nodes.get(&id) {
            Some(known) if *known == info => return self.settled(id, &info),
            Some(_) => return Err(Error::MemberExists.into()),
            None => {}
        }
        if info.peer_urls.is_empty() || info.peer_urls.iter().any(|url| !url.starts_with("https://")) {
            return Err(Error::BadMemberUrls.into());
        }
        tie_breaker::admit(&info, &nodes)?;
        let shares_url = |other: &MemberInfo| other.peer_urls.iter().any(|url| info.peer_urls.contains(url));
        for other in nodes.iter().filter(|(_, known)| shares_url(known)).map(|(other, _)| *other) {
            // A member may come back under another id from where it was, but not while somebody answers there.
            if info.replaces != Some(other) || !self.falls_silent(other).await {
                return Err(Error::PeerUrlExists.into());
            }
        }
        self.change_if(version, ChangeMembers::AddNodes(BTreeMap::from([(id, info)]))).await?;
        Ok(0)
    }

    /// The answer to a repeated request, when the one to the first was lost: that it is done, once it is committed. Until then it
    /// may yet be lost with this leader, as the answer was.
    fn settled(&self, id: u64, info: &MemberInfo) -> Result<i64, Failure> {
        let committed = self.replica.applied_membership();
        let is_known = committed.is_some_and(|stored| stored.membership().get_node(&id) == Some(info));
        if is_known { Ok(0) } else { Err(Failure::Busy) }
    }

    fn is_applied_member(&self, id: u64) -> bool {
        self.replica.applied_membership().is_some_and(|stored| stored.membership().get_node(&id).is_some())
    }

    /// Why a member is not known: it never was, or its removal, which may yet be lost with this leader, is not committed.
    fn unless_under_way(&self, id: u64) -> Failure {
        if self.is_applied_member(id) { Failure::Busy } else { Error::MemberNotFound.into() }
    }

    async fn remove(&self, id: u64) -> Result<i64, Failure> {
        let members = self.members();
        let member = members.iter().find(|member| member.id == id).ok_or_else(|| self.unless_under_way(id))?;
        self.check_another_can_lead(member).await?;
        let change = if member.learner { None } else { Some(self.plan_removal(id).await?) };

        let is_self = id == self.replica.id();
        let silent = self.replica.raft.voter_ids().filter(|voter| !self.replica.is_alive(*voter)).collect();
        if is_self && let Some(successor) = self.replica.best_successor_but(&silent) {
            // Somebody else carries it out, so that the group is never without a leader.
            self.hand_over(successor).await?;
            return Err(Failure::NotLeader);
        }

        if let Some(change) = change {
            self.change_voters(change).await?;
        }
        if is_self {
            // No other voter could lead. When the request is repeated, it has a successor.
            return Err(Failure::Busy);
        }
        self.change(ChangeMembers::RemoveNodes([id].into())).await?;
        Ok(0)
    }

    /// Whether a member is silent, or is so soon: it may have stopped a moment ago.
    async fn falls_silent(&self, id: u64) -> bool {
        found_within(ALIVE + LOOK_AGAIN, || (!self.replica.is_alive(id)).then_some(())).await.is_some()
    }

    /// Whether a member belongs to the group, by the word of a leader with whom a quorum agrees.
    async fn belongs(&self, id: u64) -> Result<i64, Failure> {
        // Passed on, since who asks may never have heard of the leader. That goes in no circle: terms rise along the way.
        let leader = self.replica.leader();
        if let Some(leader) = leader.filter(|leader| *leader != self.replica.id()) {
            return match self.ask_manage(leader, &Request::Belongs { id }).await {
                Some(Answer::Done { number }) => Ok(number),
                Some(Answer::NotLeader | Answer::Refused { .. }) | None => Err(Failure::NotLeader),
            };
        }
        let confirmed = self.replica.leader_read_index().await?;
        if confirmed.not_leader {
            return Err(Failure::NotLeader);
        }
        self.replica.wait_applied(confirmed.index).await;
        // What is under way counts as well as what is done.
        let was = self.is_applied_member(id);
        Ok(i64::from(was || self.replica.nodes().contains_key(&id)))
    }

    async fn promote(&self, id: u64) -> Result<i64, Failure> {
        let members = self.members();
        let member = members.iter().find(|member| member.id == id).ok_or_else(|| self.unless_under_way(id))?;
        if !member.learner {
            let voters =
                self.replica.applied_membership().map(|stored| stored.membership().voter_ids().collect::<Vec<_>>());
            let is_settled = voters.is_none_or(|voters| voters.contains(&id));
            return Err(if is_settled { Error::MemberNotLearner.into() } else { Failure::Busy });
        }
        self.promote_spare(id).await?;
        Ok(0)
    }

    /// Carries out the second half of a change whose leader went away after the first.
    pub(crate) async fn finish_change(&self) -> bool {
        self.change(ChangeMembers::AddVoterIds(BTreeSet::new())).await.is_ok()
    }

    async fn update(&self, id: u64, mut info: MemberInfo) -> Result<i64, Failure> {
        let (mut nodes, version) = self.latest_members();
        let known = nodes.remove(&id).ok_or(Error::MemberNotFound)?;
        if info.peer_urls.is_empty() {
            info.peer_urls.clone_from(&known.peer_urls);
        }
        if info.client_urls.is_empty() {
            info.client_urls.clone_from(&known.client_urls);
        }
        if info.name.is_empty() {
            info.name.clone_from(&known.name);
        }
        let info = known.clone().with_address_of(info);
        if info == known {
            return self.settled(id, &info);
        }
        self.change_if(version, ChangeMembers::SetNodes(BTreeMap::from([(id, info)]))).await?;
        Ok(0)
    }

    /// Hands leadership over to this member and no other.
    async fn move_leader(&self, to: u64) -> Result<i64, Failure> {
        if self.replica.is_tie_breaker(to) {
            return Err(Error::BadLeaderTransferee.into());
        }
        if self.replica.leads() && to != self.replica.id() && self.replica.is_voter(to) {
            // Leadership that is offered to nobody goes to whoever is first.
            let answers = async {
                while !self.answers(to).await {
                    tokio::time::sleep(LOOK_AGAIN).await;
                }
            };
            tokio::time::timeout(ALIVE, answers).await.map_err(|_| Error::BadLeaderTransferee)?;
        }
        self.hand_over(to).await?;
        if self.replica.leader() == Some(to) { Ok(0) } else { Err(Failure::Busy) }
    }

    /// Whether a member answers now.
    async fn answers(&self, id: u64) -> bool {
        let Some(mut client) = self.replica.client(id, Traffic::Control) else { return false };
        client.call(Frame { kind: CallKind::Hello as u32, body: bytes::Bytes::new() }).await.is_ok()
    }

    async fn hand_over(&self, to: u64) -> Result<i64, Failure> {
        if self.replica.leader() == Some(to) {
            return Ok(0);
        }
        if !self.replica.leads() {
            return Err(Failure::NotLeader);
        }
        if !self.replica.is_voter(to) {
            return Err(Error::BadLeaderTransferee.into());
        }
        self.replica.raft.trigger().transfer_leader(to).await.map_err(|_| Error::Stopped)?;
        let mut leadership = self.replica.leadership.clone();
        let moved = leadership.wait_for(|now| now.leader.is_some_and(|leader| leader != self.replica.id()));
        let wait = self.replica.timing().election_max * 2;
        match tokio::time::timeout(wait, moved).await {
            Ok(_) => Ok(0),
            Err(_) => Err(Failure::Busy),
        }
    }

    fn lease_remaining(&self, id: i64) -> Result<i64, Failure> {
        let now = tokio::time::Instant::now();
        Ok(self.lessor.lease_clock(now).ok_or(Failure::NotLeader)?.remaining(id, now).unwrap_or(-1))
    }
}

/// Looks until there is something to find. The last look comes after the limit.
async fn found_within<T>(limit: Duration, look: impl Fn() -> Option<T>) -> Option<T> {
    let deadline = tokio::time::Instant::now() + limit;
    loop {
        match look() {
            None if tokio::time::Instant::now() <= deadline => {}
            found => return found,
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Keeps what the members say of themselves true: an address may change with a restart.
pub(crate) async fn announce(cluster: Arc<Cluster>) {
    let request = Request::Update { id: cluster.replica.id(), info: cluster.replica.own_info() };
    let mut attempts = tokio::time::interval(ANNOUNCE_EVERY);
    loop {
        attempts.tick().await;
        let nodes = cluster.replica.nodes();
        match nodes.get(&cluster.replica.id()) {
            Some(known) if *known != known.clone().with_address_of(cluster.replica.own_info()) => {}
            // Not a member yet: whoever adds it knows its addresses.
            None if nodes.is_empty() => continue,
            _ => return,
        }
        // A leader that cannot reach this member is not known here either, so everybody is asked.
        for id in nodes.into_keys() {
            let answer = if id == cluster.replica.id() {
                cluster.leader_manage(request.clone()).await
            } else {
                cluster.ask_manage(id, &request).await.unwrap_or(Answer::NotLeader)
            };
            if matches!(answer, Answer::Done { .. }) {
                return;
            }
        }
    }
}
