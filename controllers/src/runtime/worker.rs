//! The worker loop of one controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::{back_off::BackOff, env::InjectedBug};
use client::{EventRecorder, Key, Resource, WorkQueue, panics};
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{Instrument as _, Span};

use super::Acting;
use super::apply_plan::{Applied, apply_plan};
use super::churn::{self, Churn, Pause};
use super::expectations::Expectations;
use super::metrics::QueueMetrics;
use super::repeats::Repeats;
use crate::framework::plan::{Plan, warning};
use crate::framework::{Context, Controller, Failures, Item};

/// A local cache shows a write within a few milliseconds.
const RECHECK: Duration = Duration::from_millis(10);
/// Whoever waits for a time of day looks at the clock again this often: it may be set meanwhile.
const LOOK_AGAIN: Duration = Duration::from_secs(60);

/// After a reconcile that took longer than this, its namespace waits for as long again, but at most for [`REST_MAX`].
const SLOW: Duration = Duration::from_millis(100);
const REST_MAX: Duration = Duration::from_secs(5);
/// After a 403, changes of other objects shorten a key's back-off to this at most.
const FORBIDDEN_HOLD: Duration = Duration::from_secs(1);

/// A queue in which namespaces take turns.
pub(super) fn queue(controller: &Controller) -> WorkQueue<Item> {
    WorkQueue::fair(BackOff::default(), |item| item.key.namespace.clone(), controller.workers)
}

/// Names the controller and its object in all that is logged during a reconcile, at any level.
pub(super) fn log_span(controller: &str, resource: &Resource, key: &Key) -> Span {
    // Some kinds allow control characters in names, and terminals escape only fields that are strings.
    tracing::error_span!("reconcile", controller, %resource, object = key.to_string())
}

/// A key is not reconciled before this time, unless its object changes.
struct Hold {
    until: Instant,
    revision: Option<i64>,
}

/// What a worker remembers of a key between two reconciles.
#[derive(Default)]
struct Memory {
    failures: Failures,
    churn: Churn,
    repeats: Repeats,
}

impl Memory {
    fn is_idle(&self) -> bool {
        self.failures.is_empty() && self.churn.is_idle() && self.repeats.is_idle()
    }
}

pub(super) struct Runner {
    controller: &'static Controller,
    acting: Arc<Acting>,
    queue: WorkQueue<Item>,
    recorder: EventRecorder,
    expectations: Expectations,
    metrics: QueueMetrics,
    memories: Mutex<BTreeMap<Item, Memory>>,
    holds: Mutex<BTreeMap<Item, Hold>>,
}

impl Runner {
    pub(super) fn new(
        controller: &'static Controller,
        acting: Arc<Acting>,
        queue: WorkQueue<Item>,
        recorder: EventRecorder,
    ) -> Self {
        Self {
            controller,
            acting,
            queue,
            recorder,
            expectations: Expectations::default(),
            metrics: QueueMetrics::new(controller.name),
            memories: Mutex::default(),
            holds: Mutex::default(),
        }
    }

    /// Works until a worker breaks.
    pub(super) async fn run(self) {
        for watch in self.controller.watches {
            if let Some(resource) = &watch.resource {
                self.acting.await_first_state(resource).await;
            }
        }
        // One more than a namespace can occupy. A controller with a single worker relies on having no other.
        let workers = self.controller.workers + usize::from(self.controller.workers > 1);
        let runner = Arc::new(self);
        let mut tasks = JoinSet::new();
        for _ in 0..workers {
            let runner = runner.clone();
            tasks.spawn(async move { runner.work().await }.boxed());
        }
        tasks.spawn(runner.clone().forget_idle_keys().boxed());
        if let Some(Err(error)) = tasks.join_next().await {
            tracing::error!(controller = runner.controller.name, %error, "a worker failed");
        }
    }

    async fn forget_idle_keys(self: Arc<Self>) {
        loop {
            tokio::time::sleep(LOOK_AGAIN).await;
            self.memories.lock().retain(|_, memory| !memory.is_idle());
        }
    }

