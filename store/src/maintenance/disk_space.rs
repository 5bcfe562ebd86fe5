//! Monitors free disk space.
//!
//! Each member watches its own disk and tells the leader. As long as a majority of the voters has room the others hold nobody
//! up: they do not lead, and one whose log is full is as good as lost until there is room. When those with room are no majority,
//! an alarm for each of the others stands in the replicated state: what makes the state grow is refused, before it is proposed;
//! everything else goes on, out of reserved segments of the log if need be. The alarm goes when there is room again, or when the
//! member is gone.
//!
//! One workload can fill the disks of all members in the same second, and removing it takes writes. So a member whose log has
//! extra reserved segments counts as having room for a grace period.

use std::{sync::Weak, time::Duration};

use tokio::time::Instant;

use crate::{
    consensus::replica::Replica,
    membership::{Cluster, Request},
};

/// How often a member looks at its disk and tells the leader.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long a member works from its extra reserve. Checkpoints may fail meanwhile, so this cannot last.
const GRACE_PERIOD: Duration = Duration::from_secs(300);
/// The pause before each extra segment of the reserve, whose zeros compete with the log's flushes.
const EXTEND_EVERY: Duration = Duration::from_secs(30);

/// From so many percent of the quota on a member warns, and refuses nothing yet.
const QUOTA_WARNING_PERCENT: u64 = 80;

/// Looks at the disk until the store ends.
pub(crate) async fn run(cluster: Weak<Cluster>) {
    let mut ticks = crate::polls::every(LOOK_EVERY);
    let (mut has_warned, mut shortage, mut extended_at) = (false, Shortage::default(), Instant::now());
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
        let short = is_short(&cluster.replica, shortage.since.is_some()).await;
        let low = shortage.is_low(short, cluster.replica.wal.has_extra_reserve(), Instant::now());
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
        let leader = cluster.replica.leader();
        match leader {
            Some(leader) if leader == cluster.replica.id() => cluster.space.report(leader, low),
            Some(leader) => drop(cluster.ask_manage(leader, &Request::Space { id: cluster.replica.id(), low }).await),
            None => {}
        }
        if extended_at.elapsed() >= EXTEND_EVERY {
            extended_at = Instant::now();
            if let Err(error) = cluster.replica.wal.extend_reserve().await {
                tracing::warn!(%error, "the log's reserve cannot be extended");
            }
        }
    }
}

/// Since when the disk has been short of space.
#[derive(Default)]
struct Shortage {
    since: Option<Instant>,
}

impl Shortage {
    /// Takes one observation, and returns whether the member counts as low on space.
    fn is_low(&mut self, is_short: bool, has_extra_reserve: bool, now: Instant) -> bool {
        if is_short && has_extra_reserve && self.since.is_none() {
            tracing::warn!("the disk is nearly full; writes go on from the log's reserve for up to {GRACE_PERIOD:?}");
        }
        self.since = is_short.then(|| self.since.unwrap_or(now));
        self.since.is_some_and(|since| !has_extra_reserve || now - since >= GRACE_PERIOD)
    }
}

async fn is_short(replica: &Replica, before: bool) -> bool {
    let whole = replica.wal.fill_reserve().await.unwrap_or_else(|error| {
        tracing::error!(%error, "the log's reserve cannot be filled");
        false
    });
    let least = replica.config.limits.disk_free_min_bytes;
    // Somewhat more must be free again, so that the alarm does not come and go.
    let least = if before { least / 4 * 5 } else { least };
    let short = replica.env.disk.free_bytes(&replica.config.dir).is_some_and(|free| free < least);
    short || !whole
}

/// The soft alarm: what to tell people while the state is near its quota.
pub(crate) fn quota_warning(replica: &Replica) -> Option<String> {
    let percent = replica.state.view().bytes().saturating_mul(100) / replica.config.limits.quota_bytes.max(1);
    (percent >= QUOTA_WARNING_PERCENT)
        .then(|| format!("{percent}% of the quota is used: delete and compact, or raise --quota-backend-bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_counts_once_the_grace_period_or_the_extra_reserve_is_over() {
        let (mut shortage, start) = (Shortage::default(), Instant::now());
        for (second, is_short, has_extra, is_low) in [
            (0, true, true, false),
            (299, true, true, false),
            (300, true, true, true),
            (301, false, true, false),
            (302, true, true, false),
            (303, true, false, true),
            (304, false, false, false),
        ] {
            assert_eq!(shortage.is_low(is_short, has_extra, start + Duration::from_secs(second)), is_low, "{second}");
        }
    }
}
