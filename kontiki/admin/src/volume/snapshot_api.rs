//! Installs the CRDs of `snapshot.storage.k8s.io/v1`. They are not built in, since the charts of CSI drivers bring their own.

use std::time::Duration;

use anyhow::Result;
use kontiki_api::local_storage::DRIVER;
use serde_json::{Map, Value, json};
use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, POLL, has_code};

const GROUP: &str = "snapshot.storage.k8s.io";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// The review of this API, which a definition in a group of Kubernetes must name.
const APPROVAL: &str = "https://github.com/kubernetes-csi/external-snapshotter/pull/419";
const SERVED_TIMEOUT: Duration = Duration::from_secs(30);

fn object(strings: &[&str], others: &Value, required: &[&str]) -> Value {
    let mut properties = Map::from_iter(strings.iter().map(|name| ((*name).to_owned(), json!({"type": "string"}))));
    properties.extend(others.as_object().cloned().unwrap_or_default());
    json!({"type": "object", "properties": properties, "required": required})
}

/// Exactly one of two fields, which never changes.
fn source([one, other]: [&str; 2]) -> Value {
    let mut schema = object(&[one, other], &Value::Null, &[]);
    schema["x-kubernetes-validations"] = json!([
        {"rule": format!("has(self.{one}) != has(self.{other})"), "message": format!("set either {one} or {other}")},
        {"rule": "self == oldSelf", "message": "the source cannot be changed: create a new object"},
    ]);
    schema
}

fn definition(kind: &str, plural: &str, short: &str, schema: &Value, columns: &[[&str; 3]]) -> Value {
    let age = ["Age", "date", ".metadata.creationTimestamp"];
    let columns =
        columns.iter().chain([&age]).map(|[name, kind, path]| json!({"name": name, "type": kind, "jsonPath": path}));
    let subresources = if schema["properties"]["status"].is_null() { json!({}) } else { json!({"status": {}}) };
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{GROUP}"), "annotations": {"api-approved.kubernetes.io": APPROVAL}},
        "spec": {
            "group": GROUP, "scope": if kind == "VolumeSnapshot" { "Namespaced" } else { "Cluster" },
            "names": {"kind": kind, "plural": plural, "shortNames": [short]},
            "versions": [{
                "name": "v1", "served": true, "storage": true, "subresources": subresources,
                "schema": {"openAPIV3Schema": schema}, "additionalPrinterColumns": Vec::from_iter(columns),
            }],
        },
    })
}

fn definitions() -> [Value; 3] {
    let (policy, flag) = (json!({"type": "string", "enum": ["Delete", "Retain"]}), json!({"type": "boolean"}));
    let (time, number) =
        (json!({"type": "string", "format": "date-time"}), json!({"type": "integer", "format": "int64"}));
    let error = object(&["message"], &json!({"time": time}), &[]);
    let whole = |spec: Value, status: Value| object(&[], &json!({"spec": spec, "status": status}), &["spec"]);
    let snapshot = whole(
        object(
            &["volumeSnapshotClassName"],
            &json!({"source": source(["persistentVolumeClaimName", "volumeSnapshotContentName"])}),
            &["source"],
        ),
        object(
            &["boundVolumeSnapshotContentName", "volumeGroupSnapshotName"],
            &json!({"creationTime": time, "readyToUse": flag, "error": error, "restoreSize": {"x-kubernetes-int-or-string": true}}),
            &[],
        ),
    );
    let reference = ["apiVersion", "fieldPath", "kind", "name", "namespace", "resourceVersion", "uid"];
    let reference = object(&reference, &Value::Null, &["name", "namespace"]);
    let content = whole(
        object(
            &["driver", "sourceVolumeMode", "volumeSnapshotClassName"],
            &json!({"deletionPolicy": policy, "source": source(["volumeHandle", "snapshotHandle"]), "volumeSnapshotRef": reference}),
            &["deletionPolicy", "driver", "source", "volumeSnapshotRef"],
        ),
        object(
            &["snapshotHandle", "volumeGroupSnapshotHandle"],
            &json!({"creationTime": number, "readyToUse": flag, "error": error, "restoreSize": number}),
            &[],
        ),
    );
    let parameters = json!({"type": "object", "additionalProperties": {"type": "string"}});
    let class = object(
        &["driver"],
        &json!({"deletionPolicy": policy, "parameters": parameters}),
        &["deletionPolicy", "driver"],
    );
    let (ready, size) =
        (["ReadyToUse", "boolean", ".status.readyToUse"], ["RestoreSize", "string", ".status.restoreSize"]);
    let claim = ["SourcePVC", "string", ".spec.source.persistentVolumeClaimName"];
    let of_snapshot = ["VolumeSnapshot", "string", ".spec.volumeSnapshotRef.name"];
    [
        definition("VolumeSnapshot", "volumesnapshots", "vs", &snapshot, &[ready, claim, size]),
        definition("VolumeSnapshotContent", "volumesnapshotcontents", "vsc", &content, &[ready, of_snapshot]),
        definition(
            "VolumeSnapshotClass",
            "volumesnapshotclasses",
            "vsclass",
            &class,
            &[["Driver", "string", ".driver"]],
        ),
    ]
}

pub(super) async fn enable(cluster: &Cluster, say: &mut dyn FnMut(&str)) -> Result<()> {
    for definition in definitions() {
        cluster.create(DEFINITIONS, &definition).await?;
    }
    let metadata = json!({"name": "local", "annotations": {"snapshot.storage.kubernetes.io/is-default-class": "true"}});
    let class = json!({
        "apiVersion": format!("{GROUP}/v1"), "kind": "VolumeSnapshotClass", "metadata": metadata, "driver": DRIVER, "deletionPolicy": "Delete",
    });
    let deadline = Instant::now() + SERVED_TIMEOUT;
    while let Err(error) = cluster.create(&format!("/apis/{GROUP}/v1/volumesnapshotclasses"), &class).await {
        if !has_code(&error, 404) || Instant::now() > deadline {
            return Err(error);
        }
        sleep(POLL).await;
    }
    say("VolumeSnapshots of local volumes work now; their default class is `local`.");
    Ok(())
}
