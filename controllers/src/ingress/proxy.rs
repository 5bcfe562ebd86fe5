//! Creates, updates and removes the objects of one proxy: that of all Ingresses, or that of a Gateway.
//!
//! Like `kubectl apply`, an update changes only what differs from the last one, so users' own changes stay: replicas,
//! resources, the type of the Service.

use ::ingress::IMAGE_NODE_LABEL;
use ::ingress::route_table::Configuration;
use ::ingress::route_table::parts::{Data, Document, Kind, PARTS_MAX};
use ::ingress::translation::Metadata;
use ::ingress::translation::gateway::ProxyState;
use apimachinery::view::apps::v1::Deployment;
use apimachinery::view::core::v1::Service;
use apimachinery::view::{self, Unstructured, View as _};
use client::event_recorder::Event;
use client::{Key, Resource};
use k8s_openapi::api::core::v1::ObjectReference;
use serde::Deserialize;
use serde_json::{Value, json};

use super::manifests::{PROXY_LABEL, RELEASE_ANNOTATION, Spec};
use crate::framework::caches::resources::{
    DEPLOYMENTS, NODES, ROLE_BINDINGS, ROLES, SECRETS, SERVICE_ACCOUNTS, SERVICES,
};
use crate::framework::caches::{Cached, Caches};
use crate::framework::plan::merge_diff::merge_diff;
use crate::framework::plan::{Action, Deletion, Plan, PlannedRequest, warning};
use crate::framework::{IDENTITY, Occurrence};

const LAST_APPLIED: &str = "kontiki.io/last-applied";
/// The condition in which the built-in load balancer says why a Service has no address.
const LOAD_BALANCER_CONDITION: &str = "kontiki.io/LoadBalancer";

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Secret {
    pub(super) metadata: Metadata,
    pub(super) data: Option<Data>,
}

/// What Events about an object refer to.
pub(crate) fn event_subject(api_version: &str, kind: &str, metadata: &Metadata) -> ObjectReference {
    client::event_recorder::subject(api_version, kind, &metadata.namespace, &metadata.name, &metadata.uid)
}

/// The deletion of this very object.
pub(crate) fn deletion(resource: &Resource, entry: &Cached, reason: &'static str) -> PlannedRequest {
    Deletion::new(resource.clone(), &*entry.object, reason).into()
}

/// Whether a node has gained or lost the built-in image, or now has that of another release.
pub(crate) fn changes_release(occurrence: &Occurrence<'_>) -> bool {
    let release = |entry: Option<&Cached>| Some(entry?.object.header().label(IMAGE_NODE_LABEL)?.to_owned());
    release(occurrence.before) != release(occurrence.after)
}

fn numbers(release: &str) -> Vec<u64> {
    release.split('.').map(|number| number.parse().unwrap_or(0)).collect()
}

/// The release of the proxy's pods: `current` while an agent has it, so that a rollback replaces them after its last agent, and
/// otherwise the oldest.
pub(super) fn release_for(caches: &Caches, current: Option<&str>) -> String {
    let nodes = caches.of(&NODES).list();
    let mut releases: Vec<&str> =
        nodes.iter().filter_map(|node| node.object.header().label(IMAGE_NODE_LABEL)).collect();
    releases.dedup();
    let kept = current.filter(|current| releases.contains(current));
    kept.or_else(|| releases.into_iter().min_by_key(|release| numbers(release))).unwrap_or_default().to_owned()
}

/// What the controller last wanted an object to be.
fn last_applied(object: &Value) -> Value {
    let text = view::metadata(object).annotations().get(LAST_APPLIED).unwrap_or_default();
    serde_json::from_str(text).unwrap_or_else(|_| json!({}))
}

/// A proxy, which need not exist.
pub(crate) struct Proxy<'a> {
    pub(crate) caches: &'a Caches,
    pub(crate) key: Key,
}

