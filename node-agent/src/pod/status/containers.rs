//! The status of each container: from its latest record, from the plan while it waits, from the last report otherwise.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    Container, ContainerState as State, ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting,
    ContainerStatus as Status, ContainerUser, LinuxContainerUser, VolumeMountStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use node_agent_runtime::runtime::{ContainerState, ContainerStatus, Exit, User};

use super::{Statuses, seconds};
use crate::pod::plan::{Plan, View, is_stopping};
use crate::pod::runs::{self, Run};
use crate::pod::{ephemeral_containers, init_containers, is_sidecar};

pub(super) fn statuses(view: &View, plan: &Plan) -> Statuses {
    let of = |role: Role| move |container: &Container| status(view, plan, container, role);
    Statuses {
        init: init_containers(view.pod).iter().map(of(Role::Init)).collect(),
        regular: crate::pod::containers(view.pod).iter().map(of(Role::Regular)).collect(),
        ephemeral: ephemeral_containers(view.pod).iter().map(of(Role::Ephemeral)).collect(),
    }
}

/// Which of a pod's lists a container stands in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Init,
    Regular,
    Ephemeral,
}

fn status(view: &View, plan: &Plan, container: &Container, role: Role) -> Status {
    let name = &container.name;
    let reported = runs::reported(view.previous, name);
    let mut status = reported.cloned().unwrap_or_else(|| Status {
        name: name.clone(),
        image: container.image.clone().unwrap_or_default(),
        ..Status::default()
    });
    let latest = runs::last(view.sandbox, name);
    status.restart_count = i32::try_from(runs::restart_count(view.sandbox, view.previous, name)).unwrap_or(i32::MAX);
    status.ready = false;
    status.started = (role != Role::Ephemeral).then_some(false);
    if role != Role::Ephemeral {
        resources(view, container, &mut status);
    }
    status.volume_mounts = volume_mounts(container);
    match latest.map(|record| (record, &record.state)) {
        Some((record, ContainerState::Running { started_at, .. })) => {
            identity(view, record, &mut status);
            status.last_state = previous_end(view, name, record.attempt).or(status.last_state);
            status.state = Some(running(*started_at));
            if role != Role::Ephemeral {
                readiness(view, container, record, role == Role::Init, &mut status);
            }
        }
        Some((record, ContainerState::Exited(exit))) => {
            identity(view, record, &mut status);
            let ended = terminated(view, record, exit);
            status.ready = role == Role::Init && !is_sidecar(container) && exit.code == 0;
            match plan.waiting.get(name) {
                Some(why) => {
                    status.last_state = Some(ended);
                    status.state = Some(waiting(&why.reason, &why.message));
                }
                None => {
                    status.last_state = previous_end(view, name, record.attempt).or(status.last_state);
                    status.state = Some(ended);
                }
            }
        }
        Some((_, ContainerState::Created)) | None => absent(view, plan, container, role, &mut status),
    }
    if status.container_id.is_none() {
        status.image = container.image.clone().unwrap_or_default();
    }
    if status.last_state.as_ref() == status.state.as_ref() {
        status.last_state = None;
    }
    status
}

fn resources(view: &View, container: &Container, status: &mut Status) {
    status.allocated_resources = container.resources.as_ref().and_then(|granted| granted.requests.clone());
    status.resources = view.memory.resize.applied.containers.get(&container.name).cloned();
}

fn volume_mounts(container: &Container) -> Option<Vec<VolumeMountStatus>> {
    let mounts = container.volume_mounts.as_ref()?.iter().map(|mount| {
        let read_only = mount.read_only.filter(|read_only| *read_only);
        let is_recursive = matches!(mount.recursive_read_only.as_deref(), Some("Enabled" | "IfPossible"));
        VolumeMountStatus {
            name: mount.name.clone(),
            mount_path: mount.mount_path.clone(),
            read_only,
            recursive_read_only: read_only.map(|_| if is_recursive { "Enabled" } else { "Disabled" }.to_owned()),
            ..VolumeMountStatus::default()
        }
    });
    Some(mounts.collect())
}

fn identity(view: &View, record: &ContainerStatus, status: &mut Status) {
    let id = Some(format!("kontiki://{}", record.id));
    // A restarted agent knows the user only from the last report.
    let user = view.memory.users.get(&record.id);
    if user.is_some() || status.container_id != id {
        status.user = user.map(container_user);
    }
    status.container_id = id;
    status.image = record.image.clone();
    status.image_id = record.image_id.clone();
    status.stop_signal = crate::pod::security::stop_signal(record).map(str::to_owned);
}

fn container_user(user: &User) -> ContainerUser {
    let groups: Vec<i64> = user.groups.iter().copied().map(i64::from).collect();
    let supplemental_groups = Some(groups).filter(|groups| !groups.is_empty());
    let linux = LinuxContainerUser { uid: user.uid.into(), gid: user.gid.into(), supplemental_groups };
    ContainerUser { linux: Some(linux) }
}

fn readiness(view: &View, container: &Container, record: &ContainerStatus, is_init: bool, status: &mut Status) {
    let probes = view.memory.probes.get(&record.id);
    let (started, ready) = probes.map_or_else(
        || {
            (
                container.startup_probe.is_none(),
                container.readiness_probe.is_none() && container.startup_probe.is_none(),
            )
        },
        |probes| (probes.started, probes.started && probes.ready),
    );
    status.started = Some(started);
    status.ready = ready && (!is_init || is_sidecar(container));
}

