//! Rules that are newer than objects in the store: they refuse a new violation, and let a stored one be updated.

use crate::groups::{
    admissionregistration, apiextensions, apps, core,
    kinds::testing::{defaulted, errors},
    networking, policy, resource, storage,
};
use crate::strategy::Kind;

const MAPPED: &str = "must not be an IPv4-mapped IPv6 address";
const HOST_BITS: &str = "must not have bits set beyond the prefix length";
const RESERVED: &str = "reserved for static manifests";

/// A kind, an object, and a part of its error.
static SPECS: &[(&Kind, &str, &str)] = &[
    (&storage::v1::volume_attachment::KIND, "spec: {source: {inlineVolumeSpec: {}}}", "inline volumes"),
    (&apps::v1::controller_revision::KIND, "data: [1]", "JSON object"),
    (&core::v1::pod::KIND, "spec: {hostAliases: [{ip: '::ffff:10.0.0.1'}]}", MAPPED),
    (&core::v1::pod::KIND, "spec: {dnsConfig: {nameservers: ['::ffff:10.0.0.1']}}", MAPPED),
    (&core::v1::endpoints::KIND, "subsets: [{addresses: [{ip: '::ffff:10.0.0.1'}]}]", MAPPED),
    (&core::v1::service::KIND, "spec: {externalIPs: ['::ffff:10.0.0.1']}", MAPPED),
    (&core::v1::service::KIND, "spec: {type: LoadBalancer, loadBalancerSourceRanges: [10.0.0.5/24]}", HOST_BITS),
    (
        &core::v1::service::KIND,
        "metadata: {annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: '10.0.0.0/8, 10.0.0.5/24'}}",
        "\"10.0.0.5/24\": must not have bits",
    ),
    (&core::v1::node::KIND, "spec: {podCIDR: 10.0.0.5/24}", HOST_BITS),
    (&core::v1::config_map::KIND, "metadata: {generateName: a.}", "generateName"),
    (
        &core::v1::config_map::KIND,
        "metadata: {ownerReferences: [{apiVersion: a/b/c, kind: A, name: a, uid: a}]}",
        "a/b/c",
    ),
    (&core::v1::pod::KIND, "spec: {runtimeClassName: ''}", "runtimeClassName"),
    (&core::v1::pod::KIND, "metadata: {annotations: {scheduler.alpha.kubernetes.io/tolerations: '[{}]'}}", "Exists"),
    (&core::v1::node::KIND, "metadata: {annotations: {scheduler.alpha.kubernetes.io/taints: '[],\"a\":1'}}", "taints"),
    (&core::v1::node::KIND, "status: {declaredFeatures: [B, A]}", "sorted"),
    (&networking::v1::network_policy::KIND, "spec: {egress: [{to: [{ipBlock: {cidr: 10.0.0.5/24}}]}]}", HOST_BITS),
    (
        &networking::v1::network_policy::KIND,
        "spec: {ingress: [{from: [{ipBlock: {cidr: 10.0.0.0/8, except: [10.0.0.5/24]}}]}]}",
        HOST_BITS,
    ),
    (&storage::v1::csi_driver::KIND, "spec: {serviceAccountTokenInSecrets: true}", "no tokenRequests"),
    (&admissionregistration::v1::mutating_webhook_configuration::KIND, "metadata: {name: a.static.k8s.io}", RESERVED),
    (
        &admissionregistration::v1::validating_admission_policy_binding::KIND,
        "metadata: {name: a.static.k8s.io}",
        RESERVED,
    ),
];

