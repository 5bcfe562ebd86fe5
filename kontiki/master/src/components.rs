//! Assembles a master: the API server on the store, and controllers and scheduler on the API server.
//!
//! Controllers and scheduler call the API in process, as users with their own roles. Every write is fenced by this
//! master's term as leader, and the store rejects it in any other term. In `kontiki server` they have [`threads`] of
//! their own, and their requests run on the API's.
//!
//! The simulation and the in-process cluster tests use this assembly too. It therefore starts no thread, and takes the
//! clock, randomness and what it knows of the machine as parameters. See docs/decisions/0160.

use std::{net::IpAddr, sync::Arc};

use anyhow::{Context as _, Result};
use apimachinery::{env::Env, stored::StoredObject};
use apiserver::{
    AdmissionOptions, ApiServer, Fence, NodeDialer, RuntimeConfig, SourceEvent as Change, SourceItem, UserInfo,
};
use axum::body::Body;
use client::{Identity, Selection, Source, SourceEvent, decode};
use controllers::{ClientFactory, FeatureLevel, caches::Renewals};
use futures_util::{
    FutureExt as _, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use kontiki_api::node_loss::{KUBERNETES_GRACE, MISSED_AFTER};
use kontiki_pki::{identity::Master, keys::Keys, ranges};
use kontiki_problems::notice::Notice;
use store::{Leadership, Store};
use tokio::{
    runtime::Handle,
    sync::watch,
    task::{JoinError, JoinSet},
};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tower::ServiceExt as _;

use self::threads::tell_availability;
use crate::args::ServerArgs;

pub(crate) mod threads;

/// The term under which this master acts, while it does.
type Term = watch::Receiver<Option<u64>>;

/// What a master is assembled from.
pub struct Assembly<'a> {
    /// The local replica.
    pub store: &'a Store,
    /// The master's identity, and the settings of its cluster.
    pub master: &'a Master,
    /// The flags of `kontiki server`.
    pub args: &'a ServerArgs,
    /// The wall clock and the random numbers.
    pub env: Env,
    /// The name servers of the machine.
    pub resolvers: Vec<IpAddr>,
}

impl Assembly<'_> {
    /// Starts the API server, which does not listen yet.
    pub fn api_server(&self, keys: &Keys, master_key: [u8; 32], dialer: Arc<dyn NodeDialer>) -> Result<ApiServer> {
        let Self { store, master, args, .. } = *self;
        let mut admission = AdmissionOptions::enabling(&args.enable_admission_plugins)?;
        admission.is_dns_disabled = args.disabled().contains(client::built_in::Component::Dns);
        admission.is_service_proxy_disabled = args.disabled().contains(client::built_in::Component::ServiceProxy);
        admission.disabled = args.disabled().to_string();
        admission.virtual_address = args.api_vip;
        admission.external_address = args.external_address;
        admission.not_ready_toleration_seconds = Some(args.default_not_ready_toleration_seconds);
        admission.pod_cidrs = ranges::pods(&master.settings)?.into_iter().map(|(range, _)| range).collect();

        let config = apiserver::Config {
            member_id: master.member_id,
            name: master.name.clone(),
            advertise_address: master.address,
            port: master.ports.api,
            service_cidrs: ranges::services(&master.settings)?,
            resolvers: self.resolvers.clone(),
            node_ports: args.node_ports.range.clone(),
            issuer: format!("https://kubernetes.default.svc.{}", master.settings.cluster_domain),
            token_keys: keys.token_keys()?,
            master_key,
            cluster_ca: keys.cluster_bundle(),
            unreachable_toleration_seconds: args.default_unreachable_toleration_seconds,
            retention: args.auto_compaction_retention,
            runtime_config: RuntimeConfig::parse(&args.runtime_config)?,
            admission,
            env: self.env.clone(),
            dialer,
        };

        let api = apiserver::router(store.clone(), config).context("the API server did not start")?;
        args.audit.options(&args.dir)?.map_or(Ok(()), |options| api.enable_audit_log(&options))?;
        args.authentication.options()?.map_or(Ok(()), |options| api.set_authentication(&options))?;
        args.webhooks.apply(&api)?;
        api.start_storage_version_migrator();
        Ok(api)
    }

    /// Connects controllers and scheduler to `api`. Their requests will run on the caller's runtime.
    pub fn components(&self, api: &ApiServer) -> Result<Components> {
        let Self { store, master, args, .. } = *self;
        let (term, acting) = watch::channel(None);
        let (available, quorum) = watch::channel(false);
        let options = controllers::Options { quorum: Some(quorum), ..self.controller_options(api)? };
        let controllers = controllers_config(api, acting, &master.name, options, self.env.clone());

        let mut profiles = args.scheduler_config.clone().unwrap_or_default().parsed;
        profiles.set_rebalance_replicas(args.rebalance_replicas);

        api.add_metrics(controllers::register_metrics);
        api.add_metrics(scheduler::register_metrics);
        api.add_counter(decode::METRIC, decode::METRIC_HELP, decode::METRIC_LABEL, decode::counts);

        let scheduler_client = client_factory(api, &scheduler::IDENTITY);
        let terms = tell_the_acting_term(store.leadership(), term).boxed();
        let availability = tell_availability(Handle::current(), store.quorum(), progress(store), available).boxed();
        Ok(Components { controllers, scheduler_client, profiles, terms, availability })
    }

    fn controller_options(&self, api: &ApiServer) -> Result<controllers::Options> {
        let Self { master, args, .. } = *self;
        let pool = controllers::load_balancer::Pool::union(&args.load_balancer_pool);
        crate::creation::check_pool(&pool, &[&master.settings.service_cidr, &master.settings.cluster_cidr])?;

        let mut options = controllers::Options {
            node_grace: args.node_monitor_grace_period.unwrap_or(MISSED_AFTER),
            unobserved_node_grace: Some(args.node_monitor_grace_period.unwrap_or(KUBERNETES_GRACE)),
            terminated_pod_gc_threshold: Some(args.terminated_pod_gc_threshold),
            disabled: args.disabled(),
            cluster_cidrs: ranges::pods(&master.settings)?,
            ..controllers::Options::default()
        };
        options.load_balancer.pool = pool;
        options.load_balancer.master_ports = vec![master.ports.api, master.ports.client, master.ports.peer];
        options.has_backup_location = args.backup.destination().is_some();
        options.acme = args.acme.options()?;
        let helm = options.helm.insert(controllers::helm::Options::default());
        helm.job_image.clone_from(&args.helm_job_image);
        helm.admin_namespaces.clone_from(&args.helm_admin_namespaces);

        let api = api.clone();
        options.renewals = Some(Renewals::new(move |node, stored| api.last_renewal(node, stored)));
        let store = self.store.clone();
        options.feature_level = Some(FeatureLevel::new(move || store.feature_level()));
        Ok(options)
    }
}

