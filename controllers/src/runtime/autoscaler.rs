//! The loop around the HorizontalPodAutoscaler controller: fetches scales and metrics, keeps histories, and writes.
//!
//! Each autoscaler is reconciled when it appears and then every [`PERIOD`]. Histories are in memory and last for one term.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use apimachinery::selector::LabelSelector;
use apimachinery::view::autoscaling::v1::Scale;
use apimachinery::view::{self, View as _};
use apimachinery::{back_off::BackOff, env::InjectedBug, percent};
use client::event_recorder::{Event, Severity};
use client::{EventRecorder, Key, Resource, WorkQueue, panics};
use futures_util::{
    FutureExt as _,
    stream::{self, StreamExt},
};
use http::Method;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerStatus};
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::Instrument as _;

use super::apply_plan::request;
use super::metrics::{self, QueueMetrics};
use super::{Acting, object_path};
use crate::framework::Failure;
use crate::framework::caches::resources::{HORIZONTAL_POD_AUTOSCALERS, PODS};
use crate::framework::caches::{Cached, Caches, decode};
use crate::horizontal_pod_autoscaler::{
    History, Metrics, Outcome, PodFacts, SelectorProblem, View, is_paused, read_metrics, reconcile,
};
use crate::meta::selects;
use crate::proxy_daemon_set::is_per_node;

mod adapters;

/// The source that its Events name.
pub(super) const COMPONENT: &str = "horizontal-pod-autoscaler";
/// The name of the controller in metrics and logs.
const NAME: &str = "horizontalpodautoscaler";
const RESOURCE_METRICS: &str = "metrics.k8s.io";
const PERIOD: Duration = Duration::from_secs(5);
/// A worker mostly waits for nodes.
const WORKERS: usize = 16;
const WORKERS_PER_NAMESPACE: usize = 12;
/// Of the metrics of one autoscaler, so many are fetched at a time.
const CONCURRENT_METRICS: usize = 8;
/// A status in which only the metrics' values have changed is written at most this often.
const METRICS_STATUS_PERIOD: Duration = Duration::from_secs(14);
/// Unchanged warnings are repeated rarely, or they would use up the object's allowance of Events.
const WARNING_PERIOD: Duration = Duration::from_secs(900);
/// The cause of a panic may be a pod or a metric, so even an unchanged autoscaler is tried again after this time.
const SET_ASIDE: Duration = Duration::from_secs(60);
/// A scale's resource version also changes with the target's status.
const SCALE_ATTEMPTS: usize = 3;

/// What is kept about one autoscaler between reconciles.
#[derive(Default)]
struct Memory {
    uid: Option<String>,
    history: Option<History>,
    status_written: Option<Instant>,
    warned: Option<(Instant, Vec<String>)>,
    /// The version on which a reconcile panicked, and when.
    set_aside: Option<(i64, Instant)>,
}

struct Autoscalers {
    acting: Arc<Acting>,
    recorder: EventRecorder,
    queue: WorkQueue<Key>,
    metrics: QueueMetrics,
    memories: Mutex<BTreeMap<Key, Memory>>,
    /// The selector of each autoscaler's target.
    selectors: Mutex<BTreeMap<Key, LabelSelector>>,
}

/// Works until a worker breaks.
pub(super) async fn run(acting: Arc<Acting>, recorder: EventRecorder) {
    let cache = acting.caches.of(&HORIZONTAL_POD_AUTOSCALERS);
    cache.synced().await;
    acting.caches.of(&PODS).synced().await;
    let queue = WorkQueue::fair(BackOff::default(), |key: &Key| key.namespace.clone(), WORKERS_PER_NAMESPACE);
    let woken = queue.clone();
    let _subscription = cache.subscribe(move |change| {
        if change.before.is_none() || change.after.is_none() {
            woken.add(change.key.clone());
        }
    });
    for entry in cache.list() {
        queue.add(Key::of(&entry.object));
    }
    let metrics = QueueMetrics::new(NAME);
    let autoscalers = Arc::new(Autoscalers {
        acting,
        recorder,
        queue,
        metrics,
        memories: Mutex::default(),
        selectors: Mutex::default(),
    });
    let mut workers = JoinSet::new();
    for _ in 0..WORKERS {
        workers.spawn(autoscalers.clone().work().boxed());
    }
    if let Some(Err(error)) = workers.join_next().await {
        tracing::error!(controller = COMPONENT, %error, "a worker failed");
    }
}

