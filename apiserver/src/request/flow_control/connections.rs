//! Bounds the connections of the API port without ever locking a client out.
//!
//! A new connection is always accepted. Past a limit another one is closed, of whoever has the most. Connections that have not
//! authenticated yet have their own limit and count by their address, so they can only displace each other.

use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::CancellationToken;

use super::{Owner, hash, ledger::Charge};

/// Of unauthenticated and of authenticated connections.
const LIMITS: [usize; 2] = [4096, 8192];

/// The open connections of one port.
pub(crate) struct Connections {
    limits: [usize; 2],
    next_id: AtomicU64,
    /// Unauthenticated and authenticated.
    classes: Mutex<[Class; 2]>,
}

#[derive(Default)]
struct Class {
    count: usize,
    /// By address or tenant, then by age.
    groups: BTreeMap<u64, BTreeMap<u64, Weak<Connection>>>,
}

/// One connection. Each of its requests has it as an extension.
pub(crate) struct Connection {
    table: Arc<Connections>,
    id: u64,
    authenticated: AtomicBool,
    group: AtomicU64,
    is_closed: AtomicBool,
    closed: CancellationToken,
    /// Closes it once the requests in flight have their responses.
    pub(crate) drain: CancellationToken,
    /// Of the tasks that read and write: after an upgrade they are not the connection's own.
    wakers: [AtomicWaker; 2],
    /// What the request that upgraded the connection is counted as.
    upgrade: Mutex<Option<Charge>>,
    /// The audit record of that request.
    record: Mutex<Option<Box<dyn Send>>>,
    /// The client's address.
    pub(crate) peer: Option<IpAddr>,
}

impl Default for Connections {
    fn default() -> Self {
        Self::new(LIMITS)
    }
}

impl Connections {
    pub(crate) fn new(limits: [usize; 2]) -> Self {
        Self { limits, next_id: AtomicU64::new(0), classes: Mutex::default() }
    }

    /// Counts a new connection until its socket is dropped.
    pub(crate) fn admit<S>(self: &Arc<Self>, socket: S, peer: Option<IpAddr>) -> Socket<S> {
        let connection = Arc::new(Connection {
            table: self.clone(),
            id: self.next_id.fetch_add(1, Ordering::Relaxed),
            authenticated: AtomicBool::new(false),
            group: AtomicU64::new(hash(peer)),
            is_closed: AtomicBool::new(false),
            closed: CancellationToken::new(),
            drain: CancellationToken::new(),
            wakers: Default::default(),
            upgrade: Mutex::default(),
            record: Mutex::default(),
            peer,
        });
        self.enter(&connection);
        Socket { inner: socket, connection }
    }

    /// Closes an unauthenticated connection, if there is one, to free a file descriptor.
    pub(crate) fn shed(&self) -> bool {
        let victim = self.classes.lock()[0].evict();
        victim.inspect(|victim| victim.close()).is_some()
    }

    fn enter(&self, connection: &Arc<Connection>) {
        let index = usize::from(connection.authenticated.load(Ordering::Relaxed));
        let mut classes = self.classes.lock();
        let class = &mut classes[index];
        let victim = if class.count >= self.limits[index] { class.evict() } else { None };
        class.count += 1;
        let group = class.groups.entry(connection.group.load(Ordering::Relaxed)).or_default();
        group.insert(connection.id, Arc::downgrade(connection));
        // Dropping the victim takes the lock.
        drop(classes);
        if let Some(victim) = victim {
            tracing::debug!(
                limit = self.limits[index],
                "too many connections: closing one of the client with the most"
            );
            victim.close();
        }
    }
}

impl Class {
    /// Takes out the oldest connection of the largest group.
    fn evict(&mut self) -> Option<Arc<Connection>> {
        let (key, group) = self.groups.iter().max_by_key(|(_, group)| group.len())?;
        let (key, id) = (*key, *group.first_key_value()?.0);
        self.remove(key, id)?.upgrade()
    }

