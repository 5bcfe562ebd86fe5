//! The RollingUpdate strategy: scales the new ReplicaSet up within `maxSurge`, and old ones down within
//! `maxUnavailable`.

use k8s_openapi::api::apps::v1::{DeploymentSpec, ReplicaSet};

use super::budget::budget;
use super::status::Rollout;
use super::{Sets, View, asked, available, is_recreate, new_replica_set, scale_to, total, wanted};
use crate::framework::plan::{Plan, PlannedRequest};

/// One move.
pub(super) fn advance(plan: &mut Plan, view: &View<'_>, sets: &Sets<'_>) -> Rollout {
    let spec = &view.deployment.spec;
    let Some(new) = sets.new else { return new_replica_set::create(plan, view, sets) };

    let size = new_size(spec, sets);
    if size == asked(new) {
        // As upstream, the generation counts as observed even if an old one cannot shrink.
        plan.branch(Plan::of(shrink_old(view, spec, sets, new)));
    } else {
        plan.together(scale_to(view, spec, new, size));
    }
    Rollout::Moves
}

/// The size the new replica set should have now.
pub(super) fn new_size(spec: &DeploymentSpec, sets: &Sets<'_>) -> i32 {
    let present = sets.new.map_or_default(asked);
    if is_recreate(spec) || present > wanted(spec) {
        return wanted(spec);
    }
    let total = total(sets.all().map(asked));
    let room = wanted(spec).saturating_add(budget(spec).surge).saturating_sub(total).max(0);
    present + room.min(wanted(spec) - present)
}

/// Takes pods that are not available first: they serve nobody. Then as many as the budget allows, oldest sets first.
fn shrink_old(view: &View<'_>, spec: &DeploymentSpec, sets: &Sets<'_>, new: &ReplicaSet) -> Vec<PlannedRequest> {
    let min_available = wanted(spec) - budget(spec).unavailable;
    let total = total(sets.all().map(asked));
    let new_unavailable = asked(new) - available(new);
    let mut may_go = total - min_available - new_unavailable;
    let mut sizes: Vec<i32> = sets.old.iter().copied().map(asked).collect();
    if may_go <= 0 || sizes.iter().all(|size| *size == 0) {
        return Vec::new();
    }
    for (size, old) in sizes.iter_mut().zip(&sets.old) {
        let useless = (*size - available(old)).clamp(0, may_go);
        *size -= useless;
        may_go -= useless;
    }
    let available = super::total(sets.all().map(available));
    let mut surplus = (available - min_available).clamp(0, may_go);
    for size in &mut sizes {
        let goes = (*size).min(surplus);
        *size -= goes;
        surplus -= goes;
    }
    let shrunk = sets.old.iter().zip(sizes).filter(|(old, size)| asked(old) != *size);
    shrunk.filter_map(|(old, size)| scale_to(view, spec, old, size)).collect()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::Deployment;
    use serde_json::json;

    use super::*;
    use crate::framework::plan::Action;

    /// Seed 7 of the control plane's simulation: the old set was scaled from three to two, its status still told of three, and
    /// both of the two went, so that two pods were left where three had to be.
    #[test]
    fn pods_that_are_on_their_way_out_are_not_counted() {
        let set = |name: &str, asked: i32, available: i32| -> ReplicaSet {
            serde_json::from_value(json!({
                "metadata": {"name": name, "namespace": "a", "uid": name, "resourceVersion": "7"},
                "spec": {"replicas": asked, "selector": {}},
                "status": {"replicas": available, "availableReplicas": available},
            }))
            .unwrap()
        };
        let deployment: Deployment = serde_json::from_value(json!({
            "metadata": {"name": "web", "namespace": "a", "uid": "web"},
            "spec": {"replicas": 4, "selector": {}, "template": {}},
        }))
        .unwrap();
        let (old, new) = (set("old", 2, 3), set("new", 3, 2));
        let sets = Sets { new: Some(&new), old: vec![&old], exhausted_names: Vec::new() };
        let view = View {
            deployment: &deployment,
            selector: &client::matching::label_selector(&deployment.spec.selector).unwrap(),
            replica_sets: &[],
            taken_names: &[],
            pods: &[],
            now: jiff::Timestamp::UNIX_EPOCH,
            last_failures: &crate::framework::Failures::default(),
        };
        let requests = shrink_old(&view, &deployment.spec, &sets, &new);
        let sizes = requests.iter().map(|request| match &request.action {
            Action::Patch { key, patch, .. } => (key.name.to_string(), patch["spec"]["replicas"].clone()),
            other => panic!("{other:?}"),
        });
        assert_eq!(sizes.collect::<Vec<_>>(), [("old".to_owned(), json!(1))]);
    }
}
