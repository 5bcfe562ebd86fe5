//! The public handle of a server: builds its state and starts its background tasks.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use axum::{Router, body::Body, response::IntoResponse};
use futures_util::{FutureExt as _, Stream, StreamExt};
use http::Request;
use kontiki_api::revocation::Certificate;
use parking_lot::RwLock;
use prometheus_client::registry::Registry;
use store::Store;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    access::{
        authentication::{
            Authenticator,
            peers::Peer,
            service_account::{KeyError, TokenKeys},
        },
        authorization::{
            Authorizer,
            node::NodeAuthorizer,
            rbac::{RoleIndex, RoleKind},
        },
    },
    admission::quota::NamespaceLocks,
    config::Config,
    controllers::{bootstrap, crd, crd_registry, leading},
    discovery::custom_resources::CustomResources,
    pipeline,
    registry::{
        resource::Resources,
        storage::{Storage, encryption::Keyring},
    },
    remote::{
        aggregation::{
            Aggregation,
            front_proxy::{FrontProxy, FrontProxyError},
        },
        service_dialer::ServiceDialer,
    },
    request::{
        flow_control::{FlowControl, ObjectKind},
        user::Fence,
    },
    server::{
        Readiness, Server,
        metrics::{ExternalCounter, Metrics},
    },
    watch::{
        hubs::Hubs,
        quorum::Lifetime,
        source::{SourceEvent, SourceItem},
    },
};

mod access;
mod heartbeats;
mod permission;
mod webhooks;

pub use permission::Permission;

/// Why a server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The service account keys cannot be used.
    #[error(transparent)]
    Keys(#[from] KeyError),
    /// Services would have no addresses.
    #[error("no service address range given: at least one is needed, such as 10.96.0.0/16")]
    NoServiceRange,
}

/// One master's API server. Clones share everything.
#[derive(Clone)]
pub struct ApiServer(pub(crate) Arc<Server>);

const ROLE_KINDS: [(RoleKind, &str); 4] = [
    (RoleKind::ClusterRole, "clusterroles"),
    (RoleKind::Role, "roles"),
    (RoleKind::ClusterRoleBinding, "clusterrolebindings"),
    (RoleKind::RoleBinding, "rolebindings"),
];
const RBAC: &str = "rbac.authorization.k8s.io";

/// The Kubernetes API over `store`. Starts the server's own tasks; the listener is [`crate::start::serve`].
pub fn router(store: Store, config: Config) -> Result<ApiServer, StartError> {
    if config.service_cidrs.is_empty() {
        return Err(StartError::NoServiceRange);
    }
    let keys = Arc::new(TokenKeys::new(&config.issuer, &config.token_keys)?);
    let resources = Arc::new(Resources::new(&config.runtime_config));
    let (mut registry, mut indicators) = (Registry::default(), Registry::default());
    store.register_metrics(&mut registry);
    let env = config.env.clone();
    store.compare_clocks(move || env.now().into());
    let storage = Storage::new(store, Keyring::new(&config.master_key), resources);
    let metrics = Metrics::register(&mut registry, &mut indicators);
    let roles = Arc::new(RwLock::new(RoleIndex::default()));
    let custom = CustomResources::new(config.runtime_config.kinds());
    let shutdown = CancellationToken::new();
    let tasks = TaskTracker::new();
    let services = ServiceDialer::new(storage.clone(), config.dialer.clone(), tasks.clone(), shutdown.clone());
    let server = ApiServer(Arc::new(Server {
        hubs: Hubs::new(storage.clone(), config.env.clone(), tasks.clone(), shutdown.clone()),
        webhooks: crate::admission::webhook::Webhooks::new(services.clone(), &mut registry),
        services,
        authenticator: Authenticator::new(
            keys.clone(),
            vec![config.issuer.clone()],
            storage.clone(),
            config.env.clone(),
        ),
        authorizer: Authorizer::new(roles, NodeAuthorizer::new(storage.clone())),
        config,
        storage,
        keys,
        custom,
        conversions: crate::remote::conversion::Conversions::default(),
        aggregation: Aggregation::default(),
        flow_control: FlowControl::new(&mut registry),
        admission: crate::admission::dynamic::Dynamic::default(),
        policy_metrics: crate::admission::dynamic::policy_metrics::PolicyMetrics::register(&mut registry),
        memory: Arc::default(),
        quota_locks: NamespaceLocks::default(),
        auditor: std::sync::OnceLock::new(),
        metrics,
        node_usage: crate::remote::node_usage::NodeUsage::default(),
        timeline: crate::registry::timeline::Timeline::default(),
        registry: RwLock::new(registry),
        indicators,
        readiness: Readiness::default(),
        tasks,
        watches: Lifetime::new(&shutdown),
        lease_watches: Arc::default(),
        shutdown,
    }));
    for (at, (kind, plural)) in ROLE_KINDS.into_iter().enumerate() {
        if let Some(events) = server.0.hubs.source(RBAC, "v1", plural) {
            server.0.tasks.spawn(feed_roles(server.clone(), at, kind, events).boxed());
        }
    }
    spawn_tasks(&server);
    Ok(server)
}

