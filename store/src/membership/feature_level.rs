//! The leader keeps the members' feature levels in the membership up to date, and keeps the cluster's level from falling.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use openraft::ChangeMembers;
use tokio::time::MissedTickBehavior;

use super::Cluster;
use crate::{
    command::FIRST_FEATURE_LEVEL, consensus::feature_level::cluster_level, error::Error, raft::type_config::MemberInfo,
};

/// How often the leader asks the members for their levels.
const ASK_EVERY: Duration = Duration::from_secs(2);

/// Refuses a member whose level is below the cluster's.
pub(crate) fn admit(name: &str, level: u32, cluster_level: u32) -> Result<(), Error> {
    if level >= cluster_level {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "{name} has feature level {level}, and the cluster uses level {cluster_level}: run the other members' version on it"
    )))
}

/// Records the members' levels while this member leads.
pub(crate) async fn negotiate(cluster: Weak<Cluster>) {
    let mut ticks = tokio::time::interval(ASK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(cluster) = cluster.upgrade() else { return };
        // With this member in it, the cluster cannot rise above the first level.
        if cluster.replica.features.level == FIRST_FEATURE_LEVEL {
            return;
        }
        let leads = cluster.replica.leadership.borrow().acting;
        if leads {
            record_levels(&cluster).await;
        }
    }
}

async fn record_levels(cluster: &Arc<Cluster>) {
    let (members, version) = cluster.latest_members();
    let changed = changes(&members, &cluster.replica.reported_levels(&members).await);
    if !changed.is_empty() && cluster.change_if(version, ChangeMembers::SetNodes(changed)).await.is_ok() {
        tracing::info!(cluster_level = cluster.replica.feature_level(), "recorded the members' feature levels");
    }
}

/// The records that have to change, given the levels that members have just reported.
fn changes(members: &BTreeMap<u64, MemberInfo>, reports: &BTreeMap<u64, u32>) -> BTreeMap<u64, MemberInfo> {
    let before = cluster_level(members);
    let mut changed = BTreeMap::new();
    for (id, info) in members {
        let Some(level) = reports.get(id).copied().filter(|level| *level != info.feature_level()) else { continue };
        match admit(&info.name, level, before) {
            Ok(()) => changed.extend([(*id, info.clone().at_feature_level(level))]),
            Err(error) => tracing::error!(%error, "a member was downgraded too far"),
        }
    }
    let after = cluster_level(&members.clone().into_iter().chain(changed.clone()).collect());
    // The record of a member that does not confirm it may be from before a rollback.
    let confirmed = members.keys().all(|id| reports.get(id).is_some_and(|level| *level >= after));
    if after > before && !confirmed { BTreeMap::new() } else { changed }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The new records, given each member's recorded and reported level.
    fn recorded(levels: [(u32, Option<u32>); 3]) -> Vec<(u64, u32)> {
        let members = (1..).zip(levels).map(|(id, (level, _))| (id, MemberInfo::default().at_feature_level(level)));
        let reports = (1..).zip(levels).filter_map(|(id, (_, report))| Some((id, report?)));
        changes(&members.collect(), &reports.collect()).iter().map(|(id, info)| (*id, info.feature_level())).collect()
    }

    #[test]
    fn the_level_rises_only_when_every_member_confirms_it_and_never_falls() {
        assert_eq!(recorded([(1, Some(2)), (1, Some(1)), (1, None)]), [(1, 2)], "one upgrade");
        assert_eq!(recorded([(2, Some(2)), (2, Some(1)), (1, None)]), [(2, 1)], "a rollback in time");
        assert_eq!(recorded([(2, Some(2)), (2, Some(2)), (1, Some(2))]), [(3, 2)], "the last upgrade");
        assert_eq!(recorded([(2, Some(2)), (2, None), (1, Some(2))]), [], "one member is down");
        assert_eq!(recorded([(2, Some(2)), (2, Some(2)), (2, Some(1))]), [], "a rollback too late");
        assert_eq!(recorded([(2, Some(3)), (2, Some(3)), (3, Some(1))]), [], "a stale record raises nothing");
    }
}
