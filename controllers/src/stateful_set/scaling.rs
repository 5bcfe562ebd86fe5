//! Creates missing pods, replaces finished ones and deletes excess ones.

use std::ops::Range;

use super::{Set, claims, identity};
use crate::framework::plan::{Burst, Plan};
use crate::meta;
use crate::pod_digest::Phase;
use crate::shared::pod_control::PodView;

/// As upstream: so many pods of a parallel set are made at a time.
const BURST: usize = 500;

/// Creates the missing pods of these ordinals, from the lowest up.
///
/// No refused claim holds up the pods that have their claims. Beyond the first batch, the others need them: a pod that was refused
/// has its claims by the next plan, and then keeps further claims from being made in vain.
pub(super) fn fill(plan: &mut Plan, set: &Set<'_>, ordinals: Range<i64>, burst: &mut Burst) {
    // There may be two billion of them.
    let ordinals = ordinals.take(set.view.pods.len() + set.claims.len() + BURST);
    let vacant = ordinals.filter(|ordinal| !set.pods.contains_key(ordinal) && !set.taken.contains(ordinal));
    let unhindered = vacant.filter(|ordinal| !claims::hinder(set, *ordinal));
    let (mut with_claims, mut without_claims): (Vec<_>, Vec<_>) =
        unhindered.partition(|ordinal| claims::exist(set, *ordinal));
    with_claims.truncate(BURST);
    without_claims.truncate(BURST - with_claims.len());

    let first_batch = with_claims.iter().chain(&without_claims).map(|ordinal| batch_of(set, *ordinal)).min();
    let (first, later): (Vec<_>, Vec<_>) =
        without_claims.into_iter().partition(|ordinal| Some(batch_of(set, *ordinal)) == first_batch);
    plan.together([create_in_batches(set, &with_claims, burst), create_in_batches(set, &first, burst)]);
    plan.together([create_in_batches(set, &later, burst)]);
}

/// A pod that is not the set's own keeps it from using that name. One that is being deleted frees it by itself.
pub(super) fn warn_of_taken_names(plan: &mut Plan, set: &Set<'_>, ordinals: &Range<i64>) {
    let stateful_set = set.view.stateful_set;
    let is_in_the_way = |name: &str| {
        let ordinal = identity::ordinal(meta::name(stateful_set), name);
        ordinal.is_some_and(|ordinal| ordinals.contains(&ordinal) && set.taken.contains(&ordinal))
    };

    let mut headers = set.view.pods.iter().map(|pod| pod.object.header());
    if let Some(pod) = headers.find(|pod| !pod.deleting && is_in_the_way(&pod.name)) {
        let message =
            format!("Pod {} exists, but has other labels or another owner. Correct them, or delete it", pod.name);
        plan.warn(&meta::reference(stateful_set), "FailedCreate", message);
    }
}

/// Upstream's slow start counts the pods that exist, too: its batches are the ordinals 0, 1 to 2, 3 to 6 and so on.
fn batch_of(set: &Set<'_>, ordinal: i64) -> u32 {
    (ordinal - set.range.start + 1).ilog2()
}

/// Each batch needs the ones before it.
fn create_in_batches(set: &Set<'_>, ordinals: &[i64], burst: &mut Burst) -> Plan {
    let mut plan = Plan::default();
    for batch in ordinals.chunk_by(|left, right| batch_of(set, *left) == batch_of(set, *right)) {
        plan.together(batch.iter().map(|ordinal| create(set, *ordinal, burst)));
    }
    plan
}

/// A pod needs its own claims, but not their owners.
fn create(set: &Set<'_>, ordinal: i64, burst: &mut Burst) -> Plan {
    if burst.is_full() {
        return Plan::default();
    }
    let mut plan = Plan::of(claims::missing(set, ordinal, burst));
    plan.together(burst.take([identity::create(set, ordinal)]));
    plan.independent(claims::settle_owners(set, ordinal));
    plan
}

/// Deletes a pod that has ended, so that it is made again. Mends the labels and the claims of any other.
pub(super) fn tend(set: &Set<'_>, ordinal: i64, pod: &PodView<'_>, burst: &mut Burst) -> Plan {
    let leaves = pod.digest.deletion.is_some();
    if pod.digest.is_finished() && !leaves {
        let mut plan = remove(set, ordinal, pod, "it has ended, and its StatefulSet recreates it");
        plan.events.push(identity::recreating(set, pod));
        return plan;
    }

    let mut plan = Plan::default();
    let is_pending = pod.digest.phase == Phase::Pending && !leaves;
    let is_awaited = set.is_ordered() && !set.works(pod);
    if is_pending {
        plan.independent(Plan::of(claims::missing(set, ordinal, burst)));
    }
    if !is_awaited && !leaves {
        plan.independent(Plan::of(identity::repair(ordinal, pod)));
    }
    // A set that grows again in time keeps the claims that it had given to a pod.
    if !is_awaited || is_pending || claims::go_with_pod(set, ordinal) {
        plan.independent(claims::settle_owners(set, ordinal));
    }
    plan
}

/// Deletes a pod, once it takes along exactly the claims that the retention policy wants it to.
pub(super) fn remove(set: &Set<'_>, ordinal: i64, pod: &PodView<'_>, reason: &'static str) -> Plan {
    let mut plan = Plan::default();
    if !set.range.contains(&ordinal) || claims::go_with_pod(set, ordinal) {
        plan = claims::settle_owners(set, ordinal);
    }
    plan.request(identity::delete(set, pod, reason));
    plan
}

/// From the highest ordinal down. An ordered set takes one, and waits until it is gone.
pub(super) fn shrink(set: &Set<'_>) -> Plan {
    let condemned = || set.pods.iter().rev().filter(|(ordinal, _)| !set.range.contains(ordinal));
    // Of those that do not work, upstream begins with the lowest.
    let lowest_broken = condemned().rfind(|(_, pod)| !set.works(pod)).map(|(ordinal, _)| ordinal);

    Plan::of(condemned().enumerate().map(|(position, (ordinal, pod))| {
        let is_next = position == 0 && (set.works(pod) || lowest_broken == Some(ordinal));
        if pod.digest.deletion.is_none() && (is_next || !set.is_ordered()) {
            remove(set, *ordinal, pod, "its StatefulSet has no replica of this ordinal")
        } else {
            claims::settle_owners(set, *ordinal)
        }
    }))
}
