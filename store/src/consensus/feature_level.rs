//! Which commands may enter the log: those that every member understands (docs/decisions/0041).
//!
//! The membership records the cluster's feature level with each member. It never falls, so a member may check a
//! command against the membership that it has applied, however far behind that is.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use proto::raftpb::Frame;

use super::replica::Replica;
use crate::{
    command::FIRST_FEATURE_LEVEL,
    env::Traffic,
    error::Error,
    raft::{
        network::CallKind,
        type_config::{MemberInfo, StoredMembership},
    },
};

/// How long a member may take to report its level.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The lowest level among the members.
pub(crate) fn cluster_level(members: &BTreeMap<u64, MemberInfo>) -> u32 {
    members.values().map(MemberInfo::feature_level).min().unwrap_or(FIRST_FEATURE_LEVEL)
}

impl Replica {
    /// The membership that is committed and applied here.
    pub(crate) fn applied_membership(&self) -> Option<StoredMembership> {
        serde_json::from_slice(self.state.view().membership()).ok()
    }

    fn applied_members(&self) -> BTreeMap<u64, MemberInfo> {
        let stored = self.applied_membership().unwrap_or_default();
        stored.nodes().map(|(id, info)| (*id, info.clone())).collect()
    }

    /// The cluster's level, as far as this member has applied the log.
    pub(crate) fn feature_level(&self) -> u32 {
        cluster_level(&self.applied_members())
    }

    /// Fails unless the cluster is at this level, and names the members that keep it below.
    pub(crate) async fn require_feature_level(&self, needed: u32) -> Result<(), Error> {
        if needed <= FIRST_FEATURE_LEVEL {
            return Ok(());
        }
        let members = self.applied_members();
        let level = cluster_level(&members);
        if needed <= level {
            return Ok(());
        }
        // Asked now, because the membership has only the committed level. Boxed to keep every write's future small.
        let reports = Box::pin(self.reported_levels(&members)).await;
        let behind = members.iter().filter_map(|(id, info)| match reports.get(id) {
            Some(level) => (*level < needed).then(|| format!("{} (level {level})", info.name)),
            None => Some(format!("{} (not reachable)", info.name)),
        });
        let fix = match behind.collect::<Vec<_>>().join(", ") {
            names if names.is_empty() => "run `kontiki upgrade --commit`".to_owned(),
            names => format!("upgrade or remove {names}"),
        };
        Err(Error::Invalid(format!("this needs feature level {needed}, and the cluster is at level {level}: {fix}")))
    }

    /// The levels of the programs that the members run now. Those that do not respond are missing.
    pub(crate) async fn reported_levels(&self, members: &BTreeMap<u64, MemberInfo>) -> BTreeMap<u64, u32> {
        let reports = join_all(members.keys().map(|id| self.ask_level(*id))).await;
        members.keys().zip(reports).filter_map(|(id, level)| Some((*id, level?))).collect()
    }

    async fn ask_level(&self, id: u64) -> Option<u32> {
        if id == self.id() {
            return Some(self.features.level);
        }
        let mut client = self.client(id, Traffic::Control)?;
        let request = Frame { kind: CallKind::FeatureLevel as u32, ..Frame::default() };
        let response = tokio::time::timeout(REPORT_TIMEOUT, client.call(request)).await.ok()?.ok()?;
        serde_json::from_slice(&response.into_inner().body).ok()
    }
}
