//! `PodTemplate`, and the `PodTemplateSpec` that workloads embed.

use jiff::Timestamp;

use crate::core::v1::pod::MIRROR;
use crate::core::v1::pod_spec;
use crate::meta;
use crate::object::Object;
use crate::schema::types;
use crate::selector::LabelSelector;
use crate::strategy::{Generation, Kind};
use crate::table::{Cell, Row, column, list_or_none, name_column, or_none};
use crate::validation::{Errors, Path};
use crate::value::{Map, Node, Struct};
use crate::warnings::Warnings;

/// Where the names of kinds with a template are used.
pub(crate) const HOST_NAMES: &str = "Pod names and hostnames";

/// Which pod goes first when there are too many.
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// The kind.
pub static KIND: Kind = Kind {
    plural: "podtemplates",
    singular: "podtemplate",
    kind: "PodTemplate",
    ty: &types::CORE_V1_POD_TEMPLATE,
    returns_deleted: true,
    columns: &[
        name_column(),
        column("Containers", "Names of the containers in the template."),
        column("Images", "Images of the containers in the template."),
        column("Pod Labels", "Labels of the pods that are made from the template."),
    ],
    row,
    generation: Generation::Body,
    defaults,
    check: |object, errors| check_template(object.at("template"), &Path::Root.field("template"), errors),
    warnings: |object, warnings| template_warnings(object.at("template"), &Path::Root.field("template"), warnings),
    ..Kind::BASE
};

fn row(object: &Object, _: Timestamp) -> Row {
    let [containers, images] = container_cells(object.at("template"));
    let labels = label_cell(object.at("template.metadata.labels"));
    Row::of([object.name().into(), containers, images, labels])
}

/// The cells with names and images of a template's containers.
pub(crate) fn container_cells(template: Option<&Node>) -> [Cell; 2] {
    let containers = template.map_or(&[][..], |template| template.items_at("spec.containers"));
    let field = |name: &'static str| list_or_none(containers.iter().map(|container| container.str_at(name)));
    [field("name").into(), field("image").into()]
}

/// The cell of a plain map of labels.
pub(crate) fn label_cell(labels: Option<&Node>) -> Cell {
    let labels = labels.and_then(Node::as_map).map(|labels| LabelSelector::from_labels(labels).to_string());
    or_none(&labels.unwrap_or_default())
}

/// Defaults of the template in the field `template` of a spec.
pub(crate) fn defaults(spec: &mut Struct) {
    pod_spec::defaults(spec.struct_at("template.spec"));
}

/// Checks a template that `owner` keeps running, and that the selector selects its pods.
pub(crate) fn check(spec: &Struct, matches: impl Fn(&Map) -> bool, owner: &str, path: &Path<'_>, errors: &mut Errors) {
    let path = path.field("template");
    check_selected(spec, matches, &path, errors);
    check_template(spec.get("template"), &path, errors);
    check_keeps_running(spec, owner, &path.field("spec"), errors);
}

/// Checks that the labels in a template are such that the selector selects its pods.
pub(crate) fn check_selected(spec: &Struct, matches: impl Fn(&Map) -> bool, path: &Path<'_>, errors: &mut Errors) {
    let labels = spec.at("template.metadata.labels");
    if !matches(labels.and_then(Node::as_map).unwrap_or(&Map::default())) {
        let metadata = path.field("metadata");
        errors.invalid(&metadata.field("labels"), meta::shown(labels), "`selector` does not match template `labels`");
    }
}

/// Checks any template.
pub(crate) fn check_template(template: Option<&Node>, path: &Path<'_>, errors: &mut Errors) {
    let at = |path: &str| template.and_then(|template| template.at(path));
    // Kubernetes tells these two paths without `metadata`.
    meta::check_labels(at("metadata.labels").and_then(Node::as_map), &path.field("labels"), errors);
    let annotations = at("metadata.annotations").and_then(Node::as_map);
    meta::check_annotations(annotations, &path.field("annotations"), errors);
    let pod = at("spec").and_then(Node::as_struct);
    check_annotations(annotations, pod, &path.field("annotations"), errors);
    let spec_path = path.field("spec");
    match pod {
        Some(pod) => {
            pod_spec::check(pod, "", &spec_path, errors);
            if !pod.items_at("ephemeralContainers").is_empty() {
                let detail = "ephemeral containers not allowed in pod template";
                errors.forbidden(&spec_path.field("ephemeralContainers"), detail);
            }
        }
        None => errors.required(&spec_path.field("containers"), ""),
    }
}

/// Tells what is odd in the template in the specification of a kind.
pub(crate) fn warnings(owner: &Object, warnings: &mut Warnings) {
    template_warnings(owner.at("spec.template"), &Path::Root.field("spec").field("template"), warnings);
}

/// Tells what is odd in any template.
pub(crate) fn template_warnings(template: Option<&Node>, path: &Path<'_>, warnings: &mut Warnings) {
    if let Some(template) = template.and_then(Node::as_struct) {
        pod_spec::warnings(template, path, warnings);
    }
}

/// Checks annotations that mean something on pods; `pod` is the specification beside them.
pub(crate) fn check_annotations(all: Option<&Map>, pod: Option<&Struct>, path: &Path<'_>, errors: &mut Errors) {
    let annotation = |key: &str| all.and_then(|all| all.get(key)).and_then(Node::as_str);
    if let Some(mirror) = annotation(MIRROR)
        && pod.is_none_or(|pod| pod.str_at("nodeName").is_empty())
    {
        errors.invalid(&path.key(MIRROR), mirror, "must set spec.nodeName if mirror pod annotation is set");
    }
    // Written as numbers are printed: neither with a plus nor with zeros before.
    let is_number = |text: &str| text.parse::<i32>().is_ok_and(|number| number.to_string() == text);
    if let Some(cost) = annotation(DELETION_COST).filter(|cost| !is_number(cost)) {
        errors.invalid(&path.key(DELETION_COST), cost, "must be a 32bit integer");
    }
}

/// Checks that the pods of a template are meant to run for ever.
pub(crate) fn check_keeps_running(spec: &Struct, owner: &str, path: &Path<'_>, errors: &mut Errors) {
    let policy = spec.str_at("template.spec.restartPolicy");
    if !matches!(policy, "" | "Always") {
        errors.not_supported(&path.field("restartPolicy"), policy, &["Always"]);
    }
    if spec.i64_at("template.spec.activeDeadlineSeconds").is_some() {
        let detail = format!("activeDeadlineSeconds in {owner} is not Supported");
        errors.forbidden(&path.field("activeDeadlineSeconds"), detail);
    }
}
