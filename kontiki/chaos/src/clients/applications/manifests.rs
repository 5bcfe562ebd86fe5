//! The objects of the run's applications. All pods run the demo image, so no registry is needed.

use apimachinery::view::{
    View as _,
    apps::v1::{Deployment, StatefulSet},
};
use serde_json::{Value, json};

use crate::{
    clients::manifests::{self as shared, object},
    faults::POD_VARIABLE,
};

/// The label of their pods; its value is the workload's name.
pub(super) const LABEL: &str = "kontiki-chaos-application";
/// What the names of all objects begin with.
pub(super) const PREFIX: &str = "app-";
pub(super) const HOST: &str = "applications.chaos.test";
/// What a web server reports as its version if it has the values of both the Secret and the ConfigMap.
pub(super) const VERSION: &str = "secret+setting";
/// Without a pool, a LoadBalancer shares the nodes' addresses with the Ingress and with the user's Services.
pub(super) const MACHINES_PORT: u16 = 18_080;
const SETTINGS: &str = "app-settings";

/// What a container is there for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// A Deployment with a pod on each worker, behind the LoadBalancer and the Ingress.
    Web,
    /// A DaemonSet, from whose pods the web server is called by name.
    Client,
    /// A StatefulSet of one pod, with a claim.
    Database,
    /// A StatefulSet of one pod without volumes, which can therefore move.
    Singleton,
    /// The cluster's Ingress proxy.
    Proxy,
}

impl Role {
    /// Those that the run creates.
    pub(super) const OWN: [Self; 4] = [Self::Web, Self::Client, Self::Database, Self::Singleton];

    /// The name of its workload.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Web => "app-web",
            Self::Client => "app-client",
            Self::Database => "app-database",
            Self::Singleton => "app-singleton",
            Self::Proxy => "kontiki-ingress",
        }
    }
}

/// All objects with their plurals, in the order of their creation. Both StatefulSets begin on the worker `first`.
pub(super) fn all(namespace: &str, workers: usize, first: &str) -> Vec<(&'static str, Value)> {
    let workload = |kind, role, args: &[&str]| workload(namespace, kind, role, args);
    let mut database = workload("StatefulSet", Role::Database, &["records", "/data/records"]);
    let claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "16Mi" } } });
    let mut set = StatefulSet::edit(&mut database);
    set.spec().volume_claim_templates().push_json(json!({ "metadata": { "name": "data" }, "spec": claim }));
    for mut container in set.spec().template().spec().containers().iter_mut() {
        container.volume_mounts().push_json(json!({ "name": "data", "mountPath": "/data" }));
    }
    // Its volume ties it to one worker, so it cannot have been replaced elsewhere.
    set.spec().template().metadata().annotations().insert("kontiki.io/start-without-masters", "true");
    let mut singleton = workload("StatefulSet", Role::Singleton, &["serve"]);
    for mut set in [&mut database, &mut singleton].map(StatefulSet::edit) {
        set.spec().update_strategy().type_().set("OnDelete");
        set.spec().template().spec().affinity().set_json(node_affinity("In", first));
    }
    let mut all = stateless(namespace, workers, 80);
    all.extend([("services", service(Role::Database, 80)), ("statefulsets", database), ("statefulsets", singleton)]);
    all
}

/// The objects of `--faults machines`. None has an annotation.
pub(super) fn for_machines(namespace: &str, workers: usize) -> Vec<(&'static str, Value)> {
    stateless(namespace, workers, MACHINES_PORT)
}

/// The web server, with its Service at this port, and its clients.
fn stateless(namespace: &str, workers: usize, port: u16) -> Vec<(&'static str, Value)> {
    let workload = |kind, role, args: &[&str]| workload(namespace, kind, role, args);
    let mut web = workload("Deployment", Role::Web, &["serve"]);
    let selector = Deployment::of(&web).spec().selector().to_json();
    let apart = json!({ "topologyKey": "kubernetes.io/hostname", "labelSelector": selector });
    let affinity = json!({ "podAntiAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": [apart] } });
    Deployment::edit(&mut web).spec().replicas().set_json(workers);
    Deployment::edit(&mut web).spec().template().spec().affinity().set_json(affinity);

    vec![
        ("secrets", object("v1", "Secret", SETTINGS, json!({ "stringData": { "value": "secret" } }))),
        ("configmaps", object("v1", "ConfigMap", SETTINGS, json!({ "data": { "value": "setting" } }))),
        ("services", service(Role::Web, port)),
        ("ingresses", shared::ingress(Role::Web.name(), port, &[HOST])),
        ("deployments", web),
        ("daemonsets", workload("DaemonSet", Role::Client, &["serve"])),
    ]
}

/// The patch of a StatefulSet that keeps its next pod off a worker.
pub(super) fn away_from(worker: &str) -> Value {
    json!({ "spec": { "template": { "spec": { "affinity": node_affinity("NotIn", worker) } } } })
}

/// A pod that ends at once. Its success shows that the worker's agent follows the API.
pub(super) fn marker(name: &str, worker: &str) -> Value {
    let container = json!({ "name": "demo", "image": "kontiki.io/demo:1", "args": ["exit", "0"] });
    let spec = json!({ "nodeName": worker, "restartPolicy": "Never", "containers": [container] });
    object("v1", "Pod", name, json!({ "spec": spec }))
}

fn node_affinity(operator: &str, worker: &str) -> Value {
    let name = json!({ "key": "kubernetes.io/hostname", "operator": operator, "values": [worker] });
    let terms = json!({ "nodeSelectorTerms": [{ "matchExpressions": [name] }] });
    json!({ "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": terms } })
}

fn workload(namespace: &str, kind: &str, role: Role, args: &[&str]) -> Value {
    let (labels, source) = (json!({ LABEL: role.name() }), json!({ "name": SETTINGS, "key": "value" }));
    let container = json!({
        "name": "demo", "image": "kontiki.io/demo:1", "args": args,
        // Without a request a pod has the least CPU weight, and a busy machine would look like an outage.
        "resources": { "requests": { "cpu": "100m" } },
        "env": [
            { "name": POD_VARIABLE, "value": format!("{namespace}/{}", role.name()) },
            { "name": "SECRET", "valueFrom": { "secretKeyRef": source } },
            { "name": "SETTING", "valueFrom": { "configMapKeyRef": source } },
            { "name": "DEMO_VERSION", "value": "$(SECRET)+$(SETTING)" },
            // A response thus names the worker that it comes from.
            { "name": "POD_NAME", "valueFrom": { "fieldRef": { "fieldPath": "spec.nodeName" } } },
        ],
        "readinessProbe": { "tcpSocket": { "port": 8080 }, "periodSeconds": 1, "timeoutSeconds": 3 },
    });
    let pod = json!({ "terminationGracePeriodSeconds": 1, "containers": [container] });
    shared::workload(kind, role.name(), &labels, &pod)
}

fn service(role: Role, port: u16) -> Value {
    let ports = json!([{ "port": port, "targetPort": 8080 }]);
    let spec = json!({ "type": "LoadBalancer", "selector": { LABEL: role.name() }, "ports": ports });
    shared::service(role.name(), &spec)
}
