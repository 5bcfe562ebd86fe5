//! The StatefulSet controller: pods with stable names, created and deleted in order.
//!
//! There is at most one pod per ordinal, even with a stale cache: the store holds one object per name, and a
//! Terminating pod keeps its name until its node confirms the termination. Pods of other owners are not touched; if one
//! has a needed name, the controller waits. An ordered set takes one step at a time, and a parallel set takes all at
//! once. The steps and their order are upstream's (`stateful_set_control`), so a broken pod blocks an ordered rollout
//! until it is deleted manually. A refused write stops less than upstream: see `advance`. A pod's volumes are immutable
//! and are not updated. kubectl does rollbacks by patching the template, which makes the matching old
//! ControllerRevision the newest.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use apimachinery::collect::CollectMap as _;
use client::Key;
use client::matching::label_selector;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{
    ControllerRevision, RollingUpdateStatefulSetStrategy, StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy,
};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::framework::caches::decode;
use crate::framework::caches::resources::{CONTROLLER_REVISIONS, PERSISTENT_VOLUME_CLAIMS, PODS, STATEFUL_SETS};
use crate::framework::plan::{Burst, Plan};
use crate::framework::{Context, Controller, Failures, Item, Occurrence, Waker, Watch, controller_of, itself};
use crate::meta::{self, key, name};
use crate::pod_digest::Phase;
use crate::replica_set::available_in;
use crate::shared::controller_revision;
use crate::shared::pod_control::{PodView, reassign, views};

mod claims;
mod identity;
mod ownership;
mod revisions;
mod rolling;
mod scaling;
mod status;

pub(crate) use identity::POD_NAME;
use revisions::{Revision, Revisions};

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "stateful_set",
    component: "statefulset-controller",
    workers: 4,
    watches: &[
        Watch::of(STATEFUL_SETS, itself),
        Watch::of(PODS, of_pod),
        Watch::of(CONTROLLER_REVISIONS, of_revision),
        Watch::of(PERSISTENT_VOLUME_CLAIMS, of_gone_claim),
    ],
    reconcile: gather,
};

/// All that is looked at.
pub struct View<'a> {
    /// The object.
    pub stateful_set: &'a StatefulSet,
    /// Every pod that is its own or has a name that it gives.
    pub pods: &'a [PodView<'a>],
    /// The claims that have names as those of its pods.
    pub claims: &'a [PersistentVolumeClaim],
    /// Every revision that is its own, might become so, or has a name that it might choose.
    pub revisions: &'a [ControllerRevision],
    /// What failed of the last plan.
    pub last_failures: &'a Failures,
    /// The time of day.
    pub now: Timestamp,
}

/// A set, and what was found out about it.
struct Set<'a> {
    view: &'a View<'a>,
    revisions: Revisions,
    /// Its pods by their ordinals.
    pods: BTreeMap<i64, PodView<'a>>,
    /// The view's claims by their names.
    claims: BTreeMap<&'a str, &'a PersistentVolumeClaim>,
    /// The ordinals whose names pods of others have.
    taken: BTreeSet<i64>,
    /// The ordinals that there should be.
    range: Range<i64>,
}

/// Decides.
pub fn reconcile(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    let Some(selector) = label_selector(&view.stateful_set.spec.selector).filter(|it| !it.is_everything()) else {
        return plan;
    };
    let own = ownership::claim(view, &selector);
    // Without the pods that it adopts, the set would be misjudged. Those that it releases count no longer.
    let is_adopting = !own.adoptions.is_empty();
    let patches = own.releases.into_iter().chain(own.adoptions).collect();
    let mut reassignment = Plan::default();
    reassign(&mut reassignment, STATEFUL_SETS, &view.stateful_set.metadata, patches);
    plan.independent(reassignment);
    if is_adopting {
        return plan;
    }

    if view.stateful_set.metadata.deletion_timestamp.is_some() {
        status::report(&mut plan, &Set::new(view, Revisions::told(view), &own.pods));
    } else if let Some(revisions) = revisions::settle(&mut plan, view, own.revisions, &own.pods) {
        let set = Set::new(view, revisions, &own.pods);
        advance(&mut plan, &set);
        status::report(&mut plan, &set);
    }
    plan
}

