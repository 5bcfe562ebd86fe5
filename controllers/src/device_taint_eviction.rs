//! Evicts the pods whose devices have a NoExecute taint, from a ResourceSlice or a DeviceTaintRule, and tells each rule how far that is.

use std::collections::BTreeSet;
use std::time::Duration;

use client::Key;
use client::resource_claims::{DEVICE_TAINT_RULES, RESOURCE_CLAIMS, RESOURCE_SLICES, rule_selects, tolerates};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::{
    DeviceRequestAllocationResult, DeviceTaint, DeviceTaintRule, DeviceTaintRuleSpec, ResourceClaim, ResourceSlice,
    ResourceSliceSpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use serde_json::json;

use crate::framework::caches::devices::{consumers, results};
use crate::framework::caches::resources::PODS;
use crate::framework::caches::{Cached, Caches, Digest, decode, mentions};
use crate::framework::plan::{Action, Plan, PlannedRequest, normal};
use crate::framework::{Context, Controller, Occurrence, Waker, Watch, itself};
use crate::meta::{self, reference};
use crate::shared::forced_deletion::{delete_gracefully, mark};
use crate::shared::pod_control::placed_at;

const NO_EXECUTE: &str = "NoExecute";
const REASON: &str = "DeletionByDeviceTaintManager";
const MESSAGE: &str = "Device Taint manager: deleting due to NoExecute taint";
const CONDITION: &str = "EvictionInProgress";
/// How often the condition of a rule that evicts is brought up to date.
const STATUS_PERIOD: Duration = Duration::from_secs(10);

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "device_taint_eviction",
    component: "device-taint-eviction-controller",
    workers: 1,
    watches: &[
        Watch::of(RESOURCE_CLAIMS, itself),
        Watch::of(RESOURCE_SLICES, of_slice),
        Watch::of(DEVICE_TAINT_RULES, of_rule),
        Watch::of(PODS, of_bound_pod),
    ],
    reconcile: |context, item| {
        if item.resource == RESOURCE_CLAIMS { evict(context, &item.key) } else { report(context, &item.key) }
    },
};

/// The node of a pod that is on one and is not Terminating.
fn node_of(pod: &Cached) -> Option<&str> {
    match &pod.projection {
        Digest::Pod(digest) if digest.is_active() && !digest.node.is_empty() => Some(&*digest.node),
        _ => None,
    }
}

/// The pods that run with a claim.
fn users(caches: &Caches, claim: &ResourceClaim) -> Vec<Cached> {
    let namespace = claim.metadata.namespace.as_deref().unwrap_or_default();
    let pods = consumers(claim).iter().filter_map(|consumer| {
        let pod = caches.get(&PODS, &Key::new(namespace, consumer.name.as_str()))?;
        (*pod.object.header().uid == *consumer.uid && node_of(&pod).is_some()).then_some(pod)
    });
    pods.collect()
}

/// When a taint drives away a pod that has had the device `since` then; `None` if it tolerates the taint for ever.
fn deadline(taint: &DeviceTaint, result: &DeviceRequestAllocationResult, since: Timestamp) -> Option<Timestamp> {
    let matching = result.tolerations.iter().flatten().filter(|toleration| tolerates(toleration, taint));
    let limits: Vec<i64> = matching.map(|toleration| toleration.toleration_seconds).collect::<Option<_>>()?;
    let stay = SignedDuration::from_secs(limits.into_iter().min().unwrap_or_default().max(0));
    let met = taint.time_added.as_ref().map_or(since, |added| added.0.max(since));
    met.saturating_add(stay).ok()
}

/// Whether the rule evicts the users of the claim, now or when their tolerations end.
fn evicts(rule: &DeviceTaintRuleSpec, claim: &ResourceClaim) -> bool {
    deadline_by_rule(rule, claim, Timestamp::UNIX_EPOCH).is_some()
}

