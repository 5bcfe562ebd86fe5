//! How a master reaches agents: directly where it can, and else through the node's [tunnel](client::tunnel) (docs/decisions/0091).
//!
//! A node behind NAT opens its tunnel unasked. Any other opens one when a call is waiting for it, which the response to its next probe
//! says. Either way, TLS runs from here to the kubelet API, and checks the node's name.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use apiserver::{Connection, DirectDialer, NodeDialer};
use async_trait::async_trait;
use client::{Socket, tunnel::Opener};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use prometheus_client::{metrics::gauge::Gauge, registry::Registry};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

pub(crate) mod routes;

/// How long a direct connection may take before a tunnel is asked for.
const HEAD_START: Duration = Duration::from_secs(1);
/// How long a call waits for a tunnel to open, and for its stream and TLS handshake in all.
const WAIT_FOR_TUNNEL: Duration = Duration::from_secs(3);
const CONNECT: Duration = Duration::from_secs(10);
/// An agent probes or gets a heartbeat five times a second. No call waits for the tunnel of one that has done neither for this long.
const OFFER_LIFETIME: Duration = Duration::from_secs(1);
const FORGOTTEN_AFTER: Duration = Duration::from_secs(600);
/// How often the direct way is tried again to a node that has a tunnel and is not behind NAT.
const RECHECK: Duration = Duration::from_secs(30);

/// A master's dialer, and the tunnels that it holds.
pub(crate) struct Tunnels {
    direct: DirectDialer,
    nodes: Mutex<HashMap<String, Arc<Node>>>,
    count: Gauge,
    closed: CancellationToken,
}

#[derive(Default)]
struct Node {
    /// While there is none, each receiver is a call that waits for one.
    tunnel: watch::Sender<Option<Arc<Opener>>>,
    known: Mutex<Known>,
}

#[derive(Default)]
struct Known {
    /// When the agent last said that it would open a tunnel.
    offered: Option<Instant>,
    /// Where its last tunnel came from, if it is behind NAT.
    nat: Option<IpAddr>,
    /// Where the last call was meant to go.
    address: Option<SocketAddr>,
}

impl Node {
    fn has_tunnel(&self) -> bool {
        self.tunnel.borrow().is_some()
    }

    fn is_behind_nat(&self) -> bool {
        self.known.lock().nat.is_some()
    }
}

