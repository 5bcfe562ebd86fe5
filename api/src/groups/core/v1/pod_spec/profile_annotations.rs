//! Validation of the annotations that preceded the fields `appArmorProfile` and `seccompProfile`.

use std::collections::HashSet;

use apimachinery::{
    facts::security::{APP_ARMOR_PREFIX, Profile, SECCOMP_OF_POD, SECCOMP_PREFIX},
    validation::{Errors, Path, quoted},
    view::{
        Entries, View as _,
        core::v1::{PodSpec, SeccompProfile},
    },
};

use super::container::check_relative;
use super::warnings::containers;

/// Whether there may be an annotation to check. Most pods have none.
fn has_any(annotations: Entries<'_, &str>) -> bool {
    annotations.keys().any(|key| key.contains(".security."))
}

/// Checks that each annotation names a profile, and that an AppArmor annotation names a container. `path` is the annotations'.
pub(crate) fn check_values(annotations: Entries<'_, &str>, spec: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    if !has_any(annotations) {
        return;
    }
    let names: HashSet<&str> = containers(spec).map(|(.., container)| container.name()).collect();

    for (key, value) in annotations.iter() {
        if let Some(container) = key.strip_prefix(APP_ARMOR_PREFIX) {
            if !names.contains(container) {
                errors.invalid(&path.key(key), container, "container not found");
            }
            if !value.is_empty() && Profile::from_app_armor_annotation(value).is_none() {
                errors.invalid(&path.key(key), value, format!("invalid AppArmor profile name: {}", quoted(value)));
            }
        } else if key == SECCOMP_OF_POD || key.starts_with(SECCOMP_PREFIX) {
            match Profile::from_seccomp_annotation(value) {
                None => errors.invalid(&path.field(key), value, "must be a valid seccomp profile"),
                Some(Profile::Localhost(file)) => check_relative(file, &path.field(key), errors),
                Some(Profile::RuntimeDefault | Profile::Unconfined) => {}
            }
        }
    }
}

/// Checks that no annotation contradicts the field that replaced it. `path` is the spec's.
pub(crate) fn check_agreement(annotations: Entries<'_, &str>, spec: PodSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    if !has_any(annotations) {
        return;
    }
    let of_pod = spec.security_context();
    if let Some(value) = annotations.get(SECCOMP_OF_POD) {
        check_seccomp(value, of_pod.seccomp_profile(), path, errors);
    }

    for (list, index, container) in containers(spec) {
        let path = path.field(list);
        let path = path.index(index);
        let own = container.security_context();
        if let Some(value) = annotations.get(&format!("{SECCOMP_PREFIX}{}", container.name())) {
            check_seccomp(value, own.seccomp_profile(), &path, errors);
        }
        if let Some(value) = annotations.get(&format!("{APP_ARMOR_PREFIX}{}", container.name())) {
            let field = own.app_armor_profile().present().unwrap_or(of_pod.app_armor_profile());
            let annotated = Profile::from_app_armor_annotation(value);
            let path = path.field("securityContext");
            check_same("apparmor", annotated, SeccompProfile::like(field), &path.field("appArmorProfile"), errors);
        }
    }
}

fn check_seccomp(annotation: &str, field: SeccompProfile<'_>, owner: &Path<'_>, errors: &mut Errors) {
    let path = owner.field("securityContext");
    check_same("seccomp", Profile::from_seccomp_annotation(annotation), field, &path.field("seccompProfile"), errors);
}

fn check_same(
    what: &str,
    annotated: Option<Profile<'_>>,
    field: SeccompProfile<'_>,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let Some(field) = Profile::from_fields(field.type_(), field.localhost_profile()) else { return };
    if annotated.map(Profile::kind) != Some(field.kind()) {
        errors.forbidden(&path.field("type"), format!("{what} type in annotation and field must match"));
    } else if annotated != Some(field) {
        errors.forbidden(&path.field("localhostProfile"), format!("{what} profile in annotation and field must match"));
    }
}
