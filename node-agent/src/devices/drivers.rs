//! DRA drivers: their registration, the calls to them, and the removal of a gone driver's ResourceSlices.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::resource::v1::ResourceSlice;
use kube::Api;
use kube::api::{DeleteParams, ListParams};
use parking_lot::Mutex;
use prost::Message;
use proto::kubelet::dra::{ClaimId, ClaimedDevice, ClaimsRequest, PrepareResponse, UnprepareResponse};
use tokio::time::Instant;

use super::health::{self, Reports};
use super::{Devices, State};
use crate::base::grpc::{describe, unix};

/// The versions that a driver may name, the preferred one first, with their services.
const SERVICES: [(&str, &str); 2] = [
    ("v1.DRAPlugin", "k8s.io.kubelet.pkg.apis.dra.v1.DRAPlugin"),
    ("v1beta1.DRAPlugin", "k8s.io.kubelet.pkg.apis.dra.v1beta1.DRAPlugin"),
];
/// Both as the kubelet's.
const CALL_TIMEOUT: Duration = Duration::from_secs(45);
const WIPE_DELAY: Duration = Duration::from_secs(30);

/// A driver that is connected.
#[derive(Clone)]
pub(super) struct Driver {
    pub(super) serial: u64,
    pub(super) name: String,
    endpoint: PathBuf,
    service: &'static str,
    pub(super) reports: Arc<Mutex<Reports>>,
}

/// The gRPC service to call on a driver that registers with this name and these versions.
pub(super) fn check(name: &str, versions: &[String]) -> Result<&'static str, String> {
    if !apimachinery::names::dns1123_subdomain(&name.to_ascii_lowercase()).is_empty() {
        return Err("a DRA driver needs a name like gpu.example.com".to_owned());
    }
    let known = SERVICES.into_iter().find(|(version, _)| versions.iter().any(|named| named == version));
    known.map(|(_, service)| service).ok_or_else(|| "this node needs v1.DRAPlugin or v1beta1.DRAPlugin".to_owned())
}

impl Driver {
    pub(super) async fn prepare(&self, claim: &ClaimId) -> Result<Vec<ClaimedDevice>, String> {
        let method = "NodePrepareResources";
        let mut response: PrepareResponse = self.call(method, claim).await?;
        match response.claims.remove(&claim.uid) {
            Some(result) if result.error.is_empty() => Ok(result.devices),
            result => Err(self.failure(method, claim, result.map(|result| result.error))),
        }
    }

    pub(super) async fn unprepare(&self, claim: &ClaimId) -> Result<(), String> {
        let method = "NodeUnprepareResources";
        let mut response: UnprepareResponse = self.call(method, claim).await?;
        match response.claims.remove(&claim.uid) {
            Some(result) if result.error.is_empty() => Ok(()),
            result => Err(self.failure(method, claim, result.map(|result| result.error))),
        }
    }

    async fn call<R: Message + Default + 'static>(&self, method: &str, claim: &ClaimId) -> Result<R, String> {
        let (path, request) = (format!("/{}/{method}", self.service), ClaimsRequest { claims: vec![claim.clone()] });
        let response = unix::call(&self.endpoint, &path, &request, CALL_TIMEOUT).await;
        response.map_err(|status| self.failure(method, claim, Some(describe(&status))))
    }

    fn failure(&self, method: &str, claim: &ClaimId, problem: Option<String>) -> String {
        let problem = problem.unwrap_or_else(|| "the response leaves the claim out".to_owned());
        format!("{method} of the DRA driver {} for ResourceClaim {}: {problem:.800}", self.name, claim.name)
    }
}

impl State {
    pub(super) fn driver(&self, name: &str) -> Option<&Driver> {
        self.drivers.iter().rfind(|driver| driver.name == name)
    }

    /// A driver that registers and cannot be reached may have slices too. Returns whether it was unknown.
    fn note_unreachable(&mut self, name: &str, now: Instant) -> bool {
        let is_new = self.records.drivers.insert(name.to_owned());
        if is_new {
            self.lost_at.insert(name.to_owned(), now);
        }
        is_new
    }
}

impl Devices {
    pub(super) fn driver(&self, name: &str) -> Result<Driver, String> {
        let absent = || format!("the DRA driver {name} is not registered on node {}", self.config.node_name);
        self.state.lock().driver(name).cloned().ok_or_else(absent)
    }

    /// Uses the driver until its connection ends, since one that is killed leaves its sockets behind. Returns why it is lost.
    pub(super) async fn follow_driver(&self, name: &str, endpoint: &Path, service: &'static str) -> String {
        let problem = match unix::connect(endpoint).await {
            Ok(connection) => {
                let presence = self.enter(name);
                let (serial, endpoint) = (presence.serial, endpoint.to_owned());
                let driver = Driver { serial, name: name.to_owned(), endpoint, service, reports: Arc::default() };
                self.state.lock().drivers.push(driver.clone());
                let is_new = self.state.lock().records.drivers.insert(name.to_owned());
                if is_new {
                    self.save_or_log().await;
                }
                tracing::info!(driver = name, "registered a DRA driver");
                let follow_health = async {
                    health::follow(&driver.endpoint, &driver.reports, &self.health_changes).await;
                    std::future::pending::<()>().await;
                };
                tokio::select! {
                    () = unix::closed(connection) => {}
                    () = follow_health => {}
                }
                "it has closed its connection".to_owned()
            }
            Err(status) => {
                let is_new = self.state.lock().note_unreachable(name, Instant::now());
                if is_new {
                    self.untidy.notify_one();
                    self.save_or_log().await;
                }
                describe(&status)
            }
        };
        self.warn(Some(name), "DRADriverLost", format!("the DRA driver {name} is lost: {problem}; see its log"))
    }

    /// Deletes this node's slices of the drivers that have been gone for a while, so that no more pods are scheduled for them.
    /// Returns whether none is left to wait for.
    pub(super) async fn wipe_slices(&self) -> bool {
        let names = self.state.lock().records.drivers.clone();
        let mut is_done = true;
        for name in names {
            let Some(absence) = self.absence(&name) else { continue };
            if absence < WIPE_DELAY || !self.delete_slices(&name).await {
                is_done = false;
            } else if self.absence(&name).is_some_and(|absence| absence >= WIPE_DELAY) {
                self.state.lock().records.drivers.remove(&name);
                self.save_or_log().await;
            }
        }
        is_done
    }

    /// For how long the driver has been gone.
    fn absence(&self, name: &str) -> Option<Duration> {
        let state = self.state.lock();
        state.driver(name).is_none().then(|| state.lost_at.get(name).unwrap_or(&self.opened_at).elapsed())
    }

    async fn delete_slices(&self, driver: &str) -> bool {
        let api: Api<ResourceSlice> = Api::all(self.config.client.clone());
        let own =
            ListParams::default().fields(&format!("spec.nodeName={},spec.driver={driver}", self.config.node_name));
        let deleted = api.delete_collection(&DeleteParams::default(), &own).await;
        if let Err(error) = &deleted {
            let message = format!("cannot delete the ResourceSlices of the lost DRA driver {driver}: {error}");
            self.warn(Some(driver), "FailedDeleteResourceSlices", message);
        }
        deleted.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_driver_that_was_never_reached_is_gone_from_its_first_registration_on() {
        let (mut state, first) = (State::default(), Instant::now());
        assert!(state.note_unreachable("a.b", first));
        assert!(!state.note_unreachable("a.b", first + WIPE_DELAY));
        assert!(state.records.drivers.contains("a.b"));
        assert_eq!(state.lost_at.get("a.b"), Some(&first));
    }
}
