//! Pod termination: stop signal, grace period, kill and clean-up.
//!
//! Sidecars stop after the main containers, in reverse start order. Their preStop hooks run together with the others'
//! (KEP-753).

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Probe;
use node_agent_runtime::runtime::ContainerStatus;

use super::{Action, Plan, View};
use crate::pod::lifecycle::{GRACE_MIN, pre_stop};
use crate::pod::{grace_seconds, stop_rank};

/// A kill that shows no effect is repeated after this time.
const KILL_AGAIN: SignedDuration = SignedDuration::from_secs(2);

pub(super) fn plan(view: &View) -> Plan {
    let mut plan = Plan::default();
    if containers(view, &mut plan) {
        return plan;
    }
    if !view.memory.torn_down {
        plan.actions.push(Action::TearDown);
    } else if view.pod.metadata.deletion_timestamp.is_some() && !view.gone {
        plan.actions.push(Action::DeleteObject);
    }
    plan
}

/// Stops the containers that run; returns whether there are any.
pub(super) fn containers(view: &View, plan: &mut Plan) -> bool {
    let alive = view.sandbox.into_iter().flat_map(|sandbox| &sandbox.containers).filter(|record| record.is_running());
    let alive: Vec<(usize, &ContainerStatus)> =
        alive.map(|record| (stop_rank(view.pod, &record.name), record)).collect();
    let Some(turn) = alive.iter().map(|(rank, _)| *rank).max() else { return false };
    let grace = grace(view);
    for (rank, record) in alive {
        if rank == turn {
            container(view, record, grace, &format!("Stopping container {}", record.name), plan);
        } else if has_hook(view, &record.name) && !view.memory.hooked.contains(&record.id) {
            let (id, name) = (record.id.clone(), record.name.clone());
            plan.actions.push(Action::PreStop { id, name, grace: remaining(view, grace) });
        }
    }
    true
}

/// What is left of the pod's grace period. However late its turn comes, each container gets a moment.
fn remaining(view: &View, grace: SignedDuration) -> SignedDuration {
    let passed = view.memory.stopping_since.map_or(SignedDuration::ZERO, |since| view.now.duration_since(since));
    grace.saturating_sub(passed).max(moment(grace))
}

fn moment(grace: SignedDuration) -> SignedDuration {
    SignedDuration::try_from(GRACE_MIN).unwrap_or_default().min(grace)
}

/// Stops one container: signal now, kill when its grace is over.
pub(super) fn container(view: &View, record: &ContainerStatus, grace: SignedDuration, message: &str, plan: &mut Plan) {
    let id = record.id.clone();
    let kill = Action::Kill { id: id.clone() };
    match view.memory.stops.get(&record.id) {
        None => {
            let (name, message) = (record.name.clone(), message.to_owned());
            plan.actions.push(Action::Terminate { id, name, grace: remaining(view, grace), message });
        }
        Some(stop) => {
            let due = match stop.killed_at {
                Some(killed) => killed + KILL_AGAIN,
                // Sidecars share the pod's grace period with the containers they served.
                None => {
                    let begun = view.memory.stopping_since.unwrap_or(stop.signalled_at);
                    let of_pod = later(later(begun, grace), after_hook(view, &record.name));
                    of_pod.max(later(stop.signalled_at, moment(grace)))
                }
            };
            if due <= view.now {
                plan.actions.push(kill);
            } else {
                plan.wake_at(due);
            }
        }
    }
}

/// Kills one container without a signal or a hook before.
pub(super) fn kill(view: &View, record: &ContainerStatus, plan: &mut Plan) {
    match view.memory.stops.get(&record.id).and_then(|stop| stop.killed_at).map(|killed| killed + KILL_AGAIN) {
        Some(due) if due > view.now => plan.wake_at(due),
        _ => plan.actions.push(Action::Kill { id: record.id.clone() }),
    }
}

/// A hook may use up the whole grace period; the container itself gets a moment more then.
fn after_hook(view: &View, name: &str) -> SignedDuration {
    if has_hook(view, name) { moment(SignedDuration::MAX) } else { SignedDuration::ZERO }
}

fn has_hook(view: &View, name: &str) -> bool {
    crate::pod::container(view.pod, name).is_some_and(|container| pre_stop(container).is_some())
}

/// Grace periods come from users and may be beyond the end of time.
fn later(time: Timestamp, duration: SignedDuration) -> Timestamp {
    time.checked_add(duration).unwrap_or(Timestamp::MAX)
}

/// How long the pod may take to stop. A pod that has vanished from the API still gets a second.
fn grace(view: &View) -> SignedDuration {
    let metadata = &view.pod.metadata;
    let asked = metadata.deletion_grace_period_seconds.filter(|_| metadata.deletion_timestamp.is_some());
    let evicted = view.memory.eviction.as_ref().and_then(|eviction| i64::try_from(eviction.grace.as_secs()).ok());
    let asked = asked.into_iter().chain(evicted).min();
    SignedDuration::from_secs(asked.unwrap_or(grace_seconds(view.pod)).max(1))
}

/// How long one container may take to stop; the `probe` that has failed may say.
pub(super) fn grace_of_container(view: &View, probe: Option<&Probe>) -> SignedDuration {
    let probe = probe.and_then(|probe| probe.termination_grace_period_seconds);
    SignedDuration::from_secs(probe.unwrap_or(grace_seconds(view.pod)).max(1))
}
