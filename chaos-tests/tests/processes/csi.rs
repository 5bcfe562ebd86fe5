//! A CSI volume's whole life, with the agent killed during each call: after it has taken effect, and before its response.
//!
//! The test plays the driver's attacher and resizer.

mod driver;

use std::{fs, os::unix::fs::MetadataExt as _};

use chaos_tests::{
    Cluster,
    cluster::{Kubectl, TIMEOUT},
    command::succeed,
};
use nix::sys::signal::{Signal, kill};
use testing::eventually_blocking;

use crate::{
    program,
    without_masters::{logged, process, started},
};
use driver::Driver;

const OBJECTS: &str = r#"
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: test.csi.example.com}
spec:
  podInfoOnMount: true
  fsGroupPolicy: File
  tokenRequests: [{audience: vault}]
  volumeLifecycleModes: [Persistent, Ephemeral]
---
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {password: made-up}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOnce]
  mountOptions: [noatime]
  csi:
    driver: test.csi.example.com
    volumeHandle: disk-1
    fsType: ext4
    volumeAttributes: {tier: fast}
    nodeStageSecretRef: {name: login, namespace: default}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], storageClassName: "", volumeName: disk, resources: {requests: {storage: 1Gi}}}
"#;
const CLAIM: &str = "persistentVolumeClaim: {claimName: data}";
const INLINE: &str = "csi: {driver: test.csi.example.com, readOnly: true, nodePublishSecretRef: {name: login}}";
const IN_USE: &str = "get node w1 -o jsonpath={.status.volumesInUse[*]}";
const UNIQUE_NAME: &str = "kubernetes.io/csi/test.csi.example.com^disk-1";

struct Scene<'a> {
    cluster: &'a Cluster,
    kubectl: Kubectl,
    driver: Driver,
}

fn create_pod(kubectl: &Kubectl, name: &str, source: &str) {
    let pod = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec: {{nodeName: w1, terminationGracePeriodSeconds: 1, \
         securityContext: {{fsGroup: 2000}}, volumes: [{{name: v, {source}}}], \
         containers: [{{name: c, image: 'kontiki.io/demo:1', env: [{{name: WHO, value: {name}}}], \
         volumeMounts: [{{name: v, mountPath: /v}}]}}]}}"
    );
    kubectl.with_input("create -f -", &pod);
}

/// Waits until the command succeeds with output that satisfies `holds`, and returns that.
fn until(kubectl: &Kubectl, words: &str, holds: impl Fn(&str) -> bool) -> String {
    eventually_blocking(TIMEOUT, || {
        let said = kubectl.poll(words);
        if said.success && holds(&said.out) { Ok(said.out) } else { Err(format!("kubectl {words}: {}", said.all())) }
    })
}

