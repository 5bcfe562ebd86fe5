//! How an agent takes part in `kontiki upgrade`.

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use client::Masters;
use kontiki_access::api_access::ApiAccess;
use kontiki_pki::identity::Node;
use kontiki_upgrade::{
    follower::Link,
    protocol::{ORDER_PATH, Order, Report},
};
use parking_lot::Mutex;
use tokio::{sync::watch, time::Instant};

use crate::{
    certificates::{Certificates, post},
    known_masters,
};

pub(crate) struct NodeLink {
    pub(crate) dir: PathBuf,
    pub(crate) node: Node,
    pub(crate) kube: kube::Client,
    pub(crate) readiness: watch::Receiver<Result<(), String>>,
    pub(crate) masters: Masters,
    /// When the masters were last asked, and their response.
    pub(crate) last: Mutex<Option<(Instant, Option<Order>)>>,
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

    fn access(&self) -> Result<ApiAccess> {
        let masters = known_masters::all(&self.dir, &self.node)?;
        let (servers, certificates) =
            (masters.iter().map(|it| format!("https://{it}")), Certificates::load(&self.dir)?);
        let (authority, identity) = (certificates.trust.authorities, Some(certificates.client));
        Ok(ApiAccess { servers: servers.collect(), authority, identity, token: None })
    }

    fn is_ready(&self) -> bool {
        self.readiness.borrow().is_ok()
    }
}
