//! The agent's start-up order, tasks and shutdown.

use std::pin::Pin;
use std::sync::Arc;

use client::{EventRecorder, HttpSource};
use k8s_openapi::api::core::v1::{Node, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cgroup::scope;
use crate::changes::{follow, follow_with_placeholders};
use crate::config::Config;
use crate::fence::Fences;
use crate::image;
use crate::load_balancer::{self, Balancers};
use crate::network::{self, NetworkError, PodNetwork, node_routes};
use crate::network_policy::{self, NetworkPolicies};
use crate::node_status::{self, Readiness};
use crate::options::Options;
use crate::pod::admission::Admission;
use crate::pod::context::{Context, Services};
use crate::pod::manager::Manager;
use crate::pod::node_shutdown;
use crate::pod::table::PodTable;
use crate::protection::{self, Protection};
use crate::runtime::{self, Runtime, self_test};
use crate::server::{self, ServeError, Server};
use crate::stats::Sampler;
use crate::streaming::Streaming;
use crate::volumes::{self, KubeletDir, VolumeManager, Volumes};
use crate::{dns, image_gc, lease, service_proxy};

/// Changes between a watch and its consumer.
const CHANGES_MAX: usize = 256;

/// Why the agent cannot start or go on.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The container runtime cannot be opened, or an option is not valid.
    #[error("cannot prepare to run containers")]
    Runtime(#[from] runtime::Error),
    /// The image store cannot be opened.
    #[error("cannot open the image store")]
    Images(#[from] image::Error),
    /// The pod network cannot be prepared.
    #[error("cannot prepare the pod network")]
    Network(#[from] NetworkError),
    /// Names cannot be answered.
    #[error("cannot open the cluster DNS sockets")]
    Names(#[source] std::io::Error),
    /// What Services need cannot be taken out of the packet filter.
    #[error("cannot remove the services from the packet filter")]
    Services(#[source] std::io::Error),
    /// The kubelet API cannot be served.
    #[error(transparent)]
    Server(#[from] ServeError),
    /// A directory cannot be made or removed.
    #[error("cannot prepare {path}")]
    Directory {
        /// The directory.
        path: std::path::PathBuf,
        /// What the system said.
        #[source]
        source: std::io::Error,
    },
    /// A task of the agent has ended by itself.
    #[error("the agent's task {0:?} stopped unexpectedly")]
    TaskEnded(&'static str),
}

/// Runs the agent until `shutdown`. Pods go on without it, and the next agent with the same directories adopts them.
pub async fn run(config: Config, shutdown: CancellationToken) -> Result<(), RunError> {
    run_with(config, Options::default(), shutdown).await
}

/// As [`run`], with other options than the default ones.
pub async fn run_with(config: Config, options: Options, shutdown: CancellationToken) -> Result<(), RunError> {
    boxed(config, options, shutdown).await
}

/// An `async fn` is compiled in every crate that awaits it; behind this function it is compiled once, here.
#[inline(never)]
fn boxed(
    config: Config,
    options: Options,
    shutdown: CancellationToken,
) -> Pin<Box<dyn Future<Output = Result<(), RunError>> + Send>> {
    Box::pin(run_until(config, options, shutdown))
}

/// Opens the parts of the node that pods need.
async fn open(
    config: Arc<Config>,
    options: Options,
    recorder: EventRecorder,
    node: watch::Receiver<Option<Node>>,
) -> Result<Context, RunError> {
    for path in [config.pods_dir(), config.run_dir.clone(), config.log_dir.join("pods")] {
        std::fs::create_dir_all(&path).map_err(|source| RunError::Directory { path, source })?;
    }
    let protection = Protection::new(&config, &options.protection).map_err(invalid_option)?;
    let admission = Admission::new(&options.allowed_unsafe_sysctls).map_err(invalid_option)?;
    let runtime = Runtime::open(runtime_config(&config, options.service.systemd_unit.as_deref()).await).await?;
    let kubelet_dir = KubeletDir::create(&config.dir, options.kubelet_dir.as_deref());
    let kubelet_dir = Arc::new(kubelet_dir.map_err(failed(&config.dir.join("kubelet")))?);
    let volume_manager = VolumeManager::open(config.clone(), kubelet_dir.clone(), node.clone(), recorder.clone());
    Ok(Context {
        volume_manager: volume_manager.map_err(failed(&config.dir))?,
        protection,
        admission,
        balancers: Balancers::new(&config, &options),
        fences: Fences::new(&config, &runtime),
        runtime,
        images: options.images.open(&config).await?,
        network: PodNetwork::open_with(network_settings(&config), options.network.pod_routing, options.network.pod_mtu)
            .await?
            .with_second_address(options.network.second_node_ip)
            .await?,
        volumes: Volumes::new(config.client.clone(), kubelet_dir),
        policies: NetworkPolicies::new(&config, &options),
        services: Services::default(),
        table: PodTable::default(),
        amounts: node_status::amounts(&config.dir),
        config,
        options,
        node,
        recorder,
    })
}

async fn run_until(config: Config, options: Options, shutdown: CancellationToken) -> Result<(), RunError> {
    runtime::protect_from_oom_killer(std::process::id());
    let config = Arc::new(config);
    // First, so that a second agent with this configuration fails before it touches the first one's pods.
    let server = Server::bind(config.listen, &config.tls, options.client_verifier.clone()).await?;
    let (recorder, writer) = EventRecorder::new("kubelet", &config.node_name);
    let (own_sender, own) = watch::channel(None);
    let context = Arc::new(open(config.clone(), options, recorder, own.clone()).await?);
    let names = dns::Server::bind(config.node_ip).await.map_err(RunError::Names)?;
    let zone = dns::Zone::new(&config.cluster_domain);
    // Workers and watches stop when any task does: half an agent is worse than one that is restarted.
    let stop = CancellationToken::new();
    let mut tasks: JoinSet<&'static str> = JoinSet::new();
    let mut spawn = |name: &'static str, task: std::pin::Pin<Box<dyn Future<Output = ()> + Send>>| {
        tasks.spawn(async move {
            task.await;
            name
        });
    };
    // Pods of the last agent ask already, whether or not a master answers.
    let named = (zone.clone(), names.port());
    spawn("names", Box::pin(names.run(context.clone(), zone, stop.clone())));
    if node_status::register(&context, &shutdown).await.is_none() {
        stop_pods_at_machine_shutdown(&context).await;
        return Ok(());
    }
    spawn("events", Box::pin(writer.run(config.client.clone(), stop.clone())));
    spawn("unreadable", Box::pin(until(stop.clone(), client::readable::record_events(context.recorder.clone()))));
    spawn("lease", Box::pin(until(stop.clone(), renew_lease(context.clone()))));
    let api =
        server::Api { config: config.clone(), pods: context.table.clone(), volumes: context.volume_manager.usage() };
    let streaming = Streaming::new(context.runtime.clone(), context.table.clone(), stop.clone());
    let sampler = Sampler::new(context.clone());
    let routes = streaming.clone().router().merge(sampler.clone().router());
    spawn("stats", Box::pin(until(stop.clone(), sampler.run())));
    let routes = routes.merge(network::monitor::router(context.clone()));
    let routes = routes.merge(crate::diagnosis::router(config.clone()));
    spawn("server", Box::pin(server.run(api, routes, stop.clone())));
    let readiness = Arc::new(watch::Sender::new(Readiness::starting()));
    spawn("status", Box::pin(report_status(context.clone(), own, readiness.subscribe(), stop.clone())));
    spawn("probe", Box::pin(probe_and_stay(context.clone(), readiness.clone(), stop.clone())));
    spawn("protection", Box::pin(protection::run(context.clone(), stop.clone())));
    spawn("service routes", Box::pin(until(stop.clone(), network::service_routes::run(context.clone()))));
    spawn("network monitor", Box::pin(until(stop.clone(), network::monitor::run(context.clone()))));
    spawn("load balancer", Box::pin(until(stop.clone(), load_balancer::run(context.clone(), readiness.subscribe()))));
    spawn("local storage", Box::pin(until(stop.clone(), volumes::report_local_storage(context.clone()))));
    spawn("volumes", Box::pin(context.volume_manager.clone().run(stop.clone())));
    spawn("image gc", Box::pin(image_gc::run(context.clone(), stop.clone())));
    spawn("network policies", Box::pin(until(stop.clone(), network_policy::run(context.clone(), named.1))));
    let (sender, changes) = mpsc::channel(CHANGES_MAX);
    spawn("watch nodes", Box::pin(until(stop.clone(), follow::<Node>(node_routes::source(&config), sender))));
    spawn("nodes", Box::pin(node_routes::run(context.clone(), changes, readiness.clone(), own_sender, stop.clone())));
    let (sender, changes) = mpsc::channel(CHANGES_MAX);
    let source = HttpSource::new(config.client.clone());
    spawn("watch services", Box::pin(until(stop.clone(), follow::<Service>(source.clone(), sender))));
    let (sender, slices) = mpsc::channel(CHANGES_MAX);
    spawn("watch endpoint slices", Box::pin(until(stop.clone(), follow::<EndpointSlice>(source, sender))));
    spawn("services", Box::pin(service_proxy::run(context.clone(), named, changes, slices, stop.clone())));
    spawn("pods", Box::pin(run_pods_to_the_end(context.clone(), readiness.clone(), shutdown.clone(), stop.clone())));

    // At a shutdown the pods' task ends first: terminating pods still need names, Services and the lease.
    let ended = tasks.join_next().await;
    stop.cancel();
    while tasks.join_next().await.is_some() {}
    streaming.drain().await;
    context.runtime.shutdown(false).await?;
    match ended {
        _ if shutdown.is_cancelled() => Ok(()),
        Some(Ok(name)) => Err(RunError::TaskEnded(name)),
        Some(Err(_)) | None => Err(RunError::TaskEnded("(panicked)")),
    }
}

/// Removes everything an agent with this configuration has on the machine: pods, their network, volumes and logs. Persistent
/// volumes are unmounted, and keep their data.
pub async fn clean_up(config: &Config) -> Result<(), RunError> {
    let runtime = Runtime::open(runtime_config(config, None).await).await?;
    let managed = volumes::clean_up(config).map_err(failed(&config.dir))?;
    // CSI drivers are pods too, and have to outlive the volumes of the others.
    if let Some(managed) = &managed {
        let users = managed.pods();
        for sandbox in runtime.pods() {
            if users.contains(&sandbox.spec.uid) {
                runtime.remove_pod_sandbox(&sandbox.spec.uid).await?;
            }
        }
        managed.release().await;
    }
    for sandbox in runtime.pods() {
        runtime.remove_pod_sandbox(&sandbox.spec.uid).await?;
    }
    managed.map_or(Ok(()), |managed| managed.finish()).map_err(failed(&config.dir.join("kubelet")))?;
    runtime.shutdown(true).await?;
    PodNetwork::open(network_settings(config)).await?.clean_up().await?;
    let services = service_proxy::clean_up(config).await.map_err(RunError::Services);
    let policies = network_policy::clean_up(config).await.map_err(|error| RunError::Network(error.into()));
    let pods_dir = config.pods_dir();
    volumes::unmount_below(&pods_dir).map_err(failed(&pods_dir))?;
    for path in [pods_dir, config.log_dir.join("pods")] {
        crate::files::remove_all(&path).map_err(failed(&path))?;
    }
    // The rest goes also where the packet filter gives no answer.
    services.and(policies)
}

fn failed(path: &std::path::Path) -> impl FnOnce(std::io::Error) -> RunError + use<> {
    let path = path.to_owned();
    move |source| RunError::Directory { path, source }
}

fn invalid_option(message: String) -> RunError {
    RunError::Runtime(runtime::Error::Invalid(message))
}

async fn runtime_config(config: &Config, systemd_unit: Option<&str>) -> runtime::Config {
    runtime::Config {
        run_dir: config.run_dir.join("runtime"),
        state_dir: config.dir.join("runtime"),
        cgroup_root: scope::pod_cgroup(&config.cgroup_root, &config.run_dir, systemd_unit).await,
    }
}

fn network_settings(config: &Config) -> network::Settings {
    network::Settings {
        agent: config.agent_identity(),
        run_dir: config.run_dir.clone(),
        state_dir: config.dir.join("network"),
        node_ip: config.node_ip,
    }
}

async fn renew_lease(context: Arc<Context>) {
    tokio::join!(lease::run(&context), context.fences.extend(&context.runtime));
}

async fn report_status(
    context: Arc<Context>,
    own: watch::Receiver<Option<Node>>,
    readiness: watch::Receiver<Readiness>,
    stop: CancellationToken,
) {
    node_status::run(&context, own, readiness, stop).await;
}

/// The probe ends when it has worked; a task of the agent must not.
async fn probe_and_stay(context: Arc<Context>, readiness: Arc<watch::Sender<Readiness>>, stop: CancellationToken) {
    self_test::run(context, readiness, stop.clone()).await;
    stop.cancelled().await;
}

async fn until(stop: CancellationToken, work: impl Future<Output = ()>) {
    tokio::select! {
        () = work => {}
        () = stop.cancelled() => {}
    }
}

/// Runs the pods until `shutdown` or `stop`, and terminates them if the machine is shutting down.
async fn run_pods_to_the_end(
    context: Arc<Context>,
    readiness: Arc<watch::Sender<Readiness>>,
    shutdown: CancellationToken,
    stop: CancellationToken,
) {
    let workers = stop.child_token();
    let end = async {
        workers.run_until_cancelled(shutdown.run_until_cancelled(forward_readiness(&context, &readiness))).await;
        workers.cancel();
    };
    let run = async {
        run_pods(context.clone(), readiness.subscribe(), workers.clone()).await;
        workers.cancel();
    };
    tokio::join!(run, end);
    if context.options.service.machine_shutdown.is_cancelled() {
        readiness.send_modify(|readiness| readiness.runtime = Err(node_shutdown::MESSAGE.to_owned()));
    }
    stop_pods_at_machine_shutdown(&context).await;
}

async fn stop_pods_at_machine_shutdown(context: &Context) {
    if context.options.service.machine_shutdown.is_cancelled() {
        node_shutdown::stop_pods(context).await;
    }
}

/// Passes the node's readiness on to the agent's owner. Runs until it is dropped.
async fn forward_readiness(context: &Context, readiness: &watch::Sender<Readiness>) {
    let mut changes = readiness.subscribe();
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        let now = changes.borrow_and_update().clone();
        if let Some(owner) = &context.options.service.readiness {
            owner.send_modify(|known| *known = now.runtime.and(now.network));
        }
    }
}

/// Pods have to wait for the network, before which nothing but failures would be reported, and for what they are told of Services.
async fn run_pods(context: Arc<Context>, mut readiness: watch::Receiver<Readiness>, stop: CancellationToken) {
    let begin = async {
        context.services.listed().await;
        readiness.wait_for(|readiness| readiness.network.is_ok()).await.is_ok()
    };
    tokio::select! {
        ready = begin => if !ready { return },
        () = stop.cancelled() => return,
    }
    let (sender, changes) = mpsc::channel(CHANGES_MAX);
    let mine = format!("spec.nodeName={}", context.config.node_name);
    let watch = follow_with_placeholders::<Pod>(HttpSource::new(context.config.client.clone()), mine, sender);
    let events = context.runtime.events();
    let manager = Manager::new(context, stop.clone()).run(changes, events);
    tokio::pin!(manager);
    // The manager ends last: it waits for its workers.
    tokio::select! {
        () = &mut manager => return,
        () = watch => {}
        () = stop.cancelled() => {}
    }
    manager.await;
}
