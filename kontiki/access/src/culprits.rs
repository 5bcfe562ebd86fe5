//! The machines and links that respond but are sick, each named once with its symptom and remedy.

use anyhow::Result;
use serde::{Deserialize, Serialize};
use store::{Impairment, Symptom};

use crate::{
    store_report::{MemberReport, Role, StoreReport},
    target::Target,
};

/// A sick machine, or the link between two. It holds text, so that a command can show the symptoms of a later release.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Culprit {
    /// The name of a master or a node.
    pub machine: String,
    /// The other end, if only a link is sick.
    pub peer: Option<String>,
    /// Its [`Symptom::name`].
    pub symptom: String,
    /// The culprit and the symptom.
    pub message: String,
    /// The remedy.
    pub fix: String,
}

impl Culprit {
    /// `evidence` replaces the usual words for the symptom.
    pub fn new(machine: &str, peer: Option<&str>, symptom: Symptom, evidence: Option<String>) -> Self {
        let clock;
        let (what, fix) = match symptom {
            Symptom::Stuck => {
                ("passes small packets but not large ones", "check the MTU and the link's speed and load")
            }
            Symptom::Late => ("loses or delays packets", "check the cable, the switch port and the link's load"),
            Symptom::Starved => ("is short of CPU time", "raise Kontiki's CPU limit or stop other work"),
            Symptom::SlowDisk => ("has a slow or hanging disk", "read `dmesg`, and relieve or replace the disk"),
            Symptom::Clock { ahead_seconds } => {
                let direction = if ahead_seconds > 0 { "ahead of" } else { "behind" };
                clock = format!("has a clock {} s {direction} the others", ahead_seconds.unsigned_abs());
                (&*clock, "run `timedatectl set-ntp true`")
            }
            _ => ("cannot serve reads in time", "if this lasts, check the log, the network and the load"),
        };
        let names = peer.map_or_else(|| machine.to_owned(), |peer| format!("{machine} and {peer}"));
        let kind = if peer.is_some() { "the link between" } else { "machine" };
        let (message, fix) =
            (format!("{kind} {names} {}", evidence.as_deref().unwrap_or(what)), format!("{fix} on {names}"));
        Self { machine: machine.into(), peer: peer.map(str::to_owned), symptom: symptom.name().into(), message, fix }
    }

    /// Whether it is this machine or one of its links.
    pub fn involves(&self, name: &str) -> bool {
        self.machine == name || self.peer.as_deref() == Some(name)
    }

    /// Whether it explains trouble between two machines, or on one if both names are the same.
    pub fn explains(&self, from: &str, to: &str) -> bool {
        [from, to].contains(&&*self.machine) && self.peer.as_deref().is_none_or(|peer| [from, to].contains(&peer))
    }

    /// Late reads follow from every other symptom.
    fn is_vague(&self) -> bool {
        self.symptom == Symptom::Behind.name()
    }
}

/// The response of [`STATUS_PATH`](crate::routes::STATUS_PATH).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GroupReport {
    /// The state of the members.
    #[serde(flatten)]
    pub store: StoreReport,
    /// The sick machines and links.
    #[serde(default)]
    pub culprits: Vec<Culprit>,
}

impl From<StoreReport> for GroupReport {
    fn from(store: StoreReport) -> Self {
        Self { store, culprits: Vec::new() }
    }
}

impl GroupReport {
    /// Asks every member. This needs no quorum.
    pub async fn gather(target: &Target) -> Result<Self> {
        StoreReport::with_impairments(target).await.map(|(store, told)| Self::new(store, &told))
    }

    /// `told` has each impairment with the member that reports it. Nobody is believed about one who is accused less often.
    fn new(store: StoreReport, told: &[(u64, Impairment)]) -> Self {
        let member = |id: u64| store.members.iter().find(|member| member.id == format!("{id:016x}"));
        let accusations = |id| told.iter().filter(|(_, it)| it.member == id && it.peer.is_none()).count();
        let believed = told.iter().filter(|(reporter, it)| accusations(*reporter) <= accusations(it.member));
        let leads = |id| member(id).is_some_and(|it| it.role == Role::Leader);
        let is_leader_sick = believed.clone().any(|(_, it)| it.peer.is_none() && leads(it.member));
        let culprits = believed.filter_map(|(_, it)| {
            let (own, peer) = (member(it.member)?, it.peer.map(member));
            // Nobody can read without a healthy leader.
            let lacks_leader = own.role == Role::NoLeader || is_leader_sick && own.role != Role::Leader;
            if it.symptom == Symptom::Behind && lacks_leader || matches!(peer, Some(None)) {
                return None;
            }
            Some(Culprit::new(&own.name, peer.flatten().map(|peer| &*peer.name), it.symptom, None))
        });
        Self { culprits: causes(culprits.collect()), store }
    }

