//! Waits until all masters serve and enough of them vote, and all nodes are Ready.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use anyhow::{Context as _, Result, bail};
use client::{Kubeconfig, masters::Health};
use kontiki_access::{admin::Admin, cluster::Cluster, etcd, objects};
use kontiki_proxy::proxy;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::Up;

/// How long one stage may take before the start is given up.
const STAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two looks.
const PAUSE: Duration = Duration::from_millis(10);

/// Waits until the first master serves and has written the tokens for the others: it writes them last.
pub(super) async fn first_master(up: &mut Up) -> Result<()> {
    let tokens = up.cluster.host_dir(&up.cluster.hosts[0].name).join("server/tokens");
    until(
        "the first master does not serve",
        || up.find_ended(),
        async || {
            for role in ["master", "node"] {
                anyhow::ensure!(tokens.join(role).exists(), "it has not written its tokens");
            }
            Ok(())
        },
    )
    .await
}

/// Waits until the masters that have their data form a quorum.
pub(super) async fn quorum(up: &mut Up) -> Result<Admin> {
    let cluster = up.cluster.clone();
    until("the masters have no quorum", || up.tend(), async || Admin::of_cluster(&cluster).await).await
}

/// Looks at all masters and nodes of a cluster whose kubeconfig is written.
pub(super) struct Watcher {
    masters: client::Masters,
    pub(super) kube: kube::Client,
    etcd: etcd::Access,
    etcd_url: String,
    addresses: Vec<SocketAddr>,
    nodes: Vec<String>,
    _stop_probing: DropGuard,
}

impl Watcher {
    pub(super) fn new(cluster: &Cluster) -> Result<Self> {
        let stop = CancellationToken::new();
        let kubeconfig = Kubeconfig::read(&cluster.dir.join("kubeconfig"))?;
        let masters = proxy::masters(&kubeconfig, stop.clone())?;
        let balancer = client::Balancer::new(masters.clone());
        Ok(Self {
            kube: client::kube_client::over_balancer(balancer, "kontiki-up"),
            masters,
            etcd: etcd::Access::load(&cluster.dir.join("etcd"))?,
            etcd_url: format!("https://{}:2379", cluster.hosts[0].address),
            addresses: cluster.masters().map(|host| (host.address, 6443).into()).collect(),
            nodes: cluster.workers().map(|host| host.name.clone()).collect(),
            _stop_probing: stop.drop_guard(),
        })
    }

    /// All masters answer and are members, and enough of them vote. The voters of a new cluster are also spread over its zones.
    pub(super) async fn masters(&self, up: &mut Up, is_new: bool) -> Result<()> {
        let cluster = up.cluster.clone();
        // A master that was away waits a minute or more for its vote, but three always have one.
        let voters_min = if is_new { cluster.voters() } else { self.addresses.len().min(3) };

        until(
            "not all masters serve",
            || up.tend(),
            async || {
                let health: BTreeMap<_, _> = self.masters.list().into_iter().collect();
                for address in &self.addresses {
                    anyhow::ensure!(health.get(address) == Some(&Health::Ready), "{address} is not ready");
                }

                let members = self.etcd.members(&self.etcd_url, true).await?;
                let voting = members.iter().filter(|member| !member.is_learner);
                let voters = Vec::from_iter(voting.map(|member| member.name.as_str()));
                let is_complete = voters.len() >= voters_min && members.len() == self.addresses.len();
                anyhow::ensure!(is_complete, "{} of {} members vote", voters.len(), members.len());
                anyhow::ensure!(!is_new || cluster.is_spread(&voters), "one zone has most of the voters {voters:?}");
                Ok(())
            },
        )
        .await
    }

    /// All nodes are Ready, or lack only their CNI plugin, which is installed afterwards. Returns the reasons of those.
    pub(super) async fn nodes(&self, up: &mut Up) -> Result<Vec<String>> {
        until(
            "not all nodes are Ready",
            || up.tend(),
            async || {
                let found = objects::nodes(&self.kube).await?;
                let mut waiting = Vec::new();
                for name in &self.nodes {
                    let node = found
                        .iter()
                        .find(|node| node.name == *name)
                        .with_context(|| format!("{name} is not registered"))?;
                    if !node.ready {
                        let reason = format!("{name} is not Ready: {}", node.reason);
                        anyhow::ensure!(node.lacks_only_plugin, reason);
                        waiting.push(reason);
                    }
                }
                Ok(waiting)
            },
        )
        .await
    }
}

/// Looks again and again, and gives up early when `tend` finds that waiting is of no use.
pub(super) async fn until<T>(
    what: &str,
    mut tend: impl FnMut() -> Result<()>,
    mut look: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let deadline = Instant::now() + STAGE_TIMEOUT;
    loop {
        let reason = match look().await {
            Ok(found) => return Ok(found),
            Err(reason) => reason,
        };
        tend().with_context(|| what.to_owned())?;
        if Instant::now() > deadline {
            bail!("{what} after {STAGE_TIMEOUT:?}: {reason:#}");
        }
        tokio::time::sleep(PAUSE).await;
    }
}
