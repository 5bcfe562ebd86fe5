//! Why a claim is not bound, or does not go.

use apimachinery::view::{View as _, core::v1::PersistentVolumeSpec};
use client::storage::{NODE_LOST, SELECTED_NODE, claim_name, class_of_claim};
use k8s_openapi::api::{
    core::v1::{Event, Node, PersistentVolumeClaim as Claim, Pod},
    storage::v1::StorageClass,
};
use kontiki_api::phrase::NODE_DELETED;
use kontiki_api::{
    local_storage::DRIVER,
    repository::{STATE, State},
    volume_backup::annotation::{DAMAGE, RESTORED_FROM},
};

use super::{
    Cause, Finding, Found, World, cluster,
    fields::{Conditions as _, OrEmpty as _, annotation, is_deleted, name, namespace},
    follow,
    object::{CLAIMS, Object, PODS, STORAGE_CLASSES, VOLUMES, subject},
    own_kinds::{self, BACKUP_FIX, BACKUP_POLICIES},
    pod,
};
use crate::any_kind::Subject;

/// The most telling events of a claim are not warnings.
const EVENTS: &str = "involvedObject.kind=PersistentVolumeClaim";
const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// A provisioner responds well within this time.
const PROVISIONER_SECONDS: i64 = 60;

/// The recorder lets a repeated Event through this often.
const WARNING_SECONDS: i64 = 360;
/// The node no longer exists, or has another disk.
const NODE_GONE: &str = "VolumeNodeGone";
const BACKED_UP: &str = "VolumeBackedUp";
const BACKUP_EVENTS: [&str; 2] = ["VolumeBackupFailed", BACKED_UP];

/// The names of the claims that a pod mounts.
fn claims_of(pod: &Pod) -> impl Iterator<Item = String> {
    pod.spec.or_empty().volumes.or_empty().iter().filter_map(move |volume| claim_name(name(&pod.metadata), volume))
}

/// Those of a pod's claims that keep it from being scheduled.
pub(super) fn problems_of(world: &World, pod: &Pod) -> Vec<Finding> {
    let examine = |claim: String| {
        let it = Subject::new(&CLAIMS, namespace(&pod.metadata), &claim);
        // Following such a claim would lead back to this pod.
        if world.get(&it).typed::<Claim>().is_some_and(|claim| is_deleted(&claim.metadata)) {
            let finding = Finding::new(&it, Cause::MissingClaim, "is being deleted");
            return Some(finding.fix("wait until it is gone, and create it again"));
        }
        let fix = || {
            (
                Cause::MissingClaim,
                format!("create it in namespace {}, or correct claimName in the pod", namespace(&pod.metadata)),
            )
        };
        // A claim that waits for a pod's placement is no cause of that.
        let is_own_problem = |finding: &Finding| finding.causes.iter().all(|cause| cause.object.r#type != PODS);
        let is_bound =
            world.get(&it).typed::<Claim>().is_some_and(|claim| claim.status.or_empty().phase.or_empty() == "Bound");
        // Nor are failing backups.
        let is_own_problem =
            |finding: &Finding| is_own_problem(finding) && (!is_bound || finding.cause == Cause::ClaimLost);
        follow(world, &it, fix).filter(|finding| finding.needs_attention() && is_own_problem(finding))
    };
    claims_of(pod).filter_map(examine).collect()
}

/// The unfinished pods that mount a claim.
fn users<'a>(world: &'a World, claim: &Claim) -> Vec<&'a Pod> {
    let pods = world.list::<Pod>(namespace(&claim.metadata)).unwrap_or_default().into_iter();
    pods.filter(|pod| !pod::is_finished(pod) && claims_of(pod).any(|it| it == name(&claim.metadata))).collect()
}

