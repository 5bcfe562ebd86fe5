//! The default cluster roles and bindings, with Kubernetes' names.
//!
//! Lists are written as space-separated words, and `core` is the unnamed group. `admin`, `edit` and `view` start with
//! rules, and are then aggregated from labelled roles in this file and elsewhere.

use apimachinery::view::{View as _, meta::v1::ObjectMeta, rbac::v1::ClusterRole};
use serde_json::{Value, json};

/// Groups, resources, verbs. `RESOURCE=NAMES` stands for the objects of these names.
pub(super) type Rule = (&'static str, &'static str, &'static str);

pub(super) const READ: &str = "get list watch";
const WRITE: &str = "create delete deletecollection patch update";
const ALL: &str = "create delete deletecollection get list patch update watch";

pub(super) const EVENTS: Rule = ("core events.k8s.io", "events", "create patch update");

const VIEW: &[Rule] = &[
    (
        "core",
        "configmaps endpoints persistentvolumeclaims persistentvolumeclaims/status pods \
      replicationcontrollers replicationcontrollers/scale serviceaccounts services services/status",
        READ,
    ),
    (
        "core",
        "bindings limitranges namespaces/status pods/log pods/status replicationcontrollers/status \
      resourcequotas resourcequotas/status namespaces",
        READ,
    ),
    ("core events.k8s.io", "events", READ),
    ("discovery.k8s.io", "endpointslices", READ),
    (
        "apps",
        "controllerrevisions daemonsets daemonsets/status deployments deployments/scale deployments/status \
      replicasets replicasets/scale replicasets/status statefulsets statefulsets/scale statefulsets/status",
        READ,
    ),
    ("autoscaling", "horizontalpodautoscalers horizontalpodautoscalers/status", READ),
    ("batch", "cronjobs cronjobs/status jobs jobs/status", READ),
    (
        "extensions",
        "daemonsets daemonsets/status deployments deployments/scale deployments/status ingresses ingresses/status \
      networkpolicies replicasets replicasets/scale replicasets/status replicationcontrollers/scale",
        READ,
    ),
    ("policy", "poddisruptionbudgets poddisruptionbudgets/status", READ),
    ("networking.k8s.io", "ingresses ingresses/status networkpolicies", READ),
    ("resource.k8s.io", "resourceclaims resourceclaims/status resourceclaimtemplates", READ),
];

const EDIT: &[Rule] = &[
    ("core", "pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy", READ),
    ("core", "serviceaccounts", "impersonate"),
    ("core", "pods pods/attach pods/exec pods/portforward pods/proxy", WRITE),
    ("core", "pods/eviction", "create"),
    (
        "core",
        "configmaps persistentvolumeclaims replicationcontrollers replicationcontrollers/scale secrets \
      serviceaccounts services services/proxy",
        WRITE,
    ),
    ("core", "serviceaccounts/token", "create"),
    ("core events.k8s.io", "events", WRITE),
    (
        "apps",
        "daemonsets deployments deployments/rollback deployments/scale replicasets replicasets/scale \
      statefulsets statefulsets/scale",
        WRITE,
    ),
    ("autoscaling", "horizontalpodautoscalers", WRITE),
    ("batch", "cronjobs jobs", WRITE),
    (
        "extensions",
        "daemonsets deployments deployments/rollback deployments/scale ingresses networkpolicies replicasets \
      replicasets/scale replicationcontrollers/scale",
        WRITE,
    ),
    ("policy", "poddisruptionbudgets", WRITE),
    ("networking.k8s.io", "ingresses networkpolicies", WRITE),
    ("resource.k8s.io", "resourceclaims resourceclaimtemplates", WRITE),
    ("coordination.k8s.io", "leases", ALL),
];

/// What `view` and `edit` get of Kontiki's own kinds.
const KONTIKI_VIEW: &[Rule] = &[("kontiki.io", "acmecertificates volumebackuppolicies volumebackups", READ)];
const KONTIKI_EDIT: &[Rule] = &[("kontiki.io", "volumebackuppolicies volumebackups", WRITE)];

const ADMIN: &[Rule] = &[
    ("authorization.k8s.io", "localsubjectaccessreviews", "create"),
    ("rbac.authorization.k8s.io", "rolebindings roles", ALL),
];

const BASIC_USER: &[Rule] = &[
    ("authorization.k8s.io", "selfsubjectaccessreviews selfsubjectrulesreviews", "create"),
    ("authentication.k8s.io", "selfsubjectreviews", "create"),
];

const SCHEDULER: &[Rule] = &[
    EVENTS,
    ("coordination.k8s.io", "leases", "create"),
    ("coordination.k8s.io", "leases=kube-scheduler", "get list update watch"),
    ("coordination.k8s.io", "leasecandidates", ALL),
    ("core", "nodes namespaces replicationcontrollers services persistentvolumeclaims persistentvolumes", READ),
    ("core", "pods", "delete get list watch"),
    ("core", "pods/finalizers", "update"),
    ("core", "bindings pods/binding", "create"),
    // Rebalancing.
    ("core", "pods/eviction", "create"),
    ("core", "pods/status", "patch update"),
    ("apps", "replicasets statefulsets", READ),
    ("extensions", "replicasets", READ),
    ("policy", "poddisruptionbudgets", READ),
    ("storage.k8s.io", "csidrivers csinodes csistoragecapacities storageclasses volumeattachments", READ),
    ("resource.k8s.io", "deviceclasses devicetaintrules resourceclaims resourceclaims/status resourceslices", READ),
    ("resource.k8s.io", "resourceclaims resourceclaims/binding resourceclaims/status", "patch update"),
    // The claims for extended resources.
    ("resource.k8s.io", "resourceclaims", "create delete"),
    // One that serves its own metrics asks who wants to read them.
    ("authentication.k8s.io", "tokenreviews", "create"),
    ("authorization.k8s.io", "subjectaccessreviews", "create"),
];

/// What all controllers together do; they run as one identity inside the masters.
const CONTROLLER_MANAGER: &[Rule] = &[
    // The namespace controller and the garbage collector meet every kind there is.
    ("*", "*", "delete deletecollection get list patch update watch"),
    EVENTS,
    (
        "core",
        "configmaps endpoints namespaces/finalize nodes persistentvolumeclaims pods pods/eviction secrets \
      serviceaccounts serviceaccounts/token services",
        "create patch update",
    ),
    ("apps", "controllerrevisions replicasets", "create patch update"),
    ("batch", "jobs", "create patch update"),
    ("storage.k8s.io", "volumeattachments", "create"),
    ("resource.k8s.io", "resourceclaims", "create"),
    ("kontiki.io", "*", "create"),
    // The provisioner of local volumes.
    ("core", "persistentvolumes", "create"),
    ("storage.k8s.io", "csidrivers csistoragecapacities storageclasses", "create"),
    ("snapshot.storage.k8s.io", "volumesnapshotcontents", "create"),
    // The built-in classes of Ingress and Gateway API, and their proxies.
    ("apps", "daemonsets deployments", "create"),
    ("gateway.networking.k8s.io", "gatewayclasses", "create"),
    ("networking.k8s.io", "ingressclasses", "create"),
    ("rbac.authorization.k8s.io", "rolebindings roles", "create"),
    // The CRDs of HelmCharts, and the rights of their Jobs.
    ("apiextensions.k8s.io", "customresourcedefinitions", "create"),
    ("rbac.authorization.k8s.io", "clusterrolebindings", "create"),
    ("rbac.authorization.k8s.io", "clusterroles", "bind"),
    ("discovery.k8s.io", "endpointslices", "create patch update"),
    ("coordination.k8s.io", "leases", "create patch update"),
    ("authentication.k8s.io", "tokenreviews", "create"),
    ("authorization.k8s.io", "subjectaccessreviews", "create"),
    // What a role gets from the roles it selects need not be held by who puts it there.
    ("rbac.authorization.k8s.io", "clusterroles", "escalate"),
];

const NODE: &[Rule] = &[
    ("authentication.k8s.io", "tokenreviews", "create"),
    ("authorization.k8s.io", "localsubjectaccessreviews subjectaccessreviews", "create"),
    ("core", "services", READ),
    ("core", "nodes", "create get list watch"),
    ("core", "nodes/status", "patch update"),
    ("core", "nodes", "patch update"),
    ("core", "pods", "create delete get list watch"),
    ("core", "pods/status", "patch update"),
    ("core", "pods/eviction", "create"),
    ("core", "configmaps secrets", READ),
    ("core", "endpoints persistentvolumeclaims persistentvolumes serviceaccounts", "get"),
    ("core", "persistentvolumeclaims/status", "get patch update"),
    ("core", "serviceaccounts/token", "create"),
    ("coordination.k8s.io", "leases", "create delete get patch update"),
    ("discovery.k8s.io", "endpointslices", READ),
    EVENTS,
    ("certificates.k8s.io", "certificatesigningrequests", "create get list watch"),
    ("certificates.k8s.io", "clustertrustbundles", READ),
    ("certificates.k8s.io", "podcertificaterequests", "create get list watch"),
    ("node.k8s.io", "runtimeclasses", READ),
    ("storage.k8s.io", "csidrivers", READ),
    ("storage.k8s.io", "csinodes", "create delete get patch update"),
    ("storage.k8s.io", "volumeattachments", "get"),
    ("resource.k8s.io", "resourceclaims", "get"),
    ("resource.k8s.io", "resourceslices", "create delete deletecollection get list patch update watch"),
];

const VOLUME_SCHEDULER: &[Rule] = &[
    ("core", "persistentvolumeclaims persistentvolumes", "get list patch update watch"),
    ("storage.k8s.io", "storageclasses", READ),
];

const VOLUME_PROVISIONER: &[Rule] = &[
    ("core", "persistentvolumes", "create delete get list watch"),
    ("core", "persistentvolumeclaims", "get list update watch"),
    ("storage.k8s.io", "storageclasses", READ),
    ("core", "events", "watch"),
    EVENTS,
];

const NODE_PROXIER: &[Rule] = &[
    ("core", "endpoints services", "list watch"),
    ("core", "nodes", READ),
    EVENTS,
    ("discovery.k8s.io", "endpointslices", "list watch"),
    ("networking.k8s.io", "servicecidrs", "list watch"),
];

const AUTH_DELEGATOR: &[Rule] =
    &[("authentication.k8s.io", "tokenreviews", "create"), ("authorization.k8s.io", "subjectaccessreviews", "create")];

const KUBELET_API: &[Rule] = &[
    ("core", "nodes", "get list watch proxy"),
    (
        "core",
        "nodes/checkpoint nodes/configz nodes/healthz nodes/log nodes/metrics nodes/pods nodes/proxy nodes/stats",
        "*",
    ),
];

/// What parts of the system that are not in this process may do, where a cluster has them.
const AGGREGATOR: &[Rule] = &[("core", "endpoints services", READ)];
const DNS: &[Rule] = &[("core", "endpoints services", "list watch")];
const HEAPSTER: &[Rule] = &[("core", "events namespaces nodes pods", READ), ("extensions", "deployments", READ)];

const NODE_PROBLEM_DETECTOR: &[Rule] = &[("core", "nodes", "get"), ("core", "nodes/status", "patch"), EVENTS];

/// Roles of those who approve certificates: the name behind `system:certificates.k8s.io:`, and the signer.
const APPROVERS: &[(&str, &str)] = &[
    ("kube-apiserver-client-approver", "kubernetes.io/kube-apiserver-client"),
    ("kube-apiserver-client-kubelet-approver", "kubernetes.io/kube-apiserver-client-kubelet"),
    ("kubelet-serving-approver", "kubernetes.io/kubelet-serving"),
    ("legacy-unknown-approver", "kubernetes.io/legacy-unknown"),
];

const ISSUER: &str =
    "/.well-known/openid-configuration /.well-known/openid-configuration/ /openid/v1/jwks /openid/v1/jwks/";

/// Part of `view`, under the name that metrics-server gives it.
const METRICS_READER: &str = "system:aggregated-metrics-reader";

/// A ClusterRole: its name, its rules, the paths outside resources it may get.
struct Role(&'static str, &'static [Rule], &'static str);

const ROLES: &[Role] = &[
    Role("cluster-admin", &[("*", "*", "*")], "*"),
    Role("kontiki:aggregate-to-edit", KONTIKI_EDIT, ""),
    Role("kontiki:aggregate-to-view", KONTIKI_VIEW, ""),
    Role("system:aggregate-to-admin", ADMIN, ""),
    Role("system:aggregate-to-edit", EDIT, ""),
    Role("system:aggregate-to-view", VIEW, ""),
    Role(METRICS_READER, &[("metrics.k8s.io", "nodes pods", READ)], ""),
    Role("system:basic-user", BASIC_USER, ""),
    Role(
        "system:discovery",
        &[],
        "/api /api/* /apis /apis/* /healthz /livez /openapi /openapi/* /readyz /version /version/",
    ),
    Role("system:public-info-viewer", &[], "/healthz /livez /readyz /version /version/"),
    Role(
        "system:monitoring",
        &[("core", "nodes/metrics", "get")],
        "/flagz /healthz /healthz/* /livez /livez/* /metrics /metrics/slis /readyz /readyz/* /statusz",
    ),
    Role("system:service-account-issuer-discovery", &[], ISSUER),
    Role("system:auth-delegator", AUTH_DELEGATOR, ""),
    Role("system:kube-scheduler", SCHEDULER, ""),
    Role("system:kube-controller-manager", CONTROLLER_MANAGER, ""),
    Role("system:kubelet-api-admin", KUBELET_API, ""),
    Role("system:node", NODE, ""),
    Role("system:node-proxier", NODE_PROXIER, ""),
    Role("system:kube-aggregator", AGGREGATOR, ""),
    Role("system:kube-dns", DNS, ""),
    Role("system:heapster", HEAPSTER, ""),
    Role(
        "system:node-bootstrapper",
        &[("certificates.k8s.io", "certificatesigningrequests", "create get list watch")],
        "",
    ),
    Role("system:node-problem-detector", NODE_PROBLEM_DETECTOR, ""),
    Role("system:persistent-volume-provisioner", VOLUME_PROVISIONER, ""),
    Role("system:volume-scheduler", VOLUME_SCHEDULER, ""),
    Role("system:cluster-trust-bundle-discovery", &[("certificates.k8s.io", "clustertrustbundles", READ)], ""),
    Role(
        "system:certificates.k8s.io:certificatesigningrequests:nodeclient",
        &[("certificates.k8s.io", "certificatesigningrequests/nodeclient", "create")],
        "",
    ),
    Role(
        "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
        &[("certificates.k8s.io", "certificatesigningrequests/selfnodeclient", "create")],
        "",
    ),
];

/// Roles that select others: the name, the one that selects this one in turn, and the rules to begin with.
const AGGREGATED: [(&str, &str, &[&[Rule]]); 3] =
    [("admin", "", &[VIEW, EDIT, ADMIN]), ("edit", "admin", &[VIEW, EDIT]), ("view", "edit", &[VIEW])];
/// What the label begins with by which a role is selected; the name of the one that selects it follows.
const AGGREGATE: &str = "rbac.authorization.k8s.io/aggregate-to-";

/// The ClusterRole's name, and the users, groups or service accounts of kube-system it is bound to.
const BINDINGS: &[(&str, &str, &str)] = &[
    ("cluster-admin", "Group", "system:masters"),
    ("system:basic-user", "Group", "system:authenticated"),
    ("system:discovery", "Group", "system:authenticated"),
    ("system:public-info-viewer", "Group", "system:authenticated system:unauthenticated"),
    ("system:monitoring", "Group", "system:monitoring"),
    ("system:service-account-issuer-discovery", "Group", "system:serviceaccounts"),
    ("system:cluster-trust-bundle-discovery", "Group", "system:serviceaccounts"),
    ("system:kube-scheduler", "User", "system:kube-scheduler"),
    ("system:volume-scheduler", "User", "system:kube-scheduler"),
    ("system:kube-controller-manager", "User", "system:kube-controller-manager"),
    ("system:node-proxier", "User", "system:kube-proxy"),
    ("system:kube-dns", "ServiceAccount", "kube-dns"),
];

fn words(text: &str) -> Vec<&str> {
    text.split_whitespace().collect()
}

fn metadata(namespace: &str, name: &str) -> Value {
    let mut metadata = json!({
        "name": name,
        "labels": { "kubernetes.io/bootstrapping": "rbac-defaults" },
        "annotations": { "rbac.authorization.kubernetes.io/autoupdate": "true" },
    });
    if !namespace.is_empty() {
        ObjectMeta::edit(&mut metadata).namespace().set(namespace);
    }
    metadata
}

fn rule((groups, resources, verbs): &(&str, &str, &str)) -> Value {
    let groups: Vec<&str> = words(groups).into_iter().map(|group| if group == "core" { "" } else { group }).collect();
    match resources.split_once('=') {
        Some((resource, names)) => {
            json!({ "apiGroups": groups, "resources": [resource], "resourceNames": words(names), "verbs": words(verbs) })
        }
        None => json!({ "apiGroups": groups, "resources": words(resources), "verbs": words(verbs) }),
    }
}

fn role_kind(namespace: &str) -> &'static str {
    if namespace.is_empty() { "ClusterRole" } else { "Role" }
}

/// A Role, or without a namespace a ClusterRole.
pub(super) fn role(namespace: &str, name: &str, rules: &[(&str, &str, &str)]) -> Value {
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": role_kind(namespace),
        "metadata": metadata(namespace, name),
        "rules": rules.iter().map(rule).collect::<Value>(),
    })
}

