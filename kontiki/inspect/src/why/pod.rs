//! Why a pod does not start, keeps restarting, is not ready, or does not go.

use apimachinery::quantity::Quantity;
use k8s_openapi::{
    api::core::v1::{Container, ContainerStatus, Event, Node, Pod, PodStatus, Probe},
    apimachinery::pkg::util::intstr::IntOrString,
};
use kontiki_api::phrase::{CREDENTIAL_PROVIDER, RATE_LIMITED};

use super::{
    Cause, Finding, Found, World, cluster, devices,
    fields::{Conditions as _, OrEmpty as _, is_deleted, namespace},
    finding::count,
    follow,
    object::{CONFIG_MAPS, NODES, SECRETS, subject},
    scheduling, workload,
    world::WARNINGS,
};
use crate::any_kind::Subject;

/// Starting takes this long at most before it counts as a problem.
pub(super) const TIMEOUT_SECONDS: i64 = 300;
const AWAITS_EVIDENCE: &str = "It may still run, so it keeps its name and volumes until its node returns, is tainted as out \
                               of service, or is deleted. Pods with the annotation kontiki.io/fence=true wait only 35 s.";
/// Hardly any container starts with fewer bytes of memory.
const MEMORY_LIMIT_MIN: i64 = 1 << 20;
/// Of the pods of one owner or Service.
const EXAMINED_MAX: usize = 12;

pub(super) fn is_ready(pod: &Pod) -> bool {
    pod.condition("Ready").is_true() && !is_deleted(&pod.metadata)
}

pub(super) fn phase(pod: &Pod) -> &str {
    pod.status.or_empty().phase.or_empty()
}

pub(super) fn is_finished(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Empty if it has none yet.
pub(super) fn node_name(pod: &Pod) -> &str {
    pod.spec.or_empty().node_name.or_empty()
}

/// Init containers first.
pub(super) fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    let spec = pod.spec.or_empty();
    spec.init_containers.or_empty().iter().chain(&spec.containers)
}

/// Those of them that have a status.
pub(super) fn statuses(pod: &Pod) -> impl Iterator<Item = (&Container, &ContainerStatus)> {
    let status = pod.status.or_empty();
    containers(pod).filter_map(move |container| {
        let mut all = status.init_container_statuses.or_empty().iter().chain(status.container_statuses.or_empty());
        Some((container, all.find(|status| status.name == container.name)?))
    })
}

/// A container that crashes again and again is ready in between: this run is not yet much longer than the last.
fn keeps_restarting(world: &World, status: &ContainerStatus) -> bool {
    let (Some(running), Some(last)) = (&status.state.or_empty().running, &status.last_state.or_empty().terminated)
    else {
        return false;
    };
    let lasted = world.age(&last.started_at) - world.age(&last.finished_at);
    status.restart_count >= 2 && world.age(&running.started_at) <= (2 * lasted + 5).min(2 * TIMEOUT_SECONDS)
}

/// Whether there is nothing to explain. This looks at nothing but the pod.
pub(super) fn is_fine(world: &World, pod: &Pod) -> bool {
    let is_done = phase(pod) == "Succeeded" && !is_deleted(&pod.metadata);
    is_done || (is_ready(pod) && !statuses(pod).any(|(_, status)| keeps_restarting(world, status)))
}

