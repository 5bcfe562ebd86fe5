//! `Node`: a machine that runs pods.

use std::collections::HashSet;

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{ErrorType, Errors, Path},
    value::Struct,
    view::{
        List, View as _,
        core::v1::{Node, NodeSpec, NodeSpecMut, Taint},
    },
};

use super::resource_name::check_amount;
use crate::groups::core::v1::pod_spec::check_choice;
use crate::meta::{check_ratcheted, decode_annotation, shown_in_full};
use crate::strategy::{Kind, PROXY_VERBS, Scope, SelectableField, Subresource, field_paths};
use crate::table::{Cell, age_column, column, name_column, wide};
use crate::warnings::Warnings;

const ROLE_PREFIX: &str = "node-role.kubernetes.io/";
const ROLE_LABEL: &str = "kubernetes.io/role";
/// The annotation that preceded `spec.taints`. It has no effect.
const TAINTS: &str = "scheduler.alpha.kubernetes.io/taints";
/// An annotation that no scheduler reads any more.
const AVOID_PODS: &str = "scheduler.alpha.kubernetes.io/preferAvoidPods";
const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

const FIELDS: [SelectableField; 1] = [SelectableField::bool("spec.unschedulable")];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "nodes",
    short_names: &["no"],
    scope: Scope::Cluster,
    subresources: &[Subresource::new("proxy", "NodeProxyOptions", PROXY_VERBS), Subresource::STATUS],
    selectable: &FIELDS,
    field_paths: &field_paths(&FIELDS),
    columns: &[
        name_column(),
        column("Status", "Whether the node can take pods."),
        column("Roles", "The node's roles, from its labels."),
        age_column(),
        column("Version", "The version of the node's agent."),
        wide("Internal-IP", "The node's internal IP address."),
        wide("External-IP", "The node's external IP address."),
        wide("OS-Image", "The operating system of the node."),
        wide("Kernel-Version", "The kernel and the architecture of the node."),
        wide("Container-Runtime", "The container runtime and its version."),
    ],
    cells,
    // An agent registers its node with what it knows of it.
    created_with_status: true,
    defaults,
    check,
    check_update,
    check_status_update: |new, old, errors| check_ratcheted(new, old, check, errors),
    warnings,
    ..Kind::BASE.for_type(&types::CORE_V1_NODE)
};

fn warnings(node: &Object, warnings: &mut Warnings) {
    let spec = Node::of(node).spec();
    let path = Path::SPEC;
    if spec.config_source().is_set() {
        warnings.at(&path.field("configSource"), "the feature is removed");
    }
    if !spec.external_id().is_empty() {
        warnings.at(&path.field("externalID"), "this field is deprecated, and is unused by Kubernetes");
    }
    for (path, range) in path.field("podCIDRs").items(spec.pod_cidrs()) {
        warnings.cidr(range, &path);
    }
}

fn defaults(node: &mut Struct) {
    let mut node = Node::edit(node);
    sync_ranges(&mut node.spec());
    let mut status = node.status();
    if let Some(capacity) = status.view().capacity().as_node().cloned() {
        status.allocatable().set_default(capacity);
    }
}

/// `podCIDR` is the first of `podCIDRs`, and counts where they differ: clients that know only the one write it.
fn sync_ranges(spec: &mut NodeSpecMut<'_>) {
    let one = spec.view().pod_cidr().to_owned();
    let first = spec.view().pod_cidrs().first().unwrap_or_default().to_owned();
    if one.is_empty() && !first.is_empty() {
        spec.pod_cidr().set(first);
    } else if one != first {
        spec.pod_cidrs().set(vec![one]);
    }
}

fn cells(node: &Object) -> Vec<Cell> {
    let info = Node::of(node).status().node_info();
    let text = |text: &str| Cell::from(if text.is_empty() { "<unknown>" } else { text });
    let address = |kind: &str| -> Cell {
        let addresses = Node::of(node).status().addresses();
        let found = addresses.iter().find(|address| address.type_() == kind);
        found.map_or("<none>", |address| address.address()).into()
    };
    let kernel = match info.architecture() {
        "" => text(info.kernel_version()),
        architecture => format!("{} ({architecture})", text(info.kernel_version())).into(),
    };
    vec![
        status(node).into(),
        roles(node).into(),
        text(info.kubelet_version()),
        address("InternalIP"),
        address("ExternalIP"),
        text(info.os_image()),
        kernel,
        text(info.container_runtime_version()),
    ]
}

fn status(node: &Object) -> String {
    let node = Node::of(node);
    let conditions = node.status().conditions();
    let ready = conditions.iter().find(|condition| condition.type_() == "Ready");
    let mut words = match ready.map(|condition| condition.status()) {
        Some("True") => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    }
    .to_owned();
    if node.spec().unschedulable() {
        words.push_str(",SchedulingDisabled");
    }
    words
}

fn roles(node: &Object) -> String {
    let mut roles: Vec<&str> = Vec::new();
    for (key, value) in Node::of(node).metadata().labels().iter() {
        let role = match key.strip_prefix(ROLE_PREFIX) {
            Some(role) => role,
            None if key == ROLE_LABEL => value,
            None => "",
        };
        if !role.is_empty() {
            roles.push(role);
        }
    }
    roles.sort_unstable();
    roles.dedup();
    crate::table::list_or_none(roles)
}