pub(super) fn claim(world: &World, claim: &Claim) -> Finding {
    let (it, volume) = (subject(claim), claim.spec.or_empty().volume_name.or_empty());
    if is_deleted(&claim.metadata) {
        return deletion(world, claim);
    }
    match claim.status.or_empty().phase.or_empty() {
        "Bound" => return bound(world, claim),
        "Lost" => {
            let finding = Finding::new(&it, Cause::ClaimLost, format!("has lost its volume {volume}"));
            return finding.fix(format!(
                "create that PersistentVolume again; or create the claim again, and {}",
                restore(world, claim)
            ));
        }
        _ => {}
    }
    let events = world.events(&claim.metadata, EVENTS);
    let said = |reasons: &[&str]| {
        events
            .iter()
            .find(|event| reasons.contains(&event.reason.or_empty()))
            .map_or("", |event| event.message.or_empty())
    };
    let class_name = class_of_claim(claim);
    let no_volume = |message: String| {
        let finding = Finding::new(&it, Cause::NoVolume, message).detail(said(&[
            "FailedBinding",
            "VolumeMismatch",
            "ProvisioningFailed",
        ]));
        finding.fix("create a PersistentVolume that matches the claim, or create the claim again with a class that provisions one")
    };
    if !volume.is_empty() {
        return no_volume(format!("cannot bind the volume {volume} that it names"));
    }
    if class_name.is_empty() {
        return no_volume("has no storage class, and no volume matches it".to_owned());
    }
    let class_subject = Subject::new(&STORAGE_CLASSES, "", class_name);
    let class = match world.get(&class_subject) {
        Found::Missing => return Finding::because(&it, "is not bound", vec![missing_class(world, &class_subject)]),
        found => found.typed::<StorageClass>(),
    };
    let waits = class.is_some_and(|class| class.volume_binding_mode.or_empty() == "WaitForFirstConsumer")
        || !said(&["WaitForFirstConsumer", "WaitForPodScheduled"]).is_empty();
    let failure = said(&["ProvisioningFailed"]);
    // A class that did not exist at first leaves such an event too.
    let has_passed = failure.starts_with("storageclass.") || is_being_filled(claim, &events);
    let failure = if has_passed { "" } else { failure };
    if waits && failure.is_empty() && annotation(&claim.metadata, SELECTED_NODE).is_none() {
        return consumer(world, claim);
    }
    let provisioner = class.map_or("of its class", |class| &class.provisioner);
    if failure.is_empty() && !said(&["Provisioning"]).is_empty() && claim.spec.or_empty().data_source_ref.is_some() {
        return Finding::in_progress(&it, "is being filled from its data source").detail(said(&["Provisioning"]));
    }
    let is_late = world.age(&claim.metadata.creation_timestamp) >= PROVISIONER_SECONDS
        && events.first().is_none_or(|event| world.age(&event.first_timestamp) >= PROVISIONER_SECONDS);
    match failure {
        _ if provisioner == "kubernetes.io/no-provisioner" => {
            no_volume(format!("finds no matching volume of class {class_name}"))
        }
        "" if !is_late => Finding::in_progress(&it, format!("waits for the provisioner {provisioner}")),
        "" => Finding::new(&it, Cause::Provisioning, format!("gets no response from the provisioner {provisioner}"))
            .fix("check that this CSI driver is installed and that its pods run"),
        failure => {
            Finding::new(&it, Cause::Provisioning, format!("cannot get a volume from the provisioner {provisioner}"))
                .detail(failure)
                .fix("correct that in the claim or its class; a claim must be created again to change it")
        }
    }
}

/// Whether a node has reported progress with the claim's data after the last failure.
fn is_being_filled(claim: &Claim, events: &[&Event]) -> bool {
    let last = |reason: &str| events.iter().find(|event| event.reason.or_empty() == reason);
    // Other provisioners announce each new attempt with this reason.
    let progress = last("Provisioning").filter(|_| annotation(&claim.metadata, PROVISIONER) == Some(DRIVER));
    let times =
        progress.zip(last("ProvisioningFailed")).map(|(it, failure)| (&it.last_timestamp, &failure.last_timestamp));
    claim.spec.or_empty().data_source_ref.is_some() && times.is_some_and(|(progress, failure)| progress > failure)
}

