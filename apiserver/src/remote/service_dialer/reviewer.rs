//! Sends token and access reviews to a webhook, and remembers their results.
//!
//! Equal reviews share one call, which outlives its callers. Failures are not remembered, and no result outlasts its time.

use std::{
    collections::{HashMap, VecDeque},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, value::RawValue};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep, timeout},
};

use super::{
    ServiceDialer,
    remote::{CALL_TIMEOUT, Remote},
};
use crate::config::file::ConfigError;

const REVIEW_MAX: usize = 256 << 10;
const CONNECTIONS_MAX: usize = 64;
/// The reviews that wait for a result weigh at most this much, and each at least [`OPEN_WEIGHT_MIN`].
const OPEN_BYTES: usize = 16 << 20;
const OPEN_WEIGHT_MIN: usize = 16 << 10;
/// The same for each cache.
const CACHE_BYTES: usize = 4 << 20;
const CACHED_WEIGHT_MIN: usize = 512;
/// The pauses before the further attempts.
const PAUSES: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(400)];
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The version of the reviews that a webhook gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReviewVersion {
    /// `v1`.
    V1,
    /// `v1beta1`, which is kube-apiserver's default.
    V1beta1,
}

impl ReviewVersion {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::V1 => "v1",
            Self::V1beta1 => "v1beta1",
        }
    }
}

/// A webhook for token reviews or access reviews.
#[derive(Clone, Debug)]
pub struct ReviewWebhookOptions {
    /// A kubeconfig; it is reloaded when it or a file that it names changes.
    pub config_file: PathBuf,
    /// The version of the reviews.
    pub version: ReviewVersion,
    /// How long it is remembered that a token is valid or a request is allowed.
    pub accepted_ttl: Duration,
    /// How long any other result is remembered.
    pub refused_ttl: Duration,
}

impl ReviewWebhookOptions {
    /// A webhook whose results are not remembered.
    pub fn new(config_file: PathBuf, version: ReviewVersion) -> Self {
        Self { config_file, version, accepted_ttl: Duration::ZERO, refused_ttl: Duration::ZERO }
    }
}

/// The `status` of a review.
pub(crate) trait Outcome: DeserializeOwned + Send + Sync + 'static {
    /// What the log calls the webhook.
    const WEBHOOK: &'static str;

    fn is_accepted(&self) -> bool;
}

/// Is told of each call: `success`, `error` or `timeout`, and its duration.
pub(crate) type Observer = Box<dyn Fn(&'static str, Duration) + Send + Sync>;

/// The digest of a review, so that no token is kept.
type Key = [u8; 32];

pub(crate) struct Reviewer<T> {
    remote: Arc<Remote>,
    connections: Semaphore,
    observe: Observer,
    state: Mutex<State<T>>,
    logged: Mutex<Option<Instant>>,
}

struct State<T> {
    /// Apart, so that made-up tokens do not displace valid ones.
    accepted: Cache<Arc<T>>,
    refused: Cache<Arc<T>>,
    open: HashMap<Key, watch::Receiver<Option<Arc<T>>>>,
    open_bytes: usize,
}

enum Begun<T> {
    Known(Arc<T>),
    Open(watch::Receiver<Option<Arc<T>>>),
}

impl<T: Outcome> Reviewer<T> {
    pub(crate) fn new(
        dialer: &ServiceDialer,
        options: &ReviewWebhookOptions,
        observe: Observer,
    ) -> Result<Arc<Self>, ConfigError> {
        let (accepted, refused) = (Cache::new(options.accepted_ttl), Cache::new(options.refused_ttl));
        Ok(Arc::new(Self {
            remote: dialer.remote(&options.config_file)?,
            connections: Semaphore::new(CONNECTIONS_MAX),
            observe,
            state: Mutex::new(State { accepted, refused, open: HashMap::new(), open_bytes: 0 }),
            logged: Mutex::new(None),
        }))
    }

    /// `None` if the webhook failed; the log says why. A remembered result is ready at the first poll.
    pub(crate) async fn review(self: &Arc<Self>, review: &Value) -> Option<Arc<T>> {
        let mut open = match self.begin(review.to_string().into()) {
            Ok(Begun::Known(outcome)) => return Some(outcome),
            Ok(Begun::Open(open)) => open,
            Err(reason) => {
                self.failed("error", reason, Duration::ZERO);
                return None;
            }
        };
        open.changed().await.ok()?;
        open.borrow().as_ref().map(Arc::clone)
    }

    fn begin(self: &Arc<Self>, review: Bytes) -> Result<Begun<T>, &'static str> {
        if review.len() > REVIEW_MAX {
            return Err("a review is larger than 256 KiB");
        }
        let mut key = Key::default();
        key.copy_from_slice(digest(&SHA256, &review).as_ref());
        let mut state = self.state.lock();
        if let Some(outcome) = state.accepted.get(&key).or_else(|| state.refused.get(&key)) {
            return Ok(Begun::Known(outcome));
        }
        if let Some(open) = state.open.get(&key) {
            return Ok(Begun::Open(open.clone()));
        }
        let weight = review.len().max(OPEN_WEIGHT_MIN);
        if state.open_bytes + weight > OPEN_BYTES {
            return Err("too many reviews are waiting for it");
        }
        let (result, open) = watch::channel(None);
        state.open_bytes += weight;
        state.open.insert(key, open.clone());
        let this = self.clone();
        tokio::spawn(FutureExt::boxed(async move {
            let outcome = this.call(review).await;
            let mut state = this.state.lock();
            state.open.remove(&key);
            state.open_bytes -= weight;
            if let Some((outcome, bytes)) = outcome {
                let cache = if outcome.is_accepted() { &mut state.accepted } else { &mut state.refused };
                cache.insert(key, outcome.clone(), bytes);
                result.send_replace(Some(outcome));
            }
        }));
        Ok(Begun::Open(open))
    }

    /// With the size of the outcome's text.
    async fn call(&self, review: Bytes) -> Option<(Arc<T>, usize)> {
        let begin = Instant::now();
        match timeout(CALL_TIMEOUT, self.post(review)).await.map(|response| parse::<T>(&response?)) {
            Ok(Ok((outcome, bytes))) => {
                (self.observe)("success", begin.elapsed());
                return Some((Arc::new(outcome), bytes));
            }
            Ok(Err(reason)) => self.failed("error", &reason, begin.elapsed()),
            Err(_) => self.failed("timeout", "it did not respond in time", begin.elapsed()),
        }
        None
    }

    async fn post(&self, review: Bytes) -> Result<Bytes, String> {
        let _connection = self.connections.acquire().await;
        for pause in PAUSES {
            match self.remote.post(review.clone()).await {
                Err(failure) if failure.is_transient => {}
                result => return result.map_err(|failure| failure.message),
            }
            sleep(pause).await;
        }
        self.remote.post(review).await.map_err(|failure| failure.message)
    }

    fn failed(&self, result: &'static str, reason: &str, took: Duration) {
        (self.observe)(result, took);
        let mut logged = self.logged.lock();
        if logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            *logged = Some(Instant::now());
            let webhook = T::WEBHOOK;
            tracing::error!(error = reason, "the {webhook} webhook failed: requests that depend on it are refused");
        }
    }
}