/// A binding to a role of the same scope. `subjects` has kinds, each with its names. Service accounts are those of kube-system.
pub(super) fn binding(namespace: &str, name: &str, role: &str, subjects: &[(&str, &str)]) -> Value {
    const GROUP: &str = "rbac.authorization.k8s.io";
    let subjects = subjects.iter().flat_map(|&(kind, names)| {
        names.split_whitespace().map(move |name| match kind {
            "ServiceAccount" => json!({ "kind": kind, "namespace": "kube-system", "name": name }),
            _ => json!({ "apiGroup": GROUP, "kind": kind, "name": name }),
        })
    });

    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": format!("{}Binding", role_kind(namespace)),
        "metadata": metadata(namespace, name),
        "roleRef": { "apiGroup": GROUP, "kind": role_kind(namespace), "name": role },
        "subjects": subjects.collect::<Value>(),
    })
}

/// Labels a ClusterRole so that `parent` selects it.
fn aggregate_to(role: &mut Value, parent: &str) {
    ClusterRole::edit(role).metadata().labels().insert(&format!("{AGGREGATE}{parent}"), "true");
}

/// The ClusterRoles that select others; their rules are a controller's matter once they are there.
pub(crate) fn aggregated_roles() -> Vec<Value> {
    let aggregated = |(name, parent, rules): (&str, &str, &[&[Rule]])| {
        let mut role = role("", name, &rules.concat());
        if !parent.is_empty() {
            aggregate_to(&mut role, parent);
        }
        let selector = json!({ "matchLabels": { (format!("{AGGREGATE}{name}")): "true" } });
        ClusterRole::edit(&mut role).aggregation_rule().set_json(json!({ "clusterRoleSelectors": [selector] }));
        role
    };
    AGGREGATED.map(aggregated).into()
}

