//! Gives each of the node's network services its inputs, and starts it.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use client::HttpSource;
use client::built_in::{Component, Disabled};
use client::changes::{Change, follow};
use client::event_recorder::{Event, Severity, node_reference};
use k8s_openapi::api::core::v1::{Node, Pod};
use node_agent_network::load_balancer::{self, Balancers};
use node_agent_network::network::{monitor, node_routes, service_routes, wireguard};
use node_agent_network::{dns, network_policy, reachability, service_proxy};
use tokio::sync::{mpsc, watch};

use super::CHANGES_MAX;
use super::tasks::Tasks;
use crate::node::Context;
use crate::node::status::{Obstacle, Readiness};

/// The components that every master and agent must disable, or none.
const AGREED: [Component; 4] =
    [Component::PodNetwork, Component::NetworkPolicy, Component::ServiceProxy, Component::Dns];
/// How long a difference lasts before it is reported: a master may be starting with new flags beside this agent.
const DIFFERENCE_SETTLED: Duration = Duration::from_secs(30);
/// Between two Events about it, which expire after an hour.
const DIFFERENCE_REMINDER: Duration = Duration::from_secs(1800);

/// The running DNS server.
pub(super) struct Names {
    zone: dns::Zone,
    /// 0 with `--disable coredns`.
    port: u16,
}

/// Starts cluster DNS, which needs no master.
pub(super) async fn serve_names(tasks: &mut Tasks, context: &Context) -> io::Result<Names> {
    let config = &context.config;
    let options = &context.config.options.network;
    let zone = dns::Zone::new(&config.cluster_domain);
    let inputs = dns::Inputs { network: context.network.clone(), resolver_file: options.resolver_file().to_owned() };
    let port;
    if context.config.options.disabled.contains(Component::Dns) {
        dns::clean_up(&config.run_dir).await?;
        port = 0;
    } else if let Some(program) = &options.dns_program {
        let supervisor = dns::Supervisor::open(program, &config.run_dir, config.node_ip).await?;
        port = supervisor.port();
        tasks.spawn_until_stop("names", supervisor.run(inputs, zone.clone()));
    } else {
        let server = dns::Server::bind(config.node_ip).await?;
        port = server.port();
        tasks.spawn("names", server.run(inputs, zone.clone(), tasks.stop_token()));
    }
    Ok(Names { zone, port })
}

/// Starts the other services. `own` receives this node's object. Returns what the kubelet API needs to probe the network.
pub(super) fn start(
    tasks: &mut Tasks,
    context: &Arc<Context>,
    names: Names,
    own: watch::Sender<Option<Node>>,
    readiness: &Arc<watch::Sender<Readiness>>,
) -> Arc<monitor::Inputs> {
    let Context { config, network, recorder, .. } = &**context;
    let custom = (names.port != 0).then(|| names.zone.custom().clone());
    if let Some(custom) = custom.clone() {
        tasks.spawn_until_stop(
            "custom names",
            custom.follow(config.client.clone(), &context.checkpoint, recorder.clone()),
        );
    }
    start_routes(tasks, context, own, readiness.clone(), custom);
    start_plugins(tasks, context, readiness.clone());
    start_comparing_flags(tasks, context);
    let policies = network_policy::Inputs {
        network: network.clone(),
        dns_port: names.port,
        node_name: config.node_name.clone(),
        recorder: recorder.clone(),
        lists: Arc::new(context.checkpoint.clone()),
    };
    tasks.spawn_until_stop("network policies", context.policies.run(policies));
    let kubelet = Box::new(Kubelet { context: context.clone(), readiness: readiness.subscribe() });
    tasks.spawn_until_stop("reachability", reachability::run(network.clone(), config.node_name.clone(), kubelet));
    let balancers = start_load_balancer(tasks, context, readiness.subscribe());
    start_service_proxy(tasks, context, names, balancers);
    let monitor = Arc::new(monitor::Inputs {
        network: network.clone(),
        services: context.services.clone(),
        cluster_domain: config.cluster_domain.clone(),
        node_name: config.node_name.clone(),
        recorder: recorder.clone(),
    });
    tasks.spawn_until_stop("network monitor", monitor::run(monitor.clone()));
    monitor
}

