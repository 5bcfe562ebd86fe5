//! Finds out which other nodes this one can reach, which lose packets, and which of their pods have failed, without a master.
//!
//! Echo requests go from the probe namespace to that of the other node, so they take the pods' own path, and a kernel replies to
//! them however busy its machine is. The `detector` decides; this module connects it to sockets and to the service proxy.

mod detector;
mod loss;
mod message;
mod schedule;
mod sockets;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use apimachinery::back_off::BackOff;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, MissedTickBehavior};

use crate::load_balancer::NodeState;
use crate::network::cidr::Cidr;
use crate::network::observations::Observations;
use crate::network::peer_health::Reach;
use crate::network::targets::source_range;
use crate::network::{NetworkError, PodNetwork};
use detector::{Action, Detector, REPORTED_TO_MAX, TICK};
use message::Message;
use sockets::Sockets;

/// What an agent logs when it begins to avoid a node. `kontiki chaos` looks for it.
pub const NODE_UNREACHABLE: &str = "a node is unreachable";
/// How often a failed start is repeated.
const RETRY: Duration = Duration::from_secs(2);
/// How often the probe namespace's link is checked while the same nodes are unreachable.
const REPAIR: BackOff = BackOff::millis(2000, 30_000);
/// How long a booted node waits for reports. None comes from a node whose agent is stopped.
const UNHEARD_MAX: Duration = Duration::from_secs(3);
/// After a tick that is later than this, the next ones are put off, as tokio's `Interval` does.
const LATE: Duration = Duration::from_millis(5);

/// What wakes the detector.
enum Event {
    Targets,
    /// A booted node has waited long enough for reports.
    Impatience,
    /// The time at which it was due.
    Tick(Instant),
    Pods,
    /// `None` for a datagram that is no message.
    Datagram(Option<(IpAddr, Message)>),
}

/// Runs until it is dropped.
pub fn run(network: Arc<PodNetwork>, node_name: String, state: Box<dyn NodeState>) -> BoxFuture<'static, ()> {
    Box::pin(async move { keep_watching(&network, &node_name, &move || state.is_unwatched()).await })
}

