//! One request's way through flow control, from its classification until its response is read.

use std::{
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use api::status::Status;
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{FutureExt, stream};
use http::StatusCode;
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame, SizeHint};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout, timeout_at},
};

use super::{
    FlowControl, Load, Owner,
    connections::Connection,
    hash,
    ledger::{Charge, Exceeded, Item},
    level::{Description, Place, Rejection, Width},
    metrics::Raised,
    schema::Schema,
};
use crate::{
    error::{Error, Result},
    request::{
        body,
        info::RequestInfo,
        user::{AUTHENTICATED, UserInfo},
    },
};

/// A request takes one seat for so many bytes that it loads or was sent, as in Kubernetes.
const BYTES_PER_SEAT: usize = 100_000;
/// Bodies and responses up to this size are not counted as memory: the number of open requests bounds them.
const SMALL: usize = 32 * 1024;
/// A client has this long to read a large response, and one more second for each [`SLOWEST_READER`] bytes of it.
const READ_TIME: Duration = Duration::from_secs(60);
const SLOWEST_READER: usize = 128 * 1024;
/// A waiting request asks this often whether another level can lend seats by now.
const BORROW_AGAIN: Duration = Duration::from_secs(1);
const TOO_MANY: &str = "Too many requests, please try again later.";

/// What a request is expected to cost.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cost {
    /// The bytes that it was sent or has to load.
    pub(crate) bytes: usize,
    /// The size of its response, if that may be large.
    pub(crate) response_bytes: usize,
    pub(crate) load: Load,
}

/// A response extension: the size of a body that is made while it is sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResponseSize(pub(crate) usize);

/// Who reads a watch.
#[derive(Clone)]
pub(crate) struct Reader {
    pub(crate) owner: Owner,
    pub(crate) connection: Option<Arc<Connection>>,
}

/// A classified request, and what is counted for it.
pub(crate) struct Ticket<'a> {
    flow_control: &'a FlowControl,
    schema: Arc<Schema>,
    owner: Owner,
    connection: Option<Arc<Connection>>,
    request: Option<Charge>,
    body: Option<Charge>,
    response: Option<Charge>,
    response_bytes: usize,
}

/// The seats of a request that executes.
pub(crate) struct Seats<'a> {
    schema: &'a Schema,
    since: Instant,
    _place: Option<Place<'a>>,
    _gauges: [Raised<'a>; 2],
}

impl Drop for Seats<'_> {
    fn drop(&mut self) {
        self.schema.metrics.execution.observe(self.since.elapsed().as_secs_f64());
    }
}

/// Counts a wait that ends without seats, also when the client goes away.
struct Waiting<'a> {
    schema: &'a Schema,
    since: Instant,
    outcome: Option<Rejection>,
    _gauges: [Raised<'a>; 2],
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if let Some(rejection) = self.outcome {
            self.schema.metrics.waited_in_vain(self.since.elapsed().as_secs_f64());
            count(self.schema, rejection);
        }
    }
}

impl FlowControl {
    /// Finds the request's FlowSchema.
    pub(crate) fn classify(
        &self,
        user: &UserInfo,
        info: &RequestInfo,
        connection: Option<&Arc<Connection>>,
    ) -> Ticket<'_> {
        let (table, owner) = (self.table.load(), Owner::of(user));
        let schema = table.schemas.iter().find(|schema| schema.matches(user, info)).unwrap_or(&table.fallback).clone();
        if let Some(connection) = connection.filter(|_| user.in_group(AUTHENTICATED)) {
            connection.authenticate(owner);
        }
        let connection = connection.filter(|_| !schema.exempt).cloned();
        Ticket {
            flow_control: self,
            schema,
            owner,
            connection,
            request: None,
            body: None,
            response: None,
            response_bytes: 0,
        }
    }

    /// Makes a page of a watch's initial events. It counts as unread until it is dropped.
    pub(crate) async fn initial_events(
        &self,
        Reader { owner, connection }: Reader,
        cost: Cost,
        page: impl Future<Output = Result<Bytes>>,
    ) -> Result<Bytes> {
        let mut charge =
            self.ledger.reserve(owner, if cost.response_bytes > SMALL { cost.response_bytes } else { 0 }).await;
        let bytes = self.cpu.run(response_account(owner), cost.load, pin!(page)).await?;
        if bytes.len() <= SMALL {
            return Ok(bytes);
        }
        charge.force(bytes.len());
        tokio::task::yield_now().await;
        let Some(connection) = connection else { return Ok(bytes) };
        let read = close_unless_read(&connection, bytes.len());
        Ok(Bytes::from_owner(Counted { bytes, _held: (charge, read) }))
    }
}

/// How many watches one counts as. Every event is matched against its selectors, whose terms are separated by commas.
fn watch_weight(info: &RequestInfo) -> usize {
    const TERMS_PER_WATCH: usize = 4;
    1 + info.query().pairs().map(|(_, value)| value.matches(',').count()).sum::<usize>() / TERMS_PER_WATCH
}

