//! The namespace controller: deletes a Terminating namespace's contents, then the namespace.
//!
//! Pods go first, so that none runs without its NetworkPolicies. Contents are found in the caches, but the store confirms
//! that every resource is empty before the finalizer is removed. An aggregated API that is unavailable blocks only the
//! namespaces in which it was last seen to have objects. Conditions report what blocks the deletion.

use std::collections::BTreeMap;
use std::time::Duration;

use client::{Key, Resource};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, NamespaceCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use crate::framework::caches::resources::{EVENTS, NAMESPACES, PODS};
use crate::framework::caches::{AggregatedApi, Cached, finalizers};
use crate::framework::plan::merge_diff::{json as to_json, merge_diff};
use crate::framework::plan::{Action, Deletion, Plan, Precondition};
use crate::framework::{Context, Controller, Failure, Item, Occurrence, Verb, Waker, Watch, itself};
use crate::garbage_collector::{FOREGROUND, has_finalizer};
use crate::shared::protection::wake_waiting;

const FINALIZER: &str = "kubernetes";
const DISCOVERY_FAILURE: &str = "NamespaceDeletionDiscoveryFailure";
const CONTENT_FAILURE: &str = "NamespaceDeletionContentFailure";
/// No object changes when an aggregated API comes back.
const RECHECK: Duration = Duration::from_secs(2);
/// As in Kubernetes. `kubectl delete -f` deletes a manifest's namespace first, and fails if the other objects are gone.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "namespace",
    component: "namespace-controller",
    workers: 2,
    watches: &[Watch::of(NAMESPACES, itself), Watch { resource: None, keys: of_gone_content }],
    reconcile: gather,
};

/// All that is looked at.
pub struct View<'a> {
    /// The namespace.
    pub namespace: &'a Namespace,
    /// Every resource with namespaces that can be deleted.
    pub resources: &'a [Resource],
    /// What the caches still show.
    pub contents: &'a [Content],
    /// The time of day.
    pub now: Timestamp,
}

/// What a resource has in the namespace.
pub struct Content {
    /// Which.
    pub resource: Resource,
    /// How many objects.
    pub count: usize,
    /// Those that are terminating.
    pub terminating: Vec<Cached>,
}

impl Content {
    /// Turns foreground deletions into background ones: the dependents that they wait for may never go.
    fn end_waiting(&self) -> impl Iterator<Item = Action> {
        let waiting = self.terminating.iter().filter(|entry| has_finalizer(entry, FOREGROUND));
        let reason = "its namespace is being deleted";
        waiting.map(move |entry| Action::Delete(Deletion::new(self.resource.clone(), &*entry.object, reason)))
    }
}

/// Whether things may still be made in it.
pub(crate) fn is_active(namespace: &Namespace) -> bool {
    let phase = namespace.status.as_ref().and_then(|status| status.phase.as_deref());
    namespace.metadata.deletion_timestamp.is_none() && phase != Some("Terminating")
}

fn reconcile(view: &View<'_>, aggregated: &[AggregatedApi], last_failure: Option<&Failure>) -> Plan {
    let mut plan = Plan::default();
    let metadata = &view.namespace.metadata;
    let Some(name) = metadata.name.clone().filter(|_| metadata.deletion_timestamp.is_some()) else { return plan };
    let blocking = Vec::from_iter(aggregated.iter().filter(|api| blocks(view, api)));
    if !blocking.is_empty() {
        plan.wake(RECHECK);
    }

    let api_of = |resource: &Resource| aggregated.iter().find(|api| api.serves(resource));
    let available = view.resources.iter().filter(|resource| api_of(resource).is_none_or(|api| api.error.is_none()));
    let content_of = |resource: &Resource| view.contents.iter().find(|content| content.resource == *resource);
    let has_its_turn = |resource: &&Resource| **resource == PODS || content_of(&PODS).is_none();
    let has_untouched = |resource: &&Resource| {
        // Events have no cache, and an aggregated resource may have none.
        let is_uncached = **resource == EVENTS || api_of(resource).is_some();
        content_of(resource).map_or(is_uncached, |content| content.count > content.terminating.len())
    };
    let uid = metadata.uid.clone().unwrap_or_default();
    let delete_all = |resource: &Resource| Action::DeleteAll {
        resource: resource.clone(),
        namespace: name.clone(),
        uid: uid.clone(),
    };
    let due = available.clone().filter(has_its_turn);
    let repeated = due.clone().filter_map(content_of).flat_map(Content::end_waiting);
    let deletions = due.filter(has_untouched).map(delete_all).chain(repeated);

    let status = Plan::of(status(view, &name, findings(view, &blocking, last_failure)));
    if last_failure.is_none() && reported(view, CONTENT_FAILURE).is_some() {
        // Only deletions that succeed show that the failure is over: a new leader has not tried them yet.
        plan.together(deletions);
        plan.branch(status);
    } else {
        plan.independent(status);
        plan.together(deletions);
    }
    if !view.contents.is_empty() || !blocking.is_empty() {
        return plan;
    }

    let empty = |resource: &Resource| {
        Action::Confirm(Precondition::Empty { resource: resource.clone(), namespace: name.clone() })
    };
    plan.together(available.map(empty));
    finalize(&mut plan, view.namespace, name);
    plan
}