/// One finding for each distinct problem among the pods, the serious ones first.
pub(super) fn problems<'a>(world: &World, pods: impl IntoIterator<Item = &'a Pod>) -> Vec<Finding> {
    let pods: Vec<&Pod> = pods.into_iter().filter(|pod| !is_fine(world, pod)).collect();
    let key = |finding: &Finding| -> Vec<(Cause, Option<Subject>)> {
        let other = |leaf: &Finding| Some(leaf.object.clone()).filter(|object| *object != finding.object);
        finding.leaves().into_iter().map(|leaf| (leaf.cause, other(leaf))).collect()
    };
    let mut distinct: Vec<(Finding, usize)> = Vec::new();
    for finding in pods.iter().take(EXAMINED_MAX).map(|pod| diagnose(world, pod)) {
        match distinct.iter_mut().find(|(known, _)| key(known) == key(&finding)) {
            Some((_, others)) => *others += 1,
            None => distinct.push((finding, 0)),
        }
    }
    let least = if pods.len() > EXAMINED_MAX { "at least " } else { "" };
    let annotate = |(finding, others): (Finding, usize)| match others {
        0 => finding,
        _ => finding.detail(format!("the same holds for {least}{}", count(others, "other pod"))),
    };
    let mut findings: Vec<Finding> = distinct.into_iter().map(annotate).collect();
    findings.sort_by_key(|finding| !finding.needs_attention());
    findings
}

pub(super) fn diagnose(world: &World, pod: &Pod) -> Finding {
    workload::with_outdated(world, devices::with_unhealthy(main_finding(world, pod), pod), pod)
}

fn main_finding(world: &World, pod: &Pod) -> Finding {
    let (it, status) = (subject(pod), pod.status.or_empty());
    let node = node_name(pod);
    if is_fine(world, pod) {
        let message = if is_finished(pod) { "has completed".to_owned() } else { format!("is ready on node {node}") };
        return Finding::healthy(&it, message);
    }
    let is_deleted = is_deleted(&pod.metadata);
    if !node.is_empty()
        && !is_finished(pod)
        && let Some(cause) = lost_node(world, node)
    {
        let message =
            if is_deleted { "cannot be stopped, because its node is lost" } else { "is on a node that is lost" };
        let is_silent =
            matches!(world.get(&cause.object).typed::<Node>(), Some(node) if !node.condition("Ready").is_false());
        return Finding::because(&it, message, vec![cause]).detail(if is_silent { AWAITS_EVIDENCE } else { "" });
    }
    if let Some(held) = (!is_finished(pod)).then(|| devices::held_end(world, pod)).flatten() {
        return held;
    }
    if is_deleted {
        return deletion(world, &it, pod);
    }
    if status.reason.or_empty() == "Unsupported" {
        let finding = Finding::new(&it, Cause::Unsupported, "asks for something that its node does not implement");
        return finding.detail(status.message.or_empty()).fix("remove that field from the pod");
    }
    if phase(pod) == "Failed" && status.reason.is_some() {
        return failed(&it, status);
    }
    if node.is_empty() {
        return scheduling::diagnose(world, pod);
    }
    if let Some(finding) = tiny_memory_limit(pod) {
        return finding;
    }
    let causes: Vec<Finding> = statuses(pod).filter_map(|(spec, status)| container(world, pod, spec, status)).collect();
    if causes.is_empty() { not_started(world, pod) } else { Finding::because(&it, "cannot run its containers", causes) }
}

/// Such a limit makes a start fail in many ways, none of which names it.
fn tiny_memory_limit(pod: &Pod) -> Option<Finding> {
    let of_containers = containers(pod).map(|it| (format!("container {} has", it.name), it.resources.or_empty()));
    let mut all = of_containers.chain([("has".to_owned(), pod.spec.or_empty().resources.or_empty())]);
    all.find_map(|(who_has, resources)| {
        let limit = &resources.limits.as_ref()?.get("memory")?.0;
        let bytes = limit.parse::<Quantity>().ok()?.value();
        let what = format!("{who_has} a memory limit of {limit}, which is {}", count(bytes, "byte"));
        let fix = "write the limit with the unit Mi, such as 128Mi; m means a thousandth of a byte";
        (1..MEMORY_LIMIT_MIN).contains(&bytes).then(|| Finding::new(&subject(pod), Cause::OutOfMemory, what).fix(fix))
    })
}

