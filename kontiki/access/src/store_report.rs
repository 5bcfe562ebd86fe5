//! The state of every member of the store. A command gathers it from the etcd ports, or has a master do that.

use std::net::IpAddr;

use anyhow::{Result, bail};
use futures_util::future::join_all;
use kontiki_pki::{authority_ends, records};
use proto::etcdserverpb::Member;
use serde::{Deserialize, Serialize};
use store::{Impairment, mvccpb::KeyValue};

use crate::{
    api_access::host_and_port,
    backup_record,
    backup_report::{BackupReport, Reporter},
    etcd::Reply,
    target::Target,
    vip_record,
};

/// The advice for silent masters that starting them does not help.
pub const MOVED_OR_LOST: &str = "if the masters' addresses have changed, give each the others' with --peer NAME=ADDRESS; \
    if they are lost for good, see `kontiki recover --help`";

/// Members are asked at slightly different moments, so under load each seems a little behind.
const LAG_MAX: u64 = 1000;

/// All members.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoreReport {
    /// Voters and learners.
    pub members: Vec<MemberReport>,
    /// The virtual address that the leader is configured to hold.
    pub api_vip: Option<IpAddr>,
    /// The masters that would not hold that address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub without_api_vip: Vec<String>,
    /// What needs an administrator's attention.
    pub warnings: Vec<String>,
    /// The state of the backups, if a master reports on them.
    pub backup: Option<BackupReport>,
    /// The applied index of the master that gathered this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reporter_applied: Option<u64>,
}

/// One member.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberReport {
    /// 16 hexadecimal digits; empty if it is not known to be a member.
    pub id: String,
    /// The master's name.
    pub name: String,
    /// The host of its client URL.
    pub address: String,
    /// False for a learner.
    pub voter: bool,
    /// Whether it is a tie-breaker, which has no API port.
    #[serde(default)]
    pub tie_breaker: bool,
    /// Its zone, if it has one that a responding master knows.
    pub zone: Option<String>,
    /// Its role in the Raft group.
    pub role: Role,
    /// Its Kontiki version, if it reported one.
    pub version: Option<String>,
    /// `None` if it does not respond.
    pub state: Option<MemberState>,
}

/// What a member does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// It leads the Raft group.
    Leader,
    /// It votes, and follows a leader.
    Follower,
    /// It replicates the log without a vote.
    Learner,
    /// It responds, but knows no leader.
    NoLeader,
    /// It does not respond.
    #[default]
    Silent,
}

/// A member's own view.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberState {
    /// Its current Raft term.
    pub term: u64,
    /// The last entry that it knows to be committed.
    pub index: u64,
    /// The last entry that it has applied.
    pub applied: u64,
    /// Entries that are committed on some member and not applied on this one.
    pub lag: u64,
    /// The size of its state.
    pub size_bytes: i64,
    /// The size of its files.
    pub disk_bytes: i64,
    /// The 99th percentile of its fsync latency.
    pub fsync_p99_micros: Option<f64>,
    /// Its active alarms and errors.
    pub alarms: Vec<String>,
}

impl Role {
    /// The role as tables show it.
    pub fn text(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Learner => "learner",
            Self::NoLeader => "no leader",
            Self::Silent => "silent",
        }
    }
}

impl MemberReport {
    fn new(member: &Member, reply: Option<&Reply>, newest: u64) -> Self {
        let role = match reply.map(|reply| &reply.status) {
            None => Role::Silent,
            Some(status) if status.leader == member.id => Role::Leader,
            Some(status) if status.leader == 0 => Role::NoLeader,
            Some(status) if status.is_learner => Role::Learner,
            Some(_) => Role::Follower,
        };
        let state = reply.map(|Reply { status, fsync_p99_micros, .. }| MemberState {
            term: status.raft_term,
            index: status.raft_index,
            applied: status.raft_applied_index,
            lag: newest.saturating_sub(status.raft_applied_index),
            size_bytes: status.db_size_in_use,
            disk_bytes: status.db_size,
            fsync_p99_micros: *fsync_p99_micros,
            alarms: status.errors.clone(),
        });
        Self {
            id: format!("{:016x}", member.id),
            name: member.name.clone(),
            address: member.client_urls.first().map_or_default(|url| host(url)),
            voter: !member.is_learner,
            tie_breaker: false,
            zone: reply.and_then(|reply| reply.zones.get(&member.id).cloned()),
            role,
            version: reply.map(|reply| reply.version.clone()),
            state,
        }
    }

