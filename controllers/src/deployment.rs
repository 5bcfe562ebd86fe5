//! The Deployment controller: rolls pods from one template to the next through ReplicaSets.
//!
//! Each reconcile takes one step: adopt, create the new ReplicaSet, scale one side, or clean up. The next step follows
//! when the cache shows the previous one. The order of steps and all numbers, reasons and messages are upstream's,
//! because `kubectl rollout` reads them. kubectl does rollbacks by patching the template, which makes the matching old
//! ReplicaSet the new one.

use apimachinery::env::InjectedBug;
use apimachinery::selector::LabelSelector;
use apimachinery::view::{self, View as _};
use client::Key;
use client::matching::label_selector;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, ReplicaSet};
use serde_json::json;

use self::status::Rollout;
use crate::framework::caches::decode;
use crate::framework::caches::resources::{DEPLOYMENTS, PODS, REPLICA_SETS};
use crate::framework::plan::{Action, Plan, PlannedRequest, normal};
use crate::framework::{Context, Controller, Failures, Item, Occurrence, Waker, Watch, controller_of, itself};
use crate::meta::{self, name};
use crate::shared::pod_control::{Claim, Owner, PodView, reassign, views};

mod annotations;
mod budget;
mod history;
mod new_replica_set;
mod recreate;
mod rolling;
mod scaling;
pub mod singletons;
mod status;

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "deployment",
    component: "deployment-controller",
    workers: 4,
    watches: &[Watch::of(DEPLOYMENTS, itself), Watch::of(REPLICA_SETS, of_replica_set), Watch::of(PODS, of_gone_pod)],
    reconcile: gather,
};

/// All that is looked at.
struct View<'a> {
    deployment: &'a Deployment,
    selector: &'a LabelSelector,
    /// The replica sets that are its own.
    replica_sets: &'a [ReplicaSet],
    /// The names of all replica sets of the namespace.
    taken_names: &'a [&'a str],
    /// The pods of its replica sets; only a Recreate looks at them.
    pods: &'a [PodView<'a>],
    now: Timestamp,
    last_failures: &'a Failures,
}

/// The replica sets by their role.
struct Sets<'a> {
    /// The one for the template of the deployment.
    new: Option<&'a ReplicaSet>,
    /// All others, oldest first.
    old: Vec<&'a ReplicaSet>,
    /// See [`new_replica_set::exhausted_names`]. Empty if a replica set has the template.
    exhausted_names: Vec<String>,
}

fn reconcile(view: &View<'_>, adoptions: Vec<PlannedRequest>) -> Plan {
    let mut plan = Plan::default();
    let sets = Sets::new(view);

    let rollout = if adoptions.is_empty() {
        advance(&mut plan, view, &sets)
    } else {
        // Every size depends on which replica sets there are, and an orphan may be the new one.
        reassign(&mut plan, DEPLOYMENTS, &view.deployment.metadata, adoptions);
        Rollout::Adopts
    };
    status::report(&mut plan, view, &sets, &rollout);

    if !plan.steps.is_empty() {
        plan.events.extend(new_replica_set::mutation_warning(view, &sets));
    }
    plan
}

/// Plans the next step.
fn advance(plan: &mut Plan, view: &View<'_>, sets: &Sets<'_>) -> Rollout {
    let spec = &view.deployment.spec;
    if view.deployment.metadata.deletion_timestamp.is_some() {
        return Rollout::Still;
    }
    if scaling::is_wanted(spec, sets) {
        scaling::scale(plan, view, sets);
        return Rollout::Still;
    }

    let is_paused = spec.paused == Some(true);
    let rollout = if let Some(update) = new_replica_set::update(view, sets) {
        plan.request(update);
        if is_paused { Rollout::Still } else { Rollout::Moves }
    } else if is_paused {
        scaling::scale(plan, view, sets);
        Rollout::Still
    } else if let Some(obstacle) = new_replica_set::obstacle(view, sets) {
        plan.warn(&meta::reference(view.deployment), status::CREATE_ERROR, &obstacle);
        Rollout::CannotCreate(obstacle)
    } else if is_recreate(spec) {
        recreate::advance(plan, view, sets)
    } else {
        rolling::advance(plan, view, sets)
    };

    // A step may be scaling up a replica set that still looks empty.
    if plan.steps.is_empty() && (is_paused || status::is_complete(view, sets)) {
        history::clean_up(plan, view, sets);
    }
    rollout
}

impl<'a> Sets<'a> {
    fn new(view: &View<'a>) -> Self {
        let mut old = Vec::from_iter(view.replica_sets);
        old.sort_by_key(|replica_set| by_creation(replica_set));

        let matching = old.iter().position(|set| new_replica_set::has_template(set, &view.deployment.spec));
        let exhausted_names = if matching.is_some() { Vec::new() } else { new_replica_set::exhausted_names(view) };
        let last_attempt = exhausted_names.last().and_then(|last| old.iter().position(|set| name(*set) == last));
        let new = matching.or(last_attempt).map(|index| old.remove(index));
        Self { new, old, exhausted_names }
    }

    fn all(&self) -> impl Iterator<Item = &'a ReplicaSet> {
        self.old.iter().copied().chain(self.new)
    }
}