fn deadline_by_rule(rule: &DeviceTaintRuleSpec, claim: &ResourceClaim, since: Timestamp) -> Option<Timestamp> {
    let selected =
        results(claim).iter().filter(|result| rule_selects(rule, &result.driver, &result.pool, &result.device));
    selected.filter_map(|result| deadline(&rule.taint, result, since)).min()
}

/// The slices of a claim's pools. A pool without any NoExecute taint is not decoded.
fn slices(caches: &Caches, claim: &ResourceClaim) -> Vec<ResourceSliceSpec> {
    let pools: BTreeSet<_> = results(claim).iter().map(|result| (&result.driver, &result.pool)).collect();
    let pools = pools.into_iter().map(|(driver, pool)| caches.in_pool(&RESOURCE_SLICES, driver, pool));
    let tainted = pools.filter(|slices| slices.iter().any(|slice| mentions(slice, NO_EXECUTE))).flatten();
    tainted.filter_map(|slice| Some(decode::<ResourceSlice>(&slice)?.spec)).collect()
}

/// A node can publish a slice of any pool, so those of other nodes do not count.
fn deadline_by_slices(
    slices: &[ResourceSliceSpec],
    claim: &ResourceClaim,
    node: &str,
    since: Timestamp,
) -> Option<Timestamp> {
    let mut deadlines = Vec::new();
    for result in results(claim) {
        let pool = slices.iter().filter(|slice| slice.driver == result.driver && slice.pool.name == result.pool);
        let pool: Vec<_> = pool.filter(|slice| slice.node_name.as_deref().is_none_or(|name| name == node)).collect();
        let newest = pool.iter().map(|slice| slice.pool.generation).max();
        let current = pool.into_iter().filter(|slice| Some(slice.pool.generation) == newest);
        let devices =
            current.flat_map(|slice| slice.devices.iter().flatten()).filter(|device| device.name == result.device);
        let taints =
            devices.flat_map(|device| device.taints.iter().flatten()).filter(|taint| taint.effect == NO_EXECUTE);
        deadlines.extend(taints.filter_map(|taint| deadline(taint, result, since)));
    }
    deadlines.into_iter().min()
}

/// No pod's writes depend on another's.
fn evict(context: &Context<'_>, claim: &Key) -> Option<Plan> {
    let caches = context.caches;
    let claim: ResourceClaim = caches.typed(claim)?;
    let rules = caches.of(&DEVICE_TAINT_RULES).list().into_iter().filter_map(|rule| decode::<DeviceTaintRule>(&rule));
    let rules = Vec::from_iter(rules.filter(|rule| rule.spec.taint.effect == NO_EXECUTE && evicts(&rule.spec, &claim)));
    let slices = slices(caches, &claim);
    if rules.is_empty() && slices.is_empty() {
        return None;
    }

    let mut plan = Plan::default();
    let mut evictions = Vec::new();
    for entry in users(caches, &claim) {
        let Some(pod) = decode::<Pod>(&entry) else { continue };
        let since = placed_at(&pod, context.now);
        let by_rules = rules.iter().filter_map(|rule| deadline_by_rule(&rule.spec, &claim, since));
        let by_slices = node_of(&entry).and_then(|node| deadline_by_slices(&slices, &claim, node, since));
        let Some(at) = by_rules.chain(by_slices).min() else { continue };
        if at > context.now {
            plan.wake(at.duration_since(context.now).unsigned_abs());
            continue;
        }

        let message = format!("Marking for deletion Pod {}", meta::key(&pod.metadata));
        let event = normal(&reference(&pod), "DeviceTaintManagerEviction", message);
        let deletion = PlannedRequest::from(delete_gracefully(&pod, "its device has a NoExecute taint")).say(event);
        let mut eviction = Plan::of(mark(&pod, REASON, MESSAGE, context.now));
        eviction.request(deletion);
        evictions.push(eviction);
    }
    plan.together(evictions);
    Some(plan)
}