fn start_plugins(tasks: &mut Tasks, context: &Context, readiness: Arc<watch::Sender<Readiness>>) {
    let Context { config, recorder, .. } = context;
    let options = &config.options;
    let report = move |plugins: Result<(), String>| {
        let plugins = plugins.map_err(Obstacle::Failed);
        readiness.send_if_modified(|readiness| std::mem::replace(&mut readiness.plugins, plugins) != readiness.plugins);
    };
    tasks.spawn_until_stop("CNI", context.cni.clone().run(&config.node_name, recorder.clone(), Box::new(report)));
    if !options.enforces_policies() && !options.disabled.contains(Component::NetworkPolicy) {
        let message = "Without the built-in pod network, NetworkPolicies hold only if a CNI plugin enforces them. \
                       Add --disable=network-policy to end this warning";
        tracing::warn!("{message}");
        context.record(Severity::Warning, "NetworkPolicyNotEnforced", message.to_owned());
    }
}

fn start_comparing_flags(tasks: &mut Tasks, context: &Context) {
    let (recorder, node) = (context.recorder.clone(), node_reference(&context.config.node_name));
    let warn = move |message: String| {
        tracing::warn!("{message}");
        recorder.record(Event::warning(node.clone(), "DisabledComponentsDiffer", message));
    };
    let masters = context.services.disabled_by_masters();
    tasks.spawn_until_stop("disabled components", compare_flags(context.config.options.disabled, masters, warn));
}

/// Warns as long as this agent's `--disable` and the masters' disagree on a component that needs both.
async fn compare_flags(own: Disabled, mut masters: watch::Receiver<Option<Disabled>>, warn: impl Fn(String)) {
    let mut pause = DIFFERENCE_SETTLED;
    loop {
        let message = masters.borrow_and_update().and_then(|masters| difference(own, masters));
        tokio::select! {
            changed = masters.changed() => match changed {
                Ok(()) => pause = DIFFERENCE_SETTLED,
                Err(_) => return,
            },
            () = tokio::time::sleep(pause), if message.is_some() => {
                message.into_iter().for_each(&warn);
                pause = DIFFERENCE_REMINDER;
            }
        }
    }
}

fn difference(own: Disabled, masters: Disabled) -> Option<String> {
    // Without the pod network, no policy is enforced either.
    let lacks = |set: Disabled, component| {
        set.contains(component) || (component == Component::NetworkPolicy && set.contains(Component::PodNetwork))
    };
    let sides =
        [("the masters have", masters, own, "this agent does"), ("this agent has", own, masters, "the masters do")];
    let parts = sides.into_iter().filter_map(|(who, set, other, whom)| {
        let only = AGREED.into_iter().filter(|it| set.contains(*it) && !lacks(other, *it));
        let names = Vec::from_iter(only.map(Component::name)).join(",");
        (!names.is_empty()).then(|| format!("{who} --disable={names}, and {whom} not"))
    });
    let parts = Vec::from_iter(parts).join("; ");
    (!parts.is_empty()).then(|| format!("Give every master and agent the same --disable: {parts}"))
}

fn start_routes(
    tasks: &mut Tasks,
    context: &Context,
    own: watch::Sender<Option<Node>>,
    readiness: Arc<watch::Sender<Readiness>>,
    names: Option<dns::Custom>,
) {
    let client = &context.config.client;
    let report = move |network: Result<(), String>| {
        let network = network.map_err(Obstacle::Failed);
        readiness.send_if_modified(|readiness| std::mem::replace(&mut readiness.network, network) != readiness.network);
    };
    let options = &context.config.options.network;
    let (port, implementation) = (options.wireguard_port, options.wireguard);
    let inputs = node_routes::Inputs {
        network: context.network.clone(),
        node_name: context.config.node_name.clone(),
        non_masquerade_cidrs: options.non_masquerade_cidrs.clone(),
        client: client.clone(),
        wireguard: wireguard::Options { port, implementation, program: options.dns_program.clone() },
        own,
        report: Box::new(report),
    };
    let (sender, nodes) = mpsc::channel(CHANGES_MAX);
    tasks.spawn_until_stop(
        "watch nodes",
        follow(context.checkpoint.recording(node_routes::source(client.clone())), sender),
    );
    let nodes = name_nodes(tasks, names, nodes);
    tasks.spawn("nodes", node_routes::run(inputs, nodes, tasks.stop_token()));
    tasks.spawn_until_stop(
        "service routes",
        service_routes::run(context.network.clone(), client.clone(), &context.checkpoint),
    );
}

/// Shows DNS the changes of the Nodes as they pass.
fn name_nodes(
    tasks: &mut Tasks,
    names: Option<dns::Custom>,
    mut changes: mpsc::Receiver<Change<Node>>,
) -> mpsc::Receiver<Change<Node>> {
    let Some(names) = names else { return changes };
    let (sender, passed) = mpsc::channel(CHANGES_MAX);
    tasks.spawn_until_stop("node names", async move {
        while let Some(change) = changes.recv().await {
            names.take_nodes(&change);
            sender.send(change).await.ok();
        }
    });
    passed
}

