//! The garbage collector: deletes objects whose owners no longer exist.
//!
//! Background: an object all of whose owners are gone is deleted. Foreground: an object that waits for its dependents
//! has them deleted first. Orphan: the dependents forget the owner. A cycle of waiting owners is broken.
//!
//! Owners are matched by UID. One is gone only if the store confirms that, or if it was seen to be deleted before its CRD was.

use std::collections::BTreeSet;
use std::time::Duration;

use apimachinery::env::InjectedBug;
use apimachinery::stored::OwnerReference;
use apimachinery::view::View as _;
use apimachinery::view::meta::v1::OwnerReference as OwnerView;
use client::{Key, Resource};
use k8s_openapi::api::core::v1::ObjectReference;
use serde_json::{Value, json};

use crate::framework::caches::resources::{CONTROLLER_REVISIONS, ENDPOINT_SLICES, JOBS, LEASES, PODS, REPLICA_SETS};
use crate::framework::caches::{Cached, Caches, Lookup, finalizers};
use crate::framework::plan::{Action, Deletion, Plan, PlannedRequest, Precondition, Propagation, normal};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch, itself};
use crate::shared::pod_control::owner_references;

pub(crate) const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";
/// While a kind is not served, no change wakes its objects or their dependents.
const LOOK_AGAIN: Duration = Duration::from_secs(5);
/// What controllers create and delete all the time. Its collection is logged, and gets no Event.
const ROUTINE: [Resource; 6] = [CONTROLLER_REVISIONS, ENDPOINT_SLICES, JOBS, LEASES, PODS, REPLICA_SETS];

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "garbage_collector",
    component: "garbage-collector-controller",
    workers: 8,
    watches: &[Watch { resource: None, keys: woken }],
    reconcile: gather,
};

/// All that is looked at.
struct View<'a> {
    context: &'a Context<'a>,
    resource: &'a Resource,
    object: &'a Cached,
    owners: Vec<(&'a OwnerReference, Owner)>,
}

/// What is known of an owner.
#[derive(Debug, PartialEq, Eq)]
enum Owner {
    /// It is there.
    Solid,
    /// It is on its way out and waits for its dependents.
    Waiting,
    /// Its cache lacks it, which the store has yet to confirm. Where it would be.
    Missing(Resource, Key),
    /// It was seen to be deleted, and its kind is no longer served.
    Deleted,
    /// It has a namespace and the dependent has none, so it cannot be looked for.
    Unresolvable,
    /// Its kind is not served, or has not been listed yet.
    Unknown,
}

impl<'a> View<'a> {
    fn new(context: &'a Context<'a>, resource: &'a Resource, object: &'a Cached) -> Self {
        let header = object.object.header();
        let references = header.owner_references.iter();
        let owners = references.map(|reference| (reference, owner(context, &header.namespace, reference))).collect();
        Self { context, resource, object, owners }
    }

    fn about(&self) -> ObjectReference {
        self.context.caches.reference(self.resource, self.object)
    }

    fn has_finalizer(&self, name: &str) -> bool {
        has_finalizer(self.object, name)
    }
}

pub(crate) fn has_finalizer(object: &Cached, name: &str) -> bool {
    finalizers(object).iter().any(|finalizer| finalizer == name)
}