impl Tunnels {
    pub(crate) fn new(direct: DirectDialer) -> Arc<Self> {
        Arc::new(Self { direct, nodes: Mutex::default(), count: Gauge::default(), closed: CancellationToken::new() })
    }

    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        registry.register("kontiki_node_tunnels", "Nodes that have a tunnel to this master", self.count.clone());
    }

    /// Closes all tunnels once the API's port has ended: its last requests may still need a webhook.
    pub(crate) async fn close_after(self: Arc<Self>, port: BoxFuture<'static, io::Result<()>>) -> anyhow::Result<()> {
        let _close = self.closed.clone().drop_guard();
        Ok(port.await?)
    }

    fn node(&self, name: &str) -> Arc<Node> {
        let mut nodes = self.nodes.lock();
        if let Some(node) = nodes.get(name) {
            return node.clone();
        }
        if nodes.len() == nodes.capacity() {
            let is_recent = |node: &Node| node.known.lock().offered.is_some_and(|at| at.elapsed() < FORGOTTEN_AFTER);
            nodes.retain(|_, node| Arc::strong_count(node) > 1 || is_recent(node));
        }
        nodes.entry(name.to_owned()).or_default().clone()
    }

    /// Notes a probe of the node that came from `seen`. True if a call is waiting for its tunnel.
    fn note_offer(&self, name: &str, seen: IpAddr) -> bool {
        let node = self.node(name);
        let has_tunnel = node.has_tunnel();
        let mut known = node.known.lock();
        known.offered = Some(Instant::now());
        // It has moved, and its next tunnel will say whether it is still behind NAT.
        known.nat = known.nat.filter(|nat| has_tunnel || *nat == seen);
        !has_tunnel && node.tunnel.receiver_count() > 0
    }

    /// Runs a tunnel of the node, in place of any other, until it ends. `nat` is where it comes from, if the node is behind NAT.
    async fn hold(&self, name: &str, io: Box<dyn Socket>, nat: Option<IpAddr>) -> io::Result<()> {
        let (opener, run) = Opener::new(io).await?;
        let (node, opener) = (self.node(name), Arc::new(opener));
        node.tunnel.send_replace(Some(opener.clone()));
        node.known.lock().nat = nat;
        self.count.inc();
        tracing::info!(node = name, ?nat, "a node has opened a tunnel");
        let replaced = async {
            let mut tunnel = node.tunnel.subscribe();
            tunnel.wait_for(|now| now.as_ref().is_none_or(|now| !Arc::ptr_eq(now, &opener))).await.map(drop).ok();
        };
        let reason = tokio::select! {
            error = run => error.to_string(),
            () = replaced => "the node has opened another".to_owned(),
            () = self.until_needless(name, &node, &opener), if nat.is_none() => "it is not needed any more".to_owned(),
            () = self.closed.cancelled() => "this master stops".to_owned(),
        };
        node.tunnel.send_if_modified(|now| now.take_if(|now| Arc::ptr_eq(now, &opener)).is_some());
        self.count.dec();
        tracing::info!(node = name, reason, "a node's tunnel has ended");
        Ok(())
    }

    /// Returns when the tunnel is idle and the node can be reached without it.
    async fn until_needless(&self, name: &str, node: &Node, opener: &Opener) {
        loop {
            sleep(RECHECK).await;
            let address = node.known.lock().address;
            let Some(address) = address.filter(|_| opener.is_idle()) else { continue };
            if self.direct.connect(name, address.ip(), address.port()).await.is_ok() && opener.is_idle() {
                return;
            }
        }
    }

    /// Connects through the node's tunnel. If there is none, asks for one and waits, as long as the agent is heard of.
    async fn through(&self, name: &str, node: &Node) -> io::Result<Box<dyn Connection>> {
        timeout(CONNECT, async { self.direct.handshake(name, stream(node).await?).await }).await?
    }
}

async fn stream(node: &Node) -> io::Result<client::tunnel::Stream> {
    let (mut tunnel, deadline) = (node.tunnel.subscribe(), Instant::now() + WAIT_FOR_TUNNEL);
    loop {
        let opener = tunnel.borrow_and_update().clone();
        if let Some(opener) = opener {
            match opener.open().await {
                Ok(stream) => return Ok(stream),
                Err(error) if error.kind() == io::ErrorKind::QuotaExceeded => return Err(error),
                Err(error) => tracing::debug!(%error, "a tunnel has failed: waiting for the next"),
            }
        }
        let offered = node.known.lock().offered;
        let until = offered.map_or_else(Instant::now, |at| deadline.min(at + OFFER_LIFETIME));
        let is_over = until <= Instant::now();
        if timeout_at(until, tunnel.changed()).await.is_err() && is_over {
            let message = "the node has no tunnel to this master: check that its agent runs, and reaches every master";
            return Err(io::Error::new(io::ErrorKind::NotConnected, message));
        }
    }
}

#[async_trait]
impl NodeDialer for Tunnels {
    async fn connect(&self, name: &str, address: IpAddr, port: u16) -> io::Result<Box<dyn Connection>> {
        let node = self.node(name);
        node.known.lock().address = Some(SocketAddr::new(address, port));
        if node.has_tunnel() || node.is_behind_nat() {
            let connected = self.through(name, &node).await;
            // Behind NAT, its address may be that of another machine near this one.
            if connected.is_ok() || node.is_behind_nat() {
                return connected;
            }
        }
        let tunnelled = async {
            sleep(HEAD_START).await;
            self.through(name, &node).await
        };
        let direct = tokio::select! {
            biased;
            direct = self.direct.connect(name, address, port) => direct,
            Ok(connection) = tunnelled => Ok(connection),
        };
        match direct {
            Ok(connection) => Ok(connection),
            Err(error) => self.through(name, &node).await.map_err(|_| error),
        }
    }

    fn is_behind_nat(&self, name: &str) -> bool {
        self.nodes.lock().get(name).is_some_and(|node| node.is_behind_nat())
    }
}

#[cfg(test)]
mod tests;
