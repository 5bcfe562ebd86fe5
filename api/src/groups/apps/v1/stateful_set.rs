//! `StatefulSet`: pods with stable names and storage.

use std::collections::HashSet;

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::{Node, Struct},
    view::{
        View as _,
        apps::v1::{StatefulSet, StatefulSetSpec},
        core::v1::PodTemplateSpec,
    },
};

use super::workload;
use crate::groups::core::v1::{persistent_volume_claim, pod_spec::check_not_negative, pod_template};
use crate::meta::shown_in_full;
use crate::strategy::{Generation, Kind, Subresource};
use crate::table::{CONTAINERS, Cell, IMAGES, age_column, column, name_column};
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
    plural: "statefulsets",
    short_names: &["sts"],
    categories: &["all"],
    subresources: &[Subresource::SCALE, Subresource::STATUS],
    columns: &[
        name_column(),
        column("Ready", "Ready pods, out of the desired number."),
        age_column(),
        CONTAINERS,
        IMAGES,
    ],
    cells,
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
    ..Kind::BASE.for_type(&types::APPS_V1_STATEFUL_SET)
};

fn warnings(set: &Object, warnings: &mut Warnings) {
    let spec = StatefulSet::of(set).spec();
    pod_template::warnings(set, warnings);
    let path = Path::SPEC;
    for (path, claim) in path.field("volumeClaimTemplates").items(spec.volume_claim_templates()) {
        persistent_volume_claim::spec_warnings(claim.spec(), &path.field("spec"), warnings);
    }
    if spec.revision_history_limit().is_some_and(|limit| limit < 0) {
        let why = "a negative value retains all historical revisions; a value >= 0 is recommended";
        warnings.at(&path.field("revisionHistoryLimit"), why);
    }
}

fn defaults(set: &mut Struct) {
    let mut set = StatefulSet::edit(set);
    let mut spec = set.spec();
    spec.revision_history_limit().set_default(10_i64);
    spec.pod_management_policy().set_default("OrderedReady");
    let mut strategy = spec.update_strategy();
    if strategy.view().type_().is_empty() {
        strategy.type_().set("RollingUpdate");
        strategy.rolling_update().make_struct();
    }
    if strategy.view().type_() == "RollingUpdate" && strategy.view().rolling_update().is_set() {
        strategy.rolling_update().partition().set_default(0_i64);
        strategy.rolling_update().max_unavailable().set_default(1_i64);
    }
    spec.persistent_volume_claim_retention_policy().when_deleted().set_default("Retain");
    spec.persistent_volume_claim_retention_policy().when_scaled().set_default("Retain");
    spec.replicas().set_default(1_i64);
    pod_template::defaults(&mut spec.template());
    for mut claim in spec.volume_claim_templates().iter_mut() {
        persistent_volume_claim::defaults(claim.make_struct());
    }
}

fn cells(set: &Object) -> Vec<Cell> {
    let ready = StatefulSet::of(set).status().ready_replicas();
    let desired = StatefulSet::of(set).spec().replicas().unwrap_or(0);
    let [containers, images, _] = workload::wide_cells(set);
    vec![Cell::Str(format!("{ready}/{desired}")), containers, images]
}

fn check(set: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let spec = StatefulSet::of(set).spec();
    let policy = spec.pod_management_policy();
    match policy {
        "" => errors.required(&path.field("podManagementPolicy"), ""),
        "OrderedReady" | "Parallel" => {}
        _ => errors.invalid(&path.field("podManagementPolicy"), policy, "must be 'OrderedReady' or 'Parallel'"),
    }
    check_strategy(spec, &path.field("updateStrategy"), errors);
    check_retention(spec, &path.field("persistentVolumeClaimRetentionPolicy"), errors);
    check_not_negative(spec.replicas(), &path.field("replicas"), errors);
    check_not_negative(spec.min_ready_seconds(), &path.field("minReadySeconds"), errors);
    check_not_negative(spec.ordinals().start(), &path.field("ordinals").field("start"), errors);
    errors.check_unless_empty(&path.field("serviceName"), spec.service_name(), names::dns1123_label);
    let selector_path = path.field("selector");
    let Some(selector) = workload::check_selector(spec.selector().as_node(), "statefulset", "", &selector_path, errors)
    else {
        return;
    };
    let template = path.field("template");
    pod_template::check_selected(spec.template(), |labels| selector.matches_labels(labels), &template, errors);
    pod_template::check_template(PodTemplateSpec::of(template_with_claims(spec).as_ref()), &template, errors);
    pod_template::check_keeps_running(spec.template(), "StatefulSet", &template.field("spec"), errors);
}

