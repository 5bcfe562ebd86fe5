//! Why a rollout is stuck, a set lacks pods, or a Job does not finish.

use serde_json::Value;

use super::{
    Cause, Finding, World, condition,
    finding::count,
    number, pod,
    world::{CRON_JOBS, DEPLOYMENTS, JOBS, PODS, QUOTAS, REPLICA_SETS, WARNINGS, subject},
};
use crate::any_kind::{Subject, name, namespace, text};

const REVISION: &str = "deployment.kubernetes.io/revision";

fn is_observed(object: &Value) -> bool {
    number(&object["status"]["observedGeneration"]) >= number(&object["metadata"]["generation"])
}

fn readiness(ready: i64, wanted: i64) -> String {
    match wanted {
        0 => "is scaled to 0".to_owned(),
        _ => format!("has {ready} of {} ready", count(wanted, "pod")),
    }
}

/// For an object that is not there yet, and has no known cause for it.
fn unexplained(it: &Subject, message: String, is_known: bool) -> Finding {
    match is_known {
        true => Finding::new(it, Cause::InProgress, format!("{message}, and is being updated")),
        false => Finding::new(it, Cause::Unknown, message),
    }
}

pub(super) fn deployment(world: &World, deployment: &Value) -> Finding {
    let (it, status) = (subject(&DEPLOYMENTS, deployment), &deployment["status"]);
    let (wanted, updated) = (number(&deployment["spec"]["replicas"]), number(&status["updatedReplicas"]));
    let is_rolling = number(&status["replicas"]) > updated;
    let is_complete =
        is_observed(deployment) && !is_rolling && updated == wanted && number(&status["availableReplicas"]) >= wanted;
    let mut message = readiness(number(&status["readyReplicas"]), wanted);
    if is_rolling {
        message = format!("{message} in an unfinished rollout");
    }
    let owned = world.owned_by(deployment, &REPLICA_SETS);
    let mut sets = owned.clone().unwrap_or_default();
    sets.sort_by_key(|set| std::cmp::Reverse(text(&set["metadata"]["annotations"][REVISION]).parse().unwrap_or(0u64)));
    let examined = sets.iter().map(|set| replicas(world, &subject(&REPLICA_SETS, set), set));
    let mut causes: Vec<Finding> =
        examined.filter(|it| it.needs_attention() || !(is_complete || it.is_healthy())).collect();
    if deployment["spec"]["paused"] == true && !is_complete {
        let paused = Finding::new(&it, Cause::Paused, format!("is paused, and {message}"));
        causes.insert(0, paused.fix(format!("kubectl rollout resume {}", it.arguments())));
    }
    if causes.is_empty() {
        return match condition(deployment, "Progressing") {
            _ if is_complete => Finding::new(&it, Cause::Healthy, message),
            stuck if stuck["status"] == "False" && owned.is_some() => {
                Finding::new(&it, Cause::Condition, message).detail(text(&stuck["message"]))
            }
            _ => unexplained(&it, message, owned.is_some()),
        };
    }
    let is_newest_broken =
        causes.iter().any(|it| it.needs_attention() && sets.first().is_some_and(|set| name(set) == it.object.name));
    let has_working = sets.iter().skip(1).any(|set| number(&set["status"]["readyReplicas"]) > 0);
    let mut finding = Finding::because(&it, message, causes);
    if condition(deployment, "Progressing")["reason"] == "ProgressDeadlineExceeded" {
        finding = finding.detail("the rollout has passed its progress deadline");
    }
    if is_newest_broken && has_working {
        finding =
            finding.detail(format!("to return to the previous revision: kubectl rollout undo {}", it.arguments()));
    }
    finding
}

/// A ReplicaSet, StatefulSet, DaemonSet or ReplicationController.
pub(super) fn replicas(world: &World, it: &Subject, set: &Value) -> Finding {
    let status = &set["status"];
    let [wanted, present, ready] = match &*it.r#type.kind {
        "DaemonSet" => {
            ["desiredNumberScheduled", "currentNumberScheduled", "numberReady"].map(|field| number(&status[field]))
        }
        _ => [&set["spec"]["replicas"], &status["replicas"], &status["readyReplicas"]].map(number),
    };
    let message = match (wanted, &*it.r#type.kind) {
        (0, "DaemonSet") => "selects no node".to_owned(),
        _ => readiness(ready, wanted),
    };
    let owned = world.owned_by(set, &PODS);
    let pods = || owned.iter().flatten().copied();
    let mut causes = pod::problems(world, pods().filter(|pod| !pod::is_finished(pod)));
    causes.retain(|cause| ready < wanted || cause.needs_attention());
    if present < wanted {
        // Only these two report a refusal as a condition. The others' events outlast the problem.
        let refusal = match condition(set, "ReplicaFailure") {
            failure if failure["status"] == "True" => Some(text(&failure["message"])),
            _ if it.r#type.kind.starts_with("Replica") || !causes.is_empty() => None,
            _ => last_refusal(world, set),
        };
        causes.extend(refusal.map(|message| refused(it, message)));
    }
    if ready < wanted && !causes.iter().any(Finding::needs_attention) {
        let is_recent = |pod: &&Value| world.age(&pod["metadata"]["creationTimestamp"]) < pod::PATIENCE_SECONDS;
        causes.extend(pod::problems(world, pods().filter(|pod| pod["status"]["phase"] == "Failed").filter(is_recent)));
    }
    match causes.is_empty() {
        false => Finding::because(it, message, causes),
        true if ready >= wanted && is_observed(set) => Finding::new(it, Cause::Healthy, message),
        true => unexplained(it, message, owned.is_some()),
    }
}

