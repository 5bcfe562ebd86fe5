//! Fetches resource usage from node agents, and caches it briefly. Nothing is stored.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use apimachinery::view::{Any, List, View as _};
use axum::body::Body;
use client_base::http1::{self, HeaderCase};
use http::{Request, header};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::{Instant, timeout};

use crate::config::dialer::NodeDialer;

const PORT: u16 = 10250;
const PATH: &str = "/stats/summary?only_cpu_and_memory=true";
const TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_BYTES_MAX: usize = 4 << 20;
const CACHED_FOR: Duration = Duration::from_secs(2);
/// A silent node is left out for this long, so that it does not delay every request.
const SILENT_FOR: Duration = Duration::from_secs(10);

/// The usage of a node or of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) time: Timestamp,
    /// Over which CPU usage is averaged.
    pub(crate) window: Duration,
    pub(crate) nano_cores: u64,
    pub(crate) working_set_bytes: u64,
}

/// What one node reports.
#[derive(Debug, Default)]
pub(crate) struct Report {
    pub(crate) node: Option<Usage>,
    /// By pod UID, the running containers by name. Only pods with figures for all of them.
    pub(crate) pods: BTreeMap<String, BTreeMap<String, Usage>>,
}

/// When a report expires. Locked during a fetch, so that concurrent requests share it.
type Slot = Arc<tokio::sync::Mutex<Option<(Instant, Arc<Report>)>>>;

/// The latest reports, by node name.
#[derive(Default)]
pub(crate) struct NodeUsage(Mutex<BTreeMap<String, Slot>>);

impl NodeUsage {
    /// An empty report if the node does not respond properly and in time.
    pub(crate) async fn report(&self, dialer: &dyn NodeDialer, node: &str, address: IpAddr) -> Arc<Report> {
        let slot = self.0.lock().entry(node.to_owned()).or_default().clone();
        let mut slot = slot.lock().await;
        if let Some((expires, report)) = &*slot
            && *expires > Instant::now()
        {
            return report.clone();
        }
        let fetched = timeout(TIMEOUT, fetch(dialer, node, address)).await;
        let (report, lifetime) = match fetched.unwrap_or_else(|_| Err("timed out".to_owned())) {
            Ok(summary) => (Report::of(Summary::of(&summary)), CACHED_FOR),
            Err(error) => {
                tracing::debug!(node, error, "cannot get a node's resource usage");
                (Report::default(), SILENT_FOR)
            }
        };
        let report = Arc::new(report);
        *slot = Some((Instant::now() + lifetime, report.clone()));
        report
    }

    /// Frees the reports that have expired.
    pub(crate) fn forget_expired(&self) {
        let now = Instant::now();
        let is_fresh =
            |slot: &Slot| slot.try_lock().is_ok_and(|slot| slot.as_ref().is_some_and(|(until, _)| *until > now));
        self.0.lock().retain(|_, slot| Arc::strong_count(slot) > 1 || is_fresh(slot));
    }
}

async fn fetch(dialer: &dyn NodeDialer, node: &str, address: IpAddr) -> Result<Value, String> {
    let io = dialer.connect(node, address, PORT).await.map_err(text)?;
    let (mut sender, connection) = http1::open::<Body>(io, HeaderCase::Lower).await.map_err(text)?;
    let request = Request::get(PATH).header(header::HOST, node).body(Body::empty()).map_err(text)?;
    let exchange = async move {
        let response = sender.send_request(request).await.map_err(text)?;
        if !response.status().is_success() {
            return Err(text(response.status()));
        }
        let body = axum::body::to_bytes(Body::new(response.into_body()), RESPONSE_BYTES_MAX).await.map_err(text)?;
        serde_json::from_slice::<Value>(&body).map_err(text)
    };
    tokio::select! {
        biased;
        summary = exchange => summary,
        Err(error) = connection => Err(text(error)),
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

apimachinery::view! {
    /// The kubelet's summary, as far as it is read here.
    struct Summary, SummaryMut { "node" node: Stats<'a>, "pods" pods: List<'a, PodStats<'a>>, }
    struct PodStats, PodStatsMut { "podRef" pod_ref: PodRef<'a>, "containers" containers: List<'a, Stats<'a>>, }
    struct PodRef, PodRefMut { "uid" uid: Option<&'a str>, }
    /// Of a node or of a container.
    struct Stats, StatsMut { "name" name: Option<&'a str>, "cpu" cpu: Cpu<'a>, "memory" memory: Memory<'a>, }
    struct Memory, MemoryMut { "workingSetBytes" working_set_bytes: Any<'a>, }
    struct Cpu, CpuMut {
        "time" time: Any<'a>,
        "windowNanoSeconds" window_nano_seconds: Any<'a>,
        "usageNanoCores" usage_nano_cores: Any<'a>,
    }
}

impl Report {
    fn of(summary: Summary<'_>) -> Self {
        let of_pod = |pod: PodStats<'_>| {
            let of_container = |one: Stats<'_>| Some((one.name()?.to_owned(), Usage::of(one)?));
            let containers: BTreeMap<_, _> = pod.containers().iter().map(of_container).collect::<Option<_>>()?;
            Some((pod.pod_ref().uid()?.to_owned(), containers)).filter(|(_, containers)| !containers.is_empty())
        };
        Self { node: Usage::of(summary.node()), pods: summary.pods().iter().filter_map(of_pod).collect() }
    }
}

impl Usage {
    fn of(stats: Stats<'_>) -> Option<Self> {
        let unsigned = |figure: Any<'_>| figure.as_json()?.as_u64();
        Some(Self {
            time: stats.cpu().time().as_time()?,
            window: Duration::from_nanos(unsigned(stats.cpu().window_nano_seconds())?),
            nano_cores: unsigned(stats.cpu().usage_nano_cores())?,
            working_set_bytes: unsigned(stats.memory().working_set_bytes())?,
        })
    }
}
