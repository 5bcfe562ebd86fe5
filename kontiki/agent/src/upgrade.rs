//! How an agent takes part in `kontiki upgrade`.

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use kontiki_access::api_access::ApiAccess;
use kontiki_pki::identity::Node;
use kontiki_upgrade::{
    follower::Link,
    protocol::{ORDER_PATH, Order, Report},
};
use tokio::sync::watch;

use crate::{
    certificates::{Certificates, post},
    known_masters,
};

pub(crate) struct NodeLink {
    pub(crate) dir: PathBuf,
    pub(crate) node: Node,
    pub(crate) kube: kube::Client,
    pub(crate) readiness: watch::Receiver<Result<(), String>>,
}

impl Link for NodeLink {
    const IDLE_PAUSE: Duration = Duration::from_secs(5);
    const SERVES_BINARIES: bool = false;

    async fn exchange(&self, report: Option<&Report>) -> Result<Option<Order>> {
        post(&self.kube, ORDER_PATH, &report).await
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
