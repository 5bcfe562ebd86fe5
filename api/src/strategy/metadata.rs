//! The checks of `metadata` that run on every create and update.

use apimachinery::{
    names,
    object::Object,
    validation::{Errors, Path, Value, quoted},
    value::Node,
    view::{meta::v1::OwnerReference, metadata},
};

use super::Kind;
use crate::meta::{IMMUTABLE, check_annotations, check_distinct, check_labels, check_ratcheted};

/// The names and sizes of an object's metadata.
pub(super) fn check(kind: &Kind, object: &Object, errors: &mut Errors) {
    let path = Path::METADATA;
    if object.name().is_empty() {
        errors.required(&path.field("name"), "name or generateName is required");
    } else {
        errors.check(&path.field("name"), object.name(), kind.name_rule);
    }
    match (kind.is_namespaced(), object.namespace()) {
        (true, "") => errors.required(&path.field("namespace"), ""),
        (true, namespace) => {
            errors.check(&path.field("namespace"), namespace, names::dns1123_label);
        }
        (false, "") => {}
        (false, _) => errors.forbidden(&path.field("namespace"), "not allowed on this type"),
    }
    check_common(kind, object, &path, errors);
}

/// What is wrong with a `generateName`, which may end with a dash where a name may not.
///
/// As in Kubernetes, the character before that dash is not checked either, so the longest name with a dash is a valid prefix.
fn prefix_problems(kind: &Kind, prefix: &str) -> Vec<String> {
    let name = match prefix.strip_suffix('-') {
        None | Some("") => prefix.to_owned(),
        Some(start) => format!("{}a", &start[..start.floor_char_boundary(start.len() - 1)]),
    };
    if matches!(kind.group, "apiextensions.k8s.io" | "apiregistration.k8s.io") {
        return vec!["may not be set, because the name follows from the spec".to_owned()];
    }
    let problems = (kind.name_rule)(&name);
    if problems.is_empty() { names::path_segment(&name) } else { problems }
}

/// Whether a finalizer that is not Kubernetes' own needs a domain. Kubernetes decides that for each group.
fn needs_qualified_finalizers(kind: &Kind) -> bool {
    const LENIENT_GROUPS: [&str; 6] = [
        "admissionregistration.k8s.io",
        "apiextensions.k8s.io",
        "apiregistration.k8s.io",
        "coordination.k8s.io",
        "node.k8s.io",
        "policy",
    ];
    let is_core_event = kind.group.is_empty() && kind.kind == "Event";
    kind.custom.is_none() && !is_core_event && !LENIENT_GROUPS.contains(&kind.group)
}

fn check_common(kind: &Kind, object: &Object, path: &Path<'_>, errors: &mut Errors) {
    let prefix = metadata(object).generate_name();
    errors.check_unless_empty(&path.field("generateName"), prefix, |prefix| prefix_problems(kind, prefix));
    if object.generation() < 0 {
        errors.invalid(&path.field("generation"), object.generation(), "must be greater than or equal to 0");
    }
    check_labels(object.labels(), &path.field("labels"), errors);
    check_annotations(object.annotations(), &path.field("annotations"), errors);
    check_owners(object, &path.field("ownerReferences"), errors);
    let path = path.field("finalizers");
    for finalizer in object.finalizers() {
        errors.check(&path, finalizer, names::qualified_name);
    }
    if object.finalizers().next().is_some() && needs_qualified_finalizers(kind) {
        let finalizers = object.finalizers().enumerate();
        finalizers.for_each(|(index, finalizer)| check_distinct(finalizer, &path.index(index), errors));
    }
    // What becomes of the children is one thing or the other.
    if ["orphan", "foregroundDeletion"].iter().all(|both| object.finalizers().any(|finalizer| finalizer == *both)) {
        let all = metadata(object).finalizers().shown();
        let detail = "finalizer orphan and foregroundDeletion cannot be both set";
        errors.invalid(&path, all, detail);
    }
}

/// Checks the owners; which of them is at fault stands in the value, not in the path.
fn check_owners(object: &Object, path: &Path<'_>, errors: &mut Errors) {
    let owners = metadata(object).owner_references();
    for owner in owners {
        let (group, version) = apimachinery::schema::split_api_version(owner.api_version());
        if version.is_empty() || version.contains('/') {
            errors.invalid(&path.field("apiVersion"), owner.api_version(), "version must not be empty");
        }
        for (field, value) in [("kind", owner.kind()), ("name", owner.name()), ("uid", owner.uid())] {
            if value.is_empty() {
                errors.invalid(&path.field(field), "", "must not be empty");
            }
        }
        if (group, version, owner.kind()) == ("", "v1", "Event") {
            errors.invalid(path, owner.shown(), "/v1, Kind=Event is disallowed from being an owner");
        }
    }
    let mut controllers = owners.iter().filter(|owner| owner.controller() == Some(true));
    // More of them would show all references again and again.
    if let (Some(first), Some(second)) = (controllers.next(), controllers.next()) {
        let name = |owner: OwnerReference<'_>| format!("{}/{}", owner.kind(), owner.name());
        let detail = format!(
            "Only one reference can have Controller set to true. Found \"true\" in references for {} and {}",
            name(first),
            name(second)
        );
        errors.invalid(path, owners.shown(), detail);
    }
}

/// What an update may not change.
pub(super) fn check_update(kind: &Kind, new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::METADATA;
    for field in ["name", "namespace", "uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds"] {
        let [new, old] = [new, old].map(|object| object.metadata().and_then(|metadata| metadata.get(field)));
        if new != old {
            let shown = match new {
                Some(Node::Str(text)) => Value::Str(text.to_string()),
                Some(Node::Int(number)) => Value::from(*number),
                _ => Value::text("null"),
            };
            errors.invalid(&path.field(field), shown, IMMUTABLE);
        }
    }
    if new.generation() < old.generation() {
        errors.invalid(&path.field("generation"), new.generation(), "must not be decremented");
    }
    if old.is_deleting() {
        let added: Vec<String> = new
            .finalizers()
            .filter(|finalizer| !old.finalizers().any(|known| known == *finalizer))
            .map(quoted)
            .collect();
        if !added.is_empty() {
            let detail = format!(
                "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
                added.join(", ")
            );
            errors.forbidden(&path.field("finalizers"), detail);
        }
    }
    check_ratcheted(new, old, |object, errors| check_common(kind, object, &path, errors), errors);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_name_with_a_dash_is_a_valid_prefix() {
        let pod = crate::kind::lookup("", "v1", "pods").unwrap();
        for (length, is_valid) in [(1, true), (253, true), (254, false)] {
            assert_eq!(prefix_problems(pod, &("a".repeat(length) + "-")).is_empty(), is_valid, "{length}");
        }
    }
}
