//! `IngressClass`: which controller serves an Ingress, and with what parameters.

use apimachinery::{
    facts::class::is_default_ingress_class,
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{
        View as _,
        core::v1::TypedLocalObjectReference,
        networking::v1::{IngressClass, IngressClassParametersReference},
    },
};
use jiff::Timestamp;

use crate::groups::immutable;
use crate::strategy::{Generation, Kind, Scope};
use crate::table::{Row, age_column, column, name_column};

const CONTROLLER_MAX: usize = 250;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "ingressclasses",
    scope: Scope::Cluster,
    columns: &[
        name_column(),
        column("Controller", "The controller that implements the class."),
        column("Parameters", "The object that holds the class's parameters."),
        age_column(),
    ],
    row: Some(row),
    generation: Generation::Spec,
    defaults,
    check,
    check_update: |new, old, errors| {
        let path = Path::SPEC;
        let [new, old] = [new, old].map(|class| IngressClass::of(class).spec().controller());
        immutable::check_text(new, old, &path.field("controller"), errors);
    },
    ..Kind::BASE.for_type(&types::NETWORKING_V1_INGRESS_CLASS)
};

fn defaults(class: &mut Struct) {
    let mut class = IngressClass::edit(class);
    if class.view().spec().parameters().is_set() {
        class.spec().parameters().scope().set_default("Cluster");
    }
}

fn row(class: &Object, now: Timestamp) -> Row {
    let spec = IngressClass::of(class).spec();
    let parameters = spec.parameters().present().map_or_else(
        || "<none>".to_owned(),
        |parameters| {
            let group = parameters.api_group();
            let group = group.map_or_default(|group| format!(".{group}"));
            format!("{}{group}/{}", parameters.kind(), parameters.name())
        },
    );
    let suffix = if is_default_ingress_class(|key| class.annotation(key)) { " (default)" } else { "" };
    Row::of([
        format!("{}{suffix}", class.name()).into(),
        spec.controller().into(),
        parameters.into(),
        Row::age(class, now),
    ])
}

fn check(class: &Object, errors: &mut Errors) {
    let spec = IngressClass::of(class).spec();
    let path = Path::SPEC;
    let controller = spec.controller();
    let controller_path = path.field("controller");
    errors.check_length(&controller_path, controller.len(), CONTROLLER_MAX);
    names::check_domain_prefixed_path(controller, &controller_path, errors);
    if let Some(parameters) = spec.parameters().present() {
        let path = path.field("parameters");
        check_reference(TypedLocalObjectReference::like(parameters), &path, errors);
        check_scope(parameters, &path, errors);
    }
}

/// Checks `apiGroup`, `kind` and `name` of a reference.
pub(super) fn check_reference(reference: TypedLocalObjectReference<'_>, path: &Path<'_>, errors: &mut Errors) {
    errors.check_if_set(&path.field("apiGroup"), reference.api_group(), names::dns1123_subdomain);
    names::check_required_segment(reference.kind(), &path.field("kind"), errors);
    names::check_required_segment(reference.name(), &path.field("name"), errors);
}

fn check_scope(parameters: IngressClassParametersReference<'_>, path: &Path<'_>, errors: &mut Errors) {
    let namespace = parameters.namespace();
    let path_of = path.field("namespace");
    match (parameters.scope().unwrap_or_default(), namespace) {
        ("Namespace", None) => errors.required(&path_of, "`parameters.scope` is set to 'Namespace'"),
        ("Namespace", Some(namespace)) => errors.check(&path_of, namespace, names::dns1123_label),
        ("Cluster", Some(_)) => errors.forbidden(&path_of, "`parameters.scope` is set to 'Cluster'"),
        ("Cluster", None) => {}
        (other, _) => errors.not_supported(&path.field("scope"), other, &["Cluster", "Namespace"]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, defaulted, row, update_errors};

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, "spec: {controller: example.com/ingress}", &[]),
            (&KIND, "{}", &["spec.controller: Required value"]),
            (
                &KIND,
                "spec: {controller: ingress}",
                &[
                    "spec.controller: Invalid value: \"ingress\": must be a domain-prefixed path (such as \"acme.io/foo\")",
                ],
            ),
            (
                &KIND,
                "spec: {controller: a.b/c, parameters: {kind: K, name: a/b, namespace: x}}",
                &[
                    "spec.parameters.name: Invalid value: \"a/b\": may not contain '/'",
                    "spec.parameters.namespace: Forbidden: `parameters.scope` is set to 'Cluster'",
                ],
            ),
            (
                &KIND,
                "spec: {controller: a.b/c, parameters: {name: a, scope: Namespace}}",
                &[
                    "spec.parameters.kind: Required value",
                    "spec.parameters.namespace: Required value: `parameters.scope` is set to 'Namespace'",
                ],
            ),
            (
                &KIND,
                "spec: {controller: a.b/c, parameters: {kind: K, name: a, scope: World}}",
                &["spec.parameters.scope: Unsupported value: \"World\": supported values: \"Cluster\", \"Namespace\""],
            ),
        ]);
        assert_eq!(
            update_errors(&KIND, "spec: {controller: a.b/c}", "spec: {controller: a.b/d}"),
            ["spec.controller: Invalid value: \"a.b/d\": field is immutable"]
        );
    }

    #[test]
    fn parameters_are_shown_with_their_group() {
        let yaml = "spec: {controller: a.b/c, parameters: {apiGroup: x.y, kind: K, name: n1}}";
        assert_eq!(row(&KIND, yaml), "web | a.b/c | K.x.y/n1 | <unknown>");
        assert_eq!(row(&KIND, "spec: {controller: a.b/c}"), "web | a.b/c | <none> | <unknown>");
        assert_eq!(defaulted(&KIND, yaml).str_at("spec.parameters.scope"), "Cluster");
    }
}