/// Whether the API is unavailable and has objects in the namespace. A master that has started since it failed cannot know
/// that, and assumes so if an earlier leader has found that an API blocks the namespace.
fn blocks(view: &View<'_>, api: &AggregatedApi) -> bool {
    let has_objects = match api.resources {
        Some(_) => view.contents.iter().any(|content| api.serves(&content.resource)),
        None => reported(view, DISCOVERY_FAILURE).is_some(),
    };
    api.error.is_some() && has_objects
}

/// The message of a condition that holds.
fn reported<'a>(view: &View<'a>, kind: &str) -> Option<&'a str> {
    let conditions = view.namespace.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|condition| condition.type_ == kind && condition.status == "True")?.message.as_deref()
}

/// Takes our finalizer off; the API server removes the object when none is left.
fn finalize(plan: &mut Plan, namespace: &Namespace, name: String) {
    let finalizers = namespace.spec.as_ref().and_then(|spec| spec.finalizers.clone()).unwrap_or_default();
    if !finalizers.iter().any(|finalizer| finalizer == FINALIZER) {
        return;
    }
    let mut body = namespace.clone();
    let rest: Vec<String> = finalizers.into_iter().filter(|finalizer| finalizer != FINALIZER).collect();
    body.spec.get_or_insert_default().finalizers = Some(rest);
    // Its status was just patched: the revision read is not the current one, and the uid is condition enough.
    body.metadata.resource_version = None;
    plan.request(Action::Put {
        resource: NAMESPACES,
        key: Key::new("", name),
        subresource: "finalize",
        body: to_json(&body),
    });
}

/// Says in the conditions what holds the deletion up, which is what a hanging deletion is asked for.
fn status(view: &View<'_>, name: &str, findings: Findings) -> Option<Action> {
    let mut status = view.namespace.status.clone().unwrap_or_default();
    let before = to_json(&status);
    status.phase = Some("Terminating".to_owned());
    let conditions = status.conditions.get_or_insert_default();
    for (kind, holds, reason, message) in findings {
        let value = if holds { "True" } else { "False" };
        let present = conditions.iter().position(|condition| condition.type_ == kind);
        let old = present.map(|index| conditions.remove(index));
        let since = old.as_ref().filter(|old| old.status == value).and_then(|old| old.last_transition_time.clone());
        let condition = NamespaceCondition {
            type_: kind.to_owned(),
            status: value.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message),
            last_transition_time: Some(since.unwrap_or(Time(view.now))),
        };
        conditions.insert(present.unwrap_or(conditions.len()), condition);
    }
    let patch = merge_diff(&before, &to_json(&status))?;
    Some(Action::patch_status(NAMESPACES, Key::new("", name), json!({"status": patch})))
}

/// Type, whether it holds, reason and message of each condition.
type Findings = [(&'static str, bool, &'static str, String); 5];

