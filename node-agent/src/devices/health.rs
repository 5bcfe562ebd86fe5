//! The health of a container's devices in its status: from the lists of device plugins, and from a stream of each DRA driver.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Pod, PodStatus, ResourceClaim, ResourceHealth, ResourceStatus};
use parking_lot::Mutex;
use proto::kubelet::dra::{ClaimedDevice, DeviceHealth, HealthList};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};

use super::records::Grant;
use super::{Devices, State, claims};
use crate::base::grpc::{describe, unix};
use crate::pod::uid;

/// The preferred version comes first. Both have the same messages.
const METHODS: [&str; 2] =
    ["/v1.DRAResourceHealth/NodeWatchResources", "/v1alpha1.DRAResourceHealth/NodeWatchResources"];
const HEALTHY: &str = "Healthy";
const UNHEALTHY: &str = "Unhealthy";
const UNKNOWN: &str = "Unknown";
/// Both as the kubelet's.
const RETRY: Duration = Duration::from_secs(5);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const TIMEOUT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// In bytes, as in the API. A key is a pool's name, a slash and a device's name.
const MESSAGE_MAX: usize = 1024;
const KEY_MAX: usize = 253 + 1 + 63;
/// Of one driver.
const REPORTS_MAX: usize = 16_384;
/// Of one resource of a container. Some plugins count memory in devices, and the API would refuse a status with them all.
const LISTED_MAX: usize = 256;

/// What a driver has said of its devices, by `pool/device`.
#[derive(Default)]
pub(super) struct Reports(BTreeMap<String, Report>);

struct Report {
    health: &'static str,
    message: String,
    expires_at: Instant,
}

impl Reports {
    /// Takes in a list, and forgets what has expired. Returns whether a pod's status may change by that.
    fn update(&mut self, devices: Vec<DeviceHealth>, now: Instant) -> bool {
        let before = self.0.len();
        self.0.retain(|_, report| now < report.expires_at);
        let mut has_changed = self.0.len() < before;
        for DeviceHealth { device, health, timeout_seconds, mut message } in devices {
            let Some(key) = device.map(|it| format!("{}/{}", it.pool, it.name)) else { continue };
            if key.len() > KEY_MAX || (self.0.len() >= REPORTS_MAX && !self.0.contains_key(&key)) {
                continue;
            }
            let health = match health {
                1 => HEALTHY,
                2 => UNHEALTHY,
                _ => UNKNOWN,
            };
            if message.len() > MESSAGE_MAX {
                message = format!("{}...", &message[..message.floor_char_boundary(MESSAGE_MAX - 3)]);
            }
            let timeout = u64::try_from(timeout_seconds).ok().filter(|seconds| *seconds > 0);
            let expires_at = now + timeout.map_or(DEFAULT_TIMEOUT, Duration::from_secs).min(TIMEOUT_MAX);
            has_changed |= self.0.get(&key).is_none_or(|old| old.health != health || old.message != message);
            self.0.insert(key, Report { health, message, expires_at });
        }
        has_changed
    }
}

/// Keeps `reports` up to date. Returns only if the driver lacks the service, which is optional.
pub(super) async fn follow(endpoint: &Path, reports: &Mutex<Reports>, changes: &watch::Sender<()>) {
    let mut methods = &METHODS[..];
    while let [method, older @ ..] = methods {
        match read_stream(endpoint, method, reports, changes).await {
            Err(status) if status.code() == Code::Unimplemented => {
                methods = older;
                continue;
            }
            Err(status) => tracing::debug!(?endpoint, error = describe(&status), "cannot read the health of devices"),
            Ok(()) => {}
        }
        if !std::mem::take(&mut reports.lock().0).is_empty() {
            changes.send_replace(());
        }
        sleep(RETRY).await;
    }
}

async fn read_stream(
    endpoint: &Path,
    method: &str,
    reports: &Mutex<Reports>,
    changes: &watch::Sender<()>,
) -> Result<(), Status> {
    let mut lists = unix::watch::<HealthList>(endpoint, method).await?;
    loop {
        let expiry = reports.lock().0.values().map(|report| report.expires_at).min();
        let next = timeout_at(expiry.unwrap_or_else(|| Instant::now() + TIMEOUT_MAX), lists.message()).await;
        // An empty list stands in for one that is late.
        let Some(list) = next.unwrap_or_else(|_| Ok(Some(HealthList::default())))? else { return Ok(()) };
        if reports.lock().update(list.devices, Instant::now()) {
            changes.send_replace(());
        }
    }
}

