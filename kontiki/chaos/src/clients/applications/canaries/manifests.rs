//! The canaries' objects. Each machine gets an echo pod, a writer of a local volume, and a writer of a volume that all machines share.

use apimachinery::view::core::v1::Namespace;
use kontiki_access::cluster::Cluster;
use serde_json::{Value, json};

use super::super::manifests::LABEL;
use crate::{
    clients::manifests::{self as shared, object},
    faults::POD_VARIABLE,
};

/// The Service whose endpoints are all echo pods, and what their names begin with.
pub(super) const ECHO: &str = "app-echo";
/// The TCP and UDP port of the echo pods and their Services.
pub(super) const PORT: u16 = 7007;
const LOCAL: &str = "app-local";
const SHARED: &str = "app-shared";
const HOST_LABEL: &str = "kontiki-chaos-host";

/// The name of a machine's echo pod, and of the Service that has only this endpoint.
pub(super) fn echo(host: &str) -> String {
    format!("{ECHO}-{host}")
}

/// The names of a machine's echo pod and of its two Deployments.
pub(super) fn workloads(host: &str) -> [String; 3] {
    [ECHO, LOCAL, SHARED].map(|prefix| format!("{prefix}-{host}"))
}

/// Whether the pod of this name can run only on its machine.
pub(super) fn is_tied(pod: &str) -> bool {
    pod.starts_with(ECHO) || pod.starts_with(LOCAL)
}

/// All objects with their plurals, in the order of their creation.
pub(super) fn all(cluster: &Cluster, namespace: Namespace<'_>) -> Vec<(&'static str, Value)> {
    let namespace_name = namespace.metadata().name();
    let mut all = vec![("services", service(ECHO, "UDP", &json!({ LABEL: ECHO })))];
    for host in cluster.workers().map(|host| host.name.as_str()) {
        let [echo, local, shared] = workloads(host);
        let volume = format!("{namespace_name}-{host}");
        let size = json!({ "requests": { "storage": "16Mi" } });
        let local_claim = json!({ "accessModes": ["ReadWriteOnce"], "resources": size });
        let shared_claim = json!({
            "accessModes": ["ReadWriteOncePod"], "resources": size, "storageClassName": "", "volumeName": volume,
        });
        // By default, a pod with such a claim would be evicted only after the long cut has ended.
        let impatient = json!([{ "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 30 }]);

        all.extend([
            ("services", service(&echo, "TCP", &json!({ HOST_LABEL: host }))),
            ("pods", echo_pod(namespace_name, host)),
            ("persistentvolumeclaims", object("v1", "PersistentVolumeClaim", &local, json!({ "spec": local_claim }))),
            ("deployments", writer(namespace_name, &local, host, &json!([]))),
            ("persistentvolumes", shared_volume(cluster, namespace, &volume)),
            ("persistentvolumeclaims", object("v1", "PersistentVolumeClaim", &shared, json!({ "spec": shared_claim }))),
            ("deployments", writer(namespace_name, &shared, host, &impatient)),
        ]);
    }
    all
}

fn service(name: &str, protocol: &str, selector: &Value) -> Value {
    let spec = json!({ "selector": selector, "ports": [{ "port": PORT, "protocol": protocol }] });
    shared::service(name, &spec)
}

/// It tolerates every taint, so that the connections can be opened again after a long cut.
fn echo_pod(namespace: &str, host: &str) -> Value {
    let container = json!({
        "name": "demo", "image": "kontiki.io/demo:1", "resources": { "requests": { "cpu": "50m" } },
        "env": [{ "name": POD_VARIABLE, "value": format!("{namespace}/{ECHO}") }],
    });
    let spec = json!({
        "nodeName": host, "tolerations": [{ "operator": "Exists" }], "terminationGracePeriodSeconds": 1,
        "containers": [container],
    });
    let labels = json!({ LABEL: ECHO, HOST_LABEL: host });
    object("v1", "Pod", &echo(host), json!({ "metadata": { "labels": labels }, "spec": spec }))
}

/// A Deployment of one pod that mounts the claim of the same name. It only prefers `host`, so that nothing but the claim ties it.
fn writer(namespace: &str, name: &str, host: &str, tolerations: &Value) -> Value {
    let container = json!({
        "name": "demo", "image": "kontiki.io/demo:1", "volumeMounts": [{ "name": "data", "mountPath": "/data" }],
        "env": [{ "name": POD_VARIABLE, "value": format!("{namespace}/claim/{name}") }],
    });
    let on_host = json!({ "key": "kubernetes.io/hostname", "operator": "In", "values": [host] });
    let preference = json!({ "weight": 100, "preference": { "matchExpressions": [on_host] } });
    let pod = json!({
        "affinity": { "nodeAffinity": { "preferredDuringSchedulingIgnoredDuringExecution": [preference] } },
        "tolerations": tolerations, "terminationGracePeriodSeconds": 1, "containers": [container],
        "volumes": [{ "name": "data", "persistentVolumeClaim": { "claimName": name } }],
    });
    shared::workload("Deployment", name, &json!({ LABEL: name }), &pod)
}

/// All hosts see the cluster's directory, as they would see an NFS export. The namespace owns the volume, so that both go together.
fn shared_volume(cluster: &Cluster, namespace: Namespace<'_>, name: &str) -> Value {
    let metadata = namespace.metadata();
    let owner = json!({ "apiVersion": "v1", "kind": "Namespace", "name": metadata.name(), "uid": metadata.uid() });
    let spec = json!({
        "accessModes": ["ReadWriteOncePod"], "capacity": { "storage": "16Mi" },
        "hostPath": { "path": cluster.dir.join("chaos/volume"), "type": "DirectoryOrCreate" },
    });
    object("v1", "PersistentVolume", name, json!({ "metadata": { "ownerReferences": [owner] }, "spec": spec }))
}
