//! `ResourceSlice`: some of a driver's devices, and the nodes that can use them.

use apimachinery::{
    names,
    object::Object,
    schema::types,
    validation::{Errors, Path},
    view::{
        List, View as _,
        resource::v1::{Device, ResourceSlice, ResourceSliceSpec},
    },
};

use super::device_claim::check_distinct;
use super::{device, sharing};
use crate::groups::immutable;
use crate::meta::check_unchanged;
use crate::strategy::{Generation, Kind, Scope, SelectableField, field_paths};
use crate::table::{Cell, age_column, column, name_column};

/// Half as many if there is more to them.
const DEVICES_MAX: usize = 128;
const COUNTER_SETS_MAX: usize = 8;

const FIELDS: [SelectableField; 3] = [
    SelectableField::text("spec.driver"),
    SelectableField::text("spec.nodeName"),
    SelectableField::text("spec.pool.name"),
];

/// The kind.
pub static KIND: Kind = Kind {
    plural: "resourceslices",
    scope: Scope::Cluster,
    selectable: &FIELDS,
    field_paths: &field_paths(&FIELDS),
    columns: &[
        name_column(),
        column("Node", "The node that has the devices."),
        column("Driver", "The driver that manages the devices."),
        column("Pool", "The pool the devices are in."),
        age_column(),
    ],
    cells,
    generation: Generation::Spec,
    check,
    check_update,
    ..Kind::BASE.for_type(&types::RESOURCE_V1_RESOURCE_SLICE)
};

fn cells(slice: &Object) -> Vec<Cell> {
    let spec = ResourceSlice::like(slice).spec();
    vec![spec.node_name().unwrap_or_default().into(), spec.driver().into(), spec.pool().name().into()]
}

fn check(slice: &Object, errors: &mut Errors) {
    let spec = ResourceSlice::like(slice).spec();
    let path = Path::SPEC;
    names::check_csi_driver_name(spec.driver(), &path.field("driver"), errors);
    check_pool(spec, &path.field("pool"), errors);
    check_place(spec, &path, errors);
    let devices = spec.devices();
    if !devices.is_empty() && !spec.shared_counters().is_empty() {
        errors.invalid(&path, "", "only one of `sharedCounters` or `devices` is allowed");
    }
    check_devices(spec, devices, &path.field("devices"), errors);
    let sets: Vec<_> = spec.shared_counters().iter().map(|set| (set.name(), set.counters())).collect();
    sharing::check_counters(&sets, "name", COUNTER_SETS_MAX, &path.field("sharedCounters"), errors);
}

fn check_devices(spec: ResourceSliceSpec<'_>, devices: List<'_, Device<'_>>, path: &Path<'_>, errors: &mut Errors) {
    let has_more = |device: Device<'_>| !device.taints().is_empty() || device.consumes_counters().is_set();
    let max = if devices.iter().any(has_more) { DEVICES_MAX / 2 } else { DEVICES_MAX };
    if devices.len() > max {
        errors.too_many(path, devices.len(), max);
        return;
    }
    for (path, device) in path.items(devices) {
        device::check(device, &path, errors);
    }
    check_distinct(devices.iter().map(Device::name), path, errors);
    let places = spec.per_device_node_selection() == Some(true);
    for (path, device) in path.items(devices) {
        sharing::check_place(device, places, &path, errors);
    }
}

fn check_pool(spec: ResourceSliceSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    device::check_pool_name(spec.pool().name(), &path.field("name"), errors);
    let count = spec.pool().resource_slice_count();
    if count <= 0 {
        errors.invalid(&path.field("resourceSliceCount"), count, "must be greater than zero");
    }
    let generation = spec.pool().generation();
    if generation < 0 {
        errors.invalid(&path.field("generation"), generation, "must be greater than or equal to zero");
    }
}

