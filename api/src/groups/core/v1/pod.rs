//! `Pod`: containers that run together on one node.

use apimachinery::{
    facts::pod::{MIRROR, is_terminal},
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{
        List, View as _,
        core::v1::{ContainerMut, Pod, PodStatusMut, PodTemplateSpec, ResourceRequirementsMut},
    },
};

use crate::groups::core::v1::{pod_spec, pod_template};
use crate::strategy::{Generation, Kind, PROXY_VERBS, Part, SelectableField, Subresource, field_paths};
use crate::table::{age_column, column, name_column, wide};

mod app_armor;
mod ephemeral_containers;
mod label_keys;
mod pod_level_resources;
mod print;
mod quality_of_service;
mod resize;
mod status;
mod update;

pub use quality_of_service::class as quality_of_service_class;

const FIELDS: [SelectableField; 10] = [
    SelectableField { label: "spec.host", ..SelectableField::text("spec.nodeName") },
    SelectableField::bool("spec.hostNetwork"),
    SelectableField::text("spec.nodeName"),
    SelectableField::text("spec.restartPolicy"),
    SelectableField::text("spec.schedulerName"),
    SelectableField::text("spec.serviceAccountName"),
    SelectableField::text("status.nominatedNodeName"),
    SelectableField::text("status.phase"),
    SelectableField::text("status.podIP"),
    SelectableField { label: "status.podIPs", ..SelectableField::text("status.podIP") },
];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "pods",
    short_names: &["po"],
    categories: &["all"],
    subresources: &[
        Subresource::new("attach", "PodAttachOptions", &["create", "get"]),
        Subresource { name: "binding", group: "", version: "v1", kind: "Binding", verbs: &["create"] },
        Subresource::part("ephemeralcontainers"),
        Subresource { name: "eviction", group: "policy", version: "v1", kind: "Eviction", verbs: &["create"] },
        Subresource::new("exec", "PodExecOptions", &["create", "get"]),
        Subresource::new("log", "Pod", &["get"]),
        Subresource::new("portforward", "PodPortForwardOptions", &["create", "get"]),
        Subresource::new("proxy", "PodProxyOptions", PROXY_VERBS),
        Subresource::part("resize"),
        Subresource::STATUS,
    ],
    parts: &[
        Part {
            name: "ephemeralcontainers",
            prepare: ephemeral_containers::prepare,
            check: ephemeral_containers::check,
        },
        Part { name: "resize", prepare: resize::prepare, check: resize::check },
    ],
    selectable: &FIELDS,
    field_paths: &field_paths(&FIELDS),
    columns: &[
        name_column(),
        column("Ready", "Ready containers, out of all long-running ones."),
        column("Status", "The phase of the pod, or what keeps it from its next phase."),
        column("Restarts", "The number of container restarts, and the time since the last one."),
        age_column(),
        wide("IP", "The first address of the pod."),
        wide("Node", "The node the pod is bound to."),
        wide("Nominated Node", "The node that is nominated for the pod by preemption."),
        wide("Readiness Gates", "Readiness gates that are fulfilled, of all the pod has."),
    ],
    row: Some(print::row),
    generation: Generation::Spec,
    returns_deleted: true,
    defaults,
    on_create,
    on_update: |new, old| {
        pod_spec::sync_service_account(&mut Pod::edit(&mut *new).spec());
        pod_level_resources::keep(new, old);
    },
    on_status_update,
    check,
    check_create,
    check_update: update::check,
    check_status_update: status::check_update,
    grace: Some(grace),
    host_names: "the Pod's hostname",
    warnings: |pod, warnings| pod_spec::warnings(PodTemplateSpec::like(pod), &Path::Root, warnings),
    ..Kind::BASE.for_type(&types::CORE_V1_POD)
};

fn defaults(pod: &mut Struct) {
    let mut pod = Pod::edit(pod);
    let mut spec = pod.spec();
    pod_spec::defaults(&mut spec);
    spec.containers().iter_mut().for_each(request_what_is_limited);
    spec.init_containers().iter_mut().for_each(request_what_is_limited);
    if spec.view().termination_grace_period_seconds().is_some_and(|seconds| seconds < 0) {
        spec.termination_grace_period_seconds().set(1_i64);
    }
    spec.enable_service_links().set_default(true);
    if spec.view().host_network() {
        spec.containers().iter_mut().for_each(open_ports_on_host);
        spec.init_containers().iter_mut().for_each(open_ports_on_host);
    }
    sync_addresses(&mut pod.status());
}

/// A container that is limited in something and asks for nothing of it asks for as much.
fn request_what_is_limited(mut container: ContainerMut<'_>) {
    requests_from_limits(&mut container.resources());
}

fn requests_from_limits(resources: &mut ResourceRequirementsMut<'_>) {
    let Some(limits) = resources.view().limits().as_map() else { return };
    let requests = resources.view().requests();
    let missing = limits.iter().filter(|(name, _)| !requests.contains_key(name));
    let missing: Vec<_> = missing.map(|(name, limit)| (name.to_owned(), limit.clone())).collect();
    for (name, limit) in missing {
        resources.requests().insert(&name, limit);
    }
}

fn open_ports_on_host(mut container: ContainerMut<'_>) {
    for mut port in container.ports().iter_mut() {
        let number = port.view().container_port();
        if number != 0 {
            port.host_port().set_default(number);
        }
    }
}

