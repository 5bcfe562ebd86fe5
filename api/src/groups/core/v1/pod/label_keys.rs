//! `matchLabelKeys` and `mismatchLabelKeys`: selectors that follow the pod's own labels.
//!
//! They are merged into the label selector when the pod is created.

use crate::object::Object;
use crate::value::{Map, Node, Struct};

const OPERATORS: [(&str, &str); 2] = [("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn")];

pub(super) fn merge(pod: &mut Object) {
    let Some(labels) = pod.labels().cloned() else { return };
    let Some(spec) = pod.body.get_mut("spec").and_then(Node::as_struct_mut) else { return };
    each(spec.get_mut("topologySpreadConstraints"), |constraint| write_out(constraint, &labels));
    for side in ["affinity.podAffinity", "affinity.podAntiAffinity"] {
        let Some(affinity) = spec.at_mut(side) else { continue };
        let required = affinity.get_mut("requiredDuringSchedulingIgnoredDuringExecution");
        each(required, |term| write_out(term, &labels));
        each(affinity.get_mut("preferredDuringSchedulingIgnoredDuringExecution"), |preferred| {
            if let Some(term) = preferred.get_mut("podAffinityTerm").and_then(Node::as_struct_mut) {
                write_out(term, &labels);
            }
        });
    }
}

fn each(list: Option<&mut Node>, change: impl Fn(&mut Struct)) {
    let items = list.and_then(Node::as_list_mut).into_iter().flatten();
    items.filter_map(Node::as_struct_mut).for_each(change);
}

/// A selector that is absent selects nothing, and keys do not change that. Neither do those of labels the pod lacks.
fn write_out(term: &mut Struct, labels: &Map) {
    let mut requirements: Vec<(String, &str, Node)> = Vec::new();
    for (field, operator) in OPERATORS {
        for key in term.items_at(field).iter().filter_map(Node::as_str) {
            if let Some(value) = labels.get(key) {
                requirements.push((key.to_owned(), operator, value.clone()));
            }
        }
    }
    let Some(selector) = term.get_mut("labelSelector").and_then(Node::as_struct_mut) else { return };
    for (key, operator, value) in requirements {
        let Some(mut requirement) = selector.new_item("matchExpressions") else { continue };
        requirement.set("key", key);
        requirement.set("operator", operator);
        requirement.set("values", vec![value]);
        selector.list_at("matchExpressions").push(requirement.into());
    }
}