    fn remove(&mut self, key: u64, id: u64) -> Option<Weak<Connection>> {
        let group = self.groups.get_mut(&key)?;
        let removed = group.remove(&id)?;
        if group.is_empty() {
            self.groups.remove(&key);
        }
        self.count -= 1;
        Some(removed)
    }
}

impl Connection {
    /// Counts the connection against the first user who authenticates on it.
    pub(crate) fn authenticate(self: &Arc<Self>, owner: Owner) {
        if self.authenticated.load(Ordering::Relaxed) || self.authenticated.swap(true, Ordering::Relaxed) {
            return;
        }
        let address = self.group.swap(owner.tenant, Ordering::Relaxed);
        if self.table.classes.lock()[0].remove(address, self.id).is_some() {
            self.table.enter(self);
        }
    }

    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.closed.cancel();
        self.wakers.iter().for_each(AtomicWaker::wake);
    }

    /// Completes when the connection is to be closed.
    pub(crate) async fn closed(&self) {
        self.closed.cancelled().await;
    }

    /// Drops `record` when the connection ends.
    pub(crate) fn hold(&self, record: Box<dyn Send>) {
        *self.record.lock() = Some(record);
    }

    pub(super) fn keep(&self, charge: Option<Charge>) {
        *self.upgrade.lock() = charge;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let class = usize::from(*self.authenticated.get_mut());
        self.table.classes.lock()[class].remove(*self.group.get_mut(), self.id);
    }
}

/// A socket that fails once its connection is closed.
pub(crate) struct Socket<S> {
    inner: S,
    pub(crate) connection: Arc<Connection>,
}

impl<S: Unpin> Socket<S> {
    fn poll<T>(
        &mut self,
        side: usize,
        context: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let polled = poll(Pin::new(&mut self.inner), context);
        if polled.is_pending() {
            self.connection.wakers[side].register(context.waker());
        }
        if self.connection.is_closed.load(Ordering::Acquire) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        polled
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(0, context, |socket, context| socket.poll_read(context, buffer))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll(1, context, |socket, context| socket.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll(1, context, |socket, context| socket.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(1, context, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(1, context, AsyncWrite::poll_shutdown)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::request::user::UserInfo;

    fn open<S>(sockets: &[Socket<S>]) -> usize {
        sockets.iter().filter(|socket| !socket.connection.closed.is_cancelled()).count()
    }

    #[test]
    fn a_flood_displaces_only_its_own_connections() {
        let table = Arc::new(Connections::new([4, 6]));
        let connect = |address: u8, namespace: Option<&str>, number: usize| {
            let socket = table.admit((), Some([10, 0, 0, address].into()));
            if let Some(namespace) = namespace {
                socket.connection.authenticate(Owner::of(&UserInfo::service_account(
                    namespace,
                    &number.to_string(),
                    "",
                )));
            }
            socket
        };
        let modest = [connect(1, None, 0), connect(2, Some("a"), 0), connect(2, Some("a"), 1)];
        let tenant: Vec<_> = (0..50).map(|number| connect(2, Some("b"), number)).collect();
        let silent: Vec<_> = (0..50).map(|number| connect(2, None, number)).collect();
        assert_eq!((open(&modest), open(&tenant), open(&silent)), (3, 4, 3));
        let late = [connect(2, Some("c"), 0)];
        assert_eq!((open(&late), open(&modest), open(&tenant)), (1, 3, 3));
        drop((modest, tenant, silent, late));
        assert!(table.classes.lock().iter().all(|class| class.count == 0 && class.groups.is_empty()));
    }

    #[tokio::test]
    async fn closing_ends_a_read_in_another_task() {
        let (table, (_client, server)) = (Arc::new(Connections::default()), tokio::io::duplex(16));
        let mut socket = table.admit(server, None);
        let read = tokio::spawn(async move { socket.read_u8().await });
        tokio::task::yield_now().await;
        assert!(table.shed());
        assert_eq!(read.await.unwrap().unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    }
}