fn last_refusal<'a>(world: &'a World, owner: &Value) -> Option<&'a str> {
    let event = world.events(owner, WARNINGS).into_iter().find(|event| event["reason"] == "FailedCreate");
    event.map(|event| text(&event["message"]))
}

/// The API refuses the pods that an owner wants to create.
fn refused(it: &Subject, message: &str) -> Finding {
    let quota = ["exceeded quota: ", "failed quota: "].iter().find_map(|words| message.split_once(words));
    if let Some((quota, what)) = quota.and_then(|(_, rest)| rest.split_once([',', ':'])) {
        let fix = match what.contains("must specify") {
            true => "set these resources in the pod template, or give the namespace a LimitRange with defaults",
            false => "raise the quota, lower the pods' requests, or stop other pods",
        };
        let quota =
            Finding::new(&Subject::new(&QUOTAS, &it.namespace, quota), Cause::Quota, "admits no more of these pods");
        return Finding {
            causes: vec![quota.detail(what).fix(fix)],
            ..Finding::new(it, Cause::Dependent, "may not create a pod")
        };
    }
    let fix = if message.contains("violates PodSecurity") {
        "correct the pod template's securityContext, or change the namespace's pod-security labels"
    } else if message.contains("serviceaccount") && message.contains("not found") {
        "create the ServiceAccount, or correct serviceAccountName"
    } else if message.contains("failed calling webhook") {
        "repair the webhook's Service, or delete its configuration"
    } else {
        "correct the pod template, or the policy that refuses it"
    };
    Finding::new(it, Cause::CreateRefused, "may not create a pod").detail(message).fix(fix)
}

pub(super) fn job(world: &World, job: &Value) -> Finding {
    let it = subject(&JOBS, job);
    if condition(job, "Complete")["status"] == "True" {
        return Finding::new(&it, Cause::Healthy, "has completed");
    }
    if job["spec"]["suspend"] == true {
        return Finding::new(&it, Cause::Paused, "is suspended").fix("set spec.suspend to false");
    }
    let owned = world.owned_by(job, &PODS);
    let causes = pod::problems(world, owned.iter().flatten().copied());
    let failed = condition(job, "Failed");
    if failed["status"] == "True" {
        let finding = Finding::new(&it, Cause::JobFailed, "has failed").detail(text(&failed["message"]));
        return Finding { causes, ..finding.fix("correct the cause, then delete the Job and create it again") };
    }
    if !causes.is_empty() {
        return Finding::because(&it, "has not completed", causes);
    }
    match number(&job["status"]["active"]) {
        0 => match last_refusal(world, job) {
            Some(message) => refused(&it, message),
            None => Finding::new(&it, Cause::InProgress, "is about to create a pod"),
        },
        active => Finding::new(&it, Cause::Healthy, format!("is running {}", count(active, "pod"))),
    }
}

pub(super) fn cron_job(world: &World, cron_job: &Value) -> Finding {
    let it = Subject::new(&CRON_JOBS, namespace(cron_job), name(cron_job));
    let Some(jobs) = world.owned_by(cron_job, &JOBS) else {
        return Finding::new(&it, Cause::Unknown, "has Jobs that you may not read");
    };
    let latest =
        jobs.into_iter().max_by_key(|job| text(&job["metadata"]["creationTimestamp"])).map(|latest| job(world, latest));
    match latest {
        _ if cron_job["spec"]["suspend"] == true => Finding::new(&it, Cause::Healthy, "is suspended"),
        None => Finding::new(&it, Cause::Healthy, "has no Job at present"),
        Some(latest) if latest.is_healthy() => {
            Finding::new(&it, Cause::Healthy, format!("its latest Job {}", latest.message))
        }
        Some(latest) => Finding::because(&it, "its latest Job has not completed", vec![latest]),
    }
}
