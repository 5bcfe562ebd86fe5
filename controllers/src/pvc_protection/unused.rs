//! The claim condition `Unused`, whose transition time tells since when no pod has needed a bound claim.
//!
//! It is written only when it changes, and has no timer.

use apimachinery::view::View as _;
use apimachinery::view::core::v1::PersistentVolumeClaim;
use client::Key;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use crate::framework::caches::resources::PERSISTENT_VOLUME_CLAIMS;
use crate::framework::caches::storage::{claims_of, pod_with_storage};
use crate::framework::caches::{Cached, Digest};
use crate::framework::plan::PlannedRequest;
use crate::framework::{Context, Occurrence, Waker};
use crate::shared::storage_objects::{is_deleting, json_of, patch};

const UNUSED: &str = "Unused";

/// The write that corrects the condition, if it is missing or wrong.
pub(super) fn update(context: &Context<'_>, key: &Key) -> Option<PlannedRequest> {
    let claim = json_of(&context.caches.get(&PERSISTENT_VOLUME_CLAIMS, key)?);
    let status = PersistentVolumeClaim::of(&claim).status();
    // An earlier write would conflict with those of the binder.
    if status.phase() != "Bound" || is_deleting(&claim) {
        return None;
    }

    let (truth, reason, message) = if context.caches.pods_using_claim(key).iter().any(is_unfinished) {
        ("False", "PodUsingPVC", "A pod is currently referencing this PVC")
    } else {
        ("True", "NoPodsUsingPVC", "No pods are currently referencing this PVC")
    };
    if status.conditions().iter().any(|condition| condition.type_() == UNUSED && condition.status() == truth) {
        return None;
    }

    let others = status.conditions().iter().filter(|condition| condition.type_() != UNUSED);
    let mut conditions = Vec::from_iter(others.map(|condition| condition.to_json()));
    conditions.push(json!({
        "type": UNUSED, "status": truth, "reason": reason, "message": message, "lastTransitionTime": Time(context.now),
    }));
    Some(patch(PERSISTENT_VOLUME_CLAIMS, &claim, "status", json!({"status": {"conditions": conditions}})))
}

fn is_unfinished(pod: &Cached) -> bool {
    !matches!(&pod.projection, Digest::Pod(digest) if digest.is_finished())
}

/// Wakes a pod's claims when it appears, finishes or goes. Its other updates are not decoded.
pub(super) fn of_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let [before, after] = [occurrence.before, occurrence.after]
        .map(|pod| pod.filter(|pod| is_unfinished(pod)).map(|pod| &pod.object.header().uid));
    if before == after {
        return;
    }
    for pod in occurrence.both().filter_map(|pod| pod_with_storage(pod)) {
        claims_of(&pod).for_each(|claim| wake.key(PERSISTENT_VOLUME_CLAIMS, claim));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::framework::caches::resources::PODS;
    use crate::pvc_protection::CONTROLLER;
    use crate::testing::{caches, check_lines};

    fn claim(status: &str) -> String {
        let metadata = "name: data, namespace: a, uid: u1, finalizers: [kubernetes.io/pvc-protection]";
        format!("{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{{metadata}}}, status: {{{status}}}}}")
    }

    fn pod(uid: &str, phase: &str) -> String {
        format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: a, uid: {uid}}}, status: {{phase: {phase}}}, \
             spec: {{containers: [], volumes: [{{name: v, persistentVolumeClaim: {{claimName: data}}}}]}}}}"
        )
    }

    #[test]
    fn the_condition_of_a_bound_claim_is_written_only_when_it_changes() {
        let plans = |given: &[String], line| check_lines(&CONTROLLER, "persistentvolumeclaims a/data", given, &[line]);
        let with = |truth: &str| {
            claim(&format!(
                "phase: Bound, conditions: [{{type: Unused, status: '{truth}'}}, {{type: Resizing, status: 'True'}}]"
            ))
        };
        plans(&[claim("phase: Pending")], "nothing to do");
        plans(&[claim("phase: Bound")], "claims/status…resourceVersion…NoPodsUsingPVC…2026-01-01T00:10:00Z");
        plans(&[with("True")], "nothing to do");
        plans(&[with("True"), pod("u2", "Pending")], "PodUsingPVC…Resizing");
        plans(&[with("False"), pod("u2", "Running")], "nothing to do");
        plans(&[with("False"), pod("u2", "Succeeded")], "NoPodsUsingPVC…Resizing");
    }

    #[test]
    fn the_condition_does_not_need_the_finalizer() {
        let given = claim("phase: Bound").replace("kubernetes.io/pvc-protection", "");
        let plan = crate::testing::plan_for(&caches(&given), &CONTROLLER, "persistentvolumeclaims a/data");
        assert!(plan.despite("finalizers").contains("NoPodsUsingPVC"), "{plan}");
    }

    #[test]
    fn a_pod_wakes_its_claims_only_when_it_begins_or_ceases_to_use_them() {
        let key = Key::new("a", "p");
        let wakes = |before: &str, after: &str| {
            let [before, after] = [before, after].map(|pod| caches(pod).get(&PODS, &key));
            let caches = &caches("");
            let occurrence =
                Occurrence { caches, resource: &PODS, key: &key, before: before.as_ref(), after: after.as_ref() };
            let mut is_woken = false;
            of_pod(&occurrence, &mut Waker(&mut |item| is_woken = item.key == Key::new("a", "data")));
            is_woken
        };
        let running = pod("u2", "Running");
        assert!(wakes("", &running) && wakes(&running, "") && wakes(&running, &pod("u2", "Failed")));
        assert!(wakes(&running, &pod("another", "Running")));
        assert!(!wakes(&pod("u2", "Pending"), &running) && !wakes(&pod("u2", "Failed"), ""));
    }
}
