//! The control plane's part of `make bench`: scheduling on simulated nodes beside kube-controller-manager and
//! kube-scheduler, the binding of claims, and a cluster of 5,000 nodes with 150,000 pods. On request, it also runs 1,000 nodes
//! with a real agent's connections, and takes the leader away from under writing clients.

mod leader_losses;

use std::{path::PathBuf, time::Duration};

use anyhow::{Context as _, Result};
use bench::{
    cluster::{claims, connected, control_plane::ControlPlane, large, rates, workload::Placement},
    etcd, kube_apiserver,
    table::{micros, say},
};
use clap::{Parser, ValueEnum, builder::RangedU64ValueParser};

/// What a simulated node takes by default.
const PODS_PER_NODE: usize = 110;

/// Benchmarks controllers and scheduler with simulated nodes.
#[derive(Parser)]
struct Arguments {
    /// The kontiki program
    #[arg(long, default_value = "target/release/kontiki", value_parser = bench::processes::optimised_build)]
    kontiki: PathBuf,
    #[command(flatten)]
    etcd: etcd::Choice,
    /// The program that simulates the nodes; defaults to the one that is measured
    #[arg(long)]
    simulator: Option<PathBuf>,
    /// The parts to run
    #[arg(long, value_delimiter = ',', default_value = "kontiki,kubernetes,claims,large")]
    only: Vec<Part>,
    /// The cluster sizes at which scheduling is measured
    #[arg(long, value_delimiter = ',', default_value = "100,1000,5000", value_parser = positive())]
    nodes: Vec<usize>,
    /// The pods of each scheduling measurement on Kontiki
    #[arg(long, default_value_t = 5000, value_parser = positive())]
    pods: usize,
    /// The same on Kubernetes
    #[arg(long, default_value_t = 1000, value_parser = positive())]
    kubernetes_pods: usize,
    /// The claims that are bound, to as many volumes
    #[arg(long, default_value_t = 1000, value_parser = positive())]
    claims: usize,
    /// The masters of each large cluster; with fewer than three, no leader is killed
    #[arg(long, value_delimiter = ',', default_value = "1,3", value_parser = positive())]
    large_masters: Vec<usize>,
    /// The nodes of each large cluster
    #[arg(long, value_delimiter = ',', default_value = "5000,5000", value_parser = positive())]
    large_nodes: Vec<usize>,
    /// The pods of a large cluster; with 0, it is only measured at rest
    #[arg(long, default_value_t = 150_000)]
    large_pods: usize,
    /// Seconds for which a large cluster is measured at rest; a multiple of 3 covers whole rounds of Lease renewals
    #[arg(long, default_value_t = large::REST.as_secs(), value_parser = clap::value_parser!(u64).range(1..))]
    rest_seconds: u64,
    /// The simulated nodes of the part `connected`
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    connected_nodes: u32,
    /// The pods on them, in Deployments of 100, of which one is rolled out
    #[arg(long, default_value_t = 1000, value_parser = positive())]
    connected_pods: usize,
    /// Seconds for which they run at least; each measurement at rest takes a tenth of that
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u32).range(30..))]
    connected_seconds: u32,
    /// How often the part `failover` injects each fault
    #[arg(long, default_value_t = 10, value_parser = positive())]
    leader_losses: usize,
    /// Keep the logs of each large or connected cluster's masters and simulator below this directory
    #[arg(long, value_name = "DIRECTORY")]
    logs: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Scheduling on one Kontiki master
    Kontiki,
    /// Scheduling on Kubernetes' own control plane
    Kubernetes,
    /// Binding claims, on both control planes
    Claims,
    /// The large Kontiki clusters
    Large,
    /// Nodes with a real agent's connections and watches, through a rollout and the leader's death; needs root
    Connected,
    /// The gaps in writes when the leader is killed, paused or partitioned; needs root
    Failover,
}

fn positive() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..)
}

pub(crate) fn main() -> Result<()> {
    let arguments = Arguments::parse();
    arguments.etcd.apply()?;
    if tls_provider::provider().install_default().is_err() {
        tracing::debug!("a TLS provider was installed before");
    }
    bench::runtime(false)?.block_on(async {
        tokio::select! {
            biased;
            // The clusters are removed on the way out.
            _ = tokio::signal::ctrl_c() => Ok(()),
            done = run(&arguments) => done,
        }
    })
}

