//! Warns whoever writes an object that Kubernetes would act on and Kontiki only stores.

use apimachinery::{
    Object,
    view::{
        View as _,
        batch::v1::{CronJob, Job},
        core::v1::Pod,
        resource::{
            v1::{Device, ResourceSlice},
            v1beta1,
        },
        storage::v1::CSIDriver,
    },
};

use super::Change;

pub(super) fn warn(change: &Change<'_>, object: &Object) {
    if !change.subresource.is_empty() {
        return;
    }

    let kind = change.kind.storage();
    if let Some(reason) = reason(kind.group, kind.plural) {
        change.warnings.add(format!("Kontiki stores this {} but does not act on it: {reason}", kind.kind));
    }
    if let Some(Unsupported { field, reason }) = unsupported_field(kind.group, kind.plural, object) {
        change.warnings.add(format!("Kontiki stores {field} but does not act on it: {reason}"));
    }
}

/// A field without its effect, in a kind that otherwise has one.
struct Unsupported {
    field: &'static str,
    reason: &'static str,
}

fn unsupported_field(group: &str, plural: &str, object: &Object) -> Option<Unsupported> {
    let job_scheduling =
        Unsupported { field: "a Job's spec.scheduling", reason: "the scheduler places pods one by one" };
    match (group, plural) {
        ("", "pods") => projects_serving_bundle(Pod::like(object)).then_some(Unsupported {
            field: "a projection of the signer kubernetes.io/kube-apiserver-serving",
            reason: "that ClusterTrustBundle is not published; project the ConfigMap kube-root-ca.crt instead",
        }),
        ("batch", "jobs") => Job::like(object).spec().scheduling().is_set().then_some(job_scheduling),
        ("batch", "cronjobs") => {
            CronJob::like(object).spec().job_template().spec().scheduling().is_set().then_some(job_scheduling)
        }
        ("resource.k8s.io", "resourceslices") => {
            ResourceSlice::like(object).spec().devices().iter().any(maps_to_node).then_some(Unsupported {
                field: "nodeAllocatableResources",
                reason: "an allocated device takes nothing from its node's CPU or memory",
            })
        }
        ("storage.k8s.io", "csidrivers") => {
            CSIDriver::like(object).spec().node_allocatable_update_period_seconds().and(Some(Unsupported {
                field: "an attachment's error ResourceExhausted",
                reason: "nodeAllocatableUpdatePeriodSeconds refreshes the limits, but such a pod waits until you delete it",
            }))
        }
        _ => None,
    }
}

fn projects_serving_bundle(pod: Pod<'_>) -> bool {
    let mut sources = pod.spec().volumes().iter().flat_map(|volume| volume.projected().sources());
    sources.any(|source| source.cluster_trust_bundle().signer_name() == Some("kubernetes.io/kube-apiserver-serving"))
}

fn maps_to_node(device: Device<'_>) -> bool {
    let in_first_beta = Device::like(v1beta1::Device::like(device).basic());
    in_first_beta.present().unwrap_or(device).node_allocatable_resources().is_set()
}

fn reason(group: &str, plural: &str) -> Option<&'static str> {
    Some(match (group, plural) {
        ("networking.k8s.io", "ipaddresses") => "it reserves nothing; to hold an address, create a Service with it",
        ("coordination.k8s.io", "leasecandidates") => "coordinated leader election is not implemented",
        ("scheduling.k8s.io", "podgroups" | "workloads") => "the scheduler places pods one by one",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use api::kind::KINDS;

    use super::*;

    /// What Kontiki acts on, or what Kubernetes too leaves to other programs.
    const EFFECTIVE: &str = "\
        ConfigMap Endpoints Event LimitRange Namespace Node PersistentVolume PersistentVolumeClaim Pod PodTemplate \
        ReplicationController ResourceQuota Secret Service ServiceAccount MutatingAdmissionPolicy \
        MutatingAdmissionPolicyBinding MutatingWebhookConfiguration ValidatingAdmissionPolicy \
        ValidatingAdmissionPolicyBinding ValidatingWebhookConfiguration CustomResourceDefinition APIService \
        ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet HorizontalPodAutoscaler CronJob Job \
        CertificateSigningRequest ClusterTrustBundle PodCertificateRequest Lease EndpointSlice FlowSchema \
        PriorityLevelConfiguration Ingress IngressClass NetworkPolicy RuntimeClass PodDisruptionBudget ClusterRole \
        ClusterRoleBinding Role RoleBinding PriorityClass CSIDriver CSINode CSIStorageCapacity StorageClass \
        VolumeAttachment VolumeAttributesClass StorageVersionMigration ServiceCIDR DeviceClass DeviceTaintRule \
        ResourceClaim ResourceClaimTemplate ResourceSlice";

    #[test]
    fn every_stored_kind_has_an_effect_or_a_warning_that_the_docs_name() {
        let docs = include_str!("../../../docs/reference/differences.md");
        let section = docs.split("\n## ").find(|section| section.starts_with("Stored but")).unwrap();
        let documented: BTreeSet<&str> = section.split(|letter: char| !letter.is_alphanumeric()).collect();
        let mut silent = BTreeSet::new();
        for kind in KINDS.iter().filter(|kind| kind.stored).map(|kind| kind.storage()) {
            match reason(kind.group, kind.plural) {
                Some(_) => assert!(documented.contains(kind.kind), "differences.md does not name {}", kind.kind),
                None => drop(silent.insert(kind.kind)),
            }
        }
        assert_eq!(silent, EFFECTIVE.split_whitespace().collect::<BTreeSet<_>>());
    }
}