fn start_load_balancer(tasks: &mut Tasks, context: &Arc<Context>, readiness: watch::Receiver<Readiness>) -> Balancers {
    let config = &context.config;
    let is_disabled = context.config.options.disabled.contains(Component::LoadBalancer);
    let balancers = Balancers::new(&config.node_name, config.node_ip, is_disabled);
    let inputs = load_balancer::Inputs {
        balancers: balancers.clone(),
        is_disabled,
        network: context.network.clone(),
        node_name: config.node_name.clone(),
        node_ip: config.node_ip,
        node: context.node.clone(),
        state: Box::new(Kubelet { context: context.clone(), readiness }),
        recorder: context.recorder.clone(),
    };
    tasks.spawn_until_stop("load balancer", load_balancer::run(inputs));
    balancers
}

fn start_service_proxy(tasks: &mut Tasks, context: &Context, names: Names, balancers: Balancers) {
    let inputs = service_proxy::Inputs {
        network: context.network.clone(),
        node_name: context.config.node_name.clone(),
        node: context.node.clone(),
        kubelet_port: context.config.listen.port(),
        dns_port: names.port,
        zone: names.zone,
        services: context.services.clone(),
        balancers,
    };
    let source = || context.checkpoint.recording(HttpSource::new(context.config.client.clone()));
    let (sender, services) = mpsc::channel(CHANGES_MAX);
    tasks.spawn_until_stop("watch services", follow(source(), sender));
    let (sender, slices) = mpsc::channel(CHANGES_MAX);
    tasks.spawn_until_stop("watch endpoint slices", follow(source(), sender));
    let slices = super::api_endpoints::translate(tasks, context, slices);
    let is_disabled = context.config.options.disabled.contains(Component::ServiceProxy);
    if is_disabled && !context.config.options.network.node_port_cidrs.is_empty() {
        tracing::warn!(
            "--node-port-cidrs has no effect without the service proxy: use kube-proxy's --nodeport-addresses"
        );
    }
    let proxy = match is_disabled {
        true => service_proxy::run_without_rules(inputs, services, slices, tasks.stop_token()),
        false => service_proxy::run(inputs, context.recorder.clone(), services, slices, tasks.stop_token()),
    };
    tasks.spawn("services", proxy);
}

/// What the network's services may ask the kubelet.
struct Kubelet {
    context: Arc<Context>,
    readiness: watch::Receiver<Readiness>,
}

impl load_balancer::NodeState for Kubelet {
    fn is_network_ready(&self) -> bool {
        let readiness = self.readiness.borrow();
        readiness.network.is_ok() && readiness.plugins.is_ok()
    }

    fn is_in_contact(&self) -> bool {
        self.context.fences.deadline().is_some()
    }

    fn is_unwatched(&self) -> bool {
        self.context.contact.is_unsettled()
    }

    fn is_shutting_down(&self) -> bool {
        self.context.config.options.service.machine_shutdown.is_cancelled()
    }

    fn pods(&self) -> Vec<Arc<Pod>> {
        self.context.table.all().into_iter().map(|entry| entry.pod).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_components_that_need_agreement_are_compared() {
        let of = |own: &str, masters: &str| difference(own.parse().unwrap(), masters.parse().unwrap());
        assert_eq!(of("servicelb,coredns,pod-network", "ingress,coredns,pod-network,network-policy"), None);
        let message = of("kube-proxy", "coredns,pod-network").unwrap();
        let masters = "the masters have --disable=pod-network,coredns, and this agent does not";
        assert!(
            message.ends_with(&format!("{masters}; this agent has --disable=service-proxy, and the masters do not"))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_difference_is_reported_while_it_lasts() {
        let (masters, warnings) = (watch::Sender::new(None), std::cell::Cell::new(0));
        let count = |_: String| warnings.set(warnings.get() + 1);
        let mut task = std::pin::pin!(compare_flags(Component::Dns.into(), masters.subscribe(), count));
        for (list, seconds, expected) in [
            (None, 60, 0),
            (Some(""), 20, 0),
            (Some("coredns"), 60, 0),
            (Some(""), 1900, 2),
            (Some("coredns"), 4000, 2),
        ] {
            masters.send_replace(list.map(|list| list.parse().unwrap()));
            tokio::time::timeout(Duration::from_secs(seconds), &mut task).await.unwrap_err();
            assert_eq!(warnings.get(), expected, "{list:?} for {seconds} s");
        }
    }
}
