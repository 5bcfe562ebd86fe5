//! Whether a master can be restarted now without interrupting the API.

use std::collections::BTreeSet;

use kontiki_access::{
    culprits::GroupReport,
    store_report::{MemberReport, Role},
};
use kontiki_host::release::order;
use serde::Serialize;

/// The verdict for the cluster.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Restart {
    /// Any one master can be restarted, and the others keep a quorum.
    pub(super) safe: bool,
    /// Every member responds and has caught up: waiting improves nothing.
    pub(super) settled: bool,
    /// The master to upgrade next, if it is time and one is older than another or than this program.
    pub(super) next: Option<String>,
    pub(super) message: String,
}

impl Restart {
    /// `own_version` is that of this program.
    pub(super) fn of(group: &GroupReport, own_version: &str) -> Self {
        let report = &group.store;
        let members = || report.members.iter().filter(|member| !member.id.is_empty() || member.voter);
        let mut problems = BTreeSet::from_iter(members().filter_map(|member| group.problem(member)));
        if problems.is_empty() && members().filter(|member| member.role == Role::Leader).count() != 1 {
            problems.insert("an election is in progress".to_owned());
        }
        if !problems.is_empty() {
            let message = format!("wait; {}", Vec::from_iter(problems).join(", "));
            return Self { safe: false, settled: false, next: None, message };
        }
        let version = |member: &MemberReport| order(member.version.as_deref().unwrap_or_default());
        let newest = members().map(version).fold(order(own_version), Ord::max);
        // The leader goes last, so that leadership moves only once.
        let older = members().filter(|member| version(member) < newest);
        let next = older.min_by_key(|member| member.role == Role::Leader).map(|member| member.name.clone());
        let (voters, safe) = (report.voters(), report.voters() >= 3);
        let mut message = match safe {
            true => "safe, one master at a time".to_owned(),
            false => format!("interrupts the API; avoiding that takes 3 voters, and the cluster has {voters}"),
        };
        if let Some(next) = &next {
            message.push_str(&format!("; next to upgrade: {next}"));
        }
        Self { safe, settled: true, next, message }
    }

    /// A master that keeps crashing responds in between, and may fail again during the restart of another.
    pub(super) fn unless_crashing(self, crashing: Option<&[String]>) -> Self {
        let message = match crashing {
            _ if !self.safe => return self,
            Some([]) => return self,
            Some(names) => format!("risky; these masters keep crashing: {}", names.join(", ")),
            None => "not known; cannot check whether a master keeps crashing".to_owned(),
        };
        Self { safe: false, next: None, message, ..self }
    }
}

/// Whether every other member is healthy, and they have a quorum without this one.
pub(super) fn may_restart(group: &GroupReport, crashing: Option<&[String]>, member: &MemberReport) -> bool {
    let others = || group.store.members.iter().filter(|other| other.voter && !std::ptr::eq(*other, member));
    let is_stable = |other: &MemberReport| crashing.is_some_and(|names| !names.contains(&other.name));
    others().all(|other| group.problem(other).is_none() && is_stable(other))
        && others().count() > group.store.voters() / 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use kontiki_access::{
        culprits::Culprit,
        store_report::{MemberState, StoreReport},
    };
    use store::Symptom;

    fn report(members: &[(Role, &str)]) -> GroupReport {
        let member = |(at, (role, version)): (usize, &(Role, &str))| MemberReport {
            id: at.to_string(),
            name: format!("m{}", at + 1),
            voter: *role != Role::Learner,
            role: *role,
            version: Some((*version).to_owned()),
            state: (*role != Role::Silent).then(MemberState::default),
            ..MemberReport::default()
        };
        StoreReport { members: members.iter().enumerate().map(member).collect(), ..StoreReport::default() }.into()
    }

    fn check(members: &[(Role, &str)], message: &str, allowed: &[bool]) {
        let report = report(members);
        assert_eq!(Restart::of(&report, "0.9.0").message, message);
        assert_eq!(
            report.store.members.iter().map(|member| may_restart(&report, Some(&[]), member)).collect::<Vec<_>>(),
            allowed
        );
    }

    #[test]
    fn a_restart_is_safe_only_with_three_healthy_voters() {
        let [leader, follower, learner, silent] =
            [Role::Leader, Role::Follower, Role::Learner, Role::Silent].map(|role| (role, "0.9.0"));
        check(&[leader, follower, follower], "safe, one master at a time", &[true; 3]);
        check(&[leader, silent, follower], "wait; m2 does not respond", &[false, true, false]);
        let alone = "interrupts the API; avoiding that takes 3 voters, and the cluster has 1";
        check(&[leader, learner], alone, &[false, true]);
        let two = "interrupts the API; avoiding that takes 3 voters, and the cluster has 2";
        check(&[leader, follower], two, &[false, false]);
        check(&[leader, follower, follower, learner], "safe, one master at a time", &[true; 4]);
        assert!(!Restart::of(&report(&[follower; 3]), "0.9.0").settled);
    }

    #[test]
    fn a_restart_is_safe_only_if_it_is_known_that_no_other_master_keeps_crashing() {
        let report = report(&[Role::Leader, Role::Follower, Role::Follower].map(|role| (role, "0.9.0")));
        let of = |crashing: Option<&[String]>| {
            let allowed = [0, 1, 2].map(|at| may_restart(&report, crashing, &report.store.members[at]));
            (Restart::of(&report, "0.9.0").unless_crashing(crashing).safe, allowed)
        };
        assert_eq!(of(Some(&[])), (true, [true; 3]));
        assert_eq!(of(Some(&["m2".to_owned()])), (false, [false, true, false]));
        assert_eq!(of(None), (false, [false; 3]));
    }

    #[test]
    fn a_restart_waits_for_a_sick_master_or_link() {
        let mut report = report(&[Role::Leader, Role::Follower, Role::Follower].map(|role| (role, "0.9.0")));
        for (peer, symptom, message, allowed) in [
            (None, Symptom::Behind, "wait; machine m1 cannot serve reads in time", [true, false, false]),
            (Some("m3"), Symptom::Late, "wait; the link between m1 and m3 loses or delays packets", [false; 3]),
        ] {
            report.culprits = vec![Culprit::new("m1", peer, symptom, None)];
            let restart = Restart::of(&report, "0.9.0");
            assert_eq!((restart.safe, restart.settled, &*restart.message), (false, false, message));
            assert_eq!([0, 1, 2].map(|at| may_restart(&report, Some(&[]), &report.store.members[at])), allowed);
        }
    }

    #[test]
    fn the_leader_is_upgraded_last() {
        let next = |versions: [&str; 3]| {
            let members = [(Role::Leader, versions[0]), (Role::Follower, versions[1]), (Role::Follower, versions[2])];
            Restart::of(&report(&members), "0.9.0").next
        };
        assert_eq!(next(["0.8.0", "0.8.0", "0.8.0"]).as_deref(), Some("m2"));
        assert_eq!(next(["0.9.0", "0.10.0", "0.9.0"]).as_deref(), Some("m3"));
        assert_eq!(next(["0.10.0-rc1", "0.10.0", "0.10.0"]).as_deref(), Some("m1"));
        assert_eq!(next(["0.10.0"; 3]), None);
    }
}
