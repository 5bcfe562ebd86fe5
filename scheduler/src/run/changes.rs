//! The caches that the scheduler reads, and how their changes reach its state.

use std::sync::Arc;
use std::time::Duration;

use client::cache::{BOOKMARK_TIMEOUT, Change, Entry, Subscription};
use client::{Cache, Resource, Selection, Source};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::facts::{self, Budget, NodeDetails, PodInfo};
use crate::selectors::PodSelector;
use crate::state::State;

mod devices;
mod storage;

use devices::DeviceCaches;
use storage::StorageCaches;

pub(super) const PODS: Resource = Resource::new("", "v1", "pods");
const NODES: Resource = Resource::new("", "v1", "nodes");
const NAMESPACES: Resource = Resource::new("", "v1", "namespaces");
const SERVICES: Resource = Resource::new("", "v1", "services");
const BUDGETS: Resource = Resource::new("policy", "v1", "poddisruptionbudgets");
/// How long a new leader waits for resources that the API may not serve.
const OPTIONAL_LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// The index term of the pods that a new leader looks at.
const UNSETTLED: &str = "unsettled";
/// The label of the built-in proxies' pods, and their index term.
const PROXY: &str = "kontiki.io/proxy";

/// A projection is `None` when the object cannot be read or does not matter.
#[derive(Clone)]
pub(crate) struct Caches {
    pub(crate) pods: Cache<Option<Arc<PodInfo>>>,
    pub(crate) nodes: Cache<Option<Arc<NodeDetails>>>,
    pub(crate) namespaces: Cache<()>,
    pub(crate) services: Cache<Option<PodSelector>>,
    pub(crate) budgets: Cache<Option<Budget>>,
    pub(crate) storage: StorageCaches,
    pub(crate) devices: DeviceCaches,
}

/// Gives access to the state.
pub(crate) trait Sink: Send + Sync + 'static {
    fn update(&self, change: impl FnOnce(&mut State, Instant));
}

/// A cache of any kind of object.
trait AnyCache: Sync {
    fn run(&self, source: Arc<dyn Source>, shutdown: CancellationToken) -> BoxFuture<'static, ()>;
    fn reach(&self, revision: i64) -> BoxFuture<'_, ()>;
}

impl<P: Send + Sync + 'static> AnyCache for Cache<P> {
    fn run(&self, source: Arc<dyn Source>, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        Cache::run(self.clone(), source, shutdown).boxed()
    }

    fn reach(&self, revision: i64) -> BoxFuture<'_, ()> {
        Cache::reach(self, revision).boxed()
    }
}

impl Caches {
    pub(crate) fn new() -> Self {
        Self {
            pods: Cache::indexed(Selection::all(PODS), facts::pod, pod_terms),
            nodes: Cache::new(Selection::all(NODES), facts::node),
            namespaces: Cache::new(Selection::all(NAMESPACES), |_| ()),
            services: Cache::new(Selection::all(SERVICES), facts::service),
            budgets: Cache::new(Selection::all(BUDGETS), facts::budget),
            storage: StorageCaches::new(),
            devices: DeviceCaches::new(),
        }
    }

    /// Passes every change on for as long as the result lives.
    pub(crate) fn subscribe(&self, sink: &Arc<impl Sink>) -> Vec<Subscription> {
        let subscriptions = [
            forward(&self.pods, sink, pod),
            forward(&self.nodes, sink, node),
            forward(&self.namespaces, sink, |state, change, now| {
                let labels = change.after.as_ref().map(|after| &*after.object.header().labels);
                state.namespace_changed(&change.key.name, labels, now);
            }),
            forward(&self.services, sink, |state, change, _| state.snapshot.set_service(&change.key, after(change))),
            forward(&self.budgets, sink, |state, change, _| state.snapshot.budgets.set(&change.key, after(change))),
        ];
        subscriptions.into_iter().chain(self.storage.subscribe(sink)).chain(self.devices.subscribe(sink)).collect()
    }

