//! Why a pod lacks its devices, or cannot give them back: a device plugin, a DRA driver or a CDI hook fails.

use k8s_openapi::api::core::v1::{Node, Pod};
use kontiki_api::phrase::DEVICES_UNAVAILABLE;

use super::{Cause, Finding, World, fields::OrEmpty as _, object::subject, world::WARNINGS};

pub(super) const FIX: &str = "check the device's plugin or driver on the pod's node, and its CDI specification";
/// Of the nodes that are named as causes.
const NODES_MAX: usize = 3;
/// Of the unhealthy devices that are named for a pod.
const DEVICES_MAX: usize = 3;

/// Whether a container's start has failed with this message because of a device.
pub(super) fn is_at_fault(message: &str) -> bool {
    message.starts_with(DEVICES_UNAVAILABLE) || message.starts_with("CDI hook")
}

/// A pod whose containers have all stopped does not end until its claims are unprepared.
pub(super) fn held_end(world: &World, pod: &Pod) -> Option<Finding> {
    let has_claims = !pod.spec.or_empty().resource_claims.or_empty().is_empty()
        || pod.status.or_empty().extended_resource_claim_status.is_some();
    let events = has_claims.then(|| world.events(&pod.metadata, WARNINGS))?;
    let event = events.into_iter().find(|event| event.reason.or_empty() == "FailedUnprepareDynamicResources")?;
    let finding = Finding::new(&subject(pod), Cause::DevicePlugin, "cannot give back its devices");
    Some(finding.detail(event.message.or_empty()).fix("start or repair that driver on the pod's node"))
}

/// Adds the devices that the pod's status calls unhealthy to a finding about it.
pub(super) fn with_unhealthy(finding: Finding, pod: &Pod) -> Finding {
    let mut lines = Vec::new();
    for container in pod.status.or_empty().container_statuses.or_empty() {
        let all = container.allocated_resources_status.or_empty().iter().flat_map(|it| it.resources.or_empty());
        for device in all.filter(|device| device.health.or_empty() == "Unhealthy") {
            let message = device.message.as_ref().map_or_default(|message| format!(": {message}"));
            lines.push(format!("device {} of container {} is unhealthy{message}", device.resource_id, container.name));
        }
    }
    lines.into_iter().take(DEVICES_MAX).fold(finding, Finding::detail)
}

/// The nodes that have devices of an extended resource, and offer fewer.
pub(super) fn unhealthy_nodes(world: &World, resource: &str) -> Vec<Finding> {
    if !resource.contains('/') {
        return Vec::new();
    }
    let explain = |node: &Node| {
        let status = node.status.as_ref()?;
        let (all, healthy) =
            (&status.capacity.as_ref()?.get(resource)?.0, &status.allocatable.as_ref()?.get(resource)?.0);
        let message = match (all.as_str(), healthy.as_str()) {
            ("0", _) => format!("offers no {resource} any more"),
            _ if all == healthy => return None,
            _ => format!("offers only {healthy} of its {all} {resource}"),
        };
        let it = subject(node);
        let fix = format!("check its device plugin, and the events in `kubectl describe node {}`", it.name);
        Some(Finding::new(&it, Cause::DevicePlugin, message).fix(fix))
    };
    world.list::<Node>("").unwrap_or_default().into_iter().filter_map(explain).take(NODES_MAX).collect()
}