/// With the effect `None`, a rule is told once what it would do.
fn report(context: &Context<'_>, rule: &Key) -> Option<Plan> {
    let mut found: DeviceTaintRule = context.caches.typed(rule)?;
    let mut conditions = found.status.take().and_then(|status| status.conditions).unwrap_or_default();
    let before = conditions.iter().position(|it| it.type_ == CONDITION).map(|index| conditions.remove(index));
    let current = before.as_ref().filter(|before| before.observed_generation == found.metadata.generation);
    let mut plan = Plan::default();
    let (reason, message) = match found.spec.taint.effect.as_str() {
        NO_EXECUTE => {
            plan.wake(STATUS_PERIOD);
            match count_victims(context.caches, &found.spec) {
                0 if current.is_some_and(|before| before.reason != "NotStarted") => ("Completed", String::new()),
                0 => ("NotStarted", String::new()),
                pods => ("PodsPendingEviction", format!("Pods to be evicted: {pods}.")),
            }
        }
        _ if current.is_some() => return None,
        "None" => {
            let mut evicting = found.spec.clone();
            NO_EXECUTE.clone_into(&mut evicting.taint.effect);
            let pods = count_victims(context.caches, &evicting);
            ("NoEffect", format!("Pods that the effect NoExecute would evict: {pods}. This is not counted again."))
        }
        _ => ("OtherEffect", "Only the effect NoExecute evicts pods.".to_owned()),
    };
    if current.is_some_and(|before| before.reason == reason && before.message == message) {
        return Some(plan);
    }
    let status = if reason == "PodsPendingEviction" { "True" } else { "False" };
    let since = before.filter(|before| before.status == status).map(|before| before.last_transition_time);
    conditions.push(Condition {
        type_: CONDITION.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        observed_generation: found.metadata.generation,
        last_transition_time: since.unwrap_or(Time(context.now)),
    });
    let patch = json!({"status": {"conditions": conditions}});
    plan.request(Action::update_status(&found, patch));
    Some(plan)
}

/// The pods that a rule evicts, now or when their tolerations end.
fn count_victims(caches: &Caches, rule: &DeviceTaintRuleSpec) -> usize {
    let claims = caches.allocated_resource_claims().into_iter().filter_map(|claim| decode::<ResourceClaim>(&claim));
    let tainted = claims.filter(|claim| evicts(rule, claim));
    tainted.flat_map(|claim| users(caches, &claim)).map(|pod| Key::of(&pod.object)).collect::<BTreeSet<_>>().len()
}

fn of_slice(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let tainted = occurrence.after.filter(|slice| mentions(slice, NO_EXECUTE));
    if let Some(ResourceSlice { spec, .. }) = tainted.and_then(|slice| decode::<ResourceSlice>(slice)) {
        wake.all(RESOURCE_CLAIMS, occurrence.caches.in_pool(&RESOURCE_CLAIMS, &spec.driver, &spec.pool.name));
    }
}

/// The rule comes first, so that its pods are counted before they are gone.
fn of_rule(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    itself(occurrence, wake);
    let [before, after] =
        [occurrence.before, occurrence.after].map(|rule| Some(decode::<DeviceTaintRule>(rule?)?.spec));
    if before != after && after.is_some_and(|rule| rule.taint.effect == NO_EXECUTE) {
        wake.all(RESOURCE_CLAIMS, occurrence.caches.allocated_resource_claims());
    }
}

/// A claim is reserved for a pod before the pod has its node.
fn of_bound_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if let (Some(before), Some(after)) = (occurrence.before, occurrence.after)
        && node_of(before).is_none()
        && node_of(after).is_some()
    {
        wake.all(RESOURCE_CLAIMS, occurrence.caches.resource_claims_reserved_for(&after.object.header().uid));
    }
}

#[cfg(test)]
mod tests {
    use super::CONTROLLER;
    use crate::testing::{caches, check_lines, plan_for};

    /// A minute before the test.
    const TAINT: &str = "{key: hot, effect: NoExecute, timeAdded: '2026-01-01T00:09:00Z'}";
    const POD: &str =
        "{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: a, uid: u1}, spec: {nodeName: n1, containers: []}}";