async fn run(arguments: &Arguments) -> Result<()> {
    let mut parts = vec![(Part::Kontiki, arguments.pods), (Part::Kubernetes, arguments.kubernetes_pods)];
    parts.retain(|(part, _)| arguments.only.contains(part));
    let Arguments { large_masters, large_nodes, large_pods, .. } = arguments;
    anyhow::ensure!(large_masters.len() == large_nodes.len(), "give as many --large-masters as --large-nodes");
    let fit = |pods: usize| arguments.nodes.iter().all(|nodes| 2 * pods <= nodes * PODS_PER_NODE);
    anyhow::ensure!(parts.iter().all(|(_, pods)| fit(*pods)), "use at most 55 --pods or --kubernetes-pods per node");
    let has_room = |nodes: &usize| *large_pods < nodes * PODS_PER_NODE;
    anyhow::ensure!(large_nodes.iter().all(has_room), "use fewer than 110 --large-pods per node");
    let needs_root = arguments.only.iter().any(|part| matches!(part, Part::Connected | Part::Failover));
    let is_root = nix::unistd::geteuid().is_root();
    anyhow::ensure!(
        is_root || !needs_root,
        "the parts `connected` and `failover` need network namespaces: run it as root"
    );
    let connected = arguments.only.contains(&Part::Connected).then(|| connected_options(arguments)).transpose()?;
    if arguments.only.iter().any(|part| matches!(part, Part::Kubernetes | Part::Claims)) {
        say(&format!("{}\n", kube_apiserver::versions()?));
    }
    if !parts.is_empty() {
        say(
            "| nodes | control plane | pods bound | CPU time per pod | with anti-affinity | CPU time per pod | idle cores |",
        );
        say("|---|---|---|---|---|---|---|");
    }
    for nodes in &arguments.nodes {
        for (part, pods) in &parts {
            let row = schedule(arguments, *part, *nodes, *pods).await;
            say(&row.with_context(|| format!("measuring {part:?} with {nodes} nodes"))?);
        }
    }
    if arguments.only.contains(&Part::Claims) {
        say(&format!("\n| control plane | {} claims created and bound |\n|---|---|", arguments.claims));
        let took = claims::measure(&ControlPlane::kontiki(&arguments.kontiki, 1).await?, arguments.claims).await?;
        say(&format!("| Kontiki | {:.1} s |", took.as_secs_f64()));
        let took = claims::measure(&ControlPlane::kubernetes().await?, arguments.claims).await?;
        say(&format!("| Kubernetes | {:.1} s |", took.as_secs_f64()));
    }
    for (&masters, &nodes) in large_masters.iter().zip(large_nodes).filter(|_| arguments.only.contains(&Part::Large)) {
        let size = large::Size { masters, nodes, pods: *large_pods };
        say(&format!("\n| {} masters, {} nodes, {} pods | result |\n|---|---|", size.masters, size.nodes, size.pods));
        let mut report = |what: &str, result: String| say(&format!("| {what} | {result} |"));
        let logs = arguments.logs.as_ref().map(|logs| logs.join(format!("{masters}-masters-{nodes}-nodes")));
        let options = large::Options { rest: Duration::from_secs(arguments.rest_seconds), logs };
        large::run_with(&arguments.kontiki, simulator(arguments), size, &options, &mut report).await?;
    }
    // These come last, because they leave this thread in a network namespace of its own.
    if let Some(options) = connected {
        say(&format!(
            "\n| 3 masters, an agent, {} connected nodes, {} pods | result |\n|---|---|",
            options.nodes, options.pods
        ));
        connected::run(&options, &mut |what, result| say(&format!("| {what} | {result} |"))).await?;
    }
    if arguments.only.contains(&Part::Failover) {
        let program = std::fs::canonicalize(&arguments.kontiki).context("build it first: make build")?;
        leader_losses::measure(&program, arguments.leader_losses)?;
    }
    Ok(())
}

fn connected_options(arguments: &Arguments) -> Result<connected::Options> {
    // A rollout needs room for a quarter more pods.
    let room = usize::try_from(arguments.connected_nodes)? * PODS_PER_NODE;
    anyhow::ensure!(2 * arguments.connected_pods <= room, "use at most 55 --connected-pods per node");
    Ok(connected::Options {
        program: arguments.kontiki.clone(),
        simulator: simulator(arguments).clone(),
        nodes: arguments.connected_nodes,
        pods: arguments.connected_pods,
        duration: Duration::from_secs(arguments.connected_seconds.into()),
        logs: arguments.logs.as_ref().map(|logs| logs.join("connected")),
    })
}

fn simulator(arguments: &Arguments) -> &PathBuf {
    arguments.simulator.as_ref().unwrap_or(&arguments.kontiki)
}

/// One row of the table, from a new cluster.
async fn schedule(arguments: &Arguments, part: Part, nodes: usize, pods: usize) -> Result<String> {
    let plane = match part {
        Part::Kubernetes => ControlPlane::kubernetes().await?,
        Part::Kontiki | Part::Claims | Part::Large | Part::Connected | Part::Failover => {
            ControlPlane::kontiki(&arguments.kontiki, 1).await?
        }
    };
    let flags = ["--leave-pods-pending", "--shared-connections"];
    let simulated = plane.add_nodes(simulator(arguments), nodes, &flags).await?;
    let idle = rates::idle_cores(&plane.pids()).await;
    let mut row = format!("| {nodes} | {part:?} |");
    for placement in [Placement::Plain, Placement::AntiAffinity] {
        let rate = rates::measure(&plane, pods, placement, idle).await?;
        row.push_str(&format!(" {:.0}/s | {} |", rate.pods_per_second, micros(rate.cost)));
    }
    let lost = simulated.states.ever_not_ready();
    let remark = if lost > 0 { format!("; {lost} nodes were NotReady") } else { String::new() };
    Ok(format!("{row} {idle:.2}{remark} |"))
}
