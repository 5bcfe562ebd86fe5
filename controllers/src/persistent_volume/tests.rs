//! The binder's decisions, one situation each.

use super::CONTROLLER;
use crate::testing::check_lines;

const CLAIM: &str = "persistentvolumeclaims a/c";
const VOLUME: &str = "persistentvolumes v";
const OURS: &str = "claimRef: {namespace: a, name: c, uid: uid-c}";
const COMPLETED: &str = "annotations: {pv.kubernetes.io/bind-completed: 'yes'}";

fn claim(name: &str, metadata: &str, spec: &str, status: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {{name: {name}, namespace: a, uid: uid-{name}, {metadata}}}, \
         spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 2Gi}}}}, {spec}}}, status: {{{status}}}}}"
    )
}

fn pending(spec: &str) -> String {
    claim("c", "", spec, "phase: Pending")
}

fn volume(name: &str, size: &str, metadata: &str, spec: &str, phase: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: {name}, uid: uid-{name}, {metadata}}}, \
         spec: {{accessModes: [ReadWriteOnce], capacity: {{storage: {size}}}, {spec}}}, status: {{phase: {phase}}}}}"
    )
}

fn class(name: &str, metadata: &str, rest: &str) -> String {
    format!("{{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {{name: {name}, {metadata}}}, {rest}}}")
}

#[track_caller]
fn plans(item: &str, given: &[String], lines: &[&str]) {
    check_lines(&CONTROLLER, item, given, lines);
}

#[test]
fn the_oldest_claim_gets_the_smallest_volume_that_suits_it() {
    let created = |second: u8| format!("creationTimestamp: '2026-01-01T00:00:0{second}Z'");
    let mut given = vec![
        claim("late", &created(4), "storageClassName: s", ""),
        claim("second", &created(3), "storageClassName: s", ""),
        claim("first", &created(2), "storageClassName: s", ""),
        claim("picky", &created(1), "storageClassName: s, selector: {matchLabels: {tier: gold}}", ""),
        volume("tiny", "1Gi", "", "storageClassName: s", "Available"),
        volume("large", "10Gi", "", "storageClassName: s", "Available"),
        volume("fits", "3Gi", "", "storageClassName: s", "Available"),
        volume("gold", "1Ti", "labels: {tier: gold}", "storageClassName: s", "Available"),
        volume("block", "2Gi", "", "storageClassName: s, volumeMode: Block", "Available"),
        volume("other", "2Gi", "", "storageClassName: t", "Available"),
        volume("used", "2Gi", "", &format!("storageClassName: s, {OURS}"), "Released"),
    ];
    let conditional = r#"volumes fits…uid-first…"resourceVersion":"10""#;
    plans("storageclasses s", &given, &["volumes gold…uid-picky", conditional, "volumes large…uid-second"]);
    given.push(class("s", "", "provisioner: p, volumeBindingMode: WaitForFirstConsumer"));
    plans("storageclasses s", &given, &["nothing to do"]);
}

