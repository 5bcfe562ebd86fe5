//! The Service `kube-system/kube-dns`, by which pods reach the DNS server of their node.
//!
//! The built-in service proxy knows where that is. Another proxy needs EndpointSlices, which have every node.

use std::net::IpAddr;

use apimachinery::{
    stored::StoredObject,
    view::{
        self, View as _,
        core::v1::{Node, Service},
    },
};
use http::Method;
use kontiki_api::node_network::{PROVIDED_ADDRESSES, agent_addresses};
use serde_json::{Value, json};

use super::{changes::Changes, writer::Writer};
use crate::{registry::allocator, server::Server};

const NAMESPACE: &str = "kube-system";
const NAME: &str = "kube-dns";
const SERVICE: &str = "/api/v1/namespaces/kube-system/services/kube-dns";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices";
/// The names of the slices begin with it.
const PREFIX: &str = "kube-dns-nodes-";
/// The field manager of the [`Writer`].
const MANAGER: &str = "kontiki-apiserver";
/// Where each node's server listens.
const NODE_PORT: u16 = 10053;
/// The most that a slice may have.
const ENDPOINTS_MAX: usize = 1000;

fn present(server: &Server) -> Option<StoredObject> {
    server.storage.local("", "services", NAMESPACE, NAME)
}

pub(super) fn present_address(server: &Server) -> Option<String> {
    let service = present(server)?.to_object(Service::TYPE).ok()?;
    let address: IpAddr = Service::of(&service).spec().cluster_ip().parse().ok()?;
    server.config.service_cidrs.first()?.contains(address).then(|| address.to_string())
}

/// The tenth of the range, as everywhere.
fn usual_address(server: &Server) -> Option<String> {
    let usual = server.config.service_cidrs.first()?.nth(10)?;
    // A machine within another cluster may ask that cluster's server there, and nodes take over every Service's address.
    (!server.config.resolvers.contains(&usual)).then(|| usual.to_string())
}

fn key(server: &Server, group: &str, plural: &str, namespace: &str, name: &str) -> Option<String> {
    Some(server.storage.resources().get(group, plural)?.key(namespace, name))
}

/// Sees the Service change, and its usual address become free.
pub(super) fn changes(server: &Server) -> Changes {
    let address = usual_address(server).map(|address| allocator::address(&address));
    Changes::of_keys(server, key(server, "", "services", NAMESPACE, NAME).into_iter().chain(address))
}

/// The Service, if it is wanted. It gets the first address that is free: its `former` one, which running pods use, the usual one,
/// or any.
pub(super) fn service(server: &Server, former: Option<String>) -> Option<Value> {
    let usual = usual_address(server);
    if server.config.admission.is_dns_disabled || usual.as_deref().is_some_and(|it| has_stand_in(server, it)) {
        return None;
    }
    // It may be deleted before this is written.
    let own = present_address(server);
    let is_free = |address: &String| {
        own.as_ref() == Some(address) || server.storage.view().get(allocator::address(address).as_bytes()).is_none()
    };
    let address = former.into_iter().chain(usual).find(is_free);
    Some(json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {
            "name": NAME, "namespace": NAMESPACE,
            "labels": { "k8s-app": NAME, "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "CoreDNS" },
        },
        "spec": { "type": "ClusterIP", "clusterIP": address, "ports": [
            { "name": "dns", "port": 53, "protocol": "UDP" },
            { "name": "dns-tcp", "port": 53, "protocol": "TCP" },
        ] },
    }))
}

/// Whether a Service of another name serves DNS at `address`. Pods use it, so the built-in one waits for that address.
fn has_stand_in(server: &Server, address: &str) -> bool {
    let mut found = false;
    server.storage.visit_local("", "services", NAMESPACE, |_, stored| {
        let Ok(service) = stored.to_object(Service::TYPE) else { return true };
        let spec = Service::of(&service).spec();
        found =
            service.name() != NAME && spec.cluster_ip() == address && spec.ports().iter().any(|port| port.port() == 53);
        !found
    });
    found
}

/// Removes the Service with `--disable coredns`, and keeps its slices with `--disable service-proxy`, as long as this master leads.
pub(super) async fn keep(writer: &Writer, server: &Server) {
    loop {
        let options = &server.config.admission;
        let needs_slices = options.is_service_proxy_disabled && !options.is_dns_disabled;
        let sources =
            [key(server, "", "nodes", "", ""), key(server, "discovery.k8s.io", "endpointslices", NAMESPACE, PREFIX)];
        let changes = changes(server).and_prefixes(server, sources.into_iter().flatten().filter(|_| needs_slices));
        if write(writer, server, needs_slices).await {
            changes.settled().await;
        } else {
            tokio::time::sleep(super::RETRY.most).await;
        }
    }
}