fn spawn_tasks(server: &ApiServer) {
    server.0.tasks.spawn(server.0.watches.clone().run(server.0.storage.store().clone()).boxed());
    server.0.tasks.spawn(server.0.authorizer.node.clone().follow(server.0.shutdown.clone()).boxed());
    server.0.tasks.spawn(follow_revocations(server.0.clone()).boxed());
    server.0.tasks.spawn(heartbeats::store_while_watched(server.0.clone()).boxed());
    for kind in ObjectKind::ALL {
        server.0.tasks.spawn(crate::controllers::flow_control::follow(server.0.clone(), kind).boxed());
    }
    server.0.tasks.spawn(crate::controllers::admission::follow(server.0.clone()).boxed());
    if !server.0.config.admission.is_standalone() {
        server.0.tasks.spawn(crate::controllers::policy_status::run(server.0.clone()).boxed());
        server.0.tasks.spawn(crate::controllers::revoked_nodes::run(server.0.clone()).boxed());
    }
    server.0.tasks.spawn(bootstrap::run(server.0.clone()).boxed());
    server.0.tasks.spawn(crd_registry::follow(server.0.clone()).boxed());
    server.0.tasks.spawn(crd::run(server.0.clone()).boxed());
    server.0.tasks.spawn(crate::controllers::api_services::follow(server.0.clone()).boxed());
}

async fn follow_revocations(server: Arc<Server>) {
    server.shutdown.run_until_cancelled(server.authenticator.peers.follow_revocations()).await;
}

impl ApiServer {
    /// The whole API as a tower service: for the listener, and for callers in this process.
    pub fn router(&self) -> Router {
        let server = self.0.clone();
        let answer = move |request: Request<Body>| {
            let server = server.clone();
            async move { pipeline::handle(server, request).await.into_response() }
        };
        // Until it is given its state, a router puts its layers together again for each request.
        Router::new().fallback(answer).layer(tower_http::catch_panic::CatchPanicLayer::new()).with_state(())
    }

    /// All objects of a resource and then every change, without a codec; `None` when there is no such resource and
    /// there cannot be one. One that users define may come later, and go again. What is switched off is there all the same:
    /// whoever asks here is part of the control plane.
    ///
    /// The objects in `known` that are still current are listed without being decoded. [`Self::request_bookmarks`] adds a bookmark.
    pub fn local_source(
        &self,
        group: &str,
        version: &str,
        plural: &str,
        known: Vec<Arc<apimachinery::stored::StoredObject>>,
    ) -> Option<impl Stream<Item = SourceItem> + Send + use<>> {
        self.0.hubs.items(group, version, plural, known)
    }

    /// Returns the revision of the local replica. Every local source says when it has told all changes up to it.
    pub fn request_bookmarks(&self) -> i64 {
        self.0.hubs.request_bookmarks()
    }

    /// Lets the report on the memory budget warn of one that takes the whole machine. Only the first call has an effect.
    pub fn set_machine_memory(&self, bytes: u64) {
        self.0.memory.machine.get_or_init(|| bytes);
    }

    /// Asks the node for memory in the first file, and keeps to what the second grants. Call it before [`Self::set_memory_budget`].
    pub fn set_reservation_files(&self, files: [std::path::PathBuf; 2]) {
        self.0.memory.files.get_or_init(|| files);
    }

    /// Keeps the store, watches and requests within so many bytes of this master's memory. Only the first call has an effect.
    pub fn set_memory_budget(&self, bytes: u64) {
        let (server, store) = (&self.0, self.0.storage.store());
        if server.memory.enable(bytes, store) {
            crate::controllers::memory_budget::keep_to_reservation(server);
            let gauges = crate::registry::memory::report::Gauges(server.memory.clone(), store.clone());
            server.registry.write().register_collector(Box::new(gauges));
            server.tasks.spawn(crate::controllers::memory_budget::run(server.clone()).boxed());
        }
    }

    /// Runs StorageVersionMigrations whenever this master leads. As in Kubernetes, an API server alone does not.
    pub fn start_storage_version_migrator(&self) {
        self.0.tasks.spawn(crate::controllers::storage_version_migration::run(self.0.clone()).boxed());
    }