impl Proxy<'_> {
    pub(super) fn secret_key(&self, kind: Kind, index: usize) -> Key {
        Key::new(self.key.namespace.clone(), kind.secret(&self.key.name, index))
    }

    /// The objects that have the names of the proxy's, whoever they belong to.
    fn namesakes(&self) -> Vec<(Resource, Cached)> {
        let named = [SERVICES, DEPLOYMENTS, ROLE_BINDINGS, ROLES, SERVICE_ACCOUNTS]
            .map(|resource| (resource, self.key.clone()));
        let parts = |kind: Kind| (0..PARTS_MAX).map(move |index| (SECRETS, self.secret_key(kind, index)));
        let all = named.into_iter().chain(parts(Kind::Certificates)).chain(parts(Kind::Routes));
        all.filter_map(|(resource, key)| self.caches.get(&resource, &key).map(|entry| (resource, entry))).collect()
    }

    fn owns(&self, entry: &Cached) -> bool {
        entry.object.header().label(PROXY_LABEL) == Some(&*self.key.name)
    }

    fn own(&self, resource: &Resource) -> Value {
        let entry = self.caches.get(resource, &self.key).filter(|entry| self.owns(entry));
        entry.and_then(|entry| entry.decode().ok()).unwrap_or_default()
    }

    /// The deletions of what is left of it.
    pub(crate) fn removal(&self) -> Vec<PlannedRequest> {
        let left =
            self.namesakes().into_iter().filter(|(_, entry)| self.owns(entry) && !entry.object.header().deleting);
        left.map(|(resource, entry)| deletion(&resource, &entry, "its proxy serves nothing")).collect()
    }

    /// Whether somebody has changed its Service or Deployment. It would come back without those changes, such as source ranges.
    pub(crate) fn is_edited(&self) -> bool {
        let has_other_manager = |object: &Value| {
            let mut entries = view::metadata(object).managed_fields().iter();
            entries.any(|entry| entry.manager() != IDENTITY.component && entry.subresource() != "status")
        };

        // A removed port has no manager.
        let service = self.own(&SERVICES);
        let count_ports = |service: &Value| Service::like(service).spec().ports().iter().count();
        let lacks_port = count_ports(&service) < count_ports(&last_applied(&service));

        lacks_port || has_other_manager(&service) || has_other_manager(&self.own(&DEPLOYMENTS))
    }

    /// Ends its service for the time being: an edited proxy gets an empty table, and any other is removed.
    pub(crate) fn retirement(&self) -> Plan {
        if !self.is_edited() {
            return Plan::of(self.removal());
        }

        let mut plan = Plan::default();
        let has_own = |kind: &Kind| self.own_secret(*kind, 0).is_some();
        for kind in [Kind::Routes, Kind::Certificates].into_iter().filter(has_own) {
            let empty = Configuration::default().document(kind);
            // An empty table is never too large, and its Secret keeps the metadata that it has.
            plan.together(self.publish(&|name| json!({"name": name}), kind, &empty, None).ok());
        }
        plan
    }

    /// Whether any of its objects is left.
    pub(crate) fn exists(&self) -> bool {
        !self.removal().is_empty()
    }

    /// The IP addresses and host names of its Service.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let service = self.own(&SERVICES);
        let entries = Service::of(&service).status().load_balancer().ingress().iter();
        let addresses = entries.map(|entry| if entry.ip().is_empty() { entry.hostname() } else { entry.ip() });
        addresses.filter(|address| !address.is_empty()).map(str::to_owned).collect()
    }

    pub(crate) fn state(&self) -> ProxyState {
        let failure = |object: &Value, kind: &str, status: &str| {
            let mut conditions = Unstructured::of(object).status().conditions().iter();
            let found = conditions.find(|condition| condition.type_() == kind && condition.status() == status)?;
            (!found.message().is_empty()).then(|| found.message().to_owned())
        };
        let deployment = self.own(&DEPLOYMENTS);
        let why_unavailable = (Deployment::of(&deployment).status().available_replicas() == 0).then(|| {
            let cause = failure(&deployment, "ReplicaFailure", "True").map(|cause| format!(": {cause}"));
            format!("Deployment {} has no ready pod{}", self.key, cause.unwrap_or_default())
        });
        let why_no_address = failure(&self.own(&SERVICES), LOAD_BALANCER_CONDITION, "False");
        ProxyState { addresses: self.addresses(), why_no_address, why_unavailable }
    }

    /// Makes it match `spec` and serve `configuration`. Failures become Events on `about`.
    pub(crate) fn ensure(
        &self,
        spec: &Spec,
        mut configuration: Configuration,
        about: Option<&ObjectReference>,
    ) -> Result<Plan, String> {
        if let Some((resource, entry)) = self.namesakes().into_iter().find(|(_, entry)| !self.owns(entry)) {
            let key = Key::of(&entry.object);
            return Err(format!(
                "the proxy needs the name of {resource} {key}, which is not its own: rename or delete that"
            ));
        }
        super::challenges::add(self.caches, &self.key, &mut configuration);
        let complaint = about.map(|about| warning(about, "ProxyFailed", "The proxy cannot be deployed: "));

        // Certificates come first, so that a new host is never served with the default one.
        let mut table = Plan::default();
        for kind in [Kind::Certificates, Kind::Routes] {
            let document = configuration.document(kind);
            table.together([self.publish(&|name| spec.metadata(name), kind, &document, complaint.as_ref())?]);
        }

        let deployment = self.own(&DEPLOYMENTS);
        let current = Deployment::of(&deployment).spec().template().metadata().annotations().get(RELEASE_ANNOTATION);
        let running = vec![spec.deployment(&release_for(self.caches, current)), spec.service()];
        let mut workload = Plan::default();
        for objects in spec.access().into_iter().chain([running]) {
            let requests = objects.into_iter().filter_map(|(resource, wanted)| self.apply(resource, wanted));
            workload.together(requests.map(|request| PlannedRequest { on_failure: complaint.clone(), ..request }));
        }
        Ok(Plan::of([table, workload]))
    }

    /// The parts of its table that exist, if the first does.
    pub(crate) fn published_table(&self) -> Option<Vec<Data>> {
        let part = |index: usize| Some(self.secret(Kind::Routes, index)?.data.unwrap_or_default());
        let count = ::ingress::route_table::parts::count(&part(0)?).unwrap_or(1);
        Some((0..count).filter_map(part).collect())
    }

    fn own_secret(&self, kind: Kind, index: usize) -> Option<Cached> {
        self.caches.get(&SECRETS, &self.secret_key(kind, index)).filter(|entry| self.owns(entry))
    }

    pub(super) fn secret(&self, kind: Kind, index: usize) -> Option<Secret> {
        let entry = self.caches.get(&SECRETS, &self.secret_key(kind, index))?;
        Some(client::decode::decode(entry.object.json()).unwrap_or_default())
    }

    /// Writes a document: the first part last, since proxies watch that one. Then surplus parts go.
    /// `metadata` gives that of the Secret with a name.
    fn publish(
        &self,
        metadata: &dyn Fn(&str) -> Value,
        kind: Kind,
        document: &Document,
        complaint: Option<&Event>,
    ) -> Result<Plan, String> {
        let present: Vec<Option<Data>> = (0..PARTS_MAX)
            .map(|index| self.secret(kind, index).map(|secret| secret.data.unwrap_or_default()))
            .collect();
        let is_current = |index: usize| present[index].as_ref().is_some_and(|part| document.has_part(part));
        let mut plan = Plan::default();
        let complaining = |request| PlannedRequest { on_failure: complaint.cloned(), ..request };
        let complete = present[0]
            .as_ref()
            .and_then(::ingress::route_table::parts::count)
            .filter(|count| (0..*count).all(is_current));
        let count = if let Some(count) = complete {
            count
        } else {
            let parts = document.split().map_err(|error| format!("the proxy keeps its last configuration: {error}"))?;
            let mut writes = parts.iter().enumerate().map(|(index, data)| {
                let key = self.secret_key(kind, index);
                let body = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata(&key.name), "data": data});
                complaining(PlannedRequest::from(match present[index] {
                    None => Action::Create { resource: SECRETS, body },
                    Some(_) => Action::patch(SECRETS, key, body),
                }))
            });
            let first = writes.next();
            plan.together(writes);
            plan.together(first);
            parts.len()
        };
        let surplus = (count..PARTS_MAX).filter_map(|index| self.own_secret(kind, index));
        let deletions = surplus.map(|entry| deletion(&SECRETS, &entry, "its proxy's table has fewer parts"));
        plan.branch(Plan::of(deletions.map(complaining)));
        Ok(plan)
    }

    fn apply(&self, resource: Resource, wanted: Value) -> Option<PlannedRequest> {
        let text = wanted.to_string();
        let Some(entry) = self.caches.get(&resource, &self.key) else {
            let mut body = wanted;
            Unstructured::edit(&mut body).metadata().annotations().insert(LAST_APPLIED, text);
            return Some(Action::Create { resource, body }.into());
        };
        let present: Value = entry.decode().ok()?;
        let mut patch = merge_diff(&last_applied(&present), &wanted)?;
        Unstructured::edit(&mut patch).metadata().annotations().insert(LAST_APPLIED, text);
        // A merge patch replaces the list of ports, whose node ports must not change.
        for mut port in Service::edit(&mut patch).spec().ports().iter_mut() {
            let mut old = Service::like(&present).spec().ports().iter();
            let same = old.find(|old| old.port() == port.view().port() && old.protocol() == port.view().protocol());
            if let Some(old) = same.filter(|old| old.node_port() != 0) {
                port.node_port().set(old.node_port());
            }
        }
        Some(Action::patch(resource, self.key.clone(), patch).into())
    }
}
