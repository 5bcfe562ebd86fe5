//! Runs a proxy on every node while its Service is published at the nodes' own addresses.
//!
//! The traffic policy Local keeps the client's address, but a node then answers only if it has a pod. So the proxy's Deployment
//! gets a DaemonSet with the same template. The Deployment remains the one place for settings, and owns the DaemonSet.

use std::time::Duration;

use ::ingress::IMAGE_NODE_LABEL;
use apimachinery::view::apps::v1::DaemonSet;
use apimachinery::view::{self, View as _};
use client::Key;
use client::load_balancer::{self as status, EXCLUDE_LABEL, NODE_ADDRESSES};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Service};
use serde_json::{Value, json};

use crate::framework::caches::load_balancers::BALANCED;
use crate::framework::caches::resources::{DAEMON_SETS, DEPLOYMENTS, NODES, SERVICES};
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::merge_diff::merge_diff;
use crate::framework::plan::{Action, Plan, PlannedRequest, warning};
use crate::framework::{Controller, Occurrence, Waker, Watch};
use crate::ingress::manifests::PROXY_LABEL;
use crate::ingress::proxy::deletion;
use crate::load_balancer::{NO_NODES, NODES_MAX, is_undecided};
use crate::{gateway, meta};

/// Tells the DaemonSet's pods from the Deployment's.
const PER_NODE_LABEL: &str = "kontiki.io/per-node";
/// A hash of what was last written, so that a webhook's changes are not undone again and again.
const APPLIED: &str = "kontiki.io/applied-hash";
/// The generation after the last patch. A later one is somebody's edit.
const GENERATION: &str = "kontiki.io/applied-generation";
const REASON: &str = "NotOnEveryNode";
/// Events expire after an hour.
const REPORT_PERIOD: Duration = Duration::from_secs(1800);
const DISCOVERY_WAIT: Duration = Duration::from_secs(1);

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "proxy_daemon_set",
    component: "ingress-controller",
    workers: 2,
    watches: &[
        Watch::of(DEPLOYMENTS, of_namesake),
        Watch::of(DAEMON_SETS, of_namesake),
        Watch::of(SERVICES, of_namesake),
        Watch::of(NODES, of_node),
    ],
    reconcile: |context, item| reconcile(context.caches, &item.key),
};

/// Whether a pod is one of the DaemonSet's. The Deployment's selector matches those too, but its scale does not include them.
pub(crate) fn is_per_node(pod: &Cached) -> bool {
    pod.object.header().label(PER_NODE_LABEL).is_some()
}

fn is_of_proxy(entry: &Cached) -> bool {
    let header = entry.object.header();
    header.label(PROXY_LABEL) == Some(&*header.name)
}

fn may_serve(node: &Cached) -> bool {
    let header = node.object.header();
    header.label(IMAGE_NODE_LABEL).is_some() && header.label(EXCLUDE_LABEL).is_none()
}

fn of_namesake(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.key.name.contains("kontiki") {
        wake.key(DEPLOYMENTS, occurrence.key.clone());
    }
}

fn of_node(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if occurrence.before.map(may_serve) != occurrence.after.map(may_serve) {
        wake.all(DEPLOYMENTS, occurrence.caches.of(&SERVICES).by_term(BALANCED).into_iter().filter(is_of_proxy));
    }
}

fn reconcile(caches: &Caches, key: &Key) -> Option<Plan> {
    let mut plan = Plan::default();
    let entry = caches.get(&DEPLOYMENTS, key).filter(|it| is_of_proxy(it) && !it.object.header().deleting)?;
    let (deployment, service): (Deployment, Service) = (entry.decode().ok()?, caches.typed(key)?);
    if !is_built_in(caches, &entry) {
        plan.wake_after = (!gateway::is_complete(caches)).then_some(DISCOVERY_WAIT);
        return Some(plan);
    }
    let (spec, present) = (&deployment.spec, caches.get(&DAEMON_SETS, key));
    // A Service that was created again has no condition at first.
    if is_undecided(caches, &service) || (spec.paused == Some(true) && present.is_some()) {
        return None;
    }
    let is_needed = status::is_local(&service)
        && [NODE_ADDRESSES, NO_NODES].contains(&status::reason(&service))
        && spec.replicas != Some(0)
        && (present.is_some() || caches.of(&NODES).len() > 1);
    let about = meta::reference(&deployment);
    let obstacle = obstacle(caches, spec.template.spec.as_ref()?, present.as_ref()).filter(|_| is_needed);
    if let Some(why) = &obstacle {
        plan.warn(&about, REASON, format!("Only the nodes of this Deployment's pods answer: {why}"));
        plan.wake(REPORT_PERIOD);
    }
    if is_needed && obstacle.is_none() {
        let request = PlannedRequest::from(write(key, manifest(key, &deployment), present.as_ref())?);
        plan.request(request.complain(warning(&about, REASON, "The DaemonSet cannot be written: ")));
    } else if let Some(own) = present.filter(|it| is_of_proxy(it) && !it.object.header().deleting) {
        plan.request(deletion(&DAEMON_SETS, &own, "its proxy does not run on every node"));
    }
    Some(plan)
}

