//! Pod Events, with the kubelet's reasons.

use std::sync::Arc;

use client::EventRecorder;
use client::event_recorder::{Event, Severity};
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::Resource as _;

/// Notes things about one pod.
#[derive(Clone)]
pub(crate) struct PodEvents {
    recorder: EventRecorder,
    about: ObjectReference,
    /// The names of the containers that the pod was created with, each with its list. Any other is ephemeral.
    lists: Arc<[(String, &'static str)]>,
}

impl PodEvents {
    pub(crate) fn new(recorder: EventRecorder, pod: &Pod) -> Self {
        let about = ObjectReference { resource_version: pod.metadata.resource_version.clone(), ..pod.object_ref(&()) };
        let init = super::init_containers(pod).iter().map(|container| (container.name.clone(), "initContainers"));
        let regular = super::containers(pod).iter().map(|container| (container.name.clone(), "containers"));
        Self { recorder, about, lists: init.chain(regular).collect() }
    }

    /// Something about the pod as a whole, as it should be.
    pub(crate) fn tell(&self, reason: &str, message: String) {
        self.record(self.about.clone(), Severity::Normal, reason, message);
    }

    /// Something about the pod as a whole that someone should look at.
    pub(crate) fn warn(&self, reason: &str, message: String) {
        self.record(self.about.clone(), Severity::Warning, reason, message);
    }

    /// Something about one container, as it should be.
    pub(crate) fn tell_of(&self, container: &str, reason: &str, message: String) {
        self.record(self.of(container), Severity::Normal, reason, message);
    }

    /// Something about one container that someone should look at.
    pub(crate) fn warn_of(&self, container: &str, reason: &str, message: String) {
        self.record(self.of(container), Severity::Warning, reason, message);
    }

    fn of(&self, container: &str) -> ObjectReference {
        let list =
            self.lists.iter().find(|(name, _)| name == container).map_or("ephemeralContainers", |(_, list)| list);
        let field_path = Some(format!("spec.{list}{{{container}}}"));
        ObjectReference { field_path, ..self.about.clone() }
    }

    fn record(&self, about: ObjectReference, severity: Severity, reason: &str, message: String) {
        self.recorder.record(Event { about, severity, reason: reason.to_owned(), message });
    }
}
