//! Selects a Service's pods, and resolves their ports and readiness.

use std::collections::{BTreeMap, HashSet};
use std::sync::LazyLock;

use apimachinery::stored::Part;
use client::Key;
use k8s_openapi::api::core::v1::{ObjectReference, Pod, PodSpec, PodStatus, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use memchr::memmem::Finder;

use super::packing::{ENDPOINTS_MAX, Group};
use super::ports::Ports;
use crate::framework::caches::resources::SERVICES;
use crate::framework::caches::{Cached, Caches, Digest};
use crate::framework::{Item, Occurrence};
use crate::meta::Strings;
use crate::pod_digest::condition;
use crate::pod_parts;
use crate::shared::pod_control::{PodView, views};

static ADDRESS_FIELD: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new("\"podIP"));
/// Each slice repeats the Service's ports. The slices of one family have at most so many together.
pub(super) const PORTS_MAX: usize = 100_000;

/// Whether a cached Service has a selector.
pub(super) fn selects_pods(service: &Cached) -> bool {
    matches!(&service.projection, Digest::Selector(selector) if !selector.is_empty())
}

/// The selector of a Service whose pods are looked after here; `None` for all others.
pub(crate) fn selector(service: &Service) -> Option<&Strings> {
    let spec = service.spec.as_ref()?;
    let is_here = spec.type_.as_deref() != Some("ExternalName");
    spec.selector.as_ref().filter(|selector| is_here && !selector.is_empty())
}

/// Whether the Service has no address of its own on purpose.
pub(crate) fn is_headless(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.cluster_ip.as_deref() == Some("None"))
}

/// Whether pods are told of that are not ready.
pub(crate) fn publishes_not_ready(service: &Service) -> bool {
    service.spec.as_ref().and_then(|spec| spec.publish_not_ready_addresses).unwrap_or(false)
}

/// The kinds of addresses the Service has.
pub(crate) fn families(service: &Service) -> Vec<&str> {
    let spec = service.spec.as_ref();
    let families: Vec<&str> =
        spec.and_then(|spec| spec.ip_families.as_ref()).into_iter().flatten().map(String::as_str).collect();
    if !families.is_empty() {
        return families;
    }
    let address = spec.and_then(|spec| spec.cluster_ip.as_deref()).unwrap_or_default();
    vec![if address.contains(':') { "IPv6" } else { "IPv4" }]
}

/// The pods that the Service selects and that have an address, in the order of their names.
pub(crate) fn selected(caches: &Caches, service: &Service) -> Vec<Cached> {
    let Some(selector) = selector(service) else { return Vec::new() };
    let mut pods = caches.pods_that_may_match(service.metadata.namespace.as_deref().unwrap_or_default(), selector);
    pods.retain(|pod| selects(selector, pod) && has_address(pod));
    pods
}

fn has_address(pod: &Cached) -> bool {
    ADDRESS_FIELD.find(pod.object.part(Part::Status)).is_some()
}

/// Whether a change of endpoints cannot wait: none is ready, or one is whose pod is not. `ready` are the uids of the ready ones.
pub(crate) fn is_urgent<'a>(ready: impl Iterator<Item = Option<&'a str>>, pods: &[Cached]) -> bool {
    let serves = |pod: &PodView<'_>| pod.digest.is_active() && pod.digest.ready_since.is_some();
    let serving: HashSet<&str> = views(pods).into_iter().filter(serves).map(|pod| &*pod.object.header().uid).collect();
    let mut ready = ready.peekable();
    ready.peek().is_none() || ready.any(|uid| uid.is_none_or(|uid| !serving.contains(uid)))
}

/// The typed form of [`selected`] pods. One that cannot be read is reported and skipped.
pub(crate) fn decoded(pods: &[Cached], service: &Service) -> Vec<Pod> {
    let ports = Ports::of(service);
    pods.iter().filter_map(|pod| Some(essence(pod_parts::decode(&pod.object).ok()?, &ports))).collect()
}

/// What endpoints are made of. The rest of a pod can be a thousand times as large.
fn essence(pod: Pod, ports: &Ports<'_>) -> Pod {
    let containers = ports.container(&pod).into_iter().collect();
    let ObjectMeta { name, namespace, uid, deletion_timestamp, .. } = pod.metadata;
    let PodSpec { hostname, subdomain, node_name, .. } = pod.spec.unwrap_or_default();
    let PodStatus { phase, conditions, pod_ip, pod_ips, .. } = pod.status.unwrap_or_default();
    Pod {
        metadata: ObjectMeta { name, namespace, uid, deletion_timestamp, ..ObjectMeta::default() },
        spec: Some(PodSpec { containers, hostname, subdomain, node_name, ..PodSpec::default() }),
        status: Some(PodStatus { phase, conditions, pod_ip, pod_ips, ..PodStatus::default() }),
    }
}

