//! `HorizontalPodAutoscaler` v1, which supports only CPU: a view of v2. Other fields are kept in upstream's
//! annotations.

use apimachinery::{
    object::Object,
    schema::types,
    value::Struct,
    view::{Unstructured, View as _, autoscaling::v1::HorizontalPodAutoscaler},
};

use crate::groups::autoscaling::v2::horizontal_pod_autoscaler as present;
use crate::strategy::{Conversion, Kind};

mod conversion;
mod metrics;

/// Annotations for what version 1 cannot say of the wish.
const WISH: [&str; 2] = [METRICS, BEHAVIOR];
/// Annotations for what version 1 cannot say of the status.
const STATUS: [&str; 2] = [CURRENT_METRICS, CONDITIONS];
const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";
const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";

/// The kind.
pub static KIND: Kind = Kind {
    short_names: present::KIND.short_names,
    categories: present::KIND.categories,
    ty: &types::AUTOSCALING_V1_HORIZONTAL_POD_AUTOSCALER,
    conversion: Some(Conversion { from_stored: conversion::from_v2, to_stored: conversion::to_v2 }),
    cells: |autoscaler| present::cells(&KIND.to_stored(autoscaler.clone())),
    defaults: |autoscaler| {
        let measures_more = HorizontalPodAutoscaler::of(&*autoscaler).metadata().annotations().contains_key(METRICS);
        let mut autoscaler = HorizontalPodAutoscaler::edit(autoscaler);
        let mut spec = autoscaler.spec();
        spec.min_replicas().set_default(1_i64);
        if !measures_more {
            spec.target_cpu_utilization_percentage().set_default(present::CPU_UTILIZATION);
        }
    },
    on_create: |autoscaler| STATUS.iter().for_each(|name| set_annotation(autoscaler, name, None)),
    on_update: |new, old| keep(&STATUS, new, old),
    on_status_update: |new, old| keep(&WISH, new, old),
    // Everything is checked as it is stored, so the paths in errors are those of version 2.
    check: |autoscaler, errors| (present::KIND.check)(&KIND.to_stored(autoscaler.clone()), errors),
    ..Kind::view(&present::KIND, "autoscaling", "v1")
};

/// Makes annotations what they are in `old`: they belong to the other half of the object.
fn keep(names: &[&str], new: &mut Object, old: &Object) {
    for name in names {
        set_annotation(new, name, old.annotation(name).map(str::to_owned));
    }
}

fn set_annotation(object: &mut Object, name: &str, value: Option<String>) {
    set_in(&mut object.body, name, value);
}

/// Sets or removes an annotation, and leaves no empty map behind.
fn set_in(body: &mut Struct, name: &str, value: Option<String>) {
    let mut object = Unstructured::edit(body);
    let mut metadata = object.metadata();
    match value {
        Some(value) => metadata.annotations().insert(name, value),
        None => metadata.annotations().remove(name),
    }
    if metadata.view().annotations().is_empty() {
        metadata.annotations().unset();
    }
}

#[cfg(test)]
mod tests;