    pub(super) fn spawn(&self, source: &Arc<dyn Source>, shutdown: &CancellationToken) -> JoinSet<()> {
        let all = self.required().into_iter().chain(self.devices.all());
        all.map(|cache| cache.run(source.clone(), shutdown.clone())).collect()
    }

    /// All but the caches of devices.
    fn required(&self) -> Vec<&dyn AnyCache> {
        let own: [&dyn AnyCache; 5] = [&self.pods, &self.nodes, &self.namespaces, &self.services, &self.budgets];
        own.into_iter().chain(self.storage.all()).collect()
    }

    /// The pods that have no node, and those that are marked as victims of a preemption.
    pub(super) fn unsettled_pods(&self) -> Vec<Arc<Entry<Option<Arc<PodInfo>>>>> {
        self.pods.by_term(UNSETTLED)
    }

    /// All pods, or only Kontiki's own.
    pub(crate) fn pods_to_rebalance(&self, all: bool) -> Vec<Arc<Entry<Option<Arc<PodInfo>>>>> {
        if all { self.pods.list() } else { self.pods.by_term(PROXY) }
    }

    /// Afterwards the state shows everything that earlier leaders wrote. If it returns false, the devices still have to be listed.
    pub(super) async fn catch_up(&self, source: &dyn Source) -> bool {
        if let Some(revision) = source.request_bookmarks()
            && let Ok(has_devices) = timeout(BOOKMARK_TIMEOUT, self.reach(revision)).await
        {
            return has_devices;
        }
        self.relist().await;
        false
    }

    async fn reach(&self, revision: i64) -> bool {
        for cache in self.required() {
            cache.reach(revision).await;
        }
        self.devices.reach(revision).await
    }

    async fn relist(&self) {
        let optional = async {
            tokio::join!(self.namespaces.relist(), self.services.relist(), self.budgets.relist(), self.storage.relist())
        };
        let ((), (), listed) =
            tokio::join!(self.pods.relist(), self.nodes.relist(), timeout(OPTIONAL_LIST_TIMEOUT, optional));
        if listed.is_err() {
            tracing::warn!(
                "scheduling begins without a current list of namespaces, Services, disruption budgets or storage"
            );
        }
    }
}

fn pod_terms(entry: &Entry<Option<Arc<PodInfo>>>) -> Vec<String> {
    let is_unsettled = entry.projection.as_ref().is_some_and(|pod| pod.placed.facts.node.is_empty() || pod.preempted);
    let proxy = entry.object.header().label(PROXY).map(|_| PROXY);
    is_unsettled.then_some(UNSETTLED).into_iter().chain(proxy).map(str::to_owned).collect()
}

fn forward<P: Send + Sync + 'static>(
    cache: &Cache<P>,
    sink: &Arc<impl Sink>,
    apply: fn(&mut State, &Change<P>, Instant),
) -> Subscription {
    let sink = sink.clone();
    cache.subscribe(move |change| sink.update(|state, now| apply(state, change, now)))
}

fn after<T: Clone>(change: &Change<Option<T>>) -> Option<T> {
    change.after.as_ref()?.projection.clone()
}

fn pod(state: &mut State, change: &Change<Option<Arc<PodInfo>>>, now: Instant) {
    let uid = change.after.as_ref().map(|after| &after.object.header().uid);
    let mut before = change.before.as_ref();
    // A pod that was deleted and created again under its name has another uid.
    if let Some(gone) = before.take_if(|before| Some(&before.object.header().uid) != uid) {
        state.pod_gone(&gone.object.header().uid, now);
    }
    // A pod that cannot be read keeps the resources that it was last known to hold.
    if let (Some(uid), Some(pod)) = (uid, after(change)) {
        state.pod_changed(&change.key, uid, before.and_then(|before| before.projection.as_deref()), &pod, now);
    }
}

fn node(state: &mut State, change: &Change<Option<Arc<NodeDetails>>>, now: Instant) {
    let before = change.before.as_ref().and_then(|before| before.projection.as_deref());
    state.node_changed(&change.key.name, before, after(change).as_deref(), now);
}