    async fn work(&self) {
        loop {
            let (item, waited) = self.queue.get_timed().await;
            let began = self.metrics.begin(waited, || self.queue.len());
            let forgets = self.acting.env.has(InjectedBug::ForgetOwnWrites);
            let span = log_span(self.controller.name, &item.resource, &item.key);
            let rest = self.memories.lock().get(&item).and_then(|memory| memory.repeats.rest());
            if let Some(left) = rest.or_else(|| self.held_for(&item)) {
                self.queue.add_after(item.clone(), left);
            } else if forgets || span.in_scope(|| self.expectations.met(&item, &self.acting.caches)) {
                self.look_or_set_aside(&item).instrument(span).await;
            } else {
                self.queue.add_after(item.clone(), RECHECK);
            }
            self.metrics.end(began);
            self.queue.done(&item);
            // A reconcile can take milliseconds, and these threads also run the other controllers and the caches.
            tokio::task::yield_now().await;
        }
    }

    fn revision(&self, item: &Item) -> Option<i64> {
        self.acting.caches.get(&item.resource, &item.key).map(|entry| entry.object.revision())
    }

    fn hold(&self, item: &Item, revision: Option<i64>, duration: Duration) {
        self.holds.lock().insert(item.clone(), Hold { until: Instant::now() + duration, revision });
    }

    fn held_for(&self, item: &Item) -> Option<Duration> {
        let hold = self.holds.lock().remove(item).filter(|hold| hold.revision == self.revision(item))?;
        let left = hold.until.checked_duration_since(Instant::now()).filter(|left| !left.is_zero())?;
        self.holds.lock().insert(item.clone(), hold);
        Some(left)
    }

    /// A reconcile is pure, so a panic leaves nothing half changed. Its cause may be another object, so the key is tried again later.
    async fn look_or_set_aside(&self, item: &Item) {
        let entry = self.acting.caches.get(&item.resource, &item.key);
        if panics::catch_async(self.look(item)).await.is_none() {
            entry.iter().for_each(|entry| panics::report(self.controller.component, &entry.object));
            self.hold(item, entry.map(|entry| entry.object.revision()), LOOK_AGAIN);
            self.queue.add_after(item.clone(), LOOK_AGAIN);
        }
    }

    async fn look(&self, item: &Item) {
        let mut memory = self.memories.lock().remove(item).unwrap_or_default();
        let last_failures = std::mem::take(&mut memory.failures);
        let pause = memory.churn.observe(item, &self.acting.caches);
        let plan = self.reconcile(item, last_failures.clone());
        let wake_after = plan.wake_after;

        let applied = apply_plan(&self.acting, &self.recorder, plan, pause.as_ref().map(|pause| &pause.failure)).await;
        let Applied { expected, created, fingerprints, failures, unreported, retry_after, .. } = applied;
        if let Some((verb, refusal)) = unreported
            && let Some(entry) = self.acting.caches.get(&item.resource, &item.key)
        {
            let about = self.acting.caches.reference(&item.resource, &entry);
            self.recorder.record(warning(&about, verb.failure_reason(), refusal.message));
        }

        memory.churn.record(created, &expected);
        if fingerprints.is_some_and(|fingerprints| memory.repeats.record(fingerprints)) {
            tracing::warn!("slowing down, because a webhook or another controller keeps undoing the same writes");
        }
        self.expectations.add(item, expected);

        // A deadline also passes while writes are refused, but a plan that asks to go on at once must not spin.
        let soonest = if failures.is_empty() { Duration::ZERO } else { FORBIDDEN_HOLD };
        if let Some(after) = wake_after {
            self.queue.add_after(item.clone(), after.clamp(soonest, LOOK_AGAIN));
        }

        let is_paused = |failures: &Failures| failures.iter().any(|failure| failure.reason == churn::REASON);
        if let Some(Pause { left, event, .. }) = pause.filter(|_| is_paused(&failures)) {
            self.queue.add_after(item.clone(), left);
            if !is_paused(&last_failures) {
                self.recorder.record(event);
            }
        }
        if failures.iter().any(|failure| failure.reason != churn::REASON) {
            self.retry(item, &failures, retry_after);
        } else {
            self.queue.forget(item);
            // A status may have to tell of a failure, or cease to.
            if failures.is_empty() != last_failures.is_empty() {
                self.queue.add(item.clone());
            }
        }

        memory.failures = failures;
        if !memory.is_idle() {
            self.memories.lock().insert(item.clone(), memory);
        }
    }

