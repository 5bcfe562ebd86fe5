//! Enforces NetworkPolicies on this node's pods, in one nftables table.
//!
//! `watches` feeds `state` with policies, namespaces and pods. `chains` compiles the policies that select a local pod, and `table`
//! turns each change into one transaction. `enforcer` is the task that drives them, and pod workers talk to it through
//! [`NetworkPolicies`]. The table outlives the agent, and the next agent replaces it only when it has read everything that the rules
//! depend on. While the cluster has no policy there is no table.

mod chains;
mod enforcer;
mod kernel;
mod metrics;
mod peer;
mod policy;
mod state;
mod table;
mod watches;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use client::built_in::Component;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::changes::Change;
use crate::config::Config;
use crate::options::Options;
use crate::pod::context::Context;
use enforcer::{Enforcer, Input, Waiter};
use kernel::Kernel;
pub(crate) use metrics::metrics_text;
use peer::OwnPod;
pub(crate) use watches::Snapshot;

/// Messages between the pod workers and the enforcer.
const INPUTS_MAX: usize = 1024;
/// How long one attempt to create a sandbox waits for the pod's rules.
const ADMISSION_LIMIT: Duration = Duration::from_secs(10);

/// The pod manager's and the pod workers' end of the enforcer.
pub(crate) struct NetworkPolicies {
    client: kube::Client,
    /// `None` with `--disable network-policy`.
    sender: Option<mpsc::Sender<Input>>,
    /// Taken by [`run`].
    receiver: Mutex<Option<mpsc::Receiver<Input>>>,
}

/// What policies need to know of a change of this node's pods.
pub(crate) struct PodChange(Change<OwnPod>);

impl PodChange {
    pub(crate) fn of(change: &Change<Pod>) -> Self {
        Self(match change {
            Change::Reset(pods) => Change::Reset(pods.iter().filter_map(OwnPod::of).collect()),
            // A deleted pod keeps its rules until its network is removed.
            Change::Applied(pod) | Change::Deleted(pod) => Change::Applied(OwnPod::or_unknown(pod)),
        })
    }
}

/// A pod whose rules are in the kernel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Admitted {
    /// Whether an ingress rule names the pod as a peer, so that other nodes have to learn its address.
    pub(crate) is_peer: bool,
}

impl NetworkPolicies {
    pub(crate) fn new(config: &Config, options: &Options) -> Self {
        let is_enabled = !options.disabled.contains(Component::NetworkPolicy);
        let (sender, receiver) = is_enabled.then(|| mpsc::channel(INPUTS_MAX)).unzip();
        Self { client: config.client.clone(), sender, receiver: Mutex::new(receiver) }
    }

    /// Passes on a change that the pod workers have been given already.
    pub(crate) async fn observe(&self, change: PodChange) {
        self.send(Input::OwnPods(change.0)).await;
    }

    /// The versions of the policies that a namespace has now, if a master responds.
    pub(crate) async fn snapshot(&self, namespace: &str) -> Option<Snapshot> {
        self.sender.as_ref()?;
        watches::snapshot(&self.client, namespace).await
    }

    /// Waits until the rules of an attached pod are in the kernel, and are no older than `snapshot`.
    pub(crate) async fn admit(&self, pod: &Pod, snapshot: Option<Snapshot>) -> Result<Admitted, String> {
        if self.sender.is_none() {
            return Ok(Admitted::default());
        }
        let (reply, response) = oneshot::channel();
        let waiter = Waiter { uid: crate::pod::uid(pod).to_owned(), snapshot, reply };
        self.send(Input::Admit(OwnPod::or_unknown(pod), waiter)).await;
        match tokio::time::timeout(ADMISSION_LIMIT, response).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) | Err(_) => Err("the node has not yet read the policies, namespaces and pods".to_owned()),
        }
    }

    /// Removes the rules of a pod whose network is gone.
    pub(crate) async fn release(&self, uid: &str) {
        self.send(Input::Detached(uid.to_owned())).await;
    }

    async fn send(&self, input: Input) {
        if let Some(sender) = &self.sender {
            // It fails only while the agent stops.
            sender.send(input).await.ok();
        }
    }
}

/// Enforces policies until it is dropped. The agent's DNS server listens at `dns_port`.
pub(crate) async fn run(context: Arc<Context>, dns_port: u16) {
    let receiver = context.policies.receiver.lock().take();
    if let Some((sender, receiver)) = context.policies.sender.clone().zip(receiver) {
        return Enforcer::new(context, dns_port, sender, receiver).run().await;
    }
    if let Err(error) = clean_up(&context.config).await {
        tracing::warn!(%error, "cannot remove the rules of NetworkPolicies");
    }
    std::future::pending::<()>().await;
}

/// Removes this agent's table.
pub(crate) async fn clean_up(config: &Config) -> io::Result<()> {
    let mut kernel = Kernel::new(&config.agent_identity());
    tokio::task::spawn_blocking(move || kernel.remove()).await.map_err(io::Error::other)?
}

#[cfg(test)]
mod tests;
