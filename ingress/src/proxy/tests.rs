//! A proxy between real clients and backends on the loopback interface.

mod backends;
mod bad_input;
mod front_proxies;
mod guards;
mod life_cycle;
mod protocols;
mod routing;
mod semantics;

use std::{
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr},
    sync::atomic::AtomicU64,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::{
    body::{Frame, Incoming},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use testing::{eventually, free_address};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpListener,
    time::timeout,
};

use super::*;
use crate::route_table::{
    Action, Backend, Certificate, Forward, Host, Listener, Match, PathChange, PathMatch, Protocol, Rule, ServerName,
    VirtualHost,
};

const TIMEOUT: Duration = Duration::from_secs(30);

type TestBody = UnsyncBoxBody<Bytes, io::Error>;

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A proxy with one port for HTTP and one for HTTPS, which have the same routes.
struct Fixture {
    proxy: Arc<Proxy>,
    http: SocketAddr,
    https: SocketAddr,
    admin: SocketAddr,
    log: Log,
    endpoints: BTreeMap<String, Vec<SocketAddr>>,
    /// Each is for the host of its name.
    certificates: BTreeMap<String, Certificate>,
    users: BTreeMap<String, String>,
}

impl Fixture {
    fn new() -> Self {
        Self::with(|_| {})
    }

    fn with(change: impl FnOnce(&mut Options)) -> Self {
        let (admin, log) = (free_address(), Log::default());
        let mut options = Options {
            address: Some(admin.ip()),
            admin_port: admin.port(),
            access_log: Some(Box::new(log.clone())),
            ..Options::default()
        };
        change(&mut options);
        let (proxy, http, https) = (Arc::new(Proxy::start(options).unwrap()), free_address(), free_address());
        Self {
            proxy,
            http,
            https,
            admin,
            log,
            endpoints: BTreeMap::new(),
            certificates: BTreeMap::new(),
            users: BTreeMap::new(),
        }
    }

    /// Starts a backend as the one endpoint of the Service of that name.
    fn backend(&mut self, name: &'static str) -> Echo {
        let echo = Echo::start(name, false);
        self.endpoints.insert(name.to_owned(), vec![echo.address]);
        echo
    }

    fn rules(&self, rules: Vec<Rule>) {
        self.hosts(vec![VirtualHost { rules, ..VirtualHost::default() }]);
    }

    fn hosts(&self, hosts: Vec<VirtualHost>) {
        let names = self.certificates.keys().map(String::as_str).chain(["missing.test"]);
        let certificates = names.map(|name| ServerName { host: Host::Exact(name.into()), certificate: name.into() });
        let listeners = vec![
            Listener { port: self.http.port(), hosts: hosts.clone(), ..Listener::default() },
            Listener {
                port: self.https.port(),
                tls: true,
                hosts,
                certificates: certificates.collect(),
                ..Listener::default()
            },
        ];
        let (certificates, users) = (self.certificates.clone(), self.users.clone());
        let credentials = Credentials { certificates, users, ..Credentials::default() };
        self.proxy.serve(&Table { listeners, endpoints: self.endpoints.clone() }, &credentials);
    }

    async fn get(&self, target: &str) -> Reply {
        self.ask(&format!("GET {target}"), "Host: a.test\r\n", "").await
    }

    async fn ask(&self, line: &str, headers: &str, body: &str) -> Reply {
        send(self.http, &format!("{line} HTTP/1.1\r\n{headers}Connection: close\r\n\r\n{body}")).await
    }

    /// Sends `preamble`, and then the request over TLS to a server of that name.
    async fn over_tls(&self, preamble: &str, name: &'static str, request: &str) -> io::Result<Reply> {
        let trusting = self.proxy.shared.tls.connector(Protocol::Http1Tls).unwrap();
        let connecting = trusting.connect(name.try_into().unwrap(), open(self.https, preamble).await);
        let mut stream = timeout(TIMEOUT, connecting).await.unwrap()?;
        stream.write_all(request.as_bytes()).await?;
        Ok(Reply::read(&mut stream).await)
    }

    async fn admin(&self, path: &str) -> Reply {
        send(self.admin, &format!("GET {path} HTTP/1.0\r\n\r\n")).await
    }
}

fn prefix(path: &str, action: Action) -> Rule {
    let matches = Match { path: PathMatch::Prefix(path.into()), ..Match::default() };
    Rule { source: "Ingress/default/test".into(), matches, action, ..Rule::default() }
}

fn to(service: &str) -> Action {
    to_with(service, |_| {})
}

fn to_with(service: &str, change: impl FnOnce(&mut Forward)) -> Action {
    let backend = Backend { weight: 1, service: Some(service.into()), ..Backend::default() };
    let mut forward = Forward { backends: vec![backend], ..Forward::default() };
    change(&mut forward);
    Action::Forward(Box::new(forward))
}

/// All that came back on a connection. The head is in lower case.
#[derive(Debug)]
struct Reply {
    status: u16,
    head: String,
    body: String,
}

