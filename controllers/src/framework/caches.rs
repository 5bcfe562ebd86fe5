//! One cache per resource, kept warm on every master, leader or not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::selector::LabelSelector;
use client::built_in::Component;
use client::cache::Entry;
use client::event_recorder::subject;
use client::resource_claims::{DEVICE_TAINT_RULES, RESOURCE_CLAIM_TEMPLATES, RESOURCE_CLAIMS, RESOURCE_SLICES};
use client::{Cache, HttpSource, Key, Resource, Selection, Source, SourceEvent};
use futures_util::FutureExt as _;
use k8s_openapi::api::core::v1::ObjectReference;
use parking_lot::RwLock;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::options::Options;
use crate::meta::{Object, Strings};
use crate::pod_digest::PodDigest;

mod absence;
mod backends;
pub(crate) mod devices;
mod digests;
mod discovery;
mod indexes;
pub(crate) mod load_balancers;
pub(crate) mod local_volumes;
mod node_history;
pub(crate) mod observers;
pub(crate) mod references;
mod renewals;
pub(crate) mod storage;
pub(crate) mod storage_tasks;

pub(crate) use absence::Lookup;
pub(crate) use discovery::AggregatedApi;
pub use renewals::Renewals;

/// CRDs and APIServices are watched; this is for whatever else may change what is served.
const DISCOVERY_PERIOD: Duration = Duration::from_secs(30);
/// While an aggregated API does not respond.
const DISCOVERY_PERIOD_UNAVAILABLE: Duration = Duration::from_secs(5);
const DISCOVERY_RETRY: Duration = Duration::from_millis(500);
/// How often discovery is read soon again after a definition changed: the server heard of it when we did, and may need a
/// moment.
const DISCOVERIES_AFTER_CHANGE: u8 = 3;

/// The resources that controllers name.
pub mod resources {
    use client::Resource;

