//! A real leader, whose followers are played by the test.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use bytes::Bytes;
use openraft::{
    RaftNetworkFactory, RaftNetworkV2,
    alias::SnapshotOf,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse},
    rt::watch::WatchReceiver as _,
    testing::log::StoreBuilder as _,
};
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::Builder;
use crate::{
    Timing,
    env::Threads,
    raft::{
        self, Raft,
        state_machine::SnapshotData,
        type_config::{MemberInfo, Payload, Types, Vote},
    },
};

/// Shorter than the leader's lease.
const MOMENT: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Healthy,
    /// Responses to entries are held up on their way.
    Delayed,
    /// The follower has lost its log, and the responses are still on their way.
    Reverted,
    /// The delayed responses arrive.
    Delivered,
}

#[derive(Clone)]
struct Follower(watch::Receiver<Phase>);

impl RaftNetworkFactory<Types> for Follower {
    type Network = Self;

    async fn new_client(&mut self, _id: u64, _info: &MemberInfo) -> Self {
        self.clone()
    }
}

impl RaftNetworkV2<Types> for Follower {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        let phase = *self.0.borrow();
        match (phase, request.prev_log_id) {
            (Phase::Delayed, _) if !request.entries.is_empty() => {
                self.0.wait_for(|phase| *phase == Phase::Delivered).await.unwrap();
                Ok(Ok(last))
            }
            (Phase::Healthy | Phase::Delayed, _) => Ok(Ok(last)),
            (Phase::Reverted, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            _ => Err(RPCError::Unreachable(Unreachable::new(&io::Error::other("it is down")))),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        Ok(VoteResponse::new(request.vote, None, true))
    }

    async fn full_snapshot(
        &mut self,
        _vote: Vote,
        _snapshot: SnapshotOf<Types, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Err(StreamingError::Closed(cancel.await))
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_response_does_not_count_for_a_follower_that_has_lost_its_log() {
    for (before_delivery, commits) in [(Phase::Delayed, true), (Phase::Reverted, false)] {
        let (phase, follower) = watch::channel(Phase::Healthy);
        let (_dir, log, machine) = Builder(Threads::None).build().await.unwrap();
        let config = Arc::new(raft::config(1, Timing::default()).unwrap());
        let raft = Raft::new(1, config, Follower(follower), log, machine).await.unwrap();
        raft.initialize(BTreeMap::from([1, 2].map(|id| (id, MemberInfo::default())))).await.unwrap();
        sleep(MOMENT).await;
        let committed = || raft.metrics().borrow_watched().local_committed.map(|id| id.index);
        assert_eq!(committed(), Some(1));

        phase.send_replace(Phase::Delayed);
        assert!(timeout(MOMENT, raft.client_write(Payload(Bytes::new()))).await.is_err());
        phase.send_replace(before_delivery);
        raft.trigger().heartbeat().await.unwrap();
        sleep(MOMENT).await;
        phase.send_replace(Phase::Delivered);
        sleep(MOMENT).await;
        assert_eq!(committed() == Some(2), commits);
    }
}
