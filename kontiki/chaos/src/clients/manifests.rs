//! The objects that several clients create.

use apimachinery::view::{Unstructured, View as _, apps::v1::Deployment};
use serde_json::{Value, json};

/// Completes the other `fields` of an object with its type and name.
pub(super) fn object(api_version: &str, kind: &str, name: &str, mut fields: Value) -> Value {
    let mut object = Unstructured::edit(&mut fields);
    object.api_version().set(api_version);
    object.kind().set(kind);
    object.metadata().name().set(name);
    fields
}

/// A Deployment, DaemonSet or StatefulSet whose pods have these labels and this spec.
pub(super) fn workload(kind: &str, name: &str, labels: &Value, pod: &Value) -> Value {
    let template = json!({ "metadata": { "labels": labels }, "spec": pod });
    let spec = json!({ "selector": { "matchLabels": labels }, "template": template });
    object("apps/v1", kind, name, json!({ "spec": spec }))
}

/// A Deployment whose pods have its name in the label `kontiki-chaos`.
pub(super) fn deployment(name: &str, replicas: usize, pod: &Value) -> Value {
    let mut deployment = workload("Deployment", name, &json!({ "kontiki-chaos": name }), pod);
    Deployment::edit(&mut deployment).spec().replicas().set_json(replicas);
    deployment
}

pub(super) fn service(name: &str, spec: &Value) -> Value {
    object("v1", "Service", name, json!({ "spec": spec }))
}

/// An Ingress that leads all `hosts` to a port of the Service of the same name.
pub(super) fn ingress(name: &str, port: u16, hosts: &[&str]) -> Value {
    let backend = json!({ "service": { "name": name, "port": { "number": port } } });
    let paths = json!([{ "path": "/", "pathType": "Prefix", "backend": backend }]);
    let rules: Vec<Value> = hosts.iter().map(|host| json!({ "host": host, "http": { "paths": paths } })).collect();
    object("networking.k8s.io/v1", "Ingress", name, json!({ "spec": { "rules": rules } }))
}
