//! Validation of shared counters, per-device node selection and binding conditions.

use apimachinery::{
    names,
    validation::{Errors, Path, Value},
    value::Node,
    view::{
        Entries, View as _,
        core::v1::NodeSelector,
        resource::v1::{Counter, Device, ResourceSliceSpec},
    },
};

use crate::groups::core::v1::pod_spec::check_node_selector;

const COUNTERS_MAX: usize = 32;
const CONDITIONS_MAX: usize = 4;

/// Checks sets of counters, or what a device takes of them; `field` has the name of a set.
pub(super) fn check_counters<'a>(
    sets: &[(&str, Entries<'a, Counter<'a>>)],
    field: &str,
    max: usize,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    if sets.len() > max {
        errors.too_many(path, sets.len(), max);
        return;
    }
    for (index, &(name, counters)) in sets.iter().enumerate() {
        let path = path.index(index);
        errors.check_required(&path.field(field), name, names::dns1123_label);
        if sets.iter().take(index).any(|(before, _)| *before == name) {
            errors.duplicate(&path, name);
        }
        let path = path.field("counters");
        match counters.len() {
            0 => errors.required(&path, ""),
            count if count > COUNTERS_MAX => errors.too_many(&path, count, COUNTERS_MAX),
            _ => {
                for key in counters.keys() {
                    errors.check(&path, key, names::dns1123_label);
                }
            }
        }
    }
}

/// Checks from where a device can be used; `wanted` says that its slice leaves this to each device.
pub(super) fn check_place(device: Device<'_>, wanted: bool, path: &Path<'_>, errors: &mut Errors) {
    if !wanted {
        if device.node_name().is_some() || device.node_selector().is_set() || device.all_nodes().is_some() {
            let detail = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
            errors.invalid(path, Value::text("null"), detail);
        }
        return;
    }
    let told = places(ResourceSliceSpec::like(device), "must not be empty", path, errors);
    let detail = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
    match told.len() {
        0 => errors.required(path, detail),
        1 => {}
        _ => errors.invalid(path, format!("{{{}}}", told.join(", ")), detail),
    }
}

/// Checks the places that a device or a slice names, and gives the fields that say where. `empty` is said of a node
/// without a name.
pub(super) fn places(holder: ResourceSliceSpec<'_>, empty: &str, path: &Path<'_>, errors: &mut Errors) -> Vec<String> {
    let mut told = vec![];
    match holder.node_name() {
        None => {}
        Some("") => errors.invalid(&path.field("nodeName"), "", empty),
        Some(node) => {
            errors.check(&path.field("nodeName"), node, names::dns1123_subdomain);
            told.push("`nodeName`".to_owned());
        }
    }
    if let Some(selector) = holder.node_selector().as_node() {
        check_selector(selector, &path.field("nodeSelector"), errors);
        told.push("`nodeSelector`".to_owned());
    }
    for (field, flag) in
        [("allNodes", holder.all_nodes()), ("perDeviceNodeSelection", holder.per_device_node_selection())]
    {
        match flag {
            None => {}
            Some(false) => errors.invalid(&path.field(field), false, "must be either unset or set to true"),
            Some(true) => told.push(format!("`{field}`")),
        }
    }
    told
}

/// Checks a selector of nodes that is put together with others, for which it has to have one term.
fn check_selector(selector: &Node, path: &Path<'_>, errors: &mut Errors) {
    check_node_selector(selector, path, errors);
    let terms = NodeSelector::of(selector).node_selector_terms();
    if terms.len() != 1 {
        errors.invalid(&path.field("nodeSelectorTerms"), terms.shown(), "must have exactly one node selector term");
    }
}

/// Checks the conditions that a device has to have, and those that it may not have, before a pod is bound.
pub(super) fn check_conditions(device: Device<'_>, path: &Path<'_>, errors: &mut Errors) {
    let wanted = device.binding_conditions();
    let failing = device.binding_failure_conditions();
    for (field, list) in [("bindingConditions", wanted), ("bindingFailureConditions", failing)] {
        let path = path.field(field);
        if list.len() > CONDITIONS_MAX {
            errors.too_many(&path, list.len(), CONDITIONS_MAX);
            continue;
        }
        for (index, name) in list.iter().enumerate() {
            errors.check(&path.index(index), name, names::qualified_name);
            if list.iter().take(index).any(|before| before == name) {
                errors.duplicate(&path.index(index), name);
            }
            if field == "bindingFailureConditions" && wanted.contains(name) {
                let detail = "bindingFailureConditions must not overlap with bindingConditions";
                errors.invalid(&path.index(index), name, detail);
            }
        }
    }
    match (wanted.is_empty(), failing.is_empty()) {
        (true, false) => {
            let detail = "bindingConditions are required to use bindingFailureConditions";
            errors.invalid(&path.field("bindingConditions"), Value::text("null"), detail);
        }
        (false, true) => {
            let detail = "bindingFailureConditions are required to use bindingConditions";
            errors.invalid(&path.field("bindingFailureConditions"), Value::text("null"), detail);
        }
        _ => {}
    }
}
