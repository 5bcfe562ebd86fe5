//! Warns of annotations and labels in Kontiki's domains that would have no effect. Kubernetes has no such plugin.
//!
//! It checks the object's own metadata and that of its templates for pods and claims, since the warnings for what a controller
//! creates reach nobody. A key whose value is unchanged gets no warning, so other writers of the object are not bothered.

use api::annotations::{CHECKED_MAX, Place, mentions_kontiki, mistake, pod_template};
use apimachinery::{
    Object,
    view::{
        self, View as _,
        apps::v1::StatefulSet,
        core::v1::{Pod, PodTemplateSpec},
        meta::v1::ObjectMeta,
    },
};

use super::Change;

const CLAIM: &str = "PersistentVolumeClaim";

/// A key that mentions Kontiki.
#[derive(PartialEq)]
struct Entry<'a> {
    /// The path of its map.
    path: String,
    place: Place<'static>,
    key: &'a str,
    value: &'a str,
}

pub(super) fn warn(change: &Change<'_>, object: &Object) {
    let found = if change.subresource.is_empty() { entries(change, object) } else { Vec::new() };
    let before = change.old.filter(|_| !found.is_empty()).map_or_default(|old| entries(change, old));
    for Entry { path, place, key, value } in found.iter().filter(|entry| !before.contains(entry)) {
        // Some charts give a workload and its template the same annotations.
        let is_in_template = |other: &Entry<'_>| other.key == *key && other.place != *place;
        let has_effect = |other: &Entry<'_>| is_in_template(other) && mistake(other.place, key, other.value).is_none();
        if let Some(why) = mistake(*place, key, value).filter(|_| !found.iter().any(has_effect)) {
            change.warnings.add(format!("{path}[{key}] {why}"));
        }
    }
}

fn entries<'a>(change: &Change<'_>, object: &'a Object) -> Vec<Entry<'a>> {
    let (kind, mut found) = (change.kind.kind, Vec::new());
    let mut add = |metadata: ObjectMeta<'a>, kind: &'static str, parent: &dyn Fn() -> String| {
        for (field, map, place) in [
            ("annotations", metadata.annotations(), Place::Annotations(kind)),
            ("labels", metadata.labels(), Place::Labels),
        ] {
            for (key, value) in map.iter().filter(|(key, _)| mentions_kontiki(key)).take(CHECKED_MAX - found.len()) {
                found.push(Entry { path: format!("{}metadata.{field}", parent()), place, key, value });
            }
        }
    };
    add(view::metadata(object), kind, &String::new);
    if change.kind.custom.is_some() {
        return found;
    }
    let template_path = pod_template(kind);
    let template = PodTemplateSpec::like(template_path.and_then(|path| object.at(path)));
    let pod_prefix = || template_path.map_or_else(String::new, |path| format!("{path}."));
    add(template.metadata(), "Pod", &pod_prefix);
    let spec = if kind == "Pod" { Pod::of(object).spec() } else { template.spec() };
    for (index, volume) in spec.volumes().iter().enumerate() {
        let parent = || format!("{}spec.volumes[{index}].ephemeral.volumeClaimTemplate.", pod_prefix());
        add(volume.ephemeral().volume_claim_template().metadata(), CLAIM, &parent);
    }
    if kind == "StatefulSet" {
        for (index, claim) in StatefulSet::like(object).spec().volume_claim_templates().iter().enumerate() {
            add(claim.metadata(), CLAIM, &|| format!("spec.volumeClaimTemplates[{index}]."));
        }
    }
    found
}
