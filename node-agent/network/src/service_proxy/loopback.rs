//! TCP node ports on the loopback addresses: the agent relays each connection to the node port at the node's address.
//!
//! The kernel cannot do this for IPv6, and for IPv4 only with `route_localnet` on the uplink, which would expose the node's
//! loopback services to its neighbours whenever the packet filter is flushed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::task::AbortOnDropHandle;

use super::claims::Update;
use super::{Filter, Known};

/// Connections that are relayed at a time, over all ports. Further ones are closed.
const CONNECTIONS_MAX: usize = 4096;
/// The pause after a failed `accept`, as when file descriptors run out.
const PAUSE: Duration = Duration::from_millis(100);

/// A filter, and the relays to the node ports that it programs.
pub(super) struct Loopback<F> {
    filter: F,
    /// By the node port that each leads to.
    relays: BTreeMap<SocketAddr, AbortOnDropHandle<()>>,
    /// Ports that could not be opened, which has been logged.
    busy: BTreeSet<SocketAddr>,
    permits: Arc<Semaphore>,
}

impl<F> Loopback<F> {
    pub(super) fn new(filter: F) -> Self {
        Self {
            filter,
            relays: BTreeMap::new(),
            busy: BTreeSet::new(),
            permits: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
        }
    }

    async fn listen(&mut self, known: &Known, retry: bool) {
        let all = known.proxied.values().flat_map(|service| service.tcp_node_ports.iter().copied());
        let wanted: BTreeSet<SocketAddr> = all.filter(|target| !target.ip().is_loopback()).collect();
        self.relays.retain(|target, _| wanted.contains(target));
        self.busy.retain(|target| wanted.contains(target));
        for target in wanted {
            if self.relays.contains_key(&target) || (!retry && self.busy.contains(&target)) {
                continue;
            }
            let loopback: IpAddr =
                if target.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
            match TcpListener::bind((loopback, target.port())).await {
                Ok(listener) => {
                    let task = tokio::spawn(serve(listener, target, self.permits.clone()).boxed());
                    self.relays.insert(target, AbortOnDropHandle::new(task));
                    self.busy.remove(&target);
                }
                Err(error) => {
                    if self.busy.insert(target) {
                        tracing::warn!(%error, %loopback, port = target.port(), "cannot open a node port on loopback");
                    }
                }
            }
        }
    }
}

impl<F: Filter + Send> Filter for Loopback<F> {
    async fn sync(&mut self, known: &Known, update: Update, check: bool) -> io::Result<()> {
        let done = self.filter.sync(known, update, check).await;
        self.listen(known, check).await;
        done
    }
}

/// Runs until it is dropped, which ends its connections too.
async fn serve(listener: TcpListener, target: SocketAddr, permits: Arc<Semaphore>) {
    let mut connections = JoinSet::new();
    loop {
        let client = match listener.accept().await {
            Ok((client, _)) => client,
            Err(error) => {
                tracing::debug!(%error, "cannot accept a connection to a node port");
                tokio::time::sleep(PAUSE).await;
                continue;
            }
        };
        while connections.try_join_next().is_some() {}
        let Ok(permit) = permits.clone().try_acquire_owned() else {
            tracing::debug!(%target, "too many connections to node ports on loopback; closed one");
            continue;
        };
        connections.spawn(FutureExt::boxed(async move {
            if let Err(error) = relay(client, target).await {
                tracing::debug!(%error, %target, "a connection to a node port on loopback failed");
            }
            drop(permit);
        }));
    }
}

async fn relay(mut client: TcpStream, target: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}
