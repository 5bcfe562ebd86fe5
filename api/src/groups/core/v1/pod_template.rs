//! `PodTemplate`, and the `PodTemplateSpec` that workloads embed.

use apimachinery::{
    facts::pod::MIRROR,
    object::Object,
    schema::types,
    selector::LabelSelector,
    validation::{Errors, Path},
    value::Map,
    view::{
        Entries, View as _,
        core::v1::{Container, PodSpec, PodTemplate, PodTemplateSpec, PodTemplateSpecMut, ReplicationController},
    },
};

use crate::groups::core::v1::pod_spec::{self, profile_annotations};
use crate::meta;
use crate::strategy::{Generation, Kind};
use crate::table::{Cell, column, list_or_none, name_column, or_none};
use crate::warnings::Warnings;

/// Where the names of kinds with a template are used.
pub(crate) const HOST_NAMES: &str = "Pod names and hostnames";

/// Which pod goes first when there are too many.
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// The annotation that preceded `spec.tolerations`. It has no effect.
const TOLERATIONS: &str = "scheduler.alpha.kubernetes.io/tolerations";

/// The kind.
pub static KIND: Kind = Kind {
    plural: "podtemplates",
    returns_deleted: true,
    columns: &[
        name_column(),
        column("Containers", "Names of the containers in the template."),
        column("Images", "Images of the containers in the template."),
        column("Pod Labels", "Labels of the pods that are made from the template."),
    ],
    cells,
    generation: Generation::Body,
    defaults: |object| defaults(&mut PodTemplate::edit(object).template()),
    check: |object, errors| check_template(PodTemplate::of(object).template(), &Path::Root.field("template"), errors),
    warnings: |object, warnings| {
        template_warnings(PodTemplate::of(object).template(), &Path::Root.field("template"), warnings)
    },
    ..Kind::BASE.for_type(&types::CORE_V1_POD_TEMPLATE)
};

fn cells(object: &Object) -> Vec<Cell> {
    let [containers, images] = container_cells(PodTemplate::of(object).template());
    let labels = label_cell(PodTemplate::of(object).template().metadata().labels());
    vec![containers, images, labels]
}

/// The cells with names and images of a template's containers.
pub(crate) fn container_cells(template: PodTemplateSpec<'_>) -> [Cell; 2] {
    let containers = template.spec().containers();
    [Container::name, Container::image].map(|field| list_or_none(containers.iter().map(field)).into())
}

/// The cell of a plain map of labels.
pub(crate) fn label_cell(labels: Entries<'_, &str>) -> Cell {
    let labels = labels.as_map().map(|labels| LabelSelector::from_labels(labels).to_string());
    or_none(&labels.unwrap_or_default())
}

/// Fills in the defaults of a template.
pub(crate) fn defaults(template: &mut PodTemplateSpecMut<'_>) {
    pod_spec::defaults(&mut template.spec());
}

/// A copy of the template's labels, if it has any.
pub(crate) fn labels(template: PodTemplateSpec<'_>) -> Option<Map> {
    template.metadata().labels().as_map().filter(|labels| !labels.is_empty()).cloned()
}

/// Checks a template that `owner` keeps running, and that the selector selects its pods.
pub(crate) fn check(
    template: PodTemplateSpec<'_>,
    matches: impl Fn(&Map) -> bool,
    owner: &str,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let path = path.field("template");
    check_selected(template, matches, &path, errors);
    check_template(template, &path, errors);
    check_keeps_running(template, owner, &path.field("spec"), errors);
}

/// Checks that the labels in a template are such that the selector selects its pods.
pub(crate) fn check_selected(
    template: PodTemplateSpec<'_>,
    matches: impl Fn(&Map) -> bool,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let labels = template.metadata().labels();
    if !matches(labels.as_map().unwrap_or(&Map::default())) {
        let metadata = path.field("metadata");
        errors.invalid(&metadata.field("labels"), labels.shown(), "`selector` does not match template `labels`");
    }
}

/// Checks any template.
pub(crate) fn check_template(template: PodTemplateSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    // Kubernetes tells these two paths without `metadata`.
    meta::check_labels(template.metadata().labels().as_map(), &path.field("labels"), errors);
    let annotations = template.metadata().annotations();
    meta::check_annotations(annotations.as_map(), &path.field("annotations"), errors);
    let pod = template.spec();
    check_annotations(annotations, pod, &path.field("annotations"), errors);
    let spec_path = path.field("spec");
    match pod.present() {
        Some(pod) => {
            pod_spec::check(pod, "", &spec_path, errors);
            profile_annotations::check_agreement(annotations, pod, &spec_path, errors);
            if !pod.ephemeral_containers().is_empty() {
                let detail = "ephemeral containers not allowed in pod template";
                errors.forbidden(&spec_path.field("ephemeralContainers"), detail);
            }
        }
        None => errors.required(&spec_path.field("containers"), ""),
    }
}

/// Tells what is odd in the template in the specification of a kind.
pub(crate) fn warnings(owner: &Object, warnings: &mut Warnings) {
    let template = ReplicationController::like(owner).spec().template();
    template_warnings(template, &Path::SPEC.field("template"), warnings);
}

/// Tells what is odd in any template.
pub(crate) fn template_warnings(template: PodTemplateSpec<'_>, path: &Path<'_>, warnings: &mut Warnings) {
    if let Some(template) = template.present() {
        pod_spec::warnings(template, path, warnings);
    }
}

/// Checks annotations that mean something on pods; `pod` is the specification beside them.
pub(crate) fn check_annotations(all: Entries<'_, &str>, pod: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    if let Some(mirror) = all.get(MIRROR)
        && pod.node_name().is_empty()
    {
        errors.invalid(&path.key(MIRROR), mirror, "must set spec.nodeName if mirror pod annotation is set");
    }
    // Written as numbers are printed: neither with a plus nor with zeros before.
    let is_number = |text: &str| text.parse::<i32>().is_ok_and(|number| number.to_string() == text);
    if let Some(cost) = all.get(DELETION_COST).filter(|cost| !is_number(cost)) {
        errors.invalid(&path.key(DELETION_COST), cost, "must be a 32bit integer");
    }
    if let Some(value) = all.get(TOLERATIONS).filter(|value| !value.is_empty()) {
        match meta::decode_annotation(PodSpec::TYPE, "tolerations", value) {
            Ok(spec) => pod_spec::check_tolerations(PodSpec::of(&spec).tolerations(), &path.field(TOLERATIONS), errors),
            Err(error) => errors.invalid(path, TOLERATIONS, error.to_string()),
        }
    }
    profile_annotations::check_values(all, pod, path, errors);
}

/// Checks that the pods of a template are meant to run for ever.
pub(crate) fn check_keeps_running(template: PodTemplateSpec<'_>, owner: &str, path: &Path<'_>, errors: &mut Errors) {
    let policy = template.spec().restart_policy();
    if !matches!(policy, "" | "Always") {
        errors.not_supported(&path.field("restartPolicy"), policy, &["Always"]);
    }
    if template.spec().active_deadline_seconds().is_some() {
        let detail = format!("activeDeadlineSeconds in {owner} is not Supported");
        errors.forbidden(&path.field("activeDeadlineSeconds"), detail);
    }
}