/// A label alone must not give a DaemonSet to somebody who may only create Deployments.
fn is_built_in(caches: &Caches, deployment: &Cached) -> bool {
    let key = Key::of(&deployment.object);
    let owners = deployment.object.header().owner_references.iter();
    let mut proxies = owners.filter_map(|it| gateway::proxy_of(caches, &Key::new(key.namespace.clone(), &*it.name)));
    key == crate::ingress::proxy_key() || proxies.any(|proxy| proxy == key)
}

/// Why the proxy cannot have a DaemonSet, and the fix.
fn obstacle(caches: &Caches, pod: &PodSpec, present: Option<&Cached>) -> Option<String> {
    if present.is_some_and(|it| !is_of_proxy(it)) {
        return Some("another DaemonSet has its name. Rename or delete that".to_owned());
    }
    let mut ports = pod.containers.iter().flat_map(|container| container.ports.iter().flatten());
    let rules = pod.affinity.iter().flat_map(|affinity| &affinity.pod_anti_affinity);
    let repels = rules.flat_map(|it| &it.required_during_scheduling_ignored_during_execution).any(|it| !it.is_empty());
    if repels || pod.host_network == Some(true) || ports.any(|port| port.host_port.is_some()) {
        return Some(
            "they cannot share a node. Remove hostNetwork, hostPort and required pod anti-affinity".to_owned(),
        );
    }
    // A cluster that grows beyond the limit keeps its DaemonSet, so that no address stops answering.
    let is_chosen = present.is_some() || pod.node_selector.as_ref().is_some_and(|labels| !labels.is_empty());
    (!is_chosen && caches.of(&NODES).list().into_iter().filter(may_serve).count() > NODES_MAX).then(|| {
        format!("the cluster has more than {NODES_MAX} nodes. Choose those that should answer with a nodeSelector")
    })
}

fn manifest(key: &Key, deployment: &Deployment) -> Value {
    let mut template = deployment.spec.template.clone();
    let labels = template.metadata.get_or_insert_default().labels.get_or_insert_default();
    labels.insert(PER_NODE_LABEL.to_owned(), "true".to_owned());
    let pod = template.spec.get_or_insert_default();
    pod.topology_spread_constraints = None;
    let affinity = pod.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
    let required = affinity.required_during_scheduling_ignored_during_execution.get_or_insert_default();
    if required.node_selector_terms.is_empty() {
        required.node_selector_terms.push(NodeSelectorTerm::default());
    }
    for term in &mut required.node_selector_terms {
        let (key, operator) = (EXCLUDE_LABEL.to_owned(), "DoesNotExist".to_owned());
        term.match_expressions.get_or_insert_default().push(NodeSelectorRequirement { key, operator, values: None });
    }
    let labels = &deployment.metadata.labels;
    let owner = meta::controller_reference(deployment);
    json!({
        "apiVersion": "apps/v1", "kind": "DaemonSet",
        "metadata": {"namespace": &*key.namespace, "name": &*key.name, "labels": labels, "ownerReferences": [owner]},
        "spec": {
            "selector": {"matchLabels": {PROXY_LABEL: &*key.name, PER_NODE_LABEL: "true"}},
            "updateStrategy": {"rollingUpdate": {"maxUnavailable": 0, "maxSurge": "25%"}},
            "revisionHistoryLimit": 2, "template": template,
        },
    })
}

/// The request that creates or updates the DaemonSet, unless it is current.
fn write(key: &Key, mut wanted: Value, present: Option<&Cached>) -> Option<Action> {
    let hash = format!("{:08x}", meta::fnv1a(&[wanted.to_string().as_bytes()]));
    DaemonSet::edit(&mut wanted).metadata().annotations().insert(APPLIED, hash.as_str());
    let Some(present) = present else { return Some(Action::Create { resource: DAEMON_SETS, body: wanted }) };
    let present = present.decode::<Value>().ok()?;
    let present = DaemonSet::of(&present);
    let notes = present.metadata().annotations();
    let generation = present.metadata().generation().max(1);
    let before = present.spec().template();
    let after = DaemonSet::of(&wanted).spec().template();
    let template = if notes.get(APPLIED) == Some(&hash) {
        let applied = notes.get(GENERATION).and_then(|text| text.parse::<i64>().ok()).unwrap_or(1);
        // The template's metadata stays, for `kubectl rollout restart`.
        let spec = merge_diff(&before.spec().to_json(), &after.spec().to_json()).filter(|_| generation > applied)?;
        Some(json!({"spec": spec}))
    } else {
        merge_diff(&before.to_json(), &after.to_json())
    };
    let next = generation.saturating_add(i64::from(template.is_some()));
    DaemonSet::edit(&mut wanted).metadata().annotations().insert(GENERATION, next.to_string());
    let template = template.unwrap_or_else(|| json!({}));
    let patch = json!({"metadata": view::metadata(&wanted).to_json(), "spec": {"template": template}});
    Some(Action::patch(DAEMON_SETS, key.clone(), patch))
}

#[cfg(test)]
mod tests;
