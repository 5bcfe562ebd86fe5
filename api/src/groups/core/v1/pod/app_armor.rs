//! Copies the deprecated AppArmor annotations of a new pod into the field that replaced them, which is what nodes apply.

use std::collections::HashMap;

use apimachinery::{
    facts::security::{APP_ARMOR_PREFIX, Profile},
    view::core::v1::PodMut,
};

use crate::groups::core::v1::pod_spec::each_container;

/// A container's own field wins over its annotation, and a profile that it inherits from the pod is not repeated.
pub(super) fn copy_annotations(pod: &mut PodMut<'_>) {
    let spec = pod.view().spec();
    if spec.os().name() == "windows" {
        return;
    }
    let inherited = spec.security_context().app_armor_profile();
    let inherited = Profile::from_fields(inherited.type_(), inherited.localhost_profile());

    let mut annotations = HashMap::new();
    for (key, value) in pod.view().metadata().annotations().iter() {
        if let Some(container) = key.strip_prefix(APP_ARMOR_PREFIX)
            && Profile::from_app_armor_annotation(value) != inherited
        {
            annotations.insert(container.to_owned(), value.to_owned());
        }
    }
    if annotations.is_empty() {
        return;
    }

    each_container(&mut pod.spec(), |mut container| {
        let value = annotations.get(container.view().name());
        let Some(profile) = value.and_then(|value| Profile::from_app_armor_annotation(value)) else { return };
        let mut context = container.security_context();
        if !context.view().app_armor_profile().is_set() {
            context.app_armor_profile().type_().set(profile.kind());
            if let Profile::Localhost(name) = profile {
                context.app_armor_profile().localhost_profile().set(name);
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::core::v1::pod::KIND;
    use crate::groups::kinds::testing::{advice, created, update_errors};

    #[test]
    fn an_annotation_fills_in_the_field_unless_the_pod_says_the_same() {
        for (annotation, own, expected) in [
            ("localhost/mine", "{}", ("Localhost", "mine")),
            ("unconfined", "{}", ("Unconfined", "")),
            ("runtime/default", "{}", ("", "")),
            ("localhost/mine", "{appArmorProfile: {type: Unconfined}}", ("Unconfined", "")),
        ] {
            let yaml = format!(
                "metadata: {{name: p, annotations: {{{APP_ARMOR_PREFIX}c: {annotation}}}}}
spec:
  securityContext: {{appArmorProfile: {{type: RuntimeDefault}}}}
  containers: [{{name: c, image: 'web:1', securityContext: {own}}}]"
            );
            let pod = created(&KIND, &yaml);
            let field = |name: &str| pod.str_at(&format!("spec.containers.0.securityContext.appArmorProfile.{name}"));
            assert_eq!((field("type"), field("localhostProfile")), expected, "{yaml}");
            assert!(advice(&KIND, &yaml).iter().any(|warning| warning.contains("deprecated since v1.30")), "{yaml}");
        }
    }

    #[test]
    fn a_stored_pod_with_an_invalid_annotation_can_still_be_updated() {
        let pod = |label: &str| {
            let metadata = format!("{{labels: {{a: {label}}}, annotations: {{{APP_ARMOR_PREFIX}absent: invalid}}}}");
            format!("metadata: {metadata}\nspec: {{containers: [{{name: c, image: i}}]}}")
        };
        assert_eq!(update_errors(&KIND, &pod("old"), &pod("new")), [""; 0]);
    }
}
