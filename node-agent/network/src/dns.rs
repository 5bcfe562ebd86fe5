//! Cluster DNS: each node serves its own pods.
//!
//! The Service `kube-system/kube-dns` routes to the local node, so DNS needs no pod and no other node. Cluster names
//! are resolved from Services and EndpointSlices. Other queries go where [`Custom`] says, or to the node's resolvers, through a cache.
//!
//! The [`Supervisor`] has a [`process`] answer, which outlives the agent. An agent that is embedded in another program has no
//! executable to start, and runs the [`Server`] itself.

mod cache;
mod control;
mod custom;
mod metrics;
pub mod process;
mod resolver;
mod supervisor;
mod upstream;
mod zone;

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use corefile::Forward;
use futures_util::{FutureExt, future::BoxFuture};
use hickory_proto::ProtoError;
use hickory_proto::op::Message;
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::listener::accept;
use crate::network::{PodNetwork, own_addresses};
pub(crate) use crate::services::{DNS_PORT as PORT, DNS_SERVICE as SERVICE};
use control::Sockets;
pub use custom::Custom;
pub use metrics::metrics_text;
use resolver::{Begun, Reply, Resolver};
pub use supervisor::{Supervisor, clean_up};
use upstream::{DATAGRAM_MAX, Transport, Upstream};
pub use zone::Zone;
pub(crate) use zone::{POD_PORTS_MAX, endpoint_address, is_ready};

/// Questions that wait for others at the same time; further ones are left to ask again.
const WAITING_MAX: u32 = 512;
/// Those of them that the servers of all zones may have together.
const FOR_ZONES_MAX: usize = 384;
/// A group of servers may have so many times the places that are still free for it.
const SHARE: usize = 3;
/// How long they may go on when the server stops.
const DRAIN_LIMIT: Duration = Duration::from_secs(2);
/// Holds some thousand queries while no process reads them.
const RECEIVE_BUFFER: usize = 2 << 20;
/// Where the agent listens if it can: a firewall of the node has to let its pods in there, by UDP and TCP.
const LISTEN: u16 = 10053;
/// Of ports that the kernel chooses, one may be taken by the other transport.
const TRIES: usize = 8;
/// How long the list of the host's addresses is good.
const ADDRESSES_GOOD: Duration = Duration::from_secs(1);
/// A new IPv6 address cannot be bound before duplicate address detection has ended.
const BIND_RETRY: Duration = Duration::from_secs(1);
/// How long a connection may be silent.
const IDLE: Duration = Duration::from_secs(10);

/// What the server needs.
pub struct Inputs {
    /// Knows the node's addresses, and those of its pods.
    pub network: Arc<PodNetwork>,
    /// The file that names the node's DNS servers.
    pub resolver_file: PathBuf,
}

/// Sockets of both transports at one port.
pub struct Server {
    udp: UdpSocket,
    tcp: TcpListener,
    port: u16,
}

impl Server {
    /// Listens at the node's address, since answers must come from where the packet filter has led the question. Always at the same
    /// port if that is free: what the filter holds from the last agent is right then before the API has answered.
    pub async fn bind(node: IpAddr) -> io::Result<Self> {
        let mut last = io::ErrorKind::AddrInUse.into();
        for at in [(node, LISTEN), (node, 0), (Ipv4Addr::UNSPECIFIED.into(), 0)] {
            for _ in 0..TRIES {
                match Self::bind_at(at).await {
                    Ok(server) => return Ok(server),
                    Err(error) => last = error,
                }
            }
        }
        Err(last)
    }

    async fn bind_at((address, port): (IpAddr, u16)) -> io::Result<Self> {
        let udp = UdpSocket::bind((address, port)).await?;
        let port = udp.local_addr()?.port();
        if let Err(error) = rustix::net::sockopt::set_socket_recv_buffer_size_force(&udp, RECEIVE_BUFFER) {
            tracing::debug!(%error, "cannot enlarge the queue of DNS queries");
        }
        Ok(Self { udp, tcp: TcpListener::bind((address, port)).await?, port })
    }

    fn into_sockets(self) -> io::Result<Sockets> {
        Ok(Sockets { address: self.udp.local_addr()?, udp: self.udp.into_std()?, tcp: self.tcp.into_std()? })
    }

    fn over(sockets: &Sockets) -> io::Result<Self> {
        let (udp, tcp) = (sockets.udp.try_clone()?, sockets.tcp.try_clone()?);
        Ok(Self { udp: UdpSocket::from_std(udp)?, tcp: TcpListener::from_std(tcp)?, port: sockets.address.port() })
    }

