//! A StatefulSet's revision history, as ControllerRevisions for `kubectl rollout history` and `undo`.

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;

use super::{View, identity};
use crate::framework::Verb;
use crate::framework::caches::resources::CONTROLLER_REVISIONS;
use crate::framework::plan::Plan;
use crate::meta;
use crate::shared::controller_revision::{self, History, normal, template};
use crate::shared::pod_control::PodView;

const HASH: &str = "controller.kubernetes.io/hash";

/// A template with its name.
#[derive(Clone, Default)]
pub(super) struct Revision {
    pub(super) name: String,
    pub(super) template: PodTemplateSpec,
}

/// The templates that matter now.
#[derive(Default)]
pub(super) struct Revisions {
    /// What all pods were made from when the last update was complete.
    pub(super) current: Revision,
    /// The set's own template.
    pub(super) update: Revision,
}

impl Revisions {
    /// By the status alone: a set on its way out makes nothing any more.
    pub(super) fn told(view: &View<'_>) -> Self {
        let status = view.stateful_set.status.as_ref();
        let revision =
            |name: Option<&String>| Revision { name: name.cloned().unwrap_or_default(), ..Revision::default() };
        Self {
            current: revision(status.and_then(|status| status.current_revision.as_ref())),
            update: revision(status.and_then(|status| status.update_revision.as_ref())),
        }
    }
}

/// Finds the revisions, and trims the history. Returns none until the newest revision has the set's template.
pub(super) fn settle(
    plan: &mut Plan,
    view: &View<'_>,
    mut own: Vec<&ControllerRevision>,
    pods: &[PodView<'_>],
) -> Option<Revisions> {
    controller_revision::sort(&mut own);
    let set = view.stateful_set;
    let status = set.status.as_ref();
    let current_name = status.and_then(|status| status.current_revision.as_deref()).unwrap_or_default();
    let history = History {
        set,
        template: &set.spec.template,
        hash_label: HASH,
        collisions: status.and_then(|status| status.collision_count).unwrap_or_default(),
        own: &own,
        taken_names: view.revisions.iter().map(meta::name).collect(),
    };

    let Some(newest) = history.settle(plan) else {
        // This may make room in a quota. Only the pods below a partition are still made from the current revision.
        if view.last_failures.of(Verb::Create, &CONTROLLER_REVISIONS).is_some() {
            let rolling = set.spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
            let has_partition = rolling.is_some_and(|rolling| rolling.partition > Some(0));
            clean_up(plan, view, &own, pods, has_partition.then_some(current_name).as_slice());
        }
        return None;
    };
    clean_up(plan, view, &own, pods, &[current_name, meta::name(newest)]);

    let update = Revision { name: meta::name(newest).to_owned(), template: normal(set.spec.template.clone()) };
    let previous = own.iter().find(|revision| meta::name(**revision) == current_name && current_name != update.name);
    let current = match previous.and_then(|revision| template(revision)) {
        Some(template) => Revision { name: current_name.to_owned(), template },
        None => update.clone(),
    };
    Some(Revisions { current, update })
}

/// Deletes the oldest revisions beyond `spec.revisionHistoryLimit`, none that is `needed` or that a pod was made from.
fn clean_up(plan: &mut Plan, view: &View<'_>, own: &[&ControllerRevision], pods: &[PodView<'_>], needed: &[&str]) {
    let limit = usize::try_from(view.stateful_set.spec.revision_history_limit.unwrap_or(10)).unwrap_or(usize::MAX);
    let is_live = |name: &str| needed.contains(&name) || pods.iter().any(|pod| identity::revision(pod) == Some(name));
    let past: Vec<_> = own.iter().copied().filter(|revision| !is_live(meta::name(*revision))).collect();
    let surplus = past.len().saturating_sub(limit);
    controller_revision::prune(plan, past.into_iter().take(surplus));
}
