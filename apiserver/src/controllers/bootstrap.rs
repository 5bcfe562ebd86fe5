//! Bootstraps the cluster: system namespaces, default roles, and the `kubernetes` Service with the addresses of all
//! ready masters. The leader writes these through the normal pipeline, fenced by its term. Every master publishes its
//! own address.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval};

use crate::{
    controllers::{api_services, compaction, leading::while_leading, quota},
    registry::allocator,
    request::user::Fence,
    server::Server,
};

mod controller_roles;
pub(crate) mod defaults;
mod flow_control;
mod masters;
mod namespaced_roles;
mod policy;
pub(crate) mod writer;

use writer::Writer;

const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];
const RETRY: Duration = Duration::from_millis(200);

/// The server's own tasks, until shutdown.
pub(crate) async fn run(server: Arc<Server>) {
    tokio::join!(
        while_leading(server.clone(), act),
        note_ready(&server),
        masters::publish(&server),
        compaction::run(&server)
    );
}

/// The leader's part, for one term.
async fn act(server: Arc<Server>, fence: Fence) {
    let writer = Writer::new(server.clone(), fence);
    while !ensure(&writer, &server).await {
        tokio::time::sleep(RETRY).await;
    }
    tokio::join!(
        masters::keep_endpoints(&writer, &server),
        follow_client_authority(&writer, &server),
        async {
            make_defaults(&writer, &server).await;
            flow_control::run(&writer, &server).await;
        },
        quota::run(&server, fence),
        api_services::status::keep(&writer, &server),
    );
}

/// Writes every system object that is missing or differs; false when one could not be written.
async fn ensure(writer: &Writer, server: &Server) -> bool {
    let namespaces =
        NAMESPACES.map(|name| json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } }));
    // Nothing can be made in a namespace before the namespace. Roles come first too, since what follows makes a master ready.
    let first = namespaces.into_iter().chain(policy::cluster_roles()).collect();
    let aggregated = join_all(policy::aggregated_roles().into_iter().map(|role| writer.create(role)));
    if !tokio::join!(all(writer, first), aggregated).0 {
        return false;
    }
    let mut objects = policy::cluster_role_bindings();
    objects.extend(service(server));
    objects.push(policy::authentication_reader());
    objects.extend(client_authority(server));
    // Pods are told of it when they start. What hinders it is seen to later.
    let (written, _) = tokio::join!(all(writer, objects), make_name_service(writer, server));
    written
}

/// Makes what else a cluster begins with, which may not hold up what must be. Its users may change it, but for the roles of
/// controllers.
async fn make_defaults(writer: &Writer, server: &Server) {
    loop {
        let objects = defaults::objects(server).into_iter().chain(policy::aggregated_roles());
        let created = join_all(objects.map(|object| writer.create(object))).await;
        let named = make_name_service(writer, server).await;
        // The masters may have been given a second range since the object was created.
        let ranges = &server.config.service_cidrs;
        let is_current = ranges.len() < 2 || writer.ensure(defaults::service_cidr(ranges)).await;
        let roles = controller_roles::objects().into_iter().chain(namespaced_roles::objects());
        if all(writer, roles.collect()).await && named && is_current && created.into_iter().all(|created| created) {
            return;
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Writes all at once, so that they share the store's batches.
async fn all(writer: &Writer, objects: Vec<Value>) -> bool {
    let written = join_all(objects.into_iter().map(|object| writer.ensure(object))).await;
    written.into_iter().all(|written| written)
}

/// The Service by which pods reach the masters: always the first address of the range.
fn service(server: &Server) -> Option<Value> {
    let range = server.config.service_cidrs.first()?;
    let address = range.nth(1)?.to_string();
    Some(json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {
            "name": "kubernetes", "namespace": "default",
            "labels": { "component": "apiserver", "provider": "kubernetes" },
        },
        "spec": {
            "type": "ClusterIP", "clusterIP": address, "clusterIPs": [address], "sessionAffinity": "None",
            "ports": [{ "name": "https", "port": 443, "protocol": "TCP", "targetPort": server.config.port }],
        },
    }))
}

/// The Service by which pods find names: at the tenth address of the range as everywhere, or at another one if that is taken.
async fn make_name_service(writer: &Writer, server: &Server) -> bool {
    let usual = server.config.service_cidrs.first().and_then(|range| range.nth(10));
    // A machine within another cluster may ask that cluster's server there, and nodes take over every Service's address.
    let usual = usual.filter(|address| !server.config.resolvers.contains(address));
    let is_free = |address: &String| server.storage.view().get(allocator::address(address).as_bytes()).is_none();
    let address = usual.map(|address| address.to_string()).filter(is_free);
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {
            "name": "kube-dns", "namespace": "kube-system",
            "labels": { "k8s-app": "kube-dns", "kubernetes.io/cluster-service": "true", "kubernetes.io/name": "CoreDNS" },
        },
        "spec": { "type": "ClusterIP", "clusterIP": address, "ports": [
            { "name": "dns", "port": 53, "protocol": "UDP" },
            { "name": "dns-tcp", "port": 53, "protocol": "TCP" },
        ] },
    });
    writer.create(service).await
}

/// Tells API servers beside this one which client certificates this one trusts.
fn client_authority(server: &Server) -> Option<Value> {
    let authority = server.authenticator.authorities.borrow();
    let authority = authority.as_ref().unwrap_or(&server.config.cluster_ca);
    let mut data = serde_json::Map::new();
    if !authority.is_empty() {
        data.insert("client-ca-file".to_owned(), authority.as_str().into());
    }
    if let Some(front_proxy) = &*server.aggregation.front_proxy.borrow() {
        data.extend(front_proxy.published().map(|(key, value)| (key.to_owned(), value)));
    }
    (!data.is_empty()).then(|| {
        json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": policy::AUTHENTICATION, "namespace": "kube-system" },
            "data": data,
        })
    })
}

/// Tells them again when the CAs are rotated.
async fn follow_client_authority(writer: &Writer, server: &Server) {
    let mut authorities = server.authenticator.authorities.subscribe();
    let mut front_proxy = server.aggregation.front_proxy.subscribe();
    // They may have changed while the system objects were written.
    if authorities.borrow().is_some() || front_proxy.borrow().is_some() {
        authorities.mark_changed();
    }
    loop {
        tokio::select! {
            Ok(()) = authorities.changed() => {}
            Ok(()) = front_proxy.changed() => {}
            else => return,
        }
        while !all(writer, client_authority(server).into_iter().collect()).await {
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// Notes when the system objects have reached this master's replica.
async fn note_ready(server: &Server) {
    let mut ticks = interval(Duration::from_millis(20));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = server.shutdown.cancelled() => return,
            _ = ticks.tick() => {}
        }
        let storage = &server.storage;
        let rbac = "rbac.authorization.k8s.io";
        let there = NAMESPACES.iter().all(|name| storage.local_uid("", "namespaces", "", name).is_some())
            && storage.local_uid(rbac, "clusterrolebindings", "", "cluster-admin").is_some()
            && storage.local_uid("", "services", "default", "kubernetes").is_some()
            && server.aggregation.loaded.load(Ordering::Acquire);
        if there {
            server.readiness.system_objects.store(true, Ordering::Release);
            return;
        }
    }
}
