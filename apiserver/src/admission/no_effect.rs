//! Warns whoever writes an object that Kubernetes would act on and Kontiki only stores.

use api::{
    Object,
    view::{
        View as _,
        resource::{
            v1::{Device, ResourceSlice},
            v1beta1,
        },
    },
};

use super::Change;

pub(super) fn warn(change: &Change<'_>, object: &Object) {
    let kind = change.kind.storage();
    if let Some(reason) = reason(kind.group, kind.plural).filter(|_| change.subresource.is_empty()) {
        change.warnings.add(format!("Kontiki stores this {} but does not act on it: {reason}", kind.kind));
    }
    if change.is("resource.k8s.io", "resourceslices")
        && ResourceSlice::like(object).spec().devices().iter().any(maps_to_node)
    {
        let reason = "an allocated device takes nothing from its node's CPU or memory";
        change.warnings.add(format!("Kontiki stores nodeAllocatableResources but does not act on it: {reason}"));
    }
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
