//! `kontiki simulate`: nodes that register, renew their leases and report their pods as running, but run nothing.
//!
//! One process with one thread stands for all nodes. It uses only the Kubernetes API, as the user of a kubeconfig, and acts on
//! one watch of pods and one of nodes however many nodes there are. On Kontiki each node also loads the masters as an agent does.

use std::{path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, bail};
use apimachinery::quantity::Quantity;
use clap::{Args, Subcommand};
use client::simulated::LABEL;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use kontiki_host::shutdown;
use tokio::task::JoinSet;

mod agents;
mod nodes;
mod pods;
mod removal;
mod requests;

use agents::Agents;
use nodes::Nodes;
use requests::Api;

/// How many nodes are registered or objects removed at a time.
const CONCURRENCY: usize = 16;
/// Failed requests are summed up this often.
const REPORT_EVERY: Duration = Duration::from_secs(10);

/// Flags of `kontiki simulate`.
#[derive(Args, Debug)]
pub struct SimulateArgs {
    #[command(subcommand)]
    command: SimulateCommand,
    /// The kubeconfig of any Kubernetes cluster; defaults to $KUBECONFIG, then ~/.kube/config
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The context of the kubeconfig; defaults to the current one
    #[arg(long, global = true)]
    context: Option<String>,
}

#[derive(Subcommand, Debug)]
enum SimulateCommand {
    /// Add simulated nodes and keep them Ready; Ctrl-C removes them and their pods
    Nodes(NodesArgs),
    /// Remove all simulated nodes and their pods
    Remove,
}

#[derive(Args, Clone, Debug)]
struct NodesArgs {
    /// How many nodes; at most 20,000
    #[arg(value_parser = clap::value_parser!(u16).range(1..=20_000))]
    count: u16,
    /// The CPUs of each node
    #[arg(long, default_value = "32", value_parser = amount)]
    cpu: String,
    /// The memory of each node
    #[arg(long, default_value = "128Gi", value_parser = amount)]
    memory: String,
    /// How many pods each node takes; at most 250
    #[arg(long, default_value_t = 110, value_parser = clap::value_parser!(u8).range(1..=250))]
    max_pods: u8,
    /// Over how many zones the nodes are spread
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    zones: u16,
    /// Let any pod be scheduled to the nodes; for clusters without real workloads
    #[arg(long)]
    no_taint: bool,
    /// Do not report on pods, to measure scheduling alone; they stay Pending, and Terminating when deleted
    #[arg(long)]
    leave_pods_pending: bool,
    /// Seconds between two renewals of a lease; defaults to that of the cluster's real nodes: 3 on Kontiki, otherwise 10
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..=3600))]
    lease_interval: Option<u32>,
    /// On Kontiki too, do not give each node the connections, probes and watches of a real agent; for thousands of nodes on one machine
    #[arg(long)]
    shared_connections: bool,
}

fn amount(text: &str) -> Result<String, String> {
    match text.parse::<Quantity>() {
        Ok(quantity) if quantity.sign() > 0 => Ok(text.to_owned()),
        _ => Err("write a positive quantity, such as 8, 500m or 64Gi".to_owned()),
    }
}

/// Runs the command.
pub fn run(args: SimulateArgs, say: &mut dyn FnMut(&str)) -> Result<()> {
    // Threads that wake each other would take CPU time from the masters on the same machine.
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let api = Api::connect(args.kubeconfig.as_deref(), args.context.clone()).await?;
        match args.command {
            SimulateCommand::Nodes(flags) => {
                let first = nodes::name(1);
                let agents = Agents::new(args.kubeconfig.as_deref(), args.context.as_deref(), &first);
                simulate(Arc::new(api), flags, agents, say).await
            }
            SimulateCommand::Remove => removal::remove(&api, |_| true).await.map(|removed| say(&removed.to_string())),
        }
    })
}

async fn simulate(
    api: Arc<Api>,
    args: NodesArgs,
    agents: impl Future<Output = Result<Agents>>,
    say: &mut dyn FnMut(&str),
) -> Result<()> {
    let stop = shutdown::on_signal();
    let Some(nodes) = stop.run_until_cancelled(Nodes::new(api.clone(), args)).await else { return Ok(()) };
    let mut nodes = nodes?;
    if nodes.is_on_kontiki && !nodes.args.shared_connections {
        match stop.run_until_cancelled(agents).await {
            Some(Ok(agents)) => nodes.agents = Some(agents),
            Some(Err(error)) => say(&format!(
                "warning: the nodes share their connections, so they cost the masters less than real ones ({error:#}). \
                 Use an administrator's kubeconfig, or add --shared-connections"
            )),
            None => return Ok(()),
        }
    }
    let nodes = Arc::new(nodes);
    let outcome = stop.run_until_cancelled(serve(&api, &nodes, say)).await.unwrap_or(Ok(()));
    say("Removing the simulated nodes and their pods.");
    let removed = tokio::select! {
        removed = removal::remove(&api, |_| true) => removed,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    let removed = removed.context("some simulated nodes may be left: run `kontiki simulate remove`");
    outcome.and(removed.map(|removed| say(&removed.to_string())))
}

/// Returns when somebody else has deleted all of the nodes.
async fn serve(api: &Arc<Api>, nodes: &Arc<Nodes>, say: &mut dyn FnMut(&str)) -> Result<()> {
    let count = nodes.args.count;
    let surplus = removal::remove(api, |name| nodes::number(name).is_none_or(|number| number > count)).await?;
    if surplus.nodes > 0 {
        say(&format!("{surplus} They were left from an earlier run."));
    }
    say(&format!("Registering {count} simulated node{} at {}.", if count == 1 { "" } else { "s" }, api.server));
    let (mut leases, mut watches) = (JoinSet::new(), JoinSet::new());
    let register = |number| async move { nodes.register(number).await.map(|()| number) };
    let mut registered = stream::iter(1..=count).map(register).buffer_unordered(CONCURRENCY);
    while let Some(number) = registered.next().await {
        leases.spawn(nodes.clone().live(number?));
    }
    if let Some(agents) = &nodes.agents {
        agents.admit();
    }
    watches.spawn(nodes.clone().stay_ready().boxed());
    if !nodes.args.leave_pods_pending {
        watches.spawn(pods::report(api.clone(), count).boxed());
    }
    say(&match count {
        1 => "1 simulated node is running. Press Ctrl-C to remove it.".to_owned(),
        _ => format!("{count} simulated nodes are running. Press Ctrl-C to remove them."),
    });
    if !nodes.args.no_taint {
        say(&format!(
            "To place a pod on them, add to its spec:\n  nodeSelector: {{{LABEL}: \"true\"}}\n  tolerations: [{{key: {LABEL}, operator: Exists}}]"
        ));
    }
    let mut reports = tokio::time::interval(REPORT_EVERY);
    loop {
        tokio::select! {
            ended = leases.join_next() => if ended.transpose()?.transpose()?.is_none() {
                say("All simulated nodes were deleted.");
                return Ok(());
            },
            ended = watches.join_next() => bail!("a watch ended: {ended:?}"),
            _ = reports.tick() => if let Some(failures) = api.take_failures() {
                say(&failures);
            },
        }
    }
}