impl Autoscalers {
    async fn work(self: Arc<Self>) {
        loop {
            let (key, waited) = self.queue.get_timed().await;
            let began = self.metrics.begin(waited, || self.queue.len());
            let memory = self.memories.lock().remove(&key);
            let entry = self.acting.caches.get(&HORIZONTAL_POD_AUTOSCALERS, &key);
            let autoscaler = entry.as_ref().and_then(|entry| decode::<HorizontalPodAutoscaler>(entry));
            if let Some((autoscaler, entry)) = autoscaler.zip(entry.as_ref()) {
                let uid = autoscaler.metadata.uid.clone();
                let mut memory =
                    memory.filter(|memory| memory.uid == uid).unwrap_or_else(|| Memory { uid, ..Memory::default() });
                let revision = entry.object.revision();
                memory.set_aside.take_if(|(failed, at)| *failed != revision || at.elapsed() > SET_ASIDE);
                let span = super::worker::log_span(NAME, &HORIZONTAL_POD_AUTOSCALERS, &key);
                // Until discovery has been read, no kind of target is known.
                if self.acting.caches.knows_served()
                    && memory.set_aside.is_none()
                    && panics::catch_async(self.look(&key, &autoscaler, &mut memory)).instrument(span).await.is_none()
                {
                    panics::report(COMPONENT, &entry.object);
                    memory.set_aside = Some((revision, Instant::now()));
                }
                self.memories.lock().insert(key.clone(), memory);
            } else {
                self.selectors.lock().remove(&key);
            }
            if entry.is_some() {
                self.queue.add_after(key.clone(), PERIOD);
            }
            self.metrics.end(began);
            self.queue.done(&key);
        }
    }

    async fn look(&self, key: &Key, autoscaler: &HorizontalPodAutoscaler, memory: &mut Memory) {
        let began = Instant::now();
        let outcome = match self.get_scale(key, autoscaler).await {
            Ok((path, scale)) => self.decide(key, autoscaler, &path, scale, memory).await,
            Err(error) => {
                self.selectors.lock().remove(key);
                Outcome::without_scale(autoscaler, &error, self.acting.clock.now())
            }
        };
        let Outcome { status, events, rescale, .. } = outcome;
        let action = match rescale {
            Some(rescale) if rescale.replicas > status.current_replicas.unwrap_or(0) => "scale_up",
            Some(_) => "scale_down",
            None => "none",
        };
        let failed = events.iter().any(|event| event.severity == Severity::Warning);
        self.record(events, memory);
        self.write_status(key, autoscaler, status, memory).await;
        metrics::autoscaler_reconciled(action, failed, began.elapsed());
    }

    /// The path of the target's scale subresource, and the scale.
    async fn get_scale(&self, key: &Key, autoscaler: &HorizontalPodAutoscaler) -> Result<(String, Value), String> {
        let target = &autoscaler.spec.scale_target_ref;
        let api_version = target.api_version.as_deref().unwrap_or_default();
        let Some(served) = self.acting.caches.resource_of(api_version, &target.kind) else {
            let group = api_version.split_once('/').unwrap_or_default().0;
            return Err(format!("no matches for kind {:?} in group {group:?}", target.kind));
        };
        let path = object_path(&served.resource, &Key::new(key.namespace.clone(), target.name.as_str()), "scale");
        let scale = request(&self.acting.client, Method::GET, &path, None).await.map_err(message)?;
        Ok((path, scale))
    }