impl Ticket<'_> {
    /// Counts the request against its user.
    pub(crate) fn open(&mut self, info: &RequestInfo) -> Result<()> {
        let (item, amount) = match (info.is_long_running(), info.verb()) {
            (true, "watch") => (Item::Watches, watch_weight(info)),
            (true, _) => (Item::Streams, 1),
            (false, _) => (Item::Requests, 1),
        };
        self.request = self.charge(item, amount)?;
        Ok(())
    }

    /// Reads the body of a write. The request holds no seat meanwhile.
    pub(crate) async fn receive(&mut self, body: Body) -> Result<Bytes> {
        if self.schema.exempt {
            return body::read(body).await;
        }
        let ledger = &self.flow_control.ledger;
        ledger.check_overdraft(self.owner).map_err(|exceeded| self.refuse(exceeded))?;
        let (_upload, mut memory) = (self.charge(Item::Uploads, 1)?, None);
        let count = |bytes: usize| match bytes {
            0..=SMALL => Ok(()),
            _ => {
                let memory = memory.get_or_insert_with(|| ledger.open(self.owner, Item::BodyBytes));
                memory.resize(bytes).map_err(|exceeded| self.refuse(exceeded))
            }
        };
        let bytes = body::read_counted(body, count).await?;
        self.body = memory;
        Ok(bytes)
    }

    /// Stops counting a body that was dropped.
    pub(crate) fn release_body(&mut self) {
        self.body = None;
    }

    /// Waits until there is memory for the response, but not beyond `deadline`.
    pub(crate) async fn reserve(&mut self, cost: Cost, deadline: Instant) -> Result<()> {
        if self.schema.exempt || cost.response_bytes <= SMALL {
            return Ok(());
        }
        let ledger = &self.flow_control.ledger;
        let reserved = match Box::pin(timeout_at(deadline, ledger.reserve(self.owner, cost.response_bytes))).await {
            Ok(charge) => Ok(charge),
            Err(_) => ledger.charge(self.owner, Item::ResponseBytes, cost.response_bytes),
        };
        self.response = Some(reserved.map_err(|exceeded| self.refuse(exceeded))?);
        Ok(())
    }

    /// Waits for the request's seats, but not beyond `deadline`.
    pub(crate) async fn seats(
        &self,
        user: &UserInfo,
        info: &RequestInfo,
        cost: Cost,
        deadline: Instant,
    ) -> Result<Seats<'_>> {
        let schema = &*self.schema;
        let width = Width { seats: cost.bytes.div_ceil(BYTES_PER_SEAT), mutating: info.is_mutating() };
        let mut since = Instant::now();
        let place = match (!schema.exempt).then(|| schema.level.try_enter(width)) {
            None => None,
            Some(Ok(place)) => {
                schema.metrics.wait.observe(0.0);
                Some(place)
            }
            Some(Err(has_lent)) => {
                self.flow_control.rebalance(has_lent);
                let place = Box::pin(self.wait(user, info, width, deadline)).await?;
                schema.metrics.wait.observe(since.elapsed().as_secs_f64());
                since = Instant::now();
                Some(place)
            }
        };
        schema.metrics.dispatched.inc();
        let seats = place.as_ref().map_or(1, |place| place.width.seats);
        let gauges = [Raised::by(&schema.metrics.executing, 1), Raised::by(&schema.metrics.seats, seats)];
        Ok(Seats { schema, since, _place: place, _gauges: gauges })
    }

    async fn wait(&self, user: &UserInfo, info: &RequestInfo, width: Width, deadline: Instant) -> Result<Place<'_>> {
        let schema = &*self.schema;
        if let Ok(place) = schema.level.try_enter(width) {
            return Ok(place);
        }
        let distinguisher = schema.distinguisher(user, info);
        let details = [
            user.name.as_str(),
            info.verb(),
            info.path(),
            info.scope(),
            info.name(),
            info.version(),
            info.resource(),
            info.subresource(),
        ];
        let description = Description {
            schema: schema.name.clone(),
            distinguisher: distinguisher.chars().take(256).collect(),
            details: details.map(|text| text.chars().take(256).collect()),
        };
        let queued = schema.level.enqueue(width, hash((&schema.name, distinguisher)), description);
        let (mut place, mut granted) =
            queued.inspect_err(|rejection| count(schema, *rejection)).map_err(|_| too_many())?;
        let metrics = &schema.metrics;
        let gauges = [Raised::by(&metrics.in_queue, 1), Raised::by(&metrics.seats_in_queue, place.width.seats)];
        let mut waiting =
            Waiting { schema, since: Instant::now(), outcome: Some(Rejection::Cancelled), _gauges: gauges };
        while timeout_at(deadline.min(Instant::now() + BORROW_AGAIN), &mut granted).await.is_err() {
            if Instant::now() >= deadline {
                waiting.outcome = Some(Rejection::TimeOut);
                return Err(too_many());
            }
            self.flow_control.rebalance(false);
        }
        waiting.outcome = None;
        place.started = Some(Instant::now());
        Ok(place)
    }

    /// Runs the request's handler, outside the request threads if it is expensive.
    pub(crate) fn run<'w, F: Future>(
        &'w self,
        load: Load,
        work: Pin<&'w mut F>,
    ) -> impl Future<Output = F::Output> + 'w {
        self.flow_control.cpu.run(self.owner.user, load, work)
    }

    /// Counts the memory of the response. Only a read is refused here: a write has taken effect.
    pub(crate) fn measure(&mut self, response: &Response, mutating: bool) -> Result<()> {
        let exact = response.body().size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
        let bytes = exact.or_else(|| response.extensions().get::<ResponseSize>().map(|size| size.0)).unwrap_or(0);
        let reserved = self.response.take();
        if !self.schema.exempt && bytes > SMALL {
            let mut charge = reserved.unwrap_or_else(|| self.flow_control.ledger.open(self.owner, Item::ResponseBytes));
            if mutating {
                charge.force(bytes);
            } else {
                charge.correct(bytes).map_err(|exceeded| self.refuse(exceeded))?;
            }
            self.response = Some(charge);
        }
        self.response_bytes = bytes;
        Ok(())
    }

    /// Adds the classification to the response, and keeps what is counted for it until the client has read it.
    pub(crate) fn finish(mut self, mut response: Response) -> Response {
        self.response.take_if(|_| self.response_bytes <= SMALL);
        self.schema.write_headers(response.headers_mut());
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            if let Some(connection) = self.connection {
                connection.keep(self.request);
            }
            return response;
        }
        if self.response_bytes > SMALL && response.body().size_hint().exact().is_none() {
            response = response.map(|body| paced(self.flow_control, self.owner, body));
        }
        let Some(request) = self.request else { return response };
        let is_buffered = self.connection.is_some();
        let watched = self.connection.filter(|_| self.response.is_some());
        let read = watched.map(|connection| close_unless_read(&connection, self.response_bytes));
        let held = Arc::new(Held { _request: request, _memory: self.response, _read: read });
        response.map(|body| Body::new(CountedBody { body, held, is_buffered }))
    }

    fn charge(&self, item: Item, amount: usize) -> Result<Option<Charge>> {
        let charge = (!self.schema.exempt).then(|| self.flow_control.ledger.charge(self.owner, item, amount));
        charge.transpose().map_err(|exceeded| self.refuse(exceeded))
    }

    fn refuse(&self, exceeded: Exceeded) -> Error {
        self.schema.metrics.count_rejection("user-limit");
        Status::too_many_requests(format!("Too many requests: {exceeded}. Please try again later."), 1).into()
    }
}

