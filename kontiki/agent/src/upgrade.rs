//! How an agent takes part in upgrades and rollouts.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Result;
use client::Masters;
use kontiki_access::api_access::ApiAccess;
use kontiki_host::release;
use kontiki_pki::identity::Node;
use kontiki_upgrade::{
    follower::Link,
    old_masters,
    protocol::{ORDER_PATH, Order, Report},
    rollout,
};
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use crate::{
    certificates::{Certificates, post},
    known_masters,
};

/// Fails if this release has not run in the node's directory yet, and a master runs one that is too old.
pub(crate) async fn check_masters(dir: &Path) -> Result<()> {
    if !release::is_first_start(dir) {
        return Ok(());
    }

    // A new node is checked when it joins, and the start itself reports damaged files.
    let Ok(Some(node)) = Node::load(dir) else { return Ok(()) };
    let Ok(access) = access(dir, &node) else { return Ok(()) };
    old_masters::refuse(&access).await
}

/// The API of the masters that the node knows, with its own certificate.
fn access(dir: &Path, node: &Node) -> Result<ApiAccess> {
    let masters = known_masters::all(dir, node)?;
    let servers = masters.iter().map(|it| format!("https://{it}"));
    let certificates = Certificates::load(dir)?;
    let (authority, identity) = (certificates.trust.authorities, Some(certificates.client));
    Ok(ApiAccess { servers: servers.collect(), authority, identity, token: None, plugin: None })
}

pub(crate) struct NodeLink {
    pub(crate) dir: PathBuf,
    pub(crate) node: Node,
    pub(crate) kube: kube::Client,
    pub(crate) readiness: watch::Receiver<Result<(), String>>,
    pub(crate) masters: Masters,
    /// When the masters were last asked, and their response.
    pub(crate) last: Mutex<Option<(Instant, Option<Order>)>>,
    /// The last check-in, if its response gave this node nothing to do.
    pub(crate) last_check_in: Mutex<Option<CheckIn>>,
}

pub(crate) struct CheckIn {
    sent: Instant,
    report: rollout::Report,
    order: rollout::Order,
}

impl Link for NodeLink {
    const IDLE_PAUSE: Duration = Duration::from_secs(5);
    const SERVES_BINARIES: bool = false;

    async fn exchange(&self, report: Option<&Report>) -> Result<Option<Order>> {
        let is_current = |(asked, order): &(Instant, Option<Order>)| {
            report.is_none() && order.as_ref().is_none_or(|it| !it.is_open) && !self.masters.may_have_news(Some(*asked))
        };
        if let Some((_, order)) = self.last.lock().clone().filter(is_current) {
            return Ok(order);
        }
        let asked = Instant::now();
        let order: Option<Order> = post(&self.kube, ORDER_PATH, &report).await?;
        *self.last.lock() = Some((asked, order.clone()));
        Ok(order)
    }

    async fn check_in(&self, report: &rollout::Report) -> Result<rollout::Order> {
        let is_current = |last: &&CheckIn| last.report == *report && !self.masters.may_have_news(Some(last.sent));
        if let Some(last) = self.last_check_in.lock().as_ref().filter(is_current) {
            return Ok(last.order.clone());
        }
        let sent = Instant::now();
        let order: rollout::Order = post(&self.kube, rollout::ORDER_PATH, report).await?;
        let is_idle = order.task.is_none() && order.settings.is_none();
        *self.last_check_in.lock() = is_idle.then(|| CheckIn { sent, report: report.clone(), order: order.clone() });
        Ok(order)
    }

    fn access(&self) -> Result<ApiAccess> {
        access(&self.dir, &self.node)
    }

    fn is_ready(&self) -> bool {
        self.readiness.borrow().is_ok()
    }
}
