//! Turns the devices that were found into a claim's `status.allocation`.

use apimachinery::collect::CollectMap as _;
use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceAllocationConfiguration, DeviceAllocationResult, DeviceRequestAllocationResult,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::Assigned;
use crate::facts::devices::{ClaimSpec, Device, Reach, Request};
use crate::selectors::stable_hash;
use crate::snapshot::Devices;

impl Assigned {
    fn device(&self) -> &Device {
        &self.slice.devices[self.device]
    }

    fn request<'a>(&self, spec: &'a ClaimSpec) -> &'a Request {
        &spec.requests[self.request][self.alternative]
    }
}

/// The allocation of one claim, without its time. `salt` is different for each claim and pod.
pub(crate) fn allocation(
    spec: &ClaimSpec,
    assigned: &[&Assigned],
    devices: &Devices,
    node: &str,
    salt: u64,
) -> AllocationResult {
    let results = assigned.iter().enumerate().map(|(index, one)| {
        let (device, request) = (one.device(), one.request(spec));
        let consumed = one.consumed.iter().map(|(name, amount)| (name.clone(), Quantity(amount.to_string())));
        DeviceRequestAllocationResult {
            request: request.name.clone(),
            driver: one.slice.driver.clone(),
            pool: one.slice.pool.clone(),
            device: device.name.clone(),
            admin_access: request.admin.then_some(true),
            tolerations: request.tolerations.clone(),
            binding_conditions: device.binding_conditions.clone(),
            binding_failure_conditions: device.failure_conditions.clone(),
            share_id: device.is_shareable().then(|| share_id(salt, index)),
            consumed_capacity: (!one.consumed.is_empty()).then(|| consumed.collect_map()),
            skip_node_operations: one.slice.skipped_operations.clone(),
        }
    });
    let mut chosen: Vec<&Request> = assigned.iter().map(|one| one.request(spec)).collect();
    chosen.dedup_by(|a, b| a.name == b.name);
    let config = Some(configuration(spec, &chosen, devices)).filter(|config| !config.is_empty());
    AllocationResult {
        allocation_timestamp: None,
        devices: Some(DeviceAllocationResult { config, results: Some(results.collect()) }),
        node_selector: node_selector(assigned, node),
    }
}

/// A UUID of version 4.
fn share_id(salt: u64, index: usize) -> String {
    let [high, low] = [0_u8, 1].map(|half| format!("{:016x}", stable_hash(&(salt, index, half))));
    format!("{}-{}-4{}-8{}-{}", &high[..8], &high[8..12], &high[13..], &low[1..4], &low[4..])
}

/// That of each class once, and then what the claim has for the alternatives that were chosen.
fn configuration(spec: &ClaimSpec, chosen: &[&Request], devices: &Devices) -> Vec<DeviceAllocationConfiguration> {
    let mut all = Vec::new();
    for (position, request) in chosen.iter().enumerate() {
        let is_first = chosen[..position].iter().all(|earlier| earlier.class != request.class);
        let Some(class) = devices.classes.get(&request.class).filter(|_| is_first) else { continue };
        let users = chosen.iter().filter(|other| other.class == request.class);
        let names: Vec<String> = users.map(|other| other.name.clone()).collect();
        all.extend(class.config.iter().map(|config| DeviceAllocationConfiguration {
            opaque: config.opaque.clone(),
            requests: Some(names.clone()),
            source: "FromClass".to_owned(),
        }));
    }
    let own = spec.config.iter().filter(|config| {
        let names = config.requests.as_deref();
        names.unwrap_or_default().is_empty() || chosen.iter().any(|request| request.is_among(names))
    });
    all.extend(own.map(|config| DeviceAllocationConfiguration {
        opaque: config.opaque.clone(),
        requests: config.requests.clone(),
        source: "FromClaim".to_owned(),
    }));
    all
}

/// The nodes that reach all the devices. The selector of a device has one term.
fn node_selector(assigned: &[&Assigned], node: &str) -> Option<NodeSelector> {
    let mut all = NodeSelectorTerm::default();
    for device in assigned.iter().map(|one| one.device()) {
        match (&device.reach, device.binds_to_node) {
            (Reach::Node(_), _) | (_, true) => {
                let name = NodeSelectorRequirement {
                    key: "metadata.name".to_owned(),
                    operator: "In".to_owned(),
                    values: Some(vec![node.to_owned()]),
                };
                all = NodeSelectorTerm { match_expressions: None, match_fields: Some(vec![name]) };
                break;
            }
            (Reach::Selected(selector), false) => {
                for term in &selector.node_selector_terms {
                    add(&mut all.match_expressions, term.match_expressions.as_deref());
                    add(&mut all.match_fields, term.match_fields.as_deref());
                }
            }
            (Reach::Everywhere, false) => {}
        }
    }
    (all != NodeSelectorTerm::default()).then(|| NodeSelector { node_selector_terms: vec![all] })
}

fn add(all: &mut Option<Vec<NodeSelectorRequirement>>, more: Option<&[NodeSelectorRequirement]>) {
    for requirement in more.unwrap_or_default() {
        let all = all.get_or_insert_default();
        if !all.contains(requirement) {
            all.push(requirement.clone());
        }
    }
}
