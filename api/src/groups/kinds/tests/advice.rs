//! Table tests of each kind's warnings.

use crate::groups::{
    apps, batch, core, discovery,
    kinds::testing::{advice, created, defaulted},
    networking, node, storage,
};
use crate::strategy::Kind;

/// A kind, an object, and what is told of it.
static CASES: &[(&Kind, &str, &[&str])] = &[
    (&core::v1::service::KIND, "spec: {ports: [{port: 80}]}", &[]),
    (
        &core::v1::service::KIND,
        "spec: {externalIPs: [192.0.2.1], trafficDistribution: PreferClose}",
        &[
            "spec.externalIPs is deprecated and may no longer be implemented in some clusters",
            "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"",
        ],
    ),
    (
        &core::v1::service::KIND,
        "spec: {clusterIP: None, externalIPs: [192.0.2.1], trafficDistribution: PreferSameZone}",
        &["spec.externalIPs is ignored for headless services"],
    ),
    (
        &core::v1::resource_quota::KIND,
        "spec: {hard: {cpu: 2, limits.cpu: 1, requests.memory: 1Gi, limits.memory: 1Gi}}",
        &["ResourceQuota requests.cpu (2) should be less than limits.cpu (1)"],
    ),
    (
        &storage::v1::csi_driver::KIND,
        "spec: {tokenRequests: [{audience: a}]}",
        &[
            "spec.serviceAccountTokenInSecrets is unset, so tokens are passed in volume attributes, which may be logged; set it if the driver supports it",
        ],
    ),
    (
        &storage::v1::csi_driver::KIND,
        "spec: {tokenRequests: [{audience: a}], serviceAccountTokenInSecrets: false}",
        &[],
    ),
    (
        &core::v1::service::KIND,
        "spec: {clusterIP: None, sessionAffinity: ClientIP, externalName: a, loadBalancerSourceRanges: [10.1.1.1/8]}",
        &[
            "spec.SessionAffinity is ignored for headless services",
            "spec.externalName is ignored when spec.type is not \"ExternalName\"",
            "spec.loadBalancerSourceRanges[0]: CIDR value \"10.1.1.1/8\" is ambiguous in this context (should be \"10.0.0.0/8\" or \"10.1.1.1/32\"?)",
        ],
    ),
    (
        &core::v1::persistent_volume_claim::KIND,
        "{metadata: {annotations: {volume.beta.kubernetes.io/storage-class: a}}, spec: {resources: {requests: {storage: 500m}}}}",
        &[
            "metadata.annotations[volume.beta.kubernetes.io/storage-class]: deprecated since v1.8; use \"storageClassName\" attribute instead",
            "spec.resources.requests[storage]: fractional byte value \"500m\" is invalid, must be an integer",
        ],
    ),
    (
        &core::v1::persistent_volume::KIND,
        "{metadata: {annotations: {volume.beta.kubernetes.io/storage-class: a}}, spec: {persistentVolumeReclaimPolicy: Recycle, glusterfs: {path: p}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: failure-domain.beta.kubernetes.io/zone}]}]}}}}",
        &[
            "metadata.annotations[volume.beta.kubernetes.io/storage-class]: deprecated since v1.8; use \"storageClassName\" attribute instead",
            "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning.",
            "spec.nodeAffinity.required.nodeSelectorTerms[0].matchExpressions[0].key: failure-domain.beta.kubernetes.io/zone is deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead",
            "spec.glusterfs: deprecated in v1.25, non-functional in v1.26+",
        ],
    ),
    (
        &core::v1::node::KIND,
        "spec: {externalID: a}",
        &["spec.externalID: this field is deprecated, and is unused by Kubernetes"],
    ),
    (
        &core::v1::service_account::KIND,
        "metadata: {annotations: {kubernetes.io/enforce-mountable-secrets: 'true'}}",
        &[
            "metadata.annotations[kubernetes.io/enforce-mountable-secrets]: deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets",
        ],
    ),
    (
        &core::v1::secret::KIND,
        "{type: kubernetes.io/tls, data: {tls.crt: eA==, tls.key: eA==}}",
        &["tls: failed to find any PEM data in certificate input"],
    ),
    (
        &networking::v1::ingress::KIND,
        "metadata: {annotations: {kubernetes.io/ingress.class: a}}",
        &["annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' instead"],
    ),
    (
        &networking::v1::network_policy::KIND,
        "spec: {egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.1.1.1/16]}}]}]}",
        &[
            "spec.egress[0].to[0].ipBlock.except[0]: CIDR value \"10.1.1.1/16\" is ambiguous in this context (should be \"10.1.0.0/16\" or \"10.1.1.1/32\"?)",
        ],
    ),
    (
        &storage::v1::storage_class::KIND,
        "allowedTopologies: [{matchLabelExpressions: [{key: failure-domain.beta.kubernetes.io/zone}]}]",
        &[
            "allowedTopologies[0].matchLabelExpressions[0].key: failure-domain.beta.kubernetes.io/zone is deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead",
        ],
    ),
    (
        &node::v1::runtime_class::KIND,
        "scheduling: {nodeSelector: {beta.kubernetes.io/os: linux}}",
        &["scheduling.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use \"kubernetes.io/os\" instead"],
    ),
    (&discovery::v1::endpoint_slice::KIND, "addressType: FQDN", &["addressType: FQDN endpoints are deprecated"]),
    (
        &batch::v1::cron_job::KIND,
        "spec: {jobTemplate: {spec: {template: {spec: {terminationGracePeriodSeconds: -5}}}}}",
        &[
            "spec.jobTemplate.spec.template.spec.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1",
        ],
    ),
    (
        &apps::v1::stateful_set::KIND,
        "spec: {revisionHistoryLimit: -1, volumeClaimTemplates: [{spec: {resources: {limits: {storage: 1m}}}}]}",
        &[
            "spec.volumeClaimTemplates[0].spec.resources.limits[storage]: fractional byte value \"1m\" is invalid, must be an integer",
            "spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is recommended",
        ],
    ),
];

#[test]
fn what_is_odd_and_accepted_is_told() {
    for (kind, yaml, want) in CASES {
        assert_eq!(advice(kind, yaml), *want, "{kind:?}\n{yaml}");
    }
}

#[test]
fn what_was_told_is_told_again_only_of_a_change() {
    let kind = &apps::v1::deployment::KIND;
    let yaml = "{metadata: {name: a.b}, spec: {template: {spec: {terminationGracePeriodSeconds: -5}}}}";
    let old = created(kind, yaml);
    assert_eq!(kind.advise(&old, None).into_iter().count(), 2, "the name and the period");
    let mut new = defaulted(kind, yaml);
    new.set("metadata.labels.a", "b");
    kind.prepare_for_update(&mut new, &old);
    assert_eq!(kind.advise(&new, Some(&old)).into_iter().count(), 0);
    new.set("spec.replicas", 5_i64);
    kind.prepare_for_update(&mut new, &old);
    assert_eq!(kind.advise(&new, Some(&old)).into_iter().count(), 1, "a name stays what it is");
}
