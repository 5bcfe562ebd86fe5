//! Connects the health monitor to this node's runtime, network and status.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use client::event_recorder::Severity;
use futures_util::FutureExt as _;
use node_agent_runtime::runtime::SandboxState;
use node_agent_runtime::self_test;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::node::Context;
use crate::node::health::{self, Subject, Writes};
use crate::node::status::{Obstacle, Readiness};

/// How long a stopping agent lets a test finish. The next agent removes what an interrupted one leaves.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

struct Node {
    context: Arc<Context>,
    readiness: Arc<watch::Sender<Readiness>>,
    has_run_container: AtomicBool,
}

/// The readiness of an agent that has tested nothing yet.
pub(super) fn first_readiness(context: &Context) -> Readiness {
    let mut pods = context.runtime.pods().into_iter().filter(|pod| pod.spec.uid != self_test::UID);
    let starting = Readiness::starting();
    let plugins = if context.cni.is_used() { starting.network.clone() } else { Ok(()) };
    Readiness { has_adopted_pods: pods.any(|pod| pod.state == SandboxState::Ready), plugins, ..starting }
}

pub(super) async fn run(context: Arc<Context>, readiness: Arc<watch::Sender<Readiness>>, stop: CancellationToken) {
    let node = Node { context, readiness, has_run_container: AtomicBool::new(false) };
    tokio::select! {
        () = health::monitor(&node, &node.context.suspicion, &stop) => {}
        () = stop.cancelled().then(|()| tokio::time::sleep(STOP_TIMEOUT)) => {}
    }
}

impl Subject for Node {
    async fn looks_well(&self) -> bool {
        health::check_disks(&self.context.config, Writes::Suspicious).await.is_ok()
    }

    async fn test(&self) -> Result<(), String> {
        let Context { config, runtime, images, network, .. } = &*self.context;
        let options = &config.options;
        let container = self_test::once(runtime, images, &config.run_dir).await;
        let is_starting = !self.has_run_container.fetch_or(container.is_ok(), Ordering::Relaxed);
        if is_starting && !options.service.machine_shutdown.is_cancelled() {
            self.readiness.send_modify(|readiness| readiness.runtime = container.clone().map_err(Obstacle::Failed));
        }
        // A disk's fault says more than what it does to the container.
        let result = health::check_disks(config, Writes::All).await.and(container);
        result.inspect_err(|why| tracing::warn!(why, "the node's self-test has failed"))?;
        // After a reboot, the test must not take an address that a pod is about to get back.
        if is_starting || self.readiness.borrow().network.is_err() || !network.is_built_in() {
            return Ok(());
        }
        health::check_network(network).await
    }

    fn report(&self, fault: Option<String>) {
        // The first message stands, since later ones may differ only in a container's ID.
        if self.readiness.borrow().fault.is_some() == fault.is_some() {
            return;
        }
        let (severity, reason, message) = match &fault {
            Some(why) => (Severity::Warning, health::CONDITION, format!("The node cannot start pods: {why}")),
            None => (Severity::Normal, "PodStartRecovered", "The node can start pods again".to_owned()),
        };
        tracing::warn!("{message}");
        self.context.record(severity, reason, message);
        self.readiness.send_modify(|readiness| readiness.fault = fault);
    }
}