    /// Makes the key that encrypts Secrets, where there is none yet: from then on the cluster has this master's master key.
    pub async fn make_data_key(&self) -> Result<(), impl std::error::Error + Send + Sync + 'static> {
        self.0.storage.ensure_key().await
    }

    /// For routes beside [`Self::router`]: the client certificate of a request that came through [`crate::start::serve`], if it has one.
    ///
    /// # Errors
    /// The message of a 401, if the certificate is revoked.
    pub fn client_certificate<'a>(&self, request: &'a http::Extensions) -> Result<Option<&'a Certificate>, String> {
        let Some(peer) = request.get::<Arc<Peer>>() else { return Ok(None) };
        self.0.authenticator.peers.check(peer).map(|()| Some(peer.certificate())).map_err(|refusal| refusal.message)
    }

    /// The client certificate of each open connection that has asked for more than health.
    pub fn connected_certificates(&self) -> Vec<Certificate> {
        self.0.authenticator.peers.open().iter().map(|peer| peer.certificate().clone()).collect()
    }

    /// Replaces [`Config::cluster_ca`], and closes the connections of other CAs' clients. The listener's TLS configuration is the
    /// caller's to change.
    pub fn set_client_authorities(&self, pem: &str) {
        self.0.authenticator.peers.trust(pem);
        self.0.authenticator.authorities.send_if_modified(|known| {
            known.replace(pem.to_owned()).as_ref().unwrap_or(&self.0.config.cluster_ca) != pem
        });
    }

    /// Sets the client certificate for aggregated API servers, whose common name must be [`crate::FRONT_PROXY_CLIENT`], and the
    /// CAs that they are told to trust. All three are PEM. Without it, they cannot authenticate proxied requests.
    ///
    /// # Errors
    /// If the certificate or the key cannot be read, or they do not match; nothing changes then.
    pub fn set_front_proxy(&self, ca_bundle: &str, certificate: &str, key: &str) -> Result<(), FrontProxyError> {
        let front_proxy = FrontProxy::new(ca_bundle, certificate, key)?;
        self.0.aggregation.front_proxy.send_replace(Some(Arc::new(front_proxy)));
        Ok(())
    }

    /// Fails readiness while true: a master that was down may have missed a rotation of keys.
    pub fn set_keys_pending(&self, pending: bool) {
        self.0.readiness.keys_pending.store(pending, Ordering::Release);
    }

    /// Replaces [`Config::token_keys`].
    ///
    /// # Errors
    /// If there is none, or one cannot be read; nothing changes then.
    pub fn set_token_keys(&self, pkcs8: &[Vec<u8>]) -> Result<(), StartError> {
        Ok(self.0.authenticator.set_token_keys(pkcs8)?)
    }

    /// Adds a counter of another part of this process to `/metrics`. `name` is without `_total`; `read` returns the count for each
    /// value of `label`.
    pub fn add_counter(
        &self,
        name: &'static str,
        help: &'static str,
        label: &'static str,
        read: fn() -> Vec<(String, u64)>,
    ) {
        self.0.registry.write().register_collector(Box::new(ExternalCounter { name, help, label, read }));
    }

    /// Lets another part of the process add its metrics to those at `/metrics`.
    pub fn add_metrics(&self, register: impl FnOnce(&mut prometheus_client::registry::Registry)) {
        register(&mut self.0.registry.write());
    }

    /// True when requests are answered as they should be; false from the beginning of a shutdown on.
    pub fn is_ready(&self) -> bool {
        self.0.failing_checks().is_empty()
    }

    /// Fails readiness, and nothing else: whoever sends others here has time to hear of it.
    pub fn announce_shutdown(&self) {
        self.0.readiness.ending.store(true, Ordering::Release);
    }

    /// Fails readiness and ends watches. Requests are still answered.
    pub fn begin_shutdown(&self) {
        self.announce_shutdown();
        self.0.shutdown.cancel();
    }

    /// Polls the future from `lead` while this master is the acting leader, and drops it at every change of leadership. Returns when
    /// `stop` is cancelled, the store has stopped, or that future ends.
    pub async fn while_leading<F: Future>(&self, stop: &CancellationToken, lead: impl Fn(Fence) -> F) {
        leading::while_leading(&self.0, stop, lead).await;
    }

    /// Ends the server's own tasks and waits for them for a bounded time.
    pub async fn shutdown(&self) {
        self.begin_shutdown();
        self.0.tasks.close();
        if tokio::time::timeout(Duration::from_secs(10), self.0.tasks.wait()).await.is_err() {
            tracing::warn!(tasks = self.0.tasks.len(), "tasks did not stop in time");
        }
    }
}

/// Keeps the index of roles as the local replica is.
async fn feed_roles(server: ApiServer, at: usize, kind: RoleKind, events: impl Stream<Item = SourceEvent> + Send) {
    let server = server.0;
    let mut events = std::pin::pin!(events);
    loop {
        let event = tokio::select! {
            () = server.shutdown.cancelled() => return,
            event = events.next() => event,
        };
        let Some(event) = event else { return };
        let mut roles = server.authorizer.roles.write();
        let mut update = |object: &apimachinery::stored::StoredObject, json: Option<&[u8]>| {
            roles.update(kind, &object.header().namespace, &object.header().name, json);
        };
        match event {
            SourceEvent::Applied(object) => update(&object, Some(object.json())),
            SourceEvent::Deleted(object, _) => update(&object, None),
            SourceEvent::Reset(objects, _) => {
                roles.clear(kind);
                for object in objects {
                    roles.update(kind, &object.header().namespace, &object.header().name, Some(object.json()));
                }
                server.readiness.roles[at].store(true, Ordering::Release);
            }
        }
    }
}