#[derive(Deserialize)]
struct Envelope<'a> {
    #[serde(borrow)]
    status: Option<&'a RawValue>,
}

fn parse<T: Outcome>(response: &[u8]) -> Result<(T, usize), String> {
    // The parser's message could quote a token.
    let malformed = |_: serde_json::Error| "its response is not a review in JSON".to_owned();
    let envelope: Envelope<'_> = serde_json::from_slice(response).map_err(malformed)?;
    let status = envelope.status.map_or("{}", RawValue::get);
    Ok((serde_json::from_str(status).map_err(malformed)?, status.len()))
}

/// All entries last equally long, so the oldest is the first to expire, and the first to make room.
struct Cache<V> {
    ttl: Duration,
    entries: HashMap<Key, V>,
    order: VecDeque<(Key, Instant, usize)>,
    bytes: usize,
}

impl<V: Clone> Cache<V> {
    fn new(ttl: Duration) -> Self {
        Self { ttl, entries: HashMap::new(), order: VecDeque::new(), bytes: 0 }
    }

    fn get(&mut self, key: &Key) -> Option<V> {
        self.trim();
        self.entries.get(key).cloned()
    }

    /// For a key that it does not have.
    fn insert(&mut self, key: Key, value: V, bytes: usize) {
        let weight = bytes.max(CACHED_WEIGHT_MIN);
        self.entries.insert(key, value);
        self.order.push_back((key, Instant::now(), weight));
        self.bytes += weight;
        self.trim();
    }

    fn trim(&mut self) {
        while let Some(&(key, since, weight)) = self.order.front()
            && (self.bytes > CACHE_BYTES || since.elapsed() >= self.ttl)
        {
            self.order.pop_front();
            self.entries.remove(&key);
            self.bytes -= weight;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_cache_is_bounded_in_time_and_size() {
        let mut cache = Cache::new(Duration::from_secs(10));
        cache.insert([1; 32], 1, CACHE_BYTES / 2);
        tokio::time::advance(Duration::from_secs(6)).await;
        cache.insert([2; 32], 2, CACHE_BYTES / 2);
        assert_eq!((cache.get(&[1; 32]), cache.get(&[2; 32])), (Some(1), Some(2)));
        tokio::time::advance(Duration::from_secs(4)).await;
        assert_eq!((cache.get(&[1; 32]), cache.get(&[2; 32])), (None, Some(2)));
        cache.insert([3; 32], 3, CACHE_BYTES / 2);
        cache.insert([4; 32], 4, 0);
        assert_eq!([2, 3, 4].map(|key| cache.get(&[key; 32])), [None, Some(3), Some(4)]);

        let mut never = Cache::new(Duration::ZERO);
        never.insert([1; 32], 1, 0);
        assert_eq!(never.get(&[1; 32]), None);
    }
}
