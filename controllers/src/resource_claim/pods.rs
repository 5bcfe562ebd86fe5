//! What a pod needs of its claims: one from each template, their names in its status, and a reservation once it has a node.

use std::collections::BTreeMap;
use std::time::Duration;

use apimachinery::collect::CollectMap as _;
use apimachinery::view::View as _;
use apimachinery::view::resource::v1::ResourceClaimTemplate;
use client::Key;
use client::resource_claims::{
    CONSUMERS_MAX, PodClaim, RESOURCE_CLAIM_TEMPLATES, RESOURCE_CLAIMS, consumer, generated_names,
};
use k8s_openapi::api::core::v1::{Pod, PodResourceClaimStatus};
use k8s_openapi::api::resource::v1::ResourceClaim;
use serde_json::{Value, json};

use super::{is_done, patch};
use crate::framework::Context;
use crate::framework::caches::devices::{consumers, is_allocated};
use crate::framework::caches::resources::PODS;
use crate::framework::caches::{Cached, Caches, decode};
use crate::framework::plan::{Action, Burst, Plan, PlannedRequest, warning};
use crate::meta::{controller_uid, reference};
use crate::shared::forced_deletion::patch_status;

/// On a claim from a template: the entry of the pod's `resourceClaims` that it is for.
const POD_CLAIM_NAME: &str = "resource.kubernetes.io/pod-claim-name";
/// While a claim has as many consumers as it can.
const LOOK_AGAIN: Duration = Duration::from_secs(10);

pub(super) fn reconcile(context: &Context<'_>, key: &Key) -> Option<Plan> {
    let caches = context.caches;
    let entry = caches.get(&PODS, key).filter(|pod| !pod.object.header().deleting && !is_done(pod))?;
    let (pod, uid) = (decode::<Pod>(&entry)?, &*entry.object.header().uid);
    let spec = pod.spec.as_ref()?;
    let is_placed = spec.node_name.as_deref().is_some_and(|node| !node.is_empty());
    let known = pod.status.as_ref().and_then(|status| status.resource_claim_statuses.clone()).unwrap_or_default();
    let (mut plan, mut creations, mut statuses) = (Plan::default(), Vec::new(), known.clone());
    let mut usable: Vec<Cached> = Vec::new();
    let (mut burst, existing) = (Burst::default(), generated(caches, key, uid));
    for wanted in spec.resource_claims.iter().flatten() {
        if burst.is_full() {
            break;
        }
        let named = |name: &str| caches.get(&RESOURCE_CLAIMS, &Key::new(key.namespace.clone(), name));
        let claim = match PodClaim::of(wanted, pod.status.as_ref()) {
            None => continue,
            Some(PodClaim::Named(name)) => named(&name),
            Some(PodClaim::Generated(name)) => named(&name).filter(|claim| controller_uid(&claim.object) == Some(uid)),
            Some(PodClaim::Awaited(_)) => None,
        };
        let Some(template) = wanted.resource_claim_template_name.as_deref().filter(|_| claim.is_none()) else {
            usable.extend(claim);
            continue;
        };
        let complaint = |what: &str| {
            let message = format!("PodResourceClaim {}: {what}", wanted.name);
            warning(&reference(&pod), "FailedResourceClaimCreation", message)
        };
        let known = existing.get(&wanted.name).map(|name| Ok((name.clone(), None)));
        match known.unwrap_or_else(|| generate(caches, (key, uid), &wanted.name, template)) {
            Ok((name, creation)) => {
                creations
                    .extend(burst.take(creation.map(|action| PlannedRequest::from(action).complain(complaint("")))));
                let status = PodResourceClaimStatus { name: wanted.name.clone(), resource_claim_name: Some(name) };
                match statuses.iter_mut().find(|known| known.name == wanted.name) {
                    Some(known) => *known = status,
                    None => statuses.push(status),
                }
            }
            Err(problem) => plan.events.push(complaint(&problem)),
        }
    }
    plan.together(creations);
    burst.go_on(&mut plan);
    if statuses != known {
        plan.request(patch_status(&pod, &json!({"resourceClaimStatuses": statuses})));
    }
    if is_placed {
        reserve(&mut plan, &key.name, uid, usable);
    }
    Some(plan)
}

/// The names of the claims that were made for a pod, by its entries.
fn generated(caches: &Caches, pod: &Key, uid: &str) -> BTreeMap<String, String> {
    let mut claims = caches.of(&RESOURCE_CLAIMS).owned_by(uid);
    claims.retain(|claim| {
        *claim.object.header().namespace == *pod.namespace && controller_uid(&claim.object) == Some(uid)
    });
    let metadata = claims.iter().rev().filter_map(|claim| Some(decode::<ResourceClaim>(claim)?.metadata));
    metadata.filter_map(|it| Some((it.annotations?.remove(POD_CLAIM_NAME)?, it.name?))).collect_map()
}

/// The name of a new claim for one entry of a pod, and the request that makes it.
fn generate(
    caches: &Caches,
    (pod, uid): (&Key, &str),
    entry: &str,
    template: &str,
) -> Result<(String, Option<Action>), String> {
    let in_namespace = |name: &str| Key::new(pod.namespace.clone(), name);
    let found: Option<Value> = caches.typed_as(&RESOURCE_CLAIM_TEMPLATES, &in_namespace(template));
    let found =
        found.ok_or_else(|| format!("the ResourceClaimTemplate {template:?} does not exist in the pod's namespace"))?;
    let names = generated_names(&pod.name, uid, entry);
    let free = names.iter().find(|name| caches.get(&RESOURCE_CLAIMS, &in_namespace(name)).is_none());
    let name =
        free.ok_or_else(|| format!("other claims have its names: delete {}, or create the pod again", names[0]))?;
    let template = ResourceClaimTemplate::of(&found).spec();
    let mut annotations = template.metadata().annotations().to_json();
    annotations[POD_CLAIM_NAME] = entry.into();
    // It does not block the pod's deletion in the foreground, since it is kept until the pod has ended.
    let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": &*pod.name, "uid": uid, "controller": true});
    let body = json!({
        "apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim",
        "metadata": {
            "namespace": &*pod.namespace, "name": name, "ownerReferences": [owner],
            "labels": template.metadata().labels().to_json(), "annotations": annotations,
        },
        "spec": template.spec().to_json(),
    });
    Ok((name.clone(), Some(Action::Create { resource: RESOURCE_CLAIMS, body })))
}

/// Only the scheduler allocates, but a pod with `nodeName` can share what is allocated.
fn reserve(plan: &mut Plan, pod: &str, uid: &str, mut claims: Vec<Cached>) {
    claims.sort_by_cached_key(|claim| Key::of(&claim.object));
    claims.dedup_by_key(|claim| Key::of(&claim.object));
    let mut requests = Vec::new();
    for entry in claims.iter().filter(|entry| !entry.object.header().deleting) {
        let Some(claim) = decode::<ResourceClaim>(entry).filter(is_allocated) else { continue };
        let mut all = consumers(&claim).to_vec();
        if all.iter().any(|known| known.uid == uid) {
            continue;
        }
        if all.len() >= CONSUMERS_MAX {
            plan.wake(LOOK_AGAIN);
            continue;
        }
        all.push(consumer(pod, uid));
        requests.push(patch(entry, "status", json!({"status": {"reservedFor": all}})));
    }
    plan.independent(Plan::of(requests));
}
