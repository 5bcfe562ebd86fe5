//! Validation of the policy by which the scheduler rounds up a request for part of a shared device's capacity.

use apimachinery::{
    quantity::Quantity,
    validation::{Errors, Path},
    view::{
        Any, View as _,
        resource::v1::{CapacityRequestPolicyRange, DeviceCapacity},
    },
};

const VALUES_MAX: usize = 10;

pub(super) fn check(capacity: DeviceCapacity<'_>, path: &Path<'_>, errors: &mut Errors) {
    let policy = capacity.request_policy();
    let values: Vec<Quantity> = policy.valid_values().iter().filter_map(Any::as_quantity).collect();
    let total = capacity.value().as_quantity().unwrap_or_default();

    match (values.is_empty(), policy.valid_range().present(), policy.default().as_quantity()) {
        (true, None, _) => {}
        (false, Some(_), _) => errors.forbidden(path, "may have only one of validValues and validRange"),
        (_, _, None) => errors.required(&path.field("default"), "required with validValues or validRange"),
        (false, None, Some(default)) => check_values(&values, default, total, &path.field("validValues"), errors),
        (true, Some(range), Some(default)) => check_range(range, default, total, &path.field("validRange"), errors),
    }
}

fn check_values(values: &[Quantity], default: Quantity, total: Quantity, path: &Path<'_>, errors: &mut Errors) {
    errors.check_count(path, values.len(), VALUES_MAX);
    if !values.is_sorted_by(|smaller, larger| smaller < larger) {
        errors.forbidden(path, "must be in ascending order, without duplicates");
    }
    if values.iter().any(|value| *value > total) {
        errors.forbidden(path, format!("must not exceed the capacity of {total}"));
    }
    if !values.contains(&default) {
        errors.forbidden(path, format!("must include the default of {default}"));
    }
}

fn check_range(
    range: CapacityRequestPolicyRange<'_>,
    default: Quantity,
    total: Quantity,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let Some(min) = range.min().as_quantity() else { return errors.required(&path.field("min"), "") };
    let max = range.max().as_quantity().unwrap_or(default);
    if ![Quantity::ZERO, min, default, max].is_sorted() {
        errors.forbidden(path, "must have 0 <= min <= default <= max");
    }
    if range.max().as_quantity().unwrap_or(min) > total {
        errors.forbidden(path, format!("must not exceed the capacity of {total}"));
    }

    let Some(step) = range.step().as_quantity() else { return };
    let is_reached = |amount: Quantity| (amount - min).nano_value() % step.nano_value() == 0;
    if step.sign() <= 0 || min + step > total || !is_reached(default) || !is_reached(max) {
        let detail = "must be positive, fit into the capacity above min, and lead from min to default and to max";
        errors.invalid(&path.field("step"), step.to_string(), detail);
    }
}

#[cfg(test)]
mod tests {
    use crate::groups::kinds::testing::errors;
    use crate::groups::resource::v1::resource_slice::KIND;

    #[test]
    fn a_policy_fits_its_capacity_and_its_default() {
        for (policy, want) in [
            ("{}", ""),
            ("{default: 2, validValues: [2, 8]}", ""),
            ("{default: 3, validRange: {min: 1, max: 7, step: 2}}", ""),
            ("{default: 1500m, validRange: {min: 0, step: 500m}}", ""),
            ("{default: 2, validValues: [2], validRange: {min: 1}}", "only one of"),
            ("{validValues: [2]}", "default: Required"),
            ("{default: 2, validValues: [4, 2]}", "ascending"),
            ("{default: 2, validValues: [2, 9]}", "capacity of 8"),
            ("{default: 3, validValues: [2]}", "default of 3"),
            ("{default: 2, validRange: {max: 4}}", "min: Required"),
            ("{default: 2, validRange: {min: -1}}", "0 <= min"),
            ("{default: 5, validRange: {min: 1, max: 4}}", "default <= max"),
            ("{default: 2, validRange: {min: 1, max: 9}}", "capacity of 8"),
            ("{default: 2, validRange: {min: 2, step: 0}}", "step: Invalid"),
            ("{default: 2, validRange: {min: 2, step: 7}}", "step: Invalid"),
            ("{default: 3, validRange: {min: 2, step: 2}}", "step: Invalid"),
        ] {
            let capacity = format!("{{c: {{value: 8, requestPolicy: {policy}}}}}");
            let device = format!("{{name: d, allowMultipleAllocations: true, capacity: {capacity}}}");
            let spec = "driver: a.b, nodeName: n1, pool: {name: p, resourceSliceCount: 1}";
            let found = errors(&KIND, &format!("spec: {{{spec}, devices: [{device}]}}"));

            assert_eq!(found.len(), usize::from(!want.is_empty()), "{policy}: {found:?}");
            assert!(found.concat().contains(want), "{policy}: {found:?}");
        }
    }
}