/// Each ID once, as the API demands; `None` without devices.
fn resource_status(name: String, mut devices: Vec<ResourceHealth>) -> Option<ResourceStatus> {
    devices.sort_by(|a, b| a.resource_id.cmp(&b.resource_id));
    devices.dedup_by(|a, b| a.resource_id == b.resource_id);
    if devices.len() > LISTED_MAX {
        devices.sort_by_key(|device| device.health.as_deref() != Some(UNHEALTHY));
        devices.truncate(LISTED_MAX);
    }
    (!devices.is_empty()).then_some(ResourceStatus { name, resources: Some(devices) })
}

impl State {
    /// An entry stays as it is while its device plugin is away, and after its devices are released.
    fn report_health(&self, pod: &Pod, status: &mut PodStatus) {
        for container in status.container_statuses.iter_mut().flatten() {
            let former = container.allocated_resources_status.take().unwrap_or_default();
            let granted = self.records.grants_of(uid(pod), &container.name).filter_map(|it| self.grant_health(it));
            let claimed = claims::named_by(pod, &container.name).iter().filter_map(|it| self.claim_health(pod, it));
            let all = former.into_iter().chain(granted).chain(claimed);
            let mut latest = BTreeMap::new();
            latest.extend(all.map(|entry| (entry.name.clone(), entry)));
            container.allocated_resources_status = (!latest.is_empty()).then(|| latest.into_values().collect());
        }
    }

    fn grant_health(&self, grant: &Grant) -> Option<ResourceStatus> {
        let plugin = self.plugin(&grant.resource).filter(|it| grant.allocation.is_some() && !it.devices.is_empty())?;
        let of_device = |id: &String| {
            let health = match (plugin.is_healthy(id), plugin.devices.contains_key(id)) {
                (true, _) => HEALTHY,
                (false, true) => UNHEALTHY,
                (false, false) => UNKNOWN,
            };
            ResourceHealth { resource_id: id.clone(), health: Some(health.to_owned()), message: None }
        };
        resource_status(grant.resource.clone(), grant.ids.iter().map(of_device).collect())
    }

    fn claim_health(&self, pod: &Pod, used: &ResourceClaim) -> Option<ResourceStatus> {
        let claim = self.records.claim(uid(pod), &claims::object_name(pod, &used.name)?)?;
        let request = used.request.as_deref().unwrap_or_default();
        let mut devices = Vec::new();
        for (driver, prepared) in &claim.drivers {
            let served = prepared.iter().flatten().filter(|device| claims::serves(device, request));
            devices.extend(served.map(|device| self.device_health(driver, device)));
        }
        let slash = if request.is_empty() { "" } else { "/" };
        resource_status(format!("claim:{}{slash}{request}", used.name), devices)
    }

    fn device_health(&self, driver: &str, device: &ClaimedDevice) -> ResourceHealth {
        let key = format!("{}/{}", device.pool, device.name);
        let reports = self.driver(driver).map(|driver| driver.reports.lock());
        let report = reports.as_ref().and_then(|reports| reports.0.get(&key));
        ResourceHealth {
            resource_id: device.cdi_devices.first().cloned().unwrap_or_else(|| format!("{driver}/{key}")),
            health: Some(report.map_or(UNKNOWN, |report| report.health).to_owned()),
            message: report.map(|report| report.message.clone()).filter(|message| !message.is_empty()),
        }
    }
}

impl Devices {
    /// Sets `allocatedResourcesStatus` of the pod's regular containers.
    pub(crate) fn report_health(&self, pod: &Pod, status: &mut PodStatus) {
        self.state.lock().report_health(pod, status);
    }

