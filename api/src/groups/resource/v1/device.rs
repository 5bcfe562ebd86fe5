//! Devices: names, attributes, taints, tolerations.

use apimachinery::{
    names,
    validation::{Errors, Path},
    view::resource::v1::{Device, DeviceAttribute, DeviceTaint, DeviceToleration},
};

use super::{request_policy, sharing};
use crate::groups::core::v1::pod_spec::check_choice;

const EFFECTS: [&str; 3] = ["NoExecute", "NoSchedule", "None"];
const IDENTIFIER_MAX: usize = 32;
const VALUE_MAX: usize = 64;
const TAINTS_MAX: usize = 16;
const ATTRIBUTES_MAX: usize = 32;
const CONSUMED_MAX: usize = 2;
const POOL_NAME_MAX: usize = 253;

/// Checks the name of an attribute or a capacity: a C identifier, with the domain of who defines it before it.
pub(super) fn check_qualified_name(name: &str, with_domain: bool, path: &Path<'_>, errors: &mut Errors) {
    let (domain, identifier) = match name.split_once('/') {
        Some((_, rest)) if rest.contains('/') => {
            return errors.invalid(path, name, "must not contain more than one slash");
        }
        Some((domain, identifier)) => (Some(domain), identifier),
        None => (None, name),
    };
    match domain {
        Some("") => errors.required(path, "the domain must not be empty"),
        Some(domain) => names::check_csi_driver_name(domain, path, errors),
        None => {}
    }
    if domain.is_some() && identifier.is_empty() {
        errors.required(path, "the name must not be empty");
        return;
    }
    errors.check_length(path, identifier.len(), IDENTIFIER_MAX);
    errors.check(path, identifier, names::c_identifier);
    if with_domain && domain.is_none() {
        errors.invalid(path, name, "a fully qualified name must be a domain and a name separated by a slash");
    }
}

/// Checks the name of a pool: DNS subdomains, separated by slashes.
pub(super) fn check_pool_name(name: &str, path: &Path<'_>, errors: &mut Errors) {
    if name.is_empty() {
        return errors.required(path, "");
    }
    errors.check_length(path, name.len(), POOL_NAME_MAX);
    for part in name.split('/') {
        errors.check(path, part, names::dns1123_subdomain);
    }
}

/// Checks a taint.
pub(super) fn check_taint(taint: DeviceTaint<'_>, path: &Path<'_>, errors: &mut Errors) {
    let (key, value) = (taint.key(), taint.value());
    if key.is_empty() {
        errors.required(&path.field("key"), "name part must be non-empty");
    } else {
        errors.check(&path.field("key"), key, names::qualified_name);
    }
    errors.check(&path.field("value"), value, names::label_value);
    check_choice(taint.effect(), &EFFECTS, &path.field("effect"), errors);
}

/// Checks a toleration of taints.
pub(super) fn check_toleration(toleration: DeviceToleration<'_>, path: &Path<'_>, errors: &mut Errors) {
    let key = toleration.key();
    let value = toleration.value();
    let effect = toleration.effect();
    errors.check_unless_empty(&path.field("key"), key, names::qualified_name);
    match toleration.operator() {
        "Exists" if !value.is_empty() => {
            errors.invalid(&path.field("value"), value, "must be empty for operator `Exists`");
        }
        "Equal" => errors.check(&path.field("value"), value, names::label_value),
        "Exists" => {}
        other => check_choice(other, &["Equal", "Exists"], &path.field("operator"), errors),
    }
    if !effect.is_empty() && !EFFECTS.contains(&effect) {
        errors.not_supported(&path.field("effect"), effect, &EFFECTS);
    }
}

/// Checks a device of a slice.
pub(super) fn check(device: Device<'_>, path: &Path<'_>, errors: &mut Errors) {
    let name = device.name();
    errors.check(&path.field("name"), name, names::dns1123_label);
    let count = device.attributes().len() + device.capacity().len();
    if count > ATTRIBUTES_MAX {
        let detail = format!("the total number of attributes and capacities must not exceed {ATTRIBUTES_MAX}");
        errors.invalid(path, count, detail);
    }
    for (key, attribute) in device.attributes().iter() {
        let path = path.field("attributes");
        let path = path.key(key);
        check_qualified_name(key, false, &path, errors);
        check_attribute(attribute, &path, errors);
    }
    let shared = device.allow_multiple_allocations() == Some(true);
    for (key, capacity) in device.capacity().iter() {
        let path = path.field("capacity");
        let path = path.key(key);
        check_qualified_name(key, false, &path, errors);
        if shared {
            request_policy::check(capacity, &path.field("requestPolicy"), errors);
        } else if capacity.request_policy().is_set() {
            errors.forbidden(&path.field("requestPolicy"), "allowMultipleAllocations must be true");
        }
    }
    let taints = device.taints();
    errors.check_count(&path.field("taints"), taints.len(), TAINTS_MAX);
    for (index, taint) in taints.iter().take(TAINTS_MAX).enumerate() {
        check_taint(taint, &path.field("taints").index(index), errors);
    }
    let consumed: Vec<_> = device.consumes_counters().iter().map(|set| (set.counter_set(), set.counters())).collect();
    sharing::check_counters(&consumed, "counterSet", CONSUMED_MAX, &path.field("consumesCounters"), errors);
    sharing::check_conditions(device, path, errors);
}

fn check_attribute(attribute: DeviceAttribute<'_>, path: &Path<'_>, errors: &mut Errors) {
    if attribute.members().count() != 1 {
        errors.invalid(path, attribute.shown(), "exactly one value must be specified");
    }
    for (field, text) in [("string", attribute.string()), ("version", attribute.version())] {
        let Some(text) = text else { continue };
        errors.check_length(&path.field(field), text.len(), VALUE_MAX);
        if field == "version" && !names::is_semantic_version(text) {
            errors.invalid(&path.field(field), text, "must be a string compatible with semver.org spec 2.0.0");
        }
    }
}