    /// apps/v1
    pub const CONTROLLER_REVISIONS: Resource = Resource::new("apps", "v1", "controllerrevisions");
    /// apps/v1
    pub const DAEMON_SETS: Resource = Resource::new("apps", "v1", "daemonsets");
    /// apps/v1
    pub const DEPLOYMENTS: Resource = Resource::new("apps", "v1", "deployments");
    /// apps/v1
    pub const REPLICA_SETS: Resource = Resource::new("apps", "v1", "replicasets");
    /// apps/v1
    pub const STATEFUL_SETS: Resource = Resource::new("apps", "v1", "statefulsets");
    /// autoscaling/v2
    pub const HORIZONTAL_POD_AUTOSCALERS: Resource = Resource::new("autoscaling", "v2", "horizontalpodautoscalers");
    /// batch/v1
    pub const CRON_JOBS: Resource = Resource::new("batch", "v1", "cronjobs");
    /// batch/v1
    pub const JOBS: Resource = Resource::new("batch", "v1", "jobs");
    /// apiextensions.k8s.io/v1
    pub const CUSTOM_RESOURCE_DEFINITIONS: Resource =
        Resource::new("apiextensions.k8s.io", "v1", "customresourcedefinitions");
    /// apiregistration.k8s.io/v1
    pub const API_SERVICES: Resource = Resource::new("apiregistration.k8s.io", "v1", "apiservices");
    /// certificates.k8s.io/v1
    pub const CERTIFICATE_SIGNING_REQUESTS: Resource =
        Resource::new("certificates.k8s.io", "v1", "certificatesigningrequests");
    /// certificates.k8s.io/v1
    pub(crate) const POD_CERTIFICATE_REQUESTS: Resource =
        Resource::new("certificates.k8s.io", "v1", "podcertificaterequests");
    /// rbac.authorization.k8s.io/v1
    pub const CLUSTER_ROLES: Resource = Resource::new("rbac.authorization.k8s.io", "v1", "clusterroles");
    /// rbac.authorization.k8s.io/v1
    pub const ROLES: Resource = Resource::new("rbac.authorization.k8s.io", "v1", "roles");
    /// rbac.authorization.k8s.io/v1
    pub const ROLE_BINDINGS: Resource = Resource::new("rbac.authorization.k8s.io", "v1", "rolebindings");
    /// networking.k8s.io/v1
    pub const INGRESSES: Resource = Resource::new("networking.k8s.io", "v1", "ingresses");
    /// networking.k8s.io/v1
    pub const INGRESS_CLASSES: Resource = Resource::new("networking.k8s.io", "v1", "ingressclasses");
    /// coordination.k8s.io/v1
    pub const LEASES: Resource = Resource::new("coordination.k8s.io", "v1", "leases");
    /// v1
    pub const CONFIG_MAPS: Resource = Resource::new("", "v1", "configmaps");
    /// v1
    pub const ENDPOINTS: Resource = Resource::new("", "v1", "endpoints");
    /// v1
    pub const EVENTS: Resource = Resource::new("", "v1", "events");
    /// v1
    pub const NAMESPACES: Resource = Resource::new("", "v1", "namespaces");
    /// v1
    pub const NODES: Resource = Resource::new("", "v1", "nodes");
    /// v1
    pub const PERSISTENT_VOLUME_CLAIMS: Resource = Resource::new("", "v1", "persistentvolumeclaims");
    /// v1
    pub const PERSISTENT_VOLUMES: Resource = Resource::new("", "v1", "persistentvolumes");
    /// v1
    pub const PODS: Resource = Resource::new("", "v1", "pods");
    /// v1
    pub const REPLICATION_CONTROLLERS: Resource = Resource::new("", "v1", "replicationcontrollers");
    /// v1
    pub const SECRETS: Resource = Resource::new("", "v1", "secrets");
    /// v1
    pub const SERVICE_ACCOUNTS: Resource = Resource::new("", "v1", "serviceaccounts");
    /// v1
    pub const SERVICES: Resource = Resource::new("", "v1", "services");
    /// discovery.k8s.io/v1
    pub const ENDPOINT_SLICES: Resource = Resource::new("discovery.k8s.io", "v1", "endpointslices");
    /// networking.k8s.io/v1
    pub const SERVICE_CIDRS: Resource = Resource::new("networking.k8s.io", "v1", "servicecidrs");
    /// policy/v1
    pub const POD_DISRUPTION_BUDGETS: Resource = Resource::new("policy", "v1", "poddisruptionbudgets");
    /// storage.k8s.io/v1
    pub const CSI_DRIVERS: Resource = Resource::new("storage.k8s.io", "v1", "csidrivers");
    /// storage.k8s.io/v1
    pub const CSI_STORAGE_CAPACITIES: Resource = Resource::new("storage.k8s.io", "v1", "csistoragecapacities");
    /// storage.k8s.io/v1
    pub const STORAGE_CLASSES: Resource = Resource::new("storage.k8s.io", "v1", "storageclasses");
    /// storage.k8s.io/v1
    pub const VOLUME_ATTACHMENTS: Resource = Resource::new("storage.k8s.io", "v1", "volumeattachments");
    /// storage.k8s.io/v1
    pub const VOLUME_ATTRIBUTES_CLASSES: Resource = Resource::new("storage.k8s.io", "v1", "volumeattributesclasses");
    /// snapshot.storage.k8s.io/v1, once its CRD is installed
    pub const VOLUME_SNAPSHOTS: Resource = Resource::new("snapshot.storage.k8s.io", "v1", "volumesnapshots");
    /// snapshot.storage.k8s.io/v1, once its CRD is installed
    pub const VOLUME_SNAPSHOT_CLASSES: Resource =
        Resource::new("snapshot.storage.k8s.io", "v1", "volumesnapshotclasses");
    /// snapshot.storage.k8s.io/v1, once its CRD is installed
    pub const VOLUME_SNAPSHOT_CONTENTS: Resource =
        Resource::new("snapshot.storage.k8s.io", "v1", "volumesnapshotcontents");

    pub(crate) const ACME_CERTIFICATES: Resource = of_kontiki("acmecertificates");
    pub(crate) const BACKUP_REHEARSALS: Resource = of_kontiki("backuprehearsals");
    pub(crate) const HOST_CLAIMS: Resource = of_kontiki("hostclaims");
    pub(crate) const NODE_STORAGES: Resource = of_kontiki("nodestorages");
    pub(crate) const VOLUME_BACKUP_POLICIES: Resource = of_kontiki("volumebackuppolicies");
    pub(crate) const VOLUME_BACKUPS: Resource = of_kontiki("volumebackups");
    pub(crate) const VOLUME_RESTORES: Resource = of_kontiki("volumerestores");

    const fn of_kontiki(plural: &'static str) -> Resource {
        Resource::new(kontiki_api::GROUP, kontiki_api::VERSION, plural)
    }
}