fn check_place(spec: ResourceSliceSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let empty = "must be either unset or set to a non-empty string";
    let given = sharing::places(spec, empty, path, errors);
    let needed = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
    match given.len() {
        0 => errors.required(path, needed),
        1 => {}
        _ => {
            errors.invalid(path, format!("{{{}}}", given.join(", ")), format!("{needed}, but multiple fields are set"));
        }
    }
}

fn check_update(new: &Object, old: &Object, errors: &mut Errors) {
    let new = ResourceSlice::like(new).spec();
    let old = ResourceSlice::like(old).spec();
    let path = Path::SPEC;
    immutable::check_text(new.pool().name(), old.pool().name(), &path.field("pool").field("name"), errors);
    immutable::check_text(new.driver(), old.driver(), &path.field("driver"), errors);
    check_unchanged(new.node_name(), old.node_name(), &path.field("nodeName"), errors);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::kinds::testing::{check_all, row, update_errors};

    fn slice(rest: &str) -> String {
        format!("spec: {{driver: a.b, pool: {{name: p, resourceSliceCount: 1}}, {rest}}}")
    }

    #[test]
    fn mistakes_are_told_with_their_paths() {
        check_all(&[
            (&KIND, &slice("nodeName: n1, devices: [{name: d, attributes: {model: {string: x}}}]"), &[]),
            (
                &KIND,
                "spec: {}",
                &[
                    "spec.driver: Required value",
                    "spec.driver: Invalid value: \"\": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')",
                    "spec.pool.name: Required value",
                    "spec.pool.resourceSliceCount: Invalid value: 0: must be greater than zero",
                    "spec: Required value: exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required",
                ],
            ),
            (
                &KIND,
                &slice(
                    "nodeName: n1, allNodes: true, devices: [{name: d}, {name: d, attributes: {v: {version: x}}, capacity: {c: {value: 1, requestPolicy: {}}}}]",
                ),
                &[
                    "spec: Invalid value: \"{`nodeName`, `allNodes`}\": exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required, but multiple fields are set",
                    "spec.devices[1].attributes[v].version: Invalid value: \"x\": must be a string compatible with semver.org spec 2.0.0",
                    "spec.devices[1].capacity[c].requestPolicy: Forbidden: allowMultipleAllocations must be true",
                    "spec.devices[1]: Duplicate value: \"d\"",
                ],
            ),
            (
                &KIND,
                &slice(
                    "nodeSelector: {nodeSelectorTerms: []}, devices: [{name: d, attributes: {A.b/c: {string: x}, a/b/c: {int: 1}}}]",
                ),
                &[
                    "spec.nodeSelector.nodeSelectorTerms: Required value: must have at least one node selector term",
                    "spec.nodeSelector.nodeSelectorTerms: Invalid value: null: must have exactly one node selector term",
                    "spec.devices[0].attributes[a/b/c]: Invalid value: \"a/b/c\": must not contain more than one slash",
                ],
            ),
            (
                &KIND,
                &slice(
                    "perDeviceNodeSelection: true, devices: [{name: d, nodeName: n1}, {name: e, allNodes: true, nodeName: n1}, {name: f, consumesCounters: [{counterSet: s}], bindingConditions: [a]}]",
                ),
                &[
                    "spec.devices[2].consumesCounters[0].counters: Required value",
                    "spec.devices[2].bindingFailureConditions: Invalid value: null: bindingFailureConditions are required to use bindingConditions",
                    "spec.devices[1]: Invalid value: \"{`nodeName`, `allNodes`}\": exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to true in the ResourceSlice spec",
                    "spec.devices[2]: Required value: exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to true in the ResourceSlice spec",
                ],
            ),
        ]);
        assert_eq!(
            update_errors(&KIND, &slice("nodeName: n1"), &slice("nodeName: m")),
            ["spec.nodeName: Invalid value: \"m\": field is immutable"]
        );
        assert_eq!(row(&KIND, &slice("nodeName: n1")), "web | n1 | a.b | p | <unknown>");
    }
}
