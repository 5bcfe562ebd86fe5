//! The canaries' connections: one of each [`Kind`] from every machine to every machine, always through a Service.
//!
//! This process holds both ends, with sockets in the network namespaces of the echo pods. A lost connection is recorded, and opened again.

use std::{
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use apimachinery::view::{View as _, core::v1::Service};
use bytes::Bytes;
use futures_util::FutureExt;
use http::Method;
use kontiki_access::cluster::{Cluster, Host};
use kontiki_host::process::Process;
use parking_lot::Mutex;
use rustls::ClientConfig;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpStream, UdpSocket},
    sync::Notify,
    task::JoinSet,
    time::{interval, sleep, timeout},
};

use super::{
    super::{NO_RESPONSE, requests::Inside},
    Harm, Losses, echo_process,
    manifests::{self, ECHO, PORT},
};
use crate::{
    api::{self, Api},
    clients::{session::Session, traffic::until},
    faults::filter::API_PORT,
};

/// The pause between two messages of a connection that is not idle, and before a connection is opened again.
const PERIOD: Duration = Duration::from_millis(200);
/// How long a request or the opening of a connection may take. An open connection waits for as long as TCP does.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The byte that is sent and echoed. `demo cat` passes on only whole lines.
const PING: u8 = b'\n';
/// A binary WebSocket frame with a mask of zeros (RFC 6455, section 5.2), which carries [`PING`] on the channel of standard input.
const EXEC_PING: [u8; 8] = [0x82, 0x82, 0, 0, 0, 0, 0, PING];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// It is silent until a fault has been healed.
    IdleTcp,
    BusyTcp,
    /// It uses the Service of all echo pods.
    UdpFlow,
    /// It runs `demo cat` in the client's own pod, through the Service `kubernetes` and the server's master.
    Exec,
    /// Each message has a new connection.
    Requests,
}

/// All connections, and the echo servers.
pub(super) struct Connections {
    all: Vec<Arc<Connection>>,
    _tasks: JoinSet<()>,
}

/// What every connection needs.
struct Shared {
    udp_service: SocketAddr,
    api_service: SocketAddr,
    tls: Arc<ClientConfig>,
    /// The API path of the run's pods.
    pods: String,
    losses: Losses,
}

/// A machine, its echo pod's process, and the Service that has only this pod.
#[derive(Clone)]
struct End {
    host: Host,
    process: Process,
    service: SocketAddr,
}

struct Connection {
    kind: Kind,
    client: End,
    server: End,
    shared: Arc<Shared>,
    last_response: Mutex<Option<Instant>>,
    last_error: Mutex<Option<String>>,
    /// Makes an idle connection send a message.
    wake: Notify,
}

impl Connections {
    /// Starts the echo servers and the clients. The echo pods must be ready.
    pub(super) async fn open(session: &Session, cluster: &Cluster, losses: &Losses) -> Result<Self> {
        let shared = Arc::new(Shared {
            udp_service: address(session, &session.path("services", ECHO), PORT).await?,
            api_service: address(session, "/api/v1/namespaces/default/services/kubernetes", 443).await?,
            tls: api::certificate(&session.kubeconfig)?,
            pods: session.collection("pods"),
            losses: losses.clone(),
        });

        let mut tasks = JoinSet::new();
        let mut ends = Vec::new();
        for host in cluster.workers() {
            let process = echo_process(session, cluster, &host.name).await?;
            let sockets = Inside::with_udp_port(process, PORT).await?;
            sockets.tcp.bind((Ipv4Addr::UNSPECIFIED, PORT).into())?;
            tasks.spawn(FutureExt::boxed(echo(sockets.tcp.listen(128)?, sockets.udp, host.name.clone())));
            let service = address(session, &session.path("services", &manifests::echo(&host.name)), PORT).await?;
            ends.push(End { host: host.clone(), process, service });
        }

        let mut all = Vec::new();
        for (client, server) in ends.iter().flat_map(|client| ends.iter().map(move |server| (client, server))) {
            for kind in [Kind::IdleTcp, Kind::BusyTcp, Kind::UdpFlow, Kind::Exec, Kind::Requests] {
                let connection = Arc::new(Connection {
                    kind,
                    client: client.clone(),
                    server: server.clone(),
                    shared: shared.clone(),
                    last_response: Mutex::default(),
                    last_error: Mutex::default(),
                    wake: Notify::new(),
                });
                tasks.spawn(FutureExt::boxed(connection.clone().keep_open()));
                all.push(connection);
            }
        }
        Ok(Self { all, _tasks: tasks })
    }

    /// Waits until every connection has had a response after this time.
    pub(super) async fn respond_after(&self, since: Instant) -> Result<()> {
        tokio::time::sleep_until(since.into()).await;
        until(async || {
            let waiting = Vec::from_iter(self.all.iter().filter(|it| *it.last_response.lock() < Some(since)));
            waiting.iter().for_each(|connection| connection.wake.notify_waiters());
            let Some(first) = waiting.first() else { return Ok(()) };
            bail!("{}: {}", first.name(), first.last_error.lock().as_deref().unwrap_or(NO_RESPONSE))
        })
        .await
    }
}

