//! `StatefulSet`: pods with stable names and storage.

use std::collections::HashSet;

use jiff::Timestamp;

use super::workload;
use crate::core::v1::{persistent_volume_claim, pod_spec::check_not_negative, pod_template};
use crate::meta::{shown, shown_in_full};
use crate::names;
use crate::object::Object;
use crate::schema::types;
use crate::strategy::{Generation, Kind, READ_AND_CHANGE, Subresource};
use crate::table::{Cell, Row, age_column, column, name_column, wide};
use crate::validation::{Errors, Path};
use crate::value::{Node, Struct};
use crate::warnings::Warnings;

/// The fields of a specification that may change.
const MUTABLE: [&str; 7] = [
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
];

/// The kind.
pub static KIND: Kind = Kind {
    group: "apps",
    plural: "statefulsets",
    singular: "statefulset",
    kind: "StatefulSet",
    short_names: &["sts"],
    categories: &["all"],
    subresources: &[
        Subresource { name: "scale", group: "autoscaling", version: "v1", kind: "Scale", verbs: READ_AND_CHANGE },
        Subresource { name: "status", group: "", version: "", kind: "StatefulSet", verbs: READ_AND_CHANGE },
    ],
    ty: &types::APPS_V1_STATEFUL_SET,
    columns: &[
        name_column(),
        column("Ready", "Ready pods, out of the desired number."),
        age_column(),
        wide("Containers", "Names of the containers in the template."),
        wide("Images", "Images of the containers in the template."),
    ],
    row,
    // Its pods are hosts of that name and a number.
    name_rule: names::dns1123_label,
    generation: Generation::Spec,
    scale: Some(workload::SCALE),
    defaults,
    check,
    check_create,
    check_update,
    check_status_update,
    warnings,
    ..Kind::BASE
};

fn warnings(set: &Object, warnings: &mut Warnings) {
    pod_template::warnings(set, warnings);
    let path = Path::Root.field("spec");
    for (index, claim) in set.body.items_at("spec.volumeClaimTemplates").iter().enumerate() {
        let path = path.field("volumeClaimTemplates");
        if let Some(claim) = claim.get("spec") {
            persistent_volume_claim::spec_warnings(claim, &path.index(index).field("spec"), warnings);
        }
    }
    if set.body.i64_at("spec.revisionHistoryLimit").is_some_and(|limit| limit < 0) {
        let why = "a negative value retains all historical revisions; a value >= 0 is recommended";
        warnings.at(&path.field("revisionHistoryLimit"), why);
    }
}

fn defaults(set: &mut Struct) {
    let spec = set.struct_at("spec");
    spec.set_default("revisionHistoryLimit", 10_i64);
    spec.set_default("podManagementPolicy", "OrderedReady");
    let strategy = spec.struct_at("updateStrategy");
    if strategy.str_at("type").is_empty() {
        strategy.set("type", "RollingUpdate");
        strategy.struct_at("rollingUpdate");
    }
    if strategy.str_at("type") == "RollingUpdate" && strategy.has("rollingUpdate") {
        strategy.set_default("rollingUpdate.partition", 0_i64);
    }
    spec.set_default("persistentVolumeClaimRetentionPolicy.whenDeleted", "Retain");
    spec.set_default("persistentVolumeClaimRetentionPolicy.whenScaled", "Retain");
    spec.set_default("replicas", 1_i64);
    pod_template::defaults(spec);
    let claims = spec.get_mut("volumeClaimTemplates").and_then(Node::as_list_mut).into_iter().flatten();
    claims.filter_map(Node::as_struct_mut).for_each(persistent_volume_claim::defaults);
}

fn row(set: &Object, now: Timestamp) -> Row {
    let count = |path: &str| workload::count(set, path);
    let [containers, images, _] = workload::wide_cells(set);
    Row::of([
        set.name().into(),
        Cell::Str(format!("{}/{}", count("status.readyReplicas"), count("spec.replicas"))),
        Row::age(set, now),
        containers,
        images,
    ])
}

fn check(set: &Object, errors: &mut Errors) {
    let path = Path::Root.field("spec");
    let empty = Struct::new(&types::APPS_V1_STATEFUL_SET_SPEC);
    let spec = set.at("spec").and_then(Node::as_struct).unwrap_or(&empty);
    let policy = spec.str_at("podManagementPolicy");
    match policy {
        "" => errors.required(&path.field("podManagementPolicy"), ""),
        "OrderedReady" | "Parallel" => {}
        _ => errors.invalid(&path.field("podManagementPolicy"), policy, "must be 'OrderedReady' or 'Parallel'"),
    }
    check_strategy(spec, &path.field("updateStrategy"), errors);
    check_retention(spec, &path.field("persistentVolumeClaimRetentionPolicy"), errors);
    check_not_negative(spec.i64_at("replicas"), &path.field("replicas"), errors);
    check_not_negative(spec.i64_at("minReadySeconds"), &path.field("minReadySeconds"), errors);
    check_not_negative(spec.i64_at("ordinals.start"), &path.field("ordinals").field("start"), errors);
    let service = spec.str_at("serviceName");
    if !service.is_empty() {
        errors.invalid_each(&path.field("serviceName"), service, names::dns1123_label(service));
    }
    let selector_path = path.field("selector");
    let Some(selector) = workload::check_selector(spec.get("selector"), "statefulset", "", &selector_path, errors)
    else {
        return;
    };
    let template = path.field("template");
    pod_template::check_selected(spec, |labels| selector.matches_labels(labels), &template, errors);
    pod_template::check_template(template_with_claims(spec).as_ref(), &template, errors);
    pod_template::check_keeps_running(spec, "StatefulSet", &template.field("spec"), errors);
}

