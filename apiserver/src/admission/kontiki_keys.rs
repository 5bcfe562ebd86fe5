//! Warns of annotations and labels in Kontiki's domains that would have no effect. Kubernetes has no such plugin.
//!
//! It checks the object's own metadata and that of its templates for pods and claims, since the warnings for what a controller
//! creates reach nobody. A key whose value is unchanged gets no warning, so other writers of the object are not bothered.

use api::{
    Node, Object,
    annotations::{CHECKED_MAX, Place, mentions_kontiki, mistake, pod_template},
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
    let before = change.old.filter(|_| !found.is_empty()).map(|old| entries(change, old)).unwrap_or_default();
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
    let mut add = |metadata: Option<&'a Node>, kind: &'static str, parent: &dyn Fn() -> String| {
        for (field, place) in [("annotations", Place::Annotations(kind)), ("labels", Place::Labels)] {
            let all =
                metadata.and_then(|metadata| metadata.get(field)?.as_map()).into_iter().flat_map(|map| map.iter());
            for (key, value) in all.filter(|(key, _)| mentions_kontiki(key)).take(CHECKED_MAX - found.len()) {
                let (path, value) = (format!("{}metadata.{field}", parent()), value.as_str().unwrap_or_default());
                found.push(Entry { path, place, key, value });
            }
        }
    };
    add(object.at("metadata"), kind, &String::new);
    if change.kind.custom.is_some() {
        return found;
    }
    let template = pod_template(kind).and_then(|path| Some((path, object.at(path)?)));
    let pod_prefix = || template.map_or_else(String::new, |(path, _)| format!("{path}."));
    add(template.and_then(|(_, template)| template.get("metadata")), "Pod", &pod_prefix);
    let volumes = match template {
        Some((_, template)) => template.items_at("spec.volumes"),
        None if kind == "Pod" => object.body.items_at("spec.volumes"),
        None => &[],
    };
    for (index, volume) in volumes.iter().enumerate() {
        let parent = || format!("{}spec.volumes[{index}].ephemeral.volumeClaimTemplate.", pod_prefix());
        add(volume.at("ephemeral.volumeClaimTemplate.metadata"), CLAIM, &parent);
    }
    if kind == "StatefulSet" {
        for (index, claim) in object.body.items_at("spec.volumeClaimTemplates").iter().enumerate() {
            add(claim.get("metadata"), CLAIM, &|| format!("spec.volumeClaimTemplates[{index}]."));
        }
    }
    found
}
