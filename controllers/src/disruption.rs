//! The disruption controller: computes how many disruptions each PodDisruptionBudget allows.
//!
//! The API server charges an eviction to the status, and records the pod there, before deleting it. This controller
//! recounts whenever a pod changes, and refunds the charge for a pod that was not deleted. The status write is
//! conditional on the budget being unchanged, so a concurrent charge is not lost. It need not clear a stale
//! DisruptionTarget condition, because an eviction writes that together with the deletion.

use std::time::Duration;

use apimachinery::int_or_string::Rounding;
use client::Key;
use jiff::Timestamp;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::framework::caches::resources::{
    DEPLOYMENTS, POD_DISRUPTION_BUDGETS, PODS, REPLICA_SETS, REPLICATION_CONTROLLERS, STATEFUL_SETS,
};
use crate::framework::caches::{Cached, Digest, decode};
use crate::framework::plan::Plan;
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch, itself};
use crate::meta;
use crate::proxy_daemon_set::is_per_node;
use crate::shared::pod_control::{PodView, views};

mod scale;
mod status;

/// What controls the pods may be of a kind that was defined a moment ago, and of which nothing is known yet.
const LOOK_AGAIN: Duration = Duration::from_secs(10);

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "disruption",
    component: "controllermanager",
    workers: 2,
    watches: &[
        Watch::of(POD_DISRUPTION_BUDGETS, itself),
        Watch::of(PODS, of_pod),
        Watch::of(DEPLOYMENTS, of_scale),
        Watch::of(REPLICA_SETS, of_scale),
        Watch::of(REPLICATION_CONTROLLERS, of_scale),
        Watch::of(STATEFUL_SETS, of_scale),
    ],
    reconcile: gather,
};

/// All that is looked at.
pub struct View<'a> {
    /// The budget.
    pub budget: &'a PodDisruptionBudget,
    /// The pods that it selects.
    pub pods: &'a [PodView<'a>],
    /// How many pods were asked for by whatever controls these; or why that cannot be told.
    pub scale: Result<i32, String>,
    /// The time of day.
    pub now: Timestamp,
}

/// How many pods there should be, and how many of them healthy.
struct Required {
    pods: i32,
    healthy: i32,
}

/// Decides.
pub fn reconcile(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    match required(view) {
        Ok(required) => status::report(&mut plan, view, &required),
        Err(why) => {
            status::report_failure(&mut plan, view, &why);
            plan.wake(LOOK_AGAIN);
        }
    }
    plan
}

/// A number of pods that must stay is one whoever they are; everything else is a part of what was asked for.
fn required(view: &View<'_>) -> Result<Required, String> {
    let Some(spec) = &view.budget.spec else { return Ok(Required { pods: 0, healthy: 0 }) };
    let part = |limit: &IntOrString, of: i32| {
        let limit = meta::int_or_string(limit);
        let part = limit.scaled(i64::from(of), Rounding::Up).and_then(|part| i32::try_from(part).ok());
        part.ok_or_else(|| format!("{limit} is not a valid number of pods"))
    };
    match (&spec.max_unavailable, &spec.min_available) {
        (Some(limit), _) => {
            let pods = view.scale.clone()?;
            Ok(Required { pods, healthy: pods.saturating_sub(part(limit, pods)?).max(0) })
        }
        (None, Some(IntOrString::Int(healthy))) => Ok(Required { pods: count(view.pods.len()), healthy: *healthy }),
        (None, Some(limit)) => {
            let pods = view.scale.clone()?;
            Ok(Required { pods, healthy: part(limit, pods)? })
        }
        (None, None) => Ok(Required { pods: 0, healthy: 0 }),
    }
}

fn count(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

fn selects(budget: &Cached, pod: &Cached) -> bool {
    matches!(&budget.projection, Digest::Budget(Some(selector)) if meta::selects(selector, pod.object.header()))
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let entry = caches.get(&POD_DISRUPTION_BUDGETS, &item.key)?;
    let budget: PodDisruptionBudget = decode(&entry)?;
    let labels = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref()?.match_labels.clone());
    let mut pods = caches.pods_that_may_match(&item.key.namespace, &labels.unwrap_or_default());
    // A budget for a proxy's Deployment also selects the pods of its DaemonSet, which has no scale and would block every drain.
    pods.retain(|pod| selects(&entry, pod) && !is_per_node(pod));
    let pods = views(&pods);
    let scale = scale::of(caches, &item.key.namespace, &pods);
    Some(reconcile(&View { budget: &budget, pods: &pods, scale, now: context.now }))
}

/// A pod wakes the budgets that select it, and those that did.
fn of_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    for budget in occurrence.caches.of(&POD_DISRUPTION_BUDGETS).in_namespace(&occurrence.key.namespace) {
        if occurrence.both().any(|pod| selects(&budget, pod)) {
            wake.key(POD_DISRUPTION_BUDGETS, Key::of(&budget.object));
        }
    }
}

/// Who asks for another number of pods wakes every budget of the namespace: to find those that count them costs more.
fn of_scale(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let budgets = occurrence.caches.of(&POD_DISRUPTION_BUDGETS).in_namespace(&occurrence.key.namespace);
    let replicas = |entry: &Cached| scale::replicas(entry, scale::REPLICAS);
    if budgets.is_empty() || occurrence.before.map(replicas) == occurrence.after.map(replicas) {
        return;
    }
    wake.all(POD_DISRUPTION_BUDGETS, budgets);
}

#[cfg(test)]
mod tests;