impl Connection {
    fn name(&self) -> String {
        let client = &self.client.host.name;
        let server = &self.server.host.name;
        match self.kind {
            Kind::IdleTcp => format!("the idle TCP connection from {client} to {server}"),
            Kind::BusyTcp => format!("the busy TCP connection from {client} to {server}"),
            Kind::UdpFlow => format!("the UDP flow from {client} to {server}"),
            Kind::Exec => format!("the exec session from {client} through the master {server}"),
            Kind::Requests => format!("a request from {client} to {server}"),
        }
    }

    /// A Service chooses the endpoint of a UDP flow and of an exec session, so those are opened until they reach their server.
    async fn keep_open(self: Arc<Self>) {
        loop {
            let began = Instant::now();
            let (harm, Err(error)) = match self.kind {
                Kind::IdleTcp | Kind::BusyTcp => (Harm::Connection, self.use_tcp().await),
                Kind::UdpFlow => (Harm::UdpFlow, self.use_udp().await),
                Kind::Exec => (Harm::Exec, self.use_exec().await),
                Kind::Requests => (Harm::Request, self.send_requests().await),
            };

            let has_worked = *self.last_response.lock() >= Some(began);
            if has_worked || self.kind == Kind::Requests {
                let hosts = vec![self.client.host.name.clone(), self.server.host.name.clone()];
                self.shared.losses.record(harm, hosts, format!("{}: {error:#}", self.name()));
            }
            *self.last_error.lock() = Some(format!("{error:#}"));
            sleep(PERIOD).await;
        }
    }

    async fn use_tcp(&self) -> Result<Infallible> {
        let stream = timeout(TIMEOUT, self.connect(self.server.service)).await??;
        self.converse(stream, &[PING]).await
    }

    async fn use_exec(&self) -> Result<Infallible> {
        let open = async {
            let mut api = Api::over(self.connect(self.shared.api_service).await?, self.shared.tls.clone()).await?;
            // This document has the own address of the master that serves it.
            let (_, versions) = api.ask(Method::GET, "/api", Bytes::new()).await?;
            let wanted = format!("{}:{API_PORT}", self.server.host.address);
            ensure!(String::from_utf8_lossy(&versions).contains(&wanted), "another master responded");

            let pod = format!("{}/{}", self.shared.pods, manifests::echo(&self.client.host.name));
            api.into_websocket(&format!("{pod}/exec?command=/demo&command=cat&stdin=true&stdout=true")).await
        };
        self.converse(timeout(TIMEOUT, open).await??, &EXEC_PING).await
    }

    async fn use_udp(&self) -> Result<Infallible> {
        let socket = Inside::of(self.client.process).await?.udp;
        socket.connect(self.shared.udp_service).await?;

        let mut ticks = interval(PERIOD);
        let mut response = [0; 64];
        loop {
            // An ICMP error does not end a flow.
            tokio::select! {
                _ = ticks.tick() => drop(socket.send(&[PING]).await),
                Ok(length) = socket.recv(&mut response) => {
                    let endpoint = String::from_utf8_lossy(&response[..length]);
                    ensure!(endpoint == self.server.host.name, "it moved to {endpoint}");
                    self.note_response();
                }
            }
        }
    }

    async fn send_requests(&self) -> Result<Infallible> {
        loop {
            let request = async { self.ping(&mut self.connect(self.server.service).await?, &[PING]).await };
            timeout(TIMEOUT, request).await.context(NO_RESPONSE)??;
            sleep(PERIOD).await;
        }
    }

    /// Sends the message again and again. It also reads in the pauses, so that a reset is seen when it arrives.
    async fn converse(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin, message: &[u8]) -> Result<Infallible> {
        loop {
            self.ping(&mut stream, message).await?;
            tokio::select! {
                () = sleep(PERIOD), if self.kind != Kind::IdleTcp => {}
                () = self.wake.notified() => {}
                byte = stream.read_u8() => byte.map(drop)?,
            }
        }
    }

    async fn ping(&self, stream: &mut (impl AsyncRead + AsyncWrite + Unpin), message: &[u8]) -> Result<()> {
        stream.write_all(message).await?;
        stream.flush().await?;
        // This skips the headers of WebSocket frames.
        while stream.read_u8().await? != PING {}
        self.note_response();
        Ok(())
    }

    async fn connect(&self, service: SocketAddr) -> Result<TcpStream> {
        Ok(Inside::of(self.client.process).await?.tcp.connect(service).await?)
    }

    fn note_response(&self) {
        *self.last_response.lock() = Some(Instant::now());
        *self.last_error.lock() = None;
    }
}

/// Echoes what TCP connections send, and responds to each datagram with the machine's name. The clients record what fails.
async fn echo(listener: TcpListener, udp: UdpSocket, host: String) {
    let mut connections = JoinSet::new();
    let mut datagram = [0];
    loop {
        tokio::select! {
            Ok((stream, _)) = listener.accept() => {
                let (mut reader, mut writer) = stream.into_split();
                connections.spawn(FutureExt::boxed(async move { tokio::io::copy(&mut reader, &mut writer).await }));
            }
            Ok((_, client)) = udp.recv_from(&mut datagram) => drop(udp.send_to(host.as_bytes(), client).await),
            Some(_) = connections.join_next() => {}
        }
    }
}

/// The cluster IP of the Service at this path, with a port.
async fn address(session: &Session, path: &str, port: u16) -> Result<SocketAddr> {
    let address = Service::of(&session.read(path).await?).spec().cluster_ip().parse();
    Ok(SocketAddr::new(address.with_context(|| format!("{path} has no address"))?, port))
}
