//! Rules that are newer than objects in the store: they refuse a new violation, and let a stored one be updated.

use crate::groups::kinds::testing::{defaulted, errors};
use crate::strategy::Kind;
use crate::{admissionregistration, core, networking, storage};

const MAPPED: &str = "must not be an IPv4-mapped IPv6 address";
const HOST_BITS: &str = "must not have bits set beyond the prefix length";
const RESERVED: &str = "reserved for static manifests";

/// A kind, an object, and a part of its error.
static SPECS: &[(&Kind, &str, &str)] = &[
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
    (&core::v1::pod::KIND, "status: {podIPs: [{ip: '::ffff:10.0.0.1'}]}", MAPPED),
    (&core::v1::service::KIND, "status: {loadBalancer: {ingress: [{ip: '::ffff:10.0.0.1'}]}}", MAPPED),
    (&networking::v1::ingress::KIND, "status: {loadBalancer: {ingress: [{ip: '::ffff:10.0.0.1'}]}}", MAPPED),
    (&core::v1::node::KIND, "status: {declaredFeatures: [A, A]}", "duplicates"),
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