async fn write(writer: &Writer, server: &Server, needs_slices: bool) -> bool {
    let stored = present(server);
    let object = stored.as_ref().and_then(|stored| stored.to_object(Service::TYPE).ok());
    let service = Service::of(object.as_ref());
    // With a selector, or made by somebody else, it is not the built-in one.
    let is_built_in = service.spec().selector().is_empty()
        && service.metadata().managed_fields().iter().any(|entry| entry.manager() == MANAGER);
    let wanted = if is_built_in && needs_slices { slices(server) } else { Vec::new() };
    let mut stale = Vec::new();
    server.storage.visit_local("discovery.k8s.io", "endpointslices", NAMESPACE, |_, slice| {
        let header = slice.header();
        let is_own = header.label("endpointslice.kubernetes.io/managed-by") == Some(MANAGER);
        if is_own && !wanted.iter().any(|slice| view::metadata(slice).name() == &*header.name) {
            stale.push(format!("{SLICES}/{}", header.name));
        }
        true
    });
    let is_local = service.spec().internal_traffic_policy() == Some("Local");
    let request = stored.and_then(|stored| match wanted.is_empty() {
        _ if is_built_in && server.config.admission.is_dns_disabled => Some(deletion(&stored)),
        // A server answers only the pods of its own node.
        false if !is_local => Some(policy_change(&stored, "Local")),
        true if is_local && !stale.is_empty() => Some(policy_change(&stored, "Cluster")),
        _ => None,
    });
    if let Some((method, content_type, body)) = request
        && !super::writer::accepted(SERVICE, writer.send(method, SERVICE, content_type, &body).await)
    {
        return false;
    }
    for path in stale {
        writer.delete(&path).await;
    }
    let mut is_written = true;
    for slice in wanted {
        is_written &= writer.ensure(slice).await;
    }
    is_written
}

/// A method, a content type and a body. It names the revision that was read, since the Service may be somebody else's by now.
type Request = (Method, &'static str, Value);

fn deletion(service: &StoredObject) -> Request {
    let options = json!({ "preconditions": { "resourceVersion": service.revision().to_string() } });
    (Method::DELETE, "application/json", options)
}

fn policy_change(service: &StoredObject, policy: &str) -> Request {
    let version = service.revision().to_string();
    let patch = json!({ "metadata": { "resourceVersion": version }, "spec": { "internalTrafficPolicy": policy } });
    (Method::PATCH, "application/merge-patch+json", patch)
}

/// Each node's first address of each family.
fn slices(server: &Server) -> Vec<Value> {
    let mut by_family = [("IPv4", Vec::new()), ("IPv6", Vec::new())];
    server.storage.visit_local("", "nodes", "", |_, stored| {
        let Ok(node) = stored.to_object(Node::TYPE) else { return true };
        let listed = Node::of(&node).status().addresses().iter().map(|entry| (entry.type_(), entry.address()));
        let addresses = agent_addresses(node.annotation(PROVIDED_ADDRESSES), listed);
        let addresses = addresses.into_iter().filter(may_be_endpoint);
        for (family, endpoints) in &mut by_family {
            endpoints.extend(addresses.clone().find(|it| it.is_ipv4() == (*family == "IPv4")).map(|address| {
                json!({ "addresses": [address], "nodeName": &*stored.header().name, "conditions": { "ready": true } })
            }));
        }
        true
    });
    let slice = |family: &str, (index, endpoints): (usize, &[Value])| {
        json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
            "metadata": {
                "name": format!("{PREFIX}{}-{index}", family.to_lowercase()), "namespace": NAMESPACE,
                "labels": { "kubernetes.io/service-name": NAME, "endpointslice.kubernetes.io/managed-by": MANAGER },
            },
            "addressType": family, "endpoints": endpoints,
            "ports": [
                { "name": "dns", "port": NODE_PORT, "protocol": "UDP" },
                { "name": "dns-tcp", "port": NODE_PORT, "protocol": "TCP" },
            ],
        })
    };
    let families = by_family.iter();
    families
        .flat_map(|(family, all)| all.chunks(ENDPOINTS_MAX).enumerate().map(move |part| slice(family, part)))
        .collect()
}

/// One address that validation refuses would cost all nodes their slice.
fn may_be_endpoint(address: &IpAddr) -> bool {
    let is_odd = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.to_ipv4_mapped().is_some(),
    };
    !(is_odd || address.is_loopback() || address.is_unspecified() || address.is_multicast())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_service_is_changed_only_at_the_revision_that_was_read() {
        let service = StoredObject::from_json(r#"{"metadata":{"name":"kube-dns"}}"#.into(), 7, &[]).unwrap();
        let (_, _, options) = deletion(&service);
        assert_eq!(options["preconditions"]["resourceVersion"], "7");
        let (_, _, patch) = policy_change(&service, "Local");
        assert_eq!(patch["metadata"]["resourceVersion"], "7");
    }
}