fn selects(selector: &Strings, pod: &Cached) -> bool {
    selector.iter().all(|(key, value)| pod.object.header().label(key) == Some(value))
}

/// A pod wakes the Services that select it, and those that did. Without an address it is no endpoint.
pub(crate) fn services_of(occurrence: &Occurrence<'_>, wake: &mut dyn FnMut(Item)) {
    if !occurrence.both().any(has_address) {
        return;
    }
    for service in occurrence.caches.of(&SERVICES).in_namespace(&occurrence.key.namespace) {
        let Digest::Selector(selector) = &service.projection else { continue };
        if !selector.is_empty() && occurrence.both().any(|pod| selects(selector, pod)) {
            wake(Item::new(SERVICES, Key::of(&service.object)));
        }
    }
}

/// The endpoints of one family, grouped by the ports they serve at: a port that is named may be another one in each pod.
/// Also returns how many pods are left out because of [`PORTS_MAX`].
pub(super) fn groups(
    service: &Service,
    pods: &[Pod],
    zones: &BTreeMap<String, String>,
    family: &str,
) -> (Vec<Group>, usize) {
    let (mut groups, mut places, ports) = (Vec::<Group>::new(), BTreeMap::<_, usize>::new(), Ports::of(service));
    let (mut slices, mut left_out) = (0, 0);
    for pod in pods.iter().filter(|pod| has_place(pod)) {
        let Some(address) = address(pod, family) else { continue };
        let named = ports.named(pod);
        if places.get(&named).is_none_or(|at| groups[*at].endpoints.len().is_multiple_of(ENDPOINTS_MAX)) {
            if (slices + 1) * ports.count() > PORTS_MAX {
                left_out += 1;
                continue;
            }
            slices += 1;
        }
        let at = *places.entry(named).or_insert_with_key(|named| {
            groups.push(Group { ports: ports.resolve(named), endpoints: Vec::new() });
            groups.len() - 1
        });
        groups[at].endpoints.push(endpoint(service, pod, address, zones));
    }
    (groups, left_out)
}

/// Whether the pod may still answer anybody.
pub(crate) fn has_place(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    !matches!(phase, Some("Succeeded" | "Failed"))
}

/// The pod's address of a family.
pub(crate) fn address<'a>(pod: &'a Pod, family: &str) -> Option<&'a str> {
    let status = pod.status.as_ref()?;
    let all = status.pod_ips.iter().flatten().map(|ip| ip.ip.as_str()).chain(status.pod_ip.as_deref());
    let is_of_family = |ip: &&str| !ip.is_empty() && ip.contains(':') == (family == "IPv6");
    all.into_iter().find(is_of_family)
}

pub(crate) fn is_ready(pod: &Pod) -> bool {
    let ready = pod.status.as_ref().and_then(|status| condition(status, "Ready"));
    ready.is_some_and(|ready| ready.status == "True")
}

/// What refers to the pod.
pub(crate) fn target(pod: &Pod) -> ObjectReference {
    ObjectReference {
        kind: Some("Pod".to_owned()),
        namespace: pod.metadata.namespace.clone(),
        name: pod.metadata.name.clone(),
        uid: pod.metadata.uid.clone(),
        ..ObjectReference::default()
    }
}

/// The name under which the pod is found below the Service's, if it asked for one.
pub(crate) fn hostname(service: &Service, pod: &Pod) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let below = spec.subdomain.is_some() && spec.subdomain == service.metadata.name;
    spec.hostname.clone().filter(|hostname| below && !hostname.is_empty())
}

pub(crate) fn node_name(pod: &Pod) -> Option<String> {
    pod.spec.as_ref()?.node_name.clone().filter(|node| !node.is_empty())
}

fn endpoint(service: &Service, pod: &Pod, address: &str, zones: &BTreeMap<String, String>) -> Endpoint {
    let serving = is_ready(pod);
    let terminating = pod.metadata.deletion_timestamp.is_some();
    let node_name = node_name(pod);
    Endpoint {
        addresses: vec![address.to_owned()],
        conditions: Some(EndpointConditions {
            ready: Some(publishes_not_ready(service) || (serving && !terminating)),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        hostname: hostname(service, pod),
        zone: node_name.as_ref().and_then(|node| zones.get(node)).cloned(),
        node_name,
        target_ref: Some(target(pod)),
        ..Endpoint::default()
    }
}
