//! `HorizontalPodAutoscaler`: scales a workload by its metrics.

use apimachinery::{
    object::Object,
    schema::types,
    validation::{Errors, Path},
    value::Struct,
    view::{
        View as _,
        autoscaling::v2::{
            HPAScalingRulesMut, HorizontalPodAutoscaler, HorizontalPodAutoscalerBehaviorMut,
            HorizontalPodAutoscalerSpecMut,
        },
    },
};

use crate::groups::core::v1::pod_spec::check_not_negative;
use crate::strategy::{Generation, Kind, Subresource};
use crate::table::{Cell, age_column, column, name_column};

mod check;
mod targets;

/// How busy processors should be where nothing is said, in percent of what pods ask for.
pub(in crate::groups::autoscaling) const CPU_UTILIZATION: i64 = 80;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "horizontalpodautoscalers",
    short_names: &["hpa"],
    categories: &["all"],
    subresources: &[Subresource::STATUS],
    columns: &[
        name_column(),
        column("Reference", "The workload that is scaled."),
        column("Targets", "The current and target value of each metric."),
        column("MinPods", "The minimum number of replicas."),
        column("MaxPods", "The maximum number of replicas."),
        column("Replicas", "The current number of replicas."),
        age_column(),
    ],
    cells,
    generation: Generation::Spec,
    defaults,
    check: check::autoscaler,
    check_create: |autoscaler, errors| check::group_of_target(autoscaler, None, errors),
    check_update: |new, old, errors| check::group_of_target(new, Some(old), errors),
    check_status_update,
    ..Kind::BASE.for_type(&types::AUTOSCALING_V2_HORIZONTAL_POD_AUTOSCALER)
};

fn defaults(autoscaler: &mut Struct) {
    let mut autoscaler = HorizontalPodAutoscaler::edit(autoscaler);
    let mut spec = autoscaler.spec();
    spec.min_replicas().set_default(1_i64);
    ensure_metric(&mut spec);
    if spec.view().behavior().is_set() {
        behavior_defaults(&mut spec.behavior());
    }
}

/// Adds the wish that processors are so busy, in percent of what pods ask for.
pub(in crate::groups::autoscaling) fn push_cpu_metric(spec: &mut HorizontalPodAutoscalerSpecMut<'_>, utilization: i64) {
    spec.metrics().push_with(|metric| {
        metric.type_().set("Resource");
        metric.resource().name().set("cpu");
        metric.resource().target().type_().set("Utilization");
        metric.resource().target().average_utilization().set(utilization);
    });
}

/// Adds the default metric where there is none.
pub(in crate::groups::autoscaling) fn ensure_metric(spec: &mut HorizontalPodAutoscalerSpecMut<'_>) {
    if spec.view().metrics().is_empty() {
        push_cpu_metric(spec, CPU_UTILIZATION);
    }
}

/// Up as fast as need be, down as slowly as the controller does anyway.
fn behavior_defaults(behavior: &mut HorizontalPodAutoscalerBehaviorMut<'_>) {
    behavior.scale_up().stabilization_window_seconds().set_default(0_i64);
    rules_defaults(&mut behavior.scale_up(), &[("Pods", 4), ("Percent", 100)]);
    rules_defaults(&mut behavior.scale_down(), &[("Percent", 100)]);
}

fn rules_defaults(rules: &mut HPAScalingRulesMut<'_>, policies: &[(&str, i64)]) {
    rules.select_policy().set_default("Max");
    if rules.view().policies().is_set() {
        return;
    }
    for &(kind, value) in policies {
        rules.policies().push_with(|policy| {
            policy.type_().set(kind);
            policy.value().set(value);
            policy.period_seconds().set(15_i64);
        });
    }
}

/// The row of an object of this version.
pub(in crate::groups::autoscaling) fn cells(autoscaler: &Object) -> Vec<Cell> {
    let spec = HorizontalPodAutoscaler::of(autoscaler).spec();
    let target = spec.scale_target_ref();
    let min = spec.min_replicas().map_or("<unset>".to_owned(), |min| min.to_string());
    vec![
        Cell::Str(format!("{}/{}", target.kind(), target.name())),
        targets::cell(autoscaler).into(),
        min.into(),
        spec.max_replicas().into(),
        HorizontalPodAutoscaler::of(autoscaler).status().current_replicas().into(),
    ]
}

fn check_status_update(new: &Object, _: &Object, errors: &mut Errors) {
    // Version 1 is checked by this too.
    let status = HorizontalPodAutoscaler::like(new).status();
    let path = Path::STATUS;
    for (field, count) in
        [("currentReplicas", status.current_replicas()), ("desiredReplicas", status.desired_replicas())]
    {
        check_not_negative(count, &path.field(field), errors);
    }
}
