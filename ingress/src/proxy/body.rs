//! Bodies in both directions, with their limits on size and time. They are streamed and never held whole.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::StatusCode;
use hyper::{
    body::{Body, Frame, Incoming, SizeHint},
    upgrade::OnUpgrade,
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until};

use super::{
    alarm::Alarm,
    endpoint::Lease,
    exchange::{Exchange, Refusal},
    headers::ConnectionOptions,
    mirror::{CopyReader, CopyWriter},
};

pub(super) type Polled = Poll<Option<io::Result<Frame<Bytes>>>>;

pub(super) const TOO_LARGE: Refusal = Refusal(StatusCode::PAYLOAD_TOO_LARGE, "the body exceeds the route's limit");
const BROKEN: Refusal = Refusal(StatusCode::BAD_REQUEST, "the body is malformed or incomplete");
const SLOW_CLIENT: Refusal = Refusal(StatusCode::REQUEST_TIMEOUT, "the body did not arrive in time");
const SLOW_BACKEND: Refusal = Refusal(StatusCode::GATEWAY_TIMEOUT, "the backend did not respond in time");

/// How far a request's body has come.
pub(super) struct Upload {
    advanced: Instant,
    waits_for_client: bool,
    fault: Option<Refusal>,
}

/// A request's body on its way to an endpoint.
#[derive(Default)]
pub(super) enum RequestBody {
    #[default]
    Empty,
    Client {
        body: Incoming,
        upload: Arc<Mutex<Upload>>,
        bytes_left: u64,
        copies: Vec<CopyWriter>,
        options: ConnectionOptions,
    },
    /// For a mirror.
    Copy(CopyReader),
}

impl RequestBody {
    pub(super) fn new(body: Incoming, bytes_max: u64, options: ConnectionOptions) -> Self {
        if body.is_end_stream() {
            return Self::Empty;
        }
        let upload = Upload { advanced: Instant::now(), waits_for_client: false, fault: None };
        Self::Client { body, upload: Arc::new(Mutex::new(upload)), bytes_left: bytes_max, copies: Vec::new(), options }
    }

    pub(super) fn upload(&self) -> Option<Arc<Mutex<Upload>>> {
        if let Self::Client { upload, .. } = self { Some(Arc::clone(upload)) } else { None }
    }
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let (body, upload, bytes_left, copies, options) = match self.get_mut() {
            Self::Empty => return Poll::Ready(None),
            Self::Copy(copy) => return copy.poll(context),
            Self::Client { body, upload, bytes_left, copies, options } => (body, upload, bytes_left, copies, options),
        };
        let polled = Pin::new(&mut *body).poll_frame(context);
        let mut upload = upload.lock();
        upload.waits_for_client = polled.is_pending();
        let Some(frame) = ready!(polled) else {
            copies.drain(..).for_each(CopyWriter::finish);
            return Poll::Ready(None);
        };
        upload.advanced = Instant::now();
        let frame = frame.map_err(|_| BROKEN).and_then(|mut frame| {
            *bytes_left = bytes_left.checked_sub(length(&frame)).ok_or(TOO_LARGE)?;
            if let Some(trailers) = frame.trailers_mut() {
                options.clean_request_trailers(trailers);
            }
            Ok(frame)
        });
        copies.retain(|copy| frame.as_ref().is_ok_and(|frame| copy.write(frame)));
        // hyper does not ask for more after the last frame.
        if body.is_end_stream() || frame.as_ref().is_ok_and(Frame::is_trailers) {
            copies.drain(..).for_each(CopyWriter::finish);
        }
        upload.fault = frame.as_ref().err().copied();
        Poll::Ready(Some(frame.map_err(|refusal| io::Error::other(refusal.1))))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Client { body, .. } => body.is_end_stream(),
            Self::Copy(_) => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Empty => SizeHint::with_exact(0),
            Self::Client { body, .. } => body.size_hint(),
            Self::Copy(copy) => copy.bytes_left.map_or_default(SizeHint::with_exact),
        }
    }
}

pub(super) fn length(frame: &Frame<Bytes>) -> u64 {
    frame.data_ref().map_or(0, |data| data.len() as u64)
}

/// The time that an exchange with a backend has.
pub(super) struct Timeouts {
    /// For silence in both directions.
    pub(super) idle: Option<Duration>,
    pub(super) deadline: Option<Instant>,
    pub(super) upload: Option<Arc<Mutex<Upload>>>,
}

impl Timeouts {
    /// When the time is up for a backend that has been silent since then.
    fn expiry(&self, since: Instant) -> Option<Instant> {
        let since = self.upload.as_ref().map_or(since, |upload| since.max(upload.lock().advanced));
        self.idle.and_then(|idle| since.checked_add(idle)).into_iter().chain(self.deadline).min()
    }

