//! Claims and volumes through their whole life. The test stands in for a CSI driver's provisioner and attacher.

use std::time::Duration;

use serde_json::{Value, json};
use testing::eventually;

use crate::fixture::{Fixture, NODE_GRACE_LONG};

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const VOLUMES: &str = "/api/v1/persistentvolumes";
const PODS: &str = "/api/v1/namespaces/default/pods";
const ATTACHMENTS: &str = "/apis/storage.k8s.io/v1/volumeattachments";

/// Waits until the object has something at a JSON pointer that is as wanted, and returns the object.
async fn until(cluster: &Fixture, path: &str, pointer: &str, wanted: impl Fn(&Value) -> bool) -> Value {
    eventually(Duration::from_secs(60), async || {
        let object = cluster.get(path).await;
        if object.pointer(pointer).is_some_and(&wanted) { Ok(object) } else { Err(format!("{pointer} of {object:#}")) }
    })
    .await
}

fn pod(name: &str, volume: &Value) -> Value {
    json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "image:1"}], "volumes": [volume]}})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_claim_waits_for_its_pod_and_a_bound_volume_for_its_claim() {
    let cluster = Fixture::start(NODE_GRACE_LONG, &["n1"]).await;
    let storage = json!({"storage": "1Gi"});
    for name in ["used", "unused"] {
        let spec =
            json!({"storageClassName": name, "accessModes": ["ReadWriteOnce"], "resources": {"requests": storage}});
        cluster.post(CLAIMS, &json!({"metadata": {"name": name}, "spec": spec})).await;
        let host_path = json!({"path": "/tmp/none"});
        let spec = json!({"storageClassName": name, "accessModes": ["ReadWriteOnce"], "capacity": storage, "hostPath": host_path});
        cluster.post(VOLUMES, &json!({"metadata": {"name": name}, "spec": spec})).await;
    }
    cluster.post(PODS, &pod("p", &json!({"name": "v", "persistentVolumeClaim": {"claimName": "used"}}))).await;
    cluster.on_a_node("p").await;

    for (name, reason) in [("used", "PodUsingPVC"), ("unused", "NoPodsUsingPVC")] {
        until(&cluster, &format!("{CLAIMS}/{name}"), "/status/phase", |phase| phase == "Bound").await;
        until(&cluster, &format!("{CLAIMS}/{name}"), "/status/conditions/0/reason", |found| found == reason).await;
        cluster.delete(&format!("{CLAIMS}/{name}")).await;
        cluster.delete(&format!("{VOLUMES}/{name}")).await;
    }
    cluster.gone(&format!("{CLAIMS}/unused")).await;
    cluster.gone(&format!("{VOLUMES}/unused")).await;
    for waits in [format!("{CLAIMS}/used"), format!("{VOLUMES}/used")] {
        let metadata = cluster.get(&waits).await["metadata"].clone();
        assert!(!metadata["deletionTimestamp"].is_null() && !metadata["finalizers"].is_null(), "{metadata:#}");
    }

    cluster.delete(&format!("{PODS}/p")).await;
    cluster.gone(&format!("{CLAIMS}/used")).await;
    cluster.gone(&format!("{VOLUMES}/used")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ephemeral_volume_is_provisioned_attached_detached_and_released() {
    const NODE: &str = "/api/v1/nodes/n1";
    let cluster = Fixture::start(NODE_GRACE_LONG, &["n1"]).await;
    let managed = json!({"volumes.kubernetes.io/controller-managed-attach-detach": "true"});
    cluster.patch(NODE, &json!({"metadata": {"annotations": managed}})).await;
    let (modes, storage) = (json!(["ReadWriteOnce"]), json!({"storage": "1Gi"}));
    let request = json!({"storageClassName": "disks", "accessModes": modes, "resources": {"requests": storage}});
    cluster.post(PODS, &pod("p", &json!({"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": request}}}))).await;
    let claim = format!("{CLAIMS}/p-v");
    cluster.exists(&claim).await;
    let class = json!({"metadata": {"name": "disks"}, "provisioner": "d.example.com", "volumeBindingMode": "WaitForFirstConsumer"});
    cluster.post("/apis/storage.k8s.io/v1/storageclasses", &class).await;

    let provisioner = "/metadata/annotations/volume.kubernetes.io~1storage-provisioner";
    let asked = until(&cluster, &claim, provisioner, |name| name == "d.example.com").await;
    assert_eq!(asked["metadata"]["annotations"]["volume.kubernetes.io/selected-node"], "n1");
    assert!(cluster.get(&format!("{PODS}/p")).await["spec"]["nodeName"].is_null());
    let spec = json!({
        "storageClassName": "disks", "accessModes": modes, "capacity": storage, "persistentVolumeReclaimPolicy": "Delete",
        "csi": {"driver": "d.example.com", "volumeHandle": "h"},
        "claimRef": {"namespace": "default", "name": "p-v", "uid": asked["metadata"]["uid"]},
    });
    cluster.post(VOLUMES, &json!({"metadata": {"name": "disk"}, "spec": spec})).await;
    cluster.on_a_node("p").await;

    let attachments = until(&cluster, ATTACHMENTS, "/items/0/spec/nodeName", |node| node == "n1").await;
    let attachment = format!("{ATTACHMENTS}/{}", attachments["items"][0]["metadata"]["name"].as_str().unwrap());
    cluster.patch(&format!("{attachment}/status"), &json!({"status": {"attached": true}})).await;
    until(&cluster, NODE, "/status/volumesAttached/0/name", |name| name == "kubernetes.io/csi/d.example.com^h").await;

    cluster.delete(&format!("{PODS}/p")).await;
    cluster.gone(&attachment).await;
    assert!(cluster.get(NODE).await["status"]["volumesAttached"].is_null());
    until(&cluster, &format!("{VOLUMES}/disk"), "/status/phase", |phase| phase == "Released").await;
}
