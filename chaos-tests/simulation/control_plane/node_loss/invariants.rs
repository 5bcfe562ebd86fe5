//! What may happen to nodes and pods, given the faults that really occurred.

use std::time::Duration;

use kontiki_api::node_loss::{KUBERNETES_GRACE, LOST_ANNOTATION, MISSED_AFTER};
use serde_json::Value;
use tokio::time::Instant;

use super::{
    Series,
    timeline::{Fault, Host, Machine, Step, Timeline, ticks},
    workload::{MOVABLE, NAMED, TIED, WRITER, kind_of, set_of},
};
use crate::control_plane::{
    container_history::Life,
    node::{FIRST_NODE, Nodes, has_ready_condition},
    object_history::{Event, ObjectHistory},
};

pub(super) const WAS_SILENT: &str = "a lost node was silent to most observers";
pub(super) const MOST_LOST: &str = "no node is lost while most look lost";
pub(super) const KUBERNETES_TIMES: &str = "a silent Lease alone gets Kubernetes' times";
pub(super) const REMOVAL: &str = "a pod is removed only after its end, or with evidence";
pub(super) const ONE_PER_NAME: &str = "a StatefulSet's name has one container at a time";
pub(super) const ONE_PER_CLAIM: &str = "a ReadWriteOncePod claim has one container at a time";
pub(super) const CANNOT_MOVE: &str = "a pod that cannot move is not evicted";
pub(super) const RECOVERS: &str = "nodes and pods recover";
pub(super) const HARMLESS: &str = "a short disturbance costs nothing";
pub(super) const NO_TRACE: &str = "a short disturbance leaves no taint";
pub(super) const IN_TIME: &str = "a dead node is lost in time";
pub(super) const REPLACED: &str = "the pods of a dead node are replaced";

pub(super) const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// So long after a harmless fault, no node has a taint. This is more than a grace period, so a late suspicion shows too.
pub(super) const SETTLED_AFTER: Duration = Duration::from_secs(12);
/// The time that a probe, a report or a write may take.
const SLACK: Duration = Duration::from_secs(1);
/// From a node's death to the verdict, and to the start of a movable pod's replacement.
const VERDICT_MAX: Duration = Duration::from_secs(14);
const REPLACEMENT_MAX: Duration = Duration::from_secs(48);
/// From the administrator's taint to the start of the second copy of a pod that allows only one.
const RELEASE_MAX: Duration = Duration::from_secs(5);

/// All that is known of a run.
pub(super) struct Evidence<'a> {
    pub(super) timeline: &'a Timeline,
    /// When the timeline began.
    pub(super) began: Instant,
    pub(super) history: ObjectHistory,
    pub(super) nodes: &'a Nodes,
}

