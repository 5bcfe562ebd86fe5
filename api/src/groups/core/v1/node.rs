//! `Node`: a machine that runs pods.

use jiff::Timestamp;

use super::resource_name::{check_amount, entries};
use crate::meta::{shown, shown_in_full};
use crate::names;
use crate::object::Object;
use crate::schema::types;
use crate::strategy::{Kind, PROXY_VERBS, READ_AND_CHANGE, Scope, SelectableField, Subresource, field_paths};
use crate::table::{Cell, Row, age_column, column, name_column, wide};
use crate::validation::{ErrorType, Errors, Path};
use crate::value::{Map, Node, Struct};
use crate::warnings::Warnings;

const ROLE_PREFIX: &str = "node-role.kubernetes.io/";
const ROLE_LABEL: &str = "kubernetes.io/role";
const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

const FIELDS: [SelectableField; 1] = [SelectableField::bool("spec.unschedulable")];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "nodes",
    singular: "node",
    kind: "Node",
    short_names: &["no"],
    scope: Scope::Cluster,
    subresources: &[
        Subresource { name: "proxy", group: "", version: "", kind: "NodeProxyOptions", verbs: PROXY_VERBS },
        Subresource { name: "status", group: "", version: "", kind: "Node", verbs: READ_AND_CHANGE },
    ],
    ty: &types::CORE_V1_NODE,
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
        wide("Kernel-Version", "The kernel of the node."),
        wide("Container-Runtime", "The container runtime and its version."),
    ],
    row,
    // An agent registers its node with what it knows of it.
    created_with_status: true,
    defaults,
    check,
    check_update,
    check_status_update: |new, _, errors| check_resources(new, errors),
    warnings,
    ..Kind::BASE
};

fn warnings(node: &Object, warnings: &mut Warnings) {
    let path = Path::Root.field("spec");
    for (field, why) in [
        ("configSource", "the feature is removed"),
        ("externalID", "this field is deprecated, and is unused by Kubernetes"),
    ] {
        if node.at(&format!("spec.{field}")).is_some() {
            warnings.at(&path.field(field), why);
        }
    }
    for (index, range) in node.body.items_at("spec.podCIDRs").iter().filter_map(Node::as_str).enumerate() {
        warnings.cidr(range, &path.field("podCIDRs").index(index));
    }
}

fn defaults(node: &mut Struct) {
    if let Some(spec) = node.get_mut("spec").and_then(Node::as_struct_mut) {
        sync_ranges(spec);
    }
    let Some(status) = node.get_mut("status").and_then(Node::as_struct_mut) else { return };
    if let (None, Some(capacity)) = (status.get("allocatable"), status.get("capacity").cloned()) {
        status.set("allocatable", capacity);
    }
}

/// `podCIDR` is the first of `podCIDRs`, and counts where they differ: clients that know only the one write it.
fn sync_ranges(spec: &mut Struct) {
    let (one, first) = (spec.str_at("podCIDR").to_owned(), spec.str_at("podCIDRs.0").to_owned());
    if one.is_empty() && !first.is_empty() {
        spec.set("podCIDR", first);
    } else if one != first {
        spec.set("podCIDRs", vec![one]);
    }
}

fn row(node: &Object, now: Timestamp) -> Row {
    let text = |path: &str| -> Cell {
        match node.str_at(path) {
            "" => "<unknown>".into(),
            text => text.into(),
        }
    };
    let address = |kind: &str| -> Cell {
        let addresses = node.body.items_at("status.addresses");
        let found = addresses.iter().find(|address| address.str_at("type") == kind);
        found.map_or("<none>", |address| address.str_at("address")).into()
    };
    Row::of([
        node.name().into(),
        status(node).into(),
        roles(node).into(),
        Row::age(node, now),
        text("status.nodeInfo.kubeletVersion"),
        address("InternalIP"),
        address("ExternalIP"),
        text("status.nodeInfo.osImage"),
        text("status.nodeInfo.kernelVersion"),
        text("status.nodeInfo.containerRuntimeVersion"),
    ])
}