    /// Returns when the time for the response's head is up.
    pub(super) async fn expired(&self, since: Instant, alarm: &Alarm) -> Refusal {
        loop {
            let Some(expiry) = self.expiry(since) else { return std::future::pending().await };
            alarm.until(expiry).await;
            if self.expiry(since) == Some(expiry) {
                let is_client = self.upload.as_ref().is_some_and(|upload| upload.lock().waits_for_client);
                return if is_client && self.deadline != Some(expiry) { SLOW_CLIENT } else { SLOW_BACKEND };
            }
        }
    }

    /// What was wrong with the request's body, if anything.
    pub(super) fn upload_fault(&self) -> Option<Refusal> {
        self.upload.as_ref().and_then(|upload| upload.lock().fault)
    }
}

/// A backend's body on its way to the client.
pub(super) struct Download {
    body: Incoming,
    /// Dropped after the body, which frees the connection.
    _lease: Lease,
    options: ConnectionOptions,
    timeouts: Timeouts,
    silent_since: Option<Instant>,
    /// Made only if the backend keeps the proxy waiting.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Download {
    pub(super) fn new(body: Incoming, lease: Lease, options: ConnectionOptions, timeouts: Timeouts) -> Self {
        Self { body, _lease: lease, options, timeouts, silent_since: None, timer: None }
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Polled {
        if self.timeouts.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
            return Poll::Ready(Some(Err(io::ErrorKind::TimedOut.into())));
        }
        if let Poll::Ready(mut frame) = Pin::new(&mut self.body).poll_frame(context) {
            self.silent_since = None;
            if let Some(trailers) = frame.as_mut().and_then(|frame| frame.as_mut().ok()?.trailers_mut()) {
                self.options.clean_response_trailers(trailers);
            }
            return Poll::Ready(frame.map(|frame| frame.map_err(io::Error::other)));
        }
        let since = *self.silent_since.get_or_insert_with(Instant::now);
        let Some(expiry) = self.timeouts.expiry(since) else { return Poll::Pending };
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(expiry)));
        if timer.deadline() != expiry {
            timer.as_mut().reset(expiry);
        }
        ready!(timer.as_mut().poll(context));
        Poll::Ready(Some(Err(io::ErrorKind::TimedOut.into())))
    }
}

/// What follows a response's head.
pub(super) enum Content {
    Text(Option<Bytes>),
    Download(Download),
    /// Another protocol, between the client and the backend.
    Tunnel(OnUpgrade, OnUpgrade),
}

/// A response's body. Its end is that of the exchange.
pub(super) struct ResponseBody {
    text: Option<Bytes>,
    download: Option<Download>,
    exchange: Option<Exchange>,
}

impl ResponseBody {
    pub(super) fn new(content: Content, exchange: Exchange) -> Self {
        match content {
            Content::Text(text) => Self { text, download: None, exchange: Some(exchange) },
            Content::Download(download) => Self { text: None, download: Some(download), exchange: Some(exchange) },
            Content::Tunnel(client, backend) => {
                let tasks = exchange.client.shared.tasks.clone();
                tasks.spawn(tunnel(client, backend, exchange).boxed());
                Self { text: None, download: None, exchange: None }
            }
        }
    }
}

async fn tunnel(client: OnUpgrade, backend: OnUpgrade, mut exchange: Exchange) {
    let (Ok(client), Ok(backend)) = (client.await, backend.await) else {
        exchange.error = Some("the upgrade failed");
        return;
    };
    match tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(backend)).await {
        Ok((_, bytes)) => exchange.bytes = bytes,
        Err(_) => exchange.error = Some("the upgraded connection broke"),
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let this = self.get_mut();
        let Some(exchange) = &mut this.exchange else { return Poll::Ready(None) };
        exchange.set_waits_for_client(false);
        let frame = match &mut this.download {
            Some(download) => ready!(download.poll(context)),
            None => this.text.take().map(|text| Ok(Frame::data(text))),
        };
        exchange.set_waits_for_client(true);
        match &frame {
            Some(Ok(frame)) => exchange.bytes += length(frame),
            Some(Err(_)) => exchange.error = Some("the backend's response broke off or timed out"),
            None => {}
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.download.as_ref().map_or(self.text.is_none(), |download| download.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        match &self.download {
            Some(download) => download.body.size_hint(),
            None => SizeHint::with_exact(self.text.as_ref().map_or(0, |text| text.len() as u64)),
        }
    }
}