/// Deletes an object that has lost all its owners. One that has others forgets the lost ones.
///
/// An object with an owner that cannot be looked for is left as it is.
fn collect(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    let mut confirmations = Vec::new();
    let mut kept = Vec::new();
    for (reference, owner) in &view.owners {
        match owner {
            Owner::Missing(resource, key) => {
                let uid = Some(reference.uid.to_string());
                confirmations.push(Action::confirm_absent(resource.clone(), key.clone(), uid));
            }
            Owner::Unresolvable => {
                let OwnerReference { kind, name, .. } = reference;
                let message = format!(
                    "The namespaced {kind} {name} cannot own a cluster-scoped object, so this one is never collected: remove \
                     the owner reference"
                );
                plan.warn(&view.about(), "OwnerRefInvalidNamespace", message);
                return plan;
            }
            Owner::Unknown => return Plan::wait(LOOK_AGAIN),
            Owner::Solid => kept.push(&*reference.uid),
            Owner::Waiting | Owner::Deleted => {}
        }
    }

    if kept.len() == view.owners.len() {
        return plan;
    }
    plan.together(confirmations);
    if kept.is_empty() {
        plan.request(delete(view));
    } else {
        plan.request(keep_owners(view.resource, view.object, |uid| kept.contains(&uid)));
    }
    plan
}

fn delete(view: &View<'_>) -> PlannedRequest {
    // A policy in the request replaces the object's own finalizer, so it has to say the same.
    let is_awaited = view.owners.iter().any(|(_, owner)| *owner == Owner::Waiting);
    let has_dependents = || !view.context.caches.dependents(&view.object.object.header().uid).is_empty();
    let propagation = if view.has_finalizer(ORPHAN) {
        Propagation::Orphan
    } else if view.has_finalizer(FOREGROUND) || (is_awaited && has_dependents()) {
        Propagation::Foreground
    } else {
        Propagation::Background
    };

    let owners = view.owners.iter().map(|(owner, _)| format!("{} {} (UID {})", owner.kind, owner.name, owner.uid));
    let state = if is_awaited { "being deleted" } else { "gone" };
    let reason = format!("its owners are {state}: {}", Vec::from_iter(owners).join(", "));
    let is_routine = ROUTINE.contains(view.resource);
    let event = (!is_routine).then(|| normal(&view.about(), "GarbageCollected", format!("Deleted, because {reason}")));

    let deletion = Deletion::new(view.resource.clone(), &*view.object.object, reason).with_propagation(propagation);
    PlannedRequest { on_success: event, ..PlannedRequest::from(deletion) }
}

/// Does what the finalizers of a Terminating object ask of the garbage collector.
fn finalize(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    let caches = view.context.caches;
    let header = view.object.object.header();
    if view.has_finalizer(ORPHAN) {
        orphan(&mut plan, view);
    } else if !view.has_finalizer(FOREGROUND) {
        return plan;
    } else if waits_for_itself(caches, &header.uid) {
        // Owners in a cycle would wait for each other for ever: this one stops holding up its own.
        let mut owners = owner_references(&view.object.object);
        for owner in &mut owners {
            OwnerView::edit(owner).block_owner_deletion().set(false);
        }
        plan.request(owners_patch(view.resource, view.object, &owners));
    } else if caches.dependents(&header.uid).iter().any(|(_, dependent)| blocks(dependent, &header.uid)) {
        plan.wake(LOOK_AGAIN);
    } else {
        // Without this finalizer, an owner that another one holds counts as solid again, and would keep its dependents.
        let dependents = caches.dependents(&header.uid);
        let alive = dependents.iter().filter(|(_, dependent)| !dependent.object.header().deleting);
        plan.branch(Plan::of(
            alive.map(|(resource, dependent)| collect(&View::new(view.context, resource, dependent))),
        ));
        plan.request(without_finalizer(view, FOREGROUND));
    }
    plan
}

fn blocks(dependent: &Cached, owner: &str) -> bool {
    dependent
        .object
        .header()
        .owner_references
        .iter()
        .any(|reference| *reference.uid == *owner && reference.block_owner_deletion)
}

/// The dependents forget the owner, then it may go.
fn orphan(plan: &mut Plan, view: &View<'_>) {
    let uid = &view.object.object.header().uid;
    let forget = |(resource, dependent): &(Resource, Cached)| keep_owners(resource, dependent, |other| *other != **uid);
    plan.together(view.context.caches.dependents(uid).iter().map(forget));

    // A dependent that the caches do not show yet would be collected once the owner is gone.
    if !view.context.env.has(InjectedBug::OrphanByOldCaches) {
        let confirmation = PlannedRequest::from(Action::Confirm(Precondition::NoDependents { uid: uid.to_string() }));
        plan.request(confirmation.complain(normal(&view.about(), "Orphaning", "Its deletion waits, because ")));
    }
    plan.request(without_finalizer(view, ORPHAN));
}