/// A container the runtime knows nothing of: it waits, or it went down with an earlier sandbox.
fn absent(view: &View, plan: &Plan, container: &Container, role: Role, status: &mut Status) {
    if let Some(why) = plan.waiting.get(&container.name) {
        remember_end(view, container, status);
        status.state = Some(waiting(&why.reason, &why.message));
        return;
    }
    if is_stopping(view) && !is_blocked(view, container, role) {
        if status.state.as_ref().is_none_or(|state| state.terminated.is_none()) {
            status.state = Some(vanished(view, status));
        }
        return;
    }
    let ended = status.state.as_ref().is_some_and(|state| state.terminated.is_some());
    let stays = match view.latest_run(container) {
        Run::Ended { .. } if role == Role::Ephemeral => true,
        // In a new sandbox an init container runs again.
        Run::Ended { code: 0, .. } if role == Role::Init => false,
        Run::Ended { code, .. } => !super::should_restart(view, container, code),
        Run::Never | Run::Created(_) | Run::Running(_) => false,
    };
    if stays {
        if !ended {
            status.state = Some(vanished(view, status));
        }
        return;
    }
    remember_end(view, container, status);
    status.state = Some(match &view.memory.refusal {
        Some(refusal) => waiting(&refusal.reason, &refusal.message),
        None if init_containers(view.pod).is_empty() => waiting("ContainerCreating", ""),
        None => waiting("PodInitializing", ""),
    });
}

/// Whether the init containers never let it come to this container. It then stays a waiting one to the pod's end.
fn is_blocked(view: &View, container: &Container, role: Role) -> bool {
    let latest = |container: &Container| view.latest_run(container);
    let (init, regular) = (init_containers(view.pod), crate::pod::containers(view.pod));
    let position = init.iter().position(|it| it.name == container.name).unwrap_or(init.len());
    let (before, rest) = init.split_at(position);
    let is_through = |it: &Container| match latest(it) {
        run if is_sidecar(it) => !run.is_never(),
        run => matches!(run, Run::Ended { code: 0, .. }),
    };
    role != Role::Ephemeral
        && before.last().is_some_and(|last| !is_through(last))
        && rest.iter().chain(regular).all(|it| latest(it).is_never())
}

/// Moves what the container last did into `lastState` before it becomes a waiting one.
fn remember_end(view: &View, container: &Container, status: &mut Status) {
    let Some(state) = &status.state else { return };
    if state.terminated.is_some() {
        status.last_state = Some(state.clone());
    } else if state.running.is_some() {
        tracing::debug!(container = container.name, "ended with its sandbox");
        status.last_state = Some(vanished(view, status));
    }
}

fn running(started_at: Timestamp) -> State {
    let running = ContainerStateRunning { started_at: Some(Time(seconds(started_at))) };
    State { running: Some(running), ..State::default() }
}

fn waiting(reason: &str, message: &str) -> State {
    let message = Some(message.to_owned()).filter(|message| !message.is_empty());
    State { waiting: Some(ContainerStateWaiting { message, reason: Some(reason.to_owned()) }), ..State::default() }
}

fn terminated(view: &View, record: &ContainerStatus, exit: &Exit) -> State {
    let is_failed_start = view.memory.failed_starts.iter().any(|failed| failed.id == record.id);
    let reason = match exit {
        _ if is_failed_start => "StartError",
        exit if exit.unknown => "ContainerStatusUnknown",
        exit if exit.oom_killed => "OOMKilled",
        exit if exit.code == 0 => "Completed",
        _ => "Error",
    };
    let terminated = ContainerStateTerminated {
        container_id: Some(format!("kontiki://{}", record.id)),
        exit_code: exit.code,
        finished_at: Some(Time(seconds(exit.finished_at))),
        message: view.memory.messages.get(&record.id).filter(|message| !message.is_empty()).cloned(),
        reason: Some(reason.to_owned()),
        signal: None,
        started_at: Some(Time(seconds(exit.started_at))),
    };
    State { terminated: Some(terminated), ..State::default() }
}

/// A container that was to run or ran, and of which nothing is left.
fn vanished(view: &View, status: &Status) -> State {
    let started = status.state.as_ref().and_then(|state| state.running.as_ref()).and_then(|r| r.started_at.clone());
    let message = "The container could not be located when the pod was terminated".to_owned();
    let terminated = ContainerStateTerminated {
        container_id: status.container_id.clone(),
        exit_code: 137,
        finished_at: started.is_some().then(|| Time(seconds(view.time_of_day))),
        message: Some(message),
        reason: Some("ContainerStatusUnknown".to_owned()),
        signal: None,
        started_at: started,
    };
    State { terminated: Some(terminated), ..State::default() }
}

/// How the run before `attempt` ended, if the runtime still has its record.
fn previous_end(view: &View, name: &str, attempt: u32) -> Option<State> {
    let record =
        runs::records(view.sandbox, name).filter(|record| record.attempt < attempt).max_by_key(|r| r.attempt)?;
    match &record.state {
        ContainerState::Exited(exit) => Some(terminated(view, record, exit)),
        ContainerState::Created | ContainerState::Running { .. } => None,
    }
}