/// An ordered set looks no further than its first pod that does not work, and shrinks before it updates.
///
/// The writes for one pod need none for another, with two exceptions: a refused creation stops later [creations](scaling::fill),
/// and it stops the update, whose pods might not come back either.
fn advance(plan: &mut Plan, set: &Set<'_>) {
    let is_unavailable = |ordinal: &i64| !set.pods.get(ordinal).is_some_and(|pod| set.works(pod));
    let awaited = if set.is_ordered() { set.range.clone().find(is_unavailable) } else { None };
    let reach = set.range.start..awaited.map_or(set.range.end, |ordinal| ordinal + 1);
    let has_surplus = set.pods.keys().any(|ordinal| !set.range.contains(ordinal));
    let may_update = !set.is_ordered() || (awaited.is_none() && !has_surplus);
    let outdated = if may_update { rolling::next(set) } else { BTreeMap::new() };

    scaling::warn_of_taken_names(plan, set, &reach);
    let mut burst = Burst::default();
    scaling::fill(plan, set, reach.clone(), &mut burst);
    let updates = outdated.iter().rev();
    plan.together(
        updates.map(|(ordinal, pod)| scaling::remove(set, *ordinal, pod, "its StatefulSet is being updated")),
    );

    let staying = set.pods.range(reach).filter(|(ordinal, _)| !outdated.contains_key(ordinal));
    plan.independent(Plan::of(staying.map(|(ordinal, pod)| scaling::tend(set, *ordinal, pod, &mut burst))));
    if awaited.is_none() {
        plan.independent(scaling::shrink(set));
    }

    burst.go_on(plan);
}

impl<'a> Set<'a> {
    fn new(view: &'a View<'a>, revisions: Revisions, own: &[PodView<'a>]) -> Self {
        let spec = &view.stateful_set.spec;
        let start = spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or_default();
        let range = i64::from(start)..i64::from(start) + i64::from(spec.replicas.unwrap_or(1).max(0));
        let ordinal = |pod: &PodView<'_>| identity::ordinal(name(view.stateful_set), &pod.object.header().name);
        let by_ordinal = |pods: &[PodView<'a>]| pods.iter().filter_map(|pod| Some((ordinal(pod)?, *pod))).collect_map();
        let pods: BTreeMap<i64, PodView<'a>> = by_ordinal(own);
        let taken = view.pods.iter().filter_map(ordinal).filter(|ordinal| !pods.contains_key(ordinal)).collect();
        let claims =
            view.claims.iter().filter_map(|claim| Some((claim.metadata.name.as_deref()?, claim))).collect_map();
        Self { view, revisions, pods, claims, taken, range }
    }

    fn spec(&self) -> &'a StatefulSetSpec {
        &self.view.stateful_set.spec
    }

    fn metadata(&self) -> &'a ObjectMeta {
        &self.view.stateful_set.metadata
    }

    fn is_ordered(&self) -> bool {
        self.spec().pod_management_policy.as_deref() != Some("Parallel")
    }

    /// Running, ready, and so for long enough. One on its way out may still be.
    fn is_available(&self, pod: &PodView<'_>) -> bool {
        let min_ready_seconds = self.spec().min_ready_seconds.unwrap_or_default();
        pod.digest.phase == Phase::Running && available_in(pod.digest, min_ready_seconds, self.view.now) == Some(None)
    }

    /// Available, and not terminating.
    fn works(&self, pod: &PodView<'_>) -> bool {
        self.is_available(pod) && pod.digest.deletion.is_none()
    }

