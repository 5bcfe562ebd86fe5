//! The pod resources API (v1), from which monitoring agents learn which container has which device.

use std::sync::Arc;

use prost::Message;
use proto::kubelet::device_plugin::{CdiDevice, Topology};
use proto::kubelet::dra::ClaimedDevice;
use proto::kubelet::pod_resources::{
    Allocatable, ClaimResource, ContainerDevices, ContainerResources, DynamicResource, GetRequest, PodResources, Pods,
};
use tonic::Status;

use super::Devices;
use super::records::Claim;
use crate::base::grpc::server::{Methods, decode};
use crate::pod::table::{Entry, PodTable};
use crate::pod::{containers, init_containers, is_sidecar, name, namespace, uid};

pub(super) fn methods(devices: Arc<Devices>, table: PodTable) -> Methods {
    Arc::new(move |method: &str, request: &[u8]| respond(&devices, &table, method, request))
}

fn respond(devices: &Devices, table: &PodTable, method: &str, request: &[u8]) -> Result<Vec<u8>, Status> {
    let entries = match method.strip_prefix("/v1.PodResourcesLister/") {
        Some("List") => table.all().into_iter().filter(|entry| !entry.is_finished()).collect(),
        Some("Get") => {
            let GetRequest { name, namespace } = decode(request)?;
            let missing = || Status::not_found(format!("pod {name} in namespace {namespace} not found"));
            vec![table.by_name(&namespace, &name).filter(|entry| !entry.is_finished()).ok_or_else(missing)?]
        }
        Some("GetAllocatableResources") => return Ok(allocatable(devices).encode_to_vec()),
        _ => return Err(Status::unimplemented(format!("this node has no method {method}: use the API's version v1"))),
    };
    Ok(Pods { pods: entries.iter().map(|entry| of_pod(devices, entry)).collect() }.encode_to_vec())
}

fn allocatable(devices: &Devices) -> Allocatable {
    let state = devices.state.lock();
    let plugins = state.records.resources.iter().filter_map(|resource| state.plugin(resource));
    let all =
        plugins.flat_map(|plugin| plugin.healthy().map(move |id| listed(&plugin.resource, id, plugin.topology(id))));
    Allocatable { devices: all.collect() }
}

fn listed(resource: &str, id: &str, topology: Option<Topology>) -> ContainerDevices {
    ContainerDevices { resource: resource.to_owned(), ids: vec![id.to_owned()], topology }
}

fn of_pod(devices: &Devices, entry: &Entry) -> PodResources {
    let pod = &*entry.pod;
    let lasting = init_containers(pod).iter().filter(|container| is_sidecar(container)).chain(containers(pod));
    let all = lasting.map(|container| ContainerResources {
        name: container.name.clone(),
        devices: granted(devices, uid(pod), &container.name),
        claims: devices.claims_of(pod, &container.name).iter().map(of_claim).collect(),
    });
    PodResources { name: name(pod).to_owned(), namespace: namespace(pod).to_owned(), containers: all.collect() }
}

fn granted(devices: &Devices, pod_uid: &str, container: &str) -> Vec<ContainerDevices> {
    let (state, mut all) = (devices.state.lock(), Vec::new());
    for grant in state.records.grants_of(pod_uid, container) {
        let topology = |id: &str| state.plugin(&grant.resource)?.topology(id);
        all.extend(grant.ids.iter().map(|id| listed(&grant.resource, id, topology(id))));
    }
    all
}

fn of_claim(claim: &Claim) -> DynamicResource {
    let mut devices = Vec::new();
    for (driver, prepared) in &claim.drivers {
        for ClaimedDevice { pool, name, cdi_devices, share, .. } in prepared.iter().flatten().cloned() {
            let cdi_devices = cdi_devices.into_iter().map(|name| CdiDevice { name }).collect();
            devices.push(ClaimResource { cdi_devices, driver: driver.clone(), pool, name, share });
        }
    }
    DynamicResource { name: claim.name.clone(), namespace: claim.namespace.clone(), devices }
}
