//! The roles of Kubernetes' own controllers, each bound to its service account in kube-system.
//!
//! Kontiki's controllers run as one user. These roles are for an external kube-controller-manager, and for bindings
//! that refer to them.

use serde_json::Value;

use super::policy::{EVENTS, READ, Rule, binding, role};

const PREFIX: &str = "system:controller:";

const ALL: &str = "create delete get list patch update watch";
const OWN_PODS: Rule = ("core", "pods", "create delete list patch watch");

/// A name behind the prefix, and what that controller may do.
#[rustfmt::skip]
const ROLES: &[(&str, &[Rule])] = &[
    ("attachdetach-controller", &[
        ("core", "persistentvolumeclaims persistentvolumes pods", "list watch"),
        ("core", "nodes", READ),
        ("core", "nodes/status", "patch update"),
        ("storage.k8s.io", "volumeattachments", "create delete get list watch"),
        ("storage.k8s.io", "csidrivers csinodes", READ),
        EVENTS,
    ]),
    ("certificate-controller", &[
        ("certificates.k8s.io", "certificatesigningrequests", "delete get list watch"),
        ("certificates.k8s.io", "certificatesigningrequests/approval certificatesigningrequests/status", "update"),
        ("certificates.k8s.io", "signers=kubernetes.io/kube-apiserver-client-kubelet", "approve"),
        (
            "certificates.k8s.io",
            "signers=kubernetes.io/kube-apiserver-client kubernetes.io/kube-apiserver-client-kubelet \
             kubernetes.io/kubelet-serving kubernetes.io/legacy-unknown",
            "sign",
        ),
        ("authorization.k8s.io", "subjectaccessreviews", "create"),
        EVENTS,
    ]),
    ("clusterrole-aggregation-controller", &[
        ("rbac.authorization.k8s.io", "clusterroles", "escalate get list patch update watch"),
    ]),
    ("cronjob-controller", &[
        ("batch", "cronjobs", "get list update watch"),
        ("batch", "jobs", ALL),
        ("batch", "cronjobs/finalizers cronjobs/status", "update"),
        ("core", "pods", "delete list watch"),
        EVENTS,
    ]),
    ("daemon-set-controller", &[
        ("apps extensions", "daemonsets", READ),
        ("apps extensions", "daemonsets/finalizers daemonsets/status", "update"),
        ("core", "nodes", "list watch"),
        OWN_PODS,
        ("core", "pods/binding", "create"),
        ("apps", "controllerrevisions", ALL),
        EVENTS,
    ]),
    ("deployment-controller", &[
        ("apps extensions", "deployments", "get list update watch"),
        ("apps extensions", "deployments/finalizers deployments/status", "update"),
        ("apps extensions", "replicasets", ALL),
        ("core", "pods", "get list update watch"),
        EVENTS,
    ]),
    ("device-taint-eviction-controller", &[
        ("core", "pods", "delete get list watch"),
        ("core", "pods/status", "patch update"),
        ("resource.k8s.io", "deviceclasses devicetaintrules resourceclaims resourceslices", READ),
        ("resource.k8s.io", "devicetaintrules/status", "patch update"),
        EVENTS,
    ]),
    ("disruption-controller", &[
        ("apps extensions", "deployments replicasets", READ),
        ("apps", "statefulsets", READ),
        ("core", "replicationcontrollers", READ),
        ("policy", "poddisruptionbudgets", READ),
        ("policy", "poddisruptionbudgets/status", "update"),
        ("core", "pods/status", "patch update"),
        ("*", "*/scale", "get"),
        EVENTS,
    ]),
    ("endpoint-controller", &[
        ("core", "pods services", READ),
        ("core", "endpoints", "create delete get list update watch"),
        ("core", "endpoints/restricted", "create"),
        EVENTS,
    ]),
    ("endpointslice-controller", &[
        ("core", "nodes pods services", READ),
        ("core", "services/finalizers", "update"),
        ("discovery.k8s.io", "endpointslices", "create delete get list update watch"),
        EVENTS,
    ]),
    ("endpointslicemirroring-controller", &[
        ("core", "endpoints services", READ),
        ("core", "endpoints/finalizers services/finalizers", "update"),
        ("discovery.k8s.io", "endpointslices", "create delete get list update watch"),
        EVENTS,
    ]),
    ("ephemeral-volume-controller", &[
        ("core", "pods", READ),
        ("core", "pods/finalizers", "update"),
        ("core", "persistentvolumeclaims", "create get list watch"),
        EVENTS,
    ]),
    ("expand-controller", &[
        ("core", "persistentvolumes", "get list patch update watch"),
        ("core", "persistentvolumeclaims", READ),
        ("core", "persistentvolumeclaims/status", "patch update"),
        ("core", "services", "get"),
        EVENTS,
    ]),
    ("generic-garbage-collector", &[("*", "*", "delete get list patch update watch"), EVENTS]),
    ("horizontal-pod-autoscaler", &[
        ("autoscaling", "horizontalpodautoscalers", READ),
        ("autoscaling", "horizontalpodautoscalers/status", "update"),
        ("*", "*/scale", "get update"),
        ("core metrics.k8s.io", "pods", "list watch"),
        ("custom.metrics.k8s.io external.metrics.k8s.io", "*", READ),
        EVENTS,
    ]),
    ("job-controller", &[
        ("batch", "jobs", "get list patch update watch"),
        ("batch", "jobs/finalizers jobs/status", "update"),
        OWN_PODS,
        EVENTS,
    ]),
    ("kube-apiserver-serving-clustertrustbundle-publisher", &[
        ("certificates.k8s.io", "signers=kubernetes.io/kube-apiserver-serving", "attest"),
        ("certificates.k8s.io", "clustertrustbundles", "create delete list update watch"),
        EVENTS,
    ]),
    ("legacy-service-account-token-cleaner", &[
        ("core", "configmaps=kube-apiserver-legacy-service-account-token-tracking", "get"),
        ("core", "secrets", "delete patch"),
    ]),
    ("namespace-controller", &[
        ("core", "namespaces", "delete get list watch"),
        ("core", "namespaces/finalize namespaces/status", "update"),
        ("*", "*", "delete deletecollection get list watch"),
    ]),
    ("node-controller", &[
        ("core", "nodes", "delete get list patch update watch"),
        ("core", "nodes/status pods/status", "patch update"),
        ("core", "pods", "delete get list watch"),
        EVENTS,
    ]),
    ("persistent-volume-binder", &[
        ("core", "persistentvolumes", "create delete get list update watch"),
        ("core", "persistentvolumeclaims", "get list update watch"),
        ("core", "persistentvolumeclaims/status persistentvolumes/status", "update"),
        ("core", "pods", "create delete get list watch"),
        ("core", "nodes", "list watch"),
        ("core", "services", "get"),
        ("storage.k8s.io", "storageclasses", READ),
        EVENTS,
        ("core", "events", "watch"),
    ]),
    ("pod-garbage-collector", &[
        ("core", "pods", "delete list watch"),
        ("core", "pods/status", "patch"),
        ("core", "nodes", READ),
    ]),
    ("podcertificaterequestcleaner", &[("certificates.k8s.io", "podcertificaterequests", "delete get list watch")]),
    ("pv-protection-controller", &[("core", "persistentvolumes", "get list update watch"), EVENTS]),
    ("pvc-protection-controller", &[
        ("core", "persistentvolumeclaims", "get list update watch"),
        ("core", "persistentvolumeclaims/status", "update"),
        ("core", "pods", READ),
        EVENTS,
    ]),
    ("replicaset-controller", &[
        ("apps extensions", "replicasets", "get list update watch"),
        ("apps extensions", "replicasets/finalizers replicasets/status", "update"),
        OWN_PODS,
        EVENTS,
    ]),
    ("replication-controller", &[
        ("core", "replicationcontrollers", "get list update watch"),
        ("core", "replicationcontrollers/finalizers replicationcontrollers/status", "update"),
        OWN_PODS,
        EVENTS,
    ]),
    ("resource-claim-controller", &[
        ("core", "pods", READ),
        ("core", "pods/finalizers", "update"),
        ("core", "pods/status", "patch update"),
        ("resource.k8s.io", "resourceclaims", "create delete get list patch update watch"),
        ("resource.k8s.io", "resourceclaims/binding resourceclaims/status", "patch update"),
        EVENTS,
    ]),
    ("resourcequota-controller", &[
        ("*", "*", "list watch"),
        ("core", "resourcequotas/status", "update"),
        EVENTS,
    ]),
    ("root-ca-cert-publisher", &[("core", "configmaps", "create update"), EVENTS]),
    ("route-controller", &[("core", "nodes", "list watch"), ("core", "nodes/status", "patch"), EVENTS]),
    ("selinux-warning-controller", &[
        ("core", "persistentvolumeclaims persistentvolumes pods", READ),
        ("storage.k8s.io", "csidrivers", READ),
        EVENTS,
    ]),
    ("service-account-controller", &[("core", "serviceaccounts", "create"), EVENTS]),
    ("service-cidrs-controller", &[
        ("networking.k8s.io", "servicecidrs", "get list patch update watch"),
        ("networking.k8s.io", "servicecidrs/finalizers servicecidrs/status", "patch update"),
        ("networking.k8s.io", "ipaddresses", READ),
        EVENTS,
    ]),
    ("service-controller", &[
        ("core", "services", READ),
        ("core", "services/status", "patch update"),
        ("core", "nodes", "list watch"),
        EVENTS,
    ]),
    ("statefulset-controller", &[
        ("apps", "statefulsets", READ),
        ("apps", "statefulsets/finalizers statefulsets/status", "update"),
        ("core", "pods", ALL),
        ("core", "pods/finalizers", "update"),
        ("apps", "controllerrevisions", ALL),
        ("core", "persistentvolumeclaims", "create delete get list update watch"),
        EVENTS,
    ]),
    ("storage-version-migrator-controller", &[
        ("*", "*", "list patch"),
        ("apiextensions.k8s.io", "customresourcedefinitions", "get"),
        ("storagemigration.k8s.io", "storageversionmigrations/status", "update"),
    ]),
    ("ttl-after-finished-controller", &[("batch", "jobs", "delete get list watch"), EVENTS]),
    ("ttl-controller", &[("core", "nodes", "list patch update watch"), EVENTS]),
    ("validatingadmissionpolicy-status-controller", &[
        ("admissionregistration.k8s.io", "validatingadmissionpolicies", READ),
        ("admissionregistration.k8s.io", "validatingadmissionpolicies/status", "get patch update"),
        EVENTS,
    ]),
    ("volumeattributesclass-protection-controller", &[
        ("core", "persistentvolumeclaims persistentvolumes", READ),
        ("storage.k8s.io", "volumeattributesclasses", "get list update watch"),
        EVENTS,
    ]),
];

/// All of them, each with its binding.
pub(crate) fn objects() -> Vec<Value> {
    let with_binding = |&(account, rules): &(&str, &[Rule])| {
        let name = format!("{PREFIX}{account}");
        [role("", &name, rules), binding("", &name, &name, &[("ServiceAccount", account)])]
    };
    ROLES.iter().flat_map(with_binding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_controller_has_its_role_and_is_bound_to_it() {
        let objects = objects();
        assert_eq!(objects.len(), 2 * ROLES.len());
        assert!(ROLES.windows(2).all(|pair| pair[0].0 < pair[1].0), "sorted by name");
        for pair in objects.chunks(2) {
            assert_eq!(pair[0]["metadata"]["name"], pair[1]["roleRef"]["name"]);
            let name = pair[1]["subjects"][0]["name"].as_str().unwrap();
            assert_eq!(pair[0]["metadata"]["name"], format!("system:controller:{name}"));
        }
    }
}
