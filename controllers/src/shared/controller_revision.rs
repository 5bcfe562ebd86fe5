//! ControllerRevisions: the template history of StatefulSets and DaemonSets.

use std::time::Duration;

use apimachinery::codec::json;
use apimachinery::view::View as _;
use apimachinery::view::apps::v1::StatefulSet;
use client::Key;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use serde::Deserialize;
use serde_json::json;

use crate::framework::caches::resources::CONTROLLER_REVISIONS;
use crate::framework::caches::{self, Cached, Caches};
use crate::framework::plan::merge_diff::json as to_json;
use crate::framework::plan::{Action, Deletion, Plan, PlannedRequest, warning};
use crate::meta::{self, Object};

/// So much of a set's name leaves room for a hash in the names of its revisions.
const PREFIX_MAX: usize = 242;
/// After this many, no further name is tried: a webhook that changes every new revision would make them collide without end.
const COLLISIONS_MAX: i32 = 5;
/// A set is not woken when a revision that is not its own frees a name.
const LOOK_AGAIN: Duration = Duration::from_mins(1);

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

fn name_prefix(set: &str) -> String {
    format!("{}-", set[..set.floor_char_boundary(PREFIX_MAX)].trim_end_matches('.'))
}

/// Every revision that is a set's own, might become so, or has a name that it might choose.
pub(crate) fn candidates(caches: &Caches, set: &Key, uid: &str) -> Vec<Cached> {
    let prefix = name_prefix(&set.name);
    let mut revisions = caches.of(&CONTROLLER_REVISIONS).in_namespace(&set.namespace);
    revisions.retain(|revision| {
        let controller = meta::controller_uid(&revision.object);
        controller.is_none_or(|owner| owner == uid) || revision.object.header().name.starts_with(&prefix)
    });
    revisions
}

/// Puts the oldest first.
pub(crate) fn sort(revisions: &mut [&ControllerRevision]) {
    revisions.sort_by_key(|&revision| (revision.revision, &revision.metadata.creation_timestamp, meta::name(revision)));
}

/// Deletes revisions that are beyond the limit, unless they are being deleted.
pub(crate) fn prune<'a>(plan: &mut Plan, surplus: impl Iterator<Item = &'a ControllerRevision>) {
    let present = surplus.filter(|revision| revision.metadata.deletion_timestamp.is_none());
    let deletions = present.map(|revision| Deletion::of(revision, "it is beyond its owner's revisionHistoryLimit"));
    plan.independent(Plan::of(deletions));
}

/// The history of a StatefulSet or a DaemonSet.
pub(crate) struct History<'a, 'r, T> {
    pub(crate) set: &'a T,
    /// The set's present template.
    pub(crate) template: &'a PodTemplateSpec,
    /// The label in which a revision repeats the hash of its name.
    pub(crate) hash_label: &'static str,
    /// The set's `status.collisionCount`, which goes into the hash.
    pub(crate) collisions: i32,
    /// The set's revisions, oldest first.
    pub(crate) own: &'a [&'r ControllerRevision],
    /// The names of all [`candidates`].
    pub(crate) taken_names: Vec<&'a str>,
}

impl<'r, T: Object> History<'_, 'r, T> {
    /// Finds the revision of the template. If it is missing or not the newest, plans the write that mends that, and returns none.
    pub(crate) fn settle(&self, plan: &mut Plan) -> Option<&'r ControllerRevision> {
        let newest = self.own.last().and_then(|last| last.revision).unwrap_or_default();
        let next = newest.saturating_add(1);
        let wanted = normal(self.template.clone());
        let equal = self.own.iter().copied().rfind(|revision| template(revision).as_ref() == Some(&wanted));
        let present = equal.or_else(|| self.create(plan, next))?;
        if present.revision.unwrap_or_default() >= newest {
            return Some(present);
        }

        let message = format!("Error updating ControllerRevision {}: ", meta::name(present));
        let renumber = PlannedRequest::from(Action::update(present, json!({"revision": next})));
        plan.request(renumber.complain(warning(&meta::reference(self.set), "FailedUpdate", message)));
        None
    }

    /// Creates the revision of the template, or counts that its name is taken, so that the next try has another.
    ///
    /// After [`COLLISIONS_MAX`], returns the set's own revision of that name, whatever has become of its data.
    fn create(&self, plan: &mut Plan, number: i64) -> Option<&'r ControllerRevision> {
        let about = meta::reference(self.set);
        let revision = self.build(number);
        let name = meta::name(&revision);
        if !self.taken_names.contains(&name) {
            let failed = warning(&about, "FailedCreate", format!("Error creating ControllerRevision {name}: "));
            plan.request(PlannedRequest::from(Action::create(&revision)).complain(failed));
            return None;
        }
        if self.collisions < COLLISIONS_MAX {
            plan.request(Action::update_status(self.set, json!({"status": {"collisionCount": self.collisions + 1}})));
            return None;
        }

        let message = format!(
            "ControllerRevision {name} is not as it was created, and no further one is made for this template. Exempt \
             ControllerRevisions from mutating webhooks and policies, and then delete it"
        );
        plan.warn(&about, "TooManyCollisions", message);
        plan.wake(LOOK_AGAIN);
        self.own.iter().copied().find(|own| meta::name(*own) == name)
    }

    fn build(&self, number: i64) -> ControllerRevision {
        let mut template = to_json(self.template);
        let salt = if self.collisions > 0 { self.collisions.to_string() } else { String::new() };
        let hash = meta::safe_text(meta::fnv1a(&[template.to_string().as_bytes(), salt.as_bytes()]));
        // A patch that kubectl can apply to the set: the template as a whole, nothing merged.
        template["$patch"] = "replace".into();

        let mut labels =
            self.template.metadata.as_ref().and_then(|metadata| metadata.labels.clone()).unwrap_or_default();
        labels.insert(self.hash_label.to_owned(), hash.clone());
        ControllerRevision {
            metadata: ObjectMeta {
                name: Some(name_prefix(meta::name(self.set)) + &hash),
                namespace: self.set.meta().namespace.clone(),
                labels: Some(labels),
                annotations: self.set.meta().annotations.clone(),
                owner_references: Some(vec![meta::controller_reference(self.set)]),
                ..ObjectMeta::default()
            },
            data: RawExtension(json!({"spec": {"template": template}})),
            revision: Some(number),
        }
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
