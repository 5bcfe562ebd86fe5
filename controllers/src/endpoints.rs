//! The Endpoints controller: maintains the legacy Endpoints object of each Service.
//!
//! It has one address family, no terminating pods and at most 1,000 addresses. It is deleted with its Service, unless
//! someone else created it.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Service};
use k8s_openapi::api::discovery::v1 as discovery;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use crate::endpoint_slice::ports::Ports;
use crate::endpoint_slice::{ENDPOINTS_MANAGED_BY, inherited_labels, pods};
use crate::framework::caches::decode;
use crate::framework::caches::resources::{ENDPOINTS, PODS, SERVICES};
use crate::framework::plan::merge_diff::{merge_diff, with_list};
use crate::framework::plan::{Action, Deletion, Plan, PlannedRequest, warning};
use crate::framework::{Context, Controller, Item, Occurrence, Waker, Watch, itself};
use crate::meta::{self, Strings};
use crate::pod_digest::backend::Backend;
use crate::shared::batching::pause_left;

const MANAGER: &str = "endpoint-controller";
/// The annotation that says that there are more.
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// As upstream.
const ADDRESSES_MAX: usize = 1000;
/// Each subset repeats the Service's ports. All have at most so many together.
const PORTS_MAX: usize = 20_000;

/// See the module's documentation.
pub static CONTROLLER: Controller = Controller {
    name: "endpoints",
    component: "endpoint-controller",
    workers: 2,
    watches: &[Watch::of(SERVICES, itself), Watch::of(PODS, pods::services_of), Watch::of(ENDPOINTS, of_endpoints)],
    reconcile: gather,
};

fn reconcile(service: Option<&Service>, pods: &[Arc<Backend>], endpoints: Option<&Endpoints>) -> Plan {
    let mut plan = Plan::default();
    match (service, endpoints) {
        (Some(service), _) if pods::selector(service).is_some() => write(&mut plan, service, pods, endpoints),
        (None, Some(endpoints)) if is_ours(endpoints.metadata.labels.as_ref()) => {
            plan.request(Deletion::of(endpoints, "its Service is gone"));
        }
        _ => {}
    }
    plan
}

fn write(plan: &mut Plan, service: &Service, pods: &[Arc<Backend>], present: Option<&Endpoints>) {
    let (subsets, truncated) = subsets(service, pods);
    let before = present.map(|endpoints| &endpoints.metadata);
    let mut annotations = before.and_then(|before| before.annotations.clone()).unwrap_or_default();
    annotations.remove(OVER_CAPACITY);
    if truncated {
        annotations.insert(OVER_CAPACITY.to_owned(), "truncated".to_owned());
    }
    let wanted = Endpoints {
        metadata: ObjectMeta {
            name: service.metadata.name.clone(),
            namespace: service.metadata.namespace.clone(),
            labels: Some(labels(service)),
            annotations: Some(annotations).filter(|annotations| !annotations.is_empty()),
            ..ObjectMeta::default()
        },
        subsets: Some(subsets),
    };
    let Some(present) = present else {
        let complaint = warning(&meta::reference(&wanted), "FailedToCreateEndpoint", "Error creating: ");
        plan.request(PlannedRequest::from(Action::create(&wanted)).complain(complaint));
        return;
    };
    let kept = |endpoints: &Endpoints| {
        let metadata = &endpoints.metadata;
        json!({ "metadata": { "labels": metadata.labels, "annotations": metadata.annotations } })
    };
    let subsets = [present, &wanted].map(|endpoints| endpoints.subsets.as_deref().unwrap_or_default());
    if let Some(patch) = with_list(merge_diff(&kept(present), &kept(&wanted)), "subsets", subsets) {
        let complaint = warning(&meta::reference(present), "FailedToUpdateEndpoint", "Error updating: ");
        plan.request(PlannedRequest::from(Action::update(present, patch)).complain(complaint));
    }
}

fn labels(service: &Service) -> Strings {
    let mut labels = inherited_labels(service);
    labels.insert(ENDPOINTS_MANAGED_BY.to_owned(), MANAGER.to_owned());
    labels
}

/// The addresses by the ports they serve at, and whether some had to be left out.
fn subsets(service: &Service, all: &[Arc<Backend>]) -> (Vec<EndpointSubset>, bool) {
    let families = pods::families(service);
    let family = families.first().copied().unwrap_or_default();
    let tolerates = pods::publishes_not_ready(service);
    let (ports, mut places) = (Ports::of(service), BTreeMap::new());
    let told = |pod: &&Arc<Backend>| !pod.is_finished && (tolerates || !pod.is_terminating);
    let mut subsets: Vec<EndpointSubset> = Vec::new();
    let (mut count, mut truncated) = (0, false);
    let mut chosen: Vec<_> = all.iter().filter(told).collect();
    // Where there is no room for all, it is for those that answer.
    chosen.sort_by_key(|pod| !pod.is_ready);
    for pod in chosen {
        let Some(ip) = pod.address(family) else { continue };
        let named = ports.named(pod);
        if count == ADDRESSES_MAX || (!places.contains_key(&named) && (subsets.len() + 1) * ports.count() > PORTS_MAX) {
            truncated = true;
            continue;
        }
        let place = places.entry(named).or_insert_with_key(|named| {
            let resolved = Some(converted(ports.resolve(named))).filter(|resolved| !resolved.is_empty());
            // A pod that has none of the ports is no place to go, except where none are asked for.
            (resolved.is_some() || ports.count() == 0).then(|| {
                subsets.push(EndpointSubset { ports: resolved, ..EndpointSubset::default() });
                subsets.len() - 1
            })
        });
        let Some(at) = *place else { continue };
        count += 1;
        let address = EndpointAddress {
            ip: ip.to_owned(),
            hostname: pod.hostname(service.metadata.name.as_deref()),
            node_name: pod.node_name(),
            target_ref: Some(pod.target()),
        };
        let subset = &mut subsets[at];
        let list = if tolerates || pod.is_ready { &mut subset.addresses } else { &mut subset.not_ready_addresses };
        list.get_or_insert_default().push(address);
    }
    sort(&mut subsets);
    (subsets, truncated)
}