fn without_finalizer(view: &View<'_>, finalizer: &str) -> Action {
    let mut rest = finalizers(view.object);
    rest.retain(|other| other != finalizer);
    Action::update_cached(view.resource.clone(), &view.object.object, json!({"metadata": {"finalizers": rest}}))
}

/// Removes the references to all owners but those with the wanted UIDs.
fn keep_owners(resource: &Resource, object: &Cached, is_wanted: impl Fn(&str) -> bool) -> Action {
    let mut owners = owner_references(&object.object);
    owners.retain(|owner| is_wanted(OwnerView::of(owner).uid()));
    owners_patch(resource, object, &owners)
}

fn owners_patch(resource: &Resource, object: &Cached, owners: &[Value]) -> Action {
    Action::update_cached(resource.clone(), &object.object, json!({"metadata": {"ownerReferences": owners}}))
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let object = caches.get(&item.resource, &item.key)?;
    let header = object.object.header();
    if !caches.knows_served() {
        return Some(Plan::wait(Duration::from_secs(1)));
    }
    let view = View::new(context, &item.resource, &object);
    Some(if header.deleting { finalize(&view) } else { collect(&view) })
}

fn owner(context: &Context<'_>, namespace: &str, reference: &OwnerReference) -> Owner {
    let caches = context.caches;
    let Some(served) = caches.resource_of(&reference.api_version, &reference.kind) else {
        return if caches.saw_deletion(&reference.uid, namespace) { Owner::Deleted } else { Owner::Unknown };
    };
    let is_hasty = context.env.has(InjectedBug::SeekOwnerWithoutNamespace);
    if served.namespaced && namespace.is_empty() && !is_hasty {
        return Owner::Unresolvable;
    }

    let key = Key::new(if served.namespaced { namespace } else { "" }, &*reference.name);
    match caches.find(&served.resource, &key) {
        Lookup::Present(entry) if entry.object.header().uid == reference.uid => {
            let waits = entry.object.header().deleting && has_finalizer(&entry, FOREGROUND);
            if waits { Owner::Waiting } else { Owner::Solid }
        }
        Lookup::Present(_) | Lookup::Absent => Owner::Missing(served.resource, key),
        Lookup::Unknown => Owner::Unknown,
    }
}

/// Whether the object is among the Terminating dependents that block its foreground deletion, directly or through others.
fn waits_for_itself(caches: &Caches, uid: &str) -> bool {
    let (mut open, mut seen) = (vec![Box::<str>::from(uid)], BTreeSet::new());
    while let Some(owner) = open.pop() {
        for (_, dependent) in caches.dependents(&owner) {
            let header = dependent.object.header();
            if !header.deleting || !blocks(&dependent, &owner) {
                continue;
            }
            if *header.uid == *uid {
                return true;
            }
            if has_finalizer(&dependent, FOREGROUND) && seen.insert(header.uid.clone()) {
                open.push(header.uid.clone());
            }
        }
    }
    false
}

