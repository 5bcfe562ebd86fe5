//! Adds to the problem of a spare why it has lost its vote.

use apimachinery::text::printable;
use kontiki_access::{connection::Connection, culprits::GroupReport, master_events::RoleChange};
use kontiki_preflight::Finding;

/// The recent changes of role, if a spare has a problem. They only add detail, so a failure to list them is not reported.
pub(super) async fn changes(connection: &Connection, group: &GroupReport) -> Vec<RoleChange> {
    if troubled_spares(group).next().is_none() {
        return Vec::new();
    }
    RoleChange::recent(connection).await.unwrap_or_default()
}

/// Appends the cause of each troubled spare's last demotion to the check that reports its problem.
pub(super) fn explain(checks: &mut [Finding], group: &GroupReport, changes: &[RoleChange]) {
    for (name, problem) in troubled_spares(group) {
        let Some(cause) = changes.iter().rev().find_map(|change| change.cause_of_demotion(name)) else { continue };

        // The role precedes the problem, unless that is a culprit's.
        let after_role = format!(" {problem}");
        let check = checks.iter_mut().find(|check| check.message == problem || check.message.ends_with(&after_role));
        if let Some(check) = check {
            check.message = format!("{}; {name} lost its vote because {}", check.message, printable(cause));
        }
    }
}

/// The name and the problem of each spare that has one.
fn troubled_spares(group: &GroupReport) -> impl Iterator<Item = (&str, String)> {
    let spares = group.store.members.iter().filter(|member| !member.voter);
    spares.filter_map(|spare| Some((spare.name.as_str(), group.problem(spare)?)))
}

#[cfg(test)]
mod tests {
    use kontiki_access::{
        culprits::Culprit,
        store_report::{MemberReport, StoreReport},
    };
    use serde_json::json;
    use store::Symptom;

    use super::*;
    use crate::masters::judge;

    fn change(name: &str, reason: &str, cause: &str) -> RoleChange {
        let event = json!({
            "metadata": {},
            "involvedObject": {"name": name},
            "reason": reason,
            "message": format!("master {name} changed, because {cause}"),
            "lastTimestamp": "2027-01-01T00:00:00Z",
        });
        RoleChange::of(serde_json::from_value(event).expect("an Event")).expect("a change")
    }

    #[test]
    fn a_spare_that_is_down_or_sick_is_reported_with_the_cause_of_its_last_demotion() {
        let member = |name: &str, voter| MemberReport { name: name.into(), voter, ..MemberReport::default() };
        let members = vec![member("m1", true), member("m2", false), member("m3", false)];
        let sick = Culprit::new("m3", None, Symptom::Late, None);
        let group =
            GroupReport { store: StoreReport { members, ..StoreReport::default() }, culprits: vec![sick.clone()] };
        let changes = [
            change("m1", "Demoted", "of something that is over"),
            change("m2", "Demoted", "of something earlier"),
            change("m2", "Demoted", "it is down"),
            change("m3", "Demoted", "it is impaired"),
            change("m3", "SteppedDown", "of something else"),
        ];
        let (_, mut checks) = judge(&group.store, &group.culprits);
        checks.push(Finding::failed("machines", sick.message, sick.fix));

        explain(&mut checks, &group, &changes);

        let after_quorum = Vec::from_iter(checks[1..].iter().map(|check| check.message.as_str()));
        let expected = [
            "master m1 does not respond",
            "spare master m2 does not respond; m2 lost its vote because it is down",
            "machine m3 loses or delays packets; m3 lost its vote because it is impaired",
        ];
        assert_eq!(after_quorum, expected);
    }
}