    /// Whether it votes, and has a leader.
    pub fn is_in_quorum(&self) -> bool {
        self.voter && matches!(self.role, Role::Leader | Role::Follower)
    }

    /// Why the cluster cannot count on this member now.
    pub fn problem(&self) -> Option<String> {
        let has_alarm = |state: &MemberState| {
            let corrupt = store::Error::Corrupt.to_string();
            state.alarms.iter().any(|it| it.contains("alarm:") || *it == corrupt)
        };
        let problem = match (self.role, &self.state) {
            (_, None) => "does not respond".to_owned(),
            (Role::NoLeader, _) => "is not in contact with a quorum".to_owned(),
            (_, Some(state)) if state.lag > LAG_MAX => format!("is {} entries behind", state.lag),
            (_, Some(state)) if has_alarm(state) => "has an alarm (see `kontiki store status`)".to_owned(),
            _ => return None,
        };
        Some(format!("{} {problem}", self.name))
    }
}

/// The host of a URL.
pub fn host(url: &str) -> String {
    host_and_port(url).map_or_else(|_| url.to_owned(), |(host, _)| host)
}

impl StoreReport {
    /// Asks every member. This needs no quorum.
    pub async fn gather(target: &Target) -> Result<Self> {
        Ok(Self::with_impairments(target).await?.0)
    }

    /// The same, and each impairment with the ID of the member that reports it.
    pub(crate) async fn with_impairments(target: &Target) -> Result<(Self, Vec<(u64, Impairment)>)> {
        let access = &target.access;
        let asked = join_all(target.masters.iter().map(|(_, url)| async move {
            tokio::try_join!(access.status_in_full(url), access.members(url, false)).map(|both| (url, both))
        }))
        .await;
        let position = |reply: &Reply| (reply.status.raft_term, reply.status.raft_applied_index);
        let most_recent = asked.iter().flatten().max_by_key(|(_, (reply, _))| position(reply));
        let Some((url, (recent, members))) = most_recent else {
            let failures = target.masters.iter().zip(&asked).filter_map(|((name, url), result)| {
                Some(format!("{name} ({url}): {}", result.as_ref().err()?.root_cause()))
            });
            bail!("no master responds: {}", failures.collect::<Vec<_>>().join("; "));
        };
        let mut others = Vec::new();
        for url in members.iter().filter_map(|member| member.client_urls.first()) {
            if !target.masters.iter().any(|(_, asked)| asked == url) {
                others.push(access.status_in_full(url));
            }
        }
        let (others, addresses, backups) =
            tokio::join!(join_all(others), virtual_addresses(target, url), rows(target, url, backup_record::ROWS));
        let replies: Vec<&Reply> =
            asked.iter().flatten().map(|(_, (reply, _))| reply).chain(others.iter().flatten()).collect();
        let newest = replies.iter().map(|reply| reply.status.raft_index).max().unwrap_or(0);
        let reply_of = |member: &Member| {
            replies.iter().copied().find(|reply| reply.status.header.is_some_and(|it| it.member_id == member.id))
        };

        // Only a master with a leader is sure to know the current voters.
        let mut members = members.clone();
        if recent.status.leader == 0 {
            let responding = members.iter().filter(|member| reply_of(member).is_some());
            let urls = Vec::from_iter(responding.filter_map(|member| member.client_urls.first()));
            if let Some((_, current)) = access.newest_members(&urls).await {
                members = current;
            }
        }

        let describe = |member: &Member| {
            let mut report = MemberReport::new(member, reply_of(member), newest);
            report.tie_breaker = replies.iter().any(|reply| reply.tie_breakers.contains(&member.id));
            if report.role == Role::Silent {
                report.zone = replies.iter().find_map(|reply| reply.zones.get(&member.id).cloned());
            }
            report
        };
        let mut report = Self { members: members.iter().map(describe).collect(), ..Self::default() };
        report.members.sort_by(|a, b| a.name.cmp(&b.name));
        report.warnings.extend(authority_ends(&access.authority, apimachinery::clock::now()));
        report.note_virtual_addresses(&addresses.unwrap_or_default());
        report.note_backups(&backups.unwrap_or_default());
        let told = replies
            .iter()
            .flat_map(|reply| reply.impairments.iter().map(|it| Some((reply.status.header?.member_id, *it))));
        Ok((report, told.flatten().collect()))
    }

