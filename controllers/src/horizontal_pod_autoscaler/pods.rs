//! What the autoscaler needs to know about pods and their usage. Amounts are in thousandths.

use std::collections::BTreeMap;

use apimachinery::collect::CollectMap as _;
use apimachinery::quantity::Quantity;
use apimachinery::view::meta::v1::ObjectMeta;
use apimachinery::view::{Any, Entries, List, UnstructuredList, View as _};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container, Pod, ResourceRequirements};
use serde_json::Value;

use crate::pod_digest::{Phase, PodDigest, condition};
use crate::shared::wall_clock;

/// For this long after a pod's start, its CPU usage counts only from when it is ready.
const CPU_INITIALIZATION_PERIOD: SignedDuration = SignedDuration::from_secs(300);
/// A pod whose readiness last changed within this time of its start has never been ready.
const INITIAL_READINESS_DELAY: SignedDuration = SignedDuration::from_secs(30);

/// By resource name.
type Amounts = BTreeMap<String, i64>;

/// By pod name.
pub(crate) type Metrics = BTreeMap<String, PodMetrics>;

#[derive(Debug, Clone)]
pub(crate) struct PodMetrics {
    /// When the window began over which CPU usage is averaged.
    since: Timestamp,
    /// By container name.
    containers: BTreeMap<String, Amounts>,
}

#[derive(Debug, Clone)]
pub(crate) struct PodFacts {
    pub(super) name: String,
    /// Failed or being deleted.
    pub(super) is_ignored: bool,
    pub(super) is_pending: bool,
    /// Running and ready.
    pub(super) is_ready: bool,
    started: Option<Timestamp>,
    /// Whether the condition Ready is `False`, and its last transition.
    readiness: Option<(bool, Timestamp)>,
    /// The pod's own requests.
    requests: Amounts,
    /// The requests of its containers and sidecars.
    containers: Vec<(String, Amounts)>,
}

apimachinery::view! {
    /// An item of a PodMetricsList.
    struct PodUsage, PodUsageMut {
        "metadata" metadata: ObjectMeta<'a>,
        "timestamp" timestamp: Any<'a>,
        "window" window: &'a str,
        "containers" containers: List<'a, ContainerUsage<'a>>,
    }

    struct ContainerUsage, ContainerUsageMut {
        "name" name: Option<&'a str>,
        "usage" usage: Entries<'a, Any<'a>>,
    }
}

/// The items of a PodMetricsList. Those that cannot be read count as missing.
pub(crate) fn read_metrics(list: &Value) -> Metrics {
    UnstructuredList::of(list).items().iter().map(PodUsage::of).filter_map(read_item).collect_map()
}

fn read_item(item: PodUsage<'_>) -> Option<(String, PodMetrics)> {
    let name = Some(item.metadata().name()).filter(|name| !name.is_empty())?;
    let time = item.timestamp().as_time()?;
    let window: SignedDuration = item.window().parse().ok()?;
    let mut containers = BTreeMap::new();
    for container in item.containers().present()? {
        let usage = container.usage().present()?.iter();
        let usage = usage.filter_map(|(resource, amount)| Some((resource.to_owned(), milli(amount.as_str()?)?)));
        containers.insert(container.name()?.to_owned(), usage.collect::<Amounts>());
    }
    Some((name.to_owned(), PodMetrics { since: time.checked_sub(window).ok()?, containers }))
}

pub(super) fn milli(quantity: &str) -> Option<i64> {
    quantity.parse::<Quantity>().ok().map(|quantity| quantity.milli_value())
}

impl PodMetrics {
    /// The usage of one container, or of all.
    pub(super) fn usage(&self, resource: &str, container: Option<&str>) -> Option<i128> {
        let of = |amounts: &Amounts| amounts.get(resource).copied().map(i128::from);
        match container {
            Some(name) => of(self.containers.get(name)?),
            None if self.containers.is_empty() => None,
            None => self.containers.values().map(of).sum(),
        }
    }
}

fn requests(resources: Option<&ResourceRequirements>) -> Amounts {
    let requests = resources.and_then(|resources| resources.requests.as_ref()).into_iter().flatten();
    requests.filter_map(|(resource, amount)| Some((resource.clone(), milli(&amount.0)?))).collect_map()
}

impl PodFacts {
    pub(crate) fn of(pod: &Pod) -> Self {
        let (digest, spec, status) = (PodDigest::new(pod), pod.spec.as_ref(), pod.status.as_ref());
        let is_sidecar = |container: &&Container| client::pod::is_sidecar(container);
        let sidecars = spec.and_then(|spec| spec.init_containers.as_ref()).into_iter().flatten().filter(is_sidecar);
        let containers = spec.into_iter().flat_map(|spec| &spec.containers).chain(sidecars);
        let readiness = status.and_then(|status| condition(status, "Ready")).map(|ready| {
            (ready.status == "False", ready.last_transition_time.as_ref().map_or(Timestamp::UNIX_EPOCH, |time| time.0))
        });
        Self {
            name: pod.metadata.name.clone().unwrap_or_default(),
            is_ignored: digest.deletion.is_some() || digest.phase == Phase::Failed,
            is_pending: digest.phase == Phase::Pending,
            is_ready: digest.phase == Phase::Running && digest.ready_since.is_some(),
            started: status.and_then(|status| status.start_time.as_ref()).map(|time| time.0),
            readiness,
            requests: requests(spec.and_then(|spec| spec.resources.as_ref())),
            containers: containers.map(|one| (one.name.clone(), requests(one.resources.as_ref()))).collect(),
        }
    }

    /// Whether its CPU usage may still be that of starting up.
    pub(super) fn is_starting(&self, metrics: &PodMetrics, now: Timestamp) -> bool {
        let (Some(started), Some((is_unready, changed))) = (self.started, self.readiness) else { return true };
        if wall_clock::age(started, now) < CPU_INITIALIZATION_PERIOD {
            is_unready || metrics.since < changed
        } else {
            is_unready && changed.duration_since(started) < INITIAL_READINESS_DELAY
        }
    }

    /// The request of one container, or of the pod.
    pub(super) fn request(&self, resource: &str, container: Option<&str>) -> Result<i128, String> {
        if let (None, Some(own)) = (container, self.requests.get(resource)) {
            return Ok(i128::from(*own));
        }
        let mut sum = None;
        for (name, requests) in &self.containers {
            if container.is_none_or(|wanted| wanted == name) {
                let missing = || format!("missing request for {resource} in container {name} of Pod {}", self.name);
                *sum.get_or_insert(0_i128) += i128::from(*requests.get(resource).ok_or_else(missing)?);
            }
        }
        sum.ok_or_else(|| format!("container {} not found in Pod {}", container.unwrap_or_default(), self.name))
    }
}
