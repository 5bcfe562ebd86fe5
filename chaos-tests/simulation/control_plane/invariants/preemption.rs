//! No node has more pods than seats, whoever bound them, and a pod is preempted only for one of higher priority.

use std::collections::BTreeMap;

use super::Evidence;
use crate::control_plane::{
    object_history::{Event, Object},
    team::{SEATS_PER_NODE, needs_seat},
};

/// A pod holds its seat until it is removed, also while it is Terminating.
pub(super) fn no_overcommit(evidence: &Evidence) -> Result<(), String> {
    let mut seated: BTreeMap<&str, &str> = BTreeMap::new();
    for event in evidence.history.of_kind("pods/") {
        let Some(node) = event.after.as_deref().filter(|pod| needs_seat(pod)).and_then(Object::node) else {
            seated.remove(event.key.as_str());
            continue;
        };
        seated.insert(&event.key, node);
        let taken = seated.values().filter(|other| **other == node).count();
        if taken > SEATS_PER_NODE {
            return Err(format!(
                "{} at {} is pod {taken} on {node}, which has {SEATS_PER_NODE} seats",
                event.key, event.revision
            ));
        }
    }
    Ok(())
}

pub(super) fn victims(evidence: &Evidence) -> Result<(), String> {
    // By node: the highest priority that has been nominated for it.
    let mut nominated: BTreeMap<&str, i64> = BTreeMap::new();
    for event in evidence.history.of_kind("pods/") {
        let Some(pod) = event.after.as_deref() else { continue };
        if let Some(node) = pod.json["status"]["nominatedNodeName"].as_str() {
            let highest = nominated.entry(node).or_insert(i64::MIN);
            *highest = pod.priority().max(*highest);
        }
        // A pod whose binding has an unknown outcome keeps its room in the scheduler, on a node that the history does not show.
        let highest = pod.node().map_or_else(|| nominated.values().max(), |node| nominated.get(node));
        let is_outranked = highest.is_some_and(|highest| *highest > pod.priority());
        if is_preemption(event) && !(is_outranked && needs_seat(pod)) {
            return Err(format!("{} was preempted at {} and makes room for nobody", event.key, event.revision));
        }
    }
    Ok(())
}

/// Whether the scheduler marks a pod as its victim.
pub(crate) fn is_preemption(event: &Event) -> bool {
    let is_victim = |pod: &Object| {
        let mut conditions = pod.json["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|condition| condition["reason"] == "PreemptionByScheduler")
    };
    event.after.as_deref().is_some_and(is_victim) && !event.before.as_deref().is_some_and(is_victim)
}
