//! Records core/v1 Events.
//!
//! Recording never blocks and never fails, because Events are best-effort. A repeated Event increments the count of the
//! first. As in Kubernetes, each object is rate-limited to a burst and then one Event every five minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use apimachinery::env::Env;
use futures_util::future::join_all;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event as StoredEvent, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::Resource as _;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A rolling update of a thousand pods fits; more is dropped rather than kept in memory.
const QUEUE_EVENTS_MAX: usize = 1024;
/// As upstream's correlator; the oldest are forgotten first.
const REMEMBERED_MAX: usize = 4096;
/// So many waiting Events are looked at together, and those of different objects are written at the same time.
const BATCH_MAX: usize = 32;
/// A write is tried this often while no master completes it, which outlasts a failover.
const ATTEMPTS: usize = 5;
const RETRY: Duration = Duration::from_secs(1);
/// A message may quote an object.
const MESSAGE_BYTES_MAX: usize = 16 << 10;
/// Most Events are normal and never repeated. They are remembered for this long, and others for as long as they are stored.
const SINGLE_REMEMBERED: Duration = Duration::from_secs(600);
const STORED: Duration = Duration::from_secs(3600);
const SWEEP_PERIOD: Duration = Duration::from_secs(60);
const BURST: f64 = 25.0;
const REFILL: Duration = Duration::from_secs(300);

/// What Events about an object in a namespace refer to.
pub fn subject(api_version: &str, kind: &str, namespace: &str, name: &str, uid: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some(api_version.to_owned()),
        kind: Some(kind.to_owned()),
        namespace: Some(namespace.to_owned()),
        name: Some(name.to_owned()),
        uid: Some(uid.to_owned()),
        ..ObjectReference::default()
    }
}

/// Whether an Event is good or bad news.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// As it should be.
    Normal,
    /// Someone should look.
    Warning,
}

impl Severity {
    /// The value of `type`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Normal => "Normal",
            Self::Warning => "Warning",
        }
    }
}

/// An Event to record. The writer adds its name, source, times and count.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    /// What it is about.
    pub about: ObjectReference,
    /// Good or bad.
    pub severity: Severity,
    /// In CamelCase, for machines.
    pub reason: String,
    /// A sentence, for people.
    pub message: String,
}

impl Event {
    /// An Event of the type `Warning`.
    pub fn warning(about: ObjectReference, reason: &str, message: String) -> Self {
        Self { about, severity: Severity::Warning, reason: reason.to_owned(), message }
    }
}

/// The cheap handle components hold.
#[derive(Clone)]
pub struct EventRecorder {
    sender: mpsc::Sender<(Instant, Event)>,
}

/// Writes what the recorders have queued. Its owner runs it.
pub struct EventWriter {
    events: mpsc::Receiver<(Instant, Event)>,
    component: String,
    host: String,
    env: Env,
    remembered: BTreeMap<Identity, Remembered>,
    buckets: BTreeMap<String, Bucket>,
    /// The time of the latest Event. Names are made from it, and sort in the order of recording.
    latest: Timestamp,
    swept: Instant,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    uid: String,
    object: String,
    severity: Severity,
    reason: String,
    message_hash: u64,
}

struct Remembered {
    name: String,
    count: i32,
    last: Instant,
}

struct Bucket {
    tokens: f64,
    filled: Instant,
}

/// What an Event about a node refers to. As in Kubernetes the UID is the name, by which `kubectl describe node` finds it.
pub fn node_reference(name: &str) -> ObjectReference {
    let name = Some(name.to_owned());
    ObjectReference { kind: Some("Node".to_owned()), uid: name.clone(), name, ..ObjectReference::default() }
}

impl EventRecorder {
    /// A recorder and the writer behind it. `component` is the source (`deployment-controller`), `host` where it runs.
    pub fn new(component: &str, host: &str) -> (Self, EventWriter) {
        let (sender, events) = mpsc::channel(QUEUE_EVENTS_MAX);
        let writer = EventWriter {
            events,
            component: component.to_owned(),
            host: host.to_owned(),
            env: Env::real(),
            remembered: BTreeMap::new(),
            buckets: BTreeMap::new(),
            latest: Timestamp::MIN,
            swept: Instant::now(),
        };
        (Self { sender }, writer)
    }