    /// Why the cluster cannot count on this member now. Restarts and upgrades wait for it.
    pub fn problem(&self, member: &MemberReport) -> Option<String> {
        let culprit = self.culprits.iter().find(|it| it.involves(&member.name));
        culprit.map(|it| it.message.clone()).or_else(|| member.problem())
    }
}

/// Leaves out those that another explains. Machines come before links, and otherwise the earlier one stays.
pub fn causes(mut all: Vec<Culprit>) -> Vec<Culprit> {
    all.sort_by_key(|it| (it.is_vague(), it.peer.is_some()));
    let mut causes: Vec<Culprit> = Vec::new();
    for next in all {
        let (from, to) = (&next.machine, next.peer.as_ref().unwrap_or(&next.machine));
        if !causes.iter().any(|cause| cause.explains(from, to) || next.is_vague() && cause.involves(from)) {
            causes.push(next);
        }
    }
    causes
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::store_report::MemberState;

    /// Each entry has the reporter, the member, the peer and the symptom.
    fn report(role: Role, told: &[(u64, u64, Option<u64>, Symptom)]) -> GroupReport {
        let state = Some(MemberState { fsync_p99_micros: Some(0.5), ..MemberState::default() });
        let member = MemberReport { role, state, ..MemberReport::default() };
        let mut members =
            [1, 2, 3].map(|id| MemberReport { id: format!("{id:016x}"), name: format!("m{id}"), ..member.clone() });
        members[0].role = Role::Leader;
        let told = told.iter().map(|(reporter, member, peer, symptom)| {
            (*reporter, serde_json::from_value(json!({"member": member, "peer": peer, "symptom": symptom})).unwrap())
        });
        GroupReport::new(StoreReport { members: members.to_vec(), ..StoreReport::default() }, &Vec::from_iter(told))
    }

    fn named(told: &[(u64, u64, Option<u64>, Symptom)]) -> Vec<String> {
        report(Role::Follower, told).culprits.into_iter().map(|it| it.message).collect()
    }

    #[test]
    fn a_sick_master_is_named_once_and_is_not_believed_about_the_others() {
        let clock = Symptom::Clock { ahead_seconds: -7200 };
        let own = [(3, 3, None, Symptom::Behind), (3, 1, None, Symptom::Late), (3, 1, Some(2), Symptom::Late)];
        let others = [(1, 3, None, clock), (2, 3, None, clock), (2, 2, Some(3), Symptom::Late)];
        assert_eq!(named(&[own, others].concat()), ["machine m3 has a clock 7200 s behind the others"]);
    }

    #[test]
    fn late_reads_are_named_only_if_nothing_explains_them() {
        let told = [(3, 3, None, Symptom::Behind), (1, 1, Some(3), Symptom::Stuck), (2, 3, Some(1), Symptom::Stuck)];
        assert_eq!(named(&told), ["the link between m1 and m3 passes small packets but not large ones"]);
        assert_eq!(named(&told[..1]), ["machine m3 cannot serve reads in time"]);
        assert_eq!(named(&[told[0], (2, 1, None, Symptom::Starved)]), ["machine m1 is short of CPU time"]);
        assert!(report(Role::NoLeader, &told[..1]).culprits.is_empty());
    }

    #[test]
    fn a_former_member_and_its_links_are_not_named() {
        assert!(named(&[(1, 9, None, Symptom::Late), (1, 2, Some(9), Symptom::Late)]).is_empty());
    }

    #[test]
    fn releases_with_and_without_culprits_read_each_other() {
        let new = report(Role::Follower, &[(1, 2, None, Symptom::SlowDisk)]);
        let old: StoreReport = serde_json::from_value(json!(new)).unwrap();
        for (sent, culprits) in [(json!(old), 0), (json!(new), 1)] {
            let read: GroupReport = serde_json::from_value(sent).unwrap();
            assert_eq!((json!(read.store), read.culprits.len()), (json!(old), culprits));
        }
    }
}