impl Evidence<'_> {
    /// One line for each violated invariant.
    pub(super) fn violations(&self, series: Series) -> Vec<String> {
        let lost = || self.changes("nodes/", is_lost);
        let tied = self.evictions().filter(|event| TIED.contains(&kind_of(&event.key)));
        let mut checks = vec![
            (WAS_SILENT, lost().find(|event| !self.was_silent(event)).map(|event| self.describe(event))),
            (MOST_LOST, lost().find(|event| self.do_most_look_lost(event)).map(|event| self.describe(event))),
            (KUBERNETES_TIMES, self.hasty_change().map(|event| self.describe(event))),
            (REMOVAL, self.early_removal().map(|event| self.describe(event))),
            (ONE_PER_NAME, self.second_copy(NAMED)),
            (ONE_PER_CLAIM, self.second_copy(WRITER)),
            (CANNOT_MOVE, tied.filter(|event| !self.has_evidence(event)).map(|event| self.describe(event)).next()),
        ];

        let steps = || self.timeline.steps.iter();
        match series {
            Series::Harmless => {
                checks.push((HARMLESS, self.harm().map(|event| self.describe(event))));
                checks.push((NO_TRACE, steps().find_map(|step| self.trace(step))));
            }
            Series::Death => {
                checks.push((IN_TIME, steps().find_map(|step| self.late_verdict(step))));
                checks.push((REPLACED, steps().find_map(|step| self.late_replacement(step))));
            }
            Series::Mixed => {}
        }
        checks.into_iter().filter_map(|(invariant, breach)| Some(format!("{invariant}: {}", breach?))).collect()
    }

    /// The changes by which pods became Terminating.
    pub(super) fn evictions(&self) -> impl Iterator<Item = &Event> {
        self.changes("pods/", |pod| pod["metadata"]["deletionTimestamp"].is_string())
    }

    /// Whether the node's Lease had lapsed, and more live agents had really missed it for the grace period than had not.
    fn was_silent(&self, verdict: &Event) -> bool {
        let node = machine_of(&verdict.key);
        let at = self.time(verdict.at);

        let mut witnesses = 0;
        let mut dissenters = 0;
        for agent in (0..self.timeline.machines).filter(|agent| *agent != node && !self.has_lapsed(*agent, at)) {
            // The leader has a report that is at least as new as the last acknowledged one.
            let reported = self.time(self.last_renewal(agent, verdict.at));
            if ticks(reported.saturating_sub(SLACK), at).any(|until| self.has_missed(agent, node, until)) {
                witnesses += 1;
            } else if self.silence(agent, verdict.at) + SLACK < MISSED_AFTER {
                dissenters += 1;
            }
        }
        witnesses > dissenters && self.silence(node, verdict.at) >= MISSED_AFTER
    }

    /// Whether an agent had run without reaching a node for the grace period up to a time.
    fn has_missed(&self, agent: Machine, node: Machine, until: Duration) -> bool {
        let misses = |at| {
            self.timeline.has_agent(agent, at) && !self.timeline.are_linked(Host::Node(agent), Host::Node(node), at)
        };
        (until + SLACK).checked_sub(MISSED_AFTER).is_some_and(|from| ticks(from, until).all(misses))
    }

    fn do_most_look_lost(&self, verdict: &Event) -> bool {
        let lapsed = (0..self.timeline.machines).filter(|machine| self.has_lapsed(*machine, self.time(verdict.at)));
        lapsed.count() as u64 * 2 > self.timeline.machines
    }

    /// Whether the faults have certainly let a machine's Lease lapse.
    fn has_lapsed(&self, machine: Machine, at: Duration) -> bool {
        let from = at.checked_sub(MISSED_AFTER + SLACK);
        from.is_some_and(|from| !ticks(from, at).any(|at| self.timeline.can_renew(machine, at)))
    }

    /// A node that became unready, or a pod that was evicted, sooner than in Kubernetes although no observers confirmed the loss.
    fn hasty_change(&self) -> Option<&Event> {
        let is_early = |event: &&Event| self.silence(machine_of(&event.key), event.at) < KUBERNETES_GRACE;
        let is_confirmed = |event: &Event| self.was_silent(event) && !self.do_most_look_lost(event);
        let unready = self.changes("nodes/", is_unready).filter(is_early).find(|event| !is_confirmed(event));

        // No run lasts for the 300 s of Kubernetes' default toleration.
        let mut evicted = self.evictions().filter(|event| kind_of(&event.key) == MOVABLE && !self.has_evidence(event));
        unready.or_else(|| evicted.find(|event| !self.node_of(event).is_some_and(is_lost)))
    }

    fn early_removal(&self) -> Option<&Event> {
        let lives = self.nodes.lives().all();
        let mut removals = self.history.of_kind("pods/").filter(|event| event.after.is_none());
        removals.find(|event| {
            let uid = event.before.as_ref().map(|pod| pod.uid());
            let outlives = |life: &Life| uid == Some(&*life.uid) && life.until.is_none_or(|until| until > event.at);
            lives.iter().any(outlives) && !self.has_evidence(event)
        })
    }

    /// Two containers of one set that ran at the same time.
    fn second_copy(&self, kind: &str) -> Option<String> {
        let lives = self.lives(kind);
        lives.iter().enumerate().find_map(|(index, second)| {
            let still_runs = |first: &&Life| first.until.is_none_or(|until| until > second.from);
            let first =
                lives[..index].iter().filter(still_runs).find(|first| set_of(&first.pod) == set_of(&second.pod))?;
            Some(format!("{} began at {:?} while {} ran", second.pod, self.time(second.from), first.pod))
        })
    }

    fn harm(&self) -> Option<&Event> {
        let nodes = self.changes("nodes/", is_unready).chain(self.changes("nodes/", is_lost));
        nodes.chain(self.changes("pods/", is_unready)).chain(self.evictions()).next()
    }

    fn trace(&self, step: &Step) -> Option<String> {
        let settled = self.began + step.during.end + SETTLED_AFTER;
        let is_marked = |name: &String| !self.node_when(name, |event| event.at <= settled).is_some_and(is_unmarked);
        let marked = (0..self.timeline.machines).map(|machine| format!("n{machine}")).find(is_marked)?;
        Some(format!("{marked} after {step:?}"))
    }

    fn late_verdict(&self, step: &Step) -> Option<String> {
        let verdict = self.changes("nodes/", is_lost).find(|event| step.victims.contains(&machine_of(&event.key)));
        let delay = verdict.map(|event| self.time(event.at).saturating_sub(step.during.start));
        let is_late = step.fault == Fault::PowerCut && delay.is_none_or(|delay| delay > VERDICT_MAX);
        is_late.then(|| format!("the verdict came after {delay:?}"))
    }

    /// A movable pod is replaced after its node's death, and a pod that allows one copy after the administrator's taint.
    fn late_replacement(&self, step: &Step) -> Option<String> {
        let (kinds, limit): (&[&str], _) = match step.fault {
            Fault::PowerCut => (&[MOVABLE], REPLACEMENT_MAX),
            _ => (&[NAMED, WRITER], RELEASE_MAX),
        };
        let victim = FIRST_NODE + step.victims[0];
        let deadline = self.began + step.during.start + limit;

        kinds.iter().find_map(|kind| {
            let lives = self.lives(kind);
            let Some(dead) = lives.iter().find(|life| life.node == victim) else {
                return Some(format!("the victim had no pod of the kind {kind}"));
            };
            let replacement = lives.iter().find(|life| set_of(&life.pod) == set_of(&dead.pod) && life.node != victim);
            let is_late = replacement.is_none_or(|life| life.from > deadline);
            is_late.then(|| format!("{} was replaced at {:?}", dead.pod, replacement.map(|life| self.time(life.from))))
        })
    }

    /// The changes that made something true of an existing object.
    fn changes<'a>(&'a self, kind: &'a str, holds: fn(&Value) -> bool) -> impl Iterator<Item = &'a Event> {
        self.history.of_kind(kind).filter(move |event| {
            let versions = event.before.as_ref().zip(event.after.as_ref());
            versions.is_some_and(|(before, after)| !holds(&before.json) && holds(&after.json))
        })
    }

    /// Whether the node of a changed pod had the administrator's taint.
    fn has_evidence(&self, change: &Event) -> bool {
        self.node_of(change).is_some_and(|node| taints(node).any(|taint| taint["key"] == OUT_OF_SERVICE))
    }

    /// The node of a changed pod, as it was then.
    fn node_of(&self, change: &Event) -> Option<&Value> {
        self.node_when(change.before.as_ref()?.node()?, |event| event.revision <= change.revision)
    }

    /// A node after the last of its changes that `has_happened`.
    fn node_when(&self, name: &str, has_happened: impl Fn(&Event) -> bool) -> Option<&Value> {
        let key = format!("nodes/{name}");
        let last = self.history.events.iter().rfind(|event| event.key == key && has_happened(event))?;
        Some(&last.after.as_ref()?.json)
    }

    fn lives(&self, kind: &str) -> Vec<Life> {
        self.nodes.lives().all().into_iter().filter(|life| kind_of(&life.pod) == kind).collect()
    }

    /// When an agent sent the last renewal that the leader must have known of when it made a change.
    fn last_renewal(&self, machine: Machine, change: Instant) -> Instant {
        let renewals = self.nodes.renewals(FIRST_NODE + machine);
        let known = renewals.into_iter().rfind(|(_, acknowledged)| *acknowledged + SLACK <= change);
        known.map_or(change, |(sent, _)| sent)
    }

    fn silence(&self, machine: Machine, change: Instant) -> Duration {
        change - self.last_renewal(machine, change)
    }

    fn time(&self, at: Instant) -> Duration {
        at.saturating_duration_since(self.began)
    }

    fn describe(&self, event: &Event) -> String {
        format!("{} at {:?}, revision {}", event.key, self.time(event.at), event.revision)
    }
}

pub(super) fn is_lost(node: &Value) -> bool {
    node["metadata"]["annotations"][LOST_ANNOTATION] == "true"
}

/// Whether a node is ready, and neither lost nor tainted.
pub(super) fn is_unmarked(node: &Value) -> bool {
    has_ready_condition(node) && !is_lost(node) && taints(node).next().is_none()
}

fn is_unready(object: &Value) -> bool {
    !has_ready_condition(object)
}

fn taints(node: &Value) -> impl Iterator<Item = &Value> {
    node["spec"]["taints"].as_array().into_iter().flatten()
}

fn machine_of(key: &str) -> Machine {
    key.strip_prefix("nodes/n").and_then(|number| number.parse().ok()).expect("the key of a node")
}
