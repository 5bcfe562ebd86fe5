//! Why a claim is not bound, or does not go.

use serde_json::Value;

use super::{
    Cause, Finding, Found, World, cluster, follow, pod,
    world::{CLAIMS, PODS, STORAGE_CLASSES, subject},
};
use crate::any_kind::{Subject, items, name, namespace, text};

/// The most telling events of a claim are not warnings.
const EVENTS: &str = "involvedObject.kind=PersistentVolumeClaim";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// A provisioner responds well within this time.
const PROVISIONER_SECONDS: i64 = 60;

/// The names of the claims that a pod mounts.
fn claims_of(pod: &Value) -> impl Iterator<Item = String> {
    items(&pod["spec"]["volumes"]).iter().filter_map(move |volume| match volume["ephemeral"].is_object() {
        true => Some(format!("{}-{}", name(pod), text(&volume["name"]))),
        false => volume["persistentVolumeClaim"]["claimName"].as_str().map(str::to_owned),
    })
}

/// Those of a pod's claims that keep it from being scheduled.
pub(super) fn problems_of(world: &World, pod: &Value) -> Vec<Finding> {
    let examine = |claim: String| {
        let it = Subject::new(&CLAIMS, namespace(pod), &claim);
        // Following such a claim would lead back to this pod.
        if let Some(claim) = world.get(&it).object().filter(|claim| claim["metadata"]["deletionTimestamp"].is_string())
        {
            let finding = Finding::new(&subject(&CLAIMS, claim), Cause::MissingClaim, "is being deleted");
            return Some(finding.fix("wait until it is gone, and create it again"));
        }
        let fix = || {
            (Cause::MissingClaim, format!("create it in namespace {}, or correct claimName in the pod", namespace(pod)))
        };
        // A claim that waits for a pod's placement is no cause of that.
        let is_own_problem = |finding: &Finding| finding.causes.iter().all(|cause| cause.object.r#type != PODS);
        follow(world, &it, fix).filter(|finding| finding.needs_attention() && is_own_problem(finding))
    };
    claims_of(pod).filter_map(examine).collect()
}

/// The unfinished pods that mount a claim.
fn users<'a>(world: &'a World, claim: &Value) -> Vec<&'a Value> {
    let pods = world.list(&PODS, namespace(claim)).unwrap_or_default().iter();
    pods.filter(|pod| !pod::is_finished(pod) && claims_of(pod).any(|it| it == name(claim))).collect()
}

pub(super) fn claim(world: &World, claim: &Value) -> Finding {
    let (it, volume) = (subject(&CLAIMS, claim), text(&claim["spec"]["volumeName"]));
    if claim["metadata"]["deletionTimestamp"].is_string() {
        return deletion(world, claim);
    }
    match text(&claim["status"]["phase"]) {
        "Bound" => return Finding::new(&it, Cause::Healthy, format!("is bound to the volume {volume}")),
        "Lost" => {
            let finding = Finding::new(&it, Cause::ClaimLost, format!("has lost its volume {volume}"));
            return finding.fix("restore that PersistentVolume, or delete the claim and create it again");
        }
        _ => {}
    }
    let events = world.events(claim, EVENTS);
    let said = |reasons: &[&str]| {
        events
            .iter()
            .find(|event| reasons.contains(&text(&event["reason"])))
            .map_or("", |event| text(&event["message"]))
    };
    let class_name = text(&claim["spec"]["storageClassName"]);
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
        Found::Object(class) => class,
        Found::Missing => return Finding::because(&it, "is not bound", vec![missing_class(world, &class_subject)]),
        Found::Unknown => &Value::Null,
    };
    let waits = class["volumeBindingMode"] == "WaitForFirstConsumer"
        || !said(&["WaitForFirstConsumer", "WaitForPodScheduled"]).is_empty();
    let failure = said(&["ProvisioningFailed"]);
    // A class that did not exist at first leaves such an event too.
    let failure = if failure.starts_with("storageclass.") { "" } else { failure };
    if waits && failure.is_empty() && claim["metadata"]["annotations"][SELECTED_NODE].is_null() {
        return consumer(world, claim);
    }
    let provisioner = class["provisioner"].as_str().unwrap_or("of its class");
    let is_late = world.age(&claim["metadata"]["creationTimestamp"]) >= PROVISIONER_SECONDS
        && events.first().is_none_or(|event| world.age(&event["firstTimestamp"]) >= PROVISIONER_SECONDS);
    match failure {
        _ if provisioner == "kubernetes.io/no-provisioner" => {
            no_volume(format!("finds no matching volume of class {class_name}"))
        }
        "" if !is_late => Finding::new(&it, Cause::InProgress, format!("waits for the provisioner {provisioner}")),
        "" => Finding::new(&it, Cause::Provisioning, format!("gets no response from the provisioner {provisioner}"))
            .fix("check that this CSI driver is installed and that its pods run"),
        failure => {
            Finding::new(&it, Cause::Provisioning, format!("cannot get a volume from the provisioner {provisioner}"))
                .detail(failure)
                .fix("correct that in the claim or its class; a claim must be created again to change it")
        }
    }
}

fn missing_class(world: &World, class: &Subject) -> Finding {
    let names: Vec<&str> = world.list(&STORAGE_CLASSES, "").unwrap_or_default().iter().map(name).collect();
    let others = if names.is_empty() {
        String::new()
    } else {
        format!(", or create the claim again with one of: {}", names.join(", "))
    };
    Finding::new(class, Cause::StorageClass, "does not exist").fix(format!("create this class{others}"))
}

/// The claim is bound when the scheduler places a pod that mounts it.
fn consumer(world: &World, claim: &Value) -> Finding {
    let it = subject(&CLAIMS, claim);
    let Some(pod) = users(world, claim).into_iter().next() else {
        let finding = Finding::new(&it, Cause::NoConsumer, "is bound only when a pod uses it, and none does");
        return finding.fix("create a pod that mounts it");
    };
    if pod["spec"]["nodeName"].is_string() {
        let finding =
            Finding::new(&it, Cause::NoVolume, format!("is bound by the scheduler, which pod {} bypasses", name(pod)));
        return finding.fix("create the pod again with nodeSelector in place of nodeName");
    }
    Finding::because(&it, "is bound when its pod is scheduled", vec![super::scheduling::placement(world, pod)])
}

fn deletion(world: &World, claim: &Value) -> Finding {
    let it = subject(&CLAIMS, claim);
    let Some(pod) = users(world, claim).into_iter().find(|pod| pod["spec"]["nodeName"].is_string()) else {
        return cluster::deletion(world, &it, claim);
    };
    let user = subject(&PODS, pod);
    let cause = match pod["metadata"]["deletionTimestamp"].is_string() {
        true => pod::diagnose(world, pod),
        false => Finding::new(&user, Cause::ClaimInUse, "mounts the claim")
            .fix(format!("kubectl delete {}, or scale its owner down", user.arguments())),
    };
    Finding::because(&it, "is deleted only when no pod uses it", vec![cause])
}
