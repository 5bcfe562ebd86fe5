//! Bootstraps the cluster: system namespaces, default roles, and the `kubernetes` Service with the addresses of all
//! ready masters. The leader writes these through the normal pipeline, fenced by its term, and restores them whenever they
//! change. Every master publishes its own address.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use apimachinery::{
    back_off::BackOff,
    view::{View as _, core::v1::Service},
};
use futures_util::future::{OptionFuture, join_all};
use serde_json::{Value, json};
use tokio::time::{MissedTickBehavior, interval};

use crate::{
    controllers::{api_services, compaction, leading::while_leading, quota},
    request::user::Fence,
    server::Server,
};

mod changes;
mod controller_roles;
pub(crate) mod defaults;
mod dns;
mod flow_control;
mod masters;
mod namespaced_roles;
mod policy;
mod repair;
pub(crate) mod writer;

use changes::Changes;
use writer::Writer;

const NAMESPACES: [&str; 4] = ["default", "kube-system", "kube-public", "kube-node-lease"];
/// The pause between two attempts at an object that a webhook or a quota refuses.
const RETRY: BackOff = BackOff::millis(200, 5000);

/// The server's own tasks, until shutdown.
pub(crate) async fn run(server: Arc<Server>) {
    tokio::join!(
        while_leading(&server, &server.shutdown, |fence| act(server.clone(), fence)),
        note_ready(&server),
        masters::publish(&server),
        compaction::run(&server)
    );
}

/// The leader's part, for one term.
async fn act(server: Arc<Server>, fence: Fence) {
    let writer = Writer::new(server.clone(), fence);
    let has_cluster = !server.config.admission.is_standalone();
    tokio::join!(
        keep_objects(&writer, &server),
        masters::keep_endpoints(&writer, &server),
        OptionFuture::from(has_cluster.then(|| dns::keep(&writer, &server))),
        flow_control::keep_conditions(&writer, &server),
        OptionFuture::from(has_cluster.then(|| quota::run(&server, fence))),
        api_services::status::keep(&writer, &server),
    );
}

/// Goes through all built-in objects whenever one of them has changed. One that cannot be written holds up no other.
async fn keep_objects(writer: &Writer, server: &Server) {
    let mut authorities = server.authenticator.authorities.subscribe();
    let mut front_proxy = server.aggregation.front_proxy.subscribe();
    let mut once = defaults::replaceable();
    let mut dns_address = None;
    let mut retry = RETRY.first;
    loop {
        let dns_changes = dns::changes(server);
        dns_address = dns::present_address(server).or(dns_address);
        let [first, second, mut rest] = stages(server, dns_address.clone());
        let keys = first.iter().chain(&second).chain(&rest).filter_map(|object| writer.key(object));
        let changes = Changes::of_keys(server, keys);
        rest.extend(once.iter().cloned());
        let essential = all(writer, first).await & all(writer, second).await;
        dns_address = dns::present_address(server).or(dns_address);
        if all(writer, rest).await && essential {
            once = Vec::new();
            retry = RETRY.first;
            tokio::select! {
                biased;
                Ok(()) = authorities.changed() => {}
                Ok(()) = front_proxy.changed() => {}
                () = changes.settled() => {}
                () = dns_changes.settled() => {}
            }
        } else {
            tokio::time::sleep(retry).await;
            retry = RETRY.next(retry);
        }
    }
}

/// The built-in objects in the order of their creation: namespaces and roles, what makes a master ready, and the rest.
fn stages(server: &Server, dns_address: Option<String>) -> [Vec<Value>; 3] {
    let namespaces =
        NAMESPACES.map(|name| json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } }));
    let first = namespaces.into_iter().chain(policy::cluster_roles()).chain(policy::aggregated_roles());
    let mut second = policy::cluster_role_bindings();
    second.extend(service(server));
    second.push(policy::authentication_reader());
    second.extend(client_authority(server));
    second.extend(dns::service(server, dns_address));
    let rest =
        defaults::objects(server).into_iter().chain(controller_roles::objects()).chain(namespaced_roles::objects());
    [first.collect(), second, rest.collect()]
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
    let mut service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {
            "name": "kubernetes", "namespace": "default",
            "labels": { "component": "apiserver", "provider": "kubernetes" },
        },
        "spec": {
            "type": "ClusterIP", "clusterIP": address, "clusterIPs": [address], "sessionAffinity": "None",
            "ports": [{ "name": "https", "port": 443, "protocol": "TCP", "targetPort": server.config.port }],
        },
    });
    let disabled = &server.config.admission.disabled;
    if !disabled.is_empty() {
        Service::edit(&mut service).metadata().annotations().insert(repair::DISABLED, disabled.as_str());
    }
    Some(service)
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
            && storage.local_uid("", "services", "default", "kubernetes").is_some();
        // This is created after them and cannot be deleted. A quota that keeps one of them from returning can only be lifted
        // through a ready master.
        let were_there =
            storage.local_uid("scheduling.k8s.io", "priorityclasses", "", "system-node-critical").is_some();
        // A test may use any built-in object in its first request.
        let there = there && !server.config.admission.is_standalone();
        if (there || were_there) && server.aggregation.loaded.load(Ordering::Acquire) {
            server.readiness.system_objects.store(true, Ordering::Release);
            return;
        }
    }
}
