//! etcd's Watch service: many watches on one stream.
//!
//! The answer stream is its own task: it looks at its watches when something was published and when it has room, so a
//! client that does not read costs one cursor per watch and nothing more.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt as _;
use proto::etcdserverpb::{
    WatchCreateRequest, WatchRequest, WatchResponse, watch_create_request::FilterType, watch_request::RequestUnion,
};
use tokio::time::{Instant, MissedTickBehavior};
use tonic::{Status, Streaming};

use super::{Service, leader::LeaderRequired};
use crate::{
    env::InjectedBug,
    error::Error,
    state_machine::watch::{
        Step, Wake, WatchRange, WatchStream,
        group::{Form, Group},
    },
};

mod wire;

use wire::Answers;
pub(super) use wire::WatchServer;

/// How often a quiet watch that asked for it is told how far it has come.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Watches of one stream.
const WATCHES_MAX: usize = 4096;
/// Watches that share a cursor. They are answered together, and no request is heard meanwhile.
const SHARING_MAX: usize = 32;
/// Requests that are taken in one go.
const REQUESTS_MAX: usize = 128;
/// Answers made ahead of what the connection has taken.
const ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;
/// An answer that stands for all watches of the stream.
const ALL_WATCHES: i64 = -1;

/// One stream of requests and answers.
struct Session {
    service: Service,
    /// None once the client has said all it had to say: its watches go on.
    requests: Option<Streaming<WatchRequest>>,
    leader: LeaderRequired,
    /// The number of its cursor, by the id of a watch.
    watches: BTreeMap<i64, i64>,
    cursors: BTreeMap<i64, Cursor>,
    /// Those that may find something when they look.
    ready: BTreeSet<i64>,
    next_id: i64,
    next_cursor: i64,
    /// Where the next look begins, so that every watch gets its turn.
    turn: i64,
    wake: Arc<Wake>,
    ticks: tokio::time::Interval,
    /// A client asked how far all of its watches are.
    progress_asked: bool,
    answers: Answers,
}

/// Watches of one stream that want the same and have come equally far stay so: one look does for all of them. etcd's client puts
/// all watches of a program on one stream.
struct Cursor {
    watch_ids: Vec<i64>,
    stream: WatchStream,
    /// The first revision the client wants.
    start: i64,
    group: Arc<Group>,
    progress: bool,
    /// It had events since progress was last told.
    had_events: bool,
}