    async fn decide(
        &self,
        key: &Key,
        autoscaler: &HorizontalPodAutoscaler,
        path: &str,
        scale: Value,
        memory: &mut Memory,
    ) -> Outcome {
        let replicas = replicas_of(&scale);
        let selector = Scale::of(&scale).status().selector().to_owned();
        let pods = self.select(key, &selector);
        let running = i32::try_from(Scale::of(&scale).status().replicas()).unwrap_or(0);
        let needs_metrics = pods.is_ok() && !is_paused(autoscaler, replicas);
        let wanted = autoscaler.spec.metrics.as_deref().filter(|_| needs_metrics).unwrap_or_default();
        let has_resources =
            wanted.iter().any(|metric| metric.resource.is_some() || metric.container_resource.is_some());
        let metrics = if has_resources { self.get_metrics(key, &selector).await } else { Ok(Metrics::new()) };
        let mut requests = Vec::new();
        for metric in wanted {
            requests.push(adapters::get(&self.acting, &key.namespace, &selector, metric));
        }
        let samples = stream::iter(requests).buffered(CONCURRENT_METRICS).collect().await;
        let (now, instant) = (self.acting.clock.now(), Instant::now());
        if self.acting.env.has(InjectedBug::ForgetRecommendations) {
            memory.history.get_or_insert_default();
        }
        let history = memory.history.get_or_insert_with(|| History::starting_at(replicas, instant));
        let view = View { autoscaler, replicas, running, pods, metrics, samples, now, instant };
        let mut outcome = reconcile(&view, history);
        if let Some(rescale) = outcome.rescale.clone() {
            let result = self.put_scale(path, scale, rescale.replicas).await;
            // A write with an unknown result may have taken effect, so it counts against the policies.
            if !matches!(&result, Err(kube::Error::Api(status)) if status.code < 500) {
                history.record_change(replicas, rescale.replicas, instant);
            }
            let error = result.map_err(message).err();
            outcome.rescaled(&rescale, error.as_deref().map_or(Ok(()), Err));
        }
        outcome
    }

    /// The target's pods, unless another autoscaler's target has some of them.
    fn select(&self, key: &Key, text: &str) -> Result<Vec<PodFacts>, SelectorProblem> {
        let selector = match LabelSelector::parse(text) {
            Ok(selector) if !selector.is_everything() => selector,
            parsed => {
                self.selectors.lock().remove(key);
                return Err(parsed
                    .map_or_else(|error| SelectorProblem::Invalid(error.to_string()), |_| SelectorProblem::Missing));
            }
        };
        let pods = scaled_pods(&self.acting.caches, &key.namespace, &selector);
        let mut selectors = self.selectors.lock();
        selectors.insert(key.clone(), selector);
        let neighbors = selectors
            .range(Key::new(key.namespace.clone(), "")..)
            .take_while(|(other, _)| other.namespace == key.namespace);
        let sharing = neighbors.filter(|(_, selector)| pods.iter().any(|pod| selects(selector, pod.object.header())));
        let sharing = Vec::from_iter(sharing.map(|(other, _)| other.to_string()));
        drop(selectors);
        if sharing.len() > 1 {
            return Err(SelectorProblem::Ambiguous(text.to_owned(), sharing));
        }
        Ok(pods.iter().filter_map(|pod| decode::<Pod>(pod)).map(|pod| PodFacts::of(&pod)).collect())
    }

    async fn get_metrics(&self, key: &Key, selector: &str) -> Result<Metrics, String> {
        let version = self.acting.caches.aggregated_version(RESOURCE_METRICS, &["v1beta1", "v1"]).unwrap_or("v1beta1");
        let pods = Resource::new(RESOURCE_METRICS, version, "pods");
        let path = format!("{}?labelSelector={}", pods.path(&key.namespace), percent::encode(selector));
        let list = request(&self.acting.client, Method::GET, &path, None).await.map_err(message)?;
        Ok(read_metrics(&list))
    }

