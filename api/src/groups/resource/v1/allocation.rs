//! Validation of the devices allocated to a claim, and of the status that their drivers report.

use apimachinery::{
    cidr::Cidr,
    names,
    object::Object,
    validation::{Errors, Path},
    view::{
        List, View as _,
        resource::v1::{
            AllocatedDeviceStatus, AllocationResult, Device, DeviceAllocationConfiguration, NetworkDeviceData,
            ResourceClaim, ResourceClaimSpec,
        },
    },
};

use super::configuration::{self, CONFIGURATIONS_MAX};
use super::{device, device_claim, sharing};
use crate::groups::conditions;
use crate::groups::core::v1::pod_spec::{check_choice, check_node_selector};

const RESULTS_MAX: usize = 32;
const CONDITIONS_MAX: usize = 8;
const INTERFACE_NAME_MAX: usize = 256;
const HARDWARE_ADDRESS_MAX: usize = 128;
const IPS_MAX: usize = 16;

/// Checks a new allocation.
pub(super) fn check(
    spec: ResourceClaimSpec<'_>,
    allocation: AllocationResult<'_>,
    path: &Path<'_>,
    errors: &mut Errors,
) {
    let requests = spec.devices().requests();
    let devices = path.field("devices");
    let results = devices.field("results");
    errors.check_count(&results, allocation.devices().results().len(), RESULTS_MAX);
    for (path, result) in results.items(allocation.devices().results()) {
        if !device_claim::is_request(result.request(), requests) {
            let detail =
                "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";
            errors.invalid(&path.field("request"), result.request(), detail);
        }
        check_identity(AllocatedDeviceStatus::like(result), &path, errors);
        sharing::check_conditions(Device::like(result), &path, errors);
    }

    // The claim and its classes each bring their own configurations.
    let configurations = List::like(allocation.devices().config());
    configuration::check_all(
        configurations,
        2 * CONFIGURATIONS_MAX,
        &devices.field("config"),
        errors,
        |one, path, errors| {
            let source = DeviceAllocationConfiguration::like(one).source();
            check_choice(source, &["FromClaim", "FromClass"], &path.field("source"), errors);
            device_claim::check_references(one.requests(), requests, path, errors);
        },
    );

    if let Some(selector) = allocation.node_selector().as_node() {
        check_node_selector(selector, &path.field("nodeSelector"), errors);
    }
}

/// The fields that identify a device, in its status and in an allocation result alike.
fn identity(device: AllocatedDeviceStatus<'_>) -> [&str; 4] {
    [device.driver(), device.pool(), device.device(), device.share_id().unwrap_or_default()]
}

fn check_identity(device: AllocatedDeviceStatus<'_>, path: &Path<'_>, errors: &mut Errors) {
    names::check_csi_driver_name(device.driver(), &path.field("driver"), errors);
    device::check_pool_name(device.pool(), &path.field("pool"), errors);
    errors.check(&path.field("device"), device.device(), names::dns1123_label);

    let Some(id) = device.share_id() else { return };
    let is_hexadecimal = id.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f' | b'-'));
    if !is_hexadecimal || !id.split('-').map(str::len).eq([8, 4, 4, 4, 12]) {
        errors.invalid(&path.field("shareID"), id, "must be a UUID in lower case, with dashes");
    }
}

fn is_allocated(claim: &Object, device: AllocatedDeviceStatus<'_>) -> bool {
    let results = ResourceClaim::like(claim).status().allocation().devices().results();
    results.iter().any(|result| identity(AllocatedDeviceStatus::like(result)) == identity(device))
}

/// A device's status goes with its allocation, so whoever releases a claim need not know of it.
pub(super) fn drop_released(new: &mut Object, old: &Object) {
    let status = ResourceClaim::like(&*new).status();
    if status.allocation().is_set() || status.devices().is_empty() {
        return;
    }

    let mut claim = ResourceClaim::edit(new);
    claim.status().devices().retain(|device| !is_allocated(old, AllocatedDeviceStatus::like(device)));
    if claim.view().status().devices().is_empty() {
        claim.status().devices().unset();
    }
}

/// Checks the entries of `status.devices` that are new or changed.
pub(super) fn check_device_statuses(new: &Object, old: &Object, errors: &mut Errors) {
    let path = Path::STATUS.field("devices");
    let devices = ResourceClaim::like(new).status().devices();
    let stored = ResourceClaim::like(old).status().devices();
    if devices == stored {
        return;
    }

    let mut seen = std::collections::HashSet::new();
    for (path, device) in path.items(devices) {
        if !seen.insert(identity(device)) {
            errors.duplicate(&path, device.device());
        }
        if stored.iter().any(|known| known == device) {
            continue;
        }

        check_identity(device, &path, errors);
        if !is_allocated(new, device) {
            errors.invalid(&path, device.device(), "must be an allocated device in the claim");
        }
        errors.check_count(&path.field("conditions"), device.conditions().len(), CONDITIONS_MAX);
        conditions::check_list(device.conditions(), &path.field("conditions"), errors);
        if let Some(data) = device.data().as_node() {
            configuration::check_opaque(Some(data), &path.field("data"), errors);
        }
        check_network(device.network_data(), &path.field("networkData"), errors);
    }
}

fn check_network(network: NetworkDeviceData<'_>, path: &Path<'_>, errors: &mut Errors) {
    errors.check_length(&path.field("interfaceName"), network.interface_name().len(), INTERFACE_NAME_MAX);
    errors.check_length(&path.field("hardwareAddress"), network.hardware_address().len(), HARDWARE_ADDRESS_MAX);

    let path = path.field("ips");
    if network.ips().len() > IPS_MAX {
        return errors.too_many(&path, network.ips().len(), IPS_MAX);
    }
    for (path, text) in path.items(network.ips()) {
        let is_canonical = |cidr: Cidr| cidr.to_string() == text && cidr.address() == cidr.address().to_canonical();
        if !Cidr::parse(text).is_some_and(is_canonical) {
            errors.invalid(&path, text, "must be an address in canonical CIDR form, such as 10.9.8.7/24");
        }
    }
    device_claim::check_distinct(network.ips().iter(), &path, errors);
}
