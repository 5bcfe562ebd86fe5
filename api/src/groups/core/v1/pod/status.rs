//! Validation of `pods/status`.

use std::collections::HashSet;

use apimachinery::{
    names,
    object::Object,
    validation::{Errors, Path},
    view::{
        List, View as _,
        core::v1::{Container, ContainerStatus, LinuxContainerUser, Pod, PodIP, ResourceStatus},
    },
};

use super::update::check_annotations_in_status;
use crate::groups::core::v1::pod_spec::check_choice;
use crate::meta::check_ratcheted;

const NEGATIVE: &str = "must be a non-negative integer";
const HEALTH_MESSAGE_MAX: usize = 1024;

pub(super) fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    check_annotations_in_status(new, old, errors);
    check_ratcheted(new, old, check, errors);

    let status = Pod::of(new).status();
    let old = Pod::of(old);
    let path = Path::STATUS;
    if !old.status().qos_class().is_empty() && status.qos_class() != old.status().qos_class() {
        errors.invalid(&path.field("qosClass"), status.qos_class(), "field is immutable");
    }

    let nominated = status.nominated_node_name();
    if !nominated.is_empty() && nominated != old.status().nominated_node_name() {
        let path = path.field("nominatedNodeName");
        errors.check(&path, nominated, names::dns1123_subdomain);
        if !old.spec().node_name().is_empty() {
            errors.forbidden(&path, "may not be set on pods that are already bound to a node");
        }
    }
}

fn check(pod: &Object, errors: &mut Errors) {
    let pod = Pod::of(pod);
    let status = pod.status();
    let path = Path::STATUS;
    if !status.phase().is_empty() {
        let phases = ["Failed", "Pending", "Running", "Succeeded", "Unknown"];
        errors.check_one_of(&path.field("phase"), status.phase(), &phases);
    }
    if status.observed_generation() < 0 {
        errors.invalid(&path.field("observedGeneration"), status.observed_generation(), NEGATIVE);
    }

    // These paths have no index, or a stored condition would count as new once it moves in the list.
    let conditions = path.field("conditions");
    for condition in status.conditions() {
        errors.check(&conditions.field("type"), condition.type_(), names::qualified_name);
        if condition.observed_generation() < 0 {
            errors.invalid(&conditions.field("observedGeneration"), condition.observed_generation(), NEGATIVE);
        }
    }

    check_addresses(status.pod_ips(), &path.field("podIPs"), errors);
    check_addresses(List::like(status.host_ips()), &path.field("hostIPs"), errors);
    if let Some(first) = status.host_ips().first().filter(|first| first.ip() != status.host_ip()) {
        errors.invalid(&path.field("hostIPs").index(0).field("ip"), first.ip(), "must be equal to `hostIP`");
    }

    check_claims(pod, &path.field("resourceClaimStatuses"), errors);
    check_extended_claim(pod, &path.field("extendedResourceClaimStatus"), errors);
    check_containers(pod, &path, errors);
}

fn check_addresses(addresses: List<'_, PodIP<'_>>, path: &Path<'_>, errors: &mut Errors) {
    errors.check_each(path, addresses.iter().map(PodIP::ip), names::ip);
    let ipv6 = addresses.iter().filter(|address| address.ip().contains(':')).count();
    if ipv6 > 1 || addresses.len() - ipv6 > 1 {
        errors.invalid(path, addresses.shown(), "may specify no more than one IP for each IP family");
    }
}

fn check_claims(pod: Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    let mut seen = HashSet::new();
    for (path, claim) in path.items(pod.status().resource_claim_statuses()) {
        let name = claim.name();
        if !pod.spec().resource_claims().iter().any(|declared| declared.name() == name) {
            errors.invalid(&path.field("name"), name, "must match the name of an entry in `spec.resourceClaims`");
        }
        if !seen.insert(name) {
            errors.duplicate(&path.field("name"), name);
        }
        errors.check_if_set(&path.field("resourceClaimName"), claim.resource_claim_name(), names::dns1123_subdomain);
    }
}

