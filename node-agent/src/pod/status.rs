//! Computes a pod's status: phase, conditions and container statuses. It does no I/O.

mod conditions;
mod containers;
mod patch;

use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, HostIP, PodIP, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use node_agent_runtime::runtime::SandboxState;

use super::admission::fields;
use super::plan::{Plan, View, is_finished, is_stopping, should_restart};
use super::resources::{allocated, qos};
use super::{init_containers, is_host_network, is_sidecar};

pub(crate) use patch::{adopt_foreign, patch};

/// The addresses that a pod's status shows.
#[derive(Debug, Clone)]
pub(crate) struct PodAddresses {
    /// The node's addresses, the primary one first.
    pub(crate) host_ips: Vec<IpAddr>,
    /// The pod's own addresses, while it has some.
    pub(crate) pod_ips: Vec<IpAddr>,
}

/// The status of the pod in `view`, whose plan is `plan`.
pub(crate) fn status(view: &View, plan: &Plan, addresses: &PodAddresses) -> PodStatus {
    let now = seconds(view.time_of_day);
    let mut status = view.previous.clone();
    status.observed_generation = view.pod.metadata.generation;
    status.start_time.get_or_insert(Time(now));
    // The API server sets the class, and refuses a status with another.
    let class = view.pod.status.as_ref().and_then(|listed| listed.qos_class.clone());
    status.qos_class = class.or_else(|| Some(qos(view.pod).name().to_owned()));
    set_addresses(view, addresses, &mut status);
    // A finished pod keeps its last word; what the runtime forgets of it changes nothing.
    if is_finished(view) {
        return status;
    }
    if let Some((reason, message)) = plan.fail.as_ref().or(view.memory.failed.as_ref()) {
        (status.reason, status.message) = (Some(reason.clone()), Some(message.clone()));
    } else if let Some(refusal) = &view.memory.refusal {
        (status.reason, status.message) = (Some(refusal.reason.clone()), Some(refusal.message.clone()));
    } else if status.reason.as_deref() == Some(fields::REASON) && view.sandbox.is_some() {
        (status.reason, status.message) = (None, None);
    }
    // Nothing of such a pod was ever made, so it has no containers to tell of.
    if view.memory.rejected && status.container_statuses.is_none() {
        status.phase = Some("Failed".to_owned());
        return status;
    }
    let mut statuses = containers::statuses(view, plan);
    let outcome = phase(view, &statuses);
    status.conditions = Some(conditions::conditions(view, plan, &statuses, outcome, now));
    status.allocated_resources = allocated(view.pod);
    status.resources.clone_from(&view.memory.resize.applied.pod);
    // A pod has not ended while its sidecars run: whoever waits for its end takes over what it had.
    if !matches!(outcome, "Succeeded" | "Failed") || !is_anything_alive(view) {
        status.phase = Some(outcome.to_owned());
    }
    // As the kubelet lists them; only init containers keep the order of the spec.
    for statuses in [&mut statuses.regular, &mut statuses.ephemeral] {
        statuses.sort_by(|a, b| a.name.cmp(&b.name));
    }
    status.container_statuses = Some(statuses.regular);
    status.init_container_statuses = Some(statuses.init).filter(|statuses| !statuses.is_empty());
    status.ephemeral_container_statuses = Some(statuses.ephemeral).filter(|statuses| !statuses.is_empty());
    status
}

/// Whether the pod has ended for good.
pub(crate) fn is_final(status: &PodStatus) -> bool {
    matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"))
}

/// The statuses of all containers, in the order of the spec.
pub(crate) struct Statuses {
    pub(crate) init: Vec<ContainerStatus>,
    pub(crate) regular: Vec<ContainerStatus>,
    pub(crate) ephemeral: Vec<ContainerStatus>,
}

/// Kubernetes' times in objects are whole seconds.
pub(crate) fn seconds(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second()).unwrap_or(time)
}

fn set_addresses(view: &View, addresses: &PodAddresses, status: &mut PodStatus) {
    let host_ips: Vec<String> = addresses.host_ips.iter().map(ToString::to_string).collect();
    status.host_ips = Some(host_ips.iter().map(|ip| HostIP { ip: ip.clone() }).collect());
    status.host_ip = host_ips.first().cloned();
    let has_sandbox = view.sandbox.is_some_and(|sandbox| sandbox.state == SandboxState::Ready);
    let ips = match is_host_network(view.pod) {
        true if has_sandbox => host_ips,
        true => Vec::new(),
        false => addresses.pod_ips.iter().map(ToString::to_string).collect(),
    };
    if let Some(first) = ips.first() {
        status.pod_ip = Some(first.clone());
        status.pod_ips = Some(ips.into_iter().map(|ip| PodIP { ip }).collect());
    }
}

/// Whether the pod has ended for good and everything of it has stopped.
fn is_terminal(view: &View) -> bool {
    is_stopping(view) && !is_anything_alive(view)
}

fn is_anything_alive(view: &View) -> bool {
    view.sandbox.is_some_and(|sandbox| {
        sandbox.state == SandboxState::Ready && sandbox.containers.iter().any(|record| record.is_running())
    })
}

fn phase(view: &View, statuses: &Statuses) -> &'static str {
    let terminal = is_terminal(view);
    let init_failed = init_containers(view.pod).iter().zip(&statuses.init).any(|(container, status)| {
        let code = exit_code(status);
        !is_sidecar(container) && code.is_some_and(|code| code != 0 && !should_restart(view, container, code))
    });
    if view.memory.failed.is_some() && terminal || init_failed {
        return "Failed";
    }
    let init_pending = init_containers(view.pod)
        .iter()
        .zip(&statuses.init)
        .any(|(container, status)| !is_sidecar(container) && exit_code(status) != Some(0));
    let mut waiting = 0;
    let mut running = 0;
    let mut for_good = 0;
    let mut succeeded = 0;
    for (container, status) in super::containers(view.pod).iter().zip(&statuses.regular) {
        let state = status.state.as_ref();
        if state.is_some_and(|state| state.running.is_some()) {
            running += 1;
        } else if let Some(code) = exit_code(status) {
            let stays = terminal || !should_restart(view, container, code);
            for_good += i32::from(stays);
            succeeded += i32::from(stays && code == 0);
        } else {
            waiting += 1;
        }
    }
    let total = i32::try_from(statuses.regular.len()).unwrap_or(i32::MAX);
    if terminal {
        return if succeeded == total && waiting == 0 { "Succeeded" } else { "Failed" };
    }
    // Init containers that run again, after a reboot or by a restart rule, do not take a pod back to Pending.
    let has_run = view.previous.phase.as_deref() == Some("Running");
    if waiting > 0 || (init_pending && running == 0 && !has_run) {
        return "Pending";
    }
    match for_good == total {
        true if succeeded == total => "Succeeded",
        true => "Failed",
        false => "Running",
    }
}

/// The exit code of a container that has ended, now or before it waits for its next start.
fn exit_code(status: &ContainerStatus) -> Option<i32> {
    let ended = |state: &Option<k8s_openapi::api::core::v1::ContainerState>| {
        state.as_ref().and_then(|state| state.terminated.as_ref()).map(|terminated| terminated.exit_code)
    };
    ended(&status.state).or_else(|| match status.state.as_ref().and_then(|state| state.running.as_ref()) {
        Some(_) => None,
        None => ended(&status.last_state),
    })
}

#[cfg(test)]
mod tests;
