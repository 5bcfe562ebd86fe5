//! The proxy that serves a route [`Table`].
//!
//! A request passes `listener`, `connection`, `request` (checks and routing), `forward` and `endpoint` (the pool); its
//! response returns through `body`. `compile` turns a table into `routes`, which are swapped as a whole, so a request
//! sees one table and no change closes a connection. Other protocols than HTTP pass `tunnel` or `udp`. Connections run
//! on the threads of `workers`. The limits are in docs/reference/ingress-proxy.md.

mod access_log;
mod admin;
mod advice;
mod alarm;
mod authentication;
mod basic;
mod body;
mod challenges;
mod compile;
mod connection;
mod cors;
mod endpoint;
mod exchange;
mod forward;
mod headers;
mod hosts;
mod listener;
mod metrics;
mod mirror;
mod origin;
mod path;
mod peer;
mod request;
mod routes;
mod small_writes;
#[cfg(test)]
mod tests;
mod tls;
mod tunnel;
mod udp;
mod verification;
mod workers;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
    net::IpAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use futures_util::FutureExt as _;
use ipnet::IpNet;
use parking_lot::Mutex;
use tokio::{net::TcpStream, sync::Semaphore};
use tokio_rustls::TlsStream;
use tokio_util::{
    either::Either,
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};

use crate::route_table::{ADMIN_PORT, Credentials, Table};

/// How often idle connections to endpoints are looked through.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// How a proxy runs. Start from [`Options::default`] and change fields: later releases add more.
pub struct Options {
    /// The address to listen on. `None` is all addresses, IPv4 and IPv6.
    pub address: Option<IpAddr>,
    /// The port of `/healthz`, `/readyz` and `/metrics`.
    pub admin_port: u16,
    /// Takes one line of JSON for each request.
    pub access_log: Option<Box<dyn Write + Send>>,
    /// The most client connections. Further clients wait in the kernel's queue.
    pub connections_max: usize,
    /// The most UDP sessions. The ports have equal shares, and each ends its least active sessions to make room.
    pub udp_sessions_max: usize,
    /// How long a client may take for the TLS handshake or a request's head, and how long it may stay idle.
    pub header_timeout: Duration,
    /// How long the proxy goes on accepting after it is told to stop, while the nodes learn of that.
    pub shutdown_delay: Duration,
    /// How long running requests may take after that.
    pub drain_timeout: Duration,
    /// The front proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` are believed.
    pub trusted_proxies: Vec<IpNet>,
    /// The peers whose connections must begin with a header of the PROXY protocol. Others must not send one.
    pub proxy_protocol_from: Vec<IpNet>,
    /// The threads that the proxy starts for its TCP connections. With 0 they run on the caller's runtime.
    pub threads: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            address: None,
            admin_port: ADMIN_PORT,
            access_log: None,
            connections_max: 10_000,
            udp_sessions_max: 8192,
            header_timeout: Duration::from_secs(30),
            shutdown_delay: Duration::from_secs(5),
            drain_timeout: Duration::from_secs(25),
            trusted_proxies: Vec::new(),
            proxy_protocol_from: Vec::new(),
            threads: 0,
        }
    }
}

/// A proxy. Dropping it closes its ports.
pub struct Proxy {
    shared: Arc<Shared>,
    state: Mutex<State>,
    shutdown_delay: Duration,
    drain_timeout: Duration,
    _admin: DropGuard,
}

/// What only changes of the table touch.
#[derive(Default)]
struct State {
    compiler: compile::Compiler,
    /// The open ports, by number and whether they are for UDP. Dropping a guard closes the port, and its connections
    /// once they are idle.
    ports: BTreeMap<(u16, bool), DropGuard>,
    is_closed: bool,
}

/// What all connections use.
struct Shared {
    routes: ArcSwap<routes::Routes>,
    tls: tls::Tls,
    passwords: basic::Passwords,
    challenges: challenges::Challenges,
    metrics: metrics::Metrics,
    log: Option<access_log::AccessLog>,
    connections: Arc<Semaphore>,
    /// What the copies for mirrors may still take.
    mirrors: mirror::Room,
    udp_sessions_max: usize,
    /// The tasks that a shutdown waits for.
    tasks: TaskTracker,
    workers: workers::Workers,
    has_table: AtomicBool,
    is_stopping: AtomicBool,
    address: Option<IpAddr>,
    header_timeout: Duration,
    trusted_proxies: Vec<IpNet>,
    proxy_protocol_from: Vec<IpNet>,
}