/// The template with the volumes that the claims of each pod bring, and mounts may name. They take the place of others
/// with the same names.
fn template_with_claims(spec: &Struct) -> Option<Node> {
    let mut template = spec.get("template")?.clone();
    let pod = template.as_struct_mut()?.struct_at("spec");
    // The controller gives each pod its own.
    pod.remove("hostname");
    pod.remove("subdomain");
    let mut volumes: Vec<Node> = Vec::new();
    let mut names = HashSet::new();
    for name in spec.items_at("volumeClaimTemplates").iter().map(|claim| claim.str_at("metadata.name")) {
        if names.insert(name) {
            let mut volume = pod.new_item("volumes")?;
            volume.set("name", name);
            volume.set("persistentVolumeClaim.claimName", name);
            volumes.push(volume.into());
        }
    }
    let own = pod.items_at("volumes").iter().filter(|volume| !names.contains(volume.str_at("name"))).cloned();
    let own: Vec<Node> = own.collect();
    volumes.extend(own);
    *pod.list_at("volumes") = volumes;
    Some(template)
}

/// Claims never change, so only new ones are checked.
fn check_create(set: &Object, errors: &mut Errors) {
    let path = Path::Root.field("spec");
    let path = path.field("volumeClaimTemplates");
    let empty = Struct::new(&types::CORE_V1_PERSISTENT_VOLUME_CLAIM_SPEC);
    for (index, claim) in set.body.items_at("spec.volumeClaimTemplates").iter().enumerate() {
        let spec = claim.get("spec").and_then(Node::as_struct).unwrap_or(&empty);
        persistent_volume_claim::check_spec(spec, &path.index(index).field("spec"), errors);
    }
}

fn check_strategy(spec: &Struct, path: &Path<'_>, errors: &mut Errors) {
    let rolling = spec.at("updateStrategy.rollingUpdate");
    match spec.str_at("updateStrategy.type") {
        "" => errors.required(path, ""),
        "OnDelete" => {
            if rolling.is_some() {
                let detail = "only allowed for updateStrategy 'RollingUpdate'";
                errors.invalid(&path.field("rollingUpdate"), shown_in_full(rolling), detail);
            }
        }
        "RollingUpdate" => {
            let path = path.field("rollingUpdate");
            check_not_negative(
                rolling.and_then(|rolling| rolling.i64_at("partition")),
                &path.field("partition"),
                errors,
            );
            if let Some(most) = rolling.and_then(|rolling| rolling.get("maxUnavailable")) {
                let path = path.field("maxUnavailable");
                workload::check_count_or_percent(most, &path, errors);
                if workload::is_nothing(most) {
                    errors.invalid(&path, shown(Some(most)), "cannot be 0");
                }
            }
        }
        _ => errors.invalid(path, shown_in_full(spec.get("updateStrategy")), "must be 'RollingUpdate' or 'OnDelete'"),
    }
}

fn check_retention(spec: &Struct, path: &Path<'_>, errors: &mut Errors) {
    let Some(policy) = spec.get("persistentVolumeClaimRetentionPolicy") else { return };
    for field in ["whenDeleted", "whenScaled"] {
        let value = policy.str_at(field);
        if !matches!(value, "Retain" | "Delete") {
            errors.not_supported(&path.field(field), value, &["Retain", "Delete"]);
        }
    }
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let kept = |set: &Object| {
        let mut spec = set.at("spec").and_then(Node::as_struct).cloned();
        if let Some(spec) = &mut spec {
            spec.retain(|field, _| !MUTABLE.contains(&field.name));
        }
        spec
    };
    if kept(new) != kept(old) {
        let mutable = MUTABLE.map(|field| format!("'{field}'"));
        let [all @ .., last] = &mutable;
        let detail =
            format!("updates to statefulset spec for fields other than {} and {last} are forbidden", all.join(", "));
        errors.forbidden(&Path::Root.field("spec"), detail);
    }
}

fn check_status_update(new: &Object, old: &Object, errors: &mut Errors) {
    const PARTS: [&str; 4] = ["readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas"];
    workload::check_counts(new, &["replicas"], errors);
    workload::check_counts(new, &PARTS, errors);
    workload::check_counts(new, &["observedGeneration", "collisionCount"], errors);
    workload::check_parts(new, &PARTS, errors);
    let count = |field: &str| workload::count(new, field);
    if count("status.availableReplicas") > count("status.readyReplicas") {
        let path = Path::Root.field("status");
        let detail = "cannot be greater than status.readyReplicas";
        errors.invalid(&path.field("availableReplicas"), count("status.availableReplicas"), detail);
    }
    workload::check_collisions(new, old, errors);
}