/// `podIP` is the first of `podIPs`, and counts where they differ: clients that know only the one write it.
fn sync_addresses(status: &mut PodStatusMut<'_>) {
    let single = status.view().pod_ip();
    let first = status.view().pod_ips().first().unwrap_or_default().ip();
    if single == first {
        return;
    }

    if single.is_empty() {
        let first = first.to_owned();
        status.pod_ip().set(first);
    } else {
        let single = single.to_owned();
        status.pod_ips().unset();
        status.pod_ips().push_with(|address| address.ip().set(single));
    }
}

fn on_create(object: &mut Object) {
    pod_level_resources::complete(object);
    let class = quality_of_service_class(object);
    let mut pod = Pod::edit(object);
    pod_spec::sync_service_account(&mut pod.spec());
    pod.status().phase().set("Pending");
    pod.status().qos_class().set(class);
    if !pod.view().spec().scheduling_gates().is_empty() {
        let now = pod.view().metadata().creation_timestamp().text().to_owned();
        pod.status().conditions().push_with(|condition| {
            condition.type_().set("PodScheduled");
            condition.status().set("False");
            condition.last_transition_time().set(now);
            condition.reason().set("SchedulingGated");
            condition.message().set("Scheduling is blocked due to non-empty scheduling gates");
        });
    }
    label_keys::merge(&mut pod);
    app_armor::copy_annotations(&mut pod);
}

/// The permission for a subresource of the spec covers neither the status nor the metadata.
fn keep_all_but_spec(new: &mut Object, old: &Object) {
    let mut new = Pod::edit(new);
    let old = Pod::of(old);
    new.status().copy_from(*old.status());
    new.metadata().deletion_timestamp().copy_from(old.metadata().deletion_timestamp());
    new.metadata().labels().copy_from(*old.metadata().labels());
    new.metadata().annotations().copy_from(*old.metadata().annotations());
    new.metadata().finalizers().copy_from(*old.metadata().finalizers());
    new.metadata().owner_references().copy_from(*old.metadata().owner_references());
}

fn on_status_update(new: &mut Object, old: &Object) {
    let mut new = Pod::edit(new);
    if new.view().status().qos_class().is_empty() {
        let class = quality_of_service_class(old);
        new.status().qos_class().set(class);
    }
    sync_addresses(&mut new.status());

    // A client that does not know these fields drops them, and the pod's claims could then never be released.
    let stored = Pod::of(old).status();
    let mut status = new.status();
    if let Some(claims) = stored.resource_claim_statuses().as_node() {
        status.resource_claim_statuses().set_default(claims.clone());
    }
    if let Some(claim) = stored.extended_resource_claim_status().as_node() {
        status.extended_resource_claim_status().set_default(claim.clone());
    }
    if stored.observed_generation() != 0 {
        status.observed_generation().set_default(stored.observed_generation());
    }
}

fn check(pod: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let Some(spec) = Pod::of(pod).spec().present() else {
        errors.required(&path.field("containers"), "");
        return;
    };
    let metadata = Path::METADATA;
    let annotations = Pod::of(pod).metadata().annotations();
    pod_template::check_annotations(annotations, spec, &metadata.field("annotations"), errors);
    pod_spec::check(spec, pod.name(), &path, errors);
    for (list, containers) in [("containers", spec.containers()), ("initContainers", spec.init_containers())] {
        pod_spec::check_images(containers, &path.field(list), errors);
    }
    pod_spec::check_images(List::like(spec.ephemeral_containers()), &path.field("ephemeralContainers"), errors);
    if annotations.contains_key(MIRROR) && !spec.resource_claims().is_empty() {
        errors.forbidden(&Path::Root, "static pods do not support resource claims");
    }
}

/// A pod begins with no node while gates hold it back, and with nobody looking into it.
fn check_create(pod: &Object, errors: &mut Errors) {
    let spec = Pod::of(pod).spec();
    let path = Path::SPEC;
    if !spec.ephemeral_containers().is_empty() {
        errors.forbidden(&path.field("ephemeralContainers"), "cannot be set on create");
    }
    if !spec.node_name().is_empty() && !spec.scheduling_gates().is_empty() {
        errors.forbidden(&path.field("nodeName"), "cannot be set until all schedulingGates have been cleared");
    }
    pod_spec::profile_annotations::check_agreement(Pod::of(pod).metadata().annotations(), spec, &path, errors);
}

/// A pod that no node knows, or that is over, needs no time to end.
fn grace(pod: &Object, requested: Option<i64>) -> i64 {
    let pod = Pod::of(pod);
    let spec = pod.spec();
    let seconds = requested.or_else(|| spec.termination_grace_period_seconds()).unwrap_or(0);
    if spec.node_name().is_empty() || is_terminal(pod.status().phase()) {
        return 0;
    }

    // Without a period, the pod would free its claims while it may still run. Only an explicit request does that.
    let has_claim = spec.volumes().iter().any(|volume| volume.persistent_volume_claim().is_set());
    if seconds == 0 && requested.is_none() && has_claim {
        return 1;
    }

    // Upstream's answer to a negative period: as soon as the node notices.
    if seconds < 0 { 1 } else { seconds }
}

#[cfg(test)]
mod tests;
