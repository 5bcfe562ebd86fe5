//! ControllerRevisions: the template history of StatefulSets and DaemonSets.

use apimachinery::codec::json;
use apimachinery::view::View as _;
use apimachinery::view::apps::v1::StatefulSet;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use serde::Deserialize;
use serde_json::json;

use crate::framework::caches::{self, Cached};
use crate::framework::plan::merge_diff::json as to_json;
use crate::meta::{self, Object};

/// A template in a form in which equal ones are equal: `metadata: {}` and no metadata are the same, and so are the two
/// names of the service account's field.
pub(crate) fn normal(mut template: PodTemplateSpec) -> PodTemplateSpec {
    if let Some(spec) = &mut template.spec {
        spec.service_account_name = spec.service_account_name.take().or(spec.service_account.take());
    }
    template.metadata = template.metadata.filter(|metadata| *metadata != ObjectMeta::default());
    template
}

/// A cached revision, with its data exactly as it was written.
///
/// Decoding repairs free-form JSON. A repaired template would differ from its set's, which would then create revisions without end.
pub(crate) fn decode(entry: &Cached) -> Option<ControllerRevision> {
    let revision = caches::decode(entry)?;
    let [data] = json::members(entry.object.json(), ["data"]).ok()?;
    let data = json::to_value(data.as_bytes()).ok()?;
    Some(ControllerRevision { data: RawExtension(data), ..revision })
}

/// The template that a revision holds.
pub(crate) fn template(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    PodTemplateSpec::deserialize(StatefulSet::like(&revision.data.0).spec().template().as_json()?).ok().map(normal)
}

/// A new revision of a set's template: its name is `prefix` and a hash, which `label` carries, too. A name that was taken counts as
/// a collision, and leads to another hash.
pub(crate) fn build(
    set: &impl Object,
    pods: &PodTemplateSpec,
    (prefix, label): (&str, &str),
    (number, collisions): (i64, i32),
) -> ControllerRevision {
    let mut template = to_json(pods);
    let salt = if collisions > 0 { collisions.to_string() } else { String::new() };
    let hash = meta::safe_text(meta::fnv1a(&[template.to_string().as_bytes(), salt.as_bytes()]));
    // A patch that kubectl can apply to the set: the template as a whole, nothing merged.
    template["$patch"] = "replace".into();
    let mut labels = pods.metadata.as_ref().and_then(|metadata| metadata.labels.clone()).unwrap_or_default();
    labels.insert(label.to_owned(), hash.clone());
    ControllerRevision {
        metadata: ObjectMeta {
            name: Some(format!("{prefix}-{hash}")),
            namespace: set.meta().namespace.clone(),
            labels: Some(labels),
            annotations: set.meta().annotations.clone(),
            owner_references: Some(vec![meta::controller_reference(set)]),
            ..ObjectMeta::default()
        },
        data: RawExtension(json!({"spec": {"template": template}})),
        revision: Some(number),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_fields_of_the_service_account_mean_the_same() {
        let read = |spec| normal(serde_json::from_value(json!({"spec": spec})).unwrap());
        let both = read(json!({"containers": [], "serviceAccount": "a", "serviceAccountName": "a"}));
        assert_eq!(read(json!({"containers": [], "serviceAccount": "a"})), both);
        assert_eq!(read(json!({"containers": [], "serviceAccountName": "a"})), both);
        assert_ne!(read(json!({"containers": [], "serviceAccountName": "b"})), both);
    }
}
