//! UDP ports. A session is a client's address and port; it keeps one endpoint, which it reaches from a socket of its own.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};
use tokio::{
    io::Interest,
    net::UdpSocket,
    task::AbortHandle,
    time::{Instant, MissedTickBehavior},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    SWEEP_INTERVAL, Shared,
    endpoint::Endpoint,
    listener,
    routes::{Action, Backends, Rule},
};

const DATAGRAM_BYTES_MAX: usize = 64 << 10;
const IDLE_MAX: Duration = Duration::from_secs(60);
/// A full port ends one in so many sessions at once, since finding the least active takes a pass over all.
const EVICTED_SHARE: usize = 16;

struct Port {
    shared: Arc<Shared>,
    number: u16,
    socket: Arc<UdpSocket>,
    sessions: HashMap<SocketAddr, Session>,
}

struct Session {
    link: Arc<Link>,
    replies: AbortHandle,
    count: Gauge,
}

/// The way to a session's endpoint.
struct Link {
    socket: UdpSocket,
    endpoint: Arc<Endpoint>,
    /// The last datagram in either direction.
    active: Mutex<Instant>,
}

/// Serves a port until the result is dropped. The port is open at the return, unless it is taken.
pub(super) fn open(shared: &Arc<Shared>, number: u16) -> DropGuard {
    let (closing, shared, address) = (CancellationToken::new(), Arc::clone(shared), shared.address);
    let first = bind(address, number);
    tokio::spawn(FutureExt::boxed(closing.clone().run_until_cancelled_owned(async move {
        let socket = Arc::new(listener::bound(first, number, move || bind(address, number)).await);
        Port { shared, number, socket, sessions: HashMap::new() }.serve().await;
    })));
    closing.drop_guard()
}

/// Without an address: IPv6 and IPv4 on one socket, or IPv4 alone if the kernel has no IPv6.
fn bind(address: Option<IpAddr>, port: u16) -> io::Result<UdpSocket> {
    let bind = |address: IpAddr| socket(address, |socket| net::bind(socket, &SocketAddr::new(address, port)));
    listener::bind_or_any(address, bind)
}

fn socket(address: IpAddr, set_up: impl Fn(&std::os::fd::OwnedFd) -> rustix::io::Result<()>) -> io::Result<UdpSocket> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = net::socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, None)?;
    if address.is_ipv6() {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    set_up(&socket)?;
    UdpSocket::from_std(socket.into())
}

fn backends(rule: Option<&Rule>) -> Option<&Backends> {
    match &rule?.handling.as_ref()?.action {
        Action::Forward(how) => Some(&how.backends),
        Action::Redirect(_) | Action::Respond(_) => None,
    }
}

impl Port {
    async fn serve(mut self) {
        let mut buffer = vec![0; DATAGRAM_BYTES_MAX];
        let mut sweeps = tokio::time::interval(SWEEP_INTERVAL);
        sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                received = self.socket.recv_from(&mut buffer) => {
                    if received.ok().and_then(|(length, client)| self.forward(&buffer[..length], client)).is_none() {
                        self.shared.metrics.dropped_datagrams.inc();
                    }
                }
                _ = sweeps.tick() => {
                    let rule = self.rule();
                    self.sessions.retain(|_, session| session.is_alive(backends(rule.as_deref())));
                }
            }
        }
    }

    fn rule(&self) -> Option<Arc<Rule>> {
        self.shared.routes.load().0.iter().find(|it| it.port == self.number && it.is_udp())?.tunnel("")
    }

    /// It never waits, so that an endpoint that is slow to take datagrams holds up no other's.
    fn forward(&mut self, datagram: &[u8], client: SocketAddr) -> Option<()> {
        let rule = self.rule();
        let backends = backends(rule.as_deref())?;
        if !self.sessions.get(&client).is_some_and(|session| session.is_alive(Some(backends))) {
            self.sessions.remove(&client);
            let endpoint = backends.choose()?.service.as_ref()?.choose(&[])?;
            self.make_room();
            let session = self.begin(client, endpoint).ok()?;
            self.sessions.insert(client, session);
        }
        let Session { link, replies, .. } = self.sessions.get(&client)?;
        *link.active.lock() = Instant::now();
        let sent = net::send(&link.socket, datagram, net::SendFlags::empty());
        if sent == Err(rustix::io::Errno::CONNREFUSED) {
            link.endpoint.avoid();
            replies.abort();
        }
        sent.ok().map(drop)
    }

    fn make_room(&mut self) {
        let ports = self.shared.routes.load().0.iter().filter(|listener| listener.is_udp()).count();
        let share = (self.shared.udp_sessions_max / ports.max(1)).max(1);
        if self.sessions.len() < share {
            return;
        }
        let mut by_age: Vec<_> = self.sessions.iter().map(|(client, it)| (*it.link.active.lock(), *client)).collect();
        by_age.sort_unstable();
        for (_, client) in by_age.iter().take(by_age.len() - share + share.div_ceil(EVICTED_SHARE)) {
            self.sessions.remove(client);
        }
    }

    fn begin(&self, client: SocketAddr, endpoint: Arc<Endpoint>) -> io::Result<Session> {
        let socket = socket(endpoint.address.ip(), |socket| net::connect(socket, &endpoint.address))?;
        let link = Arc::new(Link { socket, endpoint, active: Mutex::new(Instant::now()) });
        let replies = tokio::spawn(Arc::clone(&link).reply(Arc::clone(&self.socket), client).boxed()).abort_handle();
        let count = self.shared.metrics.udp_sessions.clone();
        count.inc();
        Ok(Session { link, replies, count })
    }
}

impl Session {
    fn is_alive(&self, backends: Option<&Backends>) -> bool {
        !self.replies.is_finished()
            && self.link.active.lock().elapsed() < IDLE_MAX
            && backends.is_some_and(|all| all.services().any(|service| service.has(self.link.endpoint.address)))
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.replies.abort();
        self.count.dec();
    }
}

impl Link {
    /// Passes the endpoint's datagrams to the client, until the endpoint turns out to be unreachable.
    async fn reply(self: Arc<Self>, port: Arc<UdpSocket>, client: SocketAddr) {
        while self.socket.ready(Interest::READABLE | Interest::ERROR).await.is_ok_and(|ready| !ready.is_error()) {
            // An idle session holds no buffer.
            let mut datagram = Vec::with_capacity(DATAGRAM_BYTES_MAX);
            match self.socket.try_recv_buf(&mut datagram) {
                Ok(_) => {
                    *self.active.lock() = Instant::now();
                    port.send_to(&datagram, client).await.ok();
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => break,
            }
        }
        self.endpoint.avoid();
    }
}