    /// The port that it listens at.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Answers the pods of this node, and the node, at each of the node's addresses.
    pub fn run(self, inputs: Inputs, zone: Zone, shutdown: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(self.answer_at_all(Arc::new(inputs), zone, shutdown))
    }

    async fn answer_at_all(self, inputs: Arc<Inputs>, zone: Zone, shutdown: CancellationToken) {
        let (port, mut addresses) = (self.port, inputs.network.node_ips.subscribe());
        let resolver = Resolver::new(zone, Upstream::new(inputs.resolver_file.clone(), PORT));
        let second = async {
            loop {
                let address = addresses.borrow_and_update().get(1).copied();
                tokio::select! {
                    () = Self::answer_at(address, port, &inputs, &resolver, &shutdown) => {}
                    _ = addresses.changed() => {}
                }
            }
        };
        tokio::select! {
            () = self.answer_for(inputs.clone(), resolver.clone(), shutdown.clone()) => {}
            _ = second => {}
        }
    }

    /// Answers at the node's second address, if it has one, until it is dropped.
    async fn answer_at(
        address: Option<IpAddr>,
        port: u16,
        inputs: &Arc<Inputs>,
        resolver: &Arc<Resolver>,
        stop: &CancellationToken,
    ) {
        let mut is_logged = false;
        while let Some(address) = address.filter(|_| !stop.is_cancelled()) {
            match Self::bind_at((address, port)).await {
                Ok(server) => server.answer_for(inputs.clone(), resolver.clone(), stop.clone()).await,
                Err(error) if !is_logged => {
                    is_logged = true;
                    tracing::warn!(%error, %address, port, "cannot serve DNS at the node's second address yet");
                }
                Err(_) => tokio::time::sleep(BIND_RETRY).await,
            }
        }
        std::future::pending().await
    }

    async fn answer_for(self, inputs: Arc<Inputs>, resolver: Arc<Resolver>, shutdown: CancellationToken) {
        self.answer(move |from| inputs.network.is_pod(from), resolver, shutdown).await;
    }

    async fn answer(
        self,
        is_pod: impl Fn(IpAddr) -> bool + Send + Sync + 'static,
        resolver: Arc<Resolver>,
        shutdown: CancellationToken,
    ) {
        let own = OwnAddresses::default();
        let is_near = move |from: IpAddr| is_pod(from) || own.contain(from);
        self.serve(resolver, is_near, shutdown).await;
    }

    /// Whoever is not near is not answered: he would use this node to ask others, or to flood them with answers.
    async fn serve(
        self,
        resolver: Arc<Resolver>,
        is_near: impl Fn(IpAddr) -> bool + Send + Sync + 'static,
        shutdown: CancellationToken,
    ) {
        let is_near = Arc::new(is_near);
        let connections = accept(self.tcp, &shutdown, |stream| {
            let (resolver, is_near) = (resolver.clone(), is_near.clone());
            async move {
                if stream.peer_addr().is_ok_and(|peer| is_near(peer.ip())) {
                    answer_connection(&resolver, stream).await;
                }
            }
        });
        tokio::join!(connections, answer_datagrams(&resolver, Arc::new(self.udp), &*is_near, &shutdown));
    }
}

/// The addresses of this host, read now and then.
#[derive(Default)]
struct OwnAddresses(Mutex<Option<(Instant, Vec<IpAddr>)>>);

impl OwnAddresses {
    fn contain(&self, address: IpAddr) -> bool {
        let mut read = self.0.lock();
        if read.as_ref().is_none_or(|(at, _)| at.elapsed() >= ADDRESSES_GOOD) {
            *read = Some((Instant::now(), own_addresses()));
        }
        read.as_ref().is_some_and(|(_, own)| own.contains(&address))
    }
}

/// Counts the queries that wait for each group of servers, so that dead ones leave room for the others.
#[derive(Default)]
struct Shares(HashMap<Arc<Forward>, Arc<()>>);

impl Shares {
    /// The place is taken until the result is dropped.
    fn take(&mut self, forward: &Arc<Forward>) -> Option<Arc<()>> {
        self.0.retain(|_, places| Arc::strong_count(places) > 1);
        let taken = |places: &Arc<()>| Arc::strong_count(places) - 1;
        let mut free = (WAITING_MAX as usize).saturating_sub(self.0.values().map(taken).sum());
        if forward.is_for_zones {
            let for_zones = self.0.iter().filter(|(other, _)| other.is_for_zones).map(|(_, places)| taken(places));
            free = free.min(FOR_ZONES_MAX.saturating_sub(for_zones.sum()));
        }
        let places = self.0.entry(forward.clone()).or_default();
        (taken(places) < SHARE * free).then(|| places.clone())
    }
}

