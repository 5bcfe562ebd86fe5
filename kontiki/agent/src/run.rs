//! `kontiki agent`: joins once with a token, and then starts from its directory alone.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use client::{Balancer, Masters, tls::ServerCertificate};
use kontiki_host::{clock_offset, machine, release, runtime::block_on, shutdown};
use kontiki_pki::{
    Authority, Leaf,
    identity::Node,
    join::{
        preview::{self, Preview},
        token::Role,
    },
    overlaps::Ranges,
};
use kontiki_upgrade::{follower, launcher::Restart};
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;

use crate::{
    args::{AgentArgs, DEFAULT_DIR},
    certificates::{Certificates, Link, Standing, post},
    joining::{own_node, refused_at_first_contact},
    kernel_parameters, known_masters, outage, own_routes, reservation, settings, systemd,
    upgrade::{self, NodeLink},
};

/// Where masters reach a node's logs.
pub const KUBELET_PORT: u16 = 10250;
/// The limit of open files that containers inherit, as under k3s. Some programs allocate by it, so it is not the hard limit.
const OPEN_FILES: u64 = 1 << 20;
/// A node says this often that it lives, and is taken for dead after the duration.
const LEASE_RENEWAL: Duration = Duration::from_secs(3);
const LEASE_DURATION: Duration = Duration::from_secs(10);

/// Runs until told to end; pods stay.
pub fn run(args: AgentArgs) -> Result<()> {
    block_on(async {
        let restart = Restart::new(&args.dir, shutdown::on_signal());
        restart.finish(serve(args, &restart).await)
    })
}

async fn serve(args: AgentArgs, restart: &Restart) -> Result<()> {
    machine::use_descriptors(OPEN_FILES);
    let _moved = clock_offset::follow(args.clock_ahead.clone());
    let stop = restart.stop();
    upgrade::check_masters(&args.dir).await?;
    // Whoever waits to be admitted can be told to end, too.
    let Some(node) = stop.run_until_cancelled(own_node(&args)).await else { return Ok(()) };
    let mut node = node?;
    release::record_start(&args.dir);
    if !args.masters.is_empty() {
        node.masters = args.masters.iter().map(ToString::to_string).collect();
        node.save(&args.dir)?;
    }
    if !args.options.shared_machine && !args.protect_kernel_defaults {
        kernel_parameters::set(Path::new("/proc/sys"));
    }
    let certificates = Certificates::load(&args.dir)?;
    // The link outlasts the signal: the agent reports while it terminates its pods.
    let link_stop = tokio_util::sync::CancellationToken::new();
    let _link_guard = link_stop.clone().drop_guard();
    let link = Link::start(known_masters::all(&args.dir, &node)?, &certificates, link_stop)?;
    link.masters.spread_by(&node.name);
    let Some(args) = stop.run_until_cancelled(settings::resolve(args, &link.client(), restart.settings())).await else {
        return Ok(());
    };
    let args = args?;
    let (serving, verifier) = (certificates.server()?, certificates.verifier()?);
    let client_ca = certificates.trust.authorities.clone().into_bytes();
    let mut config =
        config(&args, &node, link.client(), node_agent::ServerTls { certificate: serving.clone(), client_ca })?;
    let mut renewal = JoinSet::new();
    let options = &mut config.options;
    options.disabled = args.disabled();
    options.service.routes = own_routes::router(args.dir.clone());
    options.protection.local_master = reservation::local_master(&args)?;
    options.network.second_node_ip = args.node_address.get(1).copied();
    // An agent with another directory may share the machine with other nodes.
    options.kubelet_dir = (args.dir == Path::new(DEFAULT_DIR)).then(|| node_agent::KUBELET_DIR.into());
    options.var_log = (!options.shared_machine).then(|| node_agent::VAR_LOG.into());
    options.register_with_taints = args.node_taints.clone();
    options.client_verifier = Some(verifier.clone());
    let (down, masters_down) = watch::channel(false);
    options.service.masters_down = Some(masters_down);
    options.service.masters = Some(link.masters.clone());
    options.service.external_address = args.external_address();
    renewal.spawn(outage::follow(link.masters.clone(), down));
    renewal.spawn(known_masters::keep(args.dir.clone(), link.masters.clone()));
    let (ready, readiness) = watch::channel(Err("waiting for a master".to_owned()));
    options.service.readiness = Some(ready);
    let orders = NodeLink {
        dir: args.dir.clone(),
        node: node.clone(),
        kube: link.client(),
        readiness: readiness.clone(),
        masters: link.masters.clone(),
        last: parking_lot::Mutex::default(),
        last_check_in: parking_lot::Mutex::default(),
    };
    let restart = restart.clone();
    let follower_args = args.follower.clone();
    renewal.spawn(async move { match follower::follow(&orders, restart, follower_args).await {} });
    renewal.spawn(certificates.keep(link, serving, verifier));
    let stop = systemd::supervise_agent(&mut options.service, readiness, stop);
    let mut agent = std::pin::pin!(node_agent::run(config, stop.clone()));
    tokio::select! {
        stopped = &mut agent => return stopped.context("the agent stopped"),
        () = refused_at_first_contact(&args, &node) => stop.cancel(),
    }
    agent.await.context("the agent stopped")?;
    anyhow::bail!("the cluster refuses this node's certificate: start the agent again, so that it joins with its token")
}

