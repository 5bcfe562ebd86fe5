//! Watch: streams a collection's changes.

use std::{sync::Arc, time::Duration};

use api::status::Status;
use apimachinery::env::InjectedBug;
use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http::StatusCode;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::{
    access::authorization::node::view,
    error::Result,
    handlers::{cost, websocket},
    registry::{
        resource::Resource,
        storage::{continue_token::ContinueToken, read::Selection},
    },
    remote::conversion::{self, Converter},
    request::flow_control::{Backlog, Cost, Owner, Reader, connections::Connection},
    request::{
        negotiation::{Encoding, MediaType, Target},
        options::ListOptions,
        upgrade,
    },
    response::{encode::Show, headers::with_type},
    rest::{context::RequestContext, heartbeat::Watched},
    server::Server,
    server::metrics::Open,
    watch::{
        frame::{self, WatchEventType},
        hub::{Batch, Cursor},
    },
};

/// A watch without a time of its own ends between these, so that watches do not all come back at once.
const LIFETIME: std::ops::Range<u64> = 1800..3600;
/// Whoever asks for longer gets a year: the clock cannot count to every number.
const SECONDS_MAX: u64 = 365 * 24 * 3600;
const BOOKMARKS: Duration = Duration::from_secs(60);
/// When their master fails, nodes resume from their last bookmark. The next master's ring of recent events should reach back to it.
const NARROWED_BOOKMARKS: Duration = Duration::from_secs(20);
/// A last bookmark shortly before the end saves the client a list.
const BEFORE_END: Duration = Duration::from_secs(2);
/// About what an event adds to its object.
const FRAMING: usize = 96;
const INITIAL_PAGE: usize = 500;
/// A page of large objects has fewer of them.
const INITIAL_PAGE_BYTES: usize = 1 << 20;

pub(super) async fn watch(context: &RequestContext) -> Result<Response> {
    // As in Kubernetes, the old paths below `/watch` take the options of a list.
    let mut options = ListOptions::parse(context.query(), context.query().is_true("watch"))?;
    options.only(context.name());
    let show = Show::parse(&options.include_object, context.encoding)?;
    let (selection, converting) = select(context, &options)?;
    let asked = options.revision()?;
    let streamed = options.send_initial_events == Some(true);
    let initial = streamed || (options.send_initial_events.is_none() && asked.unwrap_or(0) == 0);
    let ended = context.server.watches.admit(context.server.storage.store()).await?;
    let storage = &context.server.storage;
    let start = match asked {
        Some(revision) if revision > 0 && !initial => revision,
        _ => storage.view_at_least(asked).await?.revision(),
    };
    if !initial && let Err(error) = context.check_revision(start).await {
        // Some clients list again only if this comes as an event.
        return answer(context, stream::iter([frame::error(&error.0, context.encoding)]));
    }
    let hub = context.server.hubs.get(&context.resource);
    let seconds = options.timeout_seconds.filter(|seconds| *seconds > 0).map(|seconds| seconds.min(SECONDS_MAX));
    let seconds = seconds.unwrap_or_else(|| LIFETIME.start + context.env().random() % (LIFETIME.end - LIFETIME.start));
    let end = Instant::now() + Duration::from_secs(seconds);
    let period = if selection.narrowed.is_some() { NARROWED_BOOKMARKS } else { BOOKMARKS };
    let mut bookmarks = interval_at(Instant::now() + period, period);
    bookmarks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let connection = context.extensions().get::<Arc<Connection>>().cloned();
    let reader = Reader { owner: Owner::of(context.user()), connection };

    let watcher = Watcher {
        server: context.server.clone(),
        resource: context.resource.clone(),
        namespace: context.namespace().to_owned(),
        cursor: hub.cursor(
            start + i64::from(!initial && context.env().has(InjectedBug::ResumeTooLate)),
            context.namespace(),
            &selection,
        ),
        selection,
        converting,
        encoding: context.encoding,
        show,
        stage: if initial {
            Stage::Initial(Pages::of(context, options.clone(), start, reader.clone()))
        } else {
            Stage::Live
        },
        // Who takes no bookmarks gets none at the end of what is there already either.
        streamed: streamed && options.bookmarks,
        bookmarks: options.bookmarks.then_some(bookmarks),
        last_bookmark: options.bookmarks.then(|| end - BEFORE_END.min(Duration::from_secs(seconds) / 2)),
        end,
        ended,
        backlog: Backlog::new(reader),
        _open: context.server.metrics.open(context.info()),
        _heartbeats: Watched::by(context),
    };
    let pieces = stream::unfold(watcher, |mut watcher| async move { Some((watcher.next().await?, watcher)) });
    answer(context, pieces)
}

