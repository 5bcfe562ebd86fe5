//! `kontiki agent`: joins once with a token, and from then on needs nothing but its folder.

use std::{collections::BTreeMap, path::Path, time::Duration};

use crate::{
    cli::AgentArgs,
    clock_offset, files,
    join::{self, NODE_PATH, NodeRequest, NodeResponse},
    machine,
    pki::{identity::Node, signing_request},
    shutdown,
};
use anyhow::{Context as _, Result, bail};
use tokio::task::JoinSet;

mod certificates;

use certificates::Certificates;

/// Where masters reach a node's logs.
const KUBELET_PORT: u16 = 10250;
/// As many pods as Kubernetes allows a node by default.
const PODS_MAX: u32 = 110;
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
    // Whoever was off for longer than its certificates last has to be admitted again.
    let admitted = Certificates::load(&args.dir).and_then(|certificates| certificates.check());
    let mut node = match (Node::load(&args.dir)?, admitted, &args.join) {
        (Some(node), Ok(()), _) => node,
        // Whoever waits to be admitted can be told to end, too.
        (former, _, Some(url)) => match stop.run_until_cancelled(join(&args, url, former.as_ref())).await {
            Some(joined) => joined?,
            None => return Ok(()),
        },
        (Some(node), Err(error), None) => {
            let error = format!("{error:#}");
            tracing::warn!(error, "this node's certificates are not good: start it once with --join and --token");
            node
        }
        (None, _, None) => bail!(
            "{} holds no node: join a cluster with --join https://<master>:6443 --token <token>",
            args.dir.display()
        ),
    };
    if !args.masters.is_empty() {
        node.masters = args.masters.iter().map(ToString::to_string).collect();
        node.save(&args.dir)?;
    }
    let certificates = Certificates::load(&args.dir)?;
    let addresses = node.masters.iter().map(|address| address.parse()).collect::<Result<_, _>>()?;
    let masters = client::Masters::start(addresses, certificates.client_tls()?, stop.clone());
    let kube = client::kube_client::over_balancer(client::Balancer::new(masters.clone()), "kontiki-agent");
    let serving = certificates.server()?;
    let config = node_agent::Config {
        node_name: node.name.clone(),
        node_ip: node.address,
        listen: (node.address, KUBELET_PORT).into(),
        dir: args.dir.join("state"),
        run_dir: args.dir.join("run"),
        log_dir: args.dir.join("log"),
        images_dir: args.images.clone().unwrap_or_else(|| args.dir.join("images")),
        cgroup_root: args.cgroup_root.clone(),
        client: kube.clone(),
        tls: node_agent::ServerTls {
            certificate: serving.clone(),
            client_ca: certificates.authority.clone().into_bytes(),
        },
        cluster_domain: node.cluster_domain.clone(),
        labels: BTreeMap::new(),
        insecure_registries: Vec::new(),
        max_pods: PODS_MAX,
        lease_renewal: LEASE_RENEWAL,
        lease_duration: LEASE_DURATION,
    };
    let mut renewal = JoinSet::new();
    renewal.spawn(certificates.keep(kube, masters, serving));
    node_agent::run_with(config, args.options, stop).await.context("the agent ended")
}

/// Asks until it is admitted or refused; keys never leave this machine. A node that comes again is the one that it was.
async fn join(args: &AgentArgs, url: &str, former: Option<&Node>) -> Result<Node> {
    let token = machine::token(args.token.as_deref().unwrap_or_default())?;
    let name = machine::name(args.name.as_deref().or(former.map(|node| node.name.as_str())))?;
    let address = args.node_address.or(former.map(|node| node.address)).map_or_else(machine::address, Ok)?;
    let (client_request, client_key) = signing_request()?;
    let (serving_request, serving_key) = signing_request()?;
    let request =
        NodeRequest { token: token.to_string(), name: name.clone(), address, client_request, serving_request };
    let response: NodeResponse = join::client::post(url, NODE_PATH, &token, &request).await?;
    let pki = args.dir.join("pki");
    files::private_folder(&pki)?;
    files::write_durably(&pki.join("cluster-ca.crt"), response.cluster_authority.as_bytes(), 0o644)?;
    join::pair(response.client_cert, client_key).save(&pki, "client")?;
    join::pair(response.serving_cert, serving_key).save(&pki, "serving")?;
    let node = Node::new(name, address, response.cluster_domain, response.masters);
    // Last: a folder with this file is a whole node.
    node.save(Path::new(&args.dir))?;
    tracing::info!(name = node.name, %address, "joined");
    Ok(node)
}
