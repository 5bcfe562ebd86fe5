//! Monitors free disk space.
//!
//! Each member watches its own disk and tells the leader. As long as a majority of the voters has room the others hold nobody
//! up: they do not lead, and one whose log is full is as good as lost until there is room. When those with room are no majority,
//! an alarm for each of the others stands in the replicated state: what makes the state grow is refused, before it is proposed;
//! everything else goes on, out of reserved segments of the log if need be. The alarm goes when there is room again, or when the
//! member is gone.

use std::{sync::Weak, time::Duration};

use crate::{
    consensus::replica::Replica,
    membership::{Cluster, Request},
};

/// How often a member looks at its disk and tells the leader.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// From so many percent of the quota on a member warns, and refuses nothing yet.
const QUOTA_WARNING_PERCENT: u64 = 80;

/// Looks at the disk until the store ends.
pub(crate) async fn run(cluster: Weak<Cluster>) {
    let mut ticks = tokio::time::interval(LOOK_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut has_warned = false;
    loop {
        ticks.tick().await;
        let Some(cluster) = cluster.upgrade() else { return };
        let warning = quota_warning(&cluster.replica);
        if !std::mem::replace(&mut has_warned, warning.is_some())
            && let Some(warning) = warning
        {
            tracing::warn!("{warning}");
        }
        let before = cluster.space.is_low();
        let low = is_low(&cluster.replica, before).await;
        cluster.space.set_low(low);
        match (before, low) {
            (false, true) => {
                tracing::warn!(dir = %cluster.replica.config.dir.display(), "disk space is low")
            }
            (true, false) => {
                tracing::info!(dir = %cluster.replica.config.dir.display(), "disk space is available again")
            }
            _ => {}
        }
        let leader = cluster.replica.leadership.borrow().leader;
        match leader {
            Some(leader) if leader == cluster.replica.id() => cluster.space.report(leader, low),
            Some(leader) => drop(cluster.ask_manage(leader, &Request::Space { id: cluster.replica.id(), low }).await),
            None => {}
        }
    }
}

async fn is_low(replica: &Replica, before: bool) -> bool {
    let whole = replica.wal.fill_reserve().await.unwrap_or_else(|error| {
        tracing::error!(%error, "the log's reserve cannot be filled");
        false
    });
    let least = replica.config.limits.disk_free_min_bytes;
    // Somewhat more must be free again, so that the alarm does not come and go.
    let least = if before { least / 4 * 5 } else { least };
    let short = replica.world.disk.free_bytes(&replica.config.dir).is_some_and(|free| free < least);
    short || !whole
}

/// The soft alarm: what to tell people while the state is near its quota.
pub(crate) fn quota_warning(replica: &Replica) -> Option<String> {
    let percent = replica.state.view().bytes().saturating_mul(100) / replica.config.limits.quota_bytes.max(1);
    (percent >= QUOTA_WARNING_PERCENT)
        .then(|| format!("{percent}% of the quota is used: delete and compact, or raise --quota-backend-bytes"))
}