    /// Queues the Event; drops it when too much is waiting already.
    pub fn record(&self, mut event: Event) {
        if event.message.len() > MESSAGE_BYTES_MAX {
            event.message = format!("{}...", &event.message[..event.message.floor_char_boundary(MESSAGE_BYTES_MAX)]);
        }
        if let Err(error) = self.sender.try_send((Instant::now(), event)) {
            tracing::debug!(%error, "an event was dropped");
        }
    }
}

impl EventWriter {
    /// The same with another time of day.
    #[must_use]
    pub fn with_env(self, env: Env) -> Self {
        Self { env, ..self }
    }

    /// Writes through `client` until `shutdown`, or until all recorders are gone.
    pub async fn run(mut self, client: kube::Client, shutdown: CancellationToken) {
        let writing = async {
            let mut waiting = Vec::new();
            loop {
                if waiting.is_empty() || !self.events.is_empty() {
                    let room = BATCH_MAX - waiting.len();
                    self.events.recv_many(&mut waiting, room).await;
                }
                if waiting.is_empty() {
                    return;
                }
                // An object's Events are written in their order.
                let mut objects = BTreeSet::new();
                let is_first = |(_, event): &mut (Instant, Event)| {
                    objects.insert((event.about.namespace.clone(), event.about.name.clone()))
                };
                self.write(&client, waiting.extract_if(.., is_first).collect()).await;
            }
        };
        shutdown.run_until_cancelled(writing).await;
    }

    async fn write(&mut self, client: &kube::Client, events: Vec<(Instant, Event)>) {
        self.sweep();
        let mut writes = Vec::new();
        for (last, event) in events {
            if self.allowed(&event.about, event.severity, last) {
                let identity = Identity::of(&event);
                let known = self.remembered.get(&identity).map(|it| (it.name.clone(), it.count.saturating_add(1)));
                let stored = self.stored_form(event, last);
                writes.push(async move {
                    let (name, count) = write_or_retry(client, &stored, known).await?;
                    Some((identity, Remembered { name, count, last }))
                });
            }
        }
        for (identity, event) in join_all(writes).await.into_iter().flatten() {
            self.remember(identity, event);
        }
    }

    fn stored_form(&mut self, event: Event, recorded: Instant) -> StoredEvent {
        let now = self.env.now().saturating_sub(recorded.elapsed()).unwrap_or(self.latest);
        self.latest = now.max(self.latest.saturating_add(Duration::from_nanos(1)).unwrap_or(now));
        let namespace = event.about.namespace.as_deref().unwrap_or("default");
        let object = event.about.name.as_deref().unwrap_or_default();
        StoredEvent {
            metadata: ObjectMeta {
                name: Some(format!("{object}.{:x}", self.latest.as_nanosecond())),
                namespace: Some(namespace.to_owned()),
                ..ObjectMeta::default()
            },
            involved_object: event.about,
            reason: Some(event.reason),
            message: Some(event.message),
            type_: Some(event.severity.as_str().to_owned()),
            count: Some(1),
            first_timestamp: Some(Time(now)),
            last_timestamp: Some(Time(now)),
            source: Some(EventSource { component: Some(self.component.clone()), host: Some(self.host.clone()) }),
            reporting_component: Some(self.component.clone()),
            reporting_instance: Some(self.host.clone()),
            ..StoredEvent::default()
        }
    }

    /// Forgets the objects that have had no Event for a while; most of them are gone.
    fn sweep(&mut self) {
        if self.swept.elapsed() < SWEEP_PERIOD {
            return;
        }
        self.swept = Instant::now();
        self.buckets.retain(|_, bucket| bucket.filled.elapsed() < REFILL.mul_f64(BURST - bucket.tokens));
        self.remembered.retain(|identity, event| {
            let is_single = event.count == 1 && identity.severity == Severity::Normal;
            event.last.elapsed() < if is_single { SINGLE_REMEMBERED } else { STORED }
        });
    }