/// The template with the volumes that the claims of each pod bring, and mounts may name. They take the place of others
/// with the same names.
fn template_with_claims(spec: StatefulSetSpec<'_>) -> Option<Struct> {
    let mut template = spec.template().as_struct()?.clone();
    let mut editor = PodTemplateSpec::edit(&mut template);
    let mut pod = editor.spec();
    // The controller gives each pod its own.
    pod.hostname().unset();
    pod.subdomain().unset();
    pod.volumes().set(Node::List(Vec::new()));
    let mut names = HashSet::new();
    for name in spec.volume_claim_templates().iter().map(|claim| claim.metadata().name()) {
        if names.insert(name) {
            pod.volumes().push_with(|volume| {
                volume.name().set(name);
                volume.persistent_volume_claim().claim_name().set(name);
            });
        }
    }
    for own in spec.template().spec().volumes().iter().filter(|volume| !names.contains(volume.name())) {
        pod.volumes().push_with(|volume| volume.copy_from(*own));
    }
    Some(template)
}

/// Claims never change, so only new ones are checked.
fn check_create(set: &Object, errors: &mut Errors) {
    let path = Path::SPEC.field("volumeClaimTemplates");
    for (path, claim) in path.items(StatefulSet::of(set).spec().volume_claim_templates()) {
        persistent_volume_claim::check_spec(claim.spec(), &path.field("spec"), errors);
    }
}

fn check_strategy(spec: StatefulSetSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let rolling = spec.update_strategy().rolling_update();
    match spec.update_strategy().type_() {
        "" => errors.required(path, ""),
        "OnDelete" => {
            if rolling.is_set() {
                let detail = "only allowed for updateStrategy 'RollingUpdate'";
                errors.invalid(&path.field("rollingUpdate"), shown_in_full(rolling.as_node()), detail);
            }
        }
        "RollingUpdate" => {
            let path = path.field("rollingUpdate");
            check_not_negative(rolling.partition(), &path.field("partition"), errors);
            let most = rolling.max_unavailable();
            if most.is_set() {
                let path = path.field("maxUnavailable");
                workload::check_count_or_percent(most, &path, errors);
                if workload::is_nothing(most) {
                    errors.invalid(&path, most.shown(), "cannot be 0");
                }
            }
        }
        _ => errors.invalid(
            path,
            shown_in_full(spec.update_strategy().as_node()),
            "must be 'RollingUpdate' or 'OnDelete'",
        ),
    }
}

fn check_retention(spec: StatefulSetSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let Some(policy) = spec.persistent_volume_claim_retention_policy().present() else { return };
    for (field, value) in [("whenDeleted", policy.when_deleted()), ("whenScaled", policy.when_scaled())] {
        errors.check_one_of(&path.field(field), value, &["Retain", "Delete"]);
    }
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let kept = |set: &Object| {
        let mut spec = StatefulSet::of(set).spec().as_struct().cloned();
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
        errors.forbidden(&Path::SPEC, detail);
    }
}

fn check_status_update(new: &Object, old: &Object, errors: &mut Errors) {
    let status = StatefulSet::of(new).status();
    let parts = [
        ("readyReplicas", status.ready_replicas()),
        ("currentReplicas", status.current_replicas()),
        ("updatedReplicas", status.updated_replicas()),
        ("availableReplicas", status.available_replicas()),
    ];
    let others = [
        ("observedGeneration", status.observed_generation()),
        ("collisionCount", status.collision_count().unwrap_or(0)),
    ];
    workload::check_counts(&[("replicas", status.replicas())], errors);
    workload::check_counts(&parts, errors);
    workload::check_counts(&others, errors);
    workload::check_parts(&parts, status.replicas(), errors);
    if status.available_replicas() > status.ready_replicas() {
        let path = Path::STATUS;
        let detail = "cannot be greater than status.readyReplicas";
        errors.invalid(&path.field("availableReplicas"), status.available_replicas(), detail);
    }
    workload::check_collisions(new, old, errors);
}
