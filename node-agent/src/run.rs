//! The agent's start-up order, tasks and shutdown.

mod api_endpoints;
mod networking;
mod pod_health;
mod self_tests;
mod tasks;

use std::pin::Pin;
use std::sync::Arc;

use client::built_in::Component;
use client::changes::{Change, follow_pods};
use client::{EventRecorder, HttpSource};
use futures_util::FutureExt as _;
use k8s_openapi::api::core::v1::Node;
use node_agent_network::cni::Cni;
use node_agent_network::network::{self, NetworkError, PodNetwork};
use node_agent_network::network_policy::{self, NetworkPolicies};
use node_agent_network::services::Services;
use node_agent_network::{dns, service_proxy};
use node_agent_runtime::cgroup::scope;
use node_agent_runtime::image;
use node_agent_runtime::runtime::{self, Runtime};
use tokio::sync::{Notify, mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::base::checkpoint::{Checkpoint, remove_checkpoint};
use crate::base::config::Config;
use crate::base::contact::Contact;
use crate::base::options::Options;
use crate::devices::{self, Devices};
use crate::node::eviction::{self, EvictionManager};
use crate::node::fence::Fences;
use crate::node::status::{self, Readiness};
use crate::node::{Context, image_gc, lease, nat};
use crate::pod::admission::Admission;
use crate::pod::container_logs::{layout, retention};
use crate::pod::table::PodTable;
use crate::pod_workers::{Manager, node_shutdown};
use crate::server::stats::Sampler;
use crate::server::streaming::Streaming;
use crate::server::{self, ServeError, Server, image_sharing};
use crate::volumes::{self, KubeletDir, VolumeManager, Volumes, local_report};
use linux::capacity;
use tasks::Tasks;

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
    boxed(config, shutdown).await
}

/// An `async fn` is compiled in every crate that awaits it; behind this function it is compiled once, here.
#[inline(never)]
fn boxed(config: Config, shutdown: CancellationToken) -> Pin<Box<dyn Future<Output = Result<(), RunError>> + Send>> {
    Box::pin(run_until(config, shutdown))
}

/// Opens the parts of the node that pods need.
async fn open(
    config: Arc<Config>,
    recorder: EventRecorder,
    node: watch::Receiver<Option<Node>>,
) -> Result<Context, RunError> {
    let options = &config.options;
    for path in [config.pods_dir(), config.run_dir.clone()] {
        std::fs::create_dir_all(&path).map_err(|source| RunError::Directory { path, source })?;
    }
    // Containers write to files in there, which are not for the node's users.
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o750);
    std::fs::set_permissions(config.pods_dir(), private).map_err(failed(&config.pods_dir()))?;
    layout::create_root(&config.log_dir).map_err(failed(&config.log_dir))?;
    if let Some(Err(error)) = options.var_log.as_deref().map(layout::create_root) {
        tracing::warn!(%error, "log shippers will find no logs: make /var/log writable");
    }
    let var_log = options.var_log.clone().unwrap_or_else(|| config.log_dir.clone());
    let eviction = EvictionManager::new(&config).map_err(invalid_option)?;
    let admission = Admission::new(&options.allowed_unsafe_sysctls).map_err(invalid_option)?;
    let (contact, key) = (Contact::default(), options.checkpoint_key.as_deref());
    let checkpoint = Checkpoint::open(&config.dir, key, &config.node_name, contact.clone()).map_err(|error| {
        invalid_option(format!("--checkpoint-key: cannot use {}: {error}", key.unwrap_or(&config.dir).display()))
    })?;
    let runtime = Runtime::open(runtime_config(&config, options.service.systemd_unit.as_deref()).await).await?;
    let kubelet_dir = KubeletDir::create(&config.dir, options.kubelet_dir.as_deref());
    let kubelet_dir = Arc::new(kubelet_dir.map_err(failed(&config.dir.join("kubelet")))?);
    let volume_manager =
        VolumeManager::open(config.clone(), checkpoint.clone(), kubelet_dir.clone(), node.clone(), recorder.clone());
    let devices = Devices::open(config.clone(), options.cdi_dirs.clone(), checkpoint.clone(), recorder.clone());
    let (network, cni) = open_network(&config).await?;
    Ok(Context {
        devices: devices.map_err(failed(&config.dir))?,
        volume_manager: volume_manager.map_err(failed(&config.dir))?,
        eviction: Arc::new(eviction),
        admission,
        cloud: status::Cloud::new(options, config.node_ip),
        fences: Arc::new(Fences::new(&config, &runtime)),
        runtime,
        images: options.images.open(&config, image_sharing::other_nodes(&config)).await?,
        network,
        cni,
        volumes: Volumes::new(config.client.clone(), checkpoint.clone(), kubelet_dir, var_log),
        policies: NetworkPolicies::new(config.client.clone(), options.enforces_policies()),
        services: Services::new(options.network.cluster_dns.clone(), options.disabled.contains(Component::Dns)),
        static_pods: Arc::default(),
        suspicion: Notify::new(),
        table: PodTable::default(),
        amounts: capacity::of_node(&config.dir, &config.cgroup_root),
        checkpoint,
        contact,
        config,
        node,
        recorder,
    })
}

