//! Validation of shared counters, per-device node selection and binding conditions.

use crate::core::v1::pod_spec::check_node_selector;
use crate::meta::shown;
use crate::names;
use crate::validation::{Errors, Path, Value};
use crate::value::{Map, Node};

const COUNTERS_MAX: usize = 32;
const CONDITIONS_MAX: usize = 4;
/// The ways of saying where one device can be used from.
const PLACES: [&str; 3] = ["nodeName", "nodeSelector", "allNodes"];

/// Checks sets of counters, or what a device takes of them; `field` has the name of a set.
pub(super) fn check_counters(sets: &[Node], field: &str, max: usize, path: &Path<'_>, errors: &mut Errors) {
    if sets.len() > max {
        errors.too_many(path, sets.len(), max);
        return;
    }
    for (index, set) in sets.iter().enumerate() {
        let path = path.index(index);
        let name = set.str_at(field);
        if name.is_empty() {
            errors.required(&path.field(field), "");
        } else {
            errors.invalid_each(&path.field(field), name, names::dns1123_label(name));
        }
        if sets[..index].iter().any(|before| before.str_at(field) == name) {
            errors.duplicate(&path, name);
        }
        let counters = set.get("counters").and_then(Node::as_map);
        let path = path.field("counters");
        match counters.map_or(0, Map::len) {
            0 => errors.required(&path, ""),
            count if count > COUNTERS_MAX => errors.too_many(&path, count, COUNTERS_MAX),
            _ => {
                for (key, _) in counters.into_iter().flat_map(Map::iter) {
                    errors.invalid_each(&path, key, names::dns1123_label(key));
                }
            }
        }
    }
}

/// Checks from where a device can be used; `wanted` says that its slice leaves this to each device.
pub(super) fn check_place(device: &Node, wanted: bool, path: &Path<'_>, errors: &mut Errors) {
    if !wanted {
        if PLACES.iter().any(|field| device.get(field).is_some()) {
            let detail = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
            errors.invalid(path, Value::text("null"), detail);
        }
        return;
    }
    let told = places(device, &PLACES, "must not be empty", path, errors);
    let detail = "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when `perDeviceNodeSelection` is set to true in the ResourceSlice spec";
    match told.len() {
        0 => errors.required(path, detail),
        1 => {}
        _ => errors.invalid(path, format!("{{{}}}", told.join(", ")), detail),
    }
}

/// Checks the places that a device or a slice names, and gives the fields that say where. `empty` is said of a node
/// without a name.
pub(super) fn places(holder: &Node, fields: &[&str], empty: &str, path: &Path<'_>, errors: &mut Errors) -> Vec<String> {
    let mut told = vec![];
    for field in fields {
        let path = path.field(field);
        match holder.get(field) {
            None => continue,
            Some(Node::Bool(false)) => {
                errors.invalid(&path, false, "must be either unset or set to true");
                continue;
            }
            Some(Node::Str(node)) if node.is_empty() => {
                errors.invalid(&path, "", empty);
                continue;
            }
            Some(Node::Str(node)) => errors.invalid_each(&path, node, names::dns1123_subdomain(node)),
            Some(selector @ Node::Struct(_)) => check_selector(selector, &path, errors),
            Some(_) => {}
        }
        told.push(format!("`{field}`"));
    }
    told
}

/// Checks a selector of nodes that is put together with others, for which it has to have one term.
fn check_selector(selector: &Node, path: &Path<'_>, errors: &mut Errors) {
    check_node_selector(selector, path, errors);
    if selector.items_at("nodeSelectorTerms").len() != 1 {
        let terms = shown(selector.get("nodeSelectorTerms"));
        errors.invalid(&path.field("nodeSelectorTerms"), terms, "must have exactly one node selector term");
    }
}

/// Checks the conditions that a device has to have, and those that it may not have, before a pod is bound.
pub(super) fn check_conditions(device: &Node, path: &Path<'_>, errors: &mut Errors) {
    let [wanted, failing] = ["bindingConditions", "bindingFailureConditions"].map(|field| device.items_at(field));
    for (field, list) in [("bindingConditions", wanted), ("bindingFailureConditions", failing)] {
        let path = path.field(field);
        if list.len() > CONDITIONS_MAX {
            errors.too_many(&path, list.len(), CONDITIONS_MAX);
            continue;
        }
        for (index, name) in list.iter().filter_map(Node::as_str).enumerate() {
            errors.invalid_each(&path.index(index), name, names::qualified_name(name));
            if list[..index].iter().any(|before| before.as_str() == Some(name)) {
                errors.duplicate(&path.index(index), name);
            }
            if field == "bindingFailureConditions" && wanted.iter().any(|other| other.as_str() == Some(name)) {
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
