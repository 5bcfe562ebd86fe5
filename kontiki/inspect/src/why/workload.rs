//! Why a rollout is stuck, a set lacks pods, or a Job does not finish.

use k8s_openapi::{
    api::{
        apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
        batch::v1::{CronJob, Job},
        core::v1::{Pod, ReplicationController},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kontiki_api::phrase::MEMORY_BUDGET;

use super::{
    Cause, Finding, World,
    fields::{Condition, Conditions as _, OrEmpty as _, annotation, is_deleted, label, name},
    finding::count,
    object::{DAEMON_SETS, NODES, QUOTAS, STATEFUL_SETS, subject},
    pod,
    world::WARNINGS,
};
use crate::any_kind::Subject;

const REVISION: &str = "deployment.kubernetes.io/revision";

/// What the kinds that keep a number of pods have in common.
pub(super) struct Set<'a> {
    metadata: &'a ObjectMeta,
    observed_generation: Option<i64>,
    wanted: i32,
    present: i32,
    ready: i32,
    /// `None` if the kind does not report a refused pod as a condition.
    failure: Option<Condition<'a>>,
}

impl<'a> Set<'a> {
    pub(super) fn replica_set(set: &'a ReplicaSet) -> Self {
        let status = set.status.or_empty();
        Self {
            metadata: &set.metadata,
            observed_generation: status.observed_generation,
            wanted: set.spec.replicas.unwrap_or(0),
            present: status.replicas,
            ready: status.ready_replicas.unwrap_or(0),
            failure: Some(set.condition("ReplicaFailure")),
        }
    }

    pub(super) fn replication_controller(set: &'a ReplicationController) -> Self {
        let status = set.status.or_empty();
        Self {
            metadata: &set.metadata,
            observed_generation: status.observed_generation,
            wanted: set.spec.or_empty().replicas.unwrap_or(0),
            present: status.replicas,
            ready: status.ready_replicas.unwrap_or(0),
            failure: Some(set.condition("ReplicaFailure")),
        }
    }

    pub(super) fn stateful_set(set: &'a StatefulSet) -> Self {
        let status = set.status.or_empty();
        Self {
            metadata: &set.metadata,
            observed_generation: status.observed_generation,
            wanted: set.spec.replicas.unwrap_or(0),
            present: status.replicas,
            ready: status.ready_replicas.unwrap_or(0),
            failure: None,
        }
    }

    pub(super) fn daemon_set(set: &'a DaemonSet) -> Self {
        let status = set.status.or_empty();
        Self {
            metadata: &set.metadata,
            observed_generation: status.observed_generation,
            wanted: status.desired_number_scheduled,
            present: status.current_number_scheduled,
            ready: status.number_ready,
            failure: None,
        }
    }
}

fn is_observed(metadata: &ObjectMeta, observed_generation: Option<i64>) -> bool {
    observed_generation.unwrap_or(0) >= metadata.generation.unwrap_or(0)
}

fn readiness(ready: i32, wanted: i32) -> String {
    match wanted {
        0 => "is scaled to 0".to_owned(),
        _ => format!("has {ready} of {} ready", count(wanted, "pod")),
    }
}

/// The headline for an object that has all its pods, which by itself would sound healthy.
fn despite(readiness: &str) -> String {
    format!("has a pod that needs attention, although it {readiness}")
}

/// For an object that is not there yet, and has no known cause for it.
fn unexplained(it: &Subject, message: String, is_known: bool) -> Finding {
    match is_known {
        true => Finding::in_progress(it, format!("{message}, and is being updated")),
        false => Finding::new(it, Cause::Unknown, message),
    }
}

pub(super) fn deployment(world: &World, deployment: &Deployment) -> Finding {
    let (it, status) = (subject(deployment), deployment.status.or_empty());
    let (wanted, updated) = (deployment.spec.replicas.unwrap_or(0), status.updated_replicas.unwrap_or(0));
    let is_rolling = status.replicas.unwrap_or(0) > updated;
    let is_complete = is_observed(&deployment.metadata, status.observed_generation)
        && !is_rolling
        && updated == wanted
        && status.available_replicas.unwrap_or(0) >= wanted;
    let mut message = readiness(status.ready_replicas.unwrap_or(0), wanted);
    if is_rolling {
        message = format!("{message} in an unfinished rollout");
    }
    let owned = world.owned_by::<ReplicaSet>(&deployment.metadata);
    let mut sets = owned.clone().unwrap_or_default();
    let revision =
        |set: &ReplicaSet| annotation(&set.metadata, REVISION).and_then(|it| it.parse().ok()).unwrap_or(0u64);
    sets.sort_by_key(|set| std::cmp::Reverse(revision(set)));
    let examined = sets.iter().map(|set| replicas(world, &subject(*set), &Set::replica_set(set)));
    let mut causes: Vec<Finding> =
        examined.filter(|it| it.needs_attention() || !(is_complete || it.is_healthy())).collect();
    if deployment.spec.paused == Some(true) && !is_complete {
        let paused = Finding::new(&it, Cause::Paused, format!("is paused, and {message}"));
        causes.insert(0, paused.fix(format!("kubectl rollout resume {}", it.arguments())));
    }
    if causes.is_empty() {
        return match deployment.condition("Progressing") {
            _ if is_complete => Finding::healthy(&it, message),
            stuck if stuck.is_false() && owned.is_some() => {
                Finding::new(&it, Cause::Condition, message).detail(stuck.message)
            }
            _ => unexplained(&it, message, owned.is_some()),
        };
    }
    let is_newest_broken = causes
        .iter()
        .any(|it| it.needs_attention() && sets.first().is_some_and(|set| name(&set.metadata) == it.object.name));
    let has_working = sets.iter().skip(1).any(|set| set.status.or_empty().ready_replicas.unwrap_or(0) > 0);
    let headline = if is_complete { despite(&message) } else { message };
    let mut finding = Finding::because(&it, headline, causes);
    if deployment.condition("Progressing").reason == "ProgressDeadlineExceeded" {
        finding = finding.detail("the rollout has passed its progress deadline");
    }
    if is_newest_broken && has_working {
        finding =
            finding.detail(format!("to return to the previous revision: kubectl rollout undo {}", it.arguments()));
    }
    finding
}

pub(super) fn replicas(world: &World, it: &Subject, set: &Set<'_>) -> Finding {
    let Set { wanted, present, ready, .. } = *set;
    let message =
        if wanted == 0 && it.r#type == DAEMON_SETS { "selects no node".to_owned() } else { readiness(ready, wanted) };
    let owned = world.owned_by::<Pod>(set.metadata);
    let pods = || owned.iter().flatten().copied();
    let mut causes = pod::problems(world, pods().filter(|pod| !pod::is_finished(pod)));
    causes.retain(|cause| ready < wanted || cause.needs_attention());
    if present < wanted {
        let refusal = match &set.failure {
            Some(failure) => failure.is_true().then_some(failure.message),
            // The events outlast the problem.
            None if causes.is_empty() => last_refusal(world, set.metadata),
            None => None,
        };
        causes.extend(refusal.map(|message| refused(it, message)));
    }
    if ready < wanted && !causes.iter().any(Finding::needs_attention) {
        let is_recent = |pod: &&Pod| world.age(&pod.metadata.creation_timestamp) < pod::TIMEOUT_SECONDS;
        causes.extend(pod::problems(world, pods().filter(|pod| pod::phase(pod) == "Failed").filter(is_recent)));
    }
    match causes.is_empty() {
        false if ready >= wanted => Finding::because(it, despite(&message), causes),
        false => Finding::because(it, message, causes),
        true if ready >= wanted && is_observed(set.metadata, set.observed_generation) => Finding::healthy(it, message),
        true => unexplained(it, message, owned.is_some()),
    }
}

/// As in Kubernetes, a StatefulSet waits for a broken pod even after its template was corrected or rolled back.
pub(super) fn with_outdated(world: &World, finding: Finding, pod: &Pod) -> Finding {
    let is_own_fault = finding.needs_attention() && finding.leaves().iter().all(|it| it.object.r#type != NODES);
    if !is_own_fault || is_deleted(&pod.metadata) || is_outdated(world, pod) != Some(true) {
        return finding;
    }
    finding
        .detail("it has an earlier revision of its StatefulSet's template, and a rollout waits for a broken pod")
        .fix(format!("if the present template is right: kubectl delete {}", subject(pod).arguments()))
}

/// Whether a StatefulSet would create the pod from another revision now.
fn is_outdated(world: &World, pod: &Pod) -> Option<bool> {
    let revision = label(&pod.metadata, "controller-revision-hash")?;
    let owner = pod.metadata.owner_references.iter().flatten().find(|owner| owner.kind == STATEFUL_SETS.kind)?;
    let set: &StatefulSet = world.get(&Subject::new(&STATEFUL_SETS, &subject(pod).namespace, &owner.name)).typed()?;
    let partition = set.spec.update_strategy.as_ref().and_then(|it| it.rolling_update.as_ref()?.partition);
    let first = set.spec.ordinals.as_ref().and_then(|it| it.start).unwrap_or(0);
    let ordinal: i32 = name(&pod.metadata).rsplit('-').next()?.parse().ok()?;
    let (status, is_held_back) = (set.status.or_empty(), ordinal - first < partition.unwrap_or(0));
    Some(if is_held_back { &status.current_revision } else { &status.update_revision }.as_ref()? != revision)
}

fn last_refusal<'a>(world: &'a World, owner: &ObjectMeta) -> Option<&'a str> {
    let event = world.events(owner, WARNINGS).into_iter().find(|event| event.reason.or_empty() == "FailedCreate");
    event.map(|event| event.message.or_empty())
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
    } else if message.contains(MEMORY_BUDGET) {
        "delete objects in this namespace, or give the masters more memory as the refusal says"
    } else if message.contains("failed calling webhook") {
        "repair the webhook's Service, or delete its configuration"
    } else {
        "correct the pod template, or the policy that refuses it"
    };
    Finding::new(it, Cause::CreateRefused, "may not create a pod").detail(message).fix(fix)
}

