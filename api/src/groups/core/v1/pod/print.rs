//! A pod's row in `kubectl get`, including the STATUS column.

use apimachinery::{
    object::Object,
    time,
    view::{
        List, View as _,
        core::v1::{Container, ContainerStateTerminated, ContainerStatus, Pod, PodCondition},
    },
};
use jiff::Timestamp;

use crate::table::{Cell, Row, RowCondition, or_none};

const SUCCEEDED: RowCondition = RowCondition {
    kind: "Completed",
    status: "True",
    reason: "Succeeded",
    message: "The pod has completed successfully.",
};
const FAILED: RowCondition =
    RowCondition { kind: "Completed", status: "True", reason: "Failed", message: "The pod failed." };

/// Restarts and the time of the last one, as RFC 3339 text that sorts by time.
#[derive(Default)]
struct Restarts {
    count: i64,
    last: String,
}

impl Restarts {
    fn add(&mut self, status: ContainerStatus<'_>) {
        self.count += status.restart_count();
        let finished = status.last_state().terminated().finished_at().text();
        if finished > self.last.as_str() {
            finished.clone_into(&mut self.last);
        }
    }

    fn cell(&self, now: Timestamp) -> Cell {
        if self.count == 0 || self.last.is_empty() {
            return Cell::Str(self.count.to_string());
        }
        Cell::Str(format!("{} ({} ago)", self.count, time::age(Some(&self.last), now)))
    }
}

struct Summary {
    ready: usize,
    total: usize,
    reason: String,
    restarts: Restarts,
}

pub(super) fn row(object: &Object, now: Timestamp) -> Row {
    let pod = Pod::of(object);
    let summary = summarize(pod);
    let mut row = Row::of([
        object.name().into(),
        Cell::Str(format!("{}/{}", summary.ready, summary.total)),
        summary.reason.into(),
        summary.restarts.cell(now),
        Row::age(object, now),
        or_none(match pod.status().pod_ips().first().unwrap_or_default().ip() {
            "" => pod.status().pod_ip(),
            address => address,
        }),
        or_none(pod.spec().node_name()),
        or_none(pod.status().nominated_node_name()),
        Cell::Str(readiness_gates(pod)),
    ]);
    match pod.status().phase() {
        "Succeeded" => row.conditions.push(SUCCEEDED),
        "Failed" => row.conditions.push(FAILED),
        _ => {}
    }
    row
}

fn readiness_gates(pod: Pod<'_>) -> String {
    let gates = pod.spec().readiness_gates();
    if gates.is_empty() {
        return "<none>".to_owned();
    }
    let fulfilled = gates.iter().filter(|gate| condition_is_true(pod, gate.condition_type())).count();
    format!("{fulfilled}/{}", gates.len())
}

fn condition_is_true(pod: Pod<'_>, name: &str) -> bool {
    let conditions = pod.status().conditions();
    conditions.iter().any(|condition| condition.type_() == name && condition.status() == "True")
}

fn is_restartable(container: Container<'_>) -> bool {
    container.restart_policy() == Some("Always")
}

fn summarize(pod: Pod<'_>) -> Summary {
    let init = pod.spec().init_containers();
    let total = pod.spec().containers().len() + init.iter().filter(|one| is_restartable(*one)).count();
    let phase = pod.status().phase();
    let mut reason = match pod.status().reason() {
        "" => phase.to_owned(),
        reason => reason.to_owned(),
    };
    let is_gated =
        |condition: PodCondition<'_>| condition.type_() == "PodScheduled" && condition.reason() == "SchedulingGated";
    if pod.status().conditions().iter().any(is_gated) {
        "SchedulingGated".clone_into(&mut reason);
    }
    let mut summary = Summary { ready: 0, total, reason, restarts: Restarts::default() };
    let mut sidecars = Restarts::default();
    let initializing = summarize_init(pod, init, &mut summary, &mut sidecars);
    if !initializing || condition_is_true(pod, "Initialized") {
        summary.restarts = sidecars;
        summarize_containers(pod, &mut summary);
    }
    if pod.metadata().deletion_timestamp().is_set() {
        if pod.status().reason() == "NodeLost" {
            "Unknown".clone_into(&mut summary.reason);
        } else if !matches!(phase, "Succeeded" | "Failed") {
            "Terminating".clone_into(&mut summary.reason);
        }
    }
    summary
}

/// How a container ended, where its runtime gave no reason.
fn ending(terminated: ContainerStateTerminated<'_>) -> String {
    match (terminated.reason(), terminated.signal()) {
        ("", 0) => format!("ExitCode:{}", terminated.exit_code()),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

/// Goes through the init containers up to the first that is not done; returns whether there is one.
fn summarize_init(pod: Pod<'_>, init: List<'_, Container<'_>>, summary: &mut Summary, sidecars: &mut Restarts) -> bool {
    for (index, status) in pod.status().init_container_statuses().iter().enumerate() {
        summary.restarts.add(status);
        let restartable = init.iter().any(|container| container.name() == status.name() && is_restartable(container));
        if restartable {
            sidecars.add(status);
        }
        let waiting = status.state().waiting().reason();
        match status.state().terminated().present() {
            Some(terminated) if terminated.exit_code() == 0 => continue,
            _ if restartable && status.started() == Some(true) => {
                summary.ready += usize::from(status.ready());
                continue;
            }
            Some(terminated) => summary.reason = format!("Init:{}", ending(terminated)),
            None if !matches!(waiting, "" | "PodInitializing") => summary.reason = format!("Init:{waiting}"),
            None => summary.reason = format!("Init:{index}/{}", init.len()),
        }
        return true;
    }
    false
}

fn summarize_containers(pod: Pod<'_>, summary: &mut Summary) {
    let mut has_running = false;
    let mut failure = None;
    for status in pod.status().container_statuses().iter().rev() {
        summary.restarts.add(status);
        let waiting = status.state().waiting().reason();
        if !waiting.is_empty() {
            waiting.clone_into(&mut summary.reason);
        } else if let Some(terminated) = status.state().terminated().present() {
            summary.reason = ending(terminated);
            if terminated.exit_code() != 0 {
                failure = Some(ending(terminated));
            }
        } else if status.ready() && status.state().running().is_set() {
            has_running = true;
            summary.ready += 1;
        }
    }

    // One container's success must not hide that another still runs, or has failed.
    if summary.reason == "Completed" {
        summary.reason = match failure {
            _ if has_running && condition_is_true(pod, "Ready") => "Running".to_owned(),
            Some(failure) => failure,
            None if has_running => "NotReady".to_owned(),
            None => return,
        };
    }
}
