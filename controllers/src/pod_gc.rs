//! Pod GC: removes the pods of deleted nodes and the Terminating pods of out-of-service nodes. No agent will finish their deletion.
//!
//! The store confirms that the node is gone, because the cache may not show a new node yet. It also ends the Terminating pods that never
//! got a node, and resets the condition DisruptionTarget of a pod whose eviction did not go through.

use std::time::Duration;

use client::Key;
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::json;

use crate::framework::caches::resources::{NODES, PODS};
use crate::framework::caches::{Cached, Digest, decode, mentions};
use crate::framework::plan::{Action, Plan};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch};
use crate::node_health;
use crate::shared::forced_deletion::{
    self, DISRUPTION_TARGET, Evidence, delete_gracefully, delete_now, disrupted, disruption, fence_wait, mark,
};
use crate::shared::pod_control::views;
use crate::shared::wall_clock;

pub mod terminated;

const REASON: &str = "DeletionByPodGC";
const NODE_GONE: &str = "PodGC: node no longer exists";
/// An agent gives a pod this reason while it stops it, which may take any time.
const BY_AGENT: &str = "TerminationByKubelet";
/// A pod that is marked for eviction, and unchanged for this long, is not going to be deleted.
const STALE_AFTER: Duration = Duration::from_secs(120);
/// A new pod may name a Node that is about to register. This also paces a controller whose template names one that is gone.
const QUARANTINE: Duration = Duration::from_secs(40);
/// An agent stops its pods within this time of its Node's deletion (`node-agent/src/pod_workers/manager.rs`).
const STOP_WAIT: Duration = Duration::from_secs(35);

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "pod_gc",
    component: "pod-garbage-collector",
    workers: 2,
    watches: &[Watch::of(PODS, scheduled), Watch::of(NODES, of_node)],
    reconcile,
};

fn reconcile(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let entry: Cached = context.caches.get(&PODS, &item.key)?;
    let entries = [entry];
    let pod = *views(&entries).first()?;
    let node = context.caches.named(&NODES, &*pod.digest.node);
    if let Some(evidence) = Evidence::of_unscheduled(pod.digest) {
        return Some(remove(&decode(&entries[0])?, &evidence));
    }
    if pod.digest.deletion.is_some()
        && let Some(evidence) = node.as_ref().and_then(|node| Evidence::of_taint(&decode(node)?))
    {
        return Some(remove(&decode(&entries[0])?, &evidence));
    }
    if node.is_some() || pod.digest.node.is_empty() {
        return unmark(context, &entries[0]);
    }

    if !pod.digest.is_finished()
        && let Some(orphan) = decode::<Pod>(&entries[0])
    {
        return Some(collect_orphan(context, &orphan, &entries[0], &pod.digest.node));
    }
    let mut plan = Plan::of([Action::confirm_absent(NODES, Key::new("", &*pod.digest.node), None)]);
    plan.request(terminated::delete(&pod, "it has no node"));
    Some(plan)
}

/// Whether the pod goes on running although it may have been marked for a disruption.
fn may_have_stale_mark(entry: &Cached) -> bool {
    entry.projection.pod().is_some_and(|digest| digest.is_active()) && mentions(entry, DISRUPTION_TARGET)
}

fn unmark(context: &Context<'_>, entry: &Cached) -> Option<Plan> {
    let pod: Pod = may_have_stale_mark(entry).then(|| decode(entry))??;
    disruption(&pod).filter(|target| target.reason.as_deref() != Some(BY_AGENT))?;

    Some(match STALE_AFTER.saturating_sub(context.elapsed_since(entry.received)) {
        Duration::ZERO => forced_deletion::unmark(&pod, context.now).into(),
        left => Plan::wait(left),
    })
}

fn remove(pod: &Pod, evidence: &Evidence) -> Plan {
    let mut plan = Plan::default();
    if !forced_deletion::is_removed(pod) {
        plan.together(forced_deletion::fail(pod, json!({})));
        plan.request(delete_now(pod, evidence));
    }
    plan
}

/// Decides about an unfinished pod whose Node does not exist.
fn collect_orphan(context: &Context<'_>, pod: &Pod, entry: &Cached, node: &str) -> Plan {
    if let Some(left) = quarantine_left(context, pod) {
        return Plan::wait(left);
    }

    if forced_deletion::wants_fence(pod) {
        // The node may have renewed its Lease until it was deleted, which revoked its certificate.
        await_stop(context, pod, entry, node, fence_wait(context.caches.options().node_grace))
    } else if context.caches.was_deleted_unreachable(node) {
        // No agent hears of the deletion, so no wait would prove more than the administrator's word.
        remove_orphan(context, pod, node)
    } else {
        await_stop(context, pod, entry, node, STOP_WAIT)
    }
}

/// For a new pod that no agent has reported.
fn quarantine_left(context: &Context<'_>, pod: &Pod) -> Option<Duration> {
    let is_reported = pod.status.as_ref().is_some_and(|status| status.start_time.is_some());
    let created = pod.metadata.creation_timestamp.as_ref().filter(|_| !is_reported)?;
    let age = Duration::try_from(wall_clock::age(created.0, context.now)).unwrap_or_default();
    (age < QUARANTINE).then(|| QUARANTINE - age)
}

