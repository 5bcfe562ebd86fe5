//! The deprecated reclaim policy `Recycle`: a pod empties a released NFS or hostPath volume, which is then available again.
//!
//! While that pod exists the volume is bound to no claim, so it cannot erase the next user's data.

use client::Key;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::binding::VolumeView;
use super::patch_volume;
use super::volume::{fail, policy, unbind};
use crate::framework::caches::resources::{PERSISTENT_VOLUMES, PODS};
use crate::framework::caches::{Cached, Digest, decode};
use crate::framework::plan::{Action, Deletion, Plan, PlannedRequest, Precondition, normal, warning};
use crate::framework::{Context, Occurrence, Waker};
use crate::meta::controller_reference;
use crate::pod_digest::Phase;

const NAMESPACE: &str = "kube-system";
/// On the pod: the uid of the claim whose data it erases.
const CLAIM: &str = "kontiki.io/recycled-claim";
const IMAGE: &str = "docker.io/library/busybox:1";
/// It does not descend into other mounts, and fails if anything is left.
const SCRIPT: &str = "find /scrub -xdev -mindepth 1 ! -type d -exec rm -f {} + && \
                      find /scrub -xdev -mindepth 1 -depth -exec rmdir {} + && test -z \"$(ls -A /scrub)\"";
const FAILED: &str = "VolumeFailedRecycle";

fn pod_key(volume: &VolumeView) -> Key {
    Key::new(NAMESPACE, format!("recycler-{}", volume.object.metadata.uid.as_deref().unwrap_or_default()))
}

pub(super) fn pod_of(context: &Context<'_>, volume: &VolumeView) -> Option<Cached> {
    context.caches.get(&PODS, &pod_key(volume))
}

/// Deletes a recycler that has done its work, or whose volume somebody has changed meanwhile; `None` if there is no such pod.
pub(super) fn stop_if_outdated(context: &Context<'_>, volume: &VolumeView) -> Option<Plan> {
    let entry = pod_of(context, volume)?;
    let pod: Pod = decode(&entry)?;
    let claim = volume.facts.claim.as_ref().map(|claim| claim.uid.as_str());
    if policy(volume) == "Recycle" && client::storage::annotation(&pod.metadata, CLAIM) == claim {
        return None;
    }
    let (mut plan, header) = (Plan::default(), entry.object.header());
    if !header.deleting {
        plan.request(Deletion::new(PODS, &*entry.object, "its volume is not being recycled").while_owned_as_observed());
    }
    Some(plan)
}

pub(super) fn recycle(context: &Context<'_>, volume: &VolumeView, gone: Option<Precondition>) -> Plan {
    let mut plan = Plan::default();
    if volume.facts.deleting {
        return plan;
    }
    let Some(body) = pod_for(volume) else {
        let message = "No recycler plugin found for the volume! Only nfs and hostPath volumes are recycled: set its reclaim \
                       policy to Retain";
        return fail(context, volume, FAILED, message);
    };
    let about = volume.reference();
    match pod_of(context, volume).as_ref().map(|entry| &entry.projection) {
        None => {
            if let Some(gone) = gone {
                plan.request(Action::Confirm(gone));
            }
            // Changes nothing, and ends the plan if the cache is behind.
            plan.request(patch_volume(&volume.facts, json!({})));
            let started = normal(&about, "RecyclerPod", format!("Pod {} empties the volume", pod_key(volume)));
            let create = PlannedRequest::from(Action::Create { resource: PODS, body }).say(started);
            plan.request(create.complain(warning(&about, FAILED, "Recycle failed: ")));
        }
        Some(Digest::Pod(pod)) if pod.phase == Phase::Succeeded => {
            plan.request(PlannedRequest::from(unbind(volume)).say(normal(&about, "VolumeRecycled", "Volume recycled")));
        }
        Some(Digest::Pod(pod)) if pod.phase == Phase::Failed => {
            let message = format!("Recycle failed: see the log of pod {}, and delete it to try again", pod_key(volume));
            return fail(context, volume, FAILED, &message);
        }
        Some(_) => {}
    }
    plan
}

fn pod_for(volume: &VolumeView) -> Option<Value> {
    let spec = volume.object.spec.as_ref()?;
    let source = match (&spec.nfs, &spec.host_path) {
        (Some(nfs), _) => json!({"name": "volume", "nfs": {"server": nfs.server, "path": nfs.path}}),
        (None, Some(host_path)) => json!({"name": "volume", "hostPath": host_path}),
        (None, None) => return None,
    };
    let affinity = volume.facts.node_affinity.as_ref().map(
        |terms| json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}),
    );
    let mount = json!({"name": "volume", "mountPath": "/scrub"});
    let owner = controller_reference(&volume.object);
    let (key, claim) = (pod_key(volume), &volume.facts.claim.as_ref()?.uid);
    Some(json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": NAMESPACE, "name": &*key.name, "annotations": {CLAIM: claim}, "ownerReferences": [owner]},
        "spec": {
            "restartPolicy": "Never", "automountServiceAccountToken": false, "affinity": affinity, "volumes": [source],
            "containers": [{"name": "recycler", "image": IMAGE, "command": ["/bin/sh", "-c", SCRIPT], "volumeMounts": [mount]}],
        },
    }))
}

pub(super) fn of_pod(occurrence: &Occurrence<'_>, wake: &mut Waker<'_>) {
    let owners = occurrence.both().flat_map(|entry| entry.object.header().owner_references.iter());
    for owner in owners.filter(|owner| owner.controller && &*owner.kind == "PersistentVolume") {
        wake.named(PERSISTENT_VOLUMES, &*owner.name);
    }
}