pub(super) fn job(world: &World, job: &Job) -> Finding {
    let it = subject(job);
    if job.condition("Complete").is_true() {
        return Finding::healthy(&it, "has completed");
    }
    if job.spec.or_empty().suspend == Some(true) {
        return Finding::new(&it, Cause::Paused, "is suspended").fix("set spec.suspend to false");
    }
    let owned = world.owned_by::<Pod>(&job.metadata);
    let causes = pod::problems(world, owned.iter().flatten().copied());
    let failed = job.condition("Failed");
    if failed.is_true() {
        let finding = Finding::new(&it, Cause::JobFailed, "has failed").detail(failed.message);
        return Finding { causes, ..finding.fix("correct the cause, then delete the Job and create it again") };
    }
    if !causes.is_empty() {
        return Finding::because(&it, "has not completed", causes);
    }
    match job.status.or_empty().active.unwrap_or(0) {
        0 => match last_refusal(world, &job.metadata) {
            Some(message) => refused(&it, message),
            None => Finding::in_progress(&it, "is about to create a pod"),
        },
        active => Finding::healthy(&it, format!("is running {}", count(active, "pod"))),
    }
}

pub(super) fn cron_job(world: &World, cron_job: &CronJob) -> Finding {
    let it = subject(cron_job);
    let Some(jobs) = world.owned_by::<Job>(&cron_job.metadata) else {
        return Finding::new(&it, Cause::Unknown, "has Jobs that you may not read");
    };
    if cron_job.spec.suspend == Some(true) {
        return Finding::healthy(&it, "is suspended");
    }

    // A refusal counts until a Job has been created after it.
    let latest = jobs.into_iter().max_by_key(|job| &job.metadata.creation_timestamp);
    let latest_age = latest.map_or(i64::MAX, |job| world.age(&job.metadata.creation_timestamp));
    let mut warnings = world.events(&cron_job.metadata, WARNINGS).into_iter();
    if let Some(refusal) = warnings.find(|event| event.reason.or_empty() == "FailedCreate")
        && world.event_age(refusal) < latest_age
    {
        let finding =
            Finding::new(&it, Cause::CreateRefused, "may not create a Job").detail(refusal.message.or_empty());
        return finding.fix("correct the Job template, or the quota or policy that refuses it");
    }

    match latest.map(|latest| job(world, latest)) {
        None => Finding::healthy(&it, "has no Job at present"),
        Some(latest) if latest.is_healthy() => Finding::healthy(&it, format!("its latest Job {}", latest.message)),
        Some(latest) => Finding::because(&it, "its latest Job has not completed", vec![latest]),
    }
}
