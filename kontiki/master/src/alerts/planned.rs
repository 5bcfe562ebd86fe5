//! A machine that is down on the order of a rollout begins no alert. If it does not return in time, the rollout stops, and then it does.

use kontiki_problems::list::{Problems, machine};
use kontiki_upgrade::rollout::Rollout;
use store::Store;

use crate::upgrade::rollout::PLAN;

/// The problems for an outbox. A plan that cannot be read excuses nothing.
pub(crate) fn excuse_planned(store: &Store, found: &Problems) -> Problems {
    let plan = store.view().get(PLAN.as_bytes()).and_then(|row| serde_json::from_slice::<Rollout>(&row.value).ok());
    excuse(plan.as_ref(), found.clone())
}

fn excuse(plan: Option<&Rollout>, mut found: Problems) -> Problems {
    let ordered = plan.and_then(|plan| plan.turn.as_ref().filter(|turn| plan.task(&turn.service).is_some()));
    let Some(turn) = ordered else { return found };

    let name = turn.service.name();
    let subjects = [machine(name), format!("master/{name}"), format!("impaired/{name}")];
    for problem in &mut found.items {
        problem.is_consequence |= subjects.contains(&problem.subject);
    }
    found
}

#[cfg(test)]
mod tests {
    use kontiki_problems::list::Topic;
    use kontiki_upgrade::{
        protocol::Service,
        rollout::{Action, Phase},
    };
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_machine_that_is_ordered_to_reboot_is_excused_and_only_until_the_rollout_stops() {
        let mut found = Problems::default();
        for subject in ["machine/m1", "master/m1", "machine/m10"] {
            found.add(Topic::Node, subject.to_owned(), String::new(), String::new());
        }
        let excused = |phase: Phase, is_ordered: bool| {
            let service = Service::Node("m1".to_owned());
            let turn = json!({"id": 1, "service": service, "boot": "", "cordons": true, "isOrdered": is_ordered});
            let mut plan = Rollout::new(Action::Reboot, 1, 1, 900);
            plan.phase = phase;
            plan.turn = serde_json::from_value(turn).unwrap();
            Vec::from_iter(excuse(Some(&plan), found.clone()).items.iter().map(|problem| problem.is_consequence))
        };

        assert_eq!(excused(Phase::Rolling, true), [true, true, false]);
        assert_eq!(excused(Phase::Rolling, false), [false; 3]);
        assert_eq!(excused(Phase::Stopped, true), [false; 3]);
    }
}
