//! `DeviceClaim`: the device requests of a claim or a claim template.

use apimachinery::{
    names,
    validation::{Errors, Path},
    view::{
        List, Read, View as _,
        resource::v1::{
            DeviceRequest, DeviceSubRequest, ExactDeviceRequest, ExactDeviceRequestMut, ResourceClaimSpec,
            ResourceClaimSpecMut,
        },
    },
};

use super::configuration::{self, CONFIGURATIONS_MAX};
use super::device;

const REQUESTS_MAX: usize = 32;
const ALTERNATIVES_MAX: usize = 8;
const CONSTRAINTS_MAX: usize = 32;

/// Sets what requests leave out.
pub(super) fn defaults(spec: &mut ResourceClaimSpecMut<'_>) {
    for mut request in spec.devices().requests().iter_mut() {
        if request.view().exactly().is_set() {
            default_request(&mut request.exactly());
        }
        for mut alternative in request.first_available().iter_mut() {
            default_request(&mut ExactDeviceRequest::edit(&mut *alternative));
        }
    }
}

/// Sets what one request, or an alternative of one, leaves out.
pub(in crate::groups::resource) fn default_request(request: &mut ExactDeviceRequestMut<'_>) {
    if request.view().allocation_mode().is_empty() {
        request.allocation_mode().set("ExactCount");
    }
    if request.view().allocation_mode() == "ExactCount" && request.view().count() == 0 {
        request.count().set(1_i64);
    }
    for mut toleration in request.tolerations().iter_mut() {
        if toleration.view().operator().is_empty() {
            toleration.operator().set("Equal");
        }
    }
}

/// Checks a claim's specification.
pub(super) fn check(spec: ResourceClaimSpec<'_>, path: &Path<'_>, errors: &mut Errors) {
    let path = path.field("devices");
    let requests = spec.devices().requests();
    check_set(requests, DeviceRequest::name, REQUESTS_MAX, &path.field("requests"), errors, check_request);
    let constraints = spec.devices().constraints();
    let list = path.field("constraints");
    errors.check_count(&list, constraints.len(), CONSTRAINTS_MAX);
    for (index, constraint) in constraints.iter().take(CONSTRAINTS_MAX).enumerate() {
        let path = list.index(index);
        check_references(constraint.requests(), requests, &path, errors);
        let attributes =
            [("matchAttribute", constraint.match_attribute()), ("distinctAttribute", constraint.distinct_attribute())];
        match attributes.into_iter().find_map(|(field, name)| Some((field, name?))) {
            Some((field, name)) => device::check_qualified_name(name, true, &path.field(field), errors),
            None => {
                let detail = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple fields are set";
                errors.required(&path, detail);
            }
        }
    }
    let configurations = spec.devices().config();
    configuration::check_all(
        configurations,
        CONFIGURATIONS_MAX,
        &path.field("config"),
        errors,
        |configuration, path, errors| {
            check_references(configuration.requests(), requests, path, errors);
        },
    );
}

/// Checks a list of things with names of their own.
fn check_set<'a, T: Read<'a>>(
    items: List<'a, T>,
    name_of: fn(T) -> &'a str,
    max: usize,
    path: &Path<'_>,
    errors: &mut Errors,
    check: fn(T, &Path<'_>, &mut Errors),
) {
    if items.len() > max {
        errors.too_many(path, items.len(), max);
        return;
    }
    for (path, item) in path.items(items) {
        let name = name_of(item);
        errors.check(&path.field("name"), name, names::dns1123_label);
        check(item, &path, errors);
    }
    check_distinct(items.iter().map(name_of), path, errors);
}

/// Checks that names stand once in a list.
pub(super) fn check_distinct<'a>(names: impl Iterator<Item = &'a str>, path: &Path<'_>, errors: &mut Errors) {
    let mut seen = Vec::new();
    for (index, name) in names.enumerate() {
        if seen.contains(&name) {
            errors.duplicate(&path.index(index), name);
        }
        seen.push(name);
    }
}

fn check_request(request: DeviceRequest<'_>, path: &Path<'_>, errors: &mut Errors) {
    let alternatives = request.first_available();
    match (request.exactly().present(), alternatives.is_empty()) {
        (None, true) => errors.required(path, "exactly one of `exactly` or `firstAvailable` is required"),
        (Some(_), false) => {
            let detail = "exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set";
            errors.invalid(path, apimachinery::validation::Value::text("null"), detail);
        }
        (Some(exactly), true) => check_devices(exactly, &path.field("exactly"), errors),
        (None, false) => {
            let path = path.field("firstAvailable");
            check_set(alternatives, DeviceSubRequest::name, ALTERNATIVES_MAX, &path, errors, |one, path, errors| {
                check_devices(ExactDeviceRequest::like(one), path, errors);
            });
        }
    }
}

fn check_devices(request: ExactDeviceRequest<'_>, path: &Path<'_>, errors: &mut Errors) {
    errors.check_required(&path.field("deviceClassName"), request.device_class_name(), names::dns1123_subdomain);
    configuration::check_selectors(request.selectors(), &path.field("selectors"), errors);
    let count = request.count();
    match request.allocation_mode() {
        "All" if count != 0 => {
            errors.invalid(&path.field("count"), count, "must not be specified when allocationMode is 'All'");
        }
        "ExactCount" if count <= 0 => errors.invalid(&path.field("count"), count, "must be greater than zero"),
        "All" | "ExactCount" => {}
        mode => errors.not_supported(&path.field("allocationMode"), mode, &["All", "ExactCount"]),
    }
    for (path, toleration) in path.field("tolerations").items(request.tolerations()) {
        device::check_toleration(toleration, &path, errors);
    }
}

/// Checks that `requests` names requests of the claim, or alternatives of one: `gpu`, `gpu/large`.
pub(super) fn check_references(
    references: List<'_, &str>,
    requests: List<'_, DeviceRequest<'_>>,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let path = path.field("requests");
    if references.len() > REQUESTS_MAX {
        errors.too_many(&path, references.len(), REQUESTS_MAX);
        return;
    }
    for (index, reference) in references.iter().enumerate() {
        let path = path.index(index);
        if references.iter().take(index).any(|before| before == reference) {
            errors.duplicate(&path, reference);
        }
        if reference.split('/').count() <= 2 {
            reference.split('/').for_each(|part| errors.check(&path, part, names::dns1123_label));
        }
        if !is_request(reference, requests) {
            let detail =
                "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
            errors.invalid(&path, reference, detail);
        }
    }
}

/// Whether a reference names a request, or an alternative of one.
pub(super) fn is_request(reference: &str, requests: List<'_, DeviceRequest<'_>>) -> bool {
    match reference.split_once('/') {
        None => requests.iter().any(|item| item.name() == reference),
        Some((request, alternative)) => requests
            .iter()
            .any(|item| item.name() == request && item.first_available().iter().any(|one| one.name() == alternative)),
    }
}
