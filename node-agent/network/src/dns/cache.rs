//! Keeps the responses of other servers, and lets equal queries share one wait.
//!
//! A pod decides nothing about an entry but its key. The query is made here, with a random ID, and a response is kept whole under
//! its own question, so none of its records answers another.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use corefile::Forward;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData, RecordType};
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::metrics;

/// Both generations together.
const BYTES_MAX: usize = 4 << 20;
/// What an entry takes beside its response: its slot in a table that may be half empty, and a long name.
const ENTRY_BYTES: usize = 400;
/// Home routers deny their own names without the SOA record that says for how long.
const DENIAL_SECONDS: u32 = 5;

/// All that a response depends on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Key {
    pub(super) name: Name,
    pub(super) kind: RecordType,
    pub(super) class: DNSClass,
    pub(super) is_dnssec_ok: bool,
    pub(super) is_checking_disabled: bool,
    pub(super) forward: Arc<Forward>,
    pub(super) seconds_max: u32,
}

/// A response, which is much smaller as it came than decoded.
#[derive(Clone)]
pub(super) struct Response {
    bytes: Arc<[u8]>,
    /// `None` if it is not kept.
    end: Option<Instant>,
}

/// Why there is no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    Silence,
    /// The server does not understand the query, or this one not the response.
    Misunderstanding,
}

type Wait = Arc<OnceCell<Result<Response, Failure>>>;

#[derive(Default)]
pub(super) struct Cache {
    generations: Mutex<Generations>,
    waits: Mutex<HashMap<Key, Wait>>,
}

/// When the young one is full, the old one is dropped. What is used moves to the young one, and so stays.
#[derive(Default)]
struct Generations {
    young: HashMap<Key, Response>,
    young_bytes: usize,
    old: HashMap<Key, Response>,
}

/// Ends a wait also when its queries are cancelled.
struct Waiter<'a> {
    cache: &'a Cache,
    key: &'a Key,
    wait: Wait,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut waits = self.cache.waits.lock();
        let wait = std::mem::take(&mut self.wait);
        let is_over = wait.initialized() || Arc::strong_count(&wait) <= 2;
        if is_over && waits.get(self.key).is_some_and(|known| Arc::ptr_eq(known, &wait)) {
            waits.remove(self.key);
        }
    }
}

impl Response {
    /// `message` is the decoded form of `bytes`.
    pub(super) fn new(bytes: Vec<u8>, message: &Message, key: &Key, now: Instant) -> Self {
        let seconds = lifetime(message).min(key.seconds_max);
        Self { bytes: bytes.into(), end: (seconds > 0).then(|| now + Duration::from_secs(seconds.into())) }
    }

    /// No TTL in it reaches beyond the end of the entry.
    pub(super) fn message(&self, now: Instant) -> Option<Message> {
        let mut message = Message::from_vec(&self.bytes).ok()?;
        if let Some(end) = self.end {
            let left = u32::try_from(end.saturating_duration_since(now).as_millis().div_ceil(1000)).ok()?;
            let records = message.answers.iter_mut().chain(&mut message.authorities).chain(&mut message.additionals);
            records.for_each(|record| record.ttl = record.ttl.min(left));
        }
        Some(message)
    }

    fn size(&self) -> usize {
        ENTRY_BYTES + self.bytes.len()
    }
}

/// For how many seconds a response holds. A failure is never kept.
fn lifetime(message: &Message) -> u32 {
    let metadata = &message.metadata;
    if metadata.truncation || !matches!(metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain) {
        return 0;
    }
    let seconds = message.all_sections().map(|record| match &record.data {
        RData::SOA(soa) => record.ttl.min(soa.minimum),
        _ => record.ttl,
    });
    let has_soa = message.authorities.iter().any(|record| record.record_type() == RecordType::SOA);
    let is_denial = message.answers.is_empty() || metadata.response_code == ResponseCode::NXDomain;
    seconds.chain((is_denial && !has_soa).then_some(DENIAL_SECONDS)).min().unwrap_or(0)
}

impl Cache {
    pub(super) fn get(&self, key: &Key, now: Instant) -> Option<Response> {
        let mut generations = self.generations.lock();
        let is_fresh = |response: &Response| response.end.is_some_and(|end| now < end);
        let found = generations.young.get(key).cloned().filter(is_fresh).or_else(|| {
            let response = generations.old.remove(key).filter(is_fresh)?;
            generations.insert(key.clone(), response.clone());
            Some(response)
        });
        metrics::update(|it| *if found.is_some() { &mut it.cache_hits } else { &mut it.cache_misses } += 1);
        found
    }