fn by_creation(replica_set: &ReplicaSet) -> (Option<Timestamp>, String) {
    let metadata = &replica_set.metadata;
    (metadata.creation_timestamp.as_ref().map(|time| time.0), name(replica_set).to_owned())
}

/// The sum of counts, each of which may be the largest number.
fn total(counts: impl Iterator<Item = i32>) -> i32 {
    counts.fold(0, i32::saturating_add)
}

/// How many pods it asks for.
fn asked(replica_set: &ReplicaSet) -> i32 {
    replica_set.spec.replicas.unwrap_or(1)
}

/// How many of its pods are available and stay: a status older than the spec counts pods that the spec has given up.
fn available(replica_set: &ReplicaSet) -> i32 {
    let told = replica_set.status.as_ref().and_then(|status| status.available_replicas).unwrap_or_default();
    told.min(asked(replica_set))
}

/// How many pods it has.
fn actual(replica_set: &ReplicaSet) -> i32 {
    replica_set.status.as_ref().map_or_default(|status| status.replicas)
}

/// How many pods the deployment asks for.
fn wanted(spec: &DeploymentSpec) -> i32 {
    spec.replicas.unwrap_or(1)
}

fn is_recreate(spec: &DeploymentSpec) -> bool {
    spec.strategy.as_ref().and_then(|strategy| strategy.type_.as_deref()) == Some("Recreate")
}

/// Scales a replica set and notes what it was scaled for. Nothing when all is so already.
fn scale_to(view: &View<'_>, spec: &DeploymentSpec, replica_set: &ReplicaSet, size: i32) -> Option<PlannedRequest> {
    let mut patch = json!({});
    let before = asked(replica_set);
    if before != size {
        view::apps::v1::ReplicaSet::edit(&mut patch).spec().replicas().set_json(size);
    }
    let notes = annotations::sizes(spec);
    if let Some(changed) = annotations::missing(replica_set, &notes) {
        view::apps::v1::ReplicaSet::edit(&mut patch).metadata().annotations().set_json(changed);
    }
    if patch == json!({}) {
        return None;
    }
    let request = PlannedRequest::from(Action::update(replica_set, patch));
    if before == size {
        return Some(request);
    }
    let direction = if size > before { "up" } else { "down" };
    let message = format!("Scaled {direction} replica set {} from {before} to {size}", name(replica_set));
    let about = meta::reference(view.deployment);
    Some(request.say(normal(&about, "ScalingReplicaSet", message)))
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let deployment: Deployment = caches.typed(&item.key)?;
    let selector = label_selector(&deployment.spec.selector).filter(|selector| !selector.is_everything())?;
    let owner = Owner { api_version: "apps/v1", kind: "Deployment", metadata: &deployment.metadata };
    let entries = caches.of(&REPLICA_SETS).in_namespace(&item.key.namespace);

    let mut replica_sets = Vec::new();
    let mut pods = Vec::new();
    let mut adoptions = Vec::new();
    let mut releases = Vec::new();
    for entry in &entries {
        match owner.claim(&selector, &entry.object) {
            Claim::Owned => {
                replica_sets.extend(decode::<ReplicaSet>(entry));
                pods.extend(caches.of(&PODS).owned_by(&entry.object.header().uid));
            }
            Claim::Adopt => adoptions.push(owner.adopt(REPLICA_SETS, &entry.object)),
            Claim::Release => releases.push(owner.release(REPLICA_SETS, &entry.object)),
            Claim::Foreign => {}
        }
    }
    if context.env.has(InjectedBug::BelieveInPods) {
        for set in &mut replica_sets {
            let asked = set.spec.replicas;
            set.status.get_or_insert_default().available_replicas = asked;
        }
    }

    let view = View {
        deployment: &deployment,
        selector: &selector,
        replica_sets: &replica_sets,
        taken_names: &Vec::from_iter(entries.iter().map(|entry| &*entry.object.header().name)),
        pods: &views(&pods),
        now: context.now,
        last_failures: &context.last_failures,
    };
    let mut plan = reconcile(&view, adoptions);
    plan.independent(Plan::of(releases));
    Some(plan)
}

/// A replica set wakes its deployment; an orphan, all that may adopt it or wait for its name.
fn of_replica_set(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    controller_of(occurrence, "Deployment", &DEPLOYMENTS, wake);
    if occurrence.both().any(|entry| meta::controller_uid(&entry.object).is_none()) {
        wake.all(DEPLOYMENTS, occurrence.caches.of(&DEPLOYMENTS).in_namespace(&occurrence.key.namespace));
    }
}

/// A Recreate waits for the last old pod: only that it is gone matters.
fn of_gone_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let (Some(before), None) = (occurrence.before, occurrence.after) else { return };
    let owners = before.object.header().owner_references.iter();
    for owner in owners.filter(|owner| owner.controller && &*owner.kind == "ReplicaSet") {
        let key = Key::new(occurrence.key.namespace.clone(), &*owner.name);
        let Some(replica_set) = occurrence.caches.get(&REPLICA_SETS, &key) else { continue };
        for owner in replica_set.object.header().owner_references.iter().filter(|owner| owner.controller) {
            wake.key(DEPLOYMENTS, Key::new(occurrence.key.namespace.clone(), &*owner.name));
        }
    }
}

#[cfg(test)]
mod tests;
