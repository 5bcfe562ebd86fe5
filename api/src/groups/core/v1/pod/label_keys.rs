//! `matchLabelKeys` and `mismatchLabelKeys`: selectors that follow the pod's own labels.
//!
//! They are merged into the label selector when the pod is created.

use apimachinery::{
    value::{Map, Node},
    view::{
        View as _,
        core::v1::{PodAffinity, PodAffinityMut, PodAffinityTerm, PodAffinityTermMut, PodMut},
    },
};

pub(super) fn merge(pod: &mut PodMut<'_>) {
    let spec = pod.view().spec();
    if !spec.affinity().is_set() && spec.topology_spread_constraints().is_empty() {
        return;
    }
    let Some(labels) = pod.view().metadata().labels().as_map().cloned() else { return };
    let mut spec = pod.spec();
    for mut constraint in spec.topology_spread_constraints().iter_mut() {
        write_out(&mut PodAffinityTerm::edit(&mut *constraint), &labels);
    }
    merge_affinity(&mut spec.affinity().pod_affinity(), &labels);
    merge_affinity(&mut PodAffinity::edit(&mut *spec.affinity().pod_anti_affinity()), &labels);
}

fn merge_affinity(affinity: &mut PodAffinityMut<'_>, labels: &Map) {
    for mut term in affinity.required_during_scheduling_ignored_during_execution().iter_mut() {
        write_out(&mut term, labels);
    }
    for mut preferred in affinity.preferred_during_scheduling_ignored_during_execution().iter_mut() {
        write_out(&mut preferred.pod_affinity_term(), labels);
    }
}

/// A selector that is absent selects nothing, and keys do not change that. Neither do those of labels the pod lacks.
fn write_out(term: &mut PodAffinityTermMut<'_>, labels: &Map) {
    if !term.view().label_selector().is_set() {
        return;
    }
    let mut requirements: Vec<(String, &str, Node)> = Vec::new();
    for (keys, operator) in [(term.view().match_label_keys(), "In"), (term.view().mismatch_label_keys(), "NotIn")] {
        for key in keys {
            if let Some(value) = labels.get(key) {
                requirements.push((key.to_owned(), operator, value.clone()));
            }
        }
    }
    for (key, operator, value) in requirements {
        term.label_selector().match_expressions().push_with(|requirement| {
            requirement.key().set(key);
            requirement.operator().set(operator);
            requirement.values().set(vec![value]);
        });
    }
}