    fn remember(&mut self, identity: Identity, event: Remembered) {
        make_room(&mut self.remembered, |known| known.last);
        self.remembered.insert(identity, event);
    }

    /// An object that is created again under its name gets a new burst, and warnings do not use up that of normal Events.
    fn allowed(&mut self, about: &ObjectReference, severity: Severity, now: Instant) -> bool {
        let key = format!("{} {} {}", identity_of(about), about.uid.as_deref().unwrap_or_default(), severity.as_str());
        make_room(&mut self.buckets, |bucket| bucket.filled);
        let bucket = self.buckets.entry(key).or_insert(Bucket { tokens: BURST, filled: now });
        let gained = now.duration_since(bucket.filled).as_secs_f64() / REFILL.as_secs_f64();
        bucket.tokens = (bucket.tokens + gained).min(BURST);
        bucket.filled = now;
        let allowed = bucket.tokens >= 1.0;
        if allowed {
            bucket.tokens -= 1.0;
        }
        allowed
    }
}

/// Returns the name and the count of the stored Event. Writing twice does no harm, since both are fixed.
async fn write_or_retry(
    client: &kube::Client,
    event: &StoredEvent,
    mut known: Option<(String, i32)>,
) -> Option<(String, i32)> {
    let events = kube::core::Request::new(StoredEvent::url_path(&(), Some(event.metadata.namespace.as_deref()?)));
    for attempt in 0..ATTEMPTS {
        let request = match &known {
            Some((name, count)) => {
                let patch = json!({"count": count, "lastTimestamp": event.last_timestamp});
                events.patch(name, &PatchParams::default(), &Patch::Merge(patch))
            }
            None => events.create(&PostParams::default(), serde_json::to_vec(event).ok()?),
        };
        let mut request = request.ok()?;
        request.extensions_mut().insert(crate::unrepaired::Unrepaired);

        let code = match client.request_text(request).await {
            Ok(_) => 200,
            Err(kube::Error::Api(status)) => status.code,
            Err(_) => 503,
        };
        match code {
            200 => return known.or(Some((event.metadata.name.clone()?, 1))),
            409 if attempt > 0 && known.is_none() => return Some((event.metadata.name.clone()?, 1)),
            // It expired, or its namespace went: begin again.
            404 if known.is_some() => known = None,
            429 | 500.. => tokio::time::sleep(RETRY).await,
            _ => break,
        }
    }
    tracing::debug!(name = event.metadata.name, "an event was not written");
    None
}

/// Drops the older half of a full map, so that the cost of an Event does not grow with the number of Events.
fn make_room<K: Ord, V>(map: &mut BTreeMap<K, V>, used: impl Fn(&V) -> Instant) {
    if map.len() >= REMEMBERED_MAX {
        let mut times: Vec<Instant> = map.values().map(&used).collect();
        let median = *times.select_nth_unstable(REMEMBERED_MAX / 2).1;
        map.retain(|_, value| used(value) > median);
    }
}

impl Identity {
    fn of(event: &Event) -> Self {
        Self {
            uid: event.about.uid.clone().unwrap_or_default(),
            object: identity_of(&event.about),
            severity: event.severity,
            reason: event.reason.clone(),
            message_hash: BuildHasherDefault::<DefaultHasher>::default().hash_one(&event.message),
        }
    }
}

