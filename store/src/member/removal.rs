//! Detects that this member was removed, superseded or found corrupt, and stops it.
//!
//! A removed member gets no message: whoever removed it stops talking to it. So a member that hears of no leader, or does
//! not find itself in its own log's membership, asks the others; a leader's word, confirmed by a quorum, counts. One that
//! nobody has told anything yet asks those that were named to it when it joined. A member of a group that was replaced by
//! restore or recovery meets the new group's certificates. One whose state is not the majority's finds out by itself, too.

use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
    time::Duration,
};

use futures_util::FutureExt;
use tokio::time::Instant;

use crate::{
    maintenance::hash_check::Agreement,
    member::Inner,
    membership::{Answer, Request},
};

/// How often the member looks.
const TICK: Duration = Duration::from_millis(250);
/// When no leader was heard for this long it asks.
const LEADERLESS_MAX: Duration = Duration::from_secs(2);
/// Between two rounds of questions.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Why a member belongs to its group no more. Its data is of no use to the group then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovalReason {
    /// It was removed.
    Removed,
    /// Its group was replaced by another one, of this cluster id.
    Succeeded(u64),
    /// Its state or history was found to differ from that of a majority.
    Corrupt,
}

impl std::fmt::Display for RemovalReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Removed => f.write_str("it was removed from the cluster"),
            Self::Succeeded(by) => {
                write!(f, "its cluster was replaced by cluster {by:016x}, by a restore or a recovery")
            }
            Self::Corrupt => f.write_str("its state differs from the majority's"),
        }
    }
}

/// Looks until the member's time is over.
pub(crate) async fn run(store: Weak<Inner>) {
    let mut ticks = crate::polls::every(TICK);
    let Some(successor) = store.upgrade().map(|store| store.replica.env.network.successor()) else { return };
    let mut asked_at: Option<Instant> = None;
    let mut agreement = Agreement::default();
    loop {
        ticks.tick().await;
        let Some(store) = store.upgrade() else { return };
        let by = successor.as_ref().and_then(|successor| *successor.borrow());
        if let Some(by) = by {
            return store.depart(RemovalReason::Succeeded(by)).await;
        }
        if store.replica.settle_disputes() {
            return store.depart(RemovalReason::Corrupt).await;
        }
        if agreement.is_outvoted(&store.replica).await {
            // It must neither answer nor vote any more; if it leads, one of the others does first.
            store.replica.resign().await;
            return store.depart(RemovalReason::Corrupt).await;
        }
        let now = Instant::now();
        let nodes = store.replica.nodes();
        let belongs = nodes.contains_key(&store.replica.id());
        let leads = store.replica.leads();
        let left_alone = !leads && store.replica.election.silence() > LEADERLESS_MAX;
        let is_told = !nodes.is_empty();
        let in_doubt = left_alone || (is_told && !belongs);
        if !in_doubt || asked_at.is_some_and(|at| now.duration_since(at) < ASK_EVERY) {
            continue;
        }
        asked_at = Some(now);
        if is_removed(&store).await {
            return store.depart(RemovalReason::Removed).await;
        }
    }
}

async fn is_removed(store: &Arc<Inner>) -> bool {
    let request = Request::Belongs { id: store.replica.id() };
    let others: BTreeSet<u64> = store.replica.nodes().into_keys().chain(store.replica.peers.introduced()).collect();
    for id in others.into_iter().filter(|id| *id != store.replica.id()) {
        match store.cluster.ask_manage(id, &request).await {
            Some(Answer::Done { number }) => return number == 0,
            Some(Answer::NotLeader | Answer::Refused { .. }) | None => {}
        }
    }
    false
}

impl Inner {
    /// Ends the member: it neither answers nor votes any more.
    async fn depart(&self, why: RemovalReason) {
        if let Some(writes) = self.replica.writes_in_doubt().await {
            self.writes_in_doubt.get_or_init(|| writes);
        }
        tracing::error!(member = format!("{:016x}", self.replica.id()), %why, "this member is stopping");
        self.removal_reason.send_replace(Some(why));
        self.replica.shutdown.cancel();
        // Not in the task that asks, which has just been cancelled: once a wait for openraft's end is given up, each call of it panics.
        let raft = self.replica.raft.clone();
        self.replica.tasks.spawn(FutureExt::boxed(self.replica.env.part(async move {
            if let Err(error) = raft.shutdown().await {
                tracing::error!(%error, "consensus did not stop cleanly");
            }
        })));
    }
}
