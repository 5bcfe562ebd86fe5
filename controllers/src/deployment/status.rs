//! Computes a Deployment's status: replica counts and the Available and Progressing conditions.

use std::time::Duration;

use apimachinery::view::{self, View as _};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::apps::v1::{DeploymentCondition, DeploymentStatus, ReplicaSet};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use serde_json::json;

use super::annotations::{self, REVISION};
use super::budget::budget;
use super::new_replica_set::{creation_failure, next_revision};
use super::{Sets, View, actual, available, name, wanted};
use crate::framework::Verb;
use crate::framework::caches::resources::{DEPLOYMENTS, REPLICA_SETS};
use crate::framework::plan::merge_diff::between;
use crate::framework::plan::{Action, Plan};
use crate::meta;

pub(super) const CREATE_ERROR: &str = "ReplicaSetCreateError";
const AVAILABLE: &str = "Available";
const PROGRESSING: &str = "Progressing";
const REPLICA_FAILURE: &str = "ReplicaFailure";
const NEW_AVAILABLE: &str = "NewReplicaSetAvailable";
const TIMED_OUT: &str = "ProgressDeadlineExceeded";
const PAUSED: &str = "DeploymentPaused";

/// What the steps of a plan mean for the rollout.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Rollout {
    /// It is paused, being scaled or being deleted, so its progress is not judged.
    Still,
    /// It rolls, or is done.
    Moves,
    /// Replica sets are being adopted, and are not counted yet.
    Adopts,
    /// The new replica set is being created, with this name.
    Creates(String),
    /// Its name is taken: the hash has to change.
    Collides,
    /// It cannot be created, with this message.
    CannotCreate(String),
}

/// Adds the patch of the status when something differs, and the time at which progress is judged again.
///
/// That patch observes the generation, so it needs the plan's steps. While they fail, another patch reports what the caches show.
pub(super) fn report(plan: &mut Plan, view: &View<'_>, sets: &Sets<'_>, rollout: &Rollout) {
    let mut before = view.deployment.status.clone().unwrap_or_default();
    if !view.last_failures.is_empty() {
        let mut after = status(plan, view, sets, &before, &after_failure(view, rollout));
        after.observed_generation = before.observed_generation;
        plan.independent(Plan::of(patch(view, &before, &after, None)));
        before = after;
    }

    if *rollout != Rollout::Adopts {
        let after = status(plan, view, sets, &before, rollout);
        plan.together(patch(view, &before, &after, revision(sets, rollout)));
    }
}

/// What the rollout is known to be if the steps fail again.
fn after_failure(view: &View<'_>, rollout: &Rollout) -> Rollout {
    // A name that the cache did not show as taken is handled as a collision once it does.
    let refusal = view.last_failures.of(Verb::Create, &REPLICA_SETS).filter(|it| it.reason != "AlreadyExists");
    match (rollout, refusal) {
        (Rollout::Creates(name), Some(refusal)) => Rollout::CannotCreate(creation_failure(name, &refusal.message)),
        (Rollout::Creates(_) | Rollout::Collides, _) => Rollout::Still,
        _ => rollout.clone(),
    }
}

/// The revision of the new replica set, once that is the highest.
fn revision(sets: &Sets<'_>, rollout: &Rollout) -> Option<i64> {
    let next = next_revision(sets);
    match rollout {
        Rollout::Creates(_) => Some(next),
        _ => sets.new.map(annotations::revision).filter(|revision| *revision >= next),
    }
}

/// Written through the status, the annotation with the revision leaves the generation alone.
fn patch(
    view: &View<'_>,
    before: &DeploymentStatus,
    after: &DeploymentStatus,
    revision: Option<i64>,
) -> Option<Action> {
    let mut patch = between(before, after).map_or(json!({}), |status| json!({"status": status}));
    if let Some(revision) = revision.map(|revision| revision.to_string())
        && view.deployment.annotations().get(REVISION) != Some(&revision)
    {
        view::apps::v1::Deployment::edit(&mut patch).metadata().annotations().set_json(json!({REVISION: revision}));
    }
    (patch != json!({})).then(|| Action::patch_status(DEPLOYMENTS, meta::key(&view.deployment.metadata), patch))
}

