//! Enforces NetworkPolicies on this node's pods, in one nftables table.
//!
//! `watches` feeds `state` with policies, namespaces and pods. `chains` compiles the policies that select a local pod, and `table`
//! turns each change into one transaction. `enforcer` is the task that drives them, and pod workers talk to it through
//! [`NetworkPolicies`]. The table outlives the agent, and the next agent replaces it only when it has read everything that the rules
//! depend on. While the cluster has no policy there is no table.

mod breadth;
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

use client::EventRecorder;
use client::changes::Change;
use futures_util::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use crate::lists::Lists;
use crate::network::PodNetwork;
use crate::tasks::blocking;
use enforcer::{Enforcer, Input, Waiter};
use kernel::Kernel;
pub use metrics::metrics_text;
use peer::OwnPod;
pub use watches::Snapshot;

/// Messages between the pod workers and the enforcer.
const INPUTS_MAX: usize = 1024;
/// How long one attempt to create a sandbox waits for the pod's rules.
const ADMISSION_LIMIT: Duration = Duration::from_secs(10);

/// What the enforcer needs of the node.
pub struct Inputs {
    /// The links and addresses of local pods.
    pub network: Arc<PodNetwork>,
    /// The port at which this agent answers DNS queries.
    pub dns_port: u16,
    /// The Node that Events are about.
    pub node_name: String,
    /// Takes the Events.
    pub recorder: EventRecorder,
    /// Keeps the policies, namespaces and peers.
    pub lists: Arc<dyn Lists>,
}

/// The pod manager's and the pod workers' end of the enforcer.
pub struct NetworkPolicies {
    client: kube::Client,
    /// `None` with `--disable network-policy`.
    sender: Option<mpsc::Sender<Input>>,
    /// Taken by [`Self::run`].
    receiver: Mutex<Option<mpsc::Receiver<Input>>>,
}

/// What policies need to know of a change of this node's pods.
pub struct PodChange(Change<OwnPod>);

impl PodChange {
    /// Extracts it, so that the change itself can go to the pod workers.
    pub fn of(change: &Change<Pod>) -> Self {
        Self(match change {
            Change::Reset(pods) => Change::Reset(pods.iter().filter_map(OwnPod::of).collect()),
            // A deleted pod keeps its rules until its network is removed.
            Change::Applied(pod) | Change::Deleted(pod) => Change::Applied(OwnPod::or_unknown(pod)),
        })
    }
}

/// A pod whose rules are in the kernel.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Admitted {
    /// Whether an ingress rule names the pod as a peer, so that other nodes have to learn its address.
    pub is_peer: bool,
}

impl NetworkPolicies {
    /// If it is not enabled, it admits every pod, and [`Self::run`] only removes the rules of an earlier agent.
    pub fn new(client: kube::Client, is_enabled: bool) -> Self {
        let (sender, receiver) = is_enabled.then(|| mpsc::channel(INPUTS_MAX)).unzip();
        Self { client, sender, receiver: Mutex::new(receiver) }
    }

    /// Enforces policies until it is dropped.
    pub fn run(&self, inputs: Inputs) -> BoxFuture<'static, ()> {
        let client = self.client.clone();
        let receiver = self.receiver.lock().take();
        Box::pin(async move {
            if let Some(receiver) = receiver {
                return Enforcer::new(inputs, client, receiver).run().await;
            }
            watches::forget_all(&*inputs.lists);
            if let Err(error) = clean_up(inputs.network.agent()).await {
                tracing::warn!(%error, "cannot remove the rules of NetworkPolicies");
            }
            std::future::pending::<()>().await;
        })
    }

    /// Passes on a change that the pod workers have been given already.
    pub async fn observe(&self, change: PodChange) {
        self.send(Input::OwnPods(change.0)).await;
    }

    /// The versions of the policies that a namespace has now, if a master responds.
    pub async fn snapshot(&self, namespace: &str) -> Option<Snapshot> {
        self.sender.as_ref()?;
        watches::snapshot(&self.client, namespace).await
    }

    /// Waits until the rules of an attached pod are in the kernel, and are no older than `snapshot`.
    pub async fn admit(&self, pod: &Pod, snapshot: Option<Snapshot>) -> Result<Admitted, String> {
        if self.sender.is_none() {
            return Ok(Admitted::default());
        }
        let (reply, response) = oneshot::channel();
        let waiter = Waiter { uid: client::pod::uid(pod).to_owned(), snapshot, reply };
        self.send(Input::Admit(OwnPod::or_unknown(pod), waiter)).await;
        match tokio::time::timeout(ADMISSION_LIMIT, response).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) | Err(_) => Err("the node has not yet read the policies, namespaces and pods".to_owned()),
        }
    }

    /// Removes the rules of a pod whose network is gone.
    pub async fn release(&self, uid: &str) {
        self.send(Input::Detached(uid.to_owned())).await;
    }

    async fn send(&self, input: Input) {
        if let Some(sender) = &self.sender {
            // It fails only while the agent stops.
            sender.send(input).await.ok();
        }
    }
}

/// Removes this agent's table. `agent` is [`crate::network::Settings::agent`].
pub async fn clean_up(agent: &str) -> io::Result<()> {
    let mut kernel = Kernel::new(agent);
    blocking(move || kernel.remove()).await
}

#[cfg(test)]
mod tests;