async fn open_network(config: &Config) -> Result<(Arc<PodNetwork>, Arc<Cni>), NetworkError> {
    let is_disabled = config.options.disabled.contains(Component::PodNetwork);
    let options = &config.options.network;
    let network = PodNetwork::open(network_settings(config)).await?;
    let network = network.with_node_port_cidrs(options.node_port_cidrs.clone());
    let network = network.with_second_address(options.second_node_ip).await?;
    let network = Arc::new(if is_disabled { network.without_built_in() } else { network });
    Ok((network.clone(), Arc::new(Cni::open(network, options.plugins.clone()).await?)))
}

async fn run_until(config: Config, shutdown: CancellationToken) -> Result<(), RunError> {
    runtime::protect_from_oom_killer(std::process::id());
    let config = Arc::new(config);
    let options = &config.options;
    // First, so that a second agent with this configuration fails before it touches the first one's pods.
    let server = Server::bind(config.listen, &config.tls, options.client_verifier.clone()).await?;
    let log_limits = retention::Limits::parse(&options.protection).map_err(invalid_option)?;
    let image_policy = image_gc::Policy::of(&options.images).map_err(|error| invalid_option(error.to_string()))?;
    let (recorder, writer) = EventRecorder::new("kubelet", &config.node_name);
    let (own_sender, own) = watch::channel(None);
    let context = Arc::new(open(config.clone(), recorder, own).await?);
    let mut tasks = Tasks::default();
    let stop = tasks.stop_token();
    follow_addresses(&mut tasks, &context);
    tasks.spawn_until_stop("static pods", context.static_pods.clone().run(context.clone()));
    // Pods of the last agent ask already, whether or not a master answers.
    let names = networking::serve_names(&mut tasks, &context).await.map_err(RunError::Names)?;
    let api =
        server::Api { config: config.clone(), pods: context.table.clone(), volumes: context.volume_manager.usage() };
    let streaming = Streaming::new(context.runtime.clone(), context.table.clone(), stop.clone());
    let routes = streaming.clone().router().merge(options.service.routes.clone().with_state::<server::Api>(()));
    tasks.spawn_until_stop("local socket", server::local::serve(api.clone(), context.runtime.clone(), routes.clone()));
    let registered = CancellationToken::new();
    tasks.spawn_until_stop("contact", context.contact.clone().follow(options.service.masters_down.clone()));
    tasks.spawn_until_stop("lease", register_and_renew(context.clone(), registered.clone()));
    if shutdown.run_until_cancelled(wait_for_a_job(&context, &registered)).await.is_none() {
        stop_pods_at_machine_shutdown(&context).await;
        return Ok(());
    }
    let readiness = Arc::new(watch::Sender::new(self_tests::first_readiness(&context)));
    tasks.spawn("events", writer.run(config.client.clone(), stop.clone()));
    tasks.spawn_until_stop("unreadable", client::decode::record_events(context.recorder.clone()));
    tasks.spawn_until_stop("checkpoint", context.checkpoint.clone().keep());
    tasks.spawn_until_stop("pod health", pod_health::run(context.clone()));
    let status = status::run(context.clone(), readiness.subscribe());
    tasks.spawn_until_stop("status", registered.cancelled_owned().then(|()| status));
    tasks.spawn("self-tests", self_tests::run(context.clone(), readiness.clone(), stop.clone()));
    let (deadlines, other_plugins) = (context.fences.deadlines(), context.devices.clone().handler());
    tasks.spawn("volumes", context.volume_manager.clone().run(deadlines, other_plugins, stop.clone()));
    tasks.spawn_until_stop("devices", context.devices.clone().run(context.table.clone()));
    let sampler = start_housekeeping(&mut tasks, &context, log_limits, image_policy);
    let monitor = networking::start(&mut tasks, &context, names, own_sender, &readiness);
    let routes = routes.merge(sampler.router()).merge(network::monitor::router(monitor));
    let routes = routes.merge(image_sharing::router(context.images.clone(), config.client.clone()));
    let routes = routes.merge(server::successor::router(options.service.masters.clone()));
    let server = server.with_tunnels(options.service.masters.clone());
    let routes = routes.merge(crate::server::diagnosis::router(config.clone(), context.network.clone()));
    tasks.spawn("server", server.run(api, routes, stop.clone()));
    tasks.spawn("pods", run_pods_to_the_end(context.clone(), readiness, shutdown.clone(), stop));

    // At a shutdown the pods' task ends first: terminating pods still need names, Services and the lease.
    let ended = tasks.stop_with_the_first().await;
    context.checkpoint.flush().await;
    streaming.drain().await;
    context.runtime.shutdown(false).await?;
    if shutdown.is_cancelled() { Ok(()) } else { Err(RunError::TaskEnded(ended)) }
}