fn status(
    plan: &mut Plan,
    view: &View<'_>,
    sets: &Sets<'_>,
    before: &DeploymentStatus,
    rollout: &Rollout,
) -> DeploymentStatus {
    let mut after = counts(view, sets);
    if *rollout == Rollout::Collides {
        after.collision_count = Some(before.collision_count.unwrap_or_default().saturating_add(1));
    }

    let mut conditions = Conditions { all: before.conditions.clone().unwrap_or_default(), now: view.now };
    availability(&mut conditions, view, &after);
    pausing(&mut conditions, view);
    match rollout {
        _ if deadline(view).is_none() => conditions.remove(PROGRESSING),
        Rollout::Creates(name) => {
            conditions.set(PROGRESSING, "True", "NewReplicaSetCreated", &format!("Created new replica set {name:?}"));
        }
        Rollout::CannotCreate(message) => conditions.set(PROGRESSING, "False", CREATE_ERROR, message),
        Rollout::Moves => progress(plan, &mut conditions, view, sets, (before, &after)),
        Rollout::Still | Rollout::Adopts | Rollout::Collides => {}
    }
    replica_failure(&mut conditions, sets);

    after.conditions = (!conditions.all.is_empty()).then_some(conditions.all);
    after
}

/// Whether all pods are new and available.
pub(super) fn is_complete(view: &View<'_>, sets: &Sets<'_>) -> bool {
    complete(view, &counts(view, sets))
}

fn complete(view: &View<'_>, status: &DeploymentStatus) -> bool {
    let wanted = wanted(&view.deployment.spec);
    let all = |count: Option<i32>| count.unwrap_or_default() == wanted;
    all(status.updated_replicas) && all(status.replicas) && all(status.available_replicas)
}

fn counts(view: &View<'_>, sets: &Sets<'_>) -> DeploymentStatus {
    let sum = |count: fn(&ReplicaSet) -> i32| super::total(sets.all().map(count));
    let ready = |replica_set: &ReplicaSet| replica_set.status.as_ref().and_then(|status| status.ready_replicas);
    let terminating =
        |replica_set: &ReplicaSet| replica_set.status.as_ref().and_then(|status| status.terminating_replicas);
    let some = |count: i32| (count > 0).then_some(count);
    let before = view.deployment.status.as_ref();
    DeploymentStatus {
        observed_generation: view.deployment.metadata.generation,
        replicas: some(sum(actual)),
        updated_replicas: some(sets.new.map_or_default(actual)),
        ready_replicas: some(super::total(sets.all().filter_map(ready))),
        available_replicas: some(sum(available)),
        unavailable_replicas: some(sum(super::asked) - sum(available)),
        terminating_replicas: Some(super::total(sets.all().filter_map(terminating))),
        collision_count: before.and_then(|status| status.collision_count),
        conditions: None,
    }
}

fn availability(conditions: &mut Conditions, view: &View<'_>, status: &DeploymentStatus) {
    let spec = &view.deployment.spec;
    let enough = wanted(spec) - budget(spec).unavailable;
    if status.available_replicas.unwrap_or_default() >= enough {
        let message = "Deployment has minimum availability.";
        conditions.set(AVAILABLE, "True", "MinimumReplicasAvailable", message);
    } else {
        let message = "Deployment does not have minimum availability.";
        conditions.set(AVAILABLE, "False", "MinimumReplicasUnavailable", message);
    }
}

/// `spec.progressDeadlineSeconds`; the largest number means: none.
fn deadline(view: &View<'_>) -> Option<SignedDuration> {
    let seconds = view.deployment.spec.progress_deadline_seconds.filter(|seconds| *seconds != i32::MAX)?;
    Some(SignedDuration::from_secs(i64::from(seconds)))
}

fn progress(
    plan: &mut Plan,
    conditions: &mut Conditions,
    view: &View<'_>,
    sets: &Sets<'_>,
    (before, after): (&DeploymentStatus, &DeploymentStatus),
) {
    let present = conditions.get(PROGRESSING).cloned();
    let reason = present.as_ref().and_then(|condition| condition.reason.as_deref());
    let what = match sets.new {
        Some(new) => format!("ReplicaSet {:?}", name(new)),
        None => format!("Deployment {:?}", meta::name(view.deployment)),
    };
    // Once complete, a lost pod is the replica set's business and no new rollout.
    let is_outdated = reason == Some(NEW_AVAILABLE) && has_unreported_revision(view, sets);
    if after.replicas == after.updated_replicas && reason == Some(NEW_AVAILABLE) && !is_outdated {
        return;
    }
    if complete(view, after) {
        return conditions.set(PROGRESSING, "True", NEW_AVAILABLE, &format!("{what} has successfully progressed."));
    }
    if moved(before, after) {
        return conditions.renew(PROGRESSING, "True", "ReplicaSetUpdated", &format!("{what} is progressing."));
    }
    let Some(present) = present.filter(|_| !is_outdated) else {
        if let Some(new) = sets.new {
            let message = format!("Found new replica set {:?}", name(new));
            conditions.set(PROGRESSING, "True", "FoundNewReplicaSet", &message);
        }
        return;
    };
    let (Some(deadline), Some(since)) = (deadline(view), present.last_update_time) else { return };
    let left = deadline - view.now.duration_since(since.0);
    match Duration::try_from(left) {
        // The time of a completed rollout says nothing about the next one.
        _ if matches!(present.reason.as_deref(), Some(TIMED_OUT | NEW_AVAILABLE)) => {}
        Ok(left) if !left.is_zero() => plan.wake(left + Duration::from_secs(1)),
        _ => conditions.set(PROGRESSING, "False", TIMED_OUT, &format!("{what} has timed out progressing.")),
    }
}

