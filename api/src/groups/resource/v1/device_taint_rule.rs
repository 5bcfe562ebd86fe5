//! `DeviceTaintRule`: puts a taint on all devices it selects.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{View as _, resource::v1::DeviceTaintRule},
};

use super::device;
use crate::groups::conditions;
use crate::meta::check_ratcheted;
use crate::strategy::{Generation, Kind, Scope, Subresource};

const CONDITIONS_MAX: usize = 8;

/// The kind.
pub static KIND: Kind = Kind {
    plural: "devicetaintrules",
    scope: Scope::Cluster,
    subresources: &[Subresource::STATUS],
    generation: Generation::Spec,
    check,
    check_status_update: |new, old, errors| check_ratcheted(new, old, check_status, errors),
    ..Kind::BASE.for_type(&types::RESOURCE_V1_DEVICE_TAINT_RULE)
};

fn check(rule: &Object, errors: &mut Errors) {
    let spec = DeviceTaintRule::of(rule).spec();
    let path = Path::SPEC;
    if let Some(selector) = spec.device_selector().present() {
        let path = path.field("deviceSelector");
        if let Some(driver) = selector.driver() {
            names::check_csi_driver_name(driver, &path.field("driver"), errors);
        }
        if let Some(pool) = selector.pool() {
            device::check_pool_name(pool, &path.field("pool"), errors);
        }
        errors.check_if_set(&path.field("device"), selector.device(), names::dns1123_label);
    }
    match spec.taint().present() {
        Some(taint) => device::check_taint(taint, &path.field("taint"), errors),
        None => errors.required(&path.field("taint"), ""),
    }
}

fn check_status(rule: &Object, errors: &mut Errors) {
    let count = DeviceTaintRule::of(rule).status().conditions().len();
    errors.check_count(&Path::STATUS.field("conditions"), count, CONDITIONS_MAX);
    conditions::check(rule, errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, created};

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, "spec: {deviceSelector: {driver: a.b, pool: p/q}, taint: {key: a, effect: NoExecute}}", &[]),
            (&KIND, "spec: {}", &["spec.taint: Required value"]),
            (
                &KIND,
                "spec: {deviceSelector: {driver: ''}, taint: {effect: Sometimes}}",
                &[
                    "spec.deviceSelector.driver: Required value",
                    "spec.deviceSelector.driver: Invalid value: \"\": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')",
                    "spec.taint.key: Required value: name part must be non-empty",
                    "spec.taint.effect: Unsupported value: \"Sometimes\": supported values: \"NoExecute\", \"NoSchedule\", \"None\"",
                ],
            ),
        ]);
        assert_eq!(created(&KIND, "spec: {}").generation(), 1);
    }
}