    fn strategy(&self) -> Option<&'a StatefulSetUpdateStrategy> {
        self.spec().update_strategy.as_ref()
    }

    fn rolling_update(&self) -> Option<&'a RollingUpdateStatefulSetStrategy> {
        self.strategy().and_then(|strategy| strategy.rolling_update.as_ref())
    }

    /// The first ordinal that updates reach.
    fn partition(&self) -> i64 {
        let partition = self.rolling_update().and_then(|rolling| rolling.partition).unwrap_or_default();
        self.range.start + i64::from(partition)
    }

    /// What a new pod of an ordinal is made from.
    fn revision_of(&self, ordinal: i64) -> &Revision {
        let current = &self.revisions.current;
        let is_rolling = self.strategy().and_then(|strategy| strategy.type_.as_deref()) == Some("RollingUpdate");
        // `type: RollingUpdate` alone gets no partition by default. An ordered update then reaches down to the pods that it has left.
        let first_updated = if is_rolling && self.rolling_update().is_none() && self.is_ordered() {
            let is_current = |pod: &&PodView<'_>| identity::revision(pod) == Some(&current.name);
            self.range.start + i64::from(meta::size(self.pods.values().filter(is_current).count()))
        } else {
            self.partition()
        };
        if ordinal < first_updated { current } else { &self.revisions.update }
    }

    /// Whether a pod has the newest template.
    fn is_updated(&self, pod: &PodView<'_>) -> bool {
        identity::revision(pod) == Some(&self.revisions.update.name)
    }
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let stateful_set: StatefulSet = caches.typed(&item.key)?;
    let uid = stateful_set.metadata.uid.as_deref()?;
    let (namespace, name) = (&item.key.namespace, &item.key.name);
    let mut pods = caches.of(&PODS).owned_by(uid);
    pods.retain(|pod| meta::controller_uid(&pod.object) == Some(uid));
    let prefix = format!("{name}-");
    pods.extend(caches.of(&PODS).with_name_prefix(namespace, &prefix).into_iter().filter(|pod| {
        let fits = identity::ordinal(name, &pod.object.header().name).is_some();
        fits && meta::controller_uid(&pod.object) != Some(uid)
    }));
    let revisions = controller_revision::candidates(caches, &item.key, uid);
    let revisions: Vec<ControllerRevision> = revisions.iter().filter_map(controller_revision::decode).collect();
    let mut claims = Vec::new();
    if stateful_set.spec.volume_claim_templates.as_ref().is_some_and(|templates| !templates.is_empty()) {
        let all = caches.of(&PERSISTENT_VOLUME_CLAIMS).in_namespace(namespace).into_iter();
        let named = all.filter(|claim| claims::may_belong(&claim.object.header().name, name));
        claims.extend(named.filter_map(|entry| decode(&entry)));
    }
    Some(reconcile(&View {
        stateful_set: &stateful_set,
        pods: &views(&pods),
        claims: &claims,
        revisions: &revisions,
        last_failures: &context.last_failures,
        now: context.now,
    }))
}

/// A pod wakes its set; one that is gone, or nobody's, the set that would give its name, too.
fn of_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    controller_of(occurrence, "StatefulSet", &STATEFUL_SETS, wake);
    if occurrence.after.is_some_and(|pod| meta::controller_uid(&pod.object).is_some()) {
        return;
    }
    let Some((name, _)) = occurrence.key.name.rsplit_once('-') else { return };
    let key = Key::new(occurrence.key.namespace.clone(), name);
    if identity::ordinal(name, &occurrence.key.name).is_some() && occurrence.caches.get(&STATEFUL_SETS, &key).is_some()
    {
        wake.key(STATEFUL_SETS, key);
    }
}

fn of_revision(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    controller_of(occurrence, "StatefulSet", &STATEFUL_SETS, wake);
}

/// A claim on its way out, or of an earlier pod, is waited for.
fn of_gone_claim(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.after.is_some() {
        return;
    }
    for entry in occurrence.caches.of(&STATEFUL_SETS).in_namespace(&occurrence.key.namespace) {
        if claims::may_belong(&occurrence.key.name, &entry.object.header().name) {
            wake.key(STATEFUL_SETS, Key::of(&entry.object));
        }
    }
}

#[cfg(test)]
mod tests;