    fn reconcile(&self, item: &Item, last_failures: Failures) -> Plan {
        let acting = &self.acting;
        let context = Context {
            caches: &acting.caches,
            env: &acting.env,
            now: acting.clock.now(),
            instant: Instant::now(),
            watching_since: *acting.watching_since.lock(),
            seed: acting.env.random(),
            last_failures,
        };
        let plan = (self.controller.reconcile)(&context, item).unwrap_or_default();
        let took = context.instant.elapsed();
        // The keys without a namespace, and the shared proxy's, work for everybody.
        if took > SLOW && !["", "kube-system"].contains(&&*item.key.namespace) {
            self.queue.pause_namespace(item, took.min(REST_MAX));
        }
        plan
    }

    fn retry(&self, item: &Item, failures: &Failures, retry_after: Option<Duration>) {
        self.metrics.retry();
        let again = self.queue.add_rate_limited(item.clone());
        match retry_after {
            // Nodes and volumes write in many namespaces, and must not all wait for one.
            Some(wait) if item.key.namespace.is_empty() => self.hold(item, self.revision(item), wait),
            Some(wait) => self.queue.pause_namespace(item, wait),
            None if failures.iter().any(|failure| failure.reason == "Forbidden") => {
                self.hold(item, self.revision(item), again.min(FORBIDDEN_HOLD));
            }
            None => {}
        }

        for failure in failures.iter() {
            tracing::debug!(%failure, ?again, "a plan failed");
        }
    }
}