    fn object(kind: &str, metadata: &str, rest: &str) -> String {
        format!("{{apiVersion: resource.k8s.io/v1, kind: {kind}, metadata: {{{metadata}}}, {rest}}}")
    }

    fn claim(tolerations: &str) -> String {
        let result = format!("{{request: r, driver: a.b, pool: p, device: d0, tolerations: [{tolerations}]}}");
        let status = format!(
            "allocation: {{devices: {{results: [{result}]}}}}, reservedFor: [{{resource: pods, name: p, uid: u1}}]"
        );
        object("ResourceClaim", "name: c, namespace: a", &format!("status: {{{status}}}"))
    }

    fn slice(node: &str) -> String {
        let spec =
            format!("driver: a.b, pool: {{name: p}}, nodeName: {node}, devices: [{{name: d0, taints: [{TAINT}]}}]");
        object("ResourceSlice", "name: s", &format!("spec: {{{spec}}}"))
    }

    fn rule(device: &str, effect: &str) -> String {
        let taint = TAINT.replace("NoExecute", effect);
        object("DeviceTaintRule", "name: r", &format!("spec: {{deviceSelector: {{device: {device}}}, taint: {taint}}}"))
    }

    #[test]
    fn a_pod_is_evicted_unless_its_claim_tolerates_the_taint() {
        let evicted: &[&str] =
            &["patch pods/status a/p…DeletionByDeviceTaintManager", "delete pods a/p", "DeviceTaintManagerEviction"];
        let (stays, waits): (&[&str], &[&str]) = (&["nothing to do"], &[]);
        for (tainter, tolerations, lines) in [
            (slice("n1"), "", evicted),
            (slice("n2"), "", stays),
            (rule("d0", "NoExecute"), "", evicted),
            (rule("d0", "NoSchedule"), "", stays),
            (rule("d1", "NoExecute"), "", stays),
            (slice("n1"), "{operator: Exists, effect: NoExecute}", stays),
            (slice("n1"), "{operator: Exists, effect: NoSchedule}", evicted),
            (slice("n1"), "{operator: Exists, tolerationSeconds: 60}", evicted),
            (slice("n1"), "{operator: Exists, tolerationSeconds: 61}", waits),
        ] {
            check_lines(&CONTROLLER, "resourceclaims a/c", &[POD.to_owned(), claim(tolerations), tainter], lines);
        }
    }

    #[test]
    fn a_pod_that_gets_a_tainted_device_has_its_whole_toleration() {
        let newcomer = POD.replace("uid: u1", "uid: u1, creationTimestamp: '2026-01-01T00:09:50Z'");
        for tainter in [slice("n1"), rule("d0", "NoExecute")] {
            let given = [newcomer.clone(), claim("{operator: Exists, tolerationSeconds: 30}"), tainter].join("\n---\n");
            assert_eq!(plan_for(&caches(&given), &CONTROLLER, "resourceclaims a/c").to_string(), "wake after 20s\n");
        }
    }

    #[test]
    fn a_rule_says_how_many_pods_it_evicts_or_would() {
        for (rule, line) in [
            (rule("d0", "NoExecute"), "PodsPendingEviction…Pods to be evicted: 1."),
            (rule("d1", "NoExecute"), "NotStarted"),
            (rule("d0", "'None'"), "NoEffect…would evict: 1."),
        ] {
            check_lines(&CONTROLLER, "devicetaintrules r", &[POD.to_owned(), claim(""), rule], &[line]);
        }
    }

    #[test]
    fn a_pod_whose_status_is_refused_stays_and_holds_up_no_other() {
        let other = POD.replace("name: p,", "name: q,").replace("u1", "u2");
        let shared = claim("").replace("uid: u1}", "uid: u1}, {resource: pods, name: q, uid: u2}");
        let given = [POD.to_owned(), other, shared, slice("n1")].join("\n---\n");

        let done = plan_for(&caches(&given), &CONTROLLER, "resourceclaims a/c").despite("pods/status a/p");
        assert!(done.contains("delete pods a/q") && !done.contains("a/p"), "{done}");
    }
}
