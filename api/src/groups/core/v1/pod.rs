//! `Pod`: containers that run together on one node.

use crate::core::v1::{pod_spec, pod_template};
use crate::object::Object;
use crate::schema::types;
use crate::strategy::{
    Generation, Kind, PROXY_VERBS, Part, READ_AND_CHANGE, SelectableField, Subresource, field_paths,
};
use crate::table::{age_column, column, name_column, wide};
use crate::validation::{Errors, Path};
use crate::value::{Node, Struct};

mod app_armor;
mod ephemeral_containers;
mod label_keys;
mod print;
mod quality_of_service;
mod resize;
mod update;

pub use quality_of_service::class as quality_of_service_class;

/// The mark of a pod that a node runs from a file of its own.
pub(crate) const MIRROR: &str = "kubernetes.io/config.mirror";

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
    singular: "pod",
    kind: "Pod",
    short_names: &["po"],
    categories: &["all"],
    subresources: &[
        connection("attach", "PodAttachOptions", &["create", "get"]),
        Subresource { name: "binding", group: "", version: "v1", kind: "Binding", verbs: &["create"] },
        Subresource { name: "ephemeralcontainers", group: "", version: "", kind: "Pod", verbs: READ_AND_CHANGE },
        Subresource { name: "eviction", group: "policy", version: "v1", kind: "Eviction", verbs: &["create"] },
        connection("exec", "PodExecOptions", &["create", "get"]),
        Subresource { name: "log", group: "", version: "", kind: "Pod", verbs: &["get"] },
        connection("portforward", "PodPortForwardOptions", &["create", "get"]),
        connection("proxy", "PodProxyOptions", PROXY_VERBS),
        Subresource { name: "resize", group: "", version: "", kind: "Pod", verbs: READ_AND_CHANGE },
        Subresource { name: "status", group: "", version: "", kind: "Pod", verbs: READ_AND_CHANGE },
    ],
    parts: &[
        Part {
            name: "ephemeralcontainers",
            prepare: ephemeral_containers::prepare,
            check: ephemeral_containers::check,
        },
        Part { name: "resize", prepare: resize::prepare, check: resize::check },
    ],
    ty: &types::CORE_V1_POD,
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
    row: print::row,
    generation: Generation::Spec,
    returns_deleted: true,
    defaults,
    on_create,
    on_update: |new, old| {
        pod_spec::sync_service_account(new.body.struct_at("spec"));
        keep_resources(new, old);
    },
    on_status_update,
    check,
    check_create,
    check_update: update::check,
    check_status_update,
    grace: Some(grace),
    host_names: "the Pod's hostname",
    warnings: |pod, warnings| pod_spec::warnings(&pod.body, &Path::Root, warnings),
    ..Kind::BASE
};

const fn connection(name: &'static str, kind: &'static str, verbs: &'static [&'static str]) -> Subresource {
    Subresource { name, group: "", version: "", kind, verbs }
}

fn defaults(pod: &mut Struct) {
    let spec = pod.struct_at("spec");
    pod_spec::defaults(spec);
    for list in ["containers", "initContainers"] {
        for container in spec.get_mut(list).and_then(Node::as_list_mut).into_iter().flatten() {
            request_what_is_limited(container);
        }
    }
    request_as_a_whole(spec);
    if spec.i64_at("terminationGracePeriodSeconds").is_some_and(|seconds| seconds < 0) {
        spec.set("terminationGracePeriodSeconds", 1_i64);
    }
    spec.set_default("enableServiceLinks", true);
    if spec.bool_at("hostNetwork") == Some(true) {
        open_ports_on_host(spec);
    }
    sync_addresses(pod);
}

/// A container that is limited in something and asks for nothing of it asks for as much.
fn request_what_is_limited(container: &mut Node) {
    if let Some(resources) = container.get_mut("resources") {
        requests_from_limits(resources);
    }
}

/// A pod that is limited as a whole asks for as much as its containers do, or else for as much as it may have.
fn request_as_a_whole(spec: &mut Struct) {
    if spec.at("resources.limits").is_none() {
        return;
    }
    for name in ["cpu", "memory"] {
        let path = format!("resources.requests.{name}");
        if let (None, Some(asked)) = (spec.at(&path), pod_spec::asked_together(spec, name)) {
            spec.set(&path, asked.to_string());
        }
    }
    if let Some(resources) = spec.get_mut("resources") {
        requests_from_limits(resources);
    }
}

/// What a pod as a whole asks for is made up once. Its containers may have been given more since, by a limit range.
fn keep_resources(new: &mut Object, old: &Object) {
    let resources = |object: &Object| object.at("spec.resources").cloned();
    let Some(before) = resources(old).filter(|before| Some(before) != resources(new).as_ref()) else { return };
    let mut again = old.clone();
    request_as_a_whole(again.body.struct_at("spec"));
    if resources(&again) == resources(new) {
        new.body.struct_at("spec").set("resources", before);
    }
}

fn requests_from_limits(resources: &mut Node) {
    let Some(limits) = resources.get("limits").and_then(Node::as_map).cloned() else { return };
    let Some(resources) = resources.as_struct_mut() else { return };
    let Node::Map(requests) = resources.entry("requests") else { return };
    for (name, limit) in limits.iter() {
        if requests.get(name).is_none() {
            requests.insert(name, limit.clone());
        }
    }
    if requests.is_empty() {
        resources.remove("requests");
    }
}

fn open_ports_on_host(spec: &mut Struct) {
    for list in ["containers", "initContainers"] {
        let containers = spec.get_mut(list).and_then(Node::as_list_mut).into_iter().flatten();
        for port in containers.filter_map(|container| container.get_mut("ports")?.as_list_mut()).flatten() {
            if let (None, Some(number)) = (port.i64_at("hostPort"), port.i64_at("containerPort")) {
                port.set("hostPort", number);
            }
        }
    }
}

