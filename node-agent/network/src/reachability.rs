//! Finds out which other nodes this one can reach, and which of their pods have failed, without a master.
//!
//! Echo requests go from the probe namespace to that of the other node, so they take the pods' own path, and a kernel replies to
//! them however busy its machine is. The `detector` decides; this module connects it to sockets and to the service proxy.

mod detector;
mod message;
mod sockets;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::MissedTickBehavior;

use crate::load_balancer::NodeState;
use crate::network::cidr::Cidr;
use crate::network::{NetworkError, PodNetwork};
use detector::{Action, Detector, TICK};
use sockets::Sockets;

/// How often a failed start is repeated, and the probe namespace's link is checked while a node is unreachable.
const RETRY: Duration = Duration::from_secs(2);

/// Runs until it is dropped.
pub fn run(network: Arc<PodNetwork>, node_name: String, state: Box<dyn NodeState>) -> BoxFuture<'static, ()> {
    Box::pin(async move { keep_watching(&network, &node_name, &move || state.is_unwatched()).await })
}

/// `is_unwatched` is [`NodeState::is_unwatched`].
pub(crate) async fn keep_watching(network: &PodNetwork, node_name: &str, is_unwatched: &(dyn Fn() -> bool + Sync)) {
    let mut targets = network.targets.subscribe();
    loop {
        let own = targets.wait_for(|targets| !targets.peers.is_empty()).await.ok().and_then(|targets| targets.own);
        let Some(own) = own else { return };
        let result = tokio::select! {
            result = watch(network, own, node_name, is_unwatched) => result,
            result = repair(network, own) => result,
        };
        network.silent_nodes.send_modify(|silent| silent.clear());
        network.pod_health.send_modify(|known| known.retain(|node, _| node == node_name));
        let error = result.err().map(|error| error.to_string());
        let before = std::mem::replace(&mut *network.probe_failure.lock(), error.clone());
        if error.is_some() {
            if error != before {
                tracing::warn!(error, "cannot probe the other nodes, so Services use all endpoints");
            }
            tokio::time::sleep(RETRY).await;
        }
    }
}

/// The silence may come from another program that has removed the namespace's link or route.
async fn repair(network: &PodNetwork, own: Cidr) -> Result<(), NetworkError> {
    let mut silent = network.silent_nodes.subscribe();
    while silent.wait_for(|silent| !silent.is_empty()).await.is_ok() {
        if let Err(error) = network.probe_namespace(own).await {
            tracing::debug!(%error, "cannot restore the link of the probe namespace");
        }
        tokio::time::sleep(RETRY).await;
    }
    Ok(())
}

/// Returns when the node is alone, or has another pod CIDR than `own`.
async fn watch(
    network: &PodNetwork,
    own: Cidr,
    node_name: &str,
    is_unwatched: &(dyn Fn() -> bool + Sync),
) -> Result<(), NetworkError> {
    let sockets = Sockets::open(network, own).await?;
    let mut detector = Detector::new(sockets.address, &node_agent_wireguard::config::random()?);
    *network.probe_failure.lock() = None;
    let (mut targets, mut pods) = (network.targets.subscribe(), network.pod_health.subscribe());
    targets.mark_changed();
    pods.mark_changed();
    let mut ticks = tokio::time::interval(TICK);
    // The detector counts ticks, so a stall of this agent is nobody's silence.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            _ = targets.changed() => {
                let targets = targets.borrow_and_update();
                if targets.own != Some(own) || targets.peers.is_empty() {
                    return Ok(());
                }
                detector.set_peers(&targets.peers);
            }
            _ = ticks.tick() => {
                sockets.replies().for_each(|(from, token)| detector.hear_echo(from, &token));
                detector.tick(is_unwatched());
            }
            _ = pods.changed() => detector.set_pods(pods.borrow_and_update().get(node_name).cloned().unwrap_or_default()),
            received = sockets.receive() => {
                if let Some((from, message)) = received? {
                    detector.hear(from, message);
                }
            }
        }
        detector.take_actions().into_iter().for_each(|action| act(network, &sockets, action));
    }
}

fn act(network: &PodNetwork, sockets: &Sockets, action: Action) {
    match action {
        Action::Echo(to, token) => sockets.echo(to, &token),
        Action::Send(to, message) => sockets.send(to, &message),
        Action::SendThroughTunnel(target, message) => sockets.send_through_tunnel(&target, &message),
        Action::Pods(node, pods) => network.set_pod_health(&node, pods),
        Action::Unreachable(node) => {
            tracing::warn!(node, "a node is unreachable");
            network.silent_nodes.send_if_modified(|silent| silent.insert(node));
        }
        Action::Reachable(node) => {
            tracing::info!(node, "a node is reachable again");
            network.silent_nodes.send_if_modified(|silent| silent.remove(&node));
        }
        Action::Forget(node) => {
            network.silent_nodes.send_if_modified(|silent| silent.remove(&node));
            network.pod_health.send_if_modified(|known| known.remove(&node).is_some());
        }
        Action::CheckRoutes => network.routes_in_doubt.notify_one(),
        Action::Tunnel(target) => network.tunnel_to(&target),
    }
}
