//! Pods on this node: one worker task per pod reconciles the desired and the actual state.
//!
//! ```text
//! changes   ─┐                       ┌─ plan     what to do (pure)
//! runtime  ──┼─> manager ─> worker ──┼─ status   what to say (pure)
//! probes   ──┘                       └─ executes: network, volumes, images, runtime, API
//! ```
//!
//! Workers are level-triggered: each wake-up examines the whole pod and sandbox, so a missed event or an agent restart
//! is harmless. A worker's in-memory state (back-offs, signals sent) can be lost safely.

pub(crate) mod admission;
pub(crate) mod context;
pub(crate) mod environment;
pub(crate) mod events;
pub(crate) mod field_ref;
#[cfg(test)]
pub(crate) mod fixture;
pub(crate) mod host_files;
pub(crate) mod lifecycle;
pub(crate) mod manager;
mod monotonic_clock;
pub(crate) mod node_shutdown;
pub(crate) mod plan;
mod probes;
pub(crate) mod resize;
pub(crate) mod resources;
pub(crate) mod restart_backoff;
pub(crate) mod runs;
pub(crate) mod security;
pub(crate) mod service_environment;
pub(crate) mod status;
pub(crate) mod table;
mod worker;
pub(crate) mod worker_state;

use k8s_openapi::api::core::v1::{Container, Pod};

/// The pod asks for something this node cannot give; shown as `CreateContainerConfigError`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ConfigError(pub(crate) String);

/// Why the node does not admit a pod, which then fails with this reason and message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub(crate) reason: String,
    pub(crate) message: String,
}

impl Rejection {
    pub(crate) fn new(reason: impl Into<String>, message: impl Into<String>) -> Self {
        Self { reason: reason.into(), message: message.into() }
    }
}

/// Whether an init container keeps running beside the others.
pub(crate) fn is_sidecar(container: &Container) -> bool {
    container.restart_policy.as_deref() == Some("Always")
}

/// The container of that name, regular or init.
pub(crate) fn container<'a>(pod: &'a Pod, name: &str) -> Option<&'a Container> {
    init_containers(pod).iter().chain(containers(pod)).find(|container| container.name == name)
}

/// The containers that were added to debug the pod, in the form of the others.
pub(crate) fn ephemeral_containers(pod: &Pod) -> Vec<Container> {
    let all = pod.spec.iter().flat_map(|spec| spec.ephemeral_containers.iter().flatten());
    // The two types have the same fields, but for `targetContainerName`.
    all.filter_map(|container| serde_json::to_value(container).and_then(serde_json::from_value).ok()).collect()
}

/// The container of that name: regular, init or ephemeral.
pub(crate) fn any_container(pod: &Pod, name: &str) -> Option<Container> {
    let ephemeral = || ephemeral_containers(pod).into_iter().find(|container| container.name == name);
    container(pod, name).cloned().or_else(ephemeral)
}

pub(crate) fn containers(pod: &Pod) -> &[Container] {
    pod.spec.as_ref().map_or(&[][..], |spec| &spec.containers)
}

pub(crate) fn init_containers(pod: &Pod) -> &[Container] {
    pod.spec.as_ref().and_then(|spec| spec.init_containers.as_deref()).unwrap_or_default()
}

pub(crate) fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

pub(crate) fn name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

pub(crate) fn namespace(pod: &Pod) -> &str {
    pod.metadata.namespace.as_deref().unwrap_or_default()
}

pub(crate) fn is_host_network(pod: &Pod) -> bool {
    pod.spec.as_ref().and_then(|spec| spec.host_network).unwrap_or(false)
}
