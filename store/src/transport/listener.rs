//! Accepts TLS connections and identifies the peer or client of each.

use std::{
    collections::VecDeque,
    io,
    pin::Pin,
    sync::{Arc, Weak},
    task::{Context, Poll},
    time::Duration,
};

use futures_util::{FutureExt, Stream};
use parking_lot::Mutex;
use rustls::server::Acceptor;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::{Semaphore, mpsc, oneshot},
    task::JoinSet,
};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

use crate::{
    env::{Audience, ClientFilter, Port, Socket, Subject},
    transport::{
        coalescing::WriteCoalescer,
        tls::Credentials,
        traffic::{BETWEEN_MEMBERS, WITH_CLIENTS},
    },
};

/// Strangers that may shake hands at once: a handshake costs about a millisecond of one core.
const HANDSHAKES_MAX: usize = 128;
/// Who has not answered our part of the handshake after this long needs no place among them: waiting costs next to nothing.
const ANSWER_PROMPT: Duration = Duration::from_millis(100);
/// Strangers that may take longer, as long as a handshake may last. Further ones are let go.
const SLOW_MAX: usize = 1024;
/// Who is still silent when so many others have come is let go: a client speaks first, and at once. Without a limit of their own,
/// connections that say nothing would keep everybody else out.
const SILENT_MAX: usize = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Accepted connections waiting to be served, which they are at once.
const ACCEPTED_MAX: usize = 16;

/// A connection whose other end is known.
pub(crate) struct Connection {
    stream: WriteCoalescer<TlsStream<Box<dyn Socket>>>,
    subject: Subject,
    /// A client's entry in [`Clients`], which lasts as long as the connection.
    _client: Option<Arc<Client>>,
    closing: Pin<Box<WaitForCancellationFutureOwned>>,
    closed: Option<mpsc::Sender<Subject>>,
}

impl Connection {
    pub(crate) fn subject(&self) -> &Subject {
        &self.subject
    }

    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        match self.closing.as_mut().poll(context) {
            Poll::Ready(()) => {
                Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the store is stopping, or the client is revoked"))
            }
            Poll::Pending => Ok(()),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if let Some(closed) = &self.closed
            && closed.try_send(self.subject.clone()).is_err()
        {
            tracing::debug!(subject = ?self.subject, "a lost connection was not reported: the queue is full");
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// The open connections of clients, and which certificates they may have.
#[derive(Default)]
pub(crate) struct Clients {
    filter: Option<ClientFilter>,
    open: Vec<Weak<Client>>,
}

struct Client {
    certificate: Vec<u8>,
    close: CancellationToken,
}

impl Clients {
    /// Applies the filter to the open connections, and to new ones from now on.
    pub(crate) fn set_filter(&mut self, accepts: ClientFilter) {
        let refused = self.open.iter().filter_map(Weak::upgrade).filter(|client| !accepts(&client.certificate));
        refused.for_each(|client| client.close.cancel());
        self.filter = Some(accepts);
    }

    fn admit(&mut self, certificate: &[u8], close: CancellationToken) -> io::Result<Arc<Client>> {
        if self.filter.as_ref().is_some_and(|accepts| !accepts(certificate)) {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "its certificate is revoked"));
        }
        if self.open.len() == self.open.capacity() {
            self.open.retain(|client| client.strong_count() > 0);
        }
        let client = Arc::new(Client { certificate: certificate.to_vec(), close });
        self.open.push(Arc::downgrade(&client));
        Ok(client)
    }
}

/// One port.
pub(crate) struct Listener {
    pub(crate) port: Box<dyn Port>,
    pub(crate) audience: Audience,
    pub(crate) credentials: Arc<Credentials>,
    pub(crate) clients: Arc<Mutex<Clients>>,
    /// Nobody is let in from then on.
    pub(crate) last_call: CancellationToken,
    /// Every connection is cut then.
    pub(crate) shutdown: CancellationToken,
    /// Told of every connection that ends.
    pub(crate) closed: Option<mpsc::Sender<Subject>>,
}

impl Listener {
    /// The accepted connections, until the last call; runs in `tasks`.
    pub(crate) fn incoming(self, tasks: &mut JoinSet<()>) -> impl Stream<Item = Connection> + use<> {
        let (accepted, connections) = mpsc::channel(ACCEPTED_MAX);
        tasks.spawn(FutureExt::boxed(async move {
            let last_call = self.last_call.clone();
            tokio::select! {
                biased;
                () = last_call.cancelled() => {}
                () = self.accept(accepted) => {}
            }
        }));
        ReceiverStream::new(connections)
    }