fn identity_of(about: &ObjectReference) -> String {
    let part = |part: &Option<String>| part.clone().unwrap_or_default();
    format!("{} {}/{} {}", part(&about.kind), part(&about.namespace), part(&about.name), part(&about.field_path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_that_complains_endlessly_is_held_to_a_burst() {
        let (_recorder, mut writer) = EventRecorder::new("test", "host");
        let about = ObjectReference { name: Some("web".into()), ..ObjectReference::default() };
        let now = Instant::now();
        let allowed = (0..100).filter(|_| writer.allowed(&about, Severity::Warning, now)).count();
        assert_eq!(allowed, 25);
        assert!(writer.allowed(&about, Severity::Warning, now + REFILL));
        let another = ObjectReference { name: Some("db".into()), ..ObjectReference::default() };
        assert!(writer.allowed(&another, Severity::Warning, now));
        assert!(!writer.allowed(&about, Severity::Warning, now + REFILL));
        assert!(writer.allowed(&about, Severity::Normal, now + REFILL));
        let successor = ObjectReference { uid: Some("new".into()), ..about };
        assert!(writer.allowed(&successor, Severity::Warning, now + REFILL));
    }

    #[test]
    fn a_flood_of_objects_is_not_remembered_and_does_not_reset_a_recent_burst() {
        let (_recorder, mut writer) = EventRecorder::new("test", "host");
        let about = |name: String| ObjectReference { name: Some(name), ..ObjectReference::default() };
        let (begin, mut allowed) = (Instant::now(), 0);
        for index in 0..10_000 {
            let now = begin + Duration::from_millis(index);
            assert!(writer.allowed(&about(index.to_string()), Severity::Normal, now));
            allowed += usize::from(writer.allowed(&about("noisy".into()), Severity::Normal, now));
        }
        assert!(writer.buckets.len() <= REMEMBERED_MAX);
        assert_eq!(allowed, 25);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_master_and_a_failover_lose_no_event_and_keep_each_objects_order() {
        let (begin, (written, mut stored)) = (Instant::now(), mpsc::channel(100));
        let master = tower::service_fn(move |request: http::Request<kube::client::Body>| {
            let written = written.clone();
            async move {
                tokio::time::sleep(Duration::from_secs(1)).await;
                if begin.elapsed() < Duration::from_secs(2) {
                    return Err(std::io::Error::other("no master"));
                }
                let body = request.into_body().collect_bytes().await.unwrap();
                written.try_send(serde_json::from_slice::<StoredEvent>(&body).unwrap()).unwrap();
                Ok(http::Response::new(kube::client::Body::from(body)))
            }
        });
        let (recorder, writer) = EventRecorder::new("test", "host");
        for (pod, reason) in (0..50).flat_map(|pod| [(pod, "Created"), (pod, "Started")]) {
            let about = ObjectReference { name: Some(format!("p{pod}")), ..ObjectReference::default() };
            recorder.record(Event { about, severity: Severity::Normal, reason: reason.into(), message: String::new() });
        }
        drop(recorder);
        writer.run(kube::Client::new(master, "default"), CancellationToken::new()).await;
        let mut reasons = BTreeMap::<_, Vec<String>>::new();
        while let Ok(event) = stored.try_recv() {
            reasons.entry(event.involved_object.name).or_default().extend(event.reason);
        }
        assert_eq!(Vec::from_iter(reasons.into_values()), vec![["Created", "Started"]; 50]);
        assert!(begin.elapsed() < Duration::from_secs(15), "in simulated time; one by one takes 100 s");
    }

    #[tokio::test]
    async fn what_does_not_fit_in_the_queue_is_dropped() {
        let (recorder, writer) = EventRecorder::new("test", "host");
        for _ in 0..QUEUE_EVENTS_MAX + 10 {
            recorder.record(Event {
                about: ObjectReference::default(),
                severity: Severity::Normal,
                reason: "Tested".into(),
                message: "it was".into(),
            });
        }
        assert_eq!(writer.events.len(), QUEUE_EVENTS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn long_messages_are_cut_and_quiet_objects_are_forgotten() {
        let (recorder, mut writer) = EventRecorder::new("test", "host");
        let (reason, message) = ("Long".to_owned(), "€".repeat(MESSAGE_BYTES_MAX));
        recorder.record(Event { about: node_reference("a"), severity: Severity::Normal, reason, message });
        let (last, event) = writer.events.recv().await.unwrap();
        assert_eq!(event.message.len(), MESSAGE_BYTES_MAX + 2);
        assert!(writer.allowed(&event.about, event.severity, last));
        writer.remember(Identity::of(&event), Remembered { name: String::new(), count: 1, last });
        for (wait, kept) in [(SWEEP_PERIOD, 1), (SINGLE_REMEMBERED, 0)] {
            tokio::time::advance(wait).await;
            writer.sweep();
            assert_eq!((writer.buckets.len(), writer.remembered.len()), (kept, kept));
        }
    }
}
