//! The leader raises the cluster's feature level when it is told to, and keeps the level from falling.

use std::collections::BTreeMap;

use openraft::ChangeMembers;

use super::{Cluster, Failure};
use crate::{consensus::feature_level::cluster_level, error::Error, raft::type_config::MemberInfo};

/// Refuses a member whose level is below the cluster's.
pub(crate) fn admit(name: &str, level: u32, cluster_level: u32) -> Result<(), Error> {
    if level >= cluster_level {
        return Ok(());
    }
    Err(Error::Invalid(format!(
        "{name} has feature level {level}, and the cluster uses level {cluster_level}: run the other members' version on it"
    )))
}

/// The record of a new member. It has the cluster's level, so that removing the other members raises nothing.
pub(super) fn joining(info: MemberInfo, members: &BTreeMap<u64, MemberInfo>) -> Result<MemberInfo, Error> {
    let level = cluster_level(members);
    admit(&info.name, info.feature_level(), level)?;
    Ok(info.at_feature_level(level))
}

/// Raises the level to the lowest that the members report now, and returns the cluster's level.
pub(crate) async fn commit(cluster: &Cluster) -> Result<u32, Error> {
    let (members, version) = cluster.latest_members();
    let reports = cluster.replica.reported_levels(&members).await;
    if let Some((_, silent)) = members.iter().find(|(id, _)| !reports.contains_key(id)) {
        return Err(Error::Invalid(format!("{} does not report its feature level: start or remove it", silent.name)));
    }
    let before = cluster_level(&members);
    let Some(level) = reports.into_values().min().filter(|level| *level > before) else { return Ok(before) };
    let raised = members.into_iter().map(|(id, info)| (id, info.at_feature_level(level))).collect();
    match cluster.change_if(version, ChangeMembers::SetNodes(raised)).await {
        Ok(()) => Ok(level),
        Err(Failure::Refused(error)) => Err(error),
        Err(Failure::NotLeader | Failure::Busy) => Err(Error::NotLeader),
    }
}
