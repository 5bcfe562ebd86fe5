//! DefaultPreemption: makes room for an unschedulable pod by choosing pods of lower priority to delete.
//!
//! On each node where that can help, all lower pods are taken away and as many as possible put back, those that a
//! disruption budget protects first. The node whose victims matter least wins.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::Timestamp;

use crate::cycle::{Attempt, Failure, Unschedulable};
use crate::facts::PodInfo;
use crate::plugin::Refusal;
use crate::plugins::Plugin;
use crate::rejection::Rejection;
use crate::snapshot::NodeRef;

/// A pod with its uid.
pub(crate) type Victim = (Box<str>, Arc<PodInfo>);

/// What preemption can do for a pod.
#[derive(Debug)]
pub(crate) enum Preemption {
    /// The pod fits on the node once the victims are gone.
    Possible { node: Box<str>, victims: Vec<Victim> },
    /// The pod may not preempt now, and keeps its nomination.
    NotEligible(&'static str),
    /// No node has suitable victims, and the pod loses its nomination.
    Impossible(Unschedulable),
}

struct Choice<'a> {
    node: NodeRef<'a>,
    victims: Vec<Victim>,
    /// How many of the victims exceed a disruption budget.
    violations: usize,
}

/// `is_leaving` says whether a placed pod, given with its uid, was preempted and has not ended yet.
pub(crate) fn preempt(
    attempt: &Attempt<'_>,
    failure: &Failure<'_>,
    is_leaving: impl Fn(&str, &PodInfo) -> bool,
) -> Preemption {
    let (candidate, snapshot) = (attempt.candidate, attempt.snapshot);
    if candidate.spec.preemption_policy.as_deref() == Some("Never") {
        return Preemption::NotEligible("not eligible due to preemptionPolicy=Never.");
    }
    let nominated = snapshot.nomination(candidate.uid);
    let nominated = nominated.and_then(|name| failure.resolvable.iter().find(|node| *node.facts.name == *name));
    if nominated.is_some_and(|node| lower_pods(attempt, *node).any(|(uid, pod)| is_leaving(uid, pod))) {
        return Preemption::NotEligible("not eligible due to a terminating pod on the nominated node.");
    }
    let (profile, nodes) = (attempt.profile, failure.resolvable.len());
    let enough = (nodes * profile.candidate_nodes_percentage / 100).max(profile.candidate_nodes_min);
    let mut why = Unschedulable::among(failure.why.nodes);
    let (mut choices, mut within_budgets) = (Vec::new(), false);
    for node in &failure.resolvable {
        match select_victims(attempt, *node) {
            Ok(choice) => {
                within_budgets |= choice.violations == 0;
                choices.push(choice);
            }
            Err((plugin, refusal)) => {
                why.plugins.insert(plugin.name());
                why.count(refusal.reasons);
            }
        }
        if within_budgets && choices.len() >= enough {
            break;
        }
    }
    if let Some(Choice { node, victims, .. }) = choices.into_iter().min_by_key(cost) {
        return Preemption::Possible { node: node.facts.name.clone(), victims };
    }
    if why.nodes > nodes {
        why.reasons.insert(Rejection::PreemptionUseless.into(), why.nodes - nodes);
    }
    Preemption::Impossible(why)
}

fn lower_pods<'a>(attempt: &Attempt<'a>, node: NodeRef<'a>) -> impl Iterator<Item = (&'a str, &'a Arc<PodInfo>)> {
    let (priority, snapshot) = (attempt.pod.priority(), attempt.snapshot);
    let any = node.node.priorities.first_key_value().is_some_and(|(lowest, _)| *lowest < priority);
    let pods = any.then_some(&node.node.info.pods).into_iter().flatten();
    let lower = pods.filter(move |(_, placed)| placed.facts.priority < priority);
    lower.filter_map(|(uid, _)| Some((&**uid, snapshot.pod(uid)?)))
}

fn select_victims<'a>(attempt: &Attempt<'a>, node: NodeRef<'a>) -> Result<Choice<'a>, (Plugin, Refusal)> {
    let mut lower: Vec<_> = lower_pods(attempt, node).collect();
    if lower.is_empty() {
        return Err((Plugin::DefaultPreemption, Refusal::lasting(Rejection::NoVictims)));
    }
    let mut trial = attempt.trial(node);
    for (uid, pod) in &lower {
        trial.remove(uid, pod);
    }
    if let Some(refusal) = trial.refusal() {
        return Err(refusal);
    }
    // A pod that is terminating anyway is the cheapest victim among its equals.
    lower.sort_by_key(|(_, pod)| (Reverse(pod.priority()), pod.placed.facts.deleting, start(pod)));
    let mut left = BTreeMap::new();
    let mut exceeds_budget = |pod: &PodInfo| {
        let mut exceeds = false;
        for (key, allowed) in attempt.snapshot.budgets.covering(&pod.name, &pod.placed) {
            let left = left.entry(key).or_insert(allowed);
            *left -= 1;
            exceeds |= *left < 0;
        }
        exceeds
    };
    let mut lower: Vec<_> = lower.into_iter().map(|(uid, pod)| (exceeds_budget(pod), uid, pod)).collect();
    lower.sort_by_key(|(protected, ..)| Reverse(*protected));
    let mut choice = Choice { node, victims: Vec::new(), violations: 0 };
    for (protected, uid, pod) in lower {
        trial.add(uid, pod);
        if trial.refusal().is_some() {
            trial.remove(uid, pod);
            choice.victims.push((uid.into(), pod.clone()));
            choice.violations += usize::from(protected);
        }
    }
    Ok(choice)
}

/// A pod that has not started counts as the youngest.
fn start(pod: &PodInfo) -> Timestamp {
    pod.started.unwrap_or(Timestamp::MAX)
}

/// In order: fewer broken budgets, a lower top priority, a lower sum of priorities, fewer victims, younger victims.
fn cost(choice: &Choice<'_>) -> (usize, Option<i32>, i64, usize, Reverse<Option<Timestamp>>) {
    let victims = || choice.victims.iter().map(|(_, pod)| pod);
    let top = victims().map(|pod| pod.priority()).max();
    // Shifted above zero, so that one more victim never lowers the sum.
    let sum = victims().map(|pod| i64::from(pod.priority()) - i64::from(i32::MIN)).sum();
    let oldest = victims().filter(|pod| Some(pod.priority()) == top).map(|pod| start(pod)).min();
    (choice.violations, top, sum, choice.victims.len(), Reverse(oldest))
}
