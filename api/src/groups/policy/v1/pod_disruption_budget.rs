//! `PodDisruptionBudget`: limits the voluntary disruptions of a group of pods.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    selector,
    validation::{Errors, Path},
    value::Node,
    view::{Any, View as _, policy::v1::PodDisruptionBudget},
};

use crate::groups::conditions;
use crate::groups::{apps::v1::check_count_or_percent, core::v1::pod_spec::check_not_negative};
use crate::meta::{check_ratcheted, shown_in_full};
use crate::strategy::{Generation, Kind, Subresource};
use crate::table::{Cell, age_column, column, integer, name_column};

/// The kind.
pub static KIND: Kind = Kind {
    plural: "poddisruptionbudgets",
    short_names: &["pdb"],
    subresources: &[Subresource::STATUS],
    columns: &[
        name_column(),
        column("Min Available", "Pods that must stay available, as a number or a percentage."),
        column("Max Unavailable", "Pods that may be unavailable, as a number or a percentage."),
        integer("Allowed Disruptions", "The number of disruptions that are allowed now."),
        age_column(),
    ],
    cells,
    // Kubernetes asks for no more than that the name fits into a path.
    name_rule: names::path_segment,
    generation: Generation::Spec,
    unconditional_update: false,
    check,
    check_status_update,
    ..Kind::BASE.for_type(&types::POLICY_V1_POD_DISRUPTION_BUDGET)
};

fn cells(budget: &Object) -> Vec<Cell> {
    let spec = PodDisruptionBudget::of(budget).spec();
    let limit = |limit: Any<'_>| match limit.as_node() {
        Some(Node::Int(number)) => Cell::Str(number.to_string()),
        Some(Node::Str(text)) => Cell::Str(text.to_string()),
        _ => "N/A".into(),
    };
    vec![
        limit(spec.min_available()),
        limit(spec.max_unavailable()),
        PodDisruptionBudget::of(budget).status().disruptions_allowed().into(),
    ]
}

fn check(budget: &Object, errors: &mut Errors) {
    let path = Path::SPEC;
    let Some(spec) = PodDisruptionBudget::of(budget).spec().present() else { return };
    if spec.min_available().is_set() && spec.max_unavailable().is_set() {
        errors.invalid(&path, shown_in_full(spec.as_node()), "minAvailable and maxUnavailable cannot be both set");
    }
    for (field, limit) in [("minAvailable", spec.min_available()), ("maxUnavailable", spec.max_unavailable())] {
        check_count_or_percent(limit, &path.field(field), errors);
    }
    selector::check_object(spec.selector().as_node(), &path.field("selector"), errors);
    let policy = spec.unhealthy_pod_eviction_policy();
    errors.check_one_of(&path.field("unhealthyPodEvictionPolicy"), policy, &["AlwaysAllow", "IfHealthyBudget"]);
}

fn check_status_update(new: &Object, old: &Object, errors: &mut Errors) {
    check_ratcheted(new, old, conditions::check, errors);

    let status = PodDisruptionBudget::of(new).status();
    let path = Path::STATUS;
    for (field, count) in [
        ("disruptionsAllowed", status.disruptions_allowed()),
        ("currentHealthy", status.current_healthy()),
        ("desiredHealthy", status.desired_healthy()),
        ("expectedPods", status.expected_pods()),
    ] {
        check_not_negative(count, &path.field(field), errors);
    }
}