#[test]
fn a_binding_is_written_to_the_volume_first() {
    let by_name = volume("v", "5Gi", "", "claimRef: {namespace: a, name: c}", "Available");
    plans(CLAIM, &[pending(""), by_name], &["patch persistentvolumes v…uid-c"]);
    let completes = r#"patch persistentvolumeclaims a/c…bind-completed…bound-by-controller…"volumeName":"v""#;
    let reserved = |phase| volume("v", "5Gi", "", OURS, phase);
    plans(CLAIM, &[pending(""), reserved("Available")], &["persistentvolumes/status v…Bound", completes]);
    plans(CLAIM, &[pending(""), reserved("Bound")], &[r#"volumes v {"metadata":{"resourceVersion":"10"}}"#, completes]);
    let bound = |status| claim("c", COMPLETED, "volumeName: v", status);
    plans(CLAIM, &[bound("phase: Pending"), reserved("Bound")], &["claims/status a/c…Bound…5Gi…ReadWriteOnce"]);
    let done = bound("phase: Bound, accessModes: [ReadWriteOnce], capacity: {storage: 4Gi}");
    plans(CLAIM, &[done, reserved("Bound")], &["nothing to do"]);
}

#[test]
fn a_waiting_claim_is_told_what_to_change() {
    let fast = |rest| class("fast", "", rest);
    let small = volume("v", "1Gi", "", "storageClassName: fast", "Available");
    let wants_fast = || pending("storageClassName: fast");
    plans(
        CLAIM,
        &[pending("storageClassName: fsat"), fast("provisioner: p")],
        &[r#"Warning…"fsat" not found…exists (fast)"#],
    );
    plans(CLAIM, &[pending("storageClassName: ''")], &["FailedBinding…no storage class is set. Create a StorageClass"]);
    let manual = fast("provisioner: kubernetes.io/no-provisioner");
    plans(
        CLAIM,
        &[wants_fast(), manual, small.clone()],
        &["Warning…the largest available volume has 1Gi: request less"],
    );
    plans(CLAIM, &[wants_fast(), fast("provisioner: kubernetes.io/rbd")], &["no volume plugin matched…CSI driver"]);
    plans(CLAIM, &[pending("volumeName: v")], &["FailedBinding…does not exist"]);
    plans(CLAIM, &[pending("volumeName: v"), small], &[r#"VolumeMismatch…with storageClassName: "fast""#]);
    let released = volume("v", "5Gi", "", "claimRef: {namespace: a, name: c, uid: earlier}", "Released");
    plans(CLAIM, &[pending("volumeName: v"), released], &["different claim…remove the volume's spec.claimRef"]);
    let delayed = || fast("provisioner: p, volumeBindingMode: WaitForFirstConsumer");
    let pod = |spec: &str| {
        let volumes = "volumes: [{name: d, persistentVolumeClaim: {claimName: c}}]";
        format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: a}}, spec: {{containers: [], {volumes}, {spec}}}}}"
        )
    };
    plans(CLAIM, &[wants_fast(), delayed()], &["Normal WaitForFirstConsumer"]);
    plans(CLAIM, &[wants_fast(), delayed(), pod("")], &["waiting for pod p to be scheduled"]);
    plans(CLAIM, &[wants_fast(), delayed(), pod("nodeName: n1")], &["Warning…nodeSelector in place of nodeName"]);
}

#[test]
fn a_provisioner_is_asked_when_no_volume_suits() {
    let ebs = |rest: &str| class("s", "", &format!("provisioner: kubernetes.io/aws-ebs, {rest}"));
    let asks = r#""volume.kubernetes.io/storage-provisioner":"ebs.csi.aws.com"…volume.beta"#;
    plans(CLAIM, &[pending("storageClassName: s"), ebs("")], &[asks]);
    let selected = claim("c", "annotations: {volume.kubernetes.io/selected-node: n1}", "storageClassName: s", "");
    plans(CLAIM, &[selected, ebs("volumeBindingMode: WaitForFirstConsumer")], &[asks]);
    let free = volume("v", "2Gi", "", "storageClassName: s", "Available");
    plans(CLAIM, &[pending("storageClassName: s"), ebs(""), free], &[]);
}