fn deletion(world: &World, it: &Subject, pod: &Pod) -> Finding {
    // A pod's timestamp is the end of its grace period.
    let overdue = world.age(&pod.metadata.deletion_timestamp);
    let is_stopping = !is_finished(pod) && !node_name(pod).is_empty();
    if is_stopping && overdue > TIMEOUT_SECONDS && pod.metadata.finalizers.or_empty().is_empty() {
        let finding = Finding::new(it, Cause::Finalizer, "is past its grace period, and its node has not stopped it");
        return finding.fix(format!("see the events in `kubectl describe {}`, and the agent's log", it.arguments()));
    }
    if is_stopping && overdue < 0 {
        return Finding::in_progress(it, "is being deleted");
    }
    cluster::deletion(world, it, &pod.metadata)
}

fn lost_node(world: &World, node: &str) -> Option<Finding> {
    let fix = || (Cause::NodeMissing, "delete the pod, or create it again without spec.nodeName".to_owned());
    let finding = follow(world, &Subject::new(&NODES, "", node), fix);
    finding.filter(|finding| matches!(finding.cause, Cause::NodeMissing | Cause::NodeNotReady))
}

fn failed(it: &Subject, status: &PodStatus) -> Finding {
    let (message, fix) = match status.reason.or_empty() {
        "Evicted" => {
            ("was evicted".to_owned(), "give it requests and limits that cover what it uses, or free the node")
        }
        "DeadlineExceeded" => {
            ("ran longer than activeDeadlineSeconds".to_owned(), "raise the deadline, and create it again")
        }
        reason => (format!("was refused or stopped by its node ({reason})"), "correct that, and create the pod again"),
    };
    Finding::new(it, Cause::PodFailed, message).detail(status.message.or_empty()).fix(fix)
}

/// No container has a problem of its own.
fn not_started(world: &World, pod: &Pod) -> Finding {
    let it = subject(pod);
    let mut gates = pod.spec.or_empty().readiness_gates.or_empty().iter().map(|gate| &gate.condition_type);
    let closed = gates.find(|gate| !pod.condition(gate).is_true());
    if let Some(gate) = closed.filter(|_| pod.condition("ContainersReady").is_true()) {
        let finding = Finding::new(&it, Cause::ReadinessGate, format!("waits for its readiness gate {gate}"));
        return finding.fix("check the controller that sets this condition, or remove the gate");
    }
    let has_begun = statuses(pod).any(|(_, status)| status.state.or_empty().waiting.is_none());
    let pull = slow_pull(world, pod);
    let mut warnings = if has_begun { Vec::new() } else { world.events(&pod.metadata, WARNINGS) };
    // A pod that pulls an image has got past what failed before.
    warnings.retain(|warning| pull.is_none_or(|(_, progress)| world.event_age(warning) <= world.event_age(progress)));
    for event in warnings {
        let message = event.message.or_empty();
        let (cause, what, fix) = match event.reason.or_empty() {
            "FailedMount" | "FailedMapVolume" | "FailedAttachVolume" => {
                if let Some(missing) = missing_config(pod, message) {
                    // The event outlasts the problem.
                    if missing.object.r#type == CONFIG_MAPS && matches!(world.get(&missing.object), Found::Object(_)) {
                        continue;
                    }
                    return Finding::because(&it, "cannot mount a volume", vec![missing]);
                }
                (Cause::Mount, "cannot mount a volume", "correct the volume, or provide what it refers to")
            }
            "FailedAllocateDevices" | "FailedPrepareDynamicResources" => {
                (Cause::DevicePlugin, "cannot get its devices", devices::FIX)
            }
            "FailedCreatePodSandBox" | "FailedHostPort" => {
                (Cause::Sandbox, "cannot get its network or namespaces", "run `sudo kontiki doctor` on its node")
            }
            _ => continue,
        };
        return Finding::new(&it, cause, what).detail(message).fix(fix);
    }
    if let Some((container, progress)) = pull {
        let is_late = world.age(&pod.condition("PodScheduled").since) >= TIMEOUT_SECONDS;
        let cause = if is_late { Cause::SlowStart } else { Cause::InProgress };
        let ago = apimachinery::time::human_duration(world.event_age(progress).max(0));
        let finding = Finding::new(&it, cause, format!("is pulling the image of container {container}"))
            .detail(format!("{ago} ago: {}", progress.message.or_empty()));
        return if is_late { finding.fix("wait, or import the image with `kontiki image import`") } else { finding };
    }
    let mut unready = statuses(pod).filter(|(_, status)| !status.ready);
    let (doing, age) = match unready.find_map(|(spec, status)| Some((spec, status.state.or_empty().running.as_ref()?)))
    {
        Some((spec, running)) => (format!("waits for container {}", spec.name), world.age(&running.started_at)),
        None => ("is starting".to_owned(), world.age(&pod.condition("PodScheduled").since)),
    };
    match age {
        ..TIMEOUT_SECONDS => Finding::in_progress(&it, doing),
        age => {
            Finding::new(&it, Cause::SlowStart, format!("{doing}, for {} now", apimachinery::time::human_duration(age)))
                .fix(format!("see its logs, and the events in `kubectl describe {}`", it.arguments()))
        }
    }
}

