//! Conversion between v2 and v1.

use apimachinery::{
    codec::json::{self, Options},
    schema::{Type, types},
    value::{Node, Struct},
    view::{
        Any, Place, View as _,
        autoscaling::{v1, v2},
    },
};
use serde_json::Value;

use super::metrics::{self, Half};
use super::{BEHAVIOR, CONDITIONS, CURRENT_METRICS, METRICS, present, set_in};
use crate::strategy::copy_field;

pub(super) fn from_v2(stored: Struct) -> Struct {
    let stored = v2::HorizontalPodAutoscaler::of(&stored);
    let mut out = Struct::new(&types::AUTOSCALING_V1_HORIZONTAL_POD_AUTOSCALER);
    let mut served = v1::HorizontalPodAutoscaler::edit(&mut out);
    copy_shared(&mut served, *stored);
    let metrics = stored.spec().metrics();
    let utilization = metrics.iter().find_map(target_cpu);
    if let Some(utilization) = utilization {
        served.spec().target_cpu_utilization_percentage().set(utilization);
    }
    let current = stored.status().current_metrics();
    if let Some(utilization) = current.iter().rev().find_map(current_cpu) {
        served.status().current_cpu_utilization_percentage().set(utilization);
    }
    let others: Vec<Value> = metrics
        .iter()
        .filter(|metric| target_cpu(*metric).is_none())
        .map(|metric| metrics::flat(&metric.to_json(), Half::Wish))
        .collect();
    let current: Vec<Value> = current.iter().map(|metric| metrics::flat(&metric.to_json(), Half::Status)).collect();
    let conditions: Vec<Value> = stored.status().conditions().iter().map(|condition| condition.to_json()).collect();
    for (name, list) in [(METRICS, others), (CURRENT_METRICS, current), (CONDITIONS, conditions)] {
        set_in(&mut out, name, (!list.is_empty()).then(|| Value::from(list).to_string()));
    }
    let behavior =
        stored.spec().behavior().present().map(|behavior| metrics::capitalized(&behavior.to_json()).to_string());
    set_in(&mut out, BEHAVIOR, behavior);
    out
}

pub(super) fn to_v2(served: Struct) -> Struct {
    let served = v1::HorizontalPodAutoscaler::of(&served);
    let mut out = Struct::new(&types::AUTOSCALING_V2_HORIZONTAL_POD_AUTOSCALER);
    copy_shared(&mut v1::HorizontalPodAutoscaler::edit(&mut out), *served);
    // An annotation that cannot be read says nothing; upstream does not mind either.
    let mut annotation = |name: &str| -> Option<Value> {
        let text = served.metadata().annotations().get(name)?;
        set_in(&mut out, name, None);
        serde_json::from_str(text).ok()
    };
    let (others, behavior) = (annotation(METRICS), annotation(BEHAVIOR));
    let (current, conditions) = (annotation(CURRENT_METRICS), annotation(CONDITIONS));
    let mut stored = v2::HorizontalPodAutoscaler::edit(&mut out);
    let mut spec = stored.spec();
    if let Some(utilization) = served.spec().target_cpu_utilization_percentage() {
        present::push_cpu_metric(&mut spec, utilization);
    }
    let nested = |list: Option<Value>, half: Half| -> Option<Value> {
        Some(list?.as_array()?.iter().map(|metric| metrics::nested(metric, half)).collect())
    };
    for metric in read_all(v2::MetricSpec::TYPE, nested(others, Half::Wish)) {
        spec.metrics().push(metric);
    }
    present::ensure_metric(&mut spec);
    if let Some(behavior) = behavior.and_then(|behavior| {
        read(&types::AUTOSCALING_V2_HORIZONTAL_POD_AUTOSCALER_BEHAVIOR, &metrics::uncapitalized(&behavior))
    }) {
        spec.behavior().set(behavior);
    }
    status_to_v2(&mut stored.status(), served, nested(current, Half::Status), conditions);
    out
}

fn status_to_v2(
    status: &mut v2::HorizontalPodAutoscalerStatusMut<'_>,
    served: v1::HorizontalPodAutoscaler<'_>,
    current: Option<Value>,
    conditions: Option<Value>,
) {
    let utilization = served.status().current_cpu_utilization_percentage();
    if current.is_none() && conditions.is_none() && utilization.is_none() {
        return;
    }
    status.make_struct();
    for condition in read_all(v2::HorizontalPodAutoscalerCondition::TYPE, conditions) {
        status.conditions().push(condition);
    }
    match (current, utilization) {
        // The annotation knows more than the field.
        (Some(current), _) => {
            for metric in read_all(v2::MetricStatus::TYPE, Some(current)) {
                status.current_metrics().push(metric);
            }
        }
        (None, Some(utilization)) => status.current_metrics().push_with(|metric| {
            metric.type_().set("Resource");
            metric.resource().name().set("cpu");
            metric.resource().current().average_utilization().set(utilization);
        }),
        (None, None) => {}
    }
}

/// The utilization that a metric aims at, if it is one of CPU.
fn target_cpu(metric: v2::MetricSpec<'_>) -> Option<i64> {
    let is_cpu = metric.type_() == "Resource" && metric.resource().name() == "cpu";
    metric.resource().target().average_utilization().filter(|_| is_cpu)
}

fn current_cpu(metric: v2::MetricStatus<'_>) -> Option<i64> {
    let is_cpu = metric.type_() == "Resource" && metric.resource().name() == "cpu";
    metric.resource().current().average_utilization().filter(|_| is_cpu)
}

/// Copies what both versions have in common. Either side may be of either version.
fn copy_shared(out: &mut v1::HorizontalPodAutoscalerMut<'_>, from: Any<'_>) {
    let from = v1::HorizontalPodAutoscaler::like(from);
    out.metadata().copy_from(*from.metadata());
    copy_scalars(&mut out.spec(), *from.spec());
    copy_scalars(&mut out.spec().scale_target_ref(), *from.spec().scale_target_ref());
    copy_scalars(&mut out.status(), *from.status());
}

/// Copies the numbers and strings that the type of `out` also has a field for.
fn copy_scalars(out: &mut Place<'_>, from: Any<'_>) {
    let Some(from) = from.as_struct() else { return };
    let out = out.make_struct();
    for (field, _) in from.iter().filter(|(_, value)| matches!(value, Node::Int(_) | Node::Str(_))) {
        copy_field(out, from, field.name);
    }
}

/// The items of a list that can be read as `ty`.
fn read_all(ty: Type, items: Option<Value>) -> Vec<Struct> {
    items.iter().filter_map(Value::as_array).flatten().filter_map(|item| read(ty, item)).collect()
}

fn read(ty: Type, value: &Value) -> Option<Struct> {
    json::decode_struct(ty, value.to_string().as_bytes(), Options::LENIENT).ok().map(|(read, _)| read)
}
