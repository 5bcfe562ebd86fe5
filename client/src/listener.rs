//! An accept loop whose limit on connections cannot be used to lock clients out.
//!
//! A new connection is always accepted. Past the limit, the oldest untrusted connection of the address with the most is closed.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, Id, JoinSet};

/// How long to wait after `accept` has failed, which mostly means that there are no file descriptors left.
const PAUSE: Duration = Duration::from_millis(100);

/// Marks a connection as one that is never closed to make room.
#[derive(Debug, Clone, Default)]
pub struct Trust(Arc<AtomicBool>);

impl Trust {
    /// The client has shown that it is a real one.
    pub fn grant(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn is_granted(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

struct Open {
    peer: IpAddr,
    number: u64,
    trust: Trust,
    task: AbortHandle,
}

/// A port and the tasks of its connections. Dropping it ends them.
pub struct Listener {
    port: TcpListener,
    untrusted_max: usize,
    trusted_max: usize,
    accepted: u64,
    open: HashMap<Id, Open>,
    tasks: JoinSet<()>,
}

impl Listener {
    /// While `trusted_max` trusted connections are open, new ones are closed at once.
    pub fn new(port: TcpListener, untrusted_max: usize, trusted_max: usize) -> Self {
        Self { port, untrusted_max, trusted_max, accepted: 0, open: HashMap::new(), tasks: JoinSet::new() }
    }

    /// Whether no connection is open.
    pub fn is_idle(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Returns when a connection has been accepted, or one has ended. Cancel safe.
    pub async fn step<F>(&mut self, serve: impl FnOnce(TcpStream, Trust) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let accepted = tokio::select! {
            biased;
            Some(ended) = self.tasks.join_next_with_id() => {
                self.open.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
                return;
            }
            accepted = self.port.accept() => accepted,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                if !self.shed() {
                    tokio::time::sleep(PAUSE).await;
                }
                return tokio::task::yield_now().await;
            }
        };
        let trusted = self.open.values().filter(|open| open.trust.is_granted()).count();
        if trusted >= self.trusted_max {
            return tracing::warn!(limit = self.trusted_max, "too many connections: refusing a new one");
        }
        if self.open.len() - trusted >= self.untrusted_max {
            self.shed();
        }
        // Otherwise small writes wait up to 40 ms for the client's acknowledgement.
        if let Err(error) = stream.set_nodelay(true) {
            return tracing::debug!(%error, "a client disconnected immediately");
        }
        let trust = Trust::default();
        let task = self.tasks.spawn(serve(stream, trust.clone()).boxed());
        self.accepted += 1;
        self.open.insert(task.id(), Open { peer: peer.ip(), number: self.accepted, trust, task });
    }

    /// Stops accepting, and gives the open connections `limit` to end.
    pub async fn drain(self, limit: Duration) {
        let Self { port, mut tasks, .. } = self;
        drop(port);
        let drained = async { while tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(limit, drained).await.is_err() {
            tasks.shutdown().await;
        }
    }

    /// Closes an untrusted connection, if there is one.
    fn shed(&mut self) -> bool {
        let untrusted = || self.open.iter().filter(|(_, open)| !open.trust.is_granted());
        let mut counts = HashMap::<IpAddr, usize>::new();
        untrusted().for_each(|(_, open)| *counts.entry(open.peer).or_default() += 1);
        let victim = untrusted().max_by_key(|(_, open)| (counts.get(&open.peer), std::cmp::Reverse(open.number)));
        let victim = victim.map(|(id, _)| *id).and_then(|id| self.open.remove(&id));
        victim.inspect(|open| open.task.abort()).is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpSocket;

    use super::*;

    async fn connect(from: [u8; 4], to: SocketAddr) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((from, 0).into()).unwrap();
        socket.connect(to).await.unwrap()
    }

    async fn is_served(stream: &mut TcpStream) -> bool {
        stream.write_u8(1).await.is_ok() && stream.read_u8().await.is_ok()
    }

    #[tokio::test]
    async fn silent_connections_displace_neither_trusted_ones_nor_those_of_another_address() {
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, mut listener) = (port.local_addr().unwrap(), Listener::new(port, 4, 4));
        let echo = |mut stream: TcpStream, trust: Trust| async move {
            while stream.read_u8().await.is_ok() {
                trust.grant();
                stream.write_u8(1).await.ok();
            }
        };
        let server = tokio::spawn(async move {
            loop {
                listener.step(echo).await;
            }
        });
        let mut trusted = connect([127, 0, 0, 1], address).await;
        assert!(is_served(&mut trusted).await);
        let mut slow = connect([127, 0, 0, 2], address).await;
        let mut silent = Vec::new();
        for _ in 0..40 {
            silent.push(connect([127, 0, 0, 1], address).await);
        }
        assert!(is_served(&mut connect([127, 0, 0, 1], address).await).await, "a new client gets in");
        assert!(is_served(&mut trusted).await && is_served(&mut slow).await);
        assert!(!is_served(&mut silent[0]).await);
        server.abort();
    }
}
