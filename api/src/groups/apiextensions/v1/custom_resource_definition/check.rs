//! CRD validation: names, versions and schemas.
//!
//! Kubernetes validates fields that all versions share at their v1beta1 location, so those errors have paths such as
//! `spec.validation`, and come last.

use apimachinery::{
    names,
    object::Object,
    validation::{Errors, Path, Value},
    view::{
        List, View as _,
        admissionregistration::v1::WebhookClientConfig,
        apiextensions::v1::{
            CustomResourceDefinition, CustomResourceDefinitionNames, CustomResourceDefinitionSpec,
            CustomResourceDefinitionVersion,
        },
    },
};

use super::naming::has_valid_ca;
use crate::custom::{Definition, Version};
use crate::groups::admissionregistration::v1::client_config;
use crate::groups::core::v1::pod_spec::check_choice;
use crate::groups::immutable;
use crate::meta::shown;
use crate::validation_rules::Checker;

mod version;

use version::Part;

const APPROVAL: &str = "api-approved.kubernetes.io";

pub(super) fn check(definition: &Object, errors: &mut Errors) {
    let spec = CustomResourceDefinition::of(definition).spec();
    let (group, plural) = (spec.group(), spec.names().plural());
    let name = definition.name();
    if !name.is_empty() && name != format!("{plural}.{group}") {
        let detail = "must be spec.names.plural+\".\"+spec.group";
        errors.invalid(&Path::METADATA.field("name"), name, detail);
    }
    let path = Path::SPEC;
    check_group(group, &path.field("group"), errors);
    check_choice(spec.scope(), &["Cluster", "Namespaced"], &path.field("scope"), errors);
    let versions = spec.versions();
    check_versions(versions, &path, errors);
    check_names(spec.names(), true, &path.field("names"), errors);
    if let Some(first) = versions.first() {
        version::check_parts(
            first,
            &|part| is_shared(versions, part),
            &path,
            "validation",
            &Checker::default(),
            errors,
        );
    }
    check_conversion(spec, &path.field("conversion"), errors);
    check_stored(definition, &Path::STATUS.field("storedVersions"), errors);
    check_approval(definition, errors);
    if spec.preserve_unknown_fields() {
        let detail =
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        errors.invalid(&path.field("preserveUnknownFields"), true, detail);
    }
}

pub(super) fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let spec = CustomResourceDefinition::of(new).spec();
    let old_spec = CustomResourceDefinition::of(old).spec();
    let path = Path::SPEC;
    let names = path.field("names");
    if Definition::new(old).is_established() {
        immutable::check_text(spec.scope(), old_spec.scope(), &path.field("scope"), errors);
        immutable::check_text(spec.names().kind(), old_spec.names().kind(), &names.field("kind"), errors);
        if !has_valid_ca(new) && has_valid_ca(old) {
            let path = path.field("conversion");
            let detail = "must hold a PEM certificate, since the definition is established";
            errors.invalid(&path.field("webhookClientConfig").field("caBundle"), "<value omitted>", detail);
        }
    }
    immutable::check_text(spec.group(), old_spec.group(), &path.field("group"), errors);
    immutable::check_text(spec.names().plural(), old_spec.names().plural(), &names.field("plural"), errors);
}

/// Kubernetes takes any stored versions here, and then refuses every update of the definition.
pub(super) fn check_status(definition: &Object, errors: &mut Errors) {
    let path = Path::STATUS;
    let accepted = CustomResourceDefinition::of(definition).status().accepted_names();
    check_names(accepted, false, &path.field("acceptedNames"), errors);
    check_stored(definition, &path.field("storedVersions"), errors);
}

/// The approval annotation, or an empty text, if the group is one of Kubernetes' own.
pub(super) fn approval(definition: &Object) -> Option<&str> {
    let group = format!(".{}", Definition::new(definition).group());
    let is_protected = group.ends_with(".k8s.io") || group.ends_with(".kubernetes.io");
    is_protected.then(|| definition.annotation(APPROVAL).unwrap_or_default())
}