/// Controllers and scheduler, ready to run. A test can wrap their source and clients to inject faults.
pub struct Components {
    /// The scheduler shares the source, the leadership and the environment of the controllers.
    pub controllers: controllers::Config,
    /// Makes the scheduler's client for a term.
    pub scheduler_client: ClientFactory,
    profiles: scheduler::SchedulerConfiguration,
    terms: BoxFuture<'static, Result<()>>,
    availability: BoxFuture<'static, ()>,
}

impl Components {
    /// Runs them until `stop`, on the runtime that polls this. They act whenever this master leads.
    pub async fn run(self, mut keys: watch::Receiver<Arc<Keys>>, stop: CancellationToken) -> Result<()> {
        let mut config = self.controllers;
        let controllers::Config { source, leadership, host, env, .. } = config.clone();
        let configuration = Arc::new(self.profiles);
        let scheduler =
            scheduler::Config { source, client_for: self.scheduler_client, leadership, host, configuration, env };

        let mut tasks = JoinSet::new();
        tasks.spawn(scheduler::run(scheduler, stop.clone()).map(Ok).boxed());
        tasks.spawn(stop.clone().run_until_cancelled_owned(self.terms).map(|ended| ended.unwrap_or(Ok(()))).boxed());
        let controllers = async move {
            // They publish the CAs, so they start again when those change, as they do after a change of leader.
            while !stop.is_cancelled() {
                let bundle = keys.borrow().cluster_bundle();
                config.options.root_ca_pem.clone_from(&bundle);
                let stop = stop.child_token();
                let restart = async {
                    let changed = keys.wait_for(|keys| keys.cluster_bundle() != bundle);
                    if stop.run_until_cancelled(changed).await.is_some_and(|changed| changed.is_ok()) {
                        stop.cancel();
                    }
                };
                tokio::join!(controllers::run(config.clone(), stop.clone()), restart);
            }
        };
        tasks.spawn(controllers.map(Ok).boxed());
        let _availability = AbortOnDropHandle::new(tokio::spawn(self.availability));

        while let Some(ended) = tasks.join_next().await {
            ended??;
        }
        Ok(())
    }
}

/// The name servers of this machine.
pub(crate) fn resolvers() -> Vec<IpAddr> {
    // Without the file there are none.
    let file = std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    file.split_whitespace().filter_map(|word| word.parse().ok()).collect()
}

/// Runs only the controllers that finish deletions, until `stop`.
pub(crate) async fn collect_garbage(api: &ApiServer, store: &Store, host: &str, stop: CancellationToken) -> Result<()> {
    let (term, acting) = watch::channel(None);
    let options = controllers::Options {
        only: Some(&["garbage_collector", "namespace", "pv_protection", "pvc_protection", "vac_protection"]),
        ..controllers::Options::default()
    };
    let config = controllers_config(api, acting, host, options, Env::real());
    let terms = stop.run_until_cancelled(tell_the_acting_term(store.leadership(), term));
    tokio::join!(controllers::run(config, stop.clone()), terms).1.unwrap_or(Ok(()))
}

fn controllers_config(
    api: &ApiServer,
    acting: Term,
    host: &str,
    options: controllers::Options,
    env: Env,
) -> controllers::Config {
    controllers::Config {
        source: Arc::new(LocalSource(api.clone(), Handle::current())),
        reader: client_apart(api, &Handle::current(), &controllers::IDENTITY, None),
        client_for: client_factory(api, &controllers::IDENTITY),
        leadership: acting,
        host: host.to_owned(),
        options,
        env,
    }
}

