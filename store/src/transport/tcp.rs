//! Mutual TLS over TCP.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::{runtime::Handle, sync::watch, task::JoinSet};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::task::AbortOnDropHandle;
use tonic::{
    Status,
    transport::{Endpoint, Uri},
};
use tower::{ServiceExt, util::BoxCloneSyncService};

use super::http2::{self, WINDOW_BYTES};
use crate::{
    config::{Config, Tls},
    env::{Audience, BoxError, ClientFilter, Network, PeerChannel, Port, Serving, Socket, Sockets, Traffic},
    error::start::{StartError, TlsError},
    transport::{
        coalescing::WriteCoalescer,
        listener::{Clients, Listener},
        stall::Watched,
        tls::Credentials,
        traffic::BETWEEN_MEMBERS,
    },
};

/// For the TCP handshake.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// The kernel repeats a lost SYN only after a second. A member is found sooner after a partition if further handshakes start meanwhile.
const DIAL_AGAIN_AFTER: Duration = Duration::from_millis(200);
/// For the TCP and TLS handshakes together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// A ping may wait behind a slow transfer. A peer that is gone is noticed much sooner: see [`Watched`].
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(60);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The ports of one member, and its certificates.
pub struct Tcp {
    sockets: Arc<dyn Sockets>,
    credentials: Arc<Credentials>,
    /// Where clients are served.
    clients: Handle,
    connected: Arc<Mutex<Clients>>,
    /// Taken when served.
    ports: Mutex<Vec<(Audience, Box<dyn Port>)>>,
}

impl Tcp {
    /// Takes the member's ports. Other members are served on the member's runtime, clients on the one that is given.
    ///
    /// # Errors
    /// Certificates that cannot be used, and ports that are taken.
    pub async fn bind(config: &Config, sockets: Arc<dyn Sockets>, clients: Handle) -> Result<Self, StartError> {
        let credentials = Arc::new(Credentials::new(config.cluster_id, config.member_id, &config.tls)?);
        let bind = async |address: SocketAddr| {
            sockets.bind(address).await.map_err(|source| StartError::Listen { address, source })
        };
        let ports = vec![
            (Audience::Peers, bind(config.peer_listen).await?),
            (Audience::Clients, bind(config.client_listen).await?),
        ];
        Ok(Self { sockets, credentials, clients, connected: Arc::default(), ports: Mutex::new(ports) })
    }
}

impl Network for Tcp {
    fn channel(&self, member: u64, url: &str, _traffic: Traffic) -> Result<PeerChannel, BoxError> {
        let bad = || format!("member {member:016x} has the peer URL {url:?}, which is not https://host:port");
        let uri: Uri = url.parse().map_err(|_| bad())?;
        let authority = uri.authority().filter(|authority| authority.port().is_some()).ok_or_else(bad)?;
        let address = Arc::<str>::from(authority.as_str());
        let connector = TlsConnector::from(Arc::new(self.credentials.client(member)?));
        let sockets = self.sockets.clone();
        // The connector does TLS itself, so the channel must not ask for it.
        let endpoint = Endpoint::from_static("http://member")
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        let channel = endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let (sockets, connector, address) = (sockets.clone(), connector.clone(), address.clone());
            async move { connect(&*sockets, &connector, &address).await.map(TokioIo::new) }
        }));
        Ok(BoxCloneSyncService::new(channel.map_err(|error| Status::from_error(error.into()))))
    }

    fn serve(&self, serving: Serving) -> Result<BoxFuture<'static, ()>, StartError> {
        let Serving { audience, routes, last_call, shutdown, closed } = serving;
        let mut ports = self.ports.lock();
        let at = ports.iter().position(|(of, _)| *of == audience);
        let (_, port) = at
            .map(|at| ports.swap_remove(at))
            .ok_or_else(|| StartError::Raft(format!("the port for {audience:?} is served already")))?;
        let listener = Listener {
            port,
            audience,
            credentials: self.credentials.clone(),
            clients: self.connected.clone(),
            last_call: last_call.clone(),
            shutdown,
            closed,
        };
        let runtime = match audience {
            Audience::Clients => self.clients.clone(),
            Audience::Peers => Handle::current(),
        };
        let _guard = runtime.enter();
        let mut accepting = JoinSet::new();
        let incoming = listener.incoming(&mut accepting);
        let served = runtime.spawn(FutureExt::boxed(async move {
            http2::serve(incoming, routes, last_call).await;
            while accepting.join_next().await.is_some() {}
        }));
        Ok(Box::pin(AbortOnDropHandle::new(served).map(drop)))
    }

    fn successor(&self) -> Option<watch::Receiver<Option<u64>>> {
        Some(self.credentials.successor())
    }

    fn replace_certificate(&self, tls: &Tls) -> Result<(), TlsError> {
        self.credentials.replace(tls)
    }

    fn authority_end(&self) -> Option<i64> {
        self.credentials.authority_end()
    }

    fn set_client_filter(&self, accepts: ClientFilter) {
        self.connected.lock().set_filter(accepts);
    }
}

async fn connect(
    sockets: &dyn Sockets,
    connector: &TlsConnector,
    address: &str,
) -> std::io::Result<WriteCoalescer<TlsStream<Watched<Box<dyn Socket>>>>> {
    let stream = tokio::time::timeout(DIAL_TIMEOUT, dial(address, || sockets.connect(address))).await??;
    // The name only fills the handshake's field: the verifier checks who answers, not where.
    let name = ServerName::try_from("member").map_err(std::io::Error::other)?;
    Ok(WriteCoalescer::new(connector.connect(name, Watched::new(stream)).await?).counted(&BETWEEN_MEMBERS))
}

/// Starts handshakes until one of them ends, and returns its outcome.
async fn dial<F: Future>(address: &str, handshake: impl Fn() -> F) -> F::Output {
    // Each lookup of a name blocks a thread until it ends.
    if address.parse::<SocketAddr>().is_err() {
        return handshake().await;
    }
    let mut under_way = FuturesUnordered::new();
    loop {
        under_way.push(handshake());
        if let Ok(Some(outcome)) = tokio::time::timeout(DIAL_AGAIN_AFTER, under_way.next()).await {
            return outcome;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    /// How many milliseconds a dial takes on a link that loses every SYN until it heals.
    async fn dial_time(address: &str, heals_after: u64, round_trip: u64) -> u128 {
        let start = Instant::now();
        let handshake = || async move {
            while start.elapsed() < Duration::from_millis(heals_after) {
                sleep(Duration::from_secs(1)).await;
            }
            sleep(Duration::from_millis(round_trip)).await;
        };
        dial(address, handshake).await;
        start.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_is_reached_soon_after_a_partition_heals() {
        assert_eq!(dial_time("10.0.0.1:2380", 50, 1).await, 201);
        assert_eq!(dial_time("[fd00::1]:2380", 450, 1).await, 601);
        assert_eq!(dial_time("10.0.0.1:2380", 0, 300).await, 300, "a later handshake does not end an earlier one");
        assert_eq!(dial_time("m1.example:2380", 50, 1).await, 1001, "a name is looked up once");
    }
}