fn status(node: &Object) -> String {
    let conditions = node.body.items_at("status.conditions");
    let ready = conditions.iter().find(|condition| condition.str_at("type") == "Ready");
    let mut words = match ready.map(|condition| condition.str_at("status")) {
        Some("True") => "Ready",
        Some(_) => "NotReady",
        None => "Unknown",
    }
    .to_owned();
    if node.body.bool_at("spec.unschedulable") == Some(true) {
        words.push_str(",SchedulingDisabled");
    }
    words
}

fn roles(node: &Object) -> String {
    let mut roles: Vec<&str> = Vec::new();
    for (key, value) in node.labels().into_iter().flat_map(Map::iter) {
        let role = match key.strip_prefix(ROLE_PREFIX) {
            Some(role) => role,
            None if key == ROLE_LABEL => value.as_str().unwrap_or(""),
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
    // Kubernetes spells the path like this.
    check_taints(node.body.items_at("spec.taints"), &Path::Root.field("metadata").field("taints"), errors);
    check_resources(node, errors);
    let path = Path::Root.field("spec");
    let path = path.field("podCIDRs");
    let ranges: Vec<&str> = node.body.items_at("spec.podCIDRs").iter().filter_map(Node::as_str).collect();
    for (index, range) in ranges.iter().enumerate() {
        errors.invalid_each(&path.index(index), range, names::cidr(range));
    }
    let is_pair = || ranges.len() == 2 && ranges[0].contains(':') != ranges[1].contains(':');
    if ranges.len() > 1 && !is_pair() {
        let detail = "may specify no more than one CIDR for each IP family";
        errors.invalid(&path, shown(node.at("spec.podCIDRs")), detail);
    }
}

/// Checks what the node has, and what of it pods can have.
fn check_resources(node: &Object, errors: &mut Errors) {
    let path = Path::Root.field("status");
    for list in ["capacity", "allocatable"] {
        for (name, amount) in entries(node.at(&format!("status.{list}"))) {
            check_amount(name, amount, &path.field(list).field(name), errors);
        }
    }
}

fn check_taints(taints: &[Node], path: &Path<'_>, errors: &mut Errors) {
    let mut seen: Vec<(&str, &str)> = Vec::new();
    for (index, taint) in taints.iter().enumerate() {
        let path = path.index(index);
        let (key, value, effect) = (taint.str_at("key"), taint.str_at("value"), taint.str_at("effect"));
        errors.invalid_each(&path.field("key"), key, names::qualified_name(key));
        let problems = names::label_value(value);
        if !problems.is_empty() {
            errors.invalid(&path.field("value"), value, problems.join(";"));
        }
        if effect.is_empty() {
            errors.required(&path.field("effect"), "");
        } else if !EFFECTS.contains(&effect) {
            errors.not_supported(&path.field("effect"), effect, &EFFECTS);
        }
        if seen.contains(&(key, effect)) {
            let detail = "taints must be unique by key and effect pair";
            errors.push(ErrorType::Duplicate, &path, Some(shown_in_full(Some(taint))), detail);
        }
        seen.push((key, effect));
    }
}

/// An address range and a provider id are given once.
fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::Root.field("spec");
    let ranges = |node: &Object| node.at("spec.podCIDRs").cloned();
    if ranges(old).is_some() && ranges(new) != ranges(old) {
        let detail = "node updates may not change podCIDR except from \"\" to valid";
        errors.forbidden(&path.field("podCIDRs"), detail);
    }
    let provider = old.str_at("spec.providerID");
    if !provider.is_empty() && new.str_at("spec.providerID") != provider {
        let detail = "node updates may not change providerID except from \"\" to valid";
        errors.forbidden(&path.field("providerID"), detail);
    }
}
