//! Why a pod does not start, keeps restarting, is not ready, or does not go.

use serde_json::Value;

use super::{
    Cause, Finding, Found, World, cluster, condition,
    finding::count,
    follow, number, scheduling,
    world::{CONFIG_MAPS, NODES, PODS, SECRETS, WARNINGS, subject},
};
use crate::any_kind::{Subject, items, name, namespace, text};

/// Starting takes this long at most before it counts as a problem.
pub(super) const PATIENCE_SECONDS: i64 = 300;
/// Of the pods of one owner or Service.
const EXAMINED_MAX: usize = 12;

pub(super) fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True" && pod["metadata"]["deletionTimestamp"].is_null()
}

pub(super) fn is_finished(pod: &Value) -> bool {
    matches!(text(&pod["status"]["phase"]), "Succeeded" | "Failed")
}

/// Each container with its status, init containers first.
pub(super) fn containers(pod: &Value) -> impl Iterator<Item = (&Value, &Value)> {
    let lists = [("initContainers", "initContainerStatuses"), ("containers", "containerStatuses")];
    lists.into_iter().flat_map(move |(specs, statuses)| {
        items(&pod["spec"][specs]).iter().map(move |container| {
            let status = items(&pod["status"][statuses]).iter().find(|status| status["name"] == container["name"]);
            (container, status.unwrap_or(&Value::Null))
        })
    })
}

/// A container that crashes again and again is ready in between: this run is not yet much longer than the last.
fn keeps_restarting(world: &World, status: &Value) -> bool {
    let last = &status["lastState"]["terminated"];
    let lasted = world.age(&last["startedAt"]) - world.age(&last["finishedAt"]);
    number(&status["restartCount"]) >= 2
        && status["state"]["running"].is_object()
        && last.is_object()
        && world.age(&status["state"]["running"]["startedAt"]) <= (2 * lasted + 5).min(2 * PATIENCE_SECONDS)
}

/// Whether there is nothing to explain. This looks at nothing but the pod.
pub(super) fn is_fine(world: &World, pod: &Value) -> bool {
    let is_done = pod["status"]["phase"] == "Succeeded" && pod["metadata"]["deletionTimestamp"].is_null();
    is_done || (is_ready(pod) && !containers(pod).any(|(_, status)| keeps_restarting(world, status)))
}