    /// Never overwrites a number of replicas that the decision did not see.
    async fn put_scale(&self, path: &str, mut scale: Value, replicas: i32) -> Result<(), kube::Error> {
        let seen = replicas_of(&scale);
        let uid = view::metadata(&scale).uid().to_owned();
        let mut attempts = 1;
        loop {
            Scale::edit(&mut scale).spec().set_json(json!({ "replicas": replicas }));
            let Err(error) = request(&self.acting.client, Method::PUT, path, Some(&scale)).await else { return Ok(()) };
            if attempts == SCALE_ATTEMPTS || !matches!(&error, kube::Error::Api(status) if status.code == 409) {
                return Err(error);
            }
            scale = request(&self.acting.client, Method::GET, path, None).await?;
            if replicas_of(&scale) != seen || view::metadata(&scale).uid() != uid {
                return Err(error);
            }
            attempts += 1;
        }
    }

    fn record(&self, events: Vec<Event>, memory: &mut Memory) {
        let warnings = events.iter().filter(|event| event.severity == Severity::Warning);
        let warnings = Vec::from_iter(warnings.map(|event| event.message.clone()));
        let is_known =
            memory.warned.as_ref().is_some_and(|(at, known)| *known == warnings && at.elapsed() < WARNING_PERIOD);
        if !is_known {
            memory.warned = Some((Instant::now(), warnings));
        }
        for event in events.into_iter().filter(|event| event.severity == Severity::Normal || !is_known) {
            self.recorder.record(event);
        }
    }

    async fn write_status(
        &self,
        key: &Key,
        autoscaler: &HorizontalPodAutoscaler,
        status: HorizontalPodAutoscalerStatus,
        memory: &mut Memory,
    ) {
        let mut old = autoscaler.status.clone().unwrap_or_default();
        if memory.status_written.is_some_and(|at| at.elapsed() < METRICS_STATUS_PERIOD) {
            old.current_metrics.clone_from(&status.current_metrics);
        }
        if old == status {
            return;
        }
        let mut patch = json!({ "metadata": { "uid": autoscaler.metadata.uid }, "status": status });
        let mut change = view::autoscaling::v2::HorizontalPodAutoscaler::edit(&mut patch);
        // A merge patch removes only what it sets to null.
        change.status().current_metrics().set_json(json!(status.current_metrics));
        change.status().current_replicas().set_json(json!(status.current_replicas));
        let path = object_path(&HORIZONTAL_POD_AUTOSCALERS, key, "status");
        match request(&self.acting.client, Method::PATCH, &path, Some(&patch)).await {
            Ok(_) => memory.status_written = Some(Instant::now()),
            Err(error) => tracing::debug!(%error, "cannot write an autoscaler's status"),
        }
    }
}

/// The pods that a scale with this selector counts.
fn scaled_pods(caches: &Caches, namespace: &str, selector: &LabelSelector) -> Vec<Cached> {
    let mut pods = caches.of(&PODS).in_namespace(namespace);
    pods.retain(|pod| selects(selector, pod.object.header()) && !is_per_node(pod));
    pods
}

fn replicas_of(scale: &Value) -> i32 {
    i32::try_from(Scale::of(scale).spec().replicas()).unwrap_or(i32::MAX)
}

fn message(error: kube::Error) -> String {
    Failure::from(error).message
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::caches;

    #[test]
    fn an_autoscaler_of_a_proxy_does_not_count_the_pods_of_its_daemon_set() {
        let caches = caches(
            "{apiVersion: v1, kind: Pod, metadata: {name: scaled, namespace: a, labels: {app: proxy}}}\n---\n\
             {apiVersion: v1, kind: Pod, metadata: {name: fixed, namespace: a, labels: {app: proxy, kontiki.io/per-node: 'true'}}}",
        );
        let pods = scaled_pods(&caches, "a", &LabelSelector::parse("app=proxy").unwrap());
        assert_eq!(Vec::from_iter(pods.iter().map(|pod| pod.object.header().name.to_string())), ["scaled"]);
    }
}