impl Session {
    fn new(service: Service, requests: Streaming<WatchRequest>, leader: LeaderRequired) -> Self {
        let mut ticks = tokio::time::interval_at(Instant::now() + PROGRESS_INTERVAL, PROGRESS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let wake = Arc::new(service.store.inner.replica.state.wake());
        Self {
            service,
            requests: Some(requests),
            leader,
            watches: BTreeMap::new(),
            cursors: BTreeMap::new(),
            ready: BTreeSet::new(),
            next_id: 0,
            next_cursor: 0,
            turn: 0,
            wake,
            ticks,
            progress_asked: false,
            answers: Answers::default(),
        }
    }

    /// The next piece of the answers, or none when the client has ended the stream.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(piece) = self.answers.pop()? {
                return Ok(Some(piece));
            }
            // As unavailable, so that etcd's clients go on with their watches at another member.
            self.service.store.check_sound().map_err(|error| Status::unavailable(error.to_string()))?;
            // Watches that always have more do not keep a client from ending them.
            if let Some(request) = next_request(&mut self.requests).now_or_never() {
                self.take_all(request?)?;
            }
            let behind = self.look()?;
            if let Some(piece) = self.answers.pop()? {
                return Ok(Some(piece));
            }
            if behind {
                tokio::task::yield_now().await;
                continue;
            }
            if std::mem::take(&mut self.progress_asked) {
                self.tell_all_progress();
                continue;
            }
            if self.requests.is_none() && self.watches.is_empty() {
                return Ok(None);
            }
            tokio::select! {
                biased;
                request = next_request(&mut self.requests) => self.take_all(request?)?,
                changed = self.wake.changed() => changed?,
                _ = self.ticks.tick() => self.tell_progress(),
                status = self.leader.lost() => return Err(status),
            }
        }
    }

    /// Lets every watch look once that may find something, or as many as there is room for. True when there is more to look at.
    fn look(&mut self) -> Result<bool, Status> {
        self.ready.append(&mut self.wake.ready());
        if self.ready.is_empty() {
            return Ok(false);
        }
        let (ready, header, mut bytes) = (std::mem::take(&mut self.ready), self.service.store.header(), 0);
        for &number in ready.range(self.turn..).chain(ready.range(..self.turn)) {
            if bytes >= ANSWER_BYTES_MAX {
                self.ready.insert(number);
                continue;
            }
            self.turn = number + 1;
            let Some(cursor) = self.cursors.get_mut(&number) else { continue };
            match cursor.group.step(&mut cursor.stream, header) {
                Ok(Step::Events(batch)) => {
                    cursor.had_events = true;
                    // Only what is published from now on has the wake ring.
                    if cursor.stream.is_behind() {
                        self.ready.insert(number);
                    }
                    bytes += cursor.watch_ids.len() * batch.answers.iter().map(Bytes::len).sum::<usize>();
                    self.answers.push_encoded(&cursor.watch_ids, &batch.answers);
                }
                Ok(Step::Behind) => drop(self.ready.insert(number)),
                Ok(Step::Idle) => {}
                Err(error @ Error::Compacted { compact_revision }) => {
                    for watch_id in cursor.watch_ids.clone() {
                        self.end(watch_id, compact_revision, error.to_string());
                    }
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(!self.ready.is_empty())
    }

    fn end(&mut self, watch_id: i64, compact_revision: i64, cancel_reason: String) {
        let Some(number) = self.watches.remove(&watch_id) else { return };
        if let Some(cursor) = self.cursors.get_mut(&number) {
            cursor.watch_ids.retain(|id| *id != watch_id);
            match cursor.watch_ids.len() {
                0 => drop(self.cursors.remove(&number)),
                left => cursor.stream.count_as(left),
            }
        }
        let header = Some(self.service.store.header());
        let ended = WatchResponse { header, watch_id, canceled: true, ..WatchResponse::default() };
        self.answers.push(WatchResponse { compact_revision, cancel_reason, ..ended });
    }

    /// With those at hand, so that their answers leave as one piece: clients take many tiny frames for an attack.
    fn take_all(&mut self, first: Option<WatchRequest>) -> Result<(), Status> {
        self.take(first);
        for _ in 1..REQUESTS_MAX {
            let Some(request) = next_request(&mut self.requests).now_or_never() else { break };
            self.take(request?);
        }
        Ok(())
    }

    fn take(&mut self, request: Option<WatchRequest>) {
        let Some(request) = request else {
            self.requests = None;
            return;
        };
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(request),
            Some(RequestUnion::CancelRequest(request)) => self.end(request.watch_id, 0, String::new()),
            Some(RequestUnion::ProgressRequest(_)) => self.progress_asked = true,
            None => {}
        }
    }

    fn create(&mut self, request: WatchCreateRequest) {
        let header = self.service.store.header();
        let created = WatchResponse { header: Some(header), created: true, ..WatchResponse::default() };
        let refused = |watch_id, reason: &str| WatchResponse {
            watch_id,
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..created.clone()
        };
        if let Some(reason) = self.refusal(&request) {
            self.answers.push(refused(ALL_WATCHES, &reason));
            return;
        }
        let watch_id = if request.watch_id == 0 { self.free_id() } else { request.watch_id };
        let mut range = range_of(&request);
        let env = &self.service.store.inner.replica.env;
        if env.has(InjectedBug::ResumeTooLate) && range.start_revision > 1 {
            range.start_revision += 1;
        }
        // "From now on" is after the revision that the client is told, whatever has been written since.
        if range.start_revision == 0 {
            range.start_revision = header.revision + 1;
        }
        let number = self.join_cursor(watch_id, range, &request);
        self.watches.insert(watch_id, number);
        self.answers.push(WatchResponse { watch_id, ..created });
    }

    /// Gives a new watch a cursor that stands at its start, and returns the number of that.
    fn join_cursor(&mut self, watch_id: i64, range: WatchRange, request: &WatchCreateRequest) -> i64 {
        let WatchCreateRequest { start_revision: start, progress_notify: progress, .. } = *request;
        let group = self.service.groups.join(&range, Form { previous: request.prev_kv, fragments: request.fragment });
        let fits = |cursor: &Cursor| {
            Arc::ptr_eq(&cursor.group, &group)
                && (cursor.start, cursor.progress) == (start, progress)
                && cursor.watch_ids.len() < SHARING_MAX
                && cursor.stream.goes_on_at() == range.start_revision
        };
        if let Some((number, cursor)) = self.cursors.iter_mut().rfind(|(_, cursor)| fits(cursor)) {
            cursor.watch_ids.push(watch_id);
            cursor.had_events = false;
            cursor.stream.count_as(cursor.watch_ids.len());
            return *number;
        }
        let number = self.next_cursor;
        self.next_cursor += 1;
        let stream = self.service.store.inner.replica.state.watch_on(range, &self.wake, number);
        self.cursors
            .insert(number, Cursor { watch_ids: vec![watch_id], stream, start, group, progress, had_events: false });
        number
    }

    /// Why there cannot be such a watch, in etcd's words.
    fn refusal(&self, request: &WatchCreateRequest) -> Option<String> {
        if self.watches.len() >= WATCHES_MAX {
            return Some(Error::TooManyRequests.to_string());
        }
        if request.start_revision < 0 {
            return Some(Error::Compacted { compact_revision: 0 }.to_string());
        }
        let WatchRange { key, range_end, .. } = range_of(request);
        if !range_end.is_empty() && *range_end != [0] && key >= range_end {
            return Some("mvcc: watcher range is empty".to_owned());
        }
        let taken = request.watch_id != 0 && self.watches.contains_key(&request.watch_id);
        taken.then(|| "mvcc: duplicate watch ID provided on the WatchStream".to_owned())
    }

    fn free_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    /// No watch has anything left to look at, so all have come as far as the slowest. As long as one of them waits for its
    /// first revision nothing is said: the client would take it for a place to go on from, and be sent what it did not want.
    fn tell_all_progress(&mut self) {
        let Some(mut revision) = self.cursors.values().map(|cursor| cursor.stream.reached()).min() else { return };
        if self.service.store.inner.replica.env.has(InjectedBug::ProgressAheadOfEvents) {
            revision += 1;
        }
        if self.cursors.values().all(|cursor| cursor.start <= revision) {
            let header = Some(self.service.store.header_at(revision));
            self.answers.push(WatchResponse { header, watch_id: ALL_WATCHES, ..WatchResponse::default() });
        }
    }

    fn tell_progress(&mut self) {
        for cursor in self.cursors.values_mut().filter(|cursor| cursor.progress) {
            let reached = cursor.stream.reached();
            if !std::mem::take(&mut cursor.had_events) && reached >= cursor.start {
                let header = Some(self.service.store.header_at(reached));
                for &watch_id in &cursor.watch_ids {
                    self.answers.push(WatchResponse { header, watch_id, ..WatchResponse::default() });
                }
            }
        }
    }
}

async fn next_request(requests: &mut Option<Streaming<WatchRequest>>) -> Result<Option<WatchRequest>, Status> {
    match requests {
        Some(requests) => requests.message().await,
        None => std::future::pending().await,
    }
}

fn range_of(request: &WatchCreateRequest) -> WatchRange {
    let filters = |filter: FilterType| request.filters.contains(&filter.into());
    WatchRange {
        // As in etcd: no key means the first of all keys.
        key: if request.key.is_empty() { Bytes::from_static(&[0]) } else { request.key.clone() },
        range_end: request.range_end.clone(),
        start_revision: request.start_revision,
        no_put: filters(FilterType::Noput),
        no_delete: filters(FilterType::Nodelete),
        progress: None,
    }
}
