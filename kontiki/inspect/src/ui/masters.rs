//! The Raft group, live.
//!
//! Each master is asked only about itself, so one that has vanished delays nothing once the balancer has found it dead.
//! The full report of `kontiki status` takes seconds then. It is fetched in the background, for warnings, alarms, and
//! the masters that this machine cannot reach.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use client::masters::Health;
use futures_util::{FutureExt, future::join_all};
use http::HeaderMap;
use http_body_util::Empty;
use hyper::client::conn::http1::SendRequest;
use kontiki_access::{
    backup_report::BackupReport,
    culprits::GroupReport,
    routes::{OWN_QUERY, STATUS_PATH},
    store_report::{MemberReport, Role, StoreReport},
    tolerance::Tolerance,
};
use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};

use super::forward;
use crate::any_kind::{self, Api, JSON};

const TIMEOUT: Duration = Duration::from_secs(3);
const FULL_REPORT_PERIOD: Duration = Duration::from_secs(3);

/// The response of `/ui/masters`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    quorum: bool,
    leader: Option<String>,
    term: u64,
    /// How many more voters may fail before the quorum is lost.
    may_fail: usize,
    /// Which zones may fail, if the masters have any.
    zones: Option<String>,
    warnings: Vec<String>,
    backup: Option<BackupReport>,
    /// The user may not see the members.
    denied: bool,
    reachable: usize,
    members: Vec<MemberReport>,
}

pub(super) struct Monitor {
    api: Arc<Api>,
    connections: Mutex<BTreeMap<SocketAddr, SendRequest<Empty<Bytes>>>>,
    known: Arc<Mutex<Known>>,
}

/// What earlier responses said.
#[derive(Default)]
struct Known {
    members: Vec<MemberReport>,
    /// The IDs of those that have responded to this machine.
    reached: BTreeSet<String>,
    denied: bool,
    full: GroupReport,
    full_asked: Option<Instant>,
}

impl Monitor {
    pub(super) fn new(api: Arc<Api>) -> Self {
        Self { api, connections: Mutex::default(), known: Arc::default() }
    }

    pub(super) async fn report(&self) -> Report {
        let ask = |(address, _): (SocketAddr, Health)| async move {
            tokio::select! {
                biased;
                () = self.until_dead(address) => None,
                reply = timeout(TIMEOUT, self.ask(address)) => reply.ok()?.ok(),
            }
        };
        let replies: Vec<Option<StoreReport>> =
            join_all(self.api.masters().list().into_iter().map(ask)).await.into_iter().flatten().collect();
        let health: Vec<Health> = self.api.masters().list().into_iter().map(|(_, health)| health).collect();
        let mut known = self.known.lock();
        let report = known.merge(&replies, &health);
        if !known.denied && known.full_asked.is_none_or(|asked| asked.elapsed() >= FULL_REPORT_PERIOD) {
            known.full_asked = Some(Instant::now());
            let (api, known) = (self.api.clone(), self.known.clone());
            // It ends with its request's timeout.
            drop(tokio::spawn(FutureExt::boxed(async move {
                let full = api.bytes(STATUS_PATH, JSON).await.ok().and_then(|body| serde_json::from_slice(&body).ok());
                known.lock().full = full.unwrap_or_default();
            })));
        }
        report
    }