/// The latest report on a pull for a container that does not run, with that container's name.
fn slow_pull<'a>(world: &'a World, pod: &'a Pod) -> Option<(&'a str, &'a Event)> {
    let waiting = statuses(pod).filter(|(_, status)| status.state.or_empty().running.is_none());
    let reports = waiting.filter_map(|(spec, _)| {
        let latest = |selector| world.events(&pod.metadata, selector).into_iter().find(|it| is_about(it, &spec.name));
        let progress = latest("reason=PullProgress")?;
        let is_over = latest("reason=Pulled").is_some_and(|end| world.event_age(end) <= world.event_age(progress));
        (!is_over).then_some((spec.name.as_str(), progress))
    });
    reports.min_by_key(|(_, event)| world.event_age(event))
}

/// The ConfigMap or Secret of which the agent says that it is not found.
fn missing_config(pod: &Pod, message: &str) -> Option<Finding> {
    [&CONFIG_MAPS, &SECRETS].into_iter().find_map(|r#type| {
        let (_, rest) = message.split_once(&format!("{} \"", r#type.kind.to_lowercase()))?;
        let missing = Subject::new(r#type, namespace(&pod.metadata), rest.split_once("\" not found")?.0);
        let fix = format!("create it in namespace {}, or correct its name in the pod", namespace(&pod.metadata));
        Some(Finding::new(&missing, Cause::MissingConfig, "does not exist").fix(fix))
    })
}

fn container(world: &World, pod: &Pod, spec: &Container, status: &ContainerStatus) -> Option<Finding> {
    let (it, own, state) = (subject(pod), spec.name.as_str(), status.state.or_empty());
    let message = state.waiting.or_empty().message.or_empty();
    let found = |cause, what: &str| Finding::new(&it, cause, format!("container {own} {what}")).detail(message);
    let image = spec.image.or_empty();
    Some(match state.waiting.or_empty().reason.or_empty() {
        "ErrImagePull" | "ImagePullBackOff" => {
            found(Cause::ImagePull, &format!("cannot pull the image {image}")).fix(pull_fix(message))
        }
        "ErrImageNeverPull" => found(Cause::ImagePull, &format!("may not pull the image {image}"))
            .fix("import it with `kontiki image import`, or change imagePullPolicy"),
        "InvalidImageName" => found(Cause::ImagePull, "has an invalid image name").fix("correct the name"),
        "CreateContainerConfigError" => match missing_config(pod, message) {
            Some(missing) => Finding::because(&it, format!("container {own} lacks its configuration"), vec![missing]),
            None if message.contains("find key") => found(Cause::MissingConfig, "refers to a key that does not exist")
                .fix("add the key, or correct its name in the pod"),
            None => found(Cause::ContainerConfig, "cannot be configured").fix("correct the container's specification"),
        },
        "CreateContainerError" if devices::is_at_fault(message) => {
            found(Cause::DevicePlugin, "cannot get its devices").fix(devices::FIX)
        }
        "CreateContainerError" | "RunContainerError" => found(Cause::StartError, "cannot be started").fix(START_FIX),
        "PostStartHookError" => found(Cause::Hook, "is stopped because its postStart hook fails").fix(HOOK_FIX),
        "CrashLoopBackOff" => ended(world, pod, spec, status),
        _ if state.terminated.is_some() => {
            let pod_spec = pod.spec.or_empty();
            let is_init = pod_spec.init_containers.or_empty().iter().any(|init| init.name == spec.name)
                && spec.restart_policy.or_empty() != "Always";
            let may_end = is_init || matches!(pod_spec.restart_policy.or_empty(), "Never" | "OnFailure");
            // It cannot start again until the pull has ended, whichever container that is for.
            if !may_end && slow_pull(world, pod).is_some() {
                return None;
            }
            return (!may_end || state.terminated.or_empty().exit_code != 0).then(|| ended(world, pod, spec, status));
        }
        _ if keeps_restarting(world, status) => ended(world, pod, spec, status),
        _ if state.running.is_some() && !status.ready => {
            let (cause, kind, probe) = match &spec.startup_probe {
                Some(probe) if status.started == Some(false) => (Cause::Startup, "startup", probe),
                _ => (Cause::Readiness, "readiness", spec.readiness_probe.as_ref()?),
            };
            let failure = probe_failure(world, pod, own, kind)?;
            found(cause, &format!("fails its {kind} probe")).detail(failure).fix(probe_fix(Some(probe), kind))
        }
        _ => return None,
    })
}

const START_FIX: &str = "check its command, user and mounts against the image";
const HOOK_FIX: &str = "correct or remove the hook";

fn pull_fix(message: &str) -> &'static str {
    let message = message.to_lowercase();
    let says = |words: &[&str]| words.iter().any(|word| message.contains(word));
    if says(&[CREDENTIAL_PROVIDER]) {
        "repair that credential provider on the pod's node; see the agent's log"
    } else if says(&[RATE_LIMITED]) {
        "wait for the registry's rate limit to end, give the pod imagePullSecrets, or use a mirror"
    } else if says(&["unauthorized", "not authorized", "denied", "forbidden", "credentials"]) {
        "correct the image's name, or give the pod imagePullSecrets for this registry"
    } else if says(&["not found", "manifest unknown"]) {
        "correct the image's name or tag"
    } else {
        "check the name and that the node reaches the registry, or import the image with `kontiki image import`"
    }
}

/// Why a container's last run ended.
fn ended(world: &World, pod: &Pod, spec: &Container, status: &ContainerStatus) -> Finding {
    let (it, own) = (subject(pod), spec.name.as_str());
    let is_previous = status.state.or_empty().terminated.is_none();
    let last = if is_previous { &status.last_state } else { &status.state }.or_empty().terminated.or_empty();
    let found = |cause, what: &str| Finding::new(&it, cause, format!("container {own} {what}"));
    let code = last.exit_code;
    let is_recent = |event: &&Event| world.event_age(event) <= world.age(&last.started_at) + 2 * TIMEOUT_SECONDS;
    let can_be_killed = spec.liveness_probe.is_some() || spec.startup_probe.is_some() || spec.lifecycle.is_some();
    let kills = if can_be_killed { world.events(&pod.metadata, "reason=Killing") } else { Vec::new() };
    let kill = kills.into_iter().filter(is_recent).find(|event| is_about(event, own));
    let killed = kill.map_or("", |event| event.message.or_empty());
    let probes =
        [(Cause::Liveness, "liveness", &spec.liveness_probe), (Cause::Startup, "startup", &spec.startup_probe)];
    let finding = match last.reason.or_empty() {
        "OOMKilled" => {
            let limits = spec.resources.or_empty().limits.as_ref();
            let (what, fix) = match limits.and_then(|limits| Some(&limits.get("memory")?.0)) {
                Some(limit) => (
                    format!("exceeds its memory limit of {limit}"),
                    "raise resources.limits.memory, or make it use less",
                ),
                None => ("is killed for lack of memory".to_owned(), "set resources.requests.memory to what it needs"),
            };
            found(Cause::OutOfMemory, &what).fix(fix)
        }
        "StartError" => found(Cause::StartError, "cannot be started").detail(last.message.or_empty()).fix(START_FIX),
        _ if killed.contains("PostStartHook") => {
            let events = world.events(&pod.metadata, WARNINGS);
            let failure =
                events.iter().find(|event| event.reason.or_empty() == "FailedPostStartHook" && is_about(event, own));
            let finding = found(Cause::Hook, "is stopped because its postStart hook fails");
            finding.detail(failure.map_or("", |event| event.message.or_empty())).fix(HOOK_FIX)
        }
        _ => match probes.into_iter().find(|(_, kind, _)| killed.contains(&format!("failed {kind} probe"))) {
            Some((cause, kind, probe)) => found(cause, &format!("is killed because it fails its {kind} probe"))
                .detail(probe_failure(world, pod, own, kind).unwrap_or_default())
                .fix(probe_fix(probe.as_ref(), kind)),
            None => {
                let previous = if is_previous { " --previous" } else { "" };
                let logs = format!("kubectl logs {} -c {own}{previous} -n {}", it.name, it.namespace);
                let finding = match code {
                    0 => found(Cause::Exits, "ends successfully, and so is started again")
                        .fix("give it a command that keeps running, or run it as a Job"),
                    _ => found(Cause::Crash, &format!("exits with code {code}{}", meaning(code)))
                        .fix(format!("correct what the program reports: {logs}")),
                };
                let lines = world.log(pod, own, is_previous).into_iter();
                lines.fold(finding.detail(last.message.or_empty()), |finding, line| {
                    finding.detail(format!("log: {line}"))
                })
            }
        },
    };
    match status.restart_count {
        0 => finding,
        restarts => finding.detail(format!("restarted {}", count(restarts, "time"))),
    }
}

fn meaning(code: i32) -> &'static str {
    match code {
        126 => " (not executable)",
        127 => " (command not found)",
        134 => " (SIGABRT)",
        137 => " (SIGKILL)",
        139 => " (SIGSEGV)",
        143 => " (SIGTERM)",
        _ => "",
    }
}