fn bound(world: &World, claim: &Claim) -> Finding {
    let (it, volume) = (subject(claim), claim.spec.or_empty().volume_name.or_empty());
    let partly_failed = || {
        let event =
            recent_warning(world, claim, &BACKUP_EVENTS).filter(|event| event.reason.or_empty() == BACKED_UP)?;
        let finding = Finding::new(&it, Cause::Provisioning, "is backed up, but with a problem");
        Some(finding.detail(event.message.or_empty()).fix(BACKUP_FIX))
    };
    let problem = lost_node(world, claim).or_else(|| failing_backup(world, claim)).or_else(partly_failed);
    problem.unwrap_or_else(|| Finding::healthy(&it, format!("is bound to the volume {volume}")))
}

/// The newest Event with one of these reasons, if it is a warning. The provisioner repeats those for as long as they hold, so
/// an old one has passed.
fn recent_warning<'a>(world: &'a World, claim: &Claim, reasons: &[&str]) -> Option<&'a Event> {
    let events = world.events(&claim.metadata, EVENTS);
    let event = events.into_iter().find(|event| reasons.contains(&event.reason.or_empty()))?;
    (event.type_.or_empty() == "Warning" && world.age(&event.last_timestamp) < WARNING_SECONDS).then_some(event)
}

/// The claim's volume, for a user who may list volumes.
fn volume_of<'a>(world: &'a World, claim: &Claim) -> Option<&'a Object> {
    let (volumes, own) = (world.optional_objects(&VOLUMES, "")?, claim.spec.or_empty().volume_name.or_empty());
    Some(&volumes[volumes.binary_search_by_key(&own, |it| name(it.metadata())).ok()?])
}

/// The nodes that the claim's volume is tied to, as far as they are known.
fn nodes_of<'a>(world: &'a World, claim: &Claim) -> Vec<&'a str> {
    let Some(Object::Other(volume)) = volume_of(world, claim) else { return Vec::new() };
    let terms = PersistentVolumeSpec::of(&volume.spec).node_affinity().required().node_selector_terms();
    terms.iter().flat_map(|term| term.match_expressions()).flat_map(|expression| expression.values()).collect()
}

fn has_ready_node(world: &World, claim: &Claim) -> bool {
    let own = nodes_of(world, claim);
    let all = world.list::<Node>("").unwrap_or_default();
    all.iter().any(|node| own.contains(&name(&node.metadata)) && node.condition("Ready").is_true())
}

/// The node that the message of the condition [`NODE_LOST`] is about.
fn node_named_in(message: &str) -> Option<&str> {
    message.strip_prefix("node ")?.split(' ').next()
}

/// The fix gives up data, so it rests on the claim's condition, which goes when the loss has ended.
fn lost_node(world: &World, claim: &Claim) -> Option<Finding> {
    let condition = claim.condition(NODE_LOST);
    let message = condition.message;
    let own = nodes_of(world, claim);
    let has_left = node_named_in(message).is_some_and(|node| !own.is_empty() && !own.contains(&node));
    // A node that has been reinstalled is ready too, but lacks the data. A deleted one has the same reason.
    let is_reinstalled = condition.reason == NODE_GONE && !message.contains(NODE_DELETED);
    let has_returned = || has_ready_node(world, claim) && !is_reinstalled;
    if !condition.is_true() || has_left || has_returned() {
        return None;
    }
    if users(world, claim).into_iter().any(pod::is_ready) {
        return None;
    }
    // The fix takes the place of the advice that follows the first sentence.
    let state = message.split(". ").next().unwrap_or_default();
    let finding = Finding::new(&subject(claim), Cause::ClaimLost, "has its data on a lost node");
    Some(finding.detail(state).fix(format!("bring the node back with its disk; {}", restore(world, claim))))
}