fn count(schema: &Schema, rejection: Rejection) {
    schema.level.count_rejection(rejection);
    schema.metrics.count_rejection(rejection.reason());
}

fn too_many() -> Error {
    Status::too_many_requests(TOO_MANY, 1).into()
}

/// Making a user's responses is timed apart from the user's requests, which need not wait for it.
pub(super) fn response_account(owner: Owner) -> u64 {
    owner.user.wrapping_add(1)
}

/// A body that lets other tasks run between its pieces, and takes turns if they are expensive to make.
fn paced(flow_control: &FlowControl, owner: Owner, body: Body) -> Body {
    Body::from_stream(stream::unfold((flow_control.cpu.clone(), body), move |(cpu, mut body)| async move {
        tokio::task::yield_now().await;
        let frame = cpu.run(response_account(owner), Load::Unknown, pin!(body.frame())).await?;
        Some((frame.map(|frame| frame.into_data().unwrap_or_default()), (cpu, body)))
    }))
}

/// Closes the connection unless the returned sender is dropped in time. Nothing else frees what the HTTP layer has buffered.
pub(super) fn close_unless_read(connection: &Arc<Connection>, bytes: usize) -> oneshot::Sender<()> {
    let ((read, is_read), connection) = (oneshot::channel(), Arc::downgrade(connection));
    let time = READ_TIME + Duration::from_secs(u64::try_from(bytes / SLOWEST_READER).unwrap_or_default());
    tokio::spawn(FutureExt::boxed(async move {
        if timeout(time, is_read).await.is_err()
            && let Some(connection) = connection.upgrade()
        {
            tracing::debug!(bytes, "closing a connection whose client does not read a response");
            connection.close();
        }
    }));
    read
}

/// What is counted for a response.
struct Held {
    _request: Charge,
    _memory: Option<Charge>,
    _read: Option<oneshot::Sender<()>>,
}

/// Bytes that keep something alive.
pub(super) struct Counted<T> {
    pub(super) bytes: Bytes,
    pub(super) _held: T,
}

impl<T> AsRef<[u8]> for Counted<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A body whose charges last until its last piece has left the HTTP layer's buffers.
struct CountedBody {
    body: Body,
    held: Arc<Held>,
    /// False for a caller in this process, which has read a piece when it has taken it.
    is_buffered: bool,
}

impl hyper::body::Body for CountedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if !self.is_buffered {
            return polled;
        }
        polled.map_ok(|frame| frame.map_data(|bytes| Bytes::from_owner(Counted { bytes, _held: self.held.clone() })))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