/// After `shutdown` it still answers the queries that it has read.
async fn answer_datagrams(
    resolver: &Arc<Resolver>,
    socket: Arc<UdpSocket>,
    is_near: &(dyn Fn(IpAddr) -> bool + Sync),
    shutdown: &CancellationToken,
) {
    let waiting = Arc::new(Semaphore::new(WAITING_MAX as usize));
    let mut shares = Shares::default();
    let mut buffer = vec![0; usize::from(DATAGRAM_MAX)];
    while let Some(received) = shutdown.run_until_cancelled(socket.recv_from(&mut buffer)).await {
        let (length, client) = match received {
            Ok(received) => received,
            // As a rule it is about an answer sent before, whose client is gone.
            Err(error) => {
                tracing::debug!(%error, "cannot receive a DNS query");
                tokio::task::yield_now().await;
                continue;
            }
        };
        if !is_near(client.ip()) {
            continue;
        }
        let question = &buffer[..length];
        match resolver.begin(question) {
            Begun::Reply(answer) => send(&socket, client, &answer, question).await,
            Begun::Ask(lookup, key) => {
                let Some(permit) = shares.take(&key.forward).zip(waiting.clone().try_acquire_owned().ok()) else {
                    tracing::debug!(%client, "too many DNS queries in flight; dropped one");
                    metrics::update(|figures| figures.dropped += 1);
                    continue;
                };
                let (resolver, socket, question) = (resolver.clone(), socket.clone(), question.to_vec());
                tokio::spawn(FutureExt::boxed(async move {
                    let answer = resolver.go_on(lookup, key, &question, Transport::Udp).await;
                    send(&socket, client, &answer, &question).await;
                    drop(permit);
                }));
            }
            Begun::Nothing => {}
        }
    }
    tokio::time::timeout(DRAIN_LIMIT, waiting.acquire_many(WAITING_MAX)).await.ok();
}

async fn send(socket: &UdpSocket, client: SocketAddr, answer: &Reply, question: &[u8]) {
    metrics::count_response(answer.code());
    let bytes = match answer {
        Reply::Own(message) => {
            let most = Message::from_vec(question).map_or(512, |question| question.max_payload().min(DATAGRAM_MAX));
            datagram(message, most)
        }
        Reply::Passed(bytes) => Ok(bytes.clone()),
    };
    match bytes {
        Ok(bytes) => {
            if let Err(error) = socket.send_to(&bytes, client).await {
                tracing::debug!(%error, %client, "cannot send a DNS response");
            }
        }
        Err(error) => tracing::warn!(%error, "cannot encode a DNS response"),
    }
}

/// As much of an answer as fits. Clients ask again by TCP for the rest, if they can: old ones take what is there.
fn datagram(message: &Message, most: u16) -> Result<Vec<u8>, ProtoError> {
    let whole = message.to_vec()?;
    if whole.len() <= usize::from(most) {
        return Ok(whole);
    }
    let mut message = message.clone();
    message.additionals.clear();
    let mut bytes = Vec::with_capacity(usize::from(most));
    let mut encoder = BinEncoder::new(&mut bytes);
    encoder.set_max_size(most);
    message.emit(&mut encoder)?;
    Ok(bytes)
}

/// Questions on a connection, one after the other, each after its length.
async fn answer_connection(resolver: &Resolver, mut stream: TcpStream) {
    let serve = async {
        loop {
            let length = tokio::time::timeout(IDLE, stream.read_u16()).await??;
            let mut question = vec![0; usize::from(length)];
            tokio::time::timeout(IDLE, stream.read_exact(&mut question)).await??;
            let answer = match resolver.begin(&question) {
                Begun::Reply(answer) => answer,
                Begun::Ask(lookup, key) => resolver.go_on(lookup, key, &question, Transport::Tcp).await,
                Begun::Nothing => return io::Result::Ok(()),
            };
            metrics::count_response(answer.code());
            let bytes = match answer {
                Reply::Own(message) => message.to_vec().map_err(io::Error::other)?,
                Reply::Passed(bytes) => bytes,
            };
            let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
            let answer = [&length.to_be_bytes(), bytes.as_slice()].concat();
            tokio::time::timeout(IDLE, stream.write_all(&answer)).await??;
        }
    };
    if let Err(error) = serve.await {
        tracing::debug!(%error, "a DNS connection closed");
    }
}

#[cfg(test)]
mod tests;