impl Scene<'_> {
    fn trap(&self, call: &'static str) {
        self.driver.seen().trap = Some(call);
    }

    fn kill_when_trapped(&self) {
        eventually_blocking(TIMEOUT, || {
            let seen = self.driver.seen();
            seen.trap.map_or(Ok(()), |call| Err(format!("no {call} after {:?}", seen.calls)))
        });
        succeed(&mut self.cluster.chaos(&["kill", "w1"]));
    }

    fn restart(&self) {
        succeed(&mut self.cluster.chaos(&["heal"]));
    }

    fn calls(&self) -> String {
        std::mem::take(&mut self.driver.seen().calls).join(" ")
    }

    fn reads_the_data(&self, pod: &str) {
        until(&self.kubectl, &format!("exec {pod} -- /demo cat /v/rows"), |rows| rows.trim() == "42");
    }

    fn registers(&self) {
        let fields =
            "{.spec.drivers[0].nodeID},{.spec.drivers[0].topologyKeys[0]},{.spec.drivers[0].allocatable.count}";
        until(&self.kubectl, &format!("get csinode w1 -o jsonpath={fields}"), |it| it == "node-id,example.com/rack,5");
        assert_eq!(self.kubectl.read("get nodes -l example.com/rack=r7 -o name"), "node/w1\n");
        eventually_blocking(TIMEOUT, || self.driver.seen().is_registered.then_some(()).ok_or("the driver is not told"));
    }

    fn attaches_and_mounts(&self) {
        let attachment = until(&self.kubectl, "get volumeattachments -o name", |names| !names.is_empty());
        until(&self.kubectl, IN_USE, |names| names == UNIQUE_NAME);
        assert_eq!(self.calls(), "", "the volume is not attached yet");
        self.trap("Stage");
        let attached = r#"{"status":{"attached":true,"attachmentMetadata":{"device":"/dev/x"}}}"#;
        self.kubectl.ok(&format!("patch {attachment} --subresource=status --type=merge -p {attached}"));
        self.kill_when_trapped();
        self.trap("Publish");
        self.restart();
        self.kill_when_trapped();
        self.restart();
        self.reads_the_data("first");
        // The second agent may undo the first call before it has learned that the pod still waits.
        assert_eq!(self.calls().replacen("Stage Unstage", "Stage", 1), "Stage Stage Publish Stage Publish");

        let requests = self.driver.seen().requests.clone();
        let (stage, publish) = (&requests["Stage"], &requests["Publish"]);
        let mount = stage.inner(4).inner(2);
        assert_eq!([stage.text(1), mount.text(1), mount.text(2)], ["disk-1", "ext4", "noatime"]);
        assert_eq!(
            [&stage.map(2)["device"], &stage.map(5)["password"], &stage.map(6)["tier"]],
            ["/dev/x", "made-up", "fast"]
        );
        let context = publish.map(8);
        let info = |key: &str| context[&format!("csi.storage.k8s.io/{key}")].clone();
        assert_eq!([info("pod.name"), info("ephemeral")], ["first", "false"]);
        assert!(info("serviceAccount.tokens").starts_with(r#"{"vault":{"#), "{context:?}");
        let target = format!("/var/lib/kubelet/pods/{}/volumes/kubernetes.io~csi/disk/mount", info("pod.uid"));
        assert_eq!((publish.text(4), publish.number(6), publish.inner(5).inner(3).number(1)), (target, 0, 1));
    }

    fn shares_the_staging_and_reports_usage(&self) {
        create_pod(&self.kubectl, "second", CLAIM);
        self.reads_the_data("second");
        assert_eq!(self.calls(), "Publish");
        let series = r#"kubelet_volume_stats_used_bytes{namespace="default",persistentvolumeclaim="data"} 300"#;
        until(&self.kubectl, "get --raw /api/v1/nodes/w1/proxy/metrics", |text| text.contains(series));
        until(&self.kubectl, "get --raw /api/v1/nodes/w1/proxy/stats/summary", |text| text.contains("\"pvcRef\""));
        self.kubectl.ok("delete pod second");
        assert_eq!(self.calls(), "Unpublish");
    }

    /// A restarted agent looks at the claim at once.
    fn expands(&self) {
        succeed(&mut self.cluster.chaos(&["kill", "w1"]));
        self.kubectl.ok(r#"patch pv disk -p {"spec":{"capacity":{"storage":"2Gi"}}}"#);
        let pending = r#"{"status":{"conditions":[{"type":"FileSystemResizePending","status":"True"}]}}"#;
        self.kubectl.ok(&format!("patch pvc data --subresource=status --type=merge -p {pending}"));
        self.trap("Expand");
        self.restart();
        self.kill_when_trapped();
        self.restart();
        let status = "get pvc data -o jsonpath={.status.capacity.storage}{.status.conditions[*].type}";
        until(&self.kubectl, status, |status| status == "2GiUnused");
        assert_eq!(self.calls(), "Stage Publish Expand Stage Publish Expand");
        assert_eq!(self.driver.seen().requests["Expand"].inner(3).number(1), 2 << 30);
    }

    fn unmounts_and_detaches(&self) {
        self.trap("Unpublish");
        self.kubectl.ok("delete pod first --wait=false");
        self.kill_when_trapped();
        // The next agent learns of this pod from its records alone.
        self.kubectl.ok("delete pod first --force --grace-period=0");
        self.trap("Unstage");
        self.restart();
        self.kill_when_trapped();
        assert_eq!(self.kubectl.ok(IN_USE), UNIQUE_NAME);
        assert_ne!(self.kubectl.ok("get volumeattachments -o name"), "", "it is not known to be unstaged");
        self.restart();
        until(&self.kubectl, IN_USE, str::is_empty);
        until(&self.kubectl, "get volumeattachments -o name", str::is_empty);
        assert_eq!(self.calls(), "Unpublish Unpublish Unstage Unstage");
        assert!(self.driver.seen().mounts.is_empty());
    }

    fn publishes_an_inline_volume(&self) {
        create_pod(&self.kubectl, "inline", INLINE);
        self.reads_the_data("inline");
        assert_eq!(self.calls(), "Publish");
        let publish = self.driver.seen().requests["Publish"].clone();
        assert_eq!([&publish.map(8)["csi.storage.k8s.io/ephemeral"], &publish.map(7)["password"]], ["true", "made-up"]);
        assert_eq!(publish.number(6), 1, "read-only");
    }

    /// A mount that is there serves a restarted container, and no new one is made.
    fn goes_on_without_a_master(&self) {
        // When a later pod has come and gone, the checkpoint has all of this one.
        create_pod(&self.kubectl, "later", "emptyDir: {}");
        let uid = self.kubectl.read("get pod later -o jsonpath={.metadata.uid}");
        let record = self.cluster.host_dir("w1", "agent").join(format!("state/checkpoint/pod-{uid}"));
        eventually_blocking(TIMEOUT, || record.exists().then_some(()).ok_or("not recorded"));
        self.kubectl.ok("delete pod later");
        eventually_blocking(TIMEOUT, || (!record.exists()).then_some(()).ok_or("still recorded"));
        self.cluster.signal("m1", "server", Signal::SIGKILL);
        succeed(&mut self.cluster.chaos(&["kill", "w1"]));
        let former = started(self.cluster, "inline", None);
        kill(former, Signal::SIGKILL).expect("the container is killed");
        self.restart();
        let pid = started(self.cluster, "inline", Some(former));
        assert_eq!(fs::read_to_string(format!("/proc/{pid}/root/v/rows")).expect("the data"), "42");

        self.cluster.power_off_keeping_run_dir("w1");
        self.cluster.power_on("w1");
        logged(self.cluster, &["inline", "may be in use on another node"]);
        assert_eq!((process(self.cluster, "inline"), self.calls()), (None, String::new()));
    }
}

#[test]
fn a_csi_driver_gets_its_calls_in_order_whenever_the_agent_is_killed() {
    let data = tempfile::tempdir().expect("a directory");
    let rows = data.path().join("rows");
    fs::write(&rows, "42").expect("the data");
    let cluster = Cluster::up(program(), &["--masters", "1", "--workers", "1"]);
    let kubectl = cluster.kubectl("kubectl");
    kubectl.with_input("create -f -", OBJECTS);
    create_pod(&kubectl, "first", CLAIM);
    let missing = format!("the CSI driver {} is not registered on node w1: install the driver", driver::NAME);
    until(&kubectl, "get events --field-selector reason=FailedMount", |events| events.contains(&missing));

    let driver = Driver::start(&cluster.host_dir("w1", "agent").join("state/kubelet"), data.path());
    let scene = Scene { cluster: &cluster, kubectl, driver };
    scene.registers();
    scene.attaches_and_mounts();
    assert_eq!(fs::metadata(&rows).expect("the data").gid(), 2000, "fsGroup");
    scene.shares_the_staging_and_reports_usage();
    scene.expands();
    scene.unmounts_and_detaches();
    scene.publishes_an_inline_volume();
    assert_eq!(scene.driver.seen().violations, Vec::<String>::new());

    scene.goes_on_without_a_master();

    cluster.kontiki("down", &[]);
    assert_eq!(fs::read_to_string(&rows).expect("nothing is deleted through a mount"), "42");
}
