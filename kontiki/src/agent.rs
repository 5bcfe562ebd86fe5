//! `kontiki agent`: joins once with a token, and then starts from its directory alone.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::task::JoinSet;

use crate::{cli::AgentArgs, clock_offset, machine, pki::identity::Node, shutdown};

mod certificates;
mod joining;

use certificates::{Certificates, Link};

/// Where masters reach a node's logs.
const KUBELET_PORT: u16 = 10250;
/// The limit of open files that containers inherit, as under k3s. Some programs allocate by it, so it is not the hard limit.
const OPEN_FILES: u64 = 1 << 20;
/// A node says this often that it lives, and is taken for dead after the duration.
const LEASE_RENEWAL: Duration = Duration::from_secs(3);
const LEASE_DURATION: Duration = Duration::from_secs(10);

/// Runs until told to end; pods stay.
pub(crate) async fn run(args: AgentArgs) -> Result<()> {
    machine::use_descriptors(OPEN_FILES);
    let _moved = clock_offset::follow(args.clock_ahead.clone());
    let stop = shutdown::on_signal();
    // Whoever waits to be admitted can be told to end, too.
    let Some(node) = stop.run_until_cancelled(joining::own_node(&args)).await else { return Ok(()) };
    let mut node = node?;
    if !args.masters.is_empty() {
        node.masters = args.masters.iter().map(ToString::to_string).collect();
        node.save(&args.dir)?;
    }
    let certificates = Certificates::load(&args.dir)?;
    // The link outlasts the signal: the agent reports while it terminates its pods.
    let link_stop = tokio_util::sync::CancellationToken::new();
    let _link_guard = link_stop.clone().drop_guard();
    let link = Link::start(node.master_addresses()?, &certificates, link_stop)?;
    let (serving, verifier) = (certificates.server()?, certificates.verifier()?);
    let client_ca = certificates.trust.authorities.clone().into_bytes();
    let config = config(&args, &node, link.client(), node_agent::ServerTls { certificate: serving.clone(), client_ca });
    let mut renewal = JoinSet::new();
    let mut options = args.options;
    options.register_with_taints = args.node_taints;
    options.client_verifier = Some(verifier.clone());
    renewal.spawn(certificates.keep(link, serving, verifier));
    let stop = crate::systemd::supervise_agent(&mut options.service, stop);
    node_agent::run_with(config, options, stop).await.context("the agent stopped")
}

fn config(args: &AgentArgs, node: &Node, client: kube::Client, tls: node_agent::ServerTls) -> node_agent::Config {
    node_agent::Config {
        node_name: node.name.clone(),
        node_ip: node.address,
        listen: (node.address, KUBELET_PORT).into(),
        dir: args.dir.join("state"),
        run_dir: args.dir.join("run"),
        log_dir: args.dir.join("log"),
        images_dir: args.images.clone().unwrap_or_else(|| args.dir.join("images")),
        cgroup_root: args.cgroup_root.clone(),
        client,
        tls,
        cluster_domain: node.cluster_domain.clone(),
        labels: args.node_labels.iter().cloned().collect(),
        insecure_registries: Vec::new(),
        max_pods: args.max_pods,
        lease_renewal: LEASE_RENEWAL,
        lease_duration: LEASE_DURATION,
    }
}
