//! A DaemonSet's revision history, as ControllerRevisions.

use apimachinery::stored::StoredObject;
use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::ResourceExt as _;

use super::View;
use super::pods::{DaemonPod, REVISION_HASH};
use crate::framework::caches::Cached;
use crate::framework::plan::Plan;
use crate::meta;
use crate::shared::controller_revision::{self, History};

/// A revision: header and bytes, and the typed form.
pub struct Revision<'a> {
    /// Header and bytes.
    pub object: &'a StoredObject,
    /// The typed form.
    pub typed: ControllerRevision,
}

impl<'a> Revision<'a> {
    /// The revision of a cache entry.
    pub(super) fn of(entry: &'a Cached) -> Option<Self> {
        Some(Self { object: &entry.object, typed: controller_revision::decode(entry)? })
    }
}

/// Returns the hash of the present template, once the newest revision has it.
///
/// Then also deletes the oldest revisions beyond `spec.revisionHistoryLimit`, none that a pod is of.
pub(super) fn settle(
    plan: &mut Plan,
    view: &View<'_>,
    mut own: Vec<&ControllerRevision>,
    pods: &[&DaemonPod<'_>],
) -> Option<String> {
    controller_revision::sort(&mut own);
    let set = view.daemon_set;
    let history = History {
        set,
        template: &set.spec.template,
        hash_label: REVISION_HASH,
        collisions: set.status.as_ref().and_then(|status| status.collision_count).unwrap_or_default(),
        own: &own,
        taken_names: view.revisions.iter().map(|revision| meta::name(&revision.typed)).collect(),
    };
    let present = history.settle(plan)?;

    own.retain(|revision| revision.metadata.name != present.metadata.name);
    let limit = usize::try_from(set.spec.revision_history_limit.unwrap_or(10)).unwrap_or(0);
    let surplus = own.len().saturating_sub(limit);
    let unused = own.into_iter().filter(|revision| !pods.iter().any(|pod| pod.is_of(hash(revision))));
    controller_revision::prune(plan, unused.take(surplus));
    Some(hash(present).to_owned())
}

fn hash(revision: &ControllerRevision) -> &str {
    revision.labels().get(REVISION_HASH).map_or("", String::as_str)
}
