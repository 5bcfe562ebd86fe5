//! The state that all requests and background tasks of one server share.

pub(crate) mod metrics;

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicBool, Ordering},
};

use parking_lot::RwLock;
use prometheus_client::registry::Registry;
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    access::{
        audit::Auditor,
        authentication::{Authenticator, service_account::TokenKeys},
        authorization::Authorizer,
    },
    admission::{
        dynamic::{Dynamic, policy_metrics::PolicyMetrics},
        quota::NamespaceLocks,
    },
    config::Config,
    discovery::custom_resources::CustomResources,
    error::Result,
    registry::{
        memory::Memory,
        resource::Resource,
        storage::{
            Storage,
            read::{Page, Selection},
        },
        timeline::Timeline,
    },
    remote::{aggregation::Aggregation, conversion::Conversions, node_usage::NodeUsage, service_dialer::ServiceDialer},
    request::{flow_control::FlowControl, options::ListOptions},
    server::metrics::Metrics,
    watch::{hubs::Hubs, quorum::Lifetime},
};

pub(crate) struct Server {
    pub(crate) config: Config,
    pub(crate) storage: Storage,
    pub(crate) services: ServiceDialer,
    pub(crate) authenticator: Authenticator,
    pub(crate) authorizer: Authorizer,
    pub(crate) admission: Dynamic,
    pub(crate) policy_metrics: PolicyMetrics,
    pub(crate) keys: Arc<TokenKeys>,
    pub(crate) custom: CustomResources,
    pub(crate) webhooks: crate::admission::webhook::Webhooks,
    pub(crate) conversions: Conversions,
    pub(crate) aggregation: Aggregation,
    pub(crate) flow_control: FlowControl,
    pub(crate) memory: Arc<Memory>,
    pub(crate) quota_locks: NamespaceLocks,
    pub(crate) auditor: OnceLock<Arc<Auditor>>,
    pub(crate) metrics: Metrics,
    pub(crate) node_usage: NodeUsage,
    pub(crate) timeline: Timeline,
    pub(crate) registry: RwLock<Registry>,
    /// What tells how the server is doing as seen from outside.
    pub(crate) indicators: Registry,
    pub(crate) readiness: Readiness,
    pub(crate) tasks: TaskTracker,
    pub(crate) hubs: Arc<Hubs>,
    pub(crate) watches: Lifetime,
    /// How many clients watch the nodes' Leases.
    pub(crate) lease_watches: Arc<watch::Sender<usize>>,
    /// Cancelled when the server begins to shut down: watches end.
    pub(crate) shutdown: CancellationToken,
}

impl Server {
    /// A page of a collection. The pods of one node are found through the Node authorizer's index.
    pub(crate) async fn list(
        &self,
        resource: &Resource,
        namespace: &str,
        options: &ListOptions,
        selection: &Selection,
    ) -> Result<Page> {
        let candidates = |revision| self.authorizer.node.pods_on(resource, selection.node()?, namespace, revision);
        self.storage.list(resource, namespace, options, selection, candidates).await
    }
}

/// What has to be there before requests are answered well, and whether that comes to an end.
#[derive(Default)]
pub(crate) struct Readiness {
    pub(crate) roles: [AtomicBool; 4],
    pub(crate) system_objects: AtomicBool,
    pub(crate) definitions: AtomicBool,
    /// The owner has not brought the keys up to date yet.
    pub(crate) keys_pending: AtomicBool,
    pub(crate) ending: AtomicBool,
}

impl Readiness {
    pub(crate) fn roles_loaded(&self) -> bool {
        self.roles.iter().all(|loaded| loaded.load(Ordering::Acquire))
    }
}