/// The repository may have backups of which the volume has no record.
fn restore(world: &World, claim: &Claim) -> String {
    let arguments = format!("-n {} {}", namespace(&claim.metadata), name(&claim.metadata));
    if let Some(volume) = volume_of(world, claim).map(Object::metadata)
        && annotation(volume, RESTORED_FROM).is_none()
        && State::parse(annotation(volume, STATE).unwrap_or_default()).backups.is_empty()
    {
        return format!("no backup is recorded, though `kontiki volume backups {arguments}` may find one");
    }
    format!("if the claim has a backup, you can go back to that with `kontiki volume restore {arguments}`")
}

/// The claim's policy reports a failure for exactly as long as it lasts. Without a policy, the volume's
/// record tells, or the Events for a user who may not list volumes.
pub(super) fn failing_backup(world: &World, claim: &Claim) -> Option<Finding> {
    let it = subject(claim);
    let policies = world.optional_objects(&BACKUP_POLICIES, &it.namespace).unwrap_or_default();
    if let Ok(at) = policies.binary_search_by_key(&it.name.as_str(), |policy| name(policy.metadata()))
        && let Object::Other(policy) = &policies[at]
    {
        return own_kinds::failure(&Subject::new(&BACKUP_POLICIES, &it.namespace, &it.name), policy);
    }
    let why = match world.optional_objects(&VOLUMES, "") {
        Some(_) => {
            let volume = volume_of(world, claim)?.metadata();
            match annotation(volume, STATE).and_then(|state| State::parse(state).error) {
                Some(error) => error,
                None => return Some(own_kinds::damaged_backups(&it, annotation(volume, DAMAGE)?)),
            }
        }
        None => {
            let event = recent_warning(world, claim, &BACKUP_EVENTS)?;
            event.message.clone().filter(|_| event.reason.or_empty() != BACKED_UP)?
        }
    };
    Some(own_kinds::failing_backup(&it, why))
}

fn missing_class(world: &World, class: &Subject) -> Finding {
    let classes = world.list::<StorageClass>("").unwrap_or_default();
    let names: Vec<&str> = classes.iter().map(|class| name(&class.metadata)).collect();
    let others = if names.is_empty() {
        String::new()
    } else {
        format!(", or create the claim again with one of: {}", names.join(", "))
    };
    Finding::new(class, Cause::StorageClass, "does not exist").fix(format!("create this class{others}"))
}

/// The claim is bound when the scheduler places a pod that mounts it.
fn consumer(world: &World, claim: &Claim) -> Finding {
    let it = subject(claim);
    let Some(pod) = users(world, claim).into_iter().next() else {
        let finding = Finding::new(&it, Cause::NoConsumer, "is bound only when a pod uses it, and none does");
        return finding.fix("create a pod that mounts it");
    };
    if !pod::node_name(pod).is_empty() {
        let finding = Finding::new(
            &it,
            Cause::NoVolume,
            format!("is bound by the scheduler, which pod {} bypasses", name(&pod.metadata)),
        );
        return finding.fix("create the pod again with nodeSelector in place of nodeName");
    }
    Finding::because(&it, "is bound when its pod is scheduled", vec![super::scheduling::placement(world, pod)])
}

fn deletion(world: &World, claim: &Claim) -> Finding {
    let it = subject(claim);
    let Some(pod) = users(world, claim).into_iter().find(|pod| !pod::node_name(pod).is_empty()) else {
        return cluster::deletion(world, &it, &claim.metadata);
    };
    let user = subject(pod);
    let cause = match is_deleted(&pod.metadata) {
        true => pod::diagnose(world, pod),
        false => Finding::new(&user, Cause::ClaimInUse, "mounts the claim")
            .fix(format!("kubectl delete {}, or scale its owner down", user.arguments())),
    };
    Finding::because(&it, "is deleted only when no pod uses it", vec![cause])
}