fn check(node: &Object, errors: &mut Errors) {
    let spec = Node::of(node).spec();
    // Kubernetes spells the path like this.
    check_taints(spec.taints(), &Path::METADATA.field("taints"), errors);
    check_annotations(node, errors);
    check_resources(node, errors);
    check_addresses(node, errors);
    check_declared_features(node, errors);
    let path = Path::SPEC.field("podCIDRs");
    let ranges = spec.pod_cidrs().to_vec();
    errors.check_each(&path, ranges.iter().copied(), names::cidr);
    let is_pair = || ranges.len() == 2 && ranges[0].contains(':') != ranges[1].contains(':');
    if ranges.len() > 1 && !is_pair() {
        let detail = "may specify no more than one CIDR for each IP family";
        errors.invalid(&path, spec.pod_cidrs().shown(), detail);
    }
}

fn check_annotations(node: &Object, errors: &mut Errors) {
    let metadata = Path::METADATA;
    let path = metadata.field("annotations");
    if let Some(value) = node.annotation(TAINTS).filter(|value| !value.is_empty()) {
        match decode_annotation(NodeSpec::TYPE, "taints", value) {
            Ok(spec) => check_taints(NodeSpec::of(&spec).taints(), &path.field(TAINTS), errors),
            Err(error) => errors.invalid(&path, TAINTS, error.to_string()),
        }
    }
    if node.annotation(AVOID_PODS).is_some_and(|value| !value.is_empty()) {
        errors.forbidden(&path.key(AVOID_PODS), "has no effect; use a taint with the effect PreferNoSchedule");
    }
}

/// The path has no index, or a stored duplicate would count as new once it moves in the list.
fn check_addresses(node: &Object, errors: &mut Errors) {
    let mut seen = HashSet::new();
    for address in Node::of(node).status().addresses() {
        if !seen.insert((address.type_(), address.address())) {
            errors.duplicate(&Path::STATUS.field("addresses"), address.shown());
        }
    }
}

/// Checks what the node has, and what of it pods can have.
fn check_resources(node: &Object, errors: &mut Errors) {
    let status = Node::of(node).status();
    let path = Path::STATUS;
    for (list, amounts) in [("capacity", status.capacity()), ("allocatable", status.allocatable())] {
        for (name, amount) in amounts.iter() {
            check_amount(name, amount, &path.field(list).field(name), errors);
        }
    }
    if let Some(swap @ ..=0) = status.node_info().swap().capacity() {
        errors.invalid(&path.field("nodeInfo").field("swap").field("capacity"), swap, "must be greater than zero");
    }
}

fn check_declared_features(node: &Object, errors: &mut Errors) {
    let is_segment = |segment: &str| {
        segment.starts_with(char::is_alphabetic) && segment.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    let status = Path::STATUS;
    let list = status.field("declaredFeatures");

    let mut previous = None;
    for (path, name) in list.items(Node::of(node).status().declared_features()) {
        errors.check_length(&path, name.len(), names::SUBDOMAIN_MAX);
        if !name.starts_with(char::is_uppercase) || !name.split('/').all(is_segment) {
            errors.invalid(&path, name, "must have the form MyFeature or MyFeature/mySubFeature");
        }
        if previous >= Some(name) {
            errors.invalid(&path, name, "list must be sorted alphabetically, without duplicates");
        }
        previous = Some(name);
    }
}

fn check_taints(taints: List<'_, Taint<'_>>, path: &Path<'_>, errors: &mut Errors) {
    let mut seen: Vec<(&str, &str)> = Vec::new();
    for (path, taint) in path.items(taints) {
        let (key, value, effect) = (taint.key(), taint.value(), taint.effect());
        errors.check(&path.field("key"), key, names::qualified_name);
        let problems = names::label_value(value);
        if !problems.is_empty() {
            errors.invalid(&path.field("value"), value, problems.join(";"));
        }
        check_choice(effect, &EFFECTS, &path.field("effect"), errors);
        if seen.contains(&(key, effect)) {
            let detail = "taints must be unique by key and effect pair";
            errors.push(ErrorType::Duplicate, &path, Some(shown_in_full(taint.as_node())), detail);
        }
        seen.push((key, effect));
    }
}

/// An address range and a provider id are given once.
fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let new = Node::of(new).spec();
    let old = Node::of(old).spec();
    let path = Path::SPEC;
    if old.pod_cidrs().is_set() && new.pod_cidrs() != old.pod_cidrs() {
        let detail = "node updates may not change podCIDR except from \"\" to valid";
        errors.forbidden(&path.field("podCIDRs"), detail);
    }
    let provider = old.provider_id();
    if !provider.is_empty() && new.provider_id() != provider {
        let detail = "node updates may not change providerID except from \"\" to valid";
        errors.forbidden(&path.field("providerID"), detail);
    }
    if new.external_id() != old.external_id() {
        errors.forbidden(&path.field("externalID"), "may not be updated");
    }
}
