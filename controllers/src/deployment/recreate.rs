//! The Recreate strategy: all old pods terminate before the first new one starts.

use super::status::Rollout;
use super::{Sets, View, asked, new_replica_set, scale_to, wanted};
use crate::framework::plan::Plan;
use crate::meta;

/// One move.
pub(super) fn advance(plan: &mut Plan, view: &View<'_>, sets: &Sets<'_>) -> Rollout {
    let spec = &view.deployment.spec;
    let active = Vec::from_iter(sets.old.iter().filter(|old| asked(old) > 0));
    if !active.is_empty() {
        plan.together(active.into_iter().filter_map(|old| scale_to(view, spec, old, 0)));
        return Rollout::Moves;
    }

    let new_uid = sets.new.and_then(|new| new.metadata.uid.as_deref());
    let old_runs = view.pods.iter().any(|pod| meta::controller_uid(pod.object) != new_uid && !pod.digest.is_finished());
    if old_runs {
        return Rollout::Moves;
    }

    let Some(new) = sets.new else { return new_replica_set::create(plan, view, sets) };
    if asked(new) != wanted(spec) {
        plan.together(scale_to(view, spec, new, wanted(spec)));
    }
    Rollout::Moves
}
