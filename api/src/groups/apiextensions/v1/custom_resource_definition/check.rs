//! CRD validation: names, versions and schemas.
//!
//! Kubernetes validates fields that all versions share at their v1beta1 location, so those errors have paths such as
//! `spec.validation`, and come last.

use crate::custom::{Definition, Version};
use crate::groups::admissionregistration::v1::client_config;
use crate::meta::{check_immutable, shown};
use crate::names;
use crate::object::Object;
use crate::validation::{Errors, Path, Value};
use crate::validation_rules::Checker;
use crate::value::Node;

mod version;

const APPROVAL: &str = "api-approved.kubernetes.io";

pub(super) fn check(definition: &Object, errors: &mut Errors) {
    let (group, plural) = (definition.str_at("spec.group"), definition.str_at("spec.names.plural"));
    let name = definition.name();
    if !name.is_empty() && name != format!("{plural}.{group}") {
        let detail = "must be spec.names.plural+\".\"+spec.group";
        errors.invalid(&Path::Root.field("metadata").field("name"), name, detail);
    }
    let spec = Path::Root.field("spec");
    check_group(group, &spec.field("group"), errors);
    match definition.str_at("spec.scope") {
        "" => errors.required(&spec.field("scope"), ""),
        "Cluster" | "Namespaced" => {}
        other => errors.not_supported(&spec.field("scope"), other, &["Cluster", "Namespaced"]),
    }
    check_versions(definition, &spec, errors);
    check_names(definition, &spec.field("names"), errors);
    let versions = definition.body.items_at("spec.versions");
    if let Some(first) = versions.first() {
        version::check_parts(
            first,
            &|part| is_shared(versions, part),
            &spec,
            "validation",
            &Checker::default(),
            errors,
        );
    }
    check_conversion(definition, &spec.field("conversion"), errors);
    check_stored(definition, &Path::Root.field("status").field("storedVersions"), errors);
    check_approval(definition, errors);
    if definition.body.bool_at("spec.preserveUnknownFields") == Some(true) {
        let detail =
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        errors.invalid(&spec.field("preserveUnknownFields"), true, detail);
    }
}

pub(super) fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let spec = Path::Root.field("spec");
    let names = spec.field("names");
    if Definition::new(old).is_established() {
        check_immutable(new.at("spec.scope"), old.at("spec.scope"), &spec.field("scope"), errors);
        check_immutable(new.at("spec.names.kind"), old.at("spec.names.kind"), &names.field("kind"), errors);
    }
    check_immutable(new.at("spec.group"), old.at("spec.group"), &spec.field("group"), errors);
    check_immutable(new.at("spec.names.plural"), old.at("spec.names.plural"), &names.field("plural"), errors);
}