/// `is_unwatched` is [`NodeState::is_unwatched`].
pub(crate) async fn keep_watching(network: &PodNetwork, node_name: &str, is_unwatched: &(dyn Fn() -> bool + Sync)) {
    let mut early = open_early(network).await;
    let mut targets = network.targets.subscribe();
    loop {
        let own = targets.wait_for(|targets| !targets.peers.is_empty()).await.ok().and_then(|targets| targets.own);
        let Some(own) = own else { return };
        let sockets = early.take().filter(|(cidr, _)| *cidr == own).map(|(_, sockets)| sockets);
        let result = tokio::select! {
            result = watch(network, own, sockets, node_name, is_unwatched) => result,
            () = repair(network, own) => Ok(()),
            () = network.advise_ingress_proxies() => Ok(()),
        };
        network.set_impaired(Vec::new(), false);
        network.set_observations(Observations::default());
        network.update_peers([], |_, health| (health.reach, health.is_unheard) = (Reach::Reachable, false));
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

/// After a boot, opens the sockets before there is a route to another node.
async fn open_early(network: &PodNetwork) -> Option<(Cidr, Sockets)> {
    let _starting = network.probes_starting.lock().await;
    let mut cidrs = network.pod_cidrs.subscribe();
    let own = source_range(&cidrs.wait_for(|cidrs| !cidrs.is_empty()).await.ok()?);
    let own = own.filter(|_| network.has_booted.load(Ordering::Relaxed))?;
    // `watch` tries again, and reports a failure.
    Some((own, Sockets::open(network, own).await.ok()?))
}

/// What took this machine's power may have taken that of others, whose pods are then still listed as ready. So after a boot,
/// each node first has to report. A restarted agent doubts nobody, because that would move UDP flows and sticky sessions.
fn doubt_all_after_a_boot(network: &PodNetwork) -> bool {
    let nodes: BTreeSet<String> = network.targets.borrow().peers.iter().map(|peer| peer.node.clone()).collect();
    let doubts = network.has_booted.swap(false, Ordering::Relaxed) && nodes.len() < REPORTED_TO_MAX;
    if doubts {
        network.update_peers(nodes.clone(), |node, health| health.is_unheard = nodes.contains(node));
    }
    doubts
}

/// The silence may come from another program that has removed the namespace's link or route.
async fn repair(network: &PodNetwork, own: Cidr) {
    let mut pause = Duration::ZERO;
    loop {
        network.unreachable_peers_differ(&BTreeSet::new()).await;
        let silent = network.unreachable_peers();
        if let Err(error) = network.probe_namespace(own).await {
            tracing::debug!(%error, "cannot restore the link of the probe namespace");
        }
        tokio::time::sleep(REPAIR.first).await;
        let has_changed = tokio::time::timeout(pause, network.unreachable_peers_differ(&silent)).await.is_ok();
        pause = if has_changed { Duration::ZERO } else { REPAIR.next(pause) };
    }
}

/// Returns when the node is alone, or has another pod CIDR than `own`.
async fn watch(
    network: &PodNetwork,
    own: Cidr,
    sockets: Option<Sockets>,
    node_name: &str,
    is_unwatched: &(dyn Fn() -> bool + Sync),
) -> Result<(), NetworkError> {
    let mut is_in_doubt = doubt_all_after_a_boot(network);
    let sockets = match sockets {
        Some(sockets) => sockets,
        None => Sockets::open(network, own).await?,
    };
    let mut patience = std::pin::pin!(tokio::time::sleep(UNHEARD_MAX));
    let mut detector = Detector::new(sockets.address, &node_agent_wireguard::config::random()?);
    *network.probe_failure.lock() = None;
    let (mut targets, mut pods) = (network.targets.subscribe(), network.pod_health.subscribe());
    targets.mark_changed();
    pods.mark_changed();
    let mut ticks = tokio::time::interval(TICK);
    // The detector counts ticks, so a stall of this agent is nobody's silence.
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let hear_echoes =
        |detector: &mut Detector| sockets.replies().for_each(|(from, token)| detector.hear_echo(from, &token));
    // While all is well, every second tick has nothing to do, and the agent sleeps through it. This is when that one is due.
    let mut idle_tick = None;
    loop {
        let event = tokio::select! {
            biased;
            _ = targets.changed() => Event::Targets,
            () = &mut patience, if is_in_doubt => Event::Impatience,
            due = ticks.tick() => Event::Tick(due),
            _ = pods.changed() => Event::Pods,
            received = sockets.receive() => Event::Datagram(received?),
        };

        match idle_tick.take() {
            Some(due) if Instant::now() < due => ticks.reset_at(due),
            Some(_) => {
                hear_echoes(&mut detector);
                detector.skip_tick();
            }
            None => {}
        }

        match event {
            Event::Targets => {
                let targets = targets.borrow_and_update();
                if targets.own != Some(own) || targets.peers.is_empty() {
                    return Ok(());
                }
                detector.set_peers(&targets.peers);
                if is_in_doubt {
                    detector.ask_all();
                }
            }
            Event::Impatience => {
                is_in_doubt = false;
                network.update_peers([], |_, health| health.is_unheard = false);
            }
            Event::Tick(due) => {
                hear_echoes(&mut detector);
                detector.tick(is_unwatched());
                if detector.can_skip_tick() {
                    let next = due.max(Instant::now() - LATE) + TICK;
                    idle_tick = Some(next);
                    ticks.reset_at(next + TICK);
                }
            }
            Event::Pods => detector.set_pods(pods.borrow_and_update().get(node_name).cloned().unwrap_or_default()),
            Event::Datagram(Some((from, message))) => detector.hear(from, message),
            Event::Datagram(None) => {}
        }
        network.set_impaired(detector.impaired_peers(), detector.is_own_link_impaired());
        detector.take_actions().into_iter().for_each(|action| act(network, &sockets, action));
    }
}

fn act(network: &PodNetwork, sockets: &Sockets, action: Action) {
    match action {
        Action::Echo(to, token, size) => sockets.echo(to, &token, size),
        Action::Send(to, message) => sockets.send(to, &message),
        Action::SendThroughTunnel(target, message) => sockets.send_through_tunnel(&target, &message),
        Action::Heard(node) => {
            network.update_peer(&node, |health| health.is_unheard = false);
        }
        Action::Pods(node, pods) => network.set_pod_health(&node, pods),
        Action::Reach(node, reach) => {
            let before = network.update_peer(&node, |health| health.reach = reach);
            if reach == Reach::Reachable {
                tracing::info!(node, "a node is reachable again");
            } else if before.reach == Reach::Reachable {
                tracing::warn!(node, "{NODE_UNREACHABLE}");
            }
        }
        Action::Forget(node) => {
            network.update_peer(&node, |health| health.reach = Reach::Reachable);
            network.pod_health.send_if_modified(|known| known.remove(&node).is_some());
        }
        Action::Observed(observations) => network.set_observations(observations),
        Action::CheckRoutes => network.routes_in_doubt.notify_one(),
        Action::Tunnel(target) => network.tunnel_to(&target),
    }
}
