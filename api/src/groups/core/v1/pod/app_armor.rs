//! The deprecated AppArmor annotations of a new pod are copied into the field that replaced them, which is all that nodes and Pod
//! Security admission look at.

use std::collections::HashMap;

use crate::core::v1::pod_spec::each_container;
use crate::view::core::v1::PodMut;

const PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";

/// A container's own field wins over its annotation, and a profile that it inherits from the pod is not repeated.
pub(super) fn copy_annotations(pod: &mut PodMut<'_>) {
    let spec = pod.view().spec();
    if spec.os().name() == "windows" {
        return;
    }
    let inherited = spec.security_context().app_armor_profile();
    let inherited = (inherited.type_(), inherited.localhost_profile().unwrap_or_default());
    let mut profiles = HashMap::new();
    for (key, annotation) in pod.view().metadata().annotations().iter() {
        if let Some(container) = key.strip_prefix(PREFIX)
            && let Some((kind, name)) = profile(annotation).filter(|profile| *profile != inherited)
        {
            profiles.insert(container.to_owned(), (kind, name.to_owned()));
        }
    }
    if profiles.is_empty() {
        return;
    }
    each_container(&mut pod.spec(), |mut container| {
        let Some((kind, name)) = profiles.get(container.view().name()) else { return };
        let mut context = container.security_context();
        if !context.view().app_armor_profile().is_set() {
            context.app_armor_profile().type_().set(*kind);
            if !name.is_empty() {
                context.app_armor_profile().localhost_profile().set(name.as_str());
            }
        }
    });
}

/// The type and the name of the profile that an annotation asks for.
fn profile(annotation: &str) -> Option<(&'static str, &str)> {
    match annotation {
        "runtime/default" => Some(("RuntimeDefault", "")),
        "unconfined" => Some(("Unconfined", "")),
        _ => Some(("Localhost", annotation.strip_prefix("localhost/")?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::v1::pod::KIND;
    use crate::groups::kinds::testing::{advice, created};

    #[test]
    fn an_annotation_fills_in_the_field_unless_the_pod_says_the_same() {
        for (annotation, own, expected) in [
            ("localhost/mine", "{}", ("Localhost", "mine")),
            ("unconfined", "{}", ("Unconfined", "")),
            ("runtime/default", "{}", ("", "")),
            ("localhost/mine", "{appArmorProfile: {type: Unconfined}}", ("Unconfined", "")),
        ] {
            let yaml = format!(
                "metadata: {{name: p, annotations: {{{PREFIX}c: {annotation}}}}}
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
}