/// One finding for each distinct problem among the pods, the serious ones first.
pub(super) fn problems<'a>(world: &World, pods: impl IntoIterator<Item = &'a Value>) -> Vec<Finding> {
    let pods: Vec<&Value> = pods.into_iter().filter(|pod| !is_fine(world, pod)).collect();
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

pub(super) fn diagnose(world: &World, pod: &Value) -> Finding {
    let (it, status) = (subject(&PODS, pod), &pod["status"]);
    let node = text(&pod["spec"]["nodeName"]);
    if is_fine(world, pod) {
        let message = if is_finished(pod) { "has completed".to_owned() } else { format!("is ready on node {node}") };
        return Finding::new(&it, Cause::Healthy, message);
    }
    let is_deleted = pod["metadata"]["deletionTimestamp"].is_string();
    if !node.is_empty()
        && !is_finished(pod)
        && let Some(cause) = lost_node(world, node)
    {
        let message =
            if is_deleted { "cannot be stopped, because its node is lost" } else { "is on a node that is lost" };
        return Finding::because(&it, message, vec![cause]);
    }
    if is_deleted {
        return cluster::deletion(world, &it, pod);
    }
    if status["reason"] == "Unsupported" {
        let finding = Finding::new(&it, Cause::Unsupported, "asks for something that its node does not implement");
        return finding.detail(text(&status["message"])).fix("remove that field from the pod");
    }
    if status["phase"] == "Failed" && status["reason"].is_string() {
        return failed(&it, status);
    }
    if node.is_empty() {
        return scheduling::diagnose(world, pod);
    }
    let causes: Vec<Finding> =
        containers(pod).filter_map(|(spec, status)| container(world, pod, spec, status)).collect();
    if causes.is_empty() { not_started(world, pod) } else { Finding::because(&it, "cannot run its containers", causes) }
}

fn lost_node(world: &World, node: &str) -> Option<Finding> {
    let fix = || (Cause::NodeMissing, "delete the pod, or create it again without spec.nodeName".to_owned());
    let finding = follow(world, &Subject::new(&NODES, "", node), fix);
    finding.filter(|finding| matches!(finding.cause, Cause::NodeMissing | Cause::NodeNotReady))
}

fn failed(it: &Subject, status: &Value) -> Finding {
    let (message, fix) = match text(&status["reason"]) {
        "Evicted" => {
            ("was evicted".to_owned(), "give it requests and limits that cover what it uses, or free the node")
        }
        "DeadlineExceeded" => {
            ("ran longer than activeDeadlineSeconds".to_owned(), "raise the deadline, and create it again")
        }
        reason => (format!("was refused or stopped by its node ({reason})"), "correct that, and create the pod again"),
    };
    Finding::new(it, Cause::PodFailed, message).detail(text(&status["message"])).fix(fix)
}

/// No container has a problem of its own.
fn not_started(world: &World, pod: &Value) -> Finding {
    let it = subject(&PODS, pod);
    let is_gate_closed = |gate: &&str| condition(pod, gate)["status"] != "True";
    let mut gates = items(&pod["spec"]["readinessGates"]).iter().map(|gate| text(&gate["conditionType"]));
    if let Some(gate) = gates.find(is_gate_closed).filter(|_| condition(pod, "ContainersReady")["status"] == "True") {
        let finding = Finding::new(&it, Cause::ReadinessGate, format!("waits for its readiness gate {gate}"));
        return finding.fix("check the controller that sets this condition, or remove the gate");
    }
    let running = containers(pod).find(|(_, status)| status["state"]["running"].is_object() && status["ready"] != true);
    let has_begun = containers(pod).any(|(_, status)| !status.is_null() && status["state"]["waiting"].is_null());
    for event in if has_begun { Vec::new() } else { world.events(pod, WARNINGS) } {
        let message = text(&event["message"]);
        let (cause, what, fix) = match text(&event["reason"]) {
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
            "FailedCreatePodSandBox" | "FailedHostPort" => {
                (Cause::Sandbox, "cannot get its network or namespaces", "run `sudo kontiki doctor` on its node")
            }
            _ => continue,
        };
        return Finding::new(&it, cause, what).detail(message).fix(fix);
    }
    let doing = running
        .map_or_else(|| "is starting".to_owned(), |(spec, _)| format!("waits for container {}", text(&spec["name"])));
    let since = running
        .map_or(&condition(pod, "PodScheduled")["lastTransitionTime"], |(_, it)| &it["state"]["running"]["startedAt"]);
    match world.age(since) {
        ..PATIENCE_SECONDS => Finding::new(&it, Cause::InProgress, doing),
        age => Finding::new(&it, Cause::SlowStart, format!("{doing}, for {} now", api::time::human_duration(age)))
            .fix(format!("see its logs, and the events in `kubectl describe {}`", it.arguments())),
    }
}

/// The ConfigMap or Secret of which the agent says that it is not found.
fn missing_config(pod: &Value, message: &str) -> Option<Finding> {
    [&CONFIG_MAPS, &SECRETS].into_iter().find_map(|r#type| {
        let (_, rest) = message.split_once(&format!("{} \"", r#type.kind.to_lowercase()))?;
        let missing = Subject::new(r#type, namespace(pod), rest.split_once("\" not found")?.0);
        let fix = format!("create it in namespace {}, or correct its name in the pod", namespace(pod));
        Some(Finding::new(&missing, Cause::MissingConfig, "does not exist").fix(fix))
    })
}

fn container(world: &World, pod: &Value, spec: &Value, status: &Value) -> Option<Finding> {
    let (it, own, state) = (subject(&PODS, pod), text(&spec["name"]), &status["state"]);
    let message = text(&state["waiting"]["message"]);
    let found = |cause, what: &str| Finding::new(&it, cause, format!("container {own} {what}")).detail(message);
    let image = text(&spec["image"]);
    Some(match text(&state["waiting"]["reason"]) {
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
        "CreateContainerError" | "RunContainerError" => found(Cause::StartError, "cannot be started").fix(START_FIX),
        "PostStartHookError" => found(Cause::Hook, "is stopped because its postStart hook fails").fix(HOOK_FIX),
        "CrashLoopBackOff" => ended(world, pod, spec, status),
        _ if state["terminated"].is_object() => {
            let is_init = items(&pod["spec"]["initContainers"]).contains(spec) && spec["restartPolicy"] != "Always";
            let may_end = is_init || matches!(text(&pod["spec"]["restartPolicy"]), "Never" | "OnFailure");
            return (!may_end || number(&state["terminated"]["exitCode"]) != 0)
                .then(|| ended(world, pod, spec, status));
        }
        _ if keeps_restarting(world, status) => ended(world, pod, spec, status),
        _ if state["running"].is_object() && status["ready"] != true => {
            let is_starting = status["started"] == false && spec["startupProbe"].is_object();
            let (cause, kind) = if is_starting { (Cause::Startup, "startup") } else { (Cause::Readiness, "readiness") };
            let failure = probe_failure(world, pod, own, kind).filter(|_| spec[format!("{kind}Probe")].is_object())?;
            found(cause, &format!("fails its {kind} probe")).detail(failure).fix(probe_fix(spec, kind))
        }
        _ => return None,
    })
}

const START_FIX: &str = "check its command, user and mounts against the image";
const HOOK_FIX: &str = "correct or remove the hook";

fn pull_fix(message: &str) -> &'static str {
    let message = message.to_lowercase();
    let says = |words: &[&str]| words.iter().any(|word| message.contains(word));
    if says(&["unauthorized", "not authorized", "denied", "forbidden", "credentials"]) {
        "correct the image's name, or give the pod imagePullSecrets for this registry"
    } else if says(&["not found", "manifest unknown"]) {
        "correct the image's name or tag"
    } else {
        "check the name and that the node reaches the registry, or import the image with `kontiki image import`"
    }
}

/// Why a container's last run ended.
fn ended(world: &World, pod: &Value, spec: &Value, status: &Value) -> Finding {
    let (it, own) = (subject(&PODS, pod), text(&spec["name"]));
    let is_previous = status["state"]["terminated"].is_null();
    let last = &status[if is_previous { "lastState" } else { "state" }]["terminated"];
    let found = |cause, what: &str| Finding::new(&it, cause, format!("container {own} {what}"));
    let code = number(&last["exitCode"]);
    let is_recent = |event: &&Value| world.event_age(event) <= world.age(&last["startedAt"]) + 2 * PATIENCE_SECONDS;
    let can_be_killed = ["livenessProbe", "startupProbe", "lifecycle"].iter().any(|field| spec[field].is_object());
    let kills = if can_be_killed { world.events(pod, "reason=Killing") } else { Vec::new() };
    let killed = kills
        .into_iter()
        .filter(is_recent)
        .find(|event| is_about(event, own))
        .map_or("", |event| text(&event["message"]));
    let probe = [(Cause::Liveness, "liveness"), (Cause::Startup, "startup")];
    let finding = match text(&last["reason"]) {
        "OOMKilled" => {
            let (what, fix) = match spec["resources"]["limits"]["memory"].as_str() {
                Some(limit) => (
                    format!("exceeds its memory limit of {limit}"),
                    "raise resources.limits.memory, or make it use less",
                ),
                None => ("is killed for lack of memory".to_owned(), "set resources.requests.memory to what it needs"),
            };
            found(Cause::OutOfMemory, &what).fix(fix)
        }
        "StartError" => found(Cause::StartError, "cannot be started").detail(text(&last["message"])).fix(START_FIX),
        _ if killed.contains("PostStartHook") => {
            let events = world.events(pod, WARNINGS);
            let failure = events.iter().find(|event| event["reason"] == "FailedPostStartHook" && is_about(event, own));
            let finding = found(Cause::Hook, "is stopped because its postStart hook fails");
            finding.detail(failure.map_or("", |event| text(&event["message"]))).fix(HOOK_FIX)
        }
        _ => match probe.into_iter().find(|(_, kind)| killed.contains(&format!("failed {kind} probe"))) {
            Some((cause, kind)) => found(cause, &format!("is killed because it fails its {kind} probe"))
                .detail(probe_failure(world, pod, own, kind).unwrap_or_default())
                .fix(probe_fix(spec, kind)),
            None => {
                let previous = if is_previous { " --previous" } else { "" };
                let logs = format!("kubectl logs {} -c {own}{previous} -n {}", name(pod), namespace(pod));
                let finding = match code {
                    0 => found(Cause::Exits, "ends successfully, and so is started again")
                        .fix("give it a command that keeps running, or run it as a Job"),
                    _ => found(Cause::Crash, &format!("exits with code {code}{}", meaning(code)))
                        .fix(format!("correct what the program reports: {logs}")),
                };
                let lines = world.log(pod, own, is_previous).into_iter();
                lines.fold(finding.detail(text(&last["message"])), |finding, line| {
                    finding.detail(format!("log: {line}"))
                })
            }
        },
    };
    match number(&status["restartCount"]) {
        0 => finding,
        restarts => finding.detail(format!("restarted {}", count(restarts, "time"))),
    }
}

fn meaning(code: i64) -> &'static str {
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

fn is_about(event: &Value, container: &str) -> bool {
    text(&event["involvedObject"]["fieldPath"]).ends_with(&format!("{{{container}}}"))
}

fn probe_failure<'a>(world: &'a World, pod: &Value, container: &str, kind: &str) -> Option<&'a str> {
    let events = world.events(pod, WARNINGS).into_iter().filter(|event| is_about(event, container));
    events
        .map(|event| text(&event["message"]))
        .find(|message| message.to_lowercase().starts_with(&format!("{kind} probe")))
}

fn probe_fix(spec: &Value, kind: &str) -> String {
    let probe = &spec[format!("{kind}Probe")];
    let port = |action: &str| probe[action]["port"].to_string().replace('"', "");
    let action = ["httpGet", "tcpSocket", "grpc"].into_iter().find(|action| probe[action].is_object());
    let expected = match action {
        Some("httpGet") => {
            format!("serve {} on port {}", probe["httpGet"]["path"].as_str().unwrap_or("/"), port("httpGet"))
        }
        Some(action) => format!("listen on port {}", port(action)),
        None => "pass the probe's command".to_owned(),
    };
    format!("make the container {expected} in time, or correct its {kind}Probe")
}