/// An object wakes itself when its owners or its fate changed, its dependents when it leaves, its owners when it left.
fn woken(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let [before, after] = [occurrence.before, occurrence.after].map(|entry| entry.map(|entry| entry.object.header()));
    let is_replaced = before.zip(after).is_some_and(|(before, after)| before.uid != after.uid);
    // A repeated deletion can change the cascade.
    let has_new_finalizers = || occurrence.before.map(finalizers) != occurrence.after.map(finalizers);
    let changed = after.is_some_and(|after| match before.filter(|_| !is_replaced) {
        Some(before) if before.deleting != after.deleting => true,
        Some(before) => before.owner_references != after.owner_references || (after.deleting && has_new_finalizers()),
        None => after.deleting || !after.owner_references.is_empty(),
    });
    if changed {
        itself(occurrence, wake);
    }

    let leaves = is_replaced || after.is_none_or(|after| after.deleting && changed);
    for entry in occurrence.both() {
        if leaves {
            for (resource, dependent) in occurrence.caches.dependents(&entry.object.header().uid) {
                wake.key(resource, Key::of(&dependent.object));
            }
        }
        // An owner that waits looks again when a dependent is gone, or may have stopped blocking it.
        if after.is_some_and(|after| after.owner_references == entry.object.header().owner_references) {
            continue;
        }
        for reference in &entry.object.header().owner_references {
            let Some(served) = occurrence.caches.resource_of(&reference.api_version, &reference.kind) else { continue };
            let namespace: &str = if served.namespaced { &occurrence.key.namespace } else { "" };
            wake.key(served.resource, Key::new(namespace, &*reference.name));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use client::source::wire::stored_object;
    use client::{Resource, SourceEvent};
    use expect_test::expect;

    use super::CONTROLLER;
    use crate::framework::caches::Served;
    use crate::framework::{Item, Occurrence, Waker};
    use crate::testing::{caches, check, check_lines, parse_item, plan_for};

    const OWNED: &str = "
apiVersion: v1
kind: Pod
metadata: {name: p, namespace: a, uid: p1, resourceVersion: '5', ownerReferences: [
  {apiVersion: apps/v1, kind: ReplicaSet, name: r, uid: r1, controller: true, blockOwnerDeletion: true}]}
";

    fn owner(uid: &str, extra: &str) -> String {
        format!(
            "{OWNED}\n---\n{{apiVersion: apps/v1, kind: ReplicaSet, metadata: {{name: r, namespace: a, uid: {uid}{extra}}}}}"
        )
    }

    #[test]
    fn a_dependent_lives_as_long_as_its_owner() {
        check(
            &CONTROLLER,
            "pods a/p",
            &owner("r1", ""),
            expect![[r#"
            nothing to do
        "#]],
        );
        check(
            &CONTROLLER,
            "pods a/p",
            OWNED,
            expect![[r#"
            confirm replicasets.apps a/r r1 is gone
            delete pods a/p
        "#]],
        );
        check(
            &CONTROLLER,
            "pods a/p",
            &owner("another", ""),
            expect![[r#"
            confirm replicasets.apps a/r r1 is gone
            delete pods a/p
        "#]],
        );
    }

    #[test]
    fn an_owner_of_a_kind_that_is_not_known_is_looked_for_again() {
        check(
            &CONTROLLER,
            "pods a/p",
            &OWNED.replace("apps/v1, kind: ReplicaSet", "example.com/v1, kind: Widget"),
            expect![[r#"
            wake after 5s
        "#]],
        );
    }

    #[test]
    fn a_cluster_scoped_object_with_a_namespaced_owner_is_kept() {
        let namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: shop, ownerReferences: \
                         [{apiVersion: v1, kind: ConfigMap, name: c, uid: c1}]}}";
        check_lines(&CONTROLLER, "namespaces shop", &[namespace.to_owned()], &["Warning OwnerRefInvalidNamespace"]);
    }

    #[test]
    fn a_missing_owner_is_not_forgotten_beside_one_that_cannot_be_looked_for() {
        let missing = "{apiVersion: v1, kind: Namespace, name: gone, uid: n1}";
        for (other, expected) in [
            ("example.com/v1, kind: Widget", "wake after 5s"),
            ("v1, kind: ConfigMap", "Warning OwnerRefInvalidNamespace"),
        ] {
            let owners = format!("[{missing}, {{apiVersion: {other}, name: o, uid: o1}}]");
            let given =
                format!("{{apiVersion: v1, kind: Namespace, metadata: {{name: shop, ownerReferences: {owners}}}}}");
            let plan = plan_for(&caches(&given), &CONTROLLER, "namespaces shop").to_string();
            assert!(plan.contains(expected) && plan.lines().count() == 1, "{plan}");
        }
    }

    #[test]
    fn a_dependent_is_deleted_as_its_own_finalizer_says_and_with_a_reason() {
        for (finalizer, policy) in [("orphan", "orphan"), ("foregroundDeletion", "foreground")] {
            let given =
                OWNED.replace("kind: Pod", "kind: ConfigMap").replace("p1", &format!("p1, finalizers: [{finalizer}]"));
            let deletion = format!("delete configmaps a/p {policy}");
            let event = "GarbageCollected on p: Deleted, because its owners are gone: ReplicaSet r (UID r1)";
            check_lines(&CONTROLLER, "configmaps a/p", &[given], &["confirm", &deletion, event]);
        }
    }

    #[test]
    fn an_owner_whose_kind_has_gone_counts_as_deleted_only_if_that_was_seen() {
        let resource = Resource::new("example.com", "v1", "widgets");
        let widgets =
            Served { resource: resource.clone(), kind: "Widget".to_owned(), namespaced: true, deletable: true };
        let widget = r#"{"kind":"Widget","metadata":{"name":"r","namespace":"a","uid":"r1","resourceVersion":"2"}}"#;
        let widget = Arc::new(stored_object(widget).unwrap());
        for (is_deleted, expected) in [(false, "wake after 5s\n"), (true, "delete pods a/p\n")] {
            let caches = caches(&OWNED.replace("apps/v1, kind: ReplicaSet", "example.com/v1, kind: Widget"));
            let plan = || plan_for(&caches, &CONTROLLER, "pods a/p").to_string();
            let built_in = caches.served();
            caches.set_served([built_in.clone(), vec![widgets.clone()]].concat());
            assert_eq!(plan(), "wake after 5s\n", "a cache that has not been listed says nothing");

            caches.of(&resource).apply(SourceEvent::Reset(vec![widget.clone()], 2));
            if is_deleted {
                caches.of(&resource).apply(SourceEvent::Deleted(widget.clone(), 3));
            }
            (0..2).for_each(|_| caches.set_served(built_in.clone()));
            assert_eq!(plan(), expected);
        }
    }

    #[test]
    fn an_owner_that_waits_has_its_dependents_deleted_first() {
        let deleting =
            ", resourceVersion: '9', deletionTimestamp: '2026-01-01T00:00:00Z', finalizers: [foregroundDeletion]";
        check(
            &CONTROLLER,
            "pods a/p",
            &owner("r1", deleting),
            expect![[r#"
            delete pods a/p
        "#]],
        );
        check(
            &CONTROLLER,
            "replicasets a/r",
            &owner("r1", deleting),
            expect![[r#"
            wake after 5s
        "#]],
        );
        let alone = format!(
            "{{apiVersion: apps/v1, kind: ReplicaSet, metadata: {{name: r, namespace: a, uid: r1{deleting}}}}}"
        );
        check(
            &CONTROLLER,
            "replicasets a/r",
            &alone,
            expect![[r#"
            patch replicasets.apps a/r {"metadata":{"finalizers":[],"resourceVersion":"9"}}
        "#]],
        );
    }

    #[test]
    fn a_dependent_that_does_not_block_is_deleted_before_its_owner_stops_waiting() {
        let deleting = ", deletionTimestamp: '2026-01-01T00:00:00Z', finalizers: [a.b/c, foregroundDeletion]";
        let given = owner("r1", deleting).replace("blockOwnerDeletion: true", "blockOwnerDeletion: false");
        let plan = plan_for(&caches(&given), &CONTROLLER, "replicasets a/r");
        assert!(plan.to_string().trim_start().starts_with("delete pods a/p"), "{plan}");
        assert!(plan.despite("delete pods a/p").starts_with("patch replicasets.apps a/r"), "{plan}");
    }

    #[test]
    fn a_cycle_of_waiting_owners_is_broken() {
        let waiting = |name: &str, owner: &str| {
            format!(
                "\n---\n{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}, namespace: a, uid: {name}, \
                 deletionTimestamp: '2026-01-01T00:00:00Z', finalizers: [foregroundDeletion], ownerReferences: \
                 [{{apiVersion: v1, kind: ConfigMap, name: {owner}, uid: {owner}, blockOwnerDeletion: true}}]}}}}"
            )
        };
        let chain = waiting("two", "one") + &waiting("three", "two");
        check(
            &CONTROLLER,
            "configmaps a/one",
            &(waiting("one", "three") + &chain),
            expect![[r#"
                patch configmaps a/one {"metadata":{"ownerReferences":[{"apiVersion":"v1","blockOwnerDeletion":false,"kind":"ConfigMap","name":"three","uid":"three"}],"resourceVersion":"10"}}
            "#]],
        );
        check(
            &CONTROLLER,
            "configmaps a/one",
            &(waiting("one", "other") + &chain),
            expect![[r#"
            wake after 5s
        "#]],
        );
    }

    #[test]
    fn orphans_forget_their_owner() {
        let deleting = ", resourceVersion: '9', deletionTimestamp: '2026-01-01T00:00:00Z', finalizers: [orphan]";
        check(
            &CONTROLLER,
            "replicasets a/r",
            &owner("r1", deleting),
            expect![[r#"
            patch pods a/p {"metadata":{"ownerReferences":[],"resourceVersion":"5"}}
            confirm r1 has no dependents
            patch replicasets.apps a/r {"metadata":{"finalizers":[],"resourceVersion":"9"}}
        "#]],
        );
    }

    #[test]
    fn a_dependent_that_cannot_be_orphaned_keeps_its_owner_but_stops_no_other() {
        let deleting = ", deletionTimestamp: '2026-01-01T00:00:00Z', finalizers: [orphan]";
        let other = OWNED
            .replace("name: p,", "name: q,")
            .replace("}]}", "}, {apiVersion: v1, kind: Pod, name: x, uid: x, controller: false}]}");
        let given = format!("{}\n---\n{other}", owner("r1", deleting));
        let done = plan_for(&caches(&given), &CONTROLLER, "replicasets a/r").despite("patch pods a/p");
        assert!(done.starts_with("patch pods a/q") && done.lines().count() == 1, "{done}");
        assert!(done.contains(r#""controller":false"#), "the other reference stays as it was written: {done}");
    }

    #[test]
    fn a_changed_cascade_or_a_replaced_owner_wakes_the_dependents() {
        let deleting =
            |finalizers: &str| format!(", deletionTimestamp: '2026-01-01T00:00:00Z', finalizers: [{finalizers}]");
        let Item { resource, key } = parse_item("replicasets a/r");
        let before = caches(&owner("r1", &deleting("a.b/c"))).get(&resource, &key);
        for (given, expected) in [
            (owner("r1", &deleting("a.b/c")), vec![]),
            (owner("r1", &deleting("a.b/c, foregroundDeletion")), vec!["p", "r"]),
            (owner("r2", &deleting("a.b/c")), vec!["p", "r"]),
        ] {
            let caches = caches(&given);
            let after = caches.get(&resource, &key);
            let occurrence = Occurrence {
                caches: &caches,
                resource: &resource,
                key: &key,
                before: before.as_ref(),
                after: after.as_ref(),
            };
            let mut woken = std::collections::BTreeSet::new();
            super::woken(&occurrence, &mut Waker(&mut |item| _ = woken.insert(item.key.name.to_string())));
            assert_eq!(Vec::from_iter(woken), expected, "{given}");
        }
    }
}