fn check_extended_claim(pod: Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    let Some(claim) = pod.status().extended_resource_claim_status().present() else { return };
    errors.check_required(&path.field("resourceClaimName"), claim.resource_claim_name(), names::dns1123_subdomain);
    let list = path.field("requestMappings");
    if claim.request_mappings().is_empty() {
        errors.required(&list, "at least one request mapping is required");
    }

    let mut seen = HashSet::new();
    for (path, mapping) in list.items(claim.request_mappings()) {
        let name = mapping.container_name();
        let resource = mapping.resource_name();
        let mut containers = pod.spec().containers().iter().chain(pod.spec().init_containers());
        match containers.find(|container| container.name() == name) {
            None => errors.invalid(&path.field("containerName"), name, "must be the name of a container of the pod"),
            Some(container) if container.resources().requests().contains_key(resource) => {}
            Some(_) => errors.invalid(&path.field("resourceName"), resource, "must be requested by the container"),
        }
        errors.check_required(&path.field("requestName"), mapping.request_name(), names::dns1123_label);
        if !seen.insert((name, resource, mapping.request_name())) {
            errors.duplicate(&path, mapping.shown());
        }
    }
}

fn check_containers(pod: Pod<'_>, path: &Path<'_>, errors: &mut Errors) {
    let status = pod.status();
    for (list, statuses, containers) in [
        ("containerStatuses", status.container_statuses(), Some(pod.spec().containers())),
        ("initContainerStatuses", status.init_container_statuses(), Some(pod.spec().init_containers())),
        ("ephemeralContainerStatuses", status.ephemeral_container_statuses(), None),
    ] {
        let list = path.field(list);
        for (path, status) in list.items(statuses) {
            check_user(status.user().linux(), &path.field("user").field("linux"), errors);

            let path = path.field("allocatedResourcesStatus");
            match containers {
                _ if status.allocated_resources_status().is_empty() => {}
                Some(containers) => check_devices(status, containers, &path, errors),
                None => errors.forbidden(&path, "an ephemeral container has no resources"),
            }
        }
    }
}

/// An image may name any ID that Linux allows, which is more than a pod may ask for.
fn check_user(user: LinuxContainerUser<'_>, path: &Path<'_>, errors: &mut Errors) {
    let groups = user.supplemental_groups().iter().map(|group| ("supplementalGroups", group));
    for (field, id) in [("uid", user.uid()), ("gid", user.gid())].into_iter().chain(groups) {
        if u32::try_from(id).is_err() {
            errors.invalid(&path.field(field), id, "must be between 0 and 4294967295, inclusive");
        }
    }
}

fn check_devices(status: ContainerStatus<'_>, all: List<'_, Container<'_>>, path: &Path<'_>, errors: &mut Errors) {
    let container = all.iter().find(|container| container.name() == status.name());
    for (path, resource) in path.items(status.allocated_resources_status()) {
        if container.is_some_and(|container| !uses(container, resource)) {
            let detail =
                "must be a resource that the container requests, or `claim:NAME[/REQUEST]` of one of its claims";
            errors.invalid(&path.field("name"), resource.name(), detail);
        }

        let list = path.field("resources");
        let mut seen = HashSet::new();
        for (path, device) in list.items(resource.resources()) {
            check_choice(device.health(), &["Healthy", "Unhealthy", "Unknown"], &path.field("health"), errors);
            if let Some(message) = device.message() {
                errors.check_not_empty(&path.field("message"), message);
                errors.check_length(&path.field("message"), message.len(), HEALTH_MESSAGE_MAX);
            }
            if !seen.insert(device.resource_id()) {
                errors.duplicate(&path.field("resourceID"), device.resource_id());
            }
        }
    }
}

fn uses(container: Container<'_>, resource: ResourceStatus<'_>) -> bool {
    let Some(claim) = resource.name().strip_prefix("claim:") else {
        return container.resources().requests().contains_key(resource.name());
    };
    container.resources().claims().iter().any(|own| match own.request() {
        "" => claim == own.name(),
        request => claim.split_once('/') == Some((own.name(), request)),
    })
}
