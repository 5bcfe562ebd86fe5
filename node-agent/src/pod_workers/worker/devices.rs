//! A pod's devices: obtained before its sandbox, added to its containers, and released before its end is reported.

use std::time::Duration;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Container, Pod, PodStatus};
use kontiki_api::phrase::DEVICES_UNAVAILABLE;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Desired, Worker};
use crate::devices::{Additions, may_have_devices};
use crate::pod::{ConfigError, status};

const RETRY: SignedDuration = SignedDuration::from_secs(2);
/// A lasting problem gets an Event this often, which leaves room for a new one within the limit on Events.
const REMINDER: Duration = Duration::from_secs(300);
/// Between two looks at the devices' health, so that a driver cannot flood the API with statuses.
const HEALTH_PAUSE: Duration = Duration::from_millis(500);

/// What a worker knows of its pod's devices.
#[derive(Debug, Default)]
pub(super) struct DeviceState {
    /// This worker has obtained them.
    are_ready: bool,
    /// The pod has ended, and a driver has yet to unprepare a claim.
    pub(super) holds_end: bool,
    last_warning: Option<(String, Instant)>,
    /// Only while the pod may have devices.
    health_changes: Option<watch::Receiver<()>>,
}

impl DeviceState {
    /// Waits until the health of a device may have changed; `None` at once for a pod without devices.
    pub(super) async fn health_changed(&mut self) -> Option<()> {
        let changes = self.health_changes.as_mut()?;
        tokio::time::sleep(HEALTH_PAUSE).await;
        changes.changed().await.ok()
    }
}

impl Worker {
    /// Returns whether the pod has all its devices; if not, it remembers why.
    pub(super) async fn obtain_devices(&mut self, pod: &Pod) -> bool {
        if self.devices.are_ready || !may_have_devices(pod) {
            return true;
        }
        let devices = self.context.devices.clone();
        let obtain = async {
            devices.allocate(pod, true).await.map_err(|problem| ("FailedAllocateDevices", problem))?;
            devices.prepare_claims(pod, true).await.map_err(|problem| ("FailedPrepareDynamicResources", problem))
        };
        match self.unless_stopping(Box::pin(obtain)).await {
            Some(Ok(())) => self.devices.are_ready = true,
            Some(Err((reason, problem))) => {
                self.warn_of_devices(reason, &problem);
                self.memory.sandbox_failure = Some(self.retry(reason, problem, RETRY));
            }
            None => {}
        }
        self.devices.are_ready
    }

    /// The error is shown as `CreateContainerError`; `kontiki why` knows its first words.
    pub(super) async fn container_devices(
        &mut self,
        pod: &Pod,
        container: &Container,
    ) -> Result<Additions, ConfigError> {
        if !may_have_devices(pod) {
            return Ok(Additions::default());
        }
        let devices = self.context.devices.clone();
        let additions = self.unless_stopping(Box::pin(devices.for_container(pod, &container.name))).await;
        let additions = additions.ok_or_else(|| ConfigError("the pod is stopping".to_owned()))?;
        additions.map_err(|problem| ConfigError(format!("{DEVICES_UNAVAILABLE}: {problem}")))
    }

    /// A pod that has ended keeps the health that its devices had then.
    pub(super) fn with_device_health(&mut self, pod: &Pod, mut new: PodStatus) -> PodStatus {
        self.devices.health_changes = None;
        if may_have_devices(pod) && !status::is_final(&self.status) {
            self.devices.health_changes = Some(self.context.devices.subscribe_to_health());
            self.context.devices.report_health(pod, &mut new);
        }
        new
    }

    /// Keeps the pod's phase from becoming final until its devices are free, since they are given to the next pod then.
    pub(super) async fn end_after_devices(&mut self, mut new: PodStatus) -> PodStatus {
        let ends = status::is_final(&new) && !status::is_final(&self.status);
        self.devices.holds_end = ends && self.release_devices().await.is_err();
        if self.devices.holds_end {
            new.phase.clone_from(&self.status.phase);
        }
        new
    }

    pub(super) async fn release_devices(&mut self) -> Result<(), String> {
        let released = Box::pin(self.context.devices.release(&self.uid)).await;
        if let Err(problem) = &released {
            self.warn_of_devices("FailedUnprepareDynamicResources", problem);
        }
        released
    }

    /// The work is boxed by its callers, so that a pod without devices does not carry room for it.
    pub(super) async fn unless_stopping<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let mut desired = self.desired.clone();
        let is_stopping = async { desired.wait_for(Desired::is_stopping).await.is_ok() };
        tokio::select! {
            result = work => Some(result),
            true = is_stopping => None,
        }
    }

    fn warn_of_devices(&mut self, reason: &str, problem: &str) {
        let last = self.devices.last_warning.as_ref();
        if last.is_none_or(|(said, at)| said != problem || at.elapsed() > REMINDER) {
            self.events.warn(reason, problem.to_owned());
            self.devices.last_warning = Some((problem.to_owned(), Instant::now()));
        }
    }
}