fn findings(view: &View<'_>, blocking: &[&AggregatedApi], failure: Option<&Failure>) -> Findings {
    let blocker = |api: &&AggregatedApi| format!("APIService {}.{} is unavailable", api.version, api.group);
    let blockers = Vec::from_iter(blocking.iter().map(blocker));
    let instances = |Content { resource, count, .. }: &Content| {
        format!("{}.{} has {count} resource instances", resource.plural, resource.group)
    };
    let mut contents: Vec<String> = view.contents.iter().map(instances).collect();
    contents.sort();

    let mut held = BTreeMap::<String, usize>::new();
    for finalizer in view.contents.iter().flat_map(|content| &content.terminating).flat_map(finalizers) {
        *held.entry(finalizer).or_default() += 1;
    }
    let held =
        Vec::from_iter(held.iter().map(|(finalizer, count)| format!("{finalizer} in {count} resource instances")));

    let fine = |kind, reason, message: &str| (kind, false, reason, message.to_owned());
    [
        if blockers.is_empty() {
            fine(DISCOVERY_FAILURE, "ResourcesDiscovered", "All resources successfully discovered")
        } else {
            let advice = "Repair its server, or delete the APIService to leave its objects in this namespace behind";
            let message = format!("Discovery failed for some groups: {}. {advice}", blockers.join(", "));
            (DISCOVERY_FAILURE, true, "DiscoveryFailed", message)
        },
        fine(
            "NamespaceDeletionGroupVersionParsingFailure",
            "ParsedGroupVersions",
            "All legacy kube types successfully parsed",
        ),
        if let Some(failure) = failure {
            // The first message stays: each new one would wake this controller again, without back-off.
            let message = reported(view, CONTENT_FAILURE).map(str::to_owned);
            let message = message.unwrap_or_else(|| format!("Failed to delete all resource types: {failure}"));
            (CONTENT_FAILURE, true, "ContentDeletionFailed", message)
        } else {
            fine(CONTENT_FAILURE, "ContentDeleted", "All content successfully deleted, may be waiting on finalization")
        },
        if contents.is_empty() {
            fine("NamespaceContentRemaining", "ContentRemoved", "All content successfully removed")
        } else {
            let message = format!("Some resources are remaining: {}", contents.join(", "));
            ("NamespaceContentRemaining", true, "SomeResourcesRemain", message)
        },
        if held.is_empty() {
            let message = "All content-preserving finalizers finished";
            fine("NamespaceFinalizersRemaining", "ContentHasNoFinalizers", message)
        } else {
            let message = format!("Some content in the namespace has finalizers remaining: {}", held.join(", "));
            ("NamespaceFinalizersRemaining", true, "SomeFinalizersRemain", message)
        },
    ]
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let namespace: Namespace = context.caches.typed(&item.key)?;
    // A timestamp from a master whose clock is far ahead does not prolong the wait.
    let age = context.now.duration_since(namespace.metadata.deletion_timestamp.as_ref()?.0).unsigned_abs();
    if age < GRACE_PERIOD {
        return Some(Plan::wait(GRACE_PERIOD - age));
    }
    let served = context.caches.served();
    if served.is_empty() {
        // Without discovery nothing can be said to be empty.
        return Some(Plan::wait(Duration::from_secs(1)));
    }
    let mut resources: Vec<Resource> =
        served.into_iter().filter(|one| one.namespaced && one.deletable).map(|one| one.resource).collect();
    let aggregated = context.caches.aggregated();
    for resource in aggregated.iter().flat_map(AggregatedApi::namespace_contents) {
        if !resources.iter().any(|known| known.group == resource.group && known.plural == resource.plural) {
            resources.push(resource);
        }
    }
    let contents: Vec<Content> =
        resources.iter().filter_map(|resource| content(context, resource, &item.key.name)).collect();
    let view = View { namespace: &namespace, resources: &resources, contents: &contents, now: context.now };

    // A refused write of the namespace itself is no failure to delete its contents.
    let own = [Verb::Update, Verb::UpdateStatus].map(|verb| context.last_failures.of(verb, &NAMESPACES));
    let failure = context.last_failures.iter().find(|failure| !failure.is_race() && !own.contains(&Some(failure)));
    Some(reconcile(&view, &aggregated, failure))
}

fn content(context: &Context<'_>, resource: &Resource, namespace: &str) -> Option<Content> {
    let entries = context.caches.of(resource).in_namespace(namespace);
    if entries.is_empty() {
        return None;
    }
    let terminating = entries.iter().filter(|entry| entry.object.header().deleting).cloned().collect();
    Some(Content { resource: resource.clone(), count: entries.len(), terminating })
}

/// Every object that leaves a terminating namespace brings its end nearer.
fn of_gone_content(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.key.namespace.is_empty() || occurrence.after.is_some_and(|after| !after.object.header().deleting) {
        return;
    }
    wake_waiting(occurrence.caches, NAMESPACES, Key::new("", occurrence.key.namespace.clone()), wake);
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::testing::{NOW, caches, check, check_lines, plan_for};

    const TERMINATING: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: a, uid: ns-1, deletionTimestamp: '2026-01-01T00:00:00Z'}
