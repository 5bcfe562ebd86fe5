//! The life of a shared volume.

use super::*;
use crate::framework::caches::Caches;
use crate::framework::plan::Action;
use crate::testing::{caches, plan_for, see};

const CLASS: &str = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: files}, provisioner: shared.kontiki.io, \
                     parameters: {type: nfs, servers: filer, path: /export}}";
const CLAIM: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, \
                     metadata: {name: c, namespace: a, uid: u, annotations: {volume.kubernetes.io/storage-provisioner: shared.kontiki.io}}, \
                     spec: {storageClassName: files, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}}";

/// Shows the caches a newer revision of an object.
fn update(caches: &Caches, mut object: Value) {
    let revision = caches.of(&NODES).revision().max(caches.of(&NODE_STORAGES).revision());
    object["metadata"]["resourceVersion"] = (revision + 1).to_string().into();
    see(caches, object);
}

/// Shows the caches a node with the client that reports this for each of its tasks.
fn see_node(caches: &Caches, ready: &str, outcome: Option<Value>) {
    let metadata = json!({"name": "n1"});
    let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
    update(caches, json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}));

    let tasks = storage_tasks::given_tasks(caches, "n1", "pvc-u");
    let outcomes = BTreeMap::from_iter(tasks.keys().filter_map(|key| Some((key, outcome.clone()?))));
    let status = json!({"pool": "p", "engines": ["nfs"], "outcomes": outcomes});
    let spec = json!({"tasks": tasks});
    update(
        caches,
        json!({"apiVersion": "kontiki.io/v1", "kind": "NodeStorage", "metadata": metadata, "spec": spec, "status": status}),
    );
}

/// Returns the plan as text, and shows the caches what it creates, and the tasks that it gives.
fn run(caches: &Caches) -> String {
    let plan = plan_for(caches, &CONTROLLER, "persistentvolumes pvc-u");
    for request in plan.requests() {
        match &request.action {
            Action::Create { body, .. } => see(caches, body.clone()),
            Action::Patch { resource, key, patch, .. } if *resource == NODE_STORAGES => {
                let mut storage = json_of(&caches.get(resource, key).unwrap());
                storage["spec"] = patch["spec"].clone();
                storage["spec"]["tasks"].as_object_mut().unwrap().retain(|_, task| !task.is_null());
                update(caches, storage);
            }
            _ => {}
        }
    }
    plan.to_string()
}

#[test]
fn the_volume_is_created_only_after_its_directory() {
    let caches = caches(&[CLASS, CLAIM].join("\n---\n"));
    see_node(&caches, "Unknown", None);
    assert!(run(&caches).contains("install the package nfs-common"));
    see_node(&caches, "True", None);
    assert!(run(&caches).contains(r#"{"provide":"#));
    assert_eq!(run(&caches), "nothing to do\n");
    see_node(&caches, "True", Some(json!({"error": "cannot mount"})));
    assert!(run(&caches).contains("ProvisioningFailed on c: on node n1, cannot mount"));
    see_node(&caches, "True", Some(json!({})));
    assert!(run(&caches).starts_with("create persistentvolumes"));
    let withdrawal = run(&caches);
    assert!(withdrawal.starts_with("patch nodestorages") && withdrawal.contains(":null"), "{withdrawal}");
}

#[test]
fn only_a_released_volume_with_the_policy_delete_loses_its_directory() {
    let volume = |name: &str, phase: &str, policy: &str| {
        format!(
            "{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: {name}}}, status: {{phase: {phase}}}, \
             spec: {{persistentVolumeReclaimPolicy: {policy}, csi: {{driver: {DRIVER}, volumeHandle: pvc-u, \
             volumeAttributes: {{type: nfs, servers: filer, path: /export}}}}}}}}"
        )
    };
    for (volumes, deletes) in [
        (vec![volume("v", "Released", "Delete")], true),
        (vec![volume("v", "Released", "Retain")], false),
        (vec![volume("v", "Bound", "Delete")], false),
        (vec![volume("v", "Released", "Delete"), volume("twin", "Available", "Retain")], false),
    ] {
        let caches = caches(&volumes.join("\n---\n"));
        see_node(&caches, "True", None);
        assert_eq!(run(&caches).contains(r#"{"remove":"#), deletes, "{volumes:?}");
        see_node(&caches, "True", Some(json!({})));
        assert_eq!(run(&caches).contains("delete persistentvolumes"), deletes, "{volumes:?}");
    }
}

#[test]
fn a_removal_is_withdrawn_although_the_volume_that_is_now_retained_cannot_be_changed() {
    let csi = json!({"driver": DRIVER, "volumeHandle": "pvc-u", "volumeAttributes": {"type": "nfs", "servers": "filer", "path": "/export"}});
    let mut volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": "v", "deletionTimestamp": crate::testing::NOW, "finalizers": [FINALIZER]},
        "spec": {"persistentVolumeReclaimPolicy": "Delete", "csi": csi}, "status": {"phase": "Released"},
    });
    let caches = caches(&volume.to_string());
    see_node(&caches, "True", None);
    assert!(run(&caches).contains(r#"{"remove":"#));

    volume["metadata"]["resourceVersion"] = "11".into();
    volume["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into();
    see(&caches, volume);
    let done = plan_for(&caches, &CONTROLLER, "persistentvolumes pvc-u").despite("patch persistentvolumes");
    assert!(done.starts_with("patch nodestorages") && done.contains(":null"), "{done}");
}
