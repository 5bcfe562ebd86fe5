//! Brings changes to the controllers' queues and, when a term begins, every object that exists.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use client::{Cache, Key, Resource, WorkQueue, panics};
use tokio::time::{Instant, sleep};

use crate::framework::caches::{Cached, Caches, Digest};
use crate::framework::{Controller, Item, Occurrence, Touched, Waker, Watch};

/// The last leader may not have got to a change that is younger than this.
const RECENT: Duration = Duration::from_secs(5);
/// The recheck of all objects rests after working this long, for [`REST_FACTOR`] times as long.
const STRETCH: Duration = Duration::from_millis(1);
const REST_FACTOR: u32 = 2;
/// The time for which the process stood still is no work.
const REST_MAX: Duration = Duration::from_millis(50);

/// Brings every change to the queues that want it, also of resources that appear later.
pub(super) async fn run(caches: Caches, queues: Vec<(&'static Controller, WorkQueue<Item>)>) {
    let mut grown = caches.grown();
    let mut subscriptions = BTreeMap::<Resource, (Cache<Digest>, _)>::new();
    loop {
        grown.mark_unchanged();
        subscriptions.retain(|resource, (cache, _)| cache.is_same(&caches.of(resource)));
        let mut fresh = Vec::new();
        for (resource, cache) in caches.all() {
            if subscriptions.contains_key(&resource) {
                continue;
            }
            let routes = Arc::new(Routes::of(&resource, &caches, &queues));
            let routed = routes.clone();
            let subscription = cache.subscribe(move |change| {
                routed.dispatch(&change.key, change.before.as_ref(), change.after.as_ref(), WorkQueue::add);
            });
            subscriptions.insert(resource, (cache.clone(), subscription));
            for entry in cache.changed_last().iter().filter(|entry| entry.received.elapsed() < RECENT) {
                routes.dispatch(&Key::of(&entry.object), None, Some(entry), WorkQueue::add);
            }
            fresh.push((cache, routes));
        }
        recheck(fresh).await;
        if grown.changed().await.is_err() {
            return;
        }
    }
}

/// Puts what exists into the backlogs. In a large cluster that takes seconds, so it leaves most of the time to new changes, and
/// the few owners do not wait for their many pods.
async fn recheck(mut caches: Vec<(Cache<Digest>, Arc<Routes>)>) {
    caches.sort_by_cached_key(|(cache, _)| cache.len());
    let mut rested = Instant::now();
    for (cache, routes) in caches {
        for entry in cache.list() {
            routes.dispatch(&Key::of(&entry.object), None, Some(&entry), WorkQueue::add_to_backlog);
            let worked = rested.elapsed();
            if worked >= STRETCH {
                sleep((worked * REST_FACTOR).min(REST_MAX)).await;
                rested = Instant::now();
            }
        }
    }
}

/// Where the changes of one resource go: found once, since every change of every object of the cluster comes by.
struct Routes {
    caches: Caches,
    resource: Resource,
    watches: Vec<(&'static str, Touched, WorkQueue<Item>)>,
}

impl Routes {
    fn of(resource: &Resource, caches: &Caches, queues: &[(&'static Controller, WorkQueue<Item>)]) -> Self {
        let wanted = |watch: &&Watch| watch.resource.as_ref().is_none_or(|wanted| wanted == resource);
        let watches = queues.iter().flat_map(|(controller, queue)| {
            controller.watches.iter().filter(wanted).map(|watch| (controller.component, watch.keys, queue.clone()))
        });
        Self { caches: caches.clone(), resource: resource.clone(), watches: watches.collect() }
    }

    fn dispatch(&self, key: &Key, before: Option<&Cached>, after: Option<&Cached>, add: fn(&WorkQueue<Item>, Item)) {
        let occurrence = Occurrence { caches: &self.caches, resource: &self.resource, key, before, after };
        let Some(entry) = after.or(before) else { return };
        for (component, keys, queue) in &self.watches {
            panics::guard(component, &entry.object, || keys(&occurrence, &mut Waker(&mut |item| add(queue, item))));
        }
    }
}

#[cfg(test)]
mod tests {
    use apimachinery::back_off::BackOff;
    use parking_lot::Mutex;
    use serde_json::json;
    use tokio::time::{advance, timeout};

    use super::*;
    use crate::framework::itself;
    use crate::testing::{caches, see};

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_begins_with_recent_changes_and_then_with_the_smallest_cache() {
        static ROUTED: Mutex<Vec<String>> = Mutex::new(Vec::new());
        fn note(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
            ROUTED.lock().push(occurrence.key.name.to_string());
            itself(occurrence, wake);
        }
        static NOTING: Controller = Controller {
            name: "noting",
            component: "noting",
            workers: 1,
            watches: &[Watch { resource: None, keys: note }],
            reconcile: |_, _| None,
        };
        let caches = caches(
            "{apiVersion: v1, kind: Pod, metadata: {name: a, namespace: x}}
---
{apiVersion: v1, kind: Pod, metadata: {name: b, namespace: x}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: owner, namespace: x}}",
        );
        advance(RECENT).await;
        let metadata = json!({"name": "recent", "namespace": "x", "resourceVersion": "99"});
        see(&caches, json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata}));
        let queue = WorkQueue::new(BackOff::default());
        tokio::spawn(run(caches, vec![(&NOTING, queue.clone())]));
        let first = timeout(Duration::from_secs(60), queue.get()).await.unwrap();
        assert_eq!(&*first.key.name, "recent");
        assert_eq!(*ROUTED.lock(), ["recent", "owner", "a", "b", "recent"]);
    }

    #[tokio::test(start_paused = true)]
    async fn changes_arrive_beside_a_watch_that_panics_and_after_a_cache_is_dropped_and_made_again() {
        static HALF_BROKEN: Controller = Controller {
            name: "broken",
            component: "broken",
            workers: 1,
            watches: &[Watch { resource: None, keys: |_, _| panic!("a bug") }, Watch { resource: None, keys: itself }],
            reconcile: |_, _| None,
        };
        let (caches, queue) = (Caches::new(), WorkQueue::new(BackOff::default()));
        let (built_in, resource) = (caches.all().len(), Resource::new("a.test", "v1", "widgets"));
        let served = crate::framework::caches::Served {
            resource: resource.clone(),
            kind: "Widget".to_owned(),
            namespaced: false,
            deletable: true,
        };
        tokio::spawn(run(caches.clone(), vec![(&HALF_BROKEN, queue.clone())]));
        for name in ["first", "second"] {
            caches.set_served(vec![served.clone()]);
            let widget = json!({"kind": "Widget", "metadata": {"name": name, "resourceVersion": "1"}}).to_string();
            let widget = Arc::new(client::source::wire::stored_object(&widget).unwrap());
            caches.of(&resource).apply(client::SourceEvent::Applied(widget));
            let woken = timeout(RECENT, queue.get()).await.unwrap();
            assert_eq!(&*woken.key.name, name);
            queue.done(&woken);
            caches.set_served(Vec::new());
            assert_eq!(caches.all().len(), built_in + 1, "one discovery is not enough");
            caches.set_served(Vec::new());
            assert_eq!(caches.all().len(), built_in);
            assert_eq!(timeout(RECENT, queue.get()).await.unwrap(), woken, "it has left the caches");
        }
    }
}