#[test]
fn the_newest_default_class_is_given_to_claims_that_named_none() {
    let default = |name, year: u16| {
        let marked = "annotations: {storageclass.kubernetes.io/is-default-class: 'true'}";
        class(name, &format!("creationTimestamp: '{year}-01-01T00:00:00Z', {marked}"), "provisioner: p")
    };
    let given = |spec| [pending(spec), default("a", 2020), default("b", 2021), default("c", 2021)];
    plans(CLAIM, &given(""), &[r#""storageClassName":"b""#]);
    plans(CLAIM, &given("storageClassName: ''"), &["FailedBinding"]);
}

#[test]
fn a_claim_is_lost_only_when_the_store_confirms_it() {
    let bound = || claim("c", COMPLETED, "volumeName: v", "phase: Bound");
    plans(CLAIM, &[bound()], &["confirm persistentvolumes v", "claims/status…Lost", "ClaimLost"]);
    let taken = volume("v", "5Gi", "", "claimRef: {namespace: a, name: d, uid: uid-d}", "Bound");
    plans(CLAIM, &[bound(), taken], &["patch persistentvolumes v", "claims/status…Lost", "ClaimMisbound"]);
}

#[test]
fn a_claim_that_grows_is_left_to_its_driver() {
    let status = "phase: Bound, accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}";
    let given = |source: &str| {
        [claim("c", COMPLETED, "volumeName: v", status), volume("v", "1Gi", "", &format!("{OURS}, {source}"), "Bound")]
    };
    plans(CLAIM, &given("csi: {driver: d, volumeHandle: h}"), &["ExternalExpanding"]);
    plans(CLAIM, &given("awsElasticBlockStore: {volumeID: vol-1}"), &[r#"storage-resizer":"ebs.csi.aws.com""#]);
    plans(CLAIM, &given("hostPath: {path: /data}"), &["Warning VolumeResizeFailed"]);

    let [_, disk] = given("csi: {driver: d, volumeHandle: h}");
    for (condition, expected) in [("Unused", "ExternalExpanding"), ("Resizing", "nothing to do")] {
        let status = format!("{status}, conditions: [{{type: {condition}, status: 'True'}}]");
        plans(CLAIM, &[claim("c", COMPLETED, "volumeName: v", &status), disk.clone()], &[expected]);
    }
}

#[test]
fn a_volume_follows_its_claim_and_its_reclaim_policy() {
    let with = |metadata, policy: &str, phase| {
        volume("v", "5Gi", metadata, &format!("{OURS}, persistentVolumeReclaimPolicy: {policy}"), phase)
    };
    let provisioned = "annotations: {pv.kubernetes.io/provisioned-by: p}";
    plans(VOLUME, &[volume("v", "5Gi", "", "", "Pending")], &["status v…Available…lastPhaseTransitionTime"]);
    plans(VOLUME, &[with("", "Delete", "Bound")], &["confirm persistentvolumeclaims a/c uid-c is gone", "Released"]);
    plans(VOLUME, &[with("", "Retain", "Released")], &["nothing to do"]);
    plans(VOLUME, &[with(provisioned, "Delete", "Released")], &["nothing to do"]);
    plans(VOLUME, &[with("", "Delete", "Released")], &["status v…Failed", "VolumeFailedDelete…Retain"]);
    plans(VOLUME, &[with("", "Retain", "Failed")], &["confirm", "Released"]);
    let elsewhere = || claim("c", COMPLETED, "volumeName: w", "");
    plans(VOLUME, &[with(provisioned, "Delete", "Pending"), elsewhere()], &["Released"]);
    plans(VOLUME, &[with("", "Retain", "Available"), elsewhere()], &[r#""claimRef":{"uid":null}"#]);
    let by_controller = "annotations: {pv.kubernetes.io/bound-by-controller: 'yes'}";
    plans(VOLUME, &[with(by_controller, "Retain", "Available"), elsewhere()], &[r#""claimRef":null"#]);
}

#[test]
fn a_volume_is_not_bound_while_its_recycler_exists() {
    let recycled = |claim: &str| {
        let spec = format!("hostPath: {{path: /data}}, persistentVolumeReclaimPolicy: Recycle, {claim}");
        volume("v", "5Gi", "annotations: {pv.kubernetes.io/bound-by-controller: 'yes'}", &spec, "Released")
    };
    let pod = |phase: &str| {
        let metadata = "name: recycler-uid-v, namespace: kube-system, annotations: {kontiki.io/recycled-claim: uid-c}";
        format!("{{apiVersion: v1, kind: Pod, metadata: {{{metadata}}}, status: {{phase: {phase}}}}}")
    };
    let starts = ["confirm", "patch persistentvolumes v", "create pods kube-system/recycler-uid-v", "RecyclerPod"];
    plans(VOLUME, &[recycled(OURS)], &starts);
    plans(VOLUME, &[recycled(OURS), pod("Running")], &["nothing to do"]);
    plans(VOLUME, &[recycled(OURS), pod("Failed")], &["Failed", "VolumeFailedRecycle"]);
    plans(VOLUME, &[recycled(OURS), pod("Succeeded")], &[r#""claimRef":null"#, "VolumeRecycled"]);
    plans(VOLUME, &[recycled(""), pod("Pending")], &["delete pods kube-system/recycler-uid-v"]);
    plans(CLAIM, &[recycled(""), pod("Pending"), pending("volumeName: v")], &[]);
}