spec: {finalizers: [kubernetes]}
status: {phase: Terminating, conditions: [
  {type: NamespaceDeletionDiscoveryFailure, status: 'False', reason: ResourcesDiscovered, message: All resources successfully discovered, lastTransitionTime: '2026-01-01T00:00:00Z'},
  {type: NamespaceDeletionGroupVersionParsingFailure, status: 'False', reason: ParsedGroupVersions, message: All legacy kube types successfully parsed, lastTransitionTime: '2026-01-01T00:00:00Z'},
  {type: NamespaceDeletionContentFailure, status: 'False', reason: ContentDeleted, message: 'All content successfully deleted, may be waiting on finalization', lastTransitionTime: '2026-01-01T00:00:00Z'},
  {type: NamespaceContentRemaining, status: 'False', reason: ContentRemoved, message: All content successfully removed, lastTransitionTime: '2026-01-01T00:00:00Z'},
  {type: NamespaceFinalizersRemaining, status: 'False', reason: ContentHasNoFinalizers, message: All content-preserving finalizers finished, lastTransitionTime: '2026-01-01T00:00:00Z'}]}
";

    #[test]
    fn an_empty_namespace_is_confirmed_and_finalized() {
        check(
            &CONTROLLER,
            "namespaces a",
            TERMINATING,
            expect![[r#"
                delete all events in a
                confirm no configmaps in a
                confirm no events in a
                confirm no pods in a
                confirm no replicasets.apps in a
                put namespaces/finalize a
            "#]],
        );
    }

    #[test]
    fn nothing_is_deleted_during_the_grace_period() {
        for (deleted, wait) in [("00:10:00", Some(5)), ("00:09:56", Some(1)), ("00:09:55", None), ("09:00:00", None)] {
            let plan = plan_for(&caches(&TERMINATING.replacen("00:00:00", deleted, 1)), &CONTROLLER, "namespaces a");
            assert_eq!(plan.wake_after, wait.map(Duration::from_secs), "{deleted}");
            assert_eq!(plan.to_string().contains("delete all"), wait.is_none(), "{deleted}");
        }
    }

    #[test]
    fn pods_go_before_other_contents_and_what_remains_is_said() {
        let pod = "{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: a, deletionTimestamp: '2026-01-01T00:00:00Z', finalizers: [example.com/x]}}";
        let map = "{apiVersion: v1, kind: ConfigMap, metadata: {name: m, namespace: a}}";
        let held = pod.replace("Pod", "ConfigMap");
        let given = format!("{TERMINATING}\n---\n{pod}\n---\n{map}\n---\n{held}");
        check(
            &CONTROLLER,
            "namespaces a",
            &given,
            expect![[r#"
                patch namespaces/status a {"status":{"conditions":[{"lastTransitionTime":"2026-01-01T00:00:00Z","message":"All resources successfully discovered","reason":"ResourcesDiscovered","status":"False","type":"NamespaceDeletionDiscoveryFailure"},{"lastTransitionTime":"2026-01-01T00:00:00Z","message":"All legacy kube types successfully parsed","reason":"ParsedGroupVersions","status":"False","type":"NamespaceDeletionGroupVersionParsingFailure"},{"lastTransitionTime":"2026-01-01T00:00:00Z","message":"All content successfully deleted, may be waiting on finalization","reason":"ContentDeleted","status":"False","type":"NamespaceDeletionContentFailure"},{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"Some resources are remaining: configmaps. has 2 resource instances, pods. has 1 resource instances","reason":"SomeResourcesRemain","status":"True","type":"NamespaceContentRemaining"},{"lastTransitionTime":"2026-01-01T00:10:00Z","message":"Some content in the namespace has finalizers remaining: example.com/x in 2 resource instances","reason":"SomeFinalizersRemain","status":"True","type":"NamespaceFinalizersRemaining"}]}}
            "#]],
        );
        let running = "{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: a}}";
        let lines = ["SomeResourcesRemain", "delete all pods"];
        check_lines(&CONTROLLER, "namespaces a", &[TERMINATING, running, map].map(str::to_owned), &lines);
    }

    #[test]
    fn a_foreground_deletion_goes_on_in_the_background_once_the_pods_are_gone() {
        let waiting = "{apiVersion: v1, kind: ConfigMap, metadata: {name: m, namespace: a, \
                       deletionTimestamp: '2026-01-01T00:00:00Z', finalizers: [foregroundDeletion]}}";
        let held = waiting.replace("foregroundDeletion", "example.com/x");
        let pod = held.replace("ConfigMap", "Pod");
        for (given, is_deleted) in
            [(waiting.to_owned(), true), (held, false), (format!("{waiting}\n---\n{pod}"), false)]
        {
            let plan =
                plan_for(&caches(&format!("{TERMINATING}\n---\n{given}")), &CONTROLLER, "namespaces a").to_string();
            assert_eq!(plan.lines().any(|line| line == "delete configmaps a/m"), is_deleted, "{plan}");
        }
    }

    #[test]
    fn a_refused_write_stops_no_other_deletion() {
        let objects = ["v1, kind: ConfigMap", "apps/v1, kind: ReplicaSet"]
            .map(|kind| format!("\n---\n{{apiVersion: {kind}, metadata: {{name: x, namespace: a}}}}"));
        let plan = plan_for(&caches(&(TERMINATING.to_owned() + &objects.concat())), &CONTROLLER, "namespaces a");
        for refused in ["namespaces/status", "delete all configmaps"] {
            let done = plan.despite(refused);
            assert!(done.contains("delete all events") && done.contains("delete all replicasets"), "{done}");
        }
    }

    #[test]
    fn a_new_leader_clears_a_failure_only_after_the_deletions() {
        let failed = TERMINATING.replace("'False', reason: ContentDeleted", "'True', reason: ContentDeletionFailed");
        let given = failed + "\n---\n{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: a}}";
        let plan = plan_for(&caches(&given), &CONTROLLER, "namespaces a");
        assert!(plan.to_string().contains(r#""reason":"ContentDeleted""#), "{plan}");
        assert_eq!(plan.despite("delete all pods"), "");
    }

    #[test]
    fn a_refused_write_of_the_namespace_is_no_failure_of_its_contents() {
        for verb in [Verb::Update, Verb::UpdateStatus] {
            let refusal = (verb, NAMESPACES, "denied");
            crate::testing::check_failed(
                &CONTROLLER,
                "namespaces a",
                TERMINATING,
                refusal,
                expect![[r#"
                delete all events in a
                confirm no configmaps in a
                confirm no events in a
                confirm no pods in a
                confirm no replicasets.apps in a
                put namespaces/finalize a
            "#]],
            );
        }
    }

    #[test]
    fn an_unavailable_api_blocks_only_a_namespace_with_its_objects() {
        let object = "{apiVersion: apps/v1, kind: ReplicaSet, metadata: {name: r, namespace: a}}";
        let told = TERMINATING.replace(
            "'False', reason: ResourcesDiscovered, message: All resources successfully discovered",
            "'True', reason: DiscoveryFailed, message: in any words",
        );
        for (given, was_seen, is_blocked) in [
            (TERMINATING.to_owned(), true, false),
            (TERMINATING.to_owned(), false, false),
            (format!("{TERMINATING}\n---\n{object}"), true, true),
            (told.clone(), false, true),
            (told, true, false),
        ] {
            let caches = caches(&given);
            let (error, resources) = (Some("503".to_owned()), was_seen.then(Vec::new));
            caches.set_aggregated(vec![AggregatedApi { group: "apps".into(), version: "v1".into(), error, resources }]);
            let plan = plan_for(&caches, &CONTROLLER, "namespaces a").to_string();
            assert_eq!(plan.contains("APIService v1.apps is unavailable"), is_blocked, "{plan}");
            assert_eq!(plan.contains("put namespaces/finalize"), !is_blocked, "{plan}");
            assert!(!plan.contains("replicasets.apps in a"), "{plan}");
        }
    }

    #[test]
    fn a_refused_deletion_is_reported() {
        let namespace = serde_saphyr::from_str(TERMINATING).unwrap();
        let view = View { namespace: &namespace, resources: &[], contents: &[], now: NOW.parse().unwrap() };
        let failure = Failure { reason: "Forbidden".to_owned(), message: "a webhook denied it".to_owned() };
        let plan = reconcile(&view, &[], Some(&failure)).to_string();
        assert!(plan.contains(r#"a webhook denied it","reason":"ContentDeletionFailed","status":"True""#), "{plan}");
    }

    #[test]
    fn an_active_namespace_is_left_alone() {
        let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: a}, status: {phase: Active}}";
        check(
            &CONTROLLER,
            "namespaces a",
            namespace,
            expect![[r#"
            nothing to do
        "#]],
        );
    }
}