    async fn accept(self, accepted: mpsc::Sender<Connection>) {
        let listener = Arc::new(self);
        let slots = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        let slow = Arc::new(Semaphore::new(SLOW_MAX));
        let (mut handshakes, mut newest) = (JoinSet::new(), VecDeque::new());
        loop {
            // Whoever has begun to shake hands comes before those who are still to be accepted.
            if slots.acquire().await.is_err() {
                return;
            }
            while handshakes.try_join_next().is_some() {}
            let stream = match listener.port.accept().await {
                Ok(stream) => stream,
                Err(error) => {
                    // Out of file descriptors, mostly: wait for some to come back.
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    continue;
                }
            };
            if newest.len() == SILENT_MAX {
                newest.pop_front();
            }
            let (among_newest, crowded_out) = oneshot::channel();
            newest.push_back(among_newest);
            let (listener, accepted, slots, slow) = (listener.clone(), accepted.clone(), slots.clone(), slow.clone());
            handshakes.spawn(FutureExt::boxed(async move {
                let handshake = listener.handshake(stream, &slots, &slow, crowded_out);
                match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
                    Ok(Ok(connection)) => {
                        if accepted.send(connection).await.is_err() {
                            tracing::debug!("a connection came after the port was closed");
                        }
                    }
                    Ok(Err(error)) => tracing::debug!(%error, "a connection was refused"),
                    Err(_) => tracing::debug!("a connection was refused: no handshake in time"),
                }
            }));
        }
    }

    async fn handshake(
        &self,
        stream: Box<dyn Socket>,
        slots: &Semaphore,
        slow: &Semaphore,
        crowded_out: oneshot::Receiver<()>,
    ) -> io::Result<Connection> {
        let hello = tokio::select! {
            biased;
            hello = LazyConfigAcceptor::new(Acceptor::default(), stream) => hello?,
            _ = crowded_out => return Err(io::Error::new(io::ErrorKind::TimedOut, "silent while many others came")),
        };
        let slot = slots.acquire().await.map_err(io::Error::other)?;
        let mut answer = hello.into_stream(self.credentials.server());
        let stream = match tokio::time::timeout(ANSWER_PROMPT, &mut answer).await {
            Ok(stream) => stream?,
            Err(_) => {
                let place = slow.try_acquire();
                let _place =
                    place.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "slow while many others are"))?;
                drop(slot);
                answer.await?
            }
        };
        let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        let subject = certificate.and_then(|certificate| self.credentials.subject(certificate));
        let refused = |what: &str| Err(io::Error::new(io::ErrorKind::PermissionDenied, what));
        let subject = match (subject, self.audience) {
            (None, _) => return refused("its certificate does not belong to this cluster"),
            (Some(Subject::Client(_)), Audience::Peers) => {
                return refused("a client certificate on the peer port");
            }
            (Some(subject), _) => subject,
        };
        let close = self.shutdown.child_token();
        let client = certificate.filter(|_| self.audience == Audience::Clients);
        let client = client.map(|certificate| self.clients.lock().admit(certificate, close.clone())).transpose()?;
        let closing = Box::pin(close.cancelled_owned());
        let stream = WriteCoalescer::new(stream).counted(match self.audience {
            Audience::Peers => &BETWEEN_MEMBERS,
            Audience::Clients => &WITH_CLIENTS,
        });
        Ok(Connection { stream, subject, _client: client, closing, closed: self.closed.clone() })
    }
}