/// What selects stored objects and, if a webhook converts them, what selects the results.
fn select(context: &RequestContext, options: &ListOptions) -> Result<(Arc<Selection>, Option<Arc<Converting>>)> {
    if let Some(narrowed) = view::selection(context) {
        return Ok((Arc::new(narrowed), None));
    }
    let selection = Selection::parse(&context.resource, options)?;
    Ok(match context.converter_for_reading()? {
        Some(converter) => {
            let preselection = conversion::preselection(&context.resource, &selection);
            (Arc::new(preselection), Some(Arc::new(Converting { converter, selection })))
        }
        None => (Arc::new(selection), None),
    })
}

struct Converting {
    /// As it was when the watch began; used once the CRD is gone.
    converter: Arc<Converter>,
    selection: Selection,
}

/// A stream of lines or frames, or a WebSocket with a message for each event.
fn answer(context: &RequestContext, pieces: impl Stream<Item = Bytes> + Send + 'static) -> Result<Response> {
    let media = context.encoding.media;
    if upgrade::is_websocket(context.headers()) {
        let kind = if media == MediaType::Protobuf { websocket::Kind::Binary } else { websocket::Kind::Text };
        return websocket::answer(
            context,
            kind,
            pieces.flat_map(move |piece| stream::iter(frame::apart(piece, media))),
        );
    }
    Ok(with_type(StatusCode::OK, media.stream_type(), Body::from_stream(pieces.map(Ok::<Bytes, std::io::Error>))))
}

enum Stage {
    Initial(Pages),
    Live,
    Ended,
}

/// How the initial events are made.
#[derive(Clone)]
struct Pages {
    /// The revision at which the objects are listed.
    revision: i64,
    /// The continue token of the next page.
    token: String,
    objects: usize,
    cost: Cost,
    reader: Reader,
}

impl Pages {
    fn of(context: &RequestContext, options: ListOptions, revision: i64, reader: Reader) -> Self {
        let objects = (INITIAL_PAGE_BYTES / cost::collection(context).1.max(1)).clamp(1, INITIAL_PAGE);
        let cost = cost::of_list(context, &ListOptions { limit: objects, ..options });
        let token = ContinueToken { revision: Some(revision), start: String::new() }.encode();
        Self { revision, token, objects, cost, reader }
    }
}

struct Watcher {
    server: Arc<Server>,
    resource: Arc<Resource>,
    namespace: String,
    selection: Arc<Selection>,
    converting: Option<Arc<Converting>>,
    encoding: Encoding,
    show: Show,
    cursor: Cursor,
    stage: Stage,
    /// True when a bookmark tells where the initial events end.
    streamed: bool,
    bookmarks: Option<Interval>,
    last_bookmark: Option<Instant>,
    end: Instant,
    /// Cancelled at shutdown, and when the quorum is lost.
    ended: CancellationToken,
    backlog: Backlog,
    _open: Open,
    _heartbeats: Option<Watched>,
}

/// About how many bytes it takes to send a batch.
fn size(batch: &Batch) -> usize {
    let objects = batch.events.iter().filter_map(|(_, event)| event.object.as_ref().or(event.previous.as_ref()));
    objects.map(|object| object.json().len()).sum()
}

fn frames(
    batch: &Batch,
    resource: &Resource,
    selection: &Selection,
    encoding: Encoding,
    show: &mut Show,
) -> Result<Bytes> {
    let mut frames = Vec::new();
    for (event_type, event) in &batch.events {
        frames.push(match &selection.narrowed {
            Some(narrowed) => frame::narrowed_event(event, *event_type, narrowed)?,
            None => frame::event(event, *event_type, resource, encoding, *show)?,
        });
        show.columns_known |= matches!(encoding.target, Target::Table(_));
    }
    // One event leaves as the very bytes that all watchers share.
    Ok(if frames.len() == 1 { frames.swap_remove(0) } else { frames.concat().into() })
}