#[cfg(test)]
mod loop_tests;

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use kube::client::Body;
    use serde_json::{Value, json};

    use super::*;
    use crate::framework::caches::resources::{NODES, PODS};
    use crate::framework::plan::{Action, Precondition};
    use crate::testing::{parse_item, see};

    const IDLE: Controller =
        Controller { name: "test", component: "test", workers: 1, watches: &[], reconcile: |_, _| None };

    /// Runs a controller against a server that responds by the request's target. A `code` in a response is its status.
    fn start(controller: &'static Controller, respond: fn(String) -> Value) -> (Arc<Acting>, WorkQueue<Item>) {
        let server = tower::service_fn(move |request: http::Request<Body>| {
            let body = respond(request.uri().to_string());
            let response =
                http::Response::builder().status(u16::try_from(body["code"].as_u64().unwrap_or(200)).unwrap());
            std::future::ready(Ok::<_, Infallible>(response.body(Body::from(body.to_string().into_bytes())).unwrap()))
        });
        let acting = Arc::new(Acting::with_client(kube::Client::new(server, "default")));
        let queue = queue(controller);
        tokio::spawn(
            Runner::new(controller, acting.clone(), queue.clone(), EventRecorder::new("test", "host").0).run(),
        );
        (acting, queue)
    }

    /// Wakes the keys a thousand times in ten seconds.
    async fn keep_waking(queue: &WorkQueue<Item>, items: &[&str]) {
        for _ in 0..1000 {
            items.iter().for_each(|item| queue.add(parse_item(item)));
            tokio::time::sleep(RECHECK).await;
        }
    }

    #[tokio::test]
    async fn other_tasks_run_between_the_reconciles_of_a_long_queue() {
        const KEYS: usize = 500;
        static RECONCILES: AtomicUsize = AtomicUsize::new(0);
        static COUNTING: Controller = Controller {
            name: "counting",
            component: "counting",
            workers: 1,
            watches: &[],
            reconcile: |_, _| {
                RECONCILES.fetch_add(1, Ordering::Relaxed);
                None
            },
        };
        let (_, queue) = start(&COUNTING, |_| json!({}));
        (0..KEYS).for_each(|number| queue.add(Item::new(NODES, Key::new("", number.to_string()))));
        let other = tokio::spawn(async {
            let mut seen = 0;
            while seen < KEYS {
                tokio::task::yield_now().await;
                let before = std::mem::replace(&mut seen, RECONCILES.load(Ordering::Relaxed));
                assert!(seen - before <= 2, "{} reconciles in a row", seen - before);
            }
        });
        other.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn an_object_that_makes_its_controller_panic_is_set_aside_until_it_changes() {
        static PANICS: AtomicUsize = AtomicUsize::new(0);
        static BROKEN: Controller =
            Controller { reconcile: |_, _| panic!("bug {}", PANICS.fetch_add(1, Ordering::Relaxed)), ..IDLE };
        let (acting, queue) = start(&BROKEN, |_| json!({}));
        for version in 1..=2_u8 {
            let metadata = json!({"name": "odd", "namespace": "a", "resourceVersion": version.to_string()});
            see(&acting.caches, json!({"apiVersion": "v1", "kind": "ReplicationController", "metadata": metadata}));
            keep_waking(&queue, &["replicationcontrollers a/odd"]).await;
            assert_eq!(PANICS.load(Ordering::Relaxed), usize::from(version));
            assert!(client::decode::counts().contains(&("ReplicationController".to_owned(), version.into())));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn refused_and_throttled_namespaces_back_off_however_often_they_are_woken() {
        static REQUESTS: Mutex<Vec<u16>> = Mutex::new(Vec::new());
        static CREATING: Controller = Controller {
            reconcile: |context, item| {
                let metadata = json!({"namespace": &*item.key.namespace, "name": context.seed.to_string()});
                let (mut plan, body) = (Plan::default(), json!({"metadata": metadata}));
                let create = |_| Action::Create { resource: PODS, body: body.clone() };
                plan.together((0..item.key.name.parse::<u16>().unwrap()).map(create));
                Some(plan)
            },
            ..IDLE
        };
        let (_, queue) = start(&CREATING, |target| {
            let code: u16 = target.split('/').nth(4).unwrap().parse().unwrap();
            REQUESTS.lock().push(code);
            let reason = if code == 403 { "Forbidden" } else { "" };
            json!({"code": code, "reason": reason, "details": {"retryAfterSeconds": 6}})
        });
        keep_waking(&queue, &["jobs 200/1", "jobs 403/1", "jobs 429/500", "jobs 429/400"]).await;
        let count = |code| REQUESTS.lock().iter().filter(|seen| **seen == code).count();
        assert_eq!([200, 403, 429].map(count), [1000, 16, 32]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_timer_of_a_refused_plan_neither_stops_nor_spins() {
        static RECONCILES: AtomicUsize = AtomicUsize::new(0);
        static WAKING: Controller = Controller {
            reconcile: |_, item| {
                RECONCILES.fetch_add(1, Ordering::Relaxed);
                let mut plan = Plan::wait(Duration::ZERO);
                plan.request(Action::patch(PODS, item.key.clone(), json!({})));
                Some(plan)
            },
            ..IDLE
        };
        let (_, queue) = start(&WAKING, |_| json!({"code": 422, "reason": "Invalid"}));
        queue.add(parse_item("pods a/web"));
        tokio::time::sleep(LOOK_AGAIN).await;
        assert!((60..70).contains(&RECONCILES.load(Ordering::Relaxed)), "{RECONCILES:?}");
    }

    #[tokio::test]
    async fn a_log_line_names_its_controller_and_object() {
        static LOGGING: Controller = Controller {
            reconcile: |_, _| {
                tracing::warn!("it is odd");
                None
            },
            ..IDLE
        };
        let logs = ::testing::logs::Logs::capture("warn");
        let (_, queue) = start(&LOGGING, |_| json!({}));
        queue.add(Item::new(PODS, Key::new("a", "web")));

        let limit = Duration::from_secs(60);
        let spans = ::testing::eventually(limit, async || logs.spans_of("it is odd").ok_or("no line")).await;
        assert_eq!(spans, json!([{"name": "reconcile", "controller": "test", "resource": "pods", "object": "a/web"}]));
    }

    #[tokio::test]
    async fn a_confirmation_reads_all_pages() {
        let (acting, _) = start(&IDLE, |target| match target.ends_with("?limit=100&continue=next") {
            false => json!({"metadata": {"continue": "next"}, "items": [{}]}),
            true => json!({"items": [{"metadata": {"name": "user"}}]}),
        });
        let (mut plan, key) = (Plan::default(), Key::new("a", "claim"));
        plan.request(Action::Confirm(Precondition::Unused {
            key,
            by: PODS,
            uses: |pod, _| pod["metadata"].is_object(),
        }));
        let applied = apply_plan(&acting, &EventRecorder::new("test", "host").0, plan, None).await;
        assert_eq!(applied.failures.iter().next().unwrap().message, "a/claim is used by pods user");
    }
}
