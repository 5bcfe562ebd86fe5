//! The worker loop of one controller.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use apimachinery::env::Planted;
use client::{EventRecorder, WorkQueue};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::apply_plan::apply_plan;
use super::expectations::Expectations;
use super::metrics::QueueMetrics;
use super::{Acting, CATCH_UP};
use crate::framework::plan::Plan;
use crate::framework::{Context, Controller, Failure, Item};

/// A local cache shows a write within a few milliseconds.
const RECHECK: Duration = Duration::from_millis(10);
/// Whoever waits for a time of day looks at the clock again this often: it may be set meanwhile.
const LOOK_AGAIN: Duration = Duration::from_secs(60);

pub(super) struct Runner {
    controller: &'static Controller,
    acting: Arc<Acting>,
    queue: WorkQueue<Item>,
    recorder: EventRecorder,
    expectations: Expectations,
    metrics: QueueMetrics,
    failures: Mutex<BTreeMap<Item, Failure>>,
}

impl Runner {
    pub(super) fn new(
        controller: &'static Controller,
        acting: Arc<Acting>,
        queue: WorkQueue<Item>,
        recorder: EventRecorder,
    ) -> Self {
        let (expectations, failures) = (Expectations::default(), Mutex::default());
        Self {
            controller,
            acting,
            queue,
            recorder,
            expectations,
            metrics: QueueMetrics::new(controller.name),
            failures,
        }
    }

    /// Works until a worker breaks.
    pub(super) async fn run(self) {
        for watch in self.controller.watches {
            if let Some(resource) = &watch.resource {
                let cache = self.acting.caches.of(resource);
                cache.synced().await;
                // A first list that ends after the term began may have been read before it.
                if let Some(revision) = self.acting.began_at
                    && timeout(CATCH_UP, cache.reach(revision)).await.is_err()
                {
                    tracing::warn!(%resource, "the cache did not catch up in time");
                }
            }
        }
        let workers = self.controller.workers;
        let runner = Arc::new(self);
        let mut tasks = JoinSet::new();
        for _ in 0..workers {
            let runner = runner.clone();
            tasks.spawn(async move { runner.work().await });
        }
        if let Some(Err(error)) = tasks.join_next().await {
            tracing::error!(controller = runner.controller.name, %error, "a worker failed");
        }
    }

    async fn work(&self) {
        loop {
            let (item, waited) = self.queue.get_timed().await;
            let began = self.metrics.begin(waited, self.queue.len());
            let forgets = self.acting.surroundings.has(Planted::ForgetOwnWrites);
            if forgets || self.expectations.met(&item, &self.acting.caches) {
                self.look(&item).await;
            } else {
                self.queue.add_after(item.clone(), RECHECK);
            }
            self.metrics.end(began);
            self.queue.done(&item);
            // A reconcile can take milliseconds, and these threads also serve requests, among them the nodes' lease renewals.
            tokio::task::yield_now().await;
        }
    }

    async fn look(&self, item: &Item) {
        let acting = &self.acting;
        let context = Context {
            caches: &acting.caches,
            surroundings: &acting.surroundings,
            settings: &acting.settings,
            now: acting.surroundings.now(),
            instant: Instant::now(),
            watching_since: *acting.watching_since.lock(),
            seed: acting.surroundings.random(),
            last_failure: self.failures.lock().get(item).cloned(),
        };
        let Some(plan) = plan_or_report(self.controller, &context, item) else {
            self.queue.add_after(item.clone(), LOOK_AGAIN);
            return;
        };
        let wake_after = plan.wake_after;
        let applied = apply_plan(&acting.client, &self.recorder, plan).await;
        self.expectations.add(item, applied.expected);
        match applied.failure {
            None => {
                self.failures.lock().remove(item);
                self.queue.forget(item);
                if let Some(after) = wake_after {
                    self.queue.add_after(item.clone(), after.min(LOOK_AGAIN));
                }
            }
            Some(failure) => {
                self.metrics.retry();
                let again = self.queue.add_rate_limited(item.clone());
                let controller = self.controller.name;
                tracing::debug!(controller, key = %item.key, %failure, ?again, "a plan failed");
                self.failures.lock().insert(item.clone(), failure);
            }
        }
    }
}

/// The plan for an item. If its object makes the controller panic, it is reported and skipped, and all other objects go on.
fn plan_or_report(controller: &Controller, context: &Context<'_>, item: &Item) -> Option<Plan> {
    // A reconcile is pure, so a panic leaves nothing half changed.
    let plan = catch_unwind(AssertUnwindSafe(|| (controller.reconcile)(context, item))).ok();
    if plan.is_none()
        && let Some(entry) = context.caches.get(&item.resource, &item.key)
    {
        let why = format!("{} failed on it; the master's log has the details", controller.component);
        client::readable::report_skipped(&entry.object.json_with_revision(), &why);
    }
    plan
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use apimachinery::env::Surroundings;
    use client::{Key, work_queue::BackOff};
    use kube::client::Body;

    use super::*;
    use crate::framework::Settings;
    use crate::framework::caches::resources::NODES;
    use crate::testing::{caches, plan_for};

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
                Plan::default()
            },
        };
        let server =
            tower::service_fn(async |_: http::Request<Body>| Ok::<_, Infallible>(http::Response::new(Body::empty())));
        let acting = Acting {
            caches: caches("{apiVersion: v1, kind: Node, metadata: {name: a}}"),
            settings: Settings::default(),
            surroundings: Surroundings::real(),
            client: kube::Client::new(server, "default"),
            watching_since: Mutex::new(Instant::now()),
            began_at: None,
        };
        let queue = WorkQueue::new(BackOff::default());
        (0..KEYS).for_each(|number| queue.add(Item::new(NODES, Key::new("", number.to_string()))));
        let (recorder, _writer) = EventRecorder::new("counting", "host");
        tokio::spawn(Runner::new(&COUNTING, Arc::new(acting), queue, recorder).run());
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

    #[test]
    fn an_object_that_makes_its_controller_panic_is_counted_and_skipped() {
        static BROKEN: Controller = Controller {
            name: "broken",
            component: "broken",
            workers: 1,
            watches: &[],
            reconcile: |_, _| panic!("odd"),
        };
        let guarded = Controller {
            reconcile: |context, item| plan_or_report(&BROKEN, context, item).unwrap_or_default(),
            ..BROKEN
        };
        let caches = caches("{apiVersion: v1, kind: ReplicationController, metadata: {name: odd, namespace: a}}");
        assert!(plan_for(&caches, &guarded, "replicationcontrollers a/odd").steps.is_empty());
        assert!(client::readable::counts().contains(&("ReplicationController".to_owned(), 1)));
    }
}