/// Tells the pod network how the node is seen from outside.
fn follow_addresses(tasks: &mut Tasks, context: &Context) {
    let Context { config, network, .. } = context;
    let options = &config.options;
    network.set_external_address(options.service.external_address);
    if let Some(masters) = options.service.masters.clone() {
        tasks.spawn_until_stop("NAT", nat::follow(masters, config.node_ip, network.clone()));
    }
}

/// Starts what measures the node's resources and keeps them from running out.
fn start_housekeeping(
    tasks: &mut Tasks,
    context: &Arc<Context>,
    log_limits: retention::Limits,
    image_policy: image_gc::Policy,
) -> Arc<Sampler> {
    let Context { config, runtime, table, recorder, amounts, .. } = &**context;
    tasks.spawn("image gc", image_gc::run(context.clone(), image_policy, tasks.stop_token()));
    tasks.spawn_until_stop("image prune", image_gc::prune::serve(context.clone()));
    let logs = retention::Inputs {
        limits: log_limits,
        config: config.clone(),
        runtime: runtime.clone(),
        table: table.clone(),
    };
    tasks.spawn_until_stop("logs", retention::run(logs));
    tasks.spawn_until_stop("eviction", eviction::run(context.clone()));

    let kept_free = amounts.storage.abs_diff(context.eviction.allocatable(amounts).storage);
    tasks.spawn_until_stop("trash", crate::volumes::trash::run(config.dir.clone(), kept_free));
    let local_storage = local_report::Inputs {
        config: config.clone(),
        own: context.node.clone(),
        kept_free,
        recorder: recorder.clone(),
        manager: context.volume_manager.clone(),
        runtime: runtime.clone(),
        table: table.clone(),
    };
    tasks.spawn_until_stop("local storage", local_report::run(local_storage));
    let sampler = Sampler::new(context.clone());
    tasks.spawn_until_stop("stats", sampler.clone().run());
    sampler
}

