//! The deprecated AppArmor annotations of a new pod are copied into the field that replaced them, which is all that nodes and Pod
//! Security admission look at.

use crate::object::Object;
use crate::value::Node;

const PREFIX: &str = "container.apparmor.security.beta.kubernetes.io/";
const FIELD: &str = "securityContext.appArmorProfile";

/// A container's own field wins over its annotation, and a profile that it inherits from the pod is not repeated.
pub(super) fn copy_annotations(pod: &mut Object) {
    if pod.annotations().is_none() || pod.str_at("spec.os.name") == "windows" {
        return;
    }
    for list in ["spec.initContainers", "spec.containers", "spec.ephemeralContainers"] {
        for index in 0..pod.body.items_at(list).len() {
            let container = &pod.body.items_at(list)[index];
            let annotation = pod.annotation(&format!("{PREFIX}{}", container.str_at("name")));
            let Some((kind, name)) = annotation.and_then(profile) else { continue };
            let is_same = |field: &Node| (field.str_at("type"), field.str_at("localhostProfile")) == (kind, name);
            if container.at(FIELD).is_some() || pod.at(&format!("spec.{FIELD}")).is_some_and(is_same) {
                continue;
            }
            let name = name.to_owned();
            pod.set(&format!("{list}.{index}.{FIELD}.type"), kind);
            if !name.is_empty() {
                pod.set(&format!("{list}.{index}.{FIELD}.localhostProfile"), name);
            }
        }
    }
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
            let field = |name: &str| pod.str_at(&format!("spec.containers.0.{FIELD}.{name}"));
            assert_eq!((field("type"), field("localhostProfile")), expected, "{yaml}");
            assert!(advice(&KIND, &yaml).iter().any(|warning| warning.contains("deprecated since v1.30")), "{yaml}");
        }
    }
}