use resources::{
    CLUSTER_ROLES, CONFIG_MAPS, CONTROLLER_REVISIONS, CRON_JOBS, CUSTOM_RESOURCE_DEFINITIONS, DAEMON_SETS, DEPLOYMENTS,
    ENDPOINT_SLICES, ENDPOINTS, EVENTS, HORIZONTAL_POD_AUTOSCALERS, JOBS, LEASES, NAMESPACES, NODES,
    PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, POD_DISRUPTION_BUDGETS, PODS, REPLICA_SETS, REPLICATION_CONTROLLERS,
    SECRETS, SERVICE_ACCOUNTS, SERVICES, STATEFUL_SETS, VOLUME_ATTRIBUTES_CLASSES,
};

/// What a cache keeps at hand beside the object.
#[derive(Debug)]
pub enum Digest {
    /// The object is decoded when needed.
    None,
    /// Pods are many, and looked at in bulk.
    Pod(PodDigest),
    /// Every change of every pod is held against the selectors of all Services of its namespace.
    Selector(Strings),
    /// And against those of all disruption budgets, which can say more. One without a selector selects nothing.
    Budget(Option<LabelSelector>),
}

impl Digest {
    /// The digest, if it is a pod's.
    pub(crate) fn pod(&self) -> Option<&PodDigest> {
        if let Self::Pod(digest) = self { Some(digest) } else { None }
    }
}

/// An object of one of the caches.
pub type Cached = Arc<Entry<Digest>>;

/// A resource the API serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Served {
    /// Which.
    pub resource: Resource,
    /// Its kind.
    pub kind: String,
    /// Whether its objects live in namespaces.
    pub namespaced: bool,
    /// Whether its objects can be deleted.
    pub deletable: bool,
}

/// All caches, what is served, and the controllers' options. Cheap to clone.
#[derive(Clone)]
pub struct Caches {
    inner: Arc<Inner>,
    options: Arc<Options>,
}

#[derive(Default)]
struct Inner {
    caches: RwLock<BTreeMap<Resource, Cache<Digest>>>,
    served: RwLock<Vec<Served>>,
    /// The resources that have a cache only because discovery has shown them.
    discovered: RwLock<BTreeSet<Resource>>,
    aggregated: RwLock<Vec<AggregatedApi>>,
    tombstones: absence::Tombstones,
    /// Counts the changes of the set of caches.
    grown: watch::Sender<u64>,
    first_quorum: std::sync::OnceLock<tokio::time::Instant>,
    grace_periods: std::sync::OnceLock<renewals::GracePeriods>,
    observers: std::sync::OnceLock<observers::Observers>,
    node_history: std::sync::OnceLock<node_history::NodeHistory>,
    backends: std::sync::OnceLock<backends::Backends>,
}

/// The tasks that fill the caches.
struct Feeds {
    local: Arc<dyn Source>,
    /// For the resources of aggregated servers, which the store does not hold.
    remote: Arc<dyn Source>,
    /// Whether each one is remote, and what stops it.
    running: BTreeMap<Resource, (bool, CancellationToken)>,
    tasks: JoinSet<()>,
}

impl Feeds {
    /// Gives every cache a feed from the right source, and ends the feeds of those that were dropped.
    fn update(&mut self, caches: &Caches, shutdown: &CancellationToken) {
        let dropped = self.running.extract_if(.., |resource, _| !caches.inner.caches.read().contains_key(resource));
        dropped.for_each(|(_, (_, stop))| stop.cancel());
        for (resource, cache) in caches.all() {
            let is_remote = caches.is_aggregated(&resource);
            if self.running.get(&resource).is_some_and(|(was_remote, _)| *was_remote == is_remote) {
                continue;
            }
            let stop = shutdown.child_token();
            if let Some((_, former)) = self.running.insert(resource.clone(), (is_remote, stop.clone())) {
                former.cancel();
                caches.inner.tombstones.unfollow(&resource);
                // The revisions of one source mean nothing in the other.
                cache.apply(SourceEvent::Reset(Vec::new(), 0));
            }
            let source = if is_remote { &self.remote } else { &self.local };
            self.tasks.spawn(cache.run(source.clone(), stop).boxed());
        }
        while self.tasks.try_join_next().is_some() {}
    }
}

impl Default for Caches {
    fn default() -> Self {
        Self::new()
    }
}