/// Every other ClusterRole.
pub(crate) fn cluster_roles() -> Vec<Value> {
    let plain = |Role(name, rules, paths): &Role| {
        let mut role = role("", name, rules);
        if !paths.is_empty() {
            let verbs = if *paths == "*" { "*" } else { "get" };
            ClusterRole::edit(&mut role)
                .rules()
                .push_json(json!({ "nonResourceURLs": words(paths), "verbs": [verbs] }));
        }
        let parent = name.split_once(":aggregate-to-").map(|(_, parent)| parent);
        if let Some(parent) = parent.or((*name == METRICS_READER).then_some("view")) {
            aggregate_to(&mut role, parent);
        }
        role
    };
    let approver = |(name, signer): &(&str, &str)| {
        let signers = format!("signers={signer}");
        role("", &format!("system:certificates.k8s.io:{name}"), &[("certificates.k8s.io", signers.as_str(), "approve")])
    };
    ROLES.iter().map(plain).chain(APPROVERS.iter().map(approver)).collect()
}

/// The ConfigMap in kube-system that says whom this server trusts.
pub(crate) const AUTHENTICATION: &str = "extension-apiserver-authentication";

/// The Role of those who may read it.
pub(crate) fn authentication_reader() -> Value {
    let config_map = format!("configmaps={AUTHENTICATION}");
    role("kube-system", &format!("{AUTHENTICATION}-reader"), &[("core", config_map.as_str(), READ)])
}