/// Says at each call whether the store serves reads, and has applied an entry since the last call if one was waiting then.
fn progress(store: &Store) -> impl FnMut() -> bool + use<> {
    let (store, mut waiting_at) = (store.clone(), None);
    move || {
        let store::Status { applied_index, last_index, .. } = store.status();
        let before = std::mem::replace(&mut waiting_at, (applied_index < last_index).then_some(applied_index));
        before != Some(applied_index) && store.withdrawal().is_none()
    }
}

/// A client with the controllers' rights, which needs no leadership.
pub(crate) fn reader(api: &ApiServer) -> kube::Client {
    in_process(api, &controllers::IDENTITY, None)
}

/// The client with which a master posts and withdraws a notice.
pub(crate) fn notice_client(api: &ApiServer, notice: &Notice) -> kube::Client {
    in_process_as(api, UserInfo::new(notice.user, [apiserver::MASTERS]), notice.component, None)
}

fn client_factory(api: &ApiServer, identity: &'static Identity) -> ClientFactory {
    let (api, requests) = (api.clone(), Handle::current());
    Arc::new(move |term| client_apart(&api, &requests, identity, Some(Fence { term })))
}

/// As [`in_process`], for other threads. A request may hold locks and start tasks that others wait for, so it runs on `requests`.
fn client_apart(api: &ApiServer, requests: &Handle, identity: &Identity, fence: Option<Fence>) -> kube::Client {
    api.add_component(identity.user);
    let (user, requests) = (UserInfo::new(identity.user, Vec::<String>::new()), requests.clone());
    let service = api.router().map_request(move |request| as_user(request, &user, fence));
    let service = service
        .map_err(|never| -> JoinError { match never {} })
        .map_future(move |response| AbortOnDropHandle::new(requests.spawn(response.boxed())).map(Result::flatten));
    client::kube_client::over(service, identity.component)
}

/// A client whose requests are function calls, made as `identity` and fenced.
pub(crate) fn in_process(api: &ApiServer, identity: &Identity, fence: Option<Fence>) -> kube::Client {
    api.add_component(identity.user);
    in_process_as(api, UserInfo::new(identity.user, Vec::<String>::new()), identity.component, fence)
}

/// The same as any user. `component` is the User-Agent.
pub fn in_process_as(
    api: &ApiServer,
    user: Arc<UserInfo>,
    component: &'static str,
    fence: Option<Fence>,
) -> kube::Client {
    client::kube_client::over(api.router().map_request(move |request| as_user(request, &user, fence)), component)
}

fn as_user(
    request: http::Request<kube::client::Body>,
    user: &Arc<UserInfo>,
    fence: Option<Fence>,
) -> http::Request<Body> {
    let mut request = request.map(Body::new);
    request.extensions_mut().insert(user.clone());
    if let Some(fence) = fence {
        request.extensions_mut().insert(fence);
    }
    request
}

/// Turns "who leads" into "the term this master acts under". It returns only when the store has stopped.
async fn tell_the_acting_term(
    mut leadership: watch::Receiver<Leadership>,
    term: watch::Sender<Option<u64>>,
) -> Result<()> {
    loop {
        let current = *leadership.borrow_and_update();
        let now = current.acting.then_some(current.term);
        term.send_if_modified(|known| std::mem::replace(known, now) != now);
        leadership.changed().await.context("the store has stopped")?;
    }
}

/// The local replica as a source of caches: the very objects that the API server holds, no codec between.
struct LocalSource(ApiServer, Handle);

impl Source for LocalSource {
    fn list_and_watch(&self, selection: Selection) -> BoxStream<'static, SourceEvent> {
        self.relist_and_watch(selection, Vec::new())
    }

    fn relist_and_watch(&self, selection: Selection, known: Vec<Arc<StoredObject>>) -> BoxStream<'static, SourceEvent> {
        let resource = &selection.resource;
        let Some(items) = self.0.local_source(&resource.group, &resource.version, &resource.plural, known) else {
            tracing::warn!(%resource, "no such resource to watch");
            return stream::pending().boxed();
        };
        let events = items.map(|item| match item {
            SourceItem::Event(Change::Reset(objects, revision)) => SourceEvent::Reset(objects, revision),
            SourceItem::Event(Change::Applied(object)) => SourceEvent::Applied(object),
            SourceItem::Event(Change::Deleted(object, revision)) => SourceEvent::Deleted(object, revision),
            SourceItem::Bookmark(revision) => SourceEvent::Bookmark(revision),
        });
        // A source never ends; this one does only when the store stops.
        let (mut events, requests) = (events.chain(stream::pending()).boxed(), self.1.clone());
        stream::poll_fn(move |context| {
            // The first watcher of a resource starts the task that feeds all of them, which belongs on the request threads.
            let _entered = requests.enter();
            events.poll_next_unpin(context)
        })
        .boxed()
    }

    fn request_bookmarks(&self) -> Option<i64> {
        Some(self.0.request_bookmarks())
    }
}
