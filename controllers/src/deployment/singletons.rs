//! Annotates the pods of Recreate Deployments, so that a node which boots without a master does not start them.
//!
//! Such a pod may have been replaced while its node was off, and must not run twice. A node cannot read Deployments, and the
//! strategy can change without a rollout, so the annotation is added to the pods and not to their template. It is a controller of
//! its own, so that a webhook which refuses the annotation holds up no rollout.

use client::Key;
use k8s_openapi::api::apps::v1::Deployment;
use serde_json::json;

use crate::framework::caches::resources::{DEPLOYMENTS, PODS, REPLICA_SETS};
use crate::framework::caches::{Cached, Caches, Digest, mentions};
use crate::framework::plan::{Action, Plan, PlannedRequest};
use crate::framework::{Context, Controller, Occurrence, Waker, Watch};
use crate::pod_digest::annotations;

const ANNOTATION: &str = "kontiki.io/start-without-masters";
const RECREATE: &str = "Recreate";

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "deployment_singletons",
    component: "deployment-controller",
    workers: 1,
    watches: &[Watch::of(DEPLOYMENTS, of_deployment), Watch::of(REPLICA_SETS, of_replica_set), Watch::of(PODS, of_pod)],
    reconcile: |context, item| annotate_pods(context, &item.key),
};

fn annotate_pods(context: &Context<'_>, key: &Key) -> Option<Plan> {
    let caches = context.caches;
    let deployment: Deployment = caches.typed(key)?;
    if deployment.spec.strategy?.type_? != RECREATE {
        return None;
    }

    let replica_sets = caches.of(&REPLICA_SETS).owned_by(&deployment.metadata.uid?);
    let pods = replica_sets.iter().flat_map(|set| caches.of(&PODS).owned_by(&set.object.header().uid));
    let own = pods.filter(|pod| *pod.object.header().namespace == *key.namespace);

    Some(Plan::of(own.filter(lacks_annotation).map(|pod| annotate(&pod))))
}

/// A pod without a node is left alone, so that the change does not compete with its binding.
fn is_placed(pod: &Cached) -> bool {
    matches!(&pod.projection, Digest::Pod(digest) if digest.is_active() && !digest.node.is_empty())
}

fn lacks_annotation(pod: &Cached) -> bool {
    is_placed(pod) && !annotations(&pod.object).is_some_and(|all| all.contains_key(ANNOTATION))
}

fn annotate(pod: &Cached) -> PlannedRequest {
    let patch = json!({"metadata": {"uid": pod.object.header().uid, "annotations": {ANNOTATION: "false"}}});
    Action::patch(PODS, Key::of(&pod.object), patch).into()
}

fn controller_of(entry: &Cached, kind: &str) -> Option<Key> {
    let header = entry.object.header();
    let owner = header.owner_references.iter().find(|owner| owner.controller && &*owner.kind == kind)?;
    Some(Key::new(&*header.namespace, &*owner.name))
}

/// Wakes the Deployment, unless it certainly has another strategy.
fn wake_deployment(caches: &Caches, key: Key, wake: &mut Waker<'_>) {
    if caches.get(&DEPLOYMENTS, &key).is_some_and(|deployment| mentions(&deployment, RECREATE)) {
        wake.key(DEPLOYMENTS, key);
    }
}

fn of_deployment(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    wake_deployment(occurrence.caches, occurrence.key.clone(), wake);
}

fn of_replica_set(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if let Some(key) = occurrence.after.and_then(|set| controller_of(set, "Deployment")) {
        wake_deployment(occurrence.caches, key, wake);
    }
}

fn of_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let pod = occurrence.after.filter(|pod| is_placed(pod));
    let set = pod.and_then(|pod| occurrence.caches.get(&REPLICA_SETS, &controller_of(pod, "ReplicaSet")?));
    if let Some(key) = set.and_then(|set| controller_of(&set, "Deployment")) {
        wake_deployment(occurrence.caches, key, wake);
    }
}

#[cfg(test)]
mod tests {
    use super::CONTROLLER;
    use crate::testing::check_lines;

    fn object(kind: &str, metadata: &str, owner: &str, spec: &str) -> String {
        let owners = format!("[{{apiVersion: apps/v1, kind: {owner}, name: db, uid: {owner}, controller: true}}]");
        format!("{{kind: {kind}, metadata: {{namespace: a, ownerReferences: {owners}, {metadata}}}, spec: {{{spec}}}}}")
    }

    #[test]
    fn placed_pods_of_a_recreate_deployment_are_held_unless_their_owner_has_chosen() {
        let given = |strategy: &str| {
            let chosen = "name: chosen, uid: c, annotations: {kontiki.io/start-without-masters: 'true'}";
            [
                object("Deployment", "name: db, uid: Deployment", "App", &format!("strategy: {{type: {strategy}}}")),
                object("ReplicaSet", "name: db, uid: ReplicaSet", "Deployment", ""),
                object("Pod", "name: placed, uid: p", "ReplicaSet", "nodeName: n1"),
                object("Pod", "name: pending, uid: q", "ReplicaSet", ""),
                object("Pod", chosen, "ReplicaSet", "nodeName: n1"),
            ]
        };
        let patch = r#"patch pods a/placed…"kontiki.io/start-without-masters":"false""#;
        check_lines(&CONTROLLER, "deployments a/db", &given("Recreate"), &[patch]);
        check_lines(&CONTROLLER, "deployments a/db", &given("RollingUpdate"), &["nothing to do"]);
    }
}