impl Caches {
    /// Caches of the built-in resources that controllers name, still empty.
    pub fn new() -> Self {
        let caches = Self { inner: Arc::default(), options: Arc::default() };
        for resource in [
            resources::API_SERVICES,
            resources::CERTIFICATE_SIGNING_REQUESTS,
            resources::POD_CERTIFICATE_REQUESTS,
            CLUSTER_ROLES,
            CONFIG_MAPS,
            CONTROLLER_REVISIONS,
            CRON_JOBS,
            CUSTOM_RESOURCE_DEFINITIONS,
            DAEMON_SETS,
            DEPLOYMENTS,
            ENDPOINT_SLICES,
            ENDPOINTS,
            HORIZONTAL_POD_AUTOSCALERS,
            resources::INGRESS_CLASSES,
            resources::INGRESSES,
            JOBS,
            LEASES,
            NAMESPACES,
            NODES,
            PERSISTENT_VOLUME_CLAIMS,
            PERSISTENT_VOLUMES,
            POD_DISRUPTION_BUDGETS,
            PODS,
            REPLICA_SETS,
            REPLICATION_CONTROLLERS,
            resources::ROLE_BINDINGS,
            resources::ROLES,
            SECRETS,
            SERVICE_ACCOUNTS,
            resources::SERVICE_CIDRS,
            SERVICES,
            STATEFUL_SETS,
            resources::CSI_DRIVERS,
            resources::CSI_STORAGE_CAPACITIES,
            resources::STORAGE_CLASSES,
            resources::VOLUME_ATTACHMENTS,
            VOLUME_ATTRIBUTES_CLASSES,
            DEVICE_TAINT_RULES,
            RESOURCE_CLAIMS,
            RESOURCE_CLAIM_TEMPLATES,
            RESOURCE_SLICES,
            resources::ACME_CERTIFICATES,
            resources::BACKUP_REHEARSALS,
            resources::HOST_CLAIMS,
            resources::NODE_STORAGES,
            resources::VOLUME_BACKUP_POLICIES,
            resources::VOLUME_BACKUPS,
            resources::VOLUME_RESTORES,
        ] {
            caches.ensure(resource);
        }
        caches.inner.grace_periods.get_or_init(|| renewals::GracePeriods::watch(&caches));
        caches.inner.observers.get_or_init(|| observers::Observers::watch(&caches));
        caches.inner.node_history.get_or_init(|| node_history::NodeHistory::watch(&caches));
        caches
    }

    /// Fills all caches until `shutdown`, and adds one for each resource that discovery shows.
    pub(crate) async fn run(self, source: Arc<dyn Source>, reader: kube::Client, shutdown: CancellationToken) {
        let remote = Arc::new(HttpSource::new(reader.clone()));
        let mut feeds = Feeds { local: source, remote, running: BTreeMap::new(), tasks: JoinSet::new() };
        let defined = Arc::new(watch::Sender::new(0_u64));
        let (mut changes, registered) = (defined.subscribe(), defined.clone());
        let _definitions =
            self.of(&CUSTOM_RESOURCE_DEFINITIONS).subscribe(move |_| defined.send_modify(|count| *count += 1));
        let _api_services = self.of(&resources::API_SERVICES).subscribe(move |change| {
            if change.before.iter().chain(&change.after).any(|entry| AggregatedApi::of(entry).is_some()) {
                registered.send_modify(|count| *count += 1);
            }
        });
        feeds.update(&self, &shutdown);
        let mut soon = 0;
        while let Some(discovered) = shutdown.run_until_cancelled(self.discover(&reader)).await {
            let pause = match discovered {
                Ok(()) if soon > 0 || self.has_unserved() => DISCOVERY_RETRY,
                Ok(()) if self.aggregated().iter().any(|api| api.error.is_some()) => DISCOVERY_PERIOD_UNAVAILABLE,
                Ok(()) => DISCOVERY_PERIOD,
                Err(error) => {
                    tracing::debug!(%error, "discovery failed");
                    DISCOVERY_RETRY
                }
            };
            feeds.update(&self, &shutdown);
            tokio::select! {
                () = shutdown.cancelled() => break,
                () = tokio::time::sleep(pause) => soon = u8::saturating_sub(soon, 1),
                _ = changes.changed() => soon = DISCOVERIES_AFTER_CHANGE,
            }
        }
        while feeds.tasks.join_next().await.is_some() {}
    }