/// Whether the masters that the node knows accept its certificate.
pub async fn is_accepted(dir: &Path, node: &Node) -> bool {
    matches!(standing(dir, node).await, Ok(Standing::Accepted))
}

/// Whether they refuse it, as they do once another machine has joined under its name.
pub async fn is_revoked(dir: &Path, node: &Node) -> bool {
    matches!(standing(dir, node).await, Ok(Standing::Revoked(_)))
}

async fn standing(dir: &Path, node: &Node) -> Result<Standing> {
    Certificates::load(dir)?.standing(known_masters::all(dir, node)?).await
}

/// The address ranges of the node's cluster; `None` if no master responds.
pub async fn cluster_ranges(dir: &Path, node: &Node) -> Option<Ranges> {
    let stop = CancellationToken::new();
    let _stop_probing = stop.clone().drop_guard();
    let link = Link::start(known_masters::all(dir, node).ok()?, &Certificates::load(dir).ok()?, stop).ok()?;

    let client = link.client();
    let request = preview::Request { token: String::new(), role: Role::Node };
    tokio::select! {
        preview = post::<Preview>(&client, preview::PATH, &request) => Some(preview.ok()?.ranges),
        () = outage::begun(&link.masters) => None,
    }
}

/// Removes the pods of a stopped agent, with their mounts, cgroups, links and rules.
pub async fn clean_up(args: &AgentArgs, node: &Node) -> Result<()> {
    // Nothing is served and no master is asked, so the node's own certificates may be damaged.
    let authority = Authority::generate("unused")?;
    let pair = authority.issue(&Leaf { common_name: node.name.clone(), server: true, ..Leaf::default() })?;
    let certificate = Arc::new(ServerCertificate::new(pair.cert.as_bytes(), pair.key.as_bytes())?);
    let (client_ca, stopped) = (authority.cert().as_bytes().to_vec(), CancellationToken::new());
    stopped.cancel();
    let masters = Masters::start(node.master_addresses()?, client::tls::client_config(&client_ca, None)?, stopped);
    let client = client::kube_client::over_balancer(Balancer::new(masters), "kontiki-agent");
    let config = config(args, node, client, node_agent::ServerTls { certificate, client_ca })?;
    node_agent::clean_up(&config).await.context("cannot remove this node's pods and network")
}

fn config(
    args: &AgentArgs,
    node: &Node,
    client: kube::Client,
    tls: node_agent::ServerTls,
) -> Result<node_agent::Config> {
    Ok(node_agent::Config {
        node_name: node.name.clone(),
        node_ip: node.address,
        listen: (node.address, KUBELET_PORT).into(),
        dir: args.state_dir(),
        run_dir: args.dir.join("run"),
        log_dir: args.dir.join("log"),
        images_dir: args.images.clone().unwrap_or_else(|| args.dir.join("images")),
        cgroup_root: args.cgroup_root.clone(),
        client,
        tls,
        cluster_domain: node.cluster_domain.clone(),
        labels: args.labels()?,
        max_pods: args.max_pods,
        lease_renewal: LEASE_RENEWAL,
        lease_duration: LEASE_DURATION,
        options: args.options.clone(),
    })
}