/// A connection, with or without TLS.
type Stream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

impl Proxy {
    /// Opens the admin port. The proxy is not ready before the first [`Proxy::serve`]. Needs a Tokio runtime.
    pub fn start(options: Options) -> io::Result<Self> {
        let admin = listener::bind(options.address, options.admin_port).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot listen on port {}: {error}", options.admin_port))
        })?;
        let shared = Arc::new(Shared {
            routes: ArcSwap::default(),
            tls: tls::Tls::new().map_err(io::Error::other)?,
            passwords: basic::Passwords::new().map_err(io::Error::other)?,
            challenges: challenges::Challenges::default(),
            metrics: metrics::Metrics::default(),
            log: options.access_log.map(access_log::AccessLog::start).transpose()?,
            connections: Arc::new(Semaphore::new(options.connections_max.min(Semaphore::MAX_PERMITS))),
            mirrors: mirror::Room::default(),
            udp_sessions_max: options.udp_sessions_max,
            tasks: TaskTracker::new(),
            workers: workers::Workers::start(options.threads)?,
            has_table: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            address: options.address,
            header_timeout: options.header_timeout,
            trusted_proxies: options.trusted_proxies,
            proxy_protocol_from: options.proxy_protocol_from,
        });
        let closing = CancellationToken::new();
        tokio::spawn(closing.clone().run_until_cancelled_owned(admin::serve(admin, Arc::clone(&shared))).boxed());
        Ok(Self {
            shared,
            state: Mutex::default(),
            shutdown_delay: options.shutdown_delay,
            drain_timeout: options.drain_timeout,
            _admin: closing.drop_guard(),
        })
    }

    /// Serves this table from now on. Running requests finish as they began. Needs a Tokio runtime.
    pub fn serve(&self, table: &Table, credentials: &Credentials) {
        let (mut state, shared) = (self.state.lock(), &self.shared);
        let routes = state.compiler.update(table, &shared.metrics);
        shared.tls.update(credentials, routes.is_some());
        shared.passwords.update(&credentials.users);
        shared.challenges.update(&credentials.challenges);
        if let Some(routes) = routes {
            shared.routes.store(Arc::new(routes));
        }
        if state.is_closed {
            return;
        }
        let routes = shared.routes.load();
        let wanted: BTreeSet<(u16, bool)> = routes.0.iter().map(|it| (it.port, it.is_udp())).collect();
        state.ports.retain(|port, _| wanted.contains(port));
        for (port, is_udp) in wanted {
            let open = if is_udp { udp::open } else { listener::open };
            state.ports.entry((port, is_udp)).or_insert_with(|| open(shared, port));
        }
        shared.metrics.table_updates.inc();
        shared.has_table.store(true, Ordering::Relaxed);
    }

    /// Runs until `stop`, and then shuts down without failing a request that ends in time.
    pub async fn run(&self, stop: impl Future<Output = ()>) {
        let advice = async {
            let result = advice::follow(advice::SOCKET, |ranges| self.state.lock().compiler.impair(ranges)).await;
            tracing::info!(?result, "cannot learn from the node's agent which nodes lose packets");
            std::future::pending().await
        };
        let mut stop = pin!(async {
            tokio::select! { () = stop => {}, () = advice => {} }
        });
        while tokio::time::timeout(SWEEP_INTERVAL, &mut stop).await.is_err() {
            self.state.lock().compiler.close_idle_connections();
        }
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        if self.shared.has_table.load(Ordering::Relaxed) {
            tokio::time::sleep(self.shutdown_delay).await;
        }
        self.close_ports();
        self.shared.tasks.close();
        if tokio::time::timeout(self.drain_timeout, self.shared.tasks.wait()).await.is_err() {
            tracing::warn!(connections = self.shared.tasks.len(), "stopping with connections that are still in use");
        }
        if let Some(log) = &self.shared.log {
            log.flush().await;
        }
    }

    fn close_ports(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.ports.clear();
    }
}