/// Such groups are for what its community agreed on, or for who says that it did not.
fn check_approval(definition: &Object, errors: &mut Errors) {
    let Some(approval) = approval(definition) else { return };
    let is_url = approval.split_once("://").is_some_and(|(scheme, host)| !scheme.is_empty() && !host.is_empty());
    if is_url || approval.starts_with("unapproved") {
        return;
    }
    let metadata = Path::METADATA;
    let annotations = metadata.field("annotations");
    let path = annotations.key(APPROVAL);
    let known = format!("protected groups must have approval annotation \"{APPROVAL}\"");
    let see = "see https://github.com/kubernetes/enhancements/pull/1111";
    if approval.is_empty() {
        errors.required(&path, format!("{known}, {see}"));
    } else {
        let detail = format!("{known} with either a URL or a reason starting with \"unapproved\", {see}");
        errors.invalid(&path, approval, detail);
    }
}

/// Objects may be stored in every version that ever was the one to store in.
fn check_stored(definition: &Object, path: &Path<'_>, errors: &mut Errors) {
    let stored = CustomResourceDefinition::of(definition).status().stored_versions();
    if stored.is_empty() {
        errors.invalid(path, Value::text("null"), "must have at least one stored version");
        return;
    }
    let is_stored = |version: &Version<'_>| stored.contains(version.name());
    let versions = || Definition::new(definition).versions();
    for version in versions().filter(|version| version.is_storage() && !is_stored(version)) {
        let detail = format!("must have the storage version {}", version.name());
        errors.invalid(path, stored.shown(), detail);
    }
    for (path, name) in path.items(stored) {
        if !versions().any(|version| version.name() == name) {
            let detail = format!(
                "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions until a storage migration ensures no data remains persisted in {name} and removes {name} from status.storedVersions"
            );
            errors.invalid(&path, name, detail);
        }
    }
}

fn check_group(group: &str, path: &Path<'_>, errors: &mut Errors) {
    let problems = names::dns1123_subdomain(group);
    if group.is_empty() {
        errors.required(path, "");
    } else if !problems.is_empty() {
        errors.invalid(path, group, problems.join(","));
    } else if !group.contains('.') {
        errors.invalid(path, group, "should be a domain with at least one dot");
    }
}

fn check_names(names: CustomResourceDefinitionNames<'_>, are_required: bool, path: &Path<'_>, errors: &mut Errors) {
    let fields = [
        ("plural", names.plural()),
        ("singular", names.singular()),
        ("kind", names.kind()),
        ("listKind", names.list_kind()),
    ];
    for (field, _) in fields.iter().filter(|(_, name)| are_required && name.is_empty()) {
        errors.required(&path.field(field), "");
    }
    for (field, name) in fields.iter().filter(|(_, name)| !name.is_empty()) {
        // A kind is a label but for its capitals.
        if field.ends_with("ind") {
            let prefix = "may have mixed case, but should otherwise match: ";
            check_label(name, &name.to_lowercase(), prefix, &path.field(field), errors);
        } else {
            check_label(name, name, "", &path.field(field), errors);
        }
    }
    check_labels(names.short_names(), &path.field("shortNames"), errors);
    if !names.kind().is_empty() && names.kind() == names.list_kind() {
        errors.invalid(&path.field("listKind"), names.list_kind(), "kind and listKind may not be the same");
    }
    check_labels(names.categories(), &path.field("categories"), errors);
}

fn check_labels(items: List<'_, &str>, path: &Path<'_>, errors: &mut Errors) {
    for (path, value) in path.items(items) {
        check_label(value, value, "", &path, errors);
    }
}

/// Checks that `label`, which stands for `value`, is one; several problems are told as one.
fn check_label(value: &str, label: &str, prefix: &str, path: &Path<'_>, errors: &mut Errors) {
    let problems = names::dns1035_label(label);
    if !problems.is_empty() {
        errors.invalid(path, value, format!("{prefix}{}", problems.join(",")));
    }
}