    async fn until_dead(&self, address: SocketAddr) {
        while !self.api.masters().list().contains(&(address, Health::Dead)) {
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// `None` if the user may not ask.
    async fn ask(&self, address: SocketAddr) -> anyhow::Result<Option<StoreReport>> {
        let open = self.connections.lock().remove(&address).filter(|open| !open.is_closed());
        let mut connection = match open {
            Some(open) => open,
            None => forward::connect(&self.api, address).await?,
        };
        connection.ready().await?;
        let request = forward::get(&self.api, &format!("{STATUS_PATH}?{OWN_QUERY}"), HeaderMap::new()).await?;
        let response = connection.send_request(request).await?;
        let code = response.status().as_u16();
        let body = any_kind::read(response).await?;
        // A credential plugin may have replaced the certificate that this connection presents.
        if code != 401 {
            self.connections.lock().insert(address, connection);
        }
        Ok((!matches!(code, 401 | 403)).then(|| serde_json::from_slice(&body)).transpose()?)
    }
}

impl Known {
    /// `replies` has `None` for a refusal.
    fn merge(&mut self, replies: &[Option<StoreReport>], health: &[Health]) -> Report {
        let position = |member: &MemberReport| member.state.as_ref().map(|state| (state.term, state.applied));
        let reports = || replies.iter().flatten();
        let fresh = || reports().flat_map(|report| &report.members).filter(|member| member.state.is_some());
        if !replies.is_empty() {
            self.denied = reports().next().is_none();
            let newest = reports().max_by_key(|report| report.members.iter().filter_map(position).max());
            self.members = newest.map_or_default(|report| report.members.clone());
        }
        self.reached.extend(fresh().map(|member| member.id.clone()));
        let describe = |member: &MemberReport| {
            let relayed = self.full.store.members.iter().find(|it| it.id == member.id);
            let direct = fresh().filter(|it| it.id == member.id).max_by_key(|it| position(it));
            let found = direct.or(relayed.filter(|_| !replies.is_empty() && !self.reached.contains(&member.id)));
            let mut member =
                found.cloned().unwrap_or(MemberReport { role: Role::Silent, state: None, ..member.clone() });
            if let (Some(state), Some(relayed)) = (&mut member.state, relayed.and_then(|it| it.state.as_ref())) {
                state.alarms.clone_from(&relayed.alarms);
                state.alarms.retain(|alarm| *alarm != store::Error::NoLeader.to_string());
            }
            member
        };
        let mut members: Vec<MemberReport> = self.members.iter().map(describe).collect();
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let states = || fresh().filter_map(|member| member.state.as_ref());
        let (term, index) = states().fold((0, 0), |(term, index), it| (term.max(it.term), index.max(it.index)));
        for member in &mut members {
            let Some(state) = &mut member.state else { continue };
            if self.reached.contains(&member.id) {
                state.lag = index.saturating_sub(state.applied);
            }
            // It has not heard of its successor yet.
            if member.role == Role::Leader && state.term < term {
                member.role = Role::NoLeader;
            }
        }
        let voters = || members.iter().filter(|member| member.voter);
        let healthy = voters().filter(|member| self.full.problem(member).is_none()).count();
        let leader = members.iter().find(|member| member.role == Role::Leader).map(|member| member.name.clone());
        Report {
            quorum: leader.is_some() || health.iter().any(|it| !matches!(it, Health::Leaderless | Health::Dead)),
            leader,
            term,
            may_fail: healthy.saturating_sub(voters().count() / 2 + 1),
            zones: Tolerance::about_zones(&members),
            warnings: self.full.store.warnings.clone(),
            backup: self.full.store.backup.clone(),
            denied: self.denied,
            reachable: replies.len(),
            members,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_access::store_report::MemberState;

    fn own(at: usize, role: Role, term: u64) -> Option<StoreReport> {
        let member = |number: usize| MemberReport {
            id: number.to_string(),
            name: format!("m{number}"),
            voter: true,
            role: if number == at { role } else { Role::Silent },
            state: (number == at).then(|| MemberState { term, index: term, applied: term, ..MemberState::default() }),
            ..MemberReport::default()
        };
        Some(StoreReport { members: (1..=3).map(member).collect(), ..StoreReport::default() })
    }

    fn summary(report: &Report) -> String {
        let roles: Vec<&str> = report.members.iter().map(|member| member.role.text()).collect();
        format!("{} {:?} {} {}", report.quorum, report.leader, report.may_fail, roles.join(","))
    }

    #[test]
    fn the_group_is_put_together_from_what_each_master_says() {
        let (mut known, ready) = (Known::default(), [Health::Ready]);
        known.full.store = own(3, Role::Follower, 1).unwrap();
        let first = known.merge(&[own(1, Role::Leader, 1), own(2, Role::Follower, 1)], &ready);
        assert_eq!(summary(&first), "true Some(\"m1\") 1 leader,follower,follower", "m3 is reached through another");
        let cut = known.merge(&[own(1, Role::Leader, 1), own(2, Role::Follower, 2), own(3, Role::Leader, 2)], &ready);
        assert_eq!(summary(&cut), "true Some(\"m3\") 0 no leader,follower,leader");
        assert_eq!(cut.members[0].state.as_ref().unwrap().lag, 1);
        let alone = known.merge(&[own(2, Role::NoLeader, 2)], &[Health::Dead, Health::Leaderless]);
        assert_eq!(summary(&alone), "false None 0 silent,no leader,silent");
        assert_eq!(summary(&known.merge(&[], &[Health::Dead])), "false None 0 silent,silent,silent");
        let denied = known.merge(&[None], &ready);
        assert_eq!((summary(&denied).as_str(), denied.denied), ("true None 0 ", true));
    }
}