/// Groups of Kubernetes' own are for what its community agreed on, or for who says that it did not.
fn check_approval(definition: &Object, errors: &mut Errors) {
    let group = definition.str_at("spec.group");
    let protected = ["k8s.io", "kubernetes.io"]
        .iter()
        .any(|domain| group == *domain || group.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.')));
    let approval = definition.annotation(APPROVAL).unwrap_or_default();
    let is_url = approval.split_once("://").is_some_and(|(scheme, host)| !scheme.is_empty() && !host.is_empty());
    if !protected || is_url || approval.starts_with("unapproved") {
        return;
    }
    let metadata = Path::Root.field("metadata");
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
    let stored = definition.body.items_at("status.storedVersions");
    if stored.is_empty() {
        errors.invalid(path, Value::text("null"), "must have at least one stored version");
        return;
    }
    let is_stored = |version: &Version<'_>| stored.iter().any(|name| name.as_str() == Some(version.name()));
    let versions = || Definition::new(definition).versions();
    for version in versions().filter(|version| version.is_storage() && !is_stored(version)) {
        let detail = format!("must have the storage version {}", version.name());
        errors.invalid(path, shown(definition.at("status.storedVersions")), detail);
    }
    for (index, name) in stored.iter().filter_map(Node::as_str).enumerate() {
        if !versions().any(|version| version.name() == name) {
            let detail = format!(
                "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions until a storage migration ensures no data remains persisted in {name} and removes {name} from status.storedVersions"
            );
            errors.invalid(&path.index(index), name, detail);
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

fn check_names(definition: &Object, path: &Path<'_>, errors: &mut Errors) {
    let name = |field: &str| definition.str_at(&format!("spec.names.{field}"));
    let fields = ["plural", "singular", "kind", "listKind"];
    for field in fields.iter().filter(|field| name(field).is_empty()) {
        errors.required(&path.field(field), "");
    }
    for field in fields.iter().filter(|field| !name(field).is_empty()) {
        // A kind is a label but for its capitals.
        if field.ends_with("ind") {
            let prefix = "may have mixed case, but should otherwise match: ";
            check_label(name(field), &name(field).to_lowercase(), prefix, &path.field(field), errors);
        } else {
            check_label(name(field), name(field), "", &path.field(field), errors);
        }
    }
    check_labels(definition, "shortNames", path, errors);
    if !name("kind").is_empty() && name("kind") == name("listKind") {
        errors.invalid(&path.field("listKind"), name("listKind"), "kind and listKind may not be the same");
    }
    check_labels(definition, "categories", path, errors);
}

fn check_labels(definition: &Object, field: &str, path: &Path<'_>, errors: &mut Errors) {
    let items = definition.body.items_at(&format!("spec.names.{field}"));
    for (index, value) in items.iter().filter_map(Node::as_str).enumerate() {
        check_label(value, value, "", &path.field(field).index(index), errors);
    }
}

/// Checks that `label`, which stands for `value`, is one; several problems are told as one.
fn check_label(value: &str, label: &str, prefix: &str, path: &Path<'_>, errors: &mut Errors) {
    let problems = names::dns1035_label(label);
    if !problems.is_empty() {
        errors.invalid(path, value, format!("{prefix}{}", problems.join(",")));
    }
}

fn check_conversion(definition: &Object, path: &Path<'_>, errors: &mut Errors) {
    match definition.str_at("spec.conversion.strategy") {
        "" => errors.required(&path.field("strategy"), ""),
        "None" => {}
        "Webhook" => return check_conversion_webhook(definition, path, errors),
        other => errors.not_supported(&path.field("strategy"), other, &["None", "Webhook"]),
    }
    // Errors name these fields as they were called when they stood in the conversion itself.
    for (field, name) in
        [("clientConfig", "webhookClientConfig"), ("conversionReviewVersions", "conversionReviewVersions")]
    {
        if definition.at(&format!("spec.conversion.webhook.{field}")).is_some() {
            errors.forbidden(&path.field(name), "should not be set when strategy is not set to Webhook");
        }
    }
}

fn check_conversion_webhook(definition: &Object, path: &Path<'_>, errors: &mut Errors) {
    match definition.at("spec.conversion.webhook.clientConfig") {
        Some(config) => client_config::check(Some(config), &path.field("webhookClientConfig"), errors),
        None => errors.required(&path.field("webhookClientConfig"), "required when strategy is set to Webhook"),
    }
    let path = path.field("conversionReviewVersions");
    let list = definition.at("spec.conversion.webhook.conversionReviewVersions");
    let versions: Vec<&str> = list.into_iter().flat_map(Node::items).filter_map(Node::as_str).collect();
    for (index, version) in versions.iter().enumerate() {
        if versions[..index].contains(version) {
            errors.invalid(&path.index(index), *version, "duplicate version");
        } else {
            errors.invalid_each(&path.index(index), version, names::dns1035_label(version));
        }
    }
    if versions.is_empty() {
        errors.required(&path, "");
    } else if !versions.iter().any(|version| ["v1", "v1beta1"].contains(version)) {
        errors.invalid(&path, shown(list), "must include at least one of v1, v1beta1");
    }
}

/// Whether all versions have the same in a field.
fn is_shared(versions: &[Node], part: &str) -> bool {
    versions.windows(2).all(|pair| pair[0].get(part) == pair[1].get(part))
}

fn check_versions(definition: &Object, spec: &Path<'_>, errors: &mut Errors) {
    let versions = definition.body.items_at("spec.versions");
    let path = spec.field("versions");
    for (index, _) in versions.iter().enumerate().filter(|(_, version)| version.at("schema.openAPIV3Schema").is_none())
    {
        errors.required(&path.index(index).field("schema").field("openAPIV3Schema"), "");
    }
    let checker = Checker::default();
    for (index, version) in versions.iter().enumerate() {
        let path = path.index(index);
        check_label(version.str_at("name"), version.str_at("name"), "", &path.field("name"), errors);
        version::check_warning(version, &path.field("deprecationWarning"), errors);
        version::check_parts(version, &|part| !is_shared(versions, part), &path, "schema", &checker, errors);
    }
    let name = |version: &Node| version.str_at("name").to_owned();
    if (1..versions.len()).any(|index| versions[..index].iter().any(|other| name(other) == name(&versions[index]))) {
        errors.invalid(&path, shown_versions(definition), "must contain unique version names");
    }
    if versions.iter().filter(|version| version.bool_at("storage") == Some(true)).count() != 1 {
        errors.invalid(&path, shown_versions(definition), "must have exactly one version marked as storage version");
    }
    // The first version stands beside the list of all, too.
    if let Some(first) = versions.first().map(|version| version.str_at("name")).filter(|name| !name.is_empty()) {
        check_label(first, first, "", &spec.field("version"), errors);
    }
}

/// The versions as Kubernetes shows them: by the names of its program, without what they have in common.
fn shown_versions(definition: &Object) -> Value {
    let versions = definition.body.items_at("spec.versions");
    if versions.is_empty() {
        return shown(definition.at("spec.versions"));
    }
    let one = |version: &Node| {
        let flag = |field: &str| version.bool_at(field) == Some(true);
        let part = |field: &str| shown(version.get(field).filter(|_| !is_shared(versions, field)));
        format!(
            "{{\"Name\":{},\"Served\":{},\"Storage\":{},\"Deprecated\":{},\"DeprecationWarning\":{},\"Schema\":{},\"Subresources\":{},\"AdditionalPrinterColumns\":{},\"SelectableFields\":{}}}",
            Value::from(version.str_at("name")),
            flag("served"),
            flag("storage"),
            flag("deprecated"),
            shown(version.get("deprecationWarning")),
            part("schema"),
            part("subresources"),
            part("additionalPrinterColumns"),
            part("selectableFields"),
        )
    };
    Value::text(format_args!("[{}]", versions.iter().map(one).collect::<Vec<_>>().join(",")))
}
