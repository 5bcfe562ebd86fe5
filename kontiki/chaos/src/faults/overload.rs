//! The faults of `--faults overload`: one tenant asks for more than the masters have, which strikes all of them at once.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use client::Kubeconfig;
use http::Method;
use kontiki_access::cluster::Cluster;
use kontiki_host::runtime::block_on;
use tokio::time::{Instant, sleep, timeout};

use super::{Action, Fault, Target, fault};
use crate::api::{self, Api};

/// The name that selects all of them.
pub(crate) const GROUP: &str = "overload";
/// How long masters may take to accept the deletion. They may have to start first.
const DELETE_TIMEOUT: Duration = Duration::from_secs(60);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);

/// What the tenant does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    Events,
    Replicas,
    Rewrite,
    Secrets,
    Watchers,
}

/// Their durations are the least: the schedule shares the rest of the run among them.
#[rustfmt::skip]
pub(crate) const ALL: &[Fault] = &[
    fault("overload-events", "a tenant creates Events at full speed", Target::Every, Action::Overload(Load::Events), 2000, false),
    fault("overload-replicas", "a tenant asks for 1,000,000 replicas of a pod that fits no node", Target::Every, Action::Overload(Load::Replicas), 2000, false),
    fault("overload-rewrite", "a tenant rewrites one ConfigMap of 900 KB at full speed", Target::Every, Action::Overload(Load::Rewrite), 2000, false),
    fault("overload-secrets", "a tenant creates Secrets without end", Target::Every, Action::Overload(Load::Secrets), 2000, false),
    fault("overload-watchers", "a tenant opens 1,000 watches of large objects that change, and reads none", Target::Every, Action::Overload(Load::Watchers), 2000, false),
];

impl Fault {
    /// What the tenant does, if this is an overload.
    pub(crate) fn load(&self) -> Option<Load> {
        match self.action {
            Action::Overload(load) => Some(load),
            _ => None,
        }
    }
}

/// Blocks until a master has accepted the deletion of a namespace. The cluster then empties it by itself.
pub(super) fn delete_namespace(cluster: &Cluster, name: &str) -> Result<()> {
    // Healing is synchronous, and its caller's thread may belong to a runtime already.
    let deleted = std::thread::scope(|scope| scope.spawn(|| block_on(delete(cluster, name))).join());
    deleted.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

async fn delete(cluster: &Cluster, name: &str) -> Result<()> {
    let tls = api::certificate(&Kubeconfig::read(&cluster.dir.join("kubeconfig"))?)?;
    let (path, deadline) = (format!("/api/v1/namespaces/{name}"), Instant::now() + DELETE_TIMEOUT);
    let attempt = async |mut api: Api| {
        let (status, _) = timeout(ATTEMPT_TIMEOUT, api.ask(Method::DELETE, &path, Bytes::new())).await??;
        ensure!(status.is_success() || status == 404 || status == 409, "status {status}");
        Ok(())
    };
    let mut last = anyhow!("there is no master");
    while Instant::now() < deadline {
        for host in cluster.masters() {
            match attempt(Api::new((host.address, 6443).into(), tls.clone())).await {
                Ok(()) => return Ok(()),
                Err(error) => last = error,
            }
        }
        sleep(PAUSE).await;
    }
    Err(last).with_context(|| format!("cannot delete the namespace {name}"))
}