impl Watcher {
    /// The next bytes for the client: everything that is ready at once.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            let bytes = match &self.stage {
                Stage::Ended => return None,
                Stage::Initial(pages) => {
                    let pages = pages.clone();
                    let server = self.server.clone();
                    Box::pin(server.flow_control.initial_events(pages.reader.clone(), pages.cost, self.initial(pages)))
                        .await
                }
                Stage::Live => self.live().await,
            };
            match self.server.storage.store().check_sound().map_err(Into::into).and(bytes) {
                Ok(bytes) if bytes.is_empty() => {}
                Ok(bytes) => return Some(bytes),
                Err(error) => {
                    self.stage = Stage::Ended;
                    return Some(frame::error(&error.0, self.encoding));
                }
            }
        }
    }

    /// What is there already, page by page at one revision.
    async fn initial(&mut self, pages: Pages) -> Result<Bytes> {
        let options = ListOptions { limit: pages.objects, continue_token: pages.token, ..ListOptions::default() };
        let mut page = self.server.list(&self.resource, &self.namespace, &options, &self.selection).await?;
        if let Some(converting) = self.converting.clone() {
            let converter = self.converter(&converting);
            page = Box::pin(converter.page(page, self.resource.kind, &converting.selection)).await?;
        }
        let mut out = Vec::with_capacity(page.bytes() + page.objects.len() * FRAMING);
        for object in &page.objects {
            let revision = object.revision();
            let frame = match &self.selection.narrowed {
                Some(narrowed) => frame::narrowed_frame(WatchEventType::Added, object, revision, narrowed)?,
                None => {
                    frame::frame(WatchEventType::Added, object, revision, &self.resource, self.encoding, self.show)?
                }
            };
            out.extend_from_slice(&frame);
            self.show.columns_known |= matches!(self.encoding.target, Target::Table(_));
        }
        if page.about.next.is_empty() {
            self.stage = Stage::Live;
            if self.streamed {
                out.extend_from_slice(&frame::bookmark(&self.resource, pages.revision, true, self.encoding, self.show));
            }
        } else {
            self.stage = Stage::Initial(Pages { token: page.about.next, ..pages });
        }
        Ok(out.into())
    }

    async fn live(&mut self) -> Result<Bytes> {
        let (ended, gone) = (self.ended.clone(), self.resource.gone.clone());
        let tick = async {
            match &mut self.bookmarks {
                Some(bookmarks) => drop(bookmarks.tick().await),
                None => std::future::pending().await,
            }
        };
        let last = self.last_bookmark;
        let last_bookmark = async {
            match last {
                Some(at) => sleep_until(at).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            batch = self.cursor.next() => {
                let batch = batch.map_err(|error| match error {
                    store::Error::Compacted { compact_revision } => {
                        let old = self.cursor.reached();
                        Status::expired(format!("too old resource version: {old} ({compact_revision})")).into()
                    }
                    other => crate::error::Error::from(other),
                })?;
                self.counted_frames(batch).await
            }
            () = tick => Ok(self.bookmark()),
            () = last_bookmark => {
                self.last_bookmark = None;
                Ok(self.bookmark())
            }
            () = sleep_until(self.end) => {
                self.stage = Stage::Ended;
                Ok(Bytes::new())
            }
            () = ended.cancelled() => {
                self.stage = Stage::Ended;
                Ok(Bytes::new())
            }
            () = gone.cancelled() => Box::pin(self.redefined()).await,
        }
    }

    /// The definition of the kind has changed, which ends its watches. But one that is being deleted only takes no new objects
    /// any more: whoever watches is still to hear that the old ones go.
    async fn redefined(&mut self) -> Result<Bytes> {
        let kind = self.resource.kind;
        let successor = self.server.storage.resources().served(kind.group, kind.version, kind.plural);
        if let Some(terminating) = successor
            && !terminating.kind.verbs.contains(&"create")
            && terminating.kind.field_paths == kind.field_paths
        {
            self.cursor =
                self.server.hubs.get(&terminating).cursor(self.cursor.reached(), &self.namespace, &self.selection);
            self.resource = terminating;
            return Ok(Bytes::new());
        }
        self.stage = Stage::Ended;
        // The deletions of a kind's last objects come just before its end.
        let Some(batch) = self.cursor.last() else { return Ok(Bytes::new()) };
        // After a change to `strategy: Webhook`, this watch would send objects unconverted.
        if self.converting.is_none() && self.server.conversions.is_registered(kind) {
            return Ok(Bytes::new());
        }
        let batch = self.converted(batch).await?;
        frames(&batch, &self.resource, &self.selection, self.encoding, &mut self.show)
    }

    fn converter(&self, converting: &Converting) -> Arc<Converter> {
        self.server.conversions.of(self.resource.kind).ok().flatten().unwrap_or_else(|| converting.converter.clone())
    }

    async fn converted(&mut self, batch: Batch) -> Result<Batch> {
        let Some(converting) = self.converting.clone() else { return Ok(batch) };
        let converter = self.converter(&converting);
        Box::pin(converter.batch(batch, self.resource.kind, &converting.selection)).await
    }

    fn bookmark(&mut self) -> Bytes {
        let ahead = self.server.config.env.has(InjectedBug::BookmarkAhead);
        let reached = if ahead { self.server.storage.view().revision() + 1 } else { self.cursor.reached() };
        frame::bookmark(&self.resource, reached, false, self.encoding, self.show)
    }

    /// Without memory for the frames it waits, and leaves the events to be read again.
    async fn counted_frames(&mut self, batch: Batch) -> Result<Bytes> {
        let Some(first) = batch.events.first().map(|(_, event)| event.revision) else { return Ok(Bytes::new()) };
        let bytes = size(&batch);
        if !self.backlog.try_reserve(&self.server.flow_control, bytes) {
            drop(batch);
            self.cursor.rewind(first);
            let wait = self.ended.run_until_cancelled(self.backlog.wait(&self.server.flow_control, bytes));
            if !matches!(Box::pin(timeout_at(self.end, wait)).await, Ok(Some(()))) {
                self.stage = Stage::Ended;
            }
            return Ok(Bytes::new());
        }
        let batch = self.converted(batch).await?;
        let make = || frames(&batch, &self.resource, &self.selection, self.encoding, &mut self.show);
        self.backlog.make(&self.server.flow_control, make).await
    }
}