fn check_conversion(spec: CustomResourceDefinitionSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    match spec.conversion().strategy() {
        "" => errors.required(&path.field("strategy"), ""),
        "None" => {}
        "Webhook" => return check_conversion_webhook(spec, path, errors),
        other => errors.not_supported(&path.field("strategy"), other, &["None", "Webhook"]),
    }
    // Errors name these fields as they were called when they stood in the conversion itself.
    let webhook = spec.conversion().webhook();
    for (name, is_set) in [
        ("webhookClientConfig", webhook.client_config().is_set()),
        ("conversionReviewVersions", webhook.conversion_review_versions().is_set()),
    ] {
        if is_set {
            errors.forbidden(&path.field(name), "should not be set when strategy is not set to Webhook");
        }
    }
}

fn check_conversion_webhook(spec: CustomResourceDefinitionSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    match spec.conversion().webhook().client_config().present() {
        Some(config) => {
            client_config::check(WebhookClientConfig::like(config), &path.field("webhookClientConfig"), errors)
        }
        None => errors.required(&path.field("webhookClientConfig"), "required when strategy is set to Webhook"),
    }
    let versions = spec.conversion().webhook().conversion_review_versions();
    client_config::check_review_versions(versions, "", &path.field("conversionReviewVersions"), errors);
}

/// Whether all versions have the same in a field.
fn is_shared(versions: List<'_, CustomResourceDefinitionVersion<'_>>, part: Part) -> bool {
    versions.iter().zip(versions.iter().skip(1)).all(|(one, next)| part.of(one) == part.of(next))
}

fn check_versions(versions: List<'_, CustomResourceDefinitionVersion<'_>>, spec: &Path<'_>, errors: &mut Errors) {
    let path = spec.field("versions");
    for (index, _) in versions.iter().enumerate().filter(|(_, version)| !version.schema().open_api_v3_schema().is_set())
    {
        errors.required(&path.index(index).field("schema").field("openAPIV3Schema"), "");
    }
    let checker = Checker::default();
    for (path, version) in path.items(versions) {
        check_label(version.name(), version.name(), "", &path.field("name"), errors);
        version::check_warning(version, &path.field("deprecationWarning"), errors);
        version::check_parts(version, &|part| !is_shared(versions, part), &path, "schema", &checker, errors);
    }
    let names: Vec<&str> = versions.iter().map(|version| version.name()).collect();
    if (1..names.len()).any(|index| names[..index].contains(&names[index])) {
        errors.invalid(&path, shown_versions(versions), "must contain unique version names");
    }
    if versions.iter().filter(|version| version.storage()).count() != 1 {
        errors.invalid(&path, shown_versions(versions), "must have exactly one version marked as storage version");
    }
    // The first version stands beside the list of all, too.
    if let Some(first) = versions.first().map(|version| version.name()).filter(|name| !name.is_empty()) {
        check_label(first, first, "", &spec.field("version"), errors);
    }
}

/// The versions as Kubernetes shows them: by the names of its program, without what they have in common.
fn shown_versions(versions: List<'_, CustomResourceDefinitionVersion<'_>>) -> Value {
    if versions.is_empty() {
        return versions.shown();
    }
    let one = |version: CustomResourceDefinitionVersion<'_>| {
        let part = |part: Part| shown(part.of(version).as_node().filter(|_| !is_shared(versions, part)));
        format!(
            "{{\"Name\":{},\"Served\":{},\"Storage\":{},\"Deprecated\":{},\"DeprecationWarning\":{},\"Schema\":{},\"Subresources\":{},\"AdditionalPrinterColumns\":{},\"SelectableFields\":{}}}",
            Value::from(version.name()),
            version.served(),
            version.storage(),
            version.deprecated(),
            version.deprecation_warning().map_or_else(|| shown(None), Value::from),
            part(Part::Schema),
            part(Part::Subresources),
            part(Part::Columns),
            part(Part::SelectableFields),
        )
    };
    Value::text(format_args!("[{}]", versions.iter().map(one).collect::<Vec<_>>().join(",")))
}