/// In an order of its own: a pod that becomes ready moves no other.
fn sort(subsets: &mut [EndpointSubset]) {
    for subset in &mut *subsets {
        for list in [&mut subset.addresses, &mut subset.not_ready_addresses].into_iter().flatten() {
            list.sort_by(|one, other| one.ip.cmp(&other.ip));
        }
    }
    subsets.sort_by_cached_key(|subset| {
        subset.ports.iter().flatten().map(|port| (port.name.clone(), port.port)).collect::<Vec<_>>()
    });
}

fn converted(ports: Vec<discovery::EndpointPort>) -> Vec<EndpointPort> {
    let convert = |port: discovery::EndpointPort| {
        Some(EndpointPort {
            name: port.name.filter(|name| !name.is_empty()),
            port: port.port?,
            protocol: port.protocol,
            app_protocol: port.app_protocol,
        })
    };
    ports.into_iter().filter_map(convert).collect()
}

fn is_ours(labels: Option<&Strings>) -> bool {
    labels.and_then(|labels| labels.get(ENDPOINTS_MANAGED_BY)).is_some_and(|manager| manager == MANAGER)
}

fn gather(context: &Context<'_>, item: &Item) -> Option<Plan> {
    let caches = context.caches;
    let entry = caches.get(&SERVICES, &item.key);
    let service: Option<Service> = caches.typed(&item.key);
    if entry.is_some() && service.is_none() {
        // What cannot be read is not gone.
        return None;
    }
    let present = caches.get(&ENDPOINTS, &item.key);
    let endpoints: Option<Endpoints> = present.as_ref().and_then(|present| decode(present));
    let pods = service.as_ref().map_or_default(|service| pods::selected(caches, service));
    let wake_after = present.and_then(|present| pause_left(context, &present, pods.len()));
    if wake_after.is_some() && !pods::is_urgent(endpoints.iter().flat_map(ready_uids), &pods) {
        return Some(Plan { wake_after, ..Plan::default() });
    }
    Some(reconcile(service.as_ref(), &caches.backends(&pods), endpoints.as_ref()))
}

fn ready_uids(endpoints: &Endpoints) -> impl Iterator<Item = Option<&str>> {
    let ready = endpoints.subsets.iter().flatten().flat_map(|subset| subset.addresses.iter().flatten());
    ready.map(|address| address.target_ref.as_ref()?.uid.as_deref())
}

/// Endpoints that someone changed or deleted, or whose Service went while nobody looked.
fn of_endpoints(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    wake.key(SERVICES, occurrence.key.clone());
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::CONTROLLER;
    use crate::endpoint_slice::tests::{pod, service};
    use crate::testing::check;

    const OURS: &str = "metadata: {name: web, namespace: a, uid: e1, labels: {endpoints.kubernetes.io/managed-by: endpoint-controller}}";

    fn endpoints(metadata: &str, rest: &str) -> String {
        format!("\n---\n{{apiVersion: v1, kind: Endpoints, {metadata}{rest}}}")
    }

    #[test]
    fn they_are_created_with_the_service_and_go_with_it() {
        check(
            &CONTROLLER,
            "services a/web",
            &service(""),
            expect![[r#"
            create endpoints a/web labels={"endpoints.kubernetes.io/managed-by":"endpoint-controller"}
        "#]],
        );
        check(
            &CONTROLLER,
            "services a/web",
            &(service("") + &endpoints(OURS, "")),
            expect![[r#"
            nothing to do
        "#]],
        );
        check(
            &CONTROLLER,
            "services a/web",
            &endpoints(OURS, ""),
            expect![[r#"
            delete endpoints a/web
        "#]],
        );
        let by_hand = "metadata: {name: web, namespace: a, uid: e1}";
        check(
            &CONTROLLER,
            "services a/web",
            &endpoints(by_hand, ""),
            expect![[r#"
            nothing to do
        "#]],
        );
    }

    #[test]
    fn addresses_stand_by_their_readiness_and_those_that_leave_are_left_out() {
        let pods = pod("ready", "10.0.0.2", "True", "")
            + &pod("unready", "10.0.0.3", "False", "")
            + &pod("leaving", "10.0.0.4", "True", "deletionTimestamp: '2026-01-01T00:10:00Z'");
        let named = service("").replace("targetPort: 8080", "targetPort: other");
        check(
            &CONTROLLER,
            "services a/web",
            &(named + &pods + &endpoints(OURS, "")),
            expect![[r#"
            nothing to do
        "#]],
        );
        check(
            &CONTROLLER,
            "services a/web",
            &(service("") + &pods + &endpoints(OURS, "")),
            expect![[r#"
            patch endpoints a/web {"metadata":{"resourceVersion":"10"},"subsets":[{"addresses":[{"ip":"10.0.0.2","nodeName":"n1","targetRef":{"kind":"Pod","name":"ready","namespace":"a","uid":"ready"}}],"notReadyAddresses":[{"ip":"10.0.0.3","nodeName":"n1","targetRef":{"kind":"Pod","name":"unready","namespace":"a","uid":"unready"}}],"ports":[{"port":8080,"protocol":"TCP"}]}]}
        "#]],
        );
    }
}