/// Removes everything an agent with this configuration has on the machine: pods, their network, DNS, volumes and logs, and the
/// checkpoint. Persistent volumes are unmounted, and keep their data.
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
    devices::clean_up(config).await.map_err(failed(&config.dir))?;
    managed.map_or(Ok(()), |managed| managed.finish()).map_err(failed(&config.dir.join("kubelet")))?;
    runtime.shutdown(true).await?;
    dns::clean_up(&config.run_dir).await.map_err(failed(&config.run_dir))?;
    remove_checkpoint(&config.dir).map_err(failed(&config.dir))?;
    linux::files::remove_all(&eviction::ballast::path(&config.dir)).map_err(failed(&config.dir))?;
    // Whatever the flags say now, everything that an agent can have made is removed.
    let settings = network::Settings { routing: network::PodRouting::Auto, mtu: None, ..network_settings(config) };
    let network = Arc::new(PodNetwork::open(settings).await?);
    let plugins = async { Cni::open(network.clone(), Options::default().network.plugins).await?.clean_up().await };
    plugins.await.map_err(NetworkError::from)?;
    network.clean_up().await?;
    let agent = config.agent_identity();
    let services = service_proxy::clean_up(&agent).await.map_err(RunError::Services);
    let policies = network_policy::clean_up(&agent).await.map_err(|error| RunError::Network(error.into()));
    let pods_dir = config.pods_dir();
    linux::mount_point::unmount_below(&pods_dir).map_err(failed(&pods_dir))?;
    linux::files::remove_all(&pods_dir).map_err(failed(&pods_dir))?;
    layout::remove_root(&config.log_dir).map_err(failed(&config.log_dir))?;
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
        state_dir: config.dir.join(crate::base::config::NETWORK_DIR),
        node_ip: config.node_ip,
        routing: config.options.network.pod_routing,
        mtu: config.options.network.pod_mtu,
    }
}

/// Waits until the node is registered or dismissed, or no master responds and there is a checkpoint or a static pod to start from.
async fn wait_for_a_job(context: &Context, registered: &CancellationToken) {
    tokio::select! {
        () = registered.cancelled() => {}
        () = context.contact.dismissed() => {}
        () = context.contact.lost(), if !context.checkpoint.was_empty() => {}
        () = context.static_pods.any().then(|()| context.contact.lost()) => {}
    }
}

/// Runs until it is dropped.
async fn register_and_renew(context: Arc<Context>, registered: CancellationToken) {
    status::register(&context).await;
    registered.cancel();
    tokio::join!(lease::run(&context), context.fences.extend(&context.runtime));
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
    if context.config.options.service.machine_shutdown.is_cancelled() {
        readiness.send_modify(|readiness| {
            readiness.runtime = Err(status::Obstacle::Failed(node_shutdown::MESSAGE.to_owned()));
            readiness.has_adopted_pods = false;
        });
    }
    stop_pods_at_machine_shutdown(&context).await;
}

async fn stop_pods_at_machine_shutdown(context: &Context) {
    if context.config.options.service.machine_shutdown.is_cancelled() {
        node_shutdown::stop_pods(context).await;
    }
}

/// Passes the node's readiness on to the agent's owner. Runs until it is dropped.
async fn forward_readiness(context: &Context, readiness: &watch::Sender<Readiness>) {
    let mut changes = readiness.subscribe();
    changes.mark_changed();
    while changes.changed().await.is_ok() {
        let now = changes.borrow_and_update().clone();
        if let Some(owner) = &context.config.options.service.readiness {
            owner.send_modify(|known| *known = now.runtime.and(now.network).map_err(|why| why.to_string()));
        }
    }
}

/// Pods have to wait for the network, before which nothing but failures would be reported, and for what they are told of Services.
async fn run_pods(context: Arc<Context>, mut readiness: watch::Receiver<Readiness>, stop: CancellationToken) {
    let ((sender, changes), ready) = (mpsc::channel(CHANGES_MAX), CancellationToken::new());
    let watch = async {
        loop {
            let follow = async {
                context.services.listed().await;
                if readiness.wait_for(|readiness| readiness.network.is_ok()).await.is_err() {
                    return;
                }
                ready.cancel();
                let mine = format!("spec.nodeName={}", context.config.node_name);
                follow_pods(HttpSource::new(context.config.client.clone()), mine, sender.clone()).await;
            };
            tokio::select! {
                () = follow => return,
                () = context.contact.dismissed() => {}
            }

            // The watch is refused, so it will never show that the cluster has given up this machine's pods.
            tracing::error!(
                "this machine is not a node of the cluster any more: stopping its pods, except static ones"
            );
            sender.send(Change::Reset(Vec::new())).await.ok();
            context.contact.readmitted().await;
        }
    };
    let events = context.runtime.events();
    let manager = Manager::new(context.clone(), stop.clone()).run(changes, events, ready.clone());
    tokio::pin!(manager);
    // The manager ends last: it waits for its workers.
    tokio::select! {
        () = &mut manager => return,
        () = watch => {}
        () = stop.cancelled() => {}
    }
    manager.await;
}
