//! A client's endpoints, with their idle connections and recent failures.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use axum::body::Body;
use futures_util::FutureExt;
use hyper::client::conn::http1::SendRequest;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{TIMEOUT, endpoints::Endpoint};

/// How long a list of endpoints is used before it is read again.
const ENDPOINTS_TTL: Duration = Duration::from_millis(200);
/// How long an endpoint that failed is tried last.
const PENALTY: Duration = Duration::from_secs(10);
/// A connection is closed after it has been idle for one to two of these periods.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const IDLE_PER_ENDPOINT: usize = 64;
/// Connections to pods count toward their agent's limit of streaming sessions.
const IDLE_PER_POD: usize = 16;

pub(super) type Sender = SendRequest<Body>;

pub(super) struct Pool {
    state: Mutex<State>,
    tasks: TaskTracker,
    shutdown: CancellationToken,
}

#[derive(Default)]
struct State {
    entries: Vec<Entry>,
    resolved: Option<Instant>,
    /// Counts requests, for round robin.
    turn: usize,
    /// Whether a task is closing idle connections.
    sweeping: bool,
}

struct Entry {
    endpoint: Arc<Endpoint>,
    /// The most recently used is last.
    idle: Vec<(Sender, Instant)>,
    failed: Option<Instant>,
}

impl Entry {
    fn is_avoided(&self) -> bool {
        self.failed.is_some_and(|at| at.elapsed() < PENALTY)
    }
}

impl State {
    fn entry(&mut self, endpoint: &Endpoint) -> Option<&mut Entry> {
        self.entries.iter_mut().find(|entry| *entry.endpoint == *endpoint)
    }

    fn candidates(&mut self) -> Vec<Arc<Endpoint>> {
        self.turn = self.turn.wrapping_add(1);
        let mut entries: Vec<&Entry> = self.entries.iter().collect();
        let start = self.turn.checked_rem(entries.len()).unwrap_or(0);
        entries.rotate_left(start);
        entries.sort_by_cached_key(|entry| entry.is_avoided());
        entries.into_iter().map(|entry| entry.endpoint.clone()).collect()
    }
}

impl Pool {
    pub(super) fn new(tasks: TaskTracker, shutdown: CancellationToken) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), tasks, shutdown })
    }

    /// Replaces the endpoints, and closes the idle connections of those that are gone.
    pub(super) fn set_endpoints(&self, endpoints: Vec<Endpoint>) {
        let mut state = self.state.lock();
        let mut old = std::mem::take(&mut state.entries);
        let keep = |endpoint: Endpoint| match old.iter().position(|entry| *entry.endpoint == endpoint) {
            Some(at) => old.swap_remove(at),
            None => Entry { endpoint: Arc::new(endpoint), idle: Vec::new(), failed: None },
        };
        state.entries = endpoints.into_iter().map(keep).collect();
        state.resolved = Some(Instant::now());
    }

    /// The endpoints in round-robin order, those that failed recently last.
    pub(super) fn candidates(&self) -> Vec<Arc<Endpoint>> {
        self.state.lock().candidates()
    }

    /// As [`Self::candidates`], unless they must be read again.
    pub(super) fn recent_candidates(&self) -> Option<Vec<Arc<Endpoint>>> {
        let mut state = self.state.lock();
        let recent = state.resolved.is_some_and(|at| at.elapsed() < ENDPOINTS_TTL);
        (recent && !state.entries.is_empty()).then(|| state.candidates())
    }

    pub(super) fn has_several(&self) -> bool {
        self.state.lock().entries.len() > 1
    }

    /// An idle connection to the first candidate.
    pub(super) fn take(&self, candidates: &[Arc<Endpoint>]) -> Option<(Arc<Endpoint>, Sender)> {
        let mut state = self.state.lock();
        let entry = state.entry(candidates.first()?)?;
        let (sender, _) = std::iter::from_fn(|| entry.idle.pop()).find(|(sender, _)| sender.is_ready())?;
        Some((entry.endpoint.clone(), sender))
    }

    /// Keeps a connection for reuse once its response has been read.
    pub(super) fn put_when_ready(self: &Arc<Self>, endpoint: Arc<Endpoint>, mut sender: Sender) {
        if sender.is_ready() {
            self.put(&endpoint, sender);
            return;
        }
        let pool = Arc::downgrade(self);
        self.tasks.spawn(FutureExt::boxed(async move {
            if sender.ready().await.is_ok()
                && let Some(pool) = pool.upgrade()
            {
                pool.put(&endpoint, sender);
            }
        }));
    }

    fn put(self: &Arc<Self>, endpoint: &Endpoint, sender: Sender) {
        let mut state = self.state.lock();
        if self.shutdown.is_cancelled() {
            return;
        }
        let limit = if endpoint.pod.is_some() { IDLE_PER_POD } else { IDLE_PER_ENDPOINT };
        let Some(entry) = state.entry(endpoint).filter(|entry| entry.idle.len() < limit) else { return };
        entry.idle.push((sender, Instant::now()));
        if !std::mem::replace(&mut state.sweeping, true) {
            self.tasks.spawn(sweep(Arc::downgrade(self), self.shutdown.clone()).boxed());
        }
    }

    /// Tries the endpoint last for a while, and closes its idle connections.
    pub(super) fn avoid(&self, endpoint: &Endpoint) {
        if let Some(entry) = self.state.lock().entry(endpoint) {
            entry.failed = Some(Instant::now());
            entry.idle.clear();
        }
    }

    /// Notes the start of a wait for an endpoint.
    pub(super) fn wait_for<'a>(&'a self, endpoint: &'a Endpoint) -> Waiting<'a> {
        Waiting { pool: self, endpoint, since: Some(Instant::now()) }
    }
}

/// Counts it as the endpoint's failure when a long wait for it is abandoned.
pub(super) struct Waiting<'a> {
    pool: &'a Pool,
    endpoint: &'a Endpoint,
    since: Option<Instant>,
}

impl Waiting<'_> {
    pub(super) fn done(mut self) {
        self.since = None;
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if self.since.is_some_and(|since| since.elapsed() >= TIMEOUT / 2) {
            self.pool.avoid(self.endpoint);
        }
    }
}

/// Closes idle connections until there are none.
async fn sweep(pool: Weak<Pool>, shutdown: CancellationToken) {
    loop {
        let running = shutdown.run_until_cancelled(sleep(IDLE_TIMEOUT)).await.is_some();
        let Some(pool) = pool.upgrade() else { return };
        let mut state = pool.state.lock();
        for entry in &mut state.entries {
            entry.idle.retain(|(_, since)| running && since.elapsed() < IDLE_TIMEOUT);
        }
        if state.entries.iter().all(|entry| entry.idle.is_empty()) {
            state.sweeping = false;
            return;
        }
    }
}