/// Every ClusterRoleBinding.
pub(crate) fn cluster_role_bindings() -> Vec<Value> {
    BINDINGS.iter().map(|&(role, kind, names)| binding("", role, role, &[(kind, names)])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_binding_names_a_role() {
        for (role, ..) in BINDINGS {
            assert!(ROLES.iter().any(|Role(name, ..)| name == role), "{role}");
        }
    }

    #[test]
    fn the_core_group_has_no_name() {
        let roles = cluster_roles();
        let view = roles.iter().find(|role| role["metadata"]["name"] == "system:aggregate-to-view").unwrap();
        assert_eq!(view["rules"][0]["apiGroups"][0], "");
        let selected = &aggregated_roles()[2]["aggregationRule"]["clusterRoleSelectors"][0]["matchLabels"];
        assert_eq!(
            view["metadata"]["labels"].get(format!("{AGGREGATE}view")),
            selected.get(format!("{AGGREGATE}view"))
        );
    }

    #[test]
    fn view_and_edit_cover_events_in_both_groups() {
        for (rules, verbs) in [(VIEW, READ), (EDIT, WRITE)] {
            let events: Vec<_> =
                rules.iter().filter(|(_, resources, _)| words(resources).contains(&"events")).collect();
            assert_eq!(events, [&("core events.k8s.io", "events", verbs)]);
        }
    }
}