    /// Awaits `ask` and keeps the response, unless an equal query is on its way.
    pub(super) async fn fill(
        &self,
        key: &Key,
        ask: impl Future<Output = Result<Response, Failure>>,
    ) -> Result<Response, Failure> {
        let wait = self.waits.lock().entry(key.clone()).or_default().clone();
        let waiter = Waiter { cache: self, key, wait };
        let ask_and_keep = || async {
            let response = ask.await?;
            if response.end.is_some() {
                self.generations.lock().insert(key.clone(), response.clone());
            }
            Ok(response)
        };
        waiter.wait.get_or_init(ask_and_keep).await.clone()
    }
}

impl Generations {
    fn insert(&mut self, key: Key, response: Response) {
        self.young_bytes -= self.young.remove(&key).map_or(0, |former| former.size());
        if self.young_bytes + response.size() > BYTES_MAX / 2 {
            (self.old, self.young_bytes) = (std::mem::take(&mut self.young), 0);
        }
        self.young_bytes += response.size();
        self.young.insert(key, response);
        metrics::update(|figures| figures.cache_entries = self.young.len() + self.old.len());
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use hickory_proto::op::OpCode;
    use hickory_proto::rr::Record;
    use hickory_proto::rr::rdata::{A, SOA};

    use super::*;

    fn key(name: &str) -> Key {
        Key {
            name: Name::from_ascii(name).unwrap(),
            kind: RecordType::A,
            class: DNSClass::IN,
            is_dnssec_ok: false,
            is_checking_disabled: false,
            forward: Arc::default(),
            seconds_max: 30,
        }
    }

    fn response(code: ResponseCode, address_ttl: Option<u32>, soa_minimum: Option<u32>, now: Instant) -> Response {
        let mut message = Message::error_msg(1, OpCode::Query, code);
        let record = |ttl, data| Record::from_rdata(Name::root(), ttl, data);
        message.add_answers(address_ttl.map(|ttl| record(ttl, RData::A(A([192, 0, 2, 1].into())))));
        let soa = |minimum| RData::SOA(SOA::new(Name::root(), Name::root(), 1, 1, 1, 1, minimum));
        message.add_authorities(soa_minimum.map(|minimum| record(900, soa(minimum))));
        Response::new(message.to_vec().unwrap(), &message, &key("a."), now)
    }

    fn put(cache: &Cache, name: &str, response: &Response) {
        cache.fill(&key(name), async { Ok(response.clone()) }).now_or_never().unwrap().ok();
    }

    #[test]
    fn a_response_is_kept_as_long_as_it_and_the_block_allow() {
        let now = Instant::now();
        let after = |seconds| now + Duration::from_secs(seconds);
        for (code, address_ttl, soa_minimum, seconds) in [
            (ResponseCode::NoError, Some(300), None, 30),
            (ResponseCode::NoError, Some(7), None, 7),
            (ResponseCode::NoError, Some(0), None, 0),
            (ResponseCode::NoError, None, Some(9), 9),
            (ResponseCode::NXDomain, None, Some(600), 30),
            (ResponseCode::NXDomain, None, None, 5),
            (ResponseCode::ServFail, None, Some(600), 0),
        ] {
            let cache = Cache::default();
            put(&cache, "a.", &response(code, address_ttl, soa_minimum, now));
            if let Some(last) = u64::checked_sub(seconds, 1).map(after) {
                let message = cache.get(&key("A."), last).unwrap().message(last).unwrap();
                assert!(message.all_sections().all(|record| record.ttl == 1), "{message}");
            }
            assert!(cache.get(&key("a."), after(seconds)).is_none(), "{code} {seconds}");
        }
    }

    #[test]
    fn a_flood_of_names_is_bounded_and_displaces_none_that_is_in_use() {
        let (cache, now) = (Cache::default(), Instant::now());
        let response = response(ResponseCode::NoError, Some(300), None, now);
        put(&cache, "used.", &response);
        for number in 0..30_000 {
            put(&cache, &format!("n{number}."), &response);
            assert!(number % 1000 != 0 || cache.get(&key("used."), now).is_some());
        }
        let generations = cache.generations.lock();
        assert!((generations.young.len() + generations.old.len()) * response.size() <= BYTES_MAX);
        assert!(cache.waits.lock().is_empty());
    }

    #[test]
    fn equal_queries_share_a_wait_which_ends_with_the_last() {
        let (cache, key) = (Cache::default(), key("a."));
        let mut first = cache.fill(&key, std::future::pending()).boxed();
        let mut second = cache.fill(&key, async { Err(Failure::Silence) }).boxed();
        assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
        drop(second);
        assert_eq!(cache.waits.lock().len(), 1);
        drop(first);
        assert!(cache.waits.lock().is_empty());
    }
}