static STATUSES: &[(&Kind, &str, &str)] = &[
    (&policy::v1::pod_disruption_budget::KIND, "status: {conditions: [{type: A}]}", "reason: Required"),
    (&resource::v1::device_taint_rule::KIND, "status: {conditions: [{type: A, reason: 'a b'}]}", "must start with"),
    (&resource::v1::resource_claim::KIND, "status: {devices: [{device: d}]}", "must be an allocated device"),
    (&apps::v1::replica_set::KIND, "status: {replicas: 1, availableReplicas: 1}", "than readyReplicas"),
    (&apps::v1::deployment::KIND, "status: {terminatingReplicas: -1}", "terminatingReplicas"),
    (&storage::v1::volume_attachment::KIND, "status: {attachError: {errorCode: -1}}", "errorCode"),
    (&networking::v1::ingress::KIND, "status: {loadBalancer: {ingress: [{hostname: 192.0.02.7}]}}", "not an IP"),
    (&apiextensions::v1::custom_resource_definition::KIND, "status: {acceptedNames: {plural: a_b}}", "plural"),
    (&apiextensions::v1::custom_resource_definition::KIND, "status: {storedVersions: [a]}", "missing from spec"),
    (
        &admissionregistration::v1::validating_admission_policy::KIND,
        "status: {typeChecking: {expressionWarnings: [{fieldRef: 'spec.a[0].b', warning: w}, {fieldRef: /a}]}}",
        "[1].fieldRef: Invalid",
    ),
    (&core::v1::pod::KIND, "status: {podIPs: [{ip: '::ffff:10.0.0.1'}]}", MAPPED),
    (&core::v1::service::KIND, "status: {loadBalancer: {ingress: [{ip: '::ffff:10.0.0.1'}]}}", MAPPED),
    (&networking::v1::ingress::KIND, "status: {loadBalancer: {ingress: [{ip: '::ffff:10.0.0.1'}]}}", MAPPED),
    (&core::v1::node::KIND, "status: {declaredFeatures: [A, A]}", "duplicates"),
    (&core::v1::node::KIND, "status: {addresses: [{type: A, address: a}, {type: A, address: a}]}", "Duplicate"),
    (&core::v1::pod::KIND, "status: {podIPs: [{ip: 10.0.0.1}, {ip: 10.0.0.2}]}", "each IP family"),
    (&core::v1::pod::KIND, "status: {conditions: [{type: a b, status: 'True'}]}", "conditions"),
    (&core::v1::service::KIND, "status: {loadBalancer: {ingress: [{hostname: a}]}}", "'LoadBalancer'"),
    (
        &core::v1::node::KIND,
        "status: {declaredFeatures: [A/b, lower]}",
        "[1]: Invalid value: \"lower\": must have the form",
    ),
];

#[test]
fn a_stored_spec_may_stay() {
    for (kind, yaml, want) in SPECS {
        assert!(errors(kind, yaml).concat().contains(want), "{yaml}: {:?}", errors(kind, yaml));

        let stored = defaulted(kind, yaml);
        assert!(!kind.validate_update(&stored, &stored).to_string().contains(want), "{yaml}");
    }
}

#[test]
fn a_stored_status_may_stay() {
    for (kind, yaml, want) in STATUSES {
        let new = defaulted(kind, yaml);
        let found = kind.validate_status_update(&new, &defaulted(kind, "{}")).to_string();
        assert!(found.contains(want), "{yaml}: {found}");

        assert!(!kind.validate_status_update(&new, &new).to_string().contains(want), "{yaml}");
    }
}

#[test]
fn a_claim_is_released_with_the_status_of_its_devices() {
    let kind = &resource::v1::resource_claim::KIND;
    let devices = "devices: [{driver: a.b, pool: p, device: d}]";
    let allocation = "allocation: {devices: {results: [{request: r, driver: a.b, pool: p, device: d}]}}";
    let allocated = defaulted(kind, &format!("status: {{{allocation}, {devices}}}"));

    let mut kept = allocated.clone();
    kind.prepare_for_status_update(&mut kept, &allocated);
    assert_eq!(kept.str_at("status.devices.0.device"), "d");

    let mut released = defaulted(kind, &format!("status: {{{devices}}}"));
    kind.prepare_for_status_update(&mut released, &allocated);
    assert_eq!(released.str_at("status.devices.0.device"), "");
}