/// The condition lets a Job's failure policy tell the loss of a node from a failure of the program.
fn remove_orphan(context: &Context<'_>, pod: &Pod, node: &str) -> Plan {
    let mut plan = Plan::default();
    let evidence = Evidence::of_deleted_node(&mut plan, node);
    let failure = forced_deletion::fail(pod, disrupted(pod, REASON, NODE_GONE, context.now));
    plan.together(failure);
    plan.request(delete_now(pod, &evidence));
    plan
}

/// Marks a pod that its machine may still run, and removes it when it has stayed unchanged for `wait`. Until then it keeps its name
/// and its volumes.
fn await_stop(context: &Context<'_>, pod: &Pod, entry: &Cached, node: &str, wait: Duration) -> Plan {
    let mut plan = Plan::default();
    let marking = mark(pod, REASON, NODE_GONE, context.now);
    if marking.is_some() || pod.metadata.deletion_timestamp.is_none() {
        plan.request(Action::confirm_absent(NODES, Key::new("", node), None));
        plan.together(marking);
        plan.request(delete_gracefully(pod, "its Node has been deleted"));
        return plan;
    }

    let waited = context.elapsed_since(entry.received);
    if waited < wait {
        plan.wake(wait - waited);
    } else {
        let evidence = Evidence::of_deleted_node(&mut plan, node);
        plan.branch(remove(pod, &evidence));
    }
    plan
}

fn is_out_of_service(entry: &Cached) -> bool {
    decode::<Node>(entry).is_some_and(|node| node_health::is_out_of_service(&node))
}

fn scheduled(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let Some(Digest::Pod(digest)) = occurrence.after.map(|after| &after.projection) else { return };
    let is_terminating = digest.deletion.is_some();
    let is_garbage = if digest.node.is_empty() {
        is_terminating
    } else {
        let node = occurrence.caches.named(&NODES, &*digest.node);
        node.is_none_or(|node| is_terminating && is_out_of_service(&node))
    };
    if is_garbage || occurrence.after.is_some_and(may_have_stale_mark) {
        wake.key(PODS, occurrence.key.clone());
    }
}

fn of_node(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.after.is_some_and(|node| !is_out_of_service(node)) {
        return;
    }
    wake.all(PODS, occurrence.caches.pods_on(&occurrence.key.name));
}

#[cfg(test)]
mod tests {
    use client::SourceEvent;
    use expect_test::expect;

    use super::{CONTROLLER, NODES};
    use crate::testing::{caches, check, check_after, plan_after, plan_for};

    const POD: &str = "{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: a, uid: u1}, spec: {nodeName: gone}}";

    /// The plan for the pod right after the deletion of its Node.
    fn plan_after_deletion(ready: &str) -> String {
        let status = format!("status: {{conditions: [{{type: Ready, status: '{ready}'}}]}}");
        let caches = caches(&format!("{POD}\n---\n{{kind: Node, metadata: {{name: gone}}, {status}}}"));
        caches.of(&NODES).apply(SourceEvent::Reset(Vec::new(), 11));
        plan_for(&caches, &CONTROLLER, "pods a/p").to_string()
    }

    #[test]
    fn a_new_pod_waits_for_its_node_to_register() {
        let created = |time: &str| POD.replace("uid: u1", &format!("uid: u1, creationTimestamp: '2026-01-01T{time}Z'"));
        let plan = |pod: &str| plan_for(&caches(pod), &CONTROLLER, "pods a/p").to_string();
        assert_eq!(plan(&created("00:09:50")), "wake after 30s\n");

        let reported = created("00:09:50").replace("spec:", "status: {startTime: '2026-01-01T00:09:51Z'}, spec:");
        for pod in [created("00:09:20"), reported] {
            assert!(plan(&pod).contains("delete pods a/p"), "{pod}");
        }
    }

