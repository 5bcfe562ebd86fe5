//! The objects that make up one proxy, apart from the Secrets with its table.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ::ingress::route_table::parts::{Kind, PARTS_MAX};
use ::ingress::route_table::{ADMIN_PORT, FORMAT};
use ::ingress::{IMAGE, IMAGE_NODE_LABEL};
use apimachinery::view::core::v1::{PodSpec, Service};
use apimachinery::view::{Unstructured, View as _};
use client::{Key, Resource};
use serde_json::{Value, json};

use crate::framework::caches::resources::{DEPLOYMENTS, ROLE_BINDINGS, ROLES, SERVICE_ACCOUNTS, SERVICES};
use crate::meta::Strings;

/// Marks the objects of a proxy; its value is the proxy's name. Objects without it are never changed.
pub(crate) const PROXY_LABEL: &str = "kontiki.io/proxy";
/// With the value `kontiki`, marks what Kontiki has created.
pub(crate) const MANAGED_BY_LABEL: &str = "app.kubernetes.io/managed-by";
const ADDRESSES_ANNOTATION: &str = "kontiki.io/load-balancer-ips";
/// On a class: the label, as `KEY=VALUE`, of the nodes that may run its proxies.
pub(crate) const NODES_ANNOTATION: &str = "kontiki.io/proxy-nodes";
pub(super) const RELEASE_ANNOTATION: &str = "kontiki.io/release";
/// On the pods of a proxy: the newest format of tables that they read. A leader of 0.5.0 needs it after a rollback.
const FORMAT_LABEL: &str = "kontiki.io/table-format";
const RBAC: &str = "rbac.authorization.k8s.io";
const UNPRIVILEGED_USER: u32 = 65532;

/// What a proxy should look like.
pub(crate) struct Spec {
    /// The namespace and name of its Deployment, Service, ServiceAccount, Role and RoleBinding.
    pub(crate) key: Key,
    /// The owner references of its objects.
    pub(crate) owners: Vec<Value>,
    pub(crate) labels: Strings,
    pub(crate) annotations: Strings,
    /// For TCP.
    pub(crate) ports: BTreeSet<u16>,
    pub(crate) udp_ports: BTreeSet<u16>,
    pub(crate) addresses: Vec<IpAddr>,
    /// Whether it is a component of the cluster, and not of a tenant.
    pub(crate) critical: bool,
    /// Whether it also answers at node ports.
    pub(crate) has_node_ports: bool,
    /// The value of [`NODES_ANNOTATION`].
    pub(crate) nodes: Option<String>,
}

impl Spec {
    pub(super) fn metadata(&self, name: &str) -> Value {
        json!({
            "namespace": &*self.key.namespace, "name": name, "ownerReferences": self.owners,
            "labels": self.all_labels(), "annotations": self.annotations,
        })
    }

    fn all_labels(&self) -> Strings {
        let mut labels = self.labels.clone();
        labels.insert(MANAGED_BY_LABEL.to_owned(), "kontiki".to_owned());
        labels.insert(PROXY_LABEL.to_owned(), self.key.name.to_string());
        labels
    }

    fn object(&self, resource: Resource, kind: &str, mut fields: Value) -> (Resource, Value) {
        let mut object = Unstructured::edit(&mut fields);
        object.api_version().set_json(resource.api_version());
        object.kind().set_json(kind);
        object.metadata().set_json(self.metadata(&self.key.name));
        (resource, fields)
    }

