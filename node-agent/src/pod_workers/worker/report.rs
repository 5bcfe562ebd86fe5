//! Writes a pod's status to the API, and deletes the object after termination.

use k8s_openapi::api::core::v1::{Pod, PodStatus};

use crate::base::api_errors::is_unauthorized;
use crate::base::contact::Contact;
use crate::node::Context;
use crate::pod::api::PodApi;
use crate::pod::{revision, status};

/// What became of a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reported {
    /// The API has the status, or has no such pod any more.
    Accepted,
    /// It could not be delivered.
    Refused,
}

/// Remembers what the API knows, so that only changes travel.
#[derive(Default)]
pub(super) struct Reporter {
    target: Option<Target>,
    acknowledged: PodStatus,
    /// The revision at which the API had that status.
    revision: u64,
    /// No master has listed the pod yet, and its name may be another pod's by now.
    pub(super) is_withheld: bool,
}

struct Target {
    contact: Contact,
    api: PodApi,
    uid: String,
}

impl Reporter {
    pub(super) fn new(context: &Context, pod: &Pod, acknowledged: PodStatus) -> Self {
        let target = Target {
            contact: context.contact.clone(),
            api: PodApi::new(&context.config.client, pod),
            uid: crate::pod::uid(pod).to_owned(),
        };
        Self { target: Some(target), acknowledged, revision: revision(pod), is_withheld: false }
    }

    /// Takes note of an object the watch has brought. When it is newer than the last answer, someone else has written:
    /// what it says counts, so that a wrong word of another (a node taken for dead) is corrected.
    pub(super) fn seen(&mut self, pod: &Pod) {
        let revision = revision(pod);
        if revision > self.revision {
            self.revision = revision;
            self.acknowledged = pod.status.clone().unwrap_or_default();
        }
    }

    /// Sends what is new in `status`. It does not wait while no master responds: the pod may need its worker.
    pub(super) async fn report(&mut self, status: &PodStatus, gone: bool) -> Reported {
        // The status of a static pod reaches its mirror pod from the table.
        let has_object = |target: &&Target| !gone && !crate::pod::is_static(&target.uid);
        let Some(target) = self.target.as_ref().filter(has_object) else { return Reported::Accepted };
        let Some(patch) = status::patch(&target.uid, &self.acknowledged, status) else { return Reported::Accepted };
        if self.is_withheld {
            return Reported::Refused;
        }
        let request = target.api.patch_status(patch);
        let Some(answer) = target.contact.unless_lost(request).await else { return Reported::Refused };
        match answer {
            Ok(pod) => {
                self.acknowledged = status.clone();
                self.revision = self.revision.max(revision(&pod));
                Reported::Accepted
            }
            // Nobody wants the status any more.
            Err(kube::Error::Api(answer)) if answer.code == 404 => Reported::Accepted,
            Err(error) if is_unauthorized(&error) => Reported::Refused,
            Err(error) => {
                tracing::warn!(%error, "cannot report a pod's status");
                Reported::Refused
            }
        }
    }

    /// Removes the object; returns whether it is gone.
    pub(super) async fn delete_object(&self) -> bool {
        let Some(target) = &self.target else { return true };
        match target.api.delete(&target.uid).await {
            Ok(()) => true,
            Err(kube::Error::Api(answer)) if matches!(answer.code, 404 | 409) => true,
            Err(error) if is_unauthorized(&error) => false,
            Err(error) => {
                tracing::warn!(%error, "cannot remove a pod's object");
                false
            }
        }
    }
}
