//! Moves leadership from a voter that is far from a quorum to a near one (docs/decisions/0177).

use std::time::Duration;

use tokio::time::Instant;

use crate::membership::Cluster;

/// A leader must be far for so long without a break. A short burst of load looks like distance.
const FAR_FOR: Duration = Duration::from_secs(30);
/// A member that was handed leadership keeps it for so long: an administrator may have chosen it, or its predecessor only
/// seemed far because of a load that now follows.
const HOLD: Duration = Duration::from_mins(10);

/// What the leader remembers between two looks.
#[derive(Default)]
pub(super) struct DistanceHandover {
    /// The term in which this member has led from afar, and since when.
    far: Option<(u64, Instant)>,
}

impl DistanceHandover {
    pub(super) async fn look(&mut self, cluster: &Cluster, term: u64) {
        let replica = &cluster.replica;
        let is_far = replica.handicap(replica.id()).is_far;
        let since = self.far.filter(|(seen, _)| *seen == term).map_or_else(Instant::now, |(_, since)| since);
        self.far = is_far.then_some((term, since));
        if !is_far || since.elapsed() < FAR_FOR || replica.election.since_transfer().is_some_and(|it| it < HOLD) {
            return;
        }

        // One that is low on space would hand leadership back.
        let low_on_space = cluster.space.reports();
        let is_unsuited = |id: &u64| {
            let handicap = replica.handicap(*id);
            handicap.is_far || handicap.is_impaired || !replica.is_alive(*id) || low_on_space.get(id) == Some(&true)
        };
        let unsuited = replica.raft.voter_ids().filter(is_unsuited).collect();
        let Some(successor) = replica.best_successor_but(&unsuited) else { return };

        self.far = None;
        replica.offer_leadership(successor, "another voter is much nearer to a quorum").await;
    }
}