/// Whether a rollout has begun since the status was written: by a rollback, or by a leader that was lost in the middle of its plan.
fn has_unreported_revision(view: &View<'_>, sets: &Sets<'_>) -> bool {
    let reported = view.deployment.annotations().get(REVISION).and_then(|text| text.parse::<i64>().ok());
    reported.zip(sets.new).is_some_and(|(reported, new)| reported < annotations::revision(new))
}

fn moved(before: &DeploymentStatus, after: &DeploymentStatus) -> bool {
    let count = |count: Option<i32>| count.unwrap_or_default();
    let old = |status: &DeploymentStatus| count(status.replicas) - count(status.updated_replicas);
    count(after.updated_replicas) > count(before.updated_replicas)
        || old(after) < old(before)
        || count(after.ready_replicas) > count(before.ready_replicas)
        || count(after.available_replicas) > count(before.available_replicas)
}

/// A paused rollout does not run into its deadline, and a resumed one begins to count again.
fn pausing(conditions: &mut Conditions, view: &View<'_>) {
    let paused = view.deployment.spec.paused == Some(true);
    let reason = conditions.get(PROGRESSING).and_then(|condition| condition.reason.clone());
    match reason.as_deref() {
        Some(TIMED_OUT) => {}
        Some(PAUSED) if !paused => {
            conditions.set(PROGRESSING, "Unknown", "DeploymentResumed", "Deployment is resumed");
        }
        Some(PAUSED) => {}
        _ if paused => conditions.set(PROGRESSING, "Unknown", PAUSED, "Deployment is paused"),
        _ => {}
    }
}

/// A replica set that cannot create its pods is the deployment's trouble too; the new one's before an old one's.
fn replica_failure(conditions: &mut Conditions, sets: &Sets<'_>) {
    let failure = |replica_set: &ReplicaSet| {
        let conditions = replica_set.status.as_ref()?.conditions.as_ref()?;
        conditions.iter().find(|condition| condition.type_.as_deref() == Some(REPLICA_FAILURE)).cloned()
    };
    match sets.new.into_iter().chain(sets.old.iter().copied()).find_map(failure) {
        Some(found) => {
            let (reason, message) = (found.reason.unwrap_or_default(), found.message.unwrap_or_default());
            let status = found.status.unwrap_or_default();
            conditions.set(REPLICA_FAILURE, &status, &reason, &message);
        }
        None => conditions.remove(REPLICA_FAILURE),
    }
}

struct Conditions {
    all: Vec<DeploymentCondition>,
    now: Timestamp,
}

impl Conditions {
    fn get(&self, kind: &str) -> Option<&DeploymentCondition> {
        self.all.iter().find(|condition| condition.type_.as_deref() == Some(kind))
    }

    fn remove(&mut self, kind: &str) {
        self.all.retain(|condition| condition.type_.as_deref() != Some(kind));
    }

    /// Sets a condition; the same status for the same reason is no news.
    fn set(&mut self, kind: &str, status: &str, reason: &str, message: &str) {
        let same = |condition: &DeploymentCondition| {
            condition.status.as_deref() == Some(status) && condition.reason.as_deref() == Some(reason)
        };
        if !self.get(kind).is_some_and(same) {
            self.renew(kind, status, reason, message);
        }
    }

    /// Sets a condition and the time of its update.
    fn renew(&mut self, kind: &str, status: &str, reason: &str, message: &str) {
        let now = Time(self.now);
        let before = self.get(kind).filter(|before| before.status.as_deref() == Some(status));
        let since = before.and_then(|before| before.last_transition_time.clone()).unwrap_or_else(|| now.clone());
        self.remove(kind);
        self.all.push(DeploymentCondition {
            type_: Some(kind.to_owned()),
            status: Some(status.to_owned()),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            last_update_time: Some(now),
            last_transition_time: Some(since),
        });
    }
}
