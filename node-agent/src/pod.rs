//! The rules for one pod: admission, its containers' settings, probes, the [`plan`] of what to do next, and its [`status`].
//!
//! [`crate::pod_workers`] applies them to the node.

pub(crate) mod admission;
pub(crate) mod api;
pub(crate) mod container_logs;
pub(crate) mod environment;
pub(crate) mod events;
pub(crate) mod field_ref;
#[cfg(test)]
pub(crate) mod fixture;
pub(crate) mod host_files;
pub(crate) mod lifecycle;
pub(crate) mod pauses;
pub(crate) mod plan;
pub(crate) mod probes;
pub(crate) mod resize;
pub(crate) mod resources;
pub(crate) mod restart_backoff;
pub(crate) mod runs;
pub(crate) mod security;
pub(crate) mod service_environment;
pub(crate) mod status;
pub(crate) mod table;
pub(crate) mod tls;
pub(crate) mod worker_state;

use std::sync::LazyLock;

pub(crate) use client::pod::{containers, init_containers, is_host_network, is_sidecar, name, namespace, uid};
use k8s_openapi::api::core::v1::{Container, EphemeralContainer, Pod, PodSpec};

/// The priority of `system-cluster-critical`. That of `system-node-critical` is above it.
pub(crate) const CRITICAL_PRIORITY: i32 = 2_000_000_000;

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

/// Whether this is the UID of a static pod: 32 hexadecimal digits. The API's have dashes, and no user can choose one, whereas
/// any user can set an annotation.
pub(crate) fn is_static(uid: &str) -> bool {
    uid.len() == 32 && uid.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The pod's spec, or an empty one if it has none.
pub(crate) fn spec_of(pod: &Pod) -> &PodSpec {
    static EMPTY: LazyLock<PodSpec> = LazyLock::new(PodSpec::default);
    pod.spec.as_ref().unwrap_or_else(|| LazyLock::force(&EMPTY))
}

pub(crate) fn priority(pod: &Pod) -> i32 {
    spec_of(pod).priority.unwrap_or(0)
}

/// A critical pod is never evicted, and stops after the others when the node shuts down.
pub(crate) fn is_critical(pod: &Pod) -> bool {
    priority(pod) >= CRITICAL_PRIORITY || is_static(uid(pod))
}

/// `spec.terminationGracePeriodSeconds`, or its default.
pub(crate) fn grace_seconds(pod: &Pod) -> i64 {
    spec_of(pod).termination_grace_period_seconds.unwrap_or(30)
}

/// The highest rank stops first: sidecars follow the other containers, in reverse start order.
pub(crate) fn stop_rank(pod: &Pod, name: &str) -> usize {
    init_containers(pod).iter().position(|init| init.name == name && is_sidecar(init)).unwrap_or(usize::MAX)
}

pub(crate) fn revision(pod: &Pod) -> u64 {
    pod.metadata.resource_version.as_ref().and_then(|version| version.parse().ok()).unwrap_or(0)
}

/// The init containers and then the regular ones, without ephemeral containers.
pub(crate) fn all_containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    init_containers(pod).iter().chain(containers(pod))
}

/// The container of that name, regular or init.
pub(crate) fn container<'a>(pod: &'a Pod, name: &str) -> Option<&'a Container> {
    all_containers(pod).find(|container| container.name == name)
}

/// The containers that were added to debug the pod, in the form of the others.
pub(crate) fn ephemeral_containers(pod: &Pod) -> Vec<Container> {
    let all = spec_of(pod).ephemeral_containers.iter().flatten();
    all.cloned().map(as_regular).collect()
}

/// The two types have the same fields, but for `targetContainerName`.
fn as_regular(container: EphemeralContainer) -> Container {
    Container {
        args: container.args,
        command: container.command,
        env: container.env,
        env_from: container.env_from,
        image: container.image,
        image_pull_policy: container.image_pull_policy,
        lifecycle: container.lifecycle,
        liveness_probe: container.liveness_probe,
        name: container.name,
        ports: container.ports,
        readiness_probe: container.readiness_probe,
        resize_policy: container.resize_policy,
        resources: container.resources,
        restart_policy: container.restart_policy,
        restart_policy_rules: container.restart_policy_rules,
        security_context: container.security_context,
        startup_probe: container.startup_probe,
        stdin: container.stdin,
        stdin_once: container.stdin_once,
        termination_message_path: container.termination_message_path,
        termination_message_policy: container.termination_message_policy,
        tty: container.tty,
        volume_devices: container.volume_devices,
        volume_mounts: container.volume_mounts,
        working_dir: container.working_dir,
    }
}

/// The container of that name: regular, init or ephemeral.
pub(crate) fn any_container(pod: &Pod, name: &str) -> Option<Container> {
    let ephemeral = || ephemeral_containers(pod).into_iter().find(|container| container.name == name);
    container(pod, name).cloned().or_else(ephemeral)
}