/// `podIP` and `hostIP` are the first of `podIPs` and `hostIPs`.
fn sync_addresses(pod: &mut Struct) {
    let Some(status) = pod.get_mut("status").and_then(Node::as_struct_mut) else { return };
    for (one, many, item) in [("podIP", "podIPs", "ip"), ("hostIP", "hostIPs", "ip")] {
        let first = status.str_at(&format!("{many}.0.{item}")).to_owned();
        let single = status.str_at(one).to_owned();
        if !first.is_empty() {
            status.set(one, first);
        } else if !single.is_empty()
            && let Some(mut address) = status.new_item(many)
        {
            address.set(item, single);
            status.list_at(many).push(address.into());
        }
    }
}

fn on_create(pod: &mut Object) {
    pod_spec::sync_service_account(pod.body.struct_at("spec"));
    pod.set("status.phase", "Pending");
    let class = quality_of_service_class(pod);
    pod.set("status.qosClass", class);
    if !pod.body.items_at("spec.schedulingGates").is_empty() {
        let now = pod.str_at("metadata.creationTimestamp").to_owned();
        let status = pod.body.struct_at("status");
        if let Some(mut condition) = status.new_item("conditions") {
            condition.set("type", "PodScheduled");
            condition.set("status", "False");
            condition.set("lastTransitionTime", now);
            condition.set("reason", "SchedulingGated");
            condition.set("message", "Scheduling is blocked due to non-empty scheduling gates");
            status.list_at("conditions").push(condition.into());
        }
    }
    label_keys::merge(pod);
    app_armor::copy_annotations(pod);
}

/// The permission for a subresource of the spec covers neither the status nor the metadata.
fn keep_all_but_spec(new: &mut Object, old: &Object) {
    crate::strategy::copy_field(&mut new.body, &old.body, "status");
    for field in ["labels", "annotations", "finalizers", "ownerReferences"] {
        crate::meta::copy(new, old, field);
    }
}

fn on_status_update(new: &mut Object, old: &Object) {
    if new.str_at("status.qosClass").is_empty() {
        let class = quality_of_service_class(old);
        new.set("status.qosClass", class);
    }
    sync_addresses(&mut new.body);
}

fn check(pod: &Object, errors: &mut Errors) {
    let path = Path::Root.field("spec");
    let Some(spec) = pod.at("spec").and_then(Node::as_struct) else {
        errors.required(&path.field("containers"), "");
        return;
    };
    let metadata = Path::Root.field("metadata");
    pod_template::check_annotations(pod.annotations(), Some(spec), &metadata.field("annotations"), errors);
    pod_spec::check(spec, pod.name(), &path, errors);
    for list in ["containers", "initContainers"] {
        pod_spec::check_images(spec.items_at(list), &path.field(list), errors);
    }
}

/// A pod begins with no node while gates hold it back, and with nobody looking into it.
fn check_create(pod: &Object, errors: &mut Errors) {
    let path = Path::Root.field("spec");
    if !pod.body.items_at("spec.ephemeralContainers").is_empty() {
        errors.forbidden(&path.field("ephemeralContainers"), "cannot be set on create");
    }
    if !pod.str_at("spec.nodeName").is_empty() && !pod.body.items_at("spec.schedulingGates").is_empty() {
        errors.forbidden(&path.field("nodeName"), "cannot be set until all schedulingGates have been cleared");
    }
}

fn check_status_update(new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::Root.field("status");
    let phase = new.str_at("status.phase");
    if !matches!(phase, "" | "Pending" | "Running" | "Succeeded" | "Failed" | "Unknown") {
        let phases = &["Failed", "Pending", "Running", "Succeeded", "Unknown"];
        errors.not_supported(&path.field("phase"), phase, phases);
    }
    let class = |pod: &Object| pod.str_at("status.qosClass").to_owned();
    if !class(old).is_empty() && class(new) != class(old) {
        errors.invalid(&path.field("qosClass"), class(new), "field is immutable");
    }
    let nominated = new.str_at("status.nominatedNodeName");
    if !nominated.is_empty() && nominated != old.str_at("status.nominatedNodeName") {
        let path = path.field("nominatedNodeName");
        errors.invalid_each(&path, nominated, crate::names::dns1123_subdomain(nominated));
        if !old.str_at("spec.nodeName").is_empty() {
            errors.forbidden(&path, "may not be set on pods that are already bound to a node");
        }
    }
    if let Some(generation) = new.body.i64_at("status.observedGeneration").filter(|generation| *generation < 0) {
        errors.invalid(&path.field("observedGeneration"), generation, "must be a non-negative integer");
    }
    for (index, address) in new.body.items_at("status.podIPs").iter().enumerate() {
        let problems = crate::names::ip(address.str_at("ip"));
        errors.invalid_each(&path.field("podIPs").index(index), address.str_at("ip"), problems);
    }
}

/// A pod that no node knows, or that is over, needs no time to end.
fn grace(pod: &Object, requested: Option<i64>) -> i64 {
    let seconds = requested.or_else(|| pod.body.i64_at("spec.terminationGracePeriodSeconds")).unwrap_or(0);
    let is_over = matches!(pod.str_at("status.phase"), "Failed" | "Succeeded");
    if pod.str_at("spec.nodeName").is_empty() || is_over {
        return 0;
    }
    // Upstream's answer to a negative period: as soon as the node notices.
    if seconds < 0 { 1 } else { seconds }
}

#[cfg(test)]
mod tests;