    async fn discover(&self, reader: &kube::Client) -> Result<(), kube::Error> {
        let api_services = self.of(&resources::API_SERVICES);
        api_services.synced().await;
        let registered = api_services.list().iter().filter_map(AggregatedApi::of).collect();
        let aggregated = discovery::refresh(reader, registered, &self.aggregated()).await;
        let served = discovery::discover(reader, &aggregated).await?;
        self.set_aggregated(aggregated);
        self.set_served(served);
        self.prune_tombstones();
        Ok(())
    }

    pub(crate) fn set_aggregated(&self, aggregated: Vec<AggregatedApi>) {
        *self.inner.aggregated.write() = aggregated;
    }

    /// The APIs of aggregated servers, as of the last discovery.
    pub(crate) fn aggregated(&self) -> Vec<AggregatedApi> {
        self.inner.aggregated.read().clone()
    }

    /// Whether an aggregated server serves the resource. Its cache holds what the server last said.
    pub(crate) fn is_aggregated(&self, resource: &Resource) -> bool {
        let has_api = self.inner.aggregated.read().iter().any(|api| api.serves(resource));
        has_api && self.inner.served.read().iter().any(|served| served.resource == *resource)
    }

    /// The first of these versions of a group that an aggregated server serves; one that responds is preferred.
    pub(crate) fn aggregated_version(&self, group: &str, versions: &[&'static str]) -> Option<&'static str> {
        let apis = self.inner.aggregated.read();
        let registered = versions.iter().filter_map(|version| {
            let api = apis.iter().find(|api| api.group == group && api.version == *version)?;
            Some((*version, api.error.is_some()))
        });
        registered.min_by_key(|(_, has_failed)| *has_failed).map(|(version, _)| version)
    }

    /// What is served, and a cache for each of it. Events are not mirrored: nothing owns them and nothing reads them.
    pub(crate) fn set_served(&self, served: Vec<Served>) {
        let is_events = |it: &Resource| it.plural == EVENTS.plural && ["", "events.k8s.io"].contains(&&*it.group);
        for one in served.iter().filter(|one| one.deletable && !is_events(&one.resource)) {
            let resource = &one.resource;
            if !self.ensure(resource.clone()) {
                continue;
            }
            self.inner.discovered.write().insert(resource.clone());
            if !self.inner.aggregated.read().iter().any(|api| api.serves(resource)) {
                self.inner.tombstones.follow(resource.clone(), &self.of(resource));
            }
        }
        self.drop_unserved(&served);
        *self.inner.served.write() = served;
    }

    /// Whether a cache waits to be dropped. It reaches no revision, so it holds up a new leader and every orphaning.
    fn has_unserved(&self) -> bool {
        let served = self.served();
        self.inner.discovered.read().iter().any(|resource| served.iter().all(|one| one.resource != *resource))
    }

    /// Drops the caches of the versions that two discoveries in a row have not shown.
    fn drop_unserved(&self, served: &[Served]) {
        let before = self.served();
        let kept: BTreeSet<&Resource> = served.iter().chain(&before).map(|one| &one.resource).collect();
        let dropped: Vec<Resource> = self.inner.discovered.write().extract_if(.., |it| !kept.contains(it)).collect();
        for resource in dropped {
            self.inner.tombstones.unfollow(&resource);
            let cache = self.inner.caches.write().remove(&resource);
            // Wakes whoever waits for a revision or for its objects. These are now unknown, or in the cache of another version.
            cache.iter().for_each(|cache| cache.apply(SourceEvent::Reset(Vec::new(), i64::MAX)));
            self.inner.grown.send_modify(|count| *count += 1);
        }
    }

    /// Returns whether the cache is new.
    fn ensure(&self, resource: Resource) -> bool {
        let mut caches = self.inner.caches.write();
        if caches.contains_key(&resource) {
            return false;
        }
        let digest = digests::digest_of(&resource);
        let terms = indexes::terms_of(&resource);
        caches.insert(resource.clone(), Cache::indexed(Selection::all(resource), digest, terms));
        drop(caches);
        self.inner.grown.send_modify(|count| *count += 1);
        true
    }

    /// The same caches, for controllers with these options.
    pub(crate) fn with_options(self, options: Options) -> Self {
        Self { options: Arc::new(options), ..self }
    }

    pub(crate) fn options(&self) -> &Options {
        &self.options
    }

    /// Whether `--disable` names this component.
    pub fn is_disabled(&self, component: Component) -> bool {
        self.options.disabled.contains(component)
    }

    /// What Events about an object of any resource refer to.
    pub(crate) fn reference(&self, resource: &Resource, entry: &Cached) -> ObjectReference {
        let kind = self.served().into_iter().find(|one| one.resource == *resource).map_or_default(|one| one.kind);
        let header = entry.object.header();
        let about = subject(&resource.api_version(), &kind, &header.namespace, &header.name, &header.uid);
        ObjectReference { namespace: about.namespace.clone().filter(|namespace| !namespace.is_empty()), ..about }
    }

    /// The resources served now.
    pub fn served(&self) -> Vec<Served> {
        self.inner.served.read().clone()
    }

    /// Whether discovery has been read.
    pub(crate) fn knows_served(&self) -> bool {
        !self.inner.served.read().is_empty()
    }

    /// The resource of a kind.
    pub fn resource_of(&self, api_version: &str, kind: &str) -> Option<Served> {
        let served = self.inner.served.read();
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let is = |one: &&Served| one.kind == kind && one.resource.group == group && one.resource.version == version;
        // All versions show the same objects, and one of them is enough.
        let shows = |one: &&Served| one.kind == kind && one.resource.group == group;
        served.iter().find(is).or_else(|| served.iter().find(shows)).cloned()
    }

    /// The version in which a resource is served.
    pub(crate) fn served_resource(&self, group: &str, plural: &str) -> Option<Resource> {
        let served = self.inner.served.read();
        served.iter().map(|one| &one.resource).find(|one| one.plural == plural && one.group == group).cloned()
    }

    /// Every cache there is.
    pub fn all(&self) -> Vec<(Resource, Cache<Digest>)> {
        self.inner.caches.read().iter().map(|(resource, cache)| (resource.clone(), cache.clone())).collect()
    }

    /// Changes when a cache is added or dropped.
    pub(crate) fn grown(&self) -> watch::Receiver<u64> {
        self.inner.grown.subscribe()
    }

    /// The cache of a resource; an empty one when there is none.
    pub fn of(&self, resource: &Resource) -> Cache<Digest> {
        let found = self.inner.caches.read().get(resource).cloned();
        found.unwrap_or_else(|| Cache::new(Selection::all(resource.clone()), |_| Digest::None))
    }

    /// One object.
    pub fn get(&self, resource: &Resource, key: &Key) -> Option<Cached> {
        self.inner.caches.read().get(resource)?.get(key)
    }

    /// One object of a cluster-scoped resource.
    pub(crate) fn named(&self, resource: &Resource, name: impl Into<Arc<str>>) -> Option<Cached> {
        self.get(resource, &Key::new("", name))
    }

    /// One object in its typed form. One that cannot be read is reported and skipped.
    pub(crate) fn typed<T: Object>(&self, key: &Key) -> Option<T> {
        self.typed_as(&T::resource(), key)
    }

    /// Like [`Self::typed`], for a type that does not name its resource.
    pub(crate) fn typed_as<T: DeserializeOwned>(&self, resource: &Resource, key: &Key) -> Option<T> {
        decode_as(resource, &*self.get(resource, key)?)
    }
}

/// The typed form of a cached object. One that cannot be read is reported and skipped.
/// It has no managed fields; [`Entry::decode`] reads those too.
pub(crate) fn decode<T: Object>(entry: &Entry<Digest>) -> Option<T> {
    decode_as(&T::resource(), entry)
}

/// Like [`decode`], for a type that does not name its resource.
pub(crate) fn decode_as<T: DeserializeOwned>(resource: &Resource, entry: &Entry<Digest>) -> Option<T> {
    let name = &entry.object.header().name;
    let decoded = client::decode::decode(&entry.object.json_without_managed_fields());
    decoded.inspect_err(|error| tracing::debug!(%resource, %name, %error, "skipping an object")).ok()
}

/// The finalizers of an object, which its header does not hold.
pub(crate) fn finalizers(entry: &Cached) -> Vec<String> {
    #[derive(Deserialize)]
    struct Object {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        #[serde(default)]
        finalizers: Vec<String>,
    }
    let parsed: Result<Object, _> = serde_json::from_slice(entry.object.json());
    parsed.map_or_default(|object| object.metadata.finalizers)
}

/// Whether the JSON of an object contains `word`: a cheap test before decoding.
pub(crate) fn mentions(entry: &Entry<Digest>, word: &str) -> bool {
    std::str::from_utf8(entry.object.json()).is_ok_and(|json| json.contains(word))
}

#[cfg(test)]
mod tests;