    fn note_backups(&mut self, rows: &[KeyValue]) {
        let row = |key: &str| rows.iter().find(|row| row.key == key);
        let reporter = |member: &MemberReport| {
            let record =
                serde_json::from_slice(&row(&format!("{}{}", backup_record::MASTERS, member.id))?.value).ok()?;
            Some(Reporter { name: member.name.clone(), responds: member.state.is_some(), record })
        };
        let masters: Vec<Reporter> = self.members.iter().filter_map(reporter).collect();
        self.backup = BackupReport::judge(
            &masters,
            row(backup_record::KEY_EXPORTED).is_some(),
            apimachinery::clock::now().as_second(),
        );
    }

    /// `configured` has each member's ID and its `--api-vip`.
    fn note_virtual_addresses(&mut self, configured: &[(String, IpAddr)]) {
        let of =
            |member: &MemberReport| configured.iter().find(|(id, _)| *id == member.id).map(|(_, address)| *address);
        self.api_vip = self.members.iter().find(|member| member.role == Role::Leader).and_then(of);
        let Some(expected) = self.api_vip.or_else(|| self.members.iter().find_map(of)) else { return };
        let others = self.members.iter().filter(|member| !member.tie_breaker && of(member) != Some(expected));
        self.without_api_vip = others.map(|member| member.name.clone()).collect();
        if !self.without_api_vip.is_empty() {
            self.warnings.push(format!(
                "The address {expected} is down whenever one of these masters leads: {}. Start them with --api-vip {expected}.",
                self.without_api_vip.join(", ")
            ));
        }
    }

    /// The number of voting members.
    pub fn voters(&self) -> usize {
        self.members.iter().filter(|member| member.voter).count()
    }
}

/// The rows with a prefix, as one master has them.
async fn rows(target: &Target, url: &str, prefix: &str) -> Result<Vec<KeyValue>> {
    let request = store::etcdserverpb::RangeRequest { serializable: true, ..records::all(prefix) };
    Ok(target.access.kv(url)?.range(request).await?.into_inner().kvs)
}

async fn virtual_addresses(target: &Target, url: &str) -> Result<Vec<(String, IpAddr)>> {
    Ok(rows(target, url, vip_record::ROWS)
        .await?
        .iter()
        .filter_map(|row| Some((records::name_of(row, vip_record::ROWS), vip_record::decode(&row.value)?)))
        .collect())
}

#[cfg(test)]
mod tests {
    use proto::etcdserverpb::StatusResponse;

    use super::*;

    fn member(id: u64, status: Option<StatusResponse>) -> MemberReport {
        let member = Member { id, name: format!("m{id}"), ..Member::default() };
        MemberReport::new(&member, status.map(|status| Reply { status, ..Reply::default() }).as_ref(), 5000)
    }

    #[test]
    fn a_member_counts_only_if_it_responds_has_a_leader_and_has_caught_up() {
        let good = StatusResponse { leader: 1, raft_applied_index: 4990, ..StatusResponse::default() };
        let full = vec!["memberID:2 alarm:NOSPACE ".to_owned()];
        for (status, role, problem) in [
            (Some(good.clone()), Role::Follower, ""),
            (Some(StatusResponse { leader: 2, ..good.clone() }), Role::Leader, ""),
            (Some(StatusResponse { is_learner: true, ..good.clone() }), Role::Learner, ""),
            (Some(StatusResponse { leader: 0, ..good.clone() }), Role::NoLeader, "m2 is not in contact with a quorum"),
            (
                Some(StatusResponse { raft_applied_index: 1, ..good.clone() }),
                Role::Follower,
                "m2 is 4999 entries behind",
            ),
            (
                Some(StatusResponse { errors: full, ..good }),
                Role::Follower,
                "m2 has an alarm (see `kontiki store status`)",
            ),
            (None, Role::Silent, "m2 does not respond"),
        ] {
            let member = member(2, status);
            assert_eq!((member.role, member.problem().unwrap_or_default().as_str()), (role, problem));
        }
    }

    #[test]
    fn masters_without_the_virtual_address_are_named() {
        let status = StatusResponse { leader: 1, ..StatusResponse::default() };
        let members = [1, 2, 3].map(|id| member(id, Some(status.clone()))).to_vec();
        let configured = [1, 2, 3].map(|id| (format!("{id:016x}"), IpAddr::from([10, 0, 0, 9])));
        for (count, warnings) in [(0, 0), (2, 1), (3, 0)] {
            let mut report = StoreReport { members: members.clone(), ..StoreReport::default() };
            report.note_virtual_addresses(&configured[..count]);
            assert_eq!((report.api_vip.is_some(), report.warnings.len()), (count > 0, warnings));
            assert!(report.warnings.iter().all(|warning| warning.contains("leads: m3.")));
            assert_eq!(report.without_api_vip, ["m3"][..warnings]);
        }
    }
}
