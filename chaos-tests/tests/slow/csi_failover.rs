//! A fenced pod's CSI volume follows it to another node. The test plays the driver's attacher.

#[allow(dead_code, reason = "the tests in `processes` use the rest")]
#[path = "../processes/csi/driver.rs"]
mod driver;

use std::{
    fs,
    time::{Duration, Instant},
};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::run,
};
use testing::eventually_blocking;

use crate::program;
use driver::Driver;

const OBJECTS: &str = r#"
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], csi: {driver: test.csi.example.com, volumeHandle: disk-1}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], storageClassName: "", volumeName: disk, resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}, annotations: {kontiki.io/fence: "true"}}
    spec:
      containers: [{name: c, image: "kontiki.io/demo:1", volumeMounts: [{name: v, mountPath: /v}]}]
      volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]
"#;
const ATTACHED_NODES: &str = "get volumeattachments -o jsonpath={.items[*].spec.nodeName}";
/// The fence's timeout and the control plane's margin, less one renewal interval.
const DETACHED_MIN: Duration = Duration::from_secs(31);

fn until(kubectl: &Kubectl, words: &str, holds: impl Fn(&str) -> bool) {
    eventually_blocking(TIMEOUT * 2, || {
        let said = run(&mut kubectl.command(words));
        (said.success && holds(&said.out)).then_some(()).ok_or_else(|| format!("kubectl {words}: {}", said.all()))
    });
}

/// Attaches the volume to the node once that is asked for, and waits until the pod reads it. Returns the VolumeAttachment.
fn attach(kubectl: &Kubectl, node: &str) -> String {
    until(kubectl, ATTACHED_NODES, |nodes| nodes == node);
    let name = kubectl.ok("get volumeattachments -o name").trim().to_owned();
    kubectl.ok(&format!(r#"patch {name} --type=merge -p {{"metadata":{{"finalizers":["example.com/attacher"]}}}}"#));
    kubectl.ok(&format!(r#"patch {name} --subresource=status --type=merge -p {{"status":{{"attached":true}}}}"#));
    until(kubectl, "exec db-0 -- /demo cat /v/rows", |rows| rows.trim() == "42");
    name
}

#[test]
fn a_fenced_pods_volume_is_detached_after_the_fence_and_attached_to_its_next_node() {
    let data = tempfile::tempdir().expect("a directory");
    fs::write(data.path().join("rows"), "42").expect("the data");
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "2"]);
    let kubectl = cluster.kubectl("kubectl");
    let [first, second] =
        ["w1", "w2"].map(|node| Driver::start(&cluster.host_dir(node, "agent").join("state/kubelet"), data.path()));
    kubectl.ok("cordon w2");
    kubectl.with_input("create -f -", OBJECTS);
    let attachment = attach(&kubectl, "w1");
    kubectl.ok("uncordon w2");
    let declared = r"get node w1 -o jsonpath={.metadata.annotations.kontiki\.io/fenced-volumes}";
    until(&kubectl, declared, |names| names.ends_with("^disk-1"));

    let cut = Instant::now();
    cluster.cut("w1");
    until(&kubectl, &format!("get {attachment} -o jsonpath={{.metadata.deletionTimestamp}}"), |time| !time.is_empty());
    eprintln!("the driver was asked to detach {:?} after the cut", cut.elapsed());
    assert!(cut.elapsed() > DETACHED_MIN);
    until(&kubectl, "get pod db-0 -o jsonpath={.spec.nodeName}", |node| node == "w2");
    until(&kubectl, "get events --field-selector reason=FailedMount", |events| events.contains("not attached"));
    assert_eq!(kubectl.ok(ATTACHED_NODES), "w1", "the driver has not detached it yet");
    assert_eq!(second.seen().calls.join(" "), "");

    kubectl.ok(&format!(r#"patch {attachment} --type=merge -p {{"metadata":{{"finalizers":null}}}}"#));
    attach(&kubectl, "w2");
    assert_eq!(second.seen().calls.join(" "), "Stage Publish");

    cluster.mend("w1");
    until(&kubectl, "get node w1 -o jsonpath={.status.volumesInUse}", str::is_empty);
    assert_eq!(first.seen().calls.join(" "), "Stage Publish Unpublish Unstage");
    assert_eq!(kubectl.ok(ATTACHED_NODES), "w2");
    assert_eq!([&first, &second].map(|driver| driver.seen().violations.join("; ")), ["", ""]);
    cluster.kontiki("down", &[]);
}