    /// An identity that may read the Secrets with the table, and nothing else. A binding is refused until its role exists.
    pub(super) fn access(&self) -> [Vec<(Resource, Value)>; 2] {
        let name = &*self.key.name;
        let parts = |kind: Kind| (0..PARTS_MAX).map(move |index| kind.secret(name, index));
        let secrets: Vec<String> = parts(Kind::Routes).chain(parts(Kind::Certificates)).collect();
        let rule = json!({"apiGroups": [""], "resources": ["secrets"], "resourceNames": secrets, "verbs": ["get", "list", "watch"]});
        let binding = json!({
            "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": name},
            "subjects": [{"kind": "ServiceAccount", "namespace": &*self.key.namespace, "name": name}],
        });
        let account = self.object(SERVICE_ACCOUNTS, "ServiceAccount", json!({}));
        let role = self.object(ROLES, "Role", json!({"rules": [rule]}));
        [vec![account, role], vec![self.object(ROLE_BINDINGS, "RoleBinding", binding)]]
    }

    /// The policy `Local` keeps the client's address, for source ranges and `X-Forwarded-For`.
    pub(super) fn service(&self) -> (Resource, Value) {
        let port = |prefix: &str, protocol: &str, port: &u16| json!({"name": format!("{prefix}-{port}"), "port": port, "targetPort": port, "protocol": protocol});
        let tcp = self.ports.iter().map(|number| port("port", "TCP", number));
        let ports: Vec<Value> = tcp.chain(self.udp_ports.iter().map(|number| port("udp", "UDP", number))).collect();
        let spec = json!({
            "type": "LoadBalancer", "externalTrafficPolicy": "Local", "ipFamilyPolicy": "PreferDualStack",
            "selector": {PROXY_LABEL: &*self.key.name}, "ports": ports,
        });
        let (resource, mut service) = self.object(SERVICES, "Service", json!({"spec": spec}));
        if !self.has_node_ports {
            Service::edit(&mut service).spec().allocate_load_balancer_node_ports().set(false);
        }
        match self.addresses.as_slice() {
            [] => {}
            [address] => Service::edit(&mut service).spec().load_balancer_ip().set_json(address.to_string()),
            several => {
                let addresses: Vec<String> = several.iter().map(IpAddr::to_string).collect();
                Service::edit(&mut service).metadata().annotations().insert(ADDRESSES_ANNOTATION, addresses.join(","));
            }
        }
        (resource, service)
    }

    /// `release` is one that the agents have. When it changes, the pods are replaced and get the new executable.
    pub(super) fn deployment(&self, release: &str) -> (Resource, Value) {
        let selector = json!({"matchLabels": {PROXY_LABEL: &*self.key.name}});
        let has_image = json!({"matchExpressions": [{"key": IMAGE_NODE_LABEL, "operator": "Exists"}]});
        let mut pod = json!({
            "serviceAccountName": &*self.key.name,
            "enableServiceLinks": false,
            "terminationGracePeriodSeconds": 35,
            "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [has_image]}}},
            "topologySpreadConstraints": [{
                "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
                "nodeTaintsPolicy": "Honor", "labelSelector": selector, "matchLabelKeys": ["pod-template-hash"],
            }],
            "securityContext": {
                "runAsNonRoot": true, "runAsUser": UNPRIVILEGED_USER, "runAsGroup": UNPRIVILEGED_USER,
                "seccompProfile": {"type": "RuntimeDefault"},
                "sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "0"}],
            },
            "containers": [self.container()],
        });
        if self.critical {
            PodSpec::edit(&mut pod).priority_class_name().set("system-cluster-critical");
        }
        if let Some(label) = &self.nodes {
            let (key, value) = label.split_once('=').unwrap_or((label, ""));
            PodSpec::edit(&mut pod).node_selector().set_json(json!({key: value}));
        }
        let mut annotations = self.annotations.clone();
        annotations.insert(RELEASE_ANNOTATION.to_owned(), release.to_owned());
        let mut labels = self.all_labels();
        labels.insert(FORMAT_LABEL.to_owned(), FORMAT.to_string());
        let spec = json!({
            "replicas": 2, "revisionHistoryLimit": 2, "selector": selector,
            "strategy": {"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 1}},
            "template": {"metadata": {"labels": labels, "annotations": annotations}, "spec": pod},
        });
        self.object(DEPLOYMENTS, "Deployment", json!({"spec": spec}))
    }

    /// It lists no listener's port, so that a new listener restarts nothing.
    fn container(&self) -> Value {
        let get = |path: &str| json!({"path": path, "port": ADMIN_PORT});
        json!({
            "name": "proxy", "image": IMAGE, "imagePullPolicy": "Never",
            "args": ["ingress-proxy", format!("--table-secret={}", self.key.name)],
            "ports": [{"name": "metrics", "containerPort": ADMIN_PORT}],
            "resources": {"requests": {"cpu": "50m", "memory": "32Mi"}},
            "readinessProbe": {
                "httpGet": get("/readyz"), "initialDelaySeconds": 1, "periodSeconds": 1, "timeoutSeconds": 3,
                "failureThreshold": 5,
            },
            "livenessProbe": {"httpGet": get("/healthz"), "periodSeconds": 10, "timeoutSeconds": 5, "failureThreshold": 6},
            "securityContext": {
                "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true, "capabilities": {"drop": ["ALL"]},
            },
        })
    }
}
