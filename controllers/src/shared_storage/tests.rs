//! The life of a shared volume.

use client::local_storage::REPORT;

use super::*;
use crate::framework::caches::Caches;
use crate::framework::plan::Action;
use crate::testing::{caches, plan_for, see};

const CLASS: &str = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: files}, provisioner: shared.kontiki.io, \
                     parameters: {type: nfs, servers: filer, path: /export}}";
const CLAIM: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, \
                     metadata: {name: c, namespace: a, uid: u, annotations: {volume.kubernetes.io/storage-provisioner: shared.kontiki.io}}, \
                     spec: {storageClassName: files, accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}}";

/// Shows the caches a node with the client that reports this for each of its tasks.
fn see_node(caches: &Caches, revision: u32, ready: &str, outcome: Option<Value>) {
    let keys = storage_tasks::given(caches, "n1", "pvc-u").into_iter();
    let report = json!({"engines": ["nfs"], "outcomes": BTreeMap::from_iter(keys.filter_map(|key| Some((key, outcome.clone()?))))});
    let metadata =
        json!({"name": "n1", "resourceVersion": revision.to_string(), "annotations": {REPORT: (report.to_string())}});
    let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
    see(caches, json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}));
}

/// Returns the plan as text, and shows the caches what it creates.
fn run(caches: &Caches) -> String {
    let plan = plan_for(caches, &CONTROLLER, "persistentvolumes pvc-u");
    for request in plan.steps.iter().flat_map(|step| &step.requests) {
        if let Action::Create { body, .. } = &request.action {
            see(caches, body.clone());
        }
    }
    plan.to_string()
}

#[test]
fn the_volume_is_created_only_after_its_directory() {
    let caches = caches(&[CLASS, CLAIM].join("\n---\n"));
    see_node(&caches, 11, "Unknown", None);
    assert!(run(&caches).contains("install the package nfs-common"));
    see_node(&caches, 12, "True", None);
    assert!(run(&caches).starts_with("create secrets kube-system/storage-tasks.kontiki.io.n1"));
    assert_eq!(run(&caches), "nothing to do\n");
    see_node(&caches, 13, "True", Some(json!({"error": "cannot mount"})));
    assert!(run(&caches).contains("ProvisioningFailed on c: on node n1, cannot mount"));
    see_node(&caches, 14, "True", Some(json!({})));
    assert!(run(&caches).starts_with("create persistentvolumes"));
    let withdrawal = run(&caches);
    assert!(withdrawal.starts_with("patch secrets") && withdrawal.contains(":null"), "{withdrawal}");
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
        see_node(&caches, 11, "True", None);
        assert_eq!(run(&caches).contains("create secrets"), deletes, "{volumes:?}");
        see_node(&caches, 12, "True", Some(json!({})));
        assert_eq!(run(&caches).contains("delete persistentvolumes"), deletes, "{volumes:?}");
    }
}
