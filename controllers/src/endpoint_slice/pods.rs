//! Selects a Service's pods, and resolves their ports and readiness.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, LazyLock};

use apimachinery::stored::Part;
use client::Key;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions};
use memchr::memmem::Finder;

use super::packing::{ENDPOINTS_MAX, Group};
use super::ports::Ports;
use crate::framework::caches::resources::SERVICES;
use crate::framework::caches::{Cached, Caches, Digest};
use crate::framework::{Occurrence, Waker};
use crate::meta::Strings;
use crate::pod_digest::backend::Backend;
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

fn selects(selector: &Strings, pod: &Cached) -> bool {
    selector.iter().all(|(key, value)| pod.object.header().label(key) == Some(value))
}

/// A pod wakes the Services that select it, and those that did. Without an address it is no endpoint.
pub(crate) fn services_of(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    if !occurrence.both().any(has_address) {
        return;
    }
    for service in occurrence.caches.of(&SERVICES).in_namespace(&occurrence.key.namespace) {
        let Digest::Selector(selector) = &service.projection else { continue };
        if !selector.is_empty() && occurrence.both().any(|pod| selects(selector, pod)) {
            wake.key(SERVICES, Key::of(&service.object));
        }
    }
}

/// The endpoints of one family, grouped by the ports they serve at: a port that is named may be another one in each pod.
/// Also returns how many pods are left out because of [`PORTS_MAX`].
pub(super) fn groups(
    service: &Service,
    pods: &[Arc<Backend>],
    zones: &BTreeMap<String, String>,
    family: &str,
) -> (Vec<Group>, usize) {
    let (mut groups, mut places, ports) = (Vec::<Group>::new(), BTreeMap::<_, usize>::new(), Ports::of(service));
    let (mut slices, mut left_out) = (0, 0);
    for pod in pods.iter().filter(|pod| !pod.is_finished) {
        let Some(address) = pod.address(family) else { continue };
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

fn endpoint(service: &Service, pod: &Backend, address: &str, zones: &BTreeMap<String, String>) -> Endpoint {
    let serving = pod.is_ready;
    let terminating = pod.is_terminating;
    let node_name = pod.node_name();
    Endpoint {
        addresses: vec![address.to_owned()],
        conditions: Some(EndpointConditions {
            ready: Some(publishes_not_ready(service) || (serving && !terminating)),
            serving: Some(serving),
            terminating: Some(terminating),
        }),
        hostname: pod.hostname(service.metadata.name.as_deref()),
        zone: node_name.as_ref().and_then(|node| zones.get(node)).cloned(),
        node_name,
        target_ref: Some(pod.target()),
        ..Endpoint::default()
    }
}
