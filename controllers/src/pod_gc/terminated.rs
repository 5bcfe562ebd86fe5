//! Deletes terminated pods beyond a threshold: evicted ones first, then the oldest.
//!
//! The order of two pods never changes, so a cache that lags deletes too few pods and never too many.

use std::time::Duration;

use apimachinery::env::InjectedBug;
use apimachinery::stored::Part;
use apimachinery::view::View as _;
use apimachinery::view::core::v1::PodStatus;
use client::Key;

use crate::framework::caches::resources::{NAMESPACES, PODS};
use crate::framework::plan::{Deletion, Plan, PlannedRequest};
use crate::framework::{Context, Controller, Occurrence, Verb, Waker, Watch};
use crate::pod_digest::Phase;
use crate::shared::pod_control::{PodView, views};

/// As kube-controller-manager's `--terminated-pod-gc-threshold`.
pub const DEFAULT_THRESHOLD: i32 = 12_500;
/// Deletions in one pass.
const BURST: usize = 500;
/// The pause between two passes grows with the number of pods, up to Kubernetes' period.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_PER_POD: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_secs(20);

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "pod_gc_terminated",
    component: "pod-garbage-collector",
    workers: 1,
    // A change of a pod starts no pass, since each would look at all terminated pods.
    watches: &[Watch::of(NAMESPACES, start), Watch::of(PODS, |_, _| {})],
    reconcile: |context, _| Some(collect(context)),
};

/// Every new leader is told of this namespace, which starts the timer.
fn start(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if &*occurrence.key.name == "kube-system" {
        wake.named(PODS, "terminated");
    }
}

fn collect(context: &Context<'_>) -> Plan {
    let mut plan = Plan::default();
    let threshold = context.caches.options().terminated_pod_gc_threshold.unwrap_or(DEFAULT_THRESHOLD);
    let Ok(threshold @ 1..) = usize::try_from(threshold) else { return plan };
    let cache = context.caches.of(&PODS);
    let count = cache.len();
    let pause = PAUSE_PER_POD.saturating_mul(u32::try_from(count).unwrap_or(u32::MAX));
    plan.wake(pause.clamp(PAUSE_MIN, PAUSE_MAX));
    if count <= threshold {
        return plan;
    }
    let counts_all = context.env.has(InjectedBug::CollectLivePods);
    let entries = if counts_all { cache.list() } else { context.caches.finished_pods() };
    let mut pods = views(&entries);
    pods.retain(|pod| pod.digest.deletion.is_none());
    let surplus = pods.len().saturating_sub(threshold);
    if surplus == 0 {
        return plan;
    }

    // Pods whose deletion is refused could fill every burst, so the next pass takes all, and is not hurried.
    let burst = if context.last_failures.of(Verb::Delete, &PODS).is_some() { surplus } else { surplus.min(BURST) };
    if surplus > burst {
        plan.wake(Duration::ZERO);
    }
    pods.sort_by_cached_key(|pod| (!is_evicted(pod), pod.digest.created, Key::of(pod.object)));
    let reason = "it has ended, and is beyond --terminated-pod-gc-threshold";
    plan.together(pods.iter().take(burst).map(|pod| delete(pod, reason)));
    plan
}

fn is_evicted(pod: &PodView<'_>) -> bool {
    let status = || pod.object.decode_part(Part::Status, PodStatus::TYPE);
    pod.digest.phase == Phase::Failed && status().is_ok_and(|status| PodStatus::of(&status).reason() == "Evicted")
}

pub(super) fn delete(pod: &PodView<'_>, reason: &'static str) -> PlannedRequest {
    Deletion::new(PODS, pod.object, reason).with_grace_seconds(Some(0)).into()
}

#[cfg(test)]
mod tests {
    use super::{BURST, CONTROLLER, PAUSE_MIN, PODS, Verb};
    use crate::testing::{caches, plan_for, plan_refused};

    fn plan(threshold: i32) -> String {
        let pods = [
            ("running", 1, "phase: Running"),
            ("old", 2, "phase: Succeeded"),
            ("failed", 3, "phase: Failed"),
            ("new", 4, "phase: Succeeded"),
            ("evicted", 5, "phase: Failed, reason: Evicted"),
        ];
        let pods = pods.map(|(name, day, status)| {
            let metadata =
                format!("name: {name}, namespace: a, uid: {name}, creationTimestamp: '2025-01-0{day}T00:00:00Z'");
            format!("{{apiVersion: v1, kind: Pod, metadata: {{{metadata}}}, status: {{{status}}}}}")
        });
        let mut caches = caches(&pods.join("\n---\n"));
        crate::testing::configure(&mut caches, |options| options.terminated_pod_gc_threshold = Some(threshold));
        plan_for(&caches, &CONTROLLER, "pods terminated").to_string()
    }

    #[test]
    fn evicted_pods_go_first_and_then_the_oldest() {
        assert_eq!(plan(2), "delete pods a/evicted grace=0s\ndelete pods a/old grace=0s\nwake after 2s\n");
    }

    #[test]
    fn nothing_goes_up_to_the_threshold_or_without_one() {
        assert_eq!(plan(4), "wake after 2s\n");
        assert_eq!([plan(0), plan(-1)], ["nothing to do\n"; 2]);
    }

    #[test]
    fn refused_deletions_neither_hold_up_the_rest_nor_are_repeated_at_once() {
        let pod =
            |index| format!("{{kind: Pod, metadata: {{name: p{index}, namespace: a}}, status: {{phase: Failed}}}}");
        let mut caches = caches(&Vec::from_iter((0..BURST + 2).map(pod)).join("\n---\n"));
        crate::testing::configure(&mut caches, |options| options.terminated_pod_gc_threshold = Some(1));
        assert_eq!(plan_for(&caches, &CONTROLLER, "pods terminated").requests().count(), BURST);

        let plan = plan_refused(0, &caches, &CONTROLLER, "pods terminated", (Verb::Delete, PODS));
        assert_eq!((plan.requests().count(), plan.wake_after), (BURST + 1, Some(PAUSE_MIN)));
    }
}
