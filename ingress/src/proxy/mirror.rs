//! Mirrors: backends that get a copy of requests, and whose responses are discarded.
//!
//! **A request never waits for a mirror.** A copy that finds no room is given up, and the mirror sees a broken body.

use std::{
    future::poll_fn,
    hash::{BuildHasher as _, RandomState},
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt;
use http::{Request, request::Parts, uri::PathAndQuery};
use hyper::body::{Body as _, Frame};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::timeout,
};

use super::{
    Shared,
    alarm::Alarm,
    body::{Polled, RequestBody, length},
    forward::{self, Delivery},
    routes::{Backend, Forward},
};

const RUNNING_MAX: usize = 1024;
/// So that a slow mirror leaves room for others.
const RUNNING_MAX_PER_SERVICE: usize = 128;
const BUFFERED_BYTES_MAX: usize = 32 << 20;
const BUFFERED_BYTES_MAX_PER_COPY: u32 = 1 << 20;
/// What a frame takes beside its data. It bounds their number.
const FRAME_BYTES: u32 = 128;
/// The charge for trailers, which are as large as a head at most.
const TRAILER_BYTES: u32 = 32 << 10;
const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Mirror {
    backend: Backend,
    /// The share of the requests, of 2^64.
    share: u128,
    turn: AtomicU64,
}

/// What the copies of one proxy may take.
pub(super) struct Room {
    running: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

impl Default for Room {
    fn default() -> Self {
        Self { running: Arc::new(Semaphore::new(RUNNING_MAX)), bytes: Arc::new(Semaphore::new(BUFFERED_BYTES_MAX)) }
    }
}

impl Mirror {
    pub(super) fn new(backend: Backend, (numerator, denominator): (u32, u32)) -> Self {
        let share = (u128::from(numerator) << 64).checked_div(denominator.into()).unwrap_or(0);
        Self { backend, share, turn: AtomicU64::new(RandomState::new().hash_one(0)) }
    }

    /// Steps of the square root of 2. With those that choose a backend, it would get the requests of only one.
    fn wants(&self) -> bool {
        u128::from(self.turn.fetch_add(0x6A09_E667_F3BC_C909, Ordering::Relaxed)) < self.share
    }
}

/// Starts the copies of a request. They get its body as its backend reads it.
pub(super) fn send_copies(
    shared: &Arc<Shared>,
    how: &Forward,
    head: &Parts,
    target: &PathAndQuery,
    body: &mut RequestBody,
) {
    for mirror in how.mirrors.iter().filter(|mirror| mirror.wants()) {
        if start(shared, how, &mirror.backend, head, target, body).is_none() {
            shared.metrics.mirror_failures.inc();
        }
    }
}

fn start(
    shared: &Arc<Shared>,
    how: &Forward,
    backend: &Backend,
    original: &Parts,
    target: &PathAndQuery,
    body: &mut RequestBody,
) -> Option<()> {
    let Delivery { connect_timeout, protocol, tls, .. } = Delivery::to(shared, how, backend).ok()?;
    let service = Arc::clone(backend.service.as_ref()?);
    let count =
        Some(Arc::clone(&service.mirrored)).filter(|it| Arc::strong_count(it) <= RUNNING_MAX_PER_SERVICE + 1)?;
    let permit = Arc::clone(&shared.mirrors.running).try_acquire_owned().ok()?;
    let (mut head, ()) = Request::new(()).into_parts();
    (head.method, head.headers) = (original.method.clone(), original.headers.clone());
    forward::address(&mut head, protocol, target.clone()).ok()?;
    let copy = copy_of(body, &shared.mirrors);
    forward::set_framing(&mut head, protocol, &copy);
    let shared = Arc::clone(shared);
    tokio::spawn(FutureExt::boxed(async move {
        let _held = (count, permit);
        let delivery = Delivery { shared: &shared, connect_timeout, service: &service, protocol, tls };
        let exchange = async {
            let request = Request::from_parts(head, copy);
            let (response, _lease) = delivery.run(request, &mut None, &Alarm::default()).await.ok()?;
            let mut body = response.into_body();
            while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
                frame.ok()?;
            }
            Some(())
        };
        if timeout(TIMEOUT, exchange).await != Ok(Some(())) {
            shared.metrics.mirror_failures.inc();
        }
    }));
    Some(())
}

fn copy_of(original: &mut RequestBody, room: &Room) -> RequestBody {
    let RequestBody::Client { body, copies, .. } = original else { return RequestBody::Empty };
    // One more place, for the end.
    let (sender, receiver) = mpsc::channel((BUFFERED_BYTES_MAX_PER_COPY / FRAME_BYTES) as usize + 1);
    let own = Arc::new(Semaphore::new(BUFFERED_BYTES_MAX_PER_COPY as usize));
    copies.push(CopyWriter { sender, rooms: [own, Arc::clone(&room.bytes)] });
    RequestBody::Copy(CopyReader { receiver, bytes_left: body.size_hint().exact(), has_ended: false })
}

/// A frame with the room that it takes, or `None` for the end of a complete body.
type Piece = Option<(Frame<Bytes>, [OwnedSemaphorePermit; 2])>;

/// Dropping it before [`CopyWriter::finish`] breaks the copy.
pub(super) struct CopyWriter {
    sender: mpsc::Sender<Piece>,
    /// The bytes that this copy, and all copies, may still buffer.
    rooms: [Arc<Semaphore>; 2],
}

impl CopyWriter {
    /// Returns whether there was room.
    pub(super) fn write(&self, frame: &Frame<Bytes>) -> bool {
        let Ok(bytes) = u32::try_from(length(frame)) else { return false };
        let charge = bytes.saturating_add(if frame.is_data() { FRAME_BYTES } else { TRAILER_BYTES });
        let [Ok(own), Ok(common)] = self.rooms.clone().map(|room| room.try_acquire_many_owned(charge)) else {
            return false;
        };
        let copy = match frame.data_ref() {
            // A slice would keep the connection's whole buffer alive.
            Some(data) => Frame::data(Bytes::copy_from_slice(data)),
            None => Frame::trailers(frame.trailers_ref().cloned().unwrap_or_default()),
        };
        self.sender.try_send(Some((copy, [own, common]))).is_ok()
    }

    pub(super) fn finish(self) {
        self.sender.try_send(None).ok();
    }
}

pub(super) struct CopyReader {
    receiver: mpsc::Receiver<Piece>,
    /// If the client has sent a length.
    pub(super) bytes_left: Option<u64>,
    has_ended: bool,
}

impl CopyReader {
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Polled {
        Poll::Ready(match ready!(self.receiver.poll_recv(context)) {
            Some(Some((frame, _))) => {
                self.bytes_left = self.bytes_left.map(|left| left.saturating_sub(length(&frame)));
                Some(Ok(frame))
            }
            None if !self.has_ended => Some(Err(io::Error::other("the copy is incomplete"))),
            Some(None) | None => {
                self.has_ended = true;
                None
            }
        })
    }
}