    /// Wakes its holder when the health of any device may have changed.
    pub(crate) fn subscribe_to_health(&self) -> watch::Receiver<()> {
        self.health_changes.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use proto::kubelet::device_plugin::{Allocation, Device};
    use proto::kubelet::dra::DeviceName;
    use std::sync::Arc;

    use hyper_util::rt::{TokioExecutor, TokioIo};
    use hyper_util::service::TowerToHyperService;
    use serde_json::json;
    use tokio::net::UnixListener;

    use super::*;
    use crate::devices::plugins::Plugin;
    use crate::devices::records::Claim;

    fn unhealthy(name: &str, timeout_seconds: i64, message: &str) -> DeviceHealth {
        let device = Some(DeviceName { pool: "p".to_owned(), name: name.to_owned() });
        DeviceHealth { device, health: 2, timeout_seconds, message: message.to_owned() }
    }

    #[test]
    fn a_report_is_news_when_it_differs_and_when_it_expires() {
        let (mut reports, start) = (Reports::default(), Instant::now());
        let mut update = |seconds: u64, devices: Vec<DeviceHealth>| {
            (reports.update(devices, start + Duration::from_secs(seconds)), reports.0.len())
        };
        let first = vec![unhealthy("a", 5, ""), unhealthy("b", -1, ""), unhealthy("c", i64::MAX, "")];
        assert_eq!(update(0, first), (true, 3));
        assert_eq!(update(1, vec![unhealthy("a", 5, "")]), (false, 3));
        assert_eq!(update(2, vec![unhealthy("a", 5, "hot")]), (true, 3));
        let later = [6, 7, 29, 30].map(|seconds| update(seconds, Vec::new()));
        assert_eq!(later, [(false, 3), (true, 2), (false, 2), (true, 1)]);
    }

    #[test]
    fn reports_and_statuses_are_bounded() {
        let (mut reports, now) = (Reports::default(), Instant::now());
        assert!(!reports.update(vec![unhealthy(&"x".repeat(KEY_MAX), 0, ""), DeviceHealth::default()], now));
        reports.update((0..=REPORTS_MAX).map(|index| unhealthy(&index.to_string(), 0, "")).collect(), now);
        reports.update(vec![unhealthy("0", 0, &"°".repeat(MESSAGE_MAX))], now);
        assert_eq!(reports.0.len(), REPORTS_MAX);
        assert_eq!(reports.0["p/0"].message, format!("{}...", "°".repeat(510)));

        let device = |index: usize| {
            let health = (index == LISTED_MAX).then(|| UNHEALTHY.to_owned());
            ResourceHealth { resource_id: format!("{index:04}"), health, message: None }
        };
        let listed = resource_status(String::new(), (0..=LISTED_MAX).map(device).collect()).unwrap().resources.unwrap();
        assert_eq!((listed.len(), &listed[0]), (LISTED_MAX, &device(LISTED_MAX)));
    }

    #[test]
    fn a_container_lists_its_own_devices_and_keeps_them_after_their_release() {
        let used = json!({ "claims": [{ "name": "own", "request": "one" }] });
        let spec = json!({
            "containers": [{ "name": "a", "resources": used }, { "name": "b" }],
            "resourceClaims": [{ "name": "own", "resourceClaimName": "gpu" }],
        });
        let pod: Pod = serde_json::from_value(json!({ "metadata": { "uid": "u" }, "spec": spec })).unwrap();
        let statuses = json!({ "containerStatuses": [{ "name": "a" }, { "name": "b" }] });
        let mut status: PodStatus = serde_json::from_value(statuses).unwrap();

        let mut state = State::default();
        let device = |request: &str| json!({ "requests": [request], "pool": "p", "name": request });
        let drivers = json!({ "d": [device("one"), device("one"), device("two")] });
        let claim = json!({ "namespace": "", "name": "gpu", "pods": ["u"], "drivers": drivers });
        state.records.claims.insert("c".to_owned(), serde_json::from_value::<Claim>(claim).unwrap());
        let (container, resource, ids) = ("a".to_owned(), "a.b/c".to_owned(), vec!["x".to_owned(), "y".to_owned()]);
        let devices = Arc::new(BTreeMap::from([("x".to_owned(), Device::default())]));
        state.plugins.push(Plugin { resource: resource.clone(), devices, ..Plugin::default() });
        let allocation = Some(Allocation::default());
        state.records.put_grant("u", Grant { container, resource, ids, pre_start: false, allocation });

        let expected = json!([[
            { "name": "a.b/c", "resources": [
                { "resourceID": "x", "health": "Unhealthy" }, { "resourceID": "y", "health": "Unknown" },
            ] },
            { "name": "claim:own/one", "resources": [{ "resourceID": "d/p/one", "health": "Unknown" }] },
        ], null]);
        for state in [state, State::default()] {
            state.report_health(&pod, &mut status);
            let all = status.container_statuses.iter().flatten().map(|it| &it.allocated_resources_status);
            assert_eq!(serde_json::to_value(Vec::from_iter(all)).unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn a_driver_without_the_service_is_asked_once_for_each_version() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("dra.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let paths = Arc::new(Mutex::new(Vec::new()));
        let requested = paths.clone();
        let driver = axum::Router::new().fallback(async move |uri: axum::http::Uri| {
            requested.lock().push(uri.path().to_owned());
            [("grpc-status", "12")]
        });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let service = TowerToHyperService::new(driver.clone());
                let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(async move { connection.serve_connection(TokioIo::new(stream), service).await.ok() });
            }
        });
        let (reports, (changes, receiver)) = (Mutex::new(Reports::default()), watch::channel(()));
        tokio::time::timeout(RETRY, follow(&socket, &reports, &changes)).await.unwrap();
        assert!(!receiver.has_changed().unwrap());
        assert_eq!(*paths.lock(), METHODS);
    }
}