impl Reply {
    async fn read(stream: &mut (impl AsyncRead + Unpin)) -> Self {
        let mut text = String::new();
        timeout(TIMEOUT, stream.read_to_string(&mut text)).await.unwrap().unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no response: {text:?}"));
        Self { status: head[9..12].parse().unwrap(), head: head.to_ascii_lowercase(), body: body.to_owned() }
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// The backend's name, and the method and target that it saw; or else the status.
    fn summary(&self) -> String {
        if self.status == 200 { self.body.lines().next().unwrap().to_owned() } else { self.status.to_string() }
    }

    /// The values of a header as the backend saw it.
    fn seen(&self, name: &str) -> Vec<&str> {
        self.body.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).collect()
    }
}

async fn open(address: SocketAddr, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
    stream
}

async fn send(address: SocketAddr, text: &str) -> Reply {
    Reply::read(&mut open(address, text).await).await
}

async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(timeout(TIMEOUT, stream.read_u8()).await.unwrap().unwrap().into());
    }
    text
}

fn text(text: impl Into<Bytes>) -> TestBody {
    Full::new(text.into()).map_err(io::Error::other).boxed_unsync()
}

fn listen(backlog: u32) -> TcpListener {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    socket.listen(backlog).unwrap()
}

/// A backend that speaks HTTP/1 and HTTP/2, and describes the request that it got. Some paths do something else.
#[derive(Clone)]
struct Echo {
    name: &'static str,
    address: SocketAddr,
    connections: Arc<AtomicU64>,
    requests: Arc<AtomicU64>,
    /// What `/endless` has sent.
    bytes: Arc<AtomicU64>,
    /// `/wait` responds after this.
    release: CancellationToken,
}

impl Echo {
    fn start(name: &'static str, has_tls: bool) -> Self {
        let (socket, (connections, requests, bytes, release)) = (listen(128), Default::default());
        let echo = Self { name, address: socket.local_addr().unwrap(), connections, requests, bytes, release };
        let (server, acceptor) = (echo.clone(), has_tls.then(protocols::acceptor));
        tokio::spawn(async move {
            while let Ok((stream, _)) = socket.accept().await {
                server.connections.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(server.clone().serve(stream, acceptor.clone()));
            }
        });
        echo
    }

    async fn serve(self, stream: TcpStream, acceptor: Option<tokio_rustls::TlsAcceptor>) {
        let stream = match acceptor {
            Some(acceptor) => Stream::Right(Box::new(acceptor.accept(stream).await.unwrap().into())),
            None => Stream::Left(stream),
        };
        let service = service_fn(move |request: Request<Incoming>| self.clone().respond(request));
        let builder = auto::Builder::new(TokioExecutor::new());
        builder.serve_connection_with_upgrades(TokioIo::new(stream), service).await.ok();
    }

    async fn respond(self, mut request: Request<Incoming>) -> Result<Response<TestBody>, Infallible> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let data = |bytes: &'static [u8]| io::Result::Ok(Frame::data(Bytes::from_static(bytes)));
        let path = request.uri().path().to_owned();
        let body = match path.as_str() {
            "/upgrade" => return Ok(Self::upgrade(&mut request)),
            "/mirror" => request.into_body().map_err(io::Error::other).boxed_unsync(),
            "/stall" => StreamBody::new(stream::iter([data(b"begun")]).chain(stream::pending())).boxed_unsync(),
            "/endless" => StreamBody::new(stream::repeat_with(move || {
                self.bytes.fetch_add(8192, Ordering::Relaxed);
                data(&[b'x'; 8192])
            }))
            .boxed_unsync(),
            _ => {
                if path == "/wait" {
                    self.release.cancelled().await;
                }
                let (head, body) = request.into_parts();
                let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
                let mut lines = vec![format!("{} {} {}", self.name, head.method, head.uri)];
                lines.extend(
                    head.headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap_or("?"))),
                );
                text(format!("{}\nbody: {}\n.\n", lines.join("\n"), String::from_utf8_lossy(&body)))
            }
        };
        Ok(Response::builder().header("x-backend", "yes").body(body).unwrap())
    }

    fn upgrade(request: &mut Request<Incoming>) -> Response<TestBody> {
        let protocol = request.headers().get("upgrade").cloned().unwrap_or("unasked".parse().unwrap());
        let upgraded = hyper::upgrade::on(request);
        tokio::spawn(async move {
            let Ok(upgraded) = upgraded.await else { return };
            let (mut from, mut to) = tokio::io::split(TokioIo::new(upgraded));
            tokio::io::copy(&mut from, &mut to).await.ok();
        });
        let response = Response::builder().status(StatusCode::SWITCHING_PROTOCOLS).header("connection", "upgrade");
        response.header("upgrade", protocol).body(text("")).unwrap()
    }

    async fn has_got(&self, requests: u64) {
        let check =
            async || (self.requests.load(Ordering::Relaxed) >= requests).then_some(()).ok_or("too few requests");
        eventually(TIMEOUT, check).await;
    }
}
