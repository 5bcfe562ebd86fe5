//! Client certificates after the handshake: each request is checked against the revocations, and the connections of a certificate
//! that is revoked, or whose CA is retired, are closed. That ends their watches and `exec` streams too.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    task::{Context, Poll},
};

use futures_util::task::AtomicWaker;
use kontiki_api::revocation::{self, Certificate, Refusal};
use parking_lot::{Mutex, RwLock};
use store::{Store, View, WatchRange};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A value of [`Peer::accepted`] that is no revision.
const UNCHECKED: i64 = -1;

/// The verified client certificate of one connection. Only the listener sets this request extension.
pub(crate) struct Peer {
    certificate: Certificate,
    /// The revision of the newest revocation row that the certificate has passed.
    accepted: AtomicI64,
    registered: AtomicBool,
    closed: AtomicBool,
    waker: AtomicWaker,
}

impl Peer {
    /// The peer that presented this certificate (DER).
    pub(crate) fn new(der: &[u8]) -> Option<Arc<Self>> {
        Some(Arc::new(Self {
            certificate: Certificate::parse(der)?,
            accepted: AtomicI64::new(UNCHECKED),
            registered: AtomicBool::new(false),
            closed: AtomicBool::new(false),
            waker: AtomicWaker::new(),
        }))
    }

    pub(crate) fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    fn close(&self) {
        self.accepted.store(UNCHECKED, Ordering::Release);
        self.closed.store(true, Ordering::Release);
        self.waker.wake();
    }
}

/// The connections with a client certificate that have made a request.
pub(crate) struct Peers {
    store: Store,
    open: Mutex<Vec<Weak<Peer>>>,
    /// The trusted CAs, once they have been told: until then the handshake alone decides.
    authorities: RwLock<Option<Vec<Certificate>>>,
}

impl Peers {
    pub(crate) fn new(store: Store) -> Self {
        Self { store, open: Mutex::default(), authorities: RwLock::default() }
    }

    /// Says why a request of this peer is refused. The usual case is two lookups in the local replica, and no allocation.
    pub(crate) fn check(&self, peer: &Arc<Peer>) -> Result<(), Refusal> {
        if !peer.registered.swap(true, Ordering::AcqRel) {
            self.register(peer);
        }
        let view = self.store.view();
        let revision = |key: &str| view.get(key.as_bytes()).map_or(0, |row| row.mod_revision);
        let [by_key, by_name] = peer.certificate.rows().map(revision);
        let newest = by_key.max(by_name);
        if peer.accepted.load(Ordering::Acquire) == newest {
            return Ok(());
        }
        if let Some(refusal) = self.refusal(&peer.certificate, &view) {
            return Err(refusal);
        }
        peer.accepted.store(newest, Ordering::Release);
        Ok(())
    }

    fn register(&self, peer: &Arc<Peer>) {
        let mut open = self.open.lock();
        if open.len() == open.capacity() {
            open.retain(|peer| peer.strong_count() > 0);
        }
        open.push(Arc::downgrade(peer));
    }

    fn refusal(&self, certificate: &Certificate, view: &View) -> Option<Refusal> {
        if self.authorities.read().as_ref().is_some_and(|authorities| !certificate.is_issued_by(authorities)) {
            let advice = "get a new one with `kontiki kubeconfig` on a master, or join the node again";
            let message = format!("the certificate of {:?} is of a retired CA: {advice}", certificate.name);
            return Some(Refusal { message, dismisses_node: false });
        }
        certificate.refusal(|key| view.get(key.as_bytes()).map(|row| row.value))
    }

    /// Trusts only these CAs (PEM) from now on.
    pub(crate) fn trust(&self, bundle: &str) {
        *self.authorities.write() = Some(Certificate::all_in(bundle));
        self.close_refused();
    }

    pub(crate) fn open(&self) -> Vec<Arc<Peer>> {
        self.open.lock().iter().filter_map(Weak::upgrade).collect()
    }

    fn close_refused(&self) {
        let view = self.store.view();
        for peer in self.open() {
            if let Some(refusal) = self.refusal(&peer.certificate, &view) {
                tracing::debug!(refusal = refusal.message, "closing a connection");
                peer.close();
            }
        }
    }

    /// Closes connections as revocations arrive, until the store stops.
    pub(crate) async fn follow_revocations(&self) {
        loop {
            let mut changes = self.store.watch(WatchRange::prefix(revocation::PREFIX, 0));
            loop {
                self.close_refused();
                match changes.next().await {
                    Ok(_) => {}
                    Err(store::Error::Compacted { .. }) => break,
                    Err(_) => return,
                }
            }
        }
    }
}

/// A connection that fails once its peer is refused.
pub(crate) struct Revocable<S> {
    stream: S,
    peer: Option<Arc<Peer>>,
}

impl<S: Unpin> Revocable<S> {
    pub(crate) fn new(stream: S, peer: Option<Arc<Peer>>) -> Self {
        Self { stream, peer }
    }

    fn poll<T>(
        &mut self,
        context: &mut Context<'_>,
        poll: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let Some(peer) = &self.peer else { return poll(Pin::new(&mut self.stream), context) };
        if !peer.closed.load(Ordering::Acquire) {
            if let ready @ Poll::Ready(_) = poll(Pin::new(&mut self.stream), context) {
                return ready;
            }
            peer.waker.register(context.waker());
            if !peer.closed.load(Ordering::Acquire) {
                return Poll::Pending;
            }
        }
        Poll::Ready(Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the client certificate was revoked")))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Revocable<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(context, |stream, context| stream.poll_read(context, buffer))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Revocable<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll(context, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll(context, |stream, context| stream.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(context, |stream, context| stream.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll(context, |stream, context| stream.poll_shutdown(context))
    }
}
