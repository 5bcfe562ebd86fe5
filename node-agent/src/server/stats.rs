//! Resource usage of the node, its pods and their containers: `/stats/summary`, `/metrics/resource` and `/metrics/cadvisor`.
//!
//! One [`Sampler`] serves all three. It reads the cgroups when it is asked, at most once a second, and by itself every ten
//! seconds, so that there is always an earlier reading to compute CPU rates from. A request never scans a disk.

mod network;
mod prometheus;
mod rates;
mod sample;
mod summary;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{RawQuery, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::node::Context;
use crate::node::eviction::{self, PodDiskUsage};
use crate::pod;
use linux::capacity;
use rates::Rates;
use sample::Sample;

/// A younger sample is served again.
const MAX_AGE: Duration = Duration::from_secs(1);
const PERIOD: Duration = Duration::from_secs(10);
/// The least time between two scans of the pods' directories.
const DISK_PERIOD: Duration = Duration::from_secs(60);
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The latest disk usage by pod UID.
type Disks = BTreeMap<String, PodDiskUsage>;

/// See the module's documentation.
pub(crate) struct Sampler {
    context: Arc<Context>,
    /// Held while a sample is taken, so that concurrent requests share it.
    latest: tokio::sync::Mutex<Option<(Instant, Arc<Sample>)>>,
    rates: Mutex<Rates>,
    disks: Mutex<Arc<Disks>>,
    disks_wanted: Notify,
}

impl Sampler {
    pub(crate) fn new(context: Arc<Context>) -> Arc<Self> {
        Arc::new(Self {
            context,
            latest: tokio::sync::Mutex::default(),
            rates: Mutex::default(),
            disks: Mutex::default(),
            disks_wanted: Notify::new(),
        })
    }

    /// The endpoints, without authorization.
    pub(crate) fn router<S: Clone + Send + Sync + 'static>(self: Arc<Self>) -> Router<S> {
        Router::new()
            .route("/stats/summary", get(serve_summary))
            .route("/metrics/resource", get(serve_resource))
            .route("/metrics/cadvisor", get(serve_cadvisor))
            .with_state(self)
    }

    /// Never returns.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::join!(self.keep_sampling(), self.keep_scanning());
    }

    async fn keep_sampling(&self) {
        loop {
            self.sample().await;
            tokio::time::sleep(PERIOD).await;
        }
    }

    /// Disks are scanned only while somebody asks for their figures.
    async fn keep_scanning(&self) {
        loop {
            self.disks_wanted.notified().await;
            let mut disks = Disks::new();
            for entry in self.context.table.all() {
                let usage = eviction::pod_disk_usage(&self.context.config, &self.context.runtime, &entry.pod).await;
                disks.insert(pod::uid(&entry.pod).to_owned(), usage);
            }
            *self.disks.lock() = Arc::new(disks);
            tokio::time::sleep(DISK_PERIOD).await;
        }
    }

    fn disks(&self) -> Arc<Disks> {
        self.disks_wanted.notify_one();
        self.disks.lock().clone()
    }

    /// `None` if reading panicked.
    async fn sample(&self) -> Option<Arc<Sample>> {
        let mut latest = self.latest.lock().await;
        if let Some((taken, sample)) = &*latest
            && taken.elapsed() < MAX_AGE
        {
            return Some(sample.clone());
        }
        let context = self.context.clone();
        let mut sample = tokio::task::spawn_blocking(move || Sample::read(&context)).await.ok()?;
        self.rates.lock().fill_in(&mut sample);
        let sample = Arc::new(sample);
        *latest = Some((Instant::now(), sample.clone()));
        Some(sample)
    }
}

/// The agent's CPU time in seconds and its resident memory in bytes.
pub(crate) fn own_usage() -> (f64, u64) {
    let read = |file: &str| std::fs::read_to_string(file).unwrap_or_default();
    let status = read("/proc/self/status");
    let (cpu_nanos, _) = sample::process_usage(&read("/proc/self/stat"), &status);
    (Duration::from_nanos(cpu_nanos).as_secs_f64(), sample::memory_field(&status, "VmRSS:"))
}

async fn serve_summary(State(sampler): State<Arc<Sampler>>, RawQuery(query): RawQuery) -> Response {
    let Some(sample) = sampler.sample().await else { return unreadable() };
    let config = &sampler.context.config;
    let brief = query.unwrap_or_default().split('&').any(|pair| pair == "only_cpu_and_memory=true");
    let disks = (!brief).then(|| sampler.disks());
    let amounts = capacity::of_node(&config.dir, &config.cgroup_root);
    let mut document = summary::document(&config.node_name, &sample, &amounts, disks.as_deref());
    if !brief {
        summary::add_volumes(&mut document, &sample, &sampler.context.volume_manager.usage().readings());
    }
    Json(document).into_response()
}

async fn serve_resource(State(sampler): State<Arc<Sampler>>) -> Response {
    sampler.sample().await.map_or_else(unreadable, |sample| text(prometheus::resource(&sample)))
}

async fn serve_cadvisor(State(sampler): State<Arc<Sampler>>) -> Response {
    let Some(sample) = sampler.sample().await else { return unreadable() };
    text(prometheus::cadvisor(&sample, &sampler.context.amounts, &sampler.disks()))
}

fn text(body: String) -> Response {
    ([(header::CONTENT_TYPE, PROMETHEUS_TEXT)], body).into_response()
}

fn unreadable() -> Response {
    (StatusCode::INTERNAL_SERVER_ERROR, "cannot read the cgroups; the agent's log has the details").into_response()
}

#[cfg(test)]
mod tests;