fn is_about(event: &Event, container: &str) -> bool {
    event.involved_object.field_path.or_empty().ends_with(&format!("{{{container}}}"))
}

fn probe_failure<'a>(world: &'a World, pod: &Pod, container: &str, kind: &str) -> Option<&'a str> {
    let events = world.events(&pod.metadata, WARNINGS).into_iter().filter(|event| is_about(event, container));
    events
        .map(|event| event.message.or_empty())
        .find(|message| message.to_lowercase().starts_with(&format!("{kind} probe")))
}

fn probe_fix(probe: Option<&Probe>, kind: &str) -> String {
    let port = |port: &IntOrString| match port {
        IntOrString::Int(number) => number.to_string(),
        IntOrString::String(name) => name.clone(),
    };
    let expected = match probe {
        Some(Probe { http_get: Some(get), .. }) => {
            format!("serve {} on port {}", get.path.as_deref().unwrap_or("/"), port(&get.port))
        }
        Some(Probe { tcp_socket: Some(socket), .. }) => format!("listen on port {}", port(&socket.port)),
        Some(Probe { grpc: Some(grpc), .. }) => format!("listen on port {}", grpc.port),
        _ => "pass the probe's command".to_owned(),
    };
    format!("make the container {expected} in time, or correct its {kind}Probe")
}
