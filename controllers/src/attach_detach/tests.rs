//! The attach controller's decisions about one volume.

use client::storage::CsiVolume;

use super::{CONTROLLER, attachment_name};
use crate::testing::{caches, check_lines};

const NAME: &str = "kubernetes.io/csi/d^h";
const IN_USE: &str = "volumesInUse: ['kubernetes.io/csi/d^h']";
const LISTED: &str = "volumesAttached: [{name: 'kubernetes.io/csi/d^h', devicePath: ''}]";
const READY: &str = "conditions: [{type: Ready, status: 'True'}]";
const OUT_OF_SERVICE: &str = "taints: [{key: node.kubernetes.io/out-of-service, effect: NoExecute}]";
const DETACHES: [&str; 2] =
    [r#"patch nodes/status n1…"volumesAttached":null…resourceVersion"#, "delete volumeattachments"];

fn node(name: &str, spec: &str, status: &[&str]) -> String {
    let metadata =
        format!("name: {name}, annotations: {{volumes.kubernetes.io/controller-managed-attach-detach: 'true'}}");
    format!(
        "{{apiVersion: v1, kind: Node, metadata: {{{metadata}}}, spec: {{{spec}}}, status: {{{}}}}}",
        status.join(", ")
    )
}

fn pod_with(name: &str, node: &str, source: &str) -> String {
    let spec = format!("nodeName: {node}, containers: [], volumes: [{{name: data, {source}}}]");
    format!("{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, namespace: a}}, spec: {{{spec}}}}}")
}

fn pod(name: &str, node: &str) -> String {
    pod_with(name, node, "persistentVolumeClaim: {claimName: c}")
}

fn attachment(metadata: &str, status: &str) -> String {
    let name = attachment_name(&CsiVolume::parse(NAME).unwrap(), "n1");
    format!(
        "{{apiVersion: storage.k8s.io/v1, kind: VolumeAttachment, \
         metadata: {{name: {name}, annotations: {{kontiki.io/volume: '{NAME}'}}, {metadata}}}, \
         spec: {{attacher: d, nodeName: n1, source: {{persistentVolumeName: v}}}}, status: {{{status}}}}}"
    )
}

fn attached() -> String {
    attachment("", "attached: true")
}

/// The claim `c`, bound to a volume with this access mode.
fn bound(mode: &str) -> [String; 2] {
    let spec =
        format!("accessModes: [{mode}], csi: {{driver: d, volumeHandle: h}}, claimRef: {{namespace: a, name: c}}");
    [
        format!("{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: v}}, spec: {{{spec}}}}}"),
        "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: c, namespace: a}, spec: {volumeName: v}}"
            .to_owned(),
    ]
}

#[track_caller]
fn plans(mode: &str, given: &[String], lines: &[&str]) {
    check_lines(&CONTROLLER, &format!("volumeattachments /{NAME}"), &[&bound(mode)[..], given].concat(), lines);
}

#[test]
fn the_attachment_has_the_name_that_nodes_look_for() {
    let name = attachment_name(&CsiVolume { driver: "b".to_owned(), handle: "a".to_owned() }, "c");
    assert_eq!(name, "csi-ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
}

#[test]
fn a_volume_is_attached_where_its_pod_is_and_then_listed() {
    let given = |more: &[String]| [&[node("n1", "", &[READY]), pod("p", "n1")][..], more].concat();
    plans("ReadWriteOnce", &given(&[]), &["confirm no volumeattachments", "create volumeattachments"]);
    plans("ReadWriteOnce", &given(&[attachment("", "attached: false")]), &[]);
    plans(
        "ReadWriteOnce",
        &given(&[attached()]),
        &["patch volumeattachments", "patch nodes/status n1…d^h", "SuccessfulAttachVolume on p"],
    );
    let failed = attachment("", "attached: false, attachError: {message: no such disk}");
    plans("ReadWriteOnce", &given(&[failed]), &["Warning FailedAttachVolume on p…no such disk"]);
    let driver = "{apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: d}, spec: {attachRequired: false}}";
    plans("ReadWriteOnce", &given(&[driver.to_owned()]), &["nothing to do"]);
}

#[test]
fn a_volume_for_one_node_waits_until_the_other_attachment_is_gone() {
    let given =
        |more: &[String]| [&[node("n1", "", &[READY]), node("n2", "", &[READY]), pod("q", "n2")][..], more].concat();
    let both = given(&[pod("p", "n1")]);
    plans("ReadWriteOnce", &both, &["confirm", "create", "on q: Multi-Attach error…already used by pod(s) p"]);
    plans("ReadWriteMany", &both, &["create", "create"]);
    let detaching = attachment("deletionTimestamp: '2026-01-01T00:00:00Z'", "attached: true");
    plans("ReadWriteOnce", &given(&[detaching]), &["on q: Multi-Attach error…exclusively attached"]);
}

#[test]
fn a_volume_is_detached_when_its_node_cannot_be_using_it() {
    let given = |spec, status: &[&str]| [node("n1", spec, status), attached()];
    plans("ReadWriteOnce", &given("", &[READY, LISTED]), &DETACHES);
    plans("ReadWriteOnce", &given("", &[READY, LISTED, IN_USE]), &["nothing to do"]);
    plans("ReadWriteOnce", &given(OUT_OF_SERVICE, &[READY, LISTED, IN_USE]), &["nothing to do"]);
    plans("ReadWriteOnce", &given(OUT_OF_SERVICE, &[LISTED, IN_USE]), &DETACHES);
    plans("ReadWriteOnce", &[attached()], &["confirm nodes n1", "delete volumeattachments"]);
    let on_deleted_node = [pod("p", "n1"), attached(), node("n2", "", &[READY]), pod("q", "n2")];
    plans("ReadWriteOnce", &on_deleted_node, &["on q: Multi-Attach error…already used by pod(s) p"]);
    plans("ReadWriteOnce", &[node("n1", "", &[READY, LISTED])], &DETACHES[..1]);
    let silent = [node("n1", "", &[LISTED, IN_USE]), attached(), node("n2", "", &[READY]), pod("q", "n2")];
    plans("ReadWriteOnce", &silent, &["Multi-Attach error…kubectl taint node n1 node.kubernetes.io/out-of-service"]);
}

#[test]
fn a_driver_that_stays_silent_is_reported() {
    let source = "awsElasticBlockStore: {volumeID: vol-1}";
    let (name, mut given) =
        ("kubernetes.io/csi/ebs.csi.aws.com^vol-1", vec![node("n1", "", &[READY]), pod_with("p", "n1", source)]);
    let item = format!("volumeattachments /{name}");
    check_lines(&CONTROLLER, &item, &given, &["confirm", "create volumeattachments"]);
    let metadata = format!(
        "name: {}, annotations: {{kontiki.io/volume: '{name}'}}",
        attachment_name(&CsiVolume::parse(name).unwrap(), "n1")
    );
    let spec = "attacher: ebs.csi.aws.com, nodeName: n1, source: {}";
    given.push(format!(
        "{{apiVersion: storage.k8s.io/v1, kind: VolumeAttachment, metadata: {{{metadata}}}, spec: {{{spec}}}}}"
    ));
    let plan = crate::testing::plan_after(20, &caches(&given.join("\n---\n")), &CONTROLLER, &item).to_string();
    assert!(plan.contains("the CSI driver ebs.csi.aws.com has not responded. Install it"), "{plan}");
}

/// The plan for the `ReadWriteOnce` volume after some seconds without a change.
fn plan_after(seconds: u64, source: &str, name: &str, given: &[String]) -> String {
    let spec = format!("accessModes: [ReadWriteOnce], {source}, claimRef: {{namespace: a, name: c}}");
    let volume = format!("{{apiVersion: v1, kind: PersistentVolume, metadata: {{name: v}}, spec: {{{spec}}}}}");
    let claim =
        "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: c, namespace: a}, spec: {volumeName: v}}";
    let caches = caches(&[&[volume, claim.to_owned()][..], given].concat().join("\n---\n"));
    crate::testing::plan_after(seconds, &caches, &CONTROLLER, &format!("volumeattachments /{name}")).to_string()
}

const SOURCE: &str = "csi: {driver: d, volumeHandle: h}";

fn annotated(node: &str, annotation: &str) -> String {
    node.replace("annotations: {", &format!("annotations: {{{annotation}, "))
}

#[test]
fn an_iscsi_volume_is_given_to_one_node() {
    let given = [node("n1", "", &[READY]), node("n2", "", &[READY]), pod("p", "n1"), pod("q", "n2")];
    let plan =
        plan_after(0, "iscsi: {targetPortal: a, iqn: t, lun: 1}", "kubernetes.io/csi/iscsi.kontiki.io^t:1", &given);
    assert!(
        plan.matches("create volumeattachments").count() == 1 && plan.contains("on q: Multi-Attach error"),
        "{plan}"
    );
}

#[test]
fn a_lost_node_gives_up_only_a_declared_volume_and_only_after_its_fence() {
    let time = "'2026-01-01T00:00:00.000000Z'";
    let lease = format!(
        "{{apiVersion: coordination.k8s.io/v1, kind: Lease, spec: {{leaseDurationSeconds: 10, renewTime: {time}}}, \
         metadata: {{name: n1, namespace: kube-node-lease, annotations: {{kontiki.io/fence-heartbeat-time: {time}}}}}}}"
    );
    let lost = node("n1", "", &["conditions: [{type: Ready, status: Unknown}]", LISTED, IN_USE]);
    let declared = annotated(&lost, &format!("kontiki.io/fenced-volumes: '{NAME}'"));
    let plan = |seconds, node: &str, more: &[String]| {
        plan_after(seconds, SOURCE, NAME, &[&[node.to_owned(), lease.clone(), attached()][..], more].concat())
    };
    let released = plan(35, &declared, &[]);
    assert!(released.starts_with("patch leases") && released.contains("delete volumeattachments"), "{released}");
    let is_back = declared.replace("Unknown", "'True'");
    for kept in [
        plan(30, &declared, &[]),
        plan(99, &lost, &[]),
        plan(99, &is_back, &[]),
        plan(99, &declared, &[pod("p", "n1")]),
    ] {
        assert!(!kept.contains("patch") && !kept.contains("delete"), "{kept}");
    }
}

#[test]
fn after_a_restore_a_volume_waits_for_the_node_that_really_has_it() {
    let restored = annotated(&node("n1", "", &[READY, IN_USE]), "kontiki.io/restored: 'true'");
    let plan = |seconds, other: &[&str]| {
        plan_after(seconds, SOURCE, NAME, &[restored.clone(), attached(), pod("p", "n1"), node("n2", "", other)])
    };
    assert_eq!(plan(10, &[READY]), "wake after 30s\n");
    assert!(plan(40, &[READY, IN_USE]).starts_with("say Warning FailedAttachVolume on p: Multi-Attach error"));
    assert!(plan(40, &[READY]).contains("SuccessfulAttachVolume"));
}

#[test]
fn a_refused_write_for_one_node_stops_another_only_if_the_volume_is_for_one_node() {
    let despite = |mode: &str, given: &[String]| {
        let caches = caches(&[&bound(mode)[..], given].concat().join("\n---\n"));
        crate::testing::plan_for(&caches, &CONTROLLER, &format!("volumeattachments /{NAME}")).despite("nodes/status n1")
    };
    let given = [node("n1", "", &[READY, LISTED]), node("n2", "", &[READY]), pod("q", "n2")];
    assert!(despite("ReadWriteMany", &given).starts_with("create volumeattachments"));
    assert_eq!(despite("ReadWriteOnce", &given), "");

    let unneeded = [node("n1", "", &[READY, LISTED]), attached(), node("n2", "", &[READY, LISTED])];
    let accepted = despite("ReadWriteOnce", &unneeded);
    assert!(accepted.starts_with("patch nodes/status n2") && !accepted.contains("delete"), "{accepted}");
}