    #[test]
    fn a_pod_is_removed_at_once_only_if_its_deleted_node_was_unreachable() {
        let marking = plan_after_deletion("True");
        assert!(marking.contains("delete pods a/p") && !marking.contains("grace=0s"), "{marking}");
        expect![[r#"
            confirm nodes gone  is gone
            patch pods/status a/p {"metadata":{"resourceVersion":"10"},"status":{"conditions":[{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"PodGC: node no longer exists","reason":"DeletionByPodGC","status":"True","type":"DisruptionTarget"}],"phase":"Failed"}}
            delete pods a/p grace=0s
        "#]]
        .assert_eq(&plan_after_deletion("Unknown"));

        let node = "{apiVersion: v1, kind: Node, metadata: {name: gone}}";
        check(
            &CONTROLLER,
            "pods a/p",
            &format!("{POD}\n---\n{node}"),
            expect![[r#"
            nothing to do
        "#]],
        );
    }

    #[test]
    fn the_mark_of_an_eviction_that_did_not_happen_is_reset() {
        let mark = "status: {conditions: [{type: DisruptionTarget, status: 'True', reason: DeletionByTaintManager}]}";
        let pod = POD.replace("spec:", &format!("{mark}, spec:"));
        let given = format!("{pod}\n---\n{{apiVersion: v1, kind: Node, metadata: {{name: gone}}}}");
        let fresh = plan_for(&caches(&given), &CONTROLLER, "pods a/p");
        assert!(fresh.steps.is_empty() && fresh.wake_after.is_some(), "{fresh}");
        check_after(
            120,
            &CONTROLLER,
            "pods a/p",
            &given,
            expect![[r#"
            patch pods/status a/p {"metadata":{"resourceVersion":"10"},"status":{"conditions":[{"lastTransitionTime":"2026-01-01T00:10:00Z","status":"False","type":"DisruptionTarget"}]}}
        "#]],
        );

        for (from, to, is_reset) in [
            ("DeletionByTaintManager", "DeletionByDeviceTaintManager", true),
            ("DeletionByTaintManager", "TerminationByKubelet", false),
            ("'True'", "'False'", false),
            ("status: {", "status: {phase: Failed, ", false),
        ] {
            let plan = plan_after(120, &caches(&given.replace(from, to)), &CONTROLLER, "pods a/p");
            assert_eq!(!plan.steps.is_empty(), is_reset, "{to}");
        }
    }

    const TERMINATING: &str = ", deletionTimestamp: '2026-01-01T01:00:00Z'";

    fn pod(metadata: &str, status: &str) -> String {
        format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: a, uid: u1{metadata}}}, spec: {{nodeName: n1}}, status: {{{status}}}}}"
        )
    }

    #[test]
    fn terminating_pods_of_a_node_that_is_not_ready_and_out_of_service_are_removed() {
        let given = |metadata: &str, taint: &str, ready: &str| {
            let spec = format!("spec: {{taints: [{{key: node.kubernetes.io/{taint}, effect: NoSchedule}}]}}");
            let status = format!("status: {{conditions: [{{type: Ready, status: '{ready}'}}]}}");
            format!(
                "{}\n---\n{{apiVersion: v1, kind: Node, metadata: {{name: n1}}, {spec}, {status}}}",
                pod(metadata, "")
            )
        };
        for ready in ["Unknown", "False"] {
            let removed = expect![[r#"
                patch pods/status a/p {"metadata":{"resourceVersion":"10"},"status":{"phase":"Failed"}}
                delete pods a/p grace=0s
            "#]];
            check(&CONTROLLER, "pods a/p", &given(TERMINATING, "out-of-service", ready), removed);
        }
        for kept in [
            given(TERMINATING, "out-of-service", "True"),
            given(TERMINATING, "unreachable", "Unknown"),
            given("", "out-of-service", "Unknown"),
        ] {
            assert!(plan_for(&caches(&kept), &CONTROLLER, "pods a/p").steps.is_empty(), "{kept}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pod_of_a_deleted_node_is_removed_when_its_agent_or_its_fence_has_stopped_it() {
        is_marked_and_removed_after_35_seconds("");
        is_marked_and_removed_after_35_seconds(", annotations: {kontiki.io/fence: 'true'}");
    }

    fn is_marked_and_removed_after_35_seconds(fenced: &str) {
        let marking =
            plan_for(&caches(&pod(&format!("{fenced}{TERMINATING}"), "")), &CONTROLLER, "pods a/p").to_string();
        assert!(marking.contains("DeletionByPodGC") && marking.ends_with("delete pods a/p\n"), "{marking}");
        let condition = "conditions: [{type: DisruptionTarget, status: 'True', reason: DeletionByPodGC}]";
        let marked = pod(&format!("{fenced}{TERMINATING}"), condition);
        let waits = expect![[r#"
            wake after 1s
        "#]];
        check_after(34, &CONTROLLER, "pods a/p", &marked, waits);
        let removed = expect![[r#"
            confirm nodes n1  is gone
            patch pods/status a/p {"metadata":{"resourceVersion":"10"},"status":{"phase":"Failed"}}
            delete pods a/p grace=0s
        "#]];
        check_after(35, &CONTROLLER, "pods a/p", &marked, removed);
    }

    #[test]
    fn a_marked_pod_whose_deletion_is_refused_is_not_marked_again() {
        let marked = pod("", "conditions: [{type: DisruptionTarget, status: 'True', reason: DeletionByPodGC}]");
        let plan = plan_for(&caches(&marked), &CONTROLLER, "pods a/p");
        assert_eq!(plan.despite("delete pods"), "confirm nodes n1  is gone\n");
    }

    #[test]
    fn an_unscheduled_pod_on_its_way_out_fails_and_is_removed_at_once() {
        let pod = "{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: a, uid: u1, generation: 2, deletionTimestamp: '2026-01-01T00:00:00Z'}}";
        check(
            &CONTROLLER,
            "pods a/p",
            pod,
            expect![[r#"
            patch pods/status a/p {"metadata":{"resourceVersion":"10"},"status":{"observedGeneration":2,"phase":"Failed"}}
            delete pods a/p grace=0s
        "#]],
        );
    }
}
