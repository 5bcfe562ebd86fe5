use super::CONTROLLER;
use crate::testing::{caches, check_lines, plan_after};

const PROTECTED: &str = "finalizers: [resource.kubernetes.io/delete-protection]";
const DELETED: &str = "deletionTimestamp: '2026-01-01T00:00:00Z'";
const OWNED: &str = "ownerReferences: [{apiVersion: v1, kind: Pod, name: p, uid: u1, controller: true}]";
const IN_USE: &str = "allocation: {}, reservedFor: [{resource: pods, name: p, uid: u1}]";

fn pod(spec: &str, status: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: p, namespace: a, uid: u1}}, spec: {{containers: [], {spec}}}, \
         status: {{{status}}}}}"
    )
}

fn claim(metadata: &str, status: &str) -> String {
    format!(
        "{{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {{name: c, namespace: a, uid: u2, {metadata}}}, \
         status: {{{status}}}}}"
    )
}

#[test]
fn a_pod_gets_one_claim_from_each_template() {
    let template = "{apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, metadata: {name: t, namespace: a}, \
        spec: {metadata: {labels: {team: red}}, spec: {devices: {}}}}";
    let wants = |status: &str| pod("resourceClaims: [{name: gpu, resourceClaimTemplateName: t}]", status);
    let named = wants("resourceClaimStatuses: [{name: gpu, resourceClaimName: c}]");
    let made = claim(&format!("{OWNED}, annotations: {{resource.kubernetes.io/pod-claim-name: gpu}}"), "");
    let created =
        ["create resourceclaims…a/p-gpu-…\"team\":\"red\"…pod-claim-name\":\"gpu\"", "patch pods/status a/p…p-gpu-"];
    let check = |given: &[String], lines: &[&str]| check_lines(&CONTROLLER, "pods a/p", given, lines);
    check(
        &[wants("")],
        &["FailedResourceClaimCreation on p: PodResourceClaim gpu: the ResourceClaimTemplate \"t\" does not exist"],
    );
    check(&[wants(""), template.to_owned()], &created);
    check(&[named.clone(), claim("", ""), template.to_owned()], &created);
    check(&[wants(""), made.clone()], &["patch pods/status a/p…\"resourceClaimName\":\"c\""]);
    check(&[named, made], &["nothing to do"]);
    for status in ["resourceClaimStatuses: [{name: gpu}]", "phase: Succeeded"] {
        check(&[wants(status), template.to_owned()], &["nothing to do"]);
    }
}

#[test]
fn a_pod_that_names_its_node_shares_an_allocated_claim() {
    let wants = |node: &str| pod(&format!("resourceClaims: [{{name: gpu, resourceClaimName: c}}], {node}"), "");
    for (node, status, line) in [
        ("nodeName: n1", "allocation: {}", "patch resourceclaims…/status a/c…\"uid\":\"u1\""),
        ("nodeName: n1", IN_USE, "nothing to do"),
        ("nodeName: n1", "", "nothing to do"),
        ("", "allocation: {}", "nothing to do"),
    ] {
        check_lines(&CONTROLLER, "pods a/p", &[wants(node), claim("", status)], &[line]);
    }
}

#[test]
fn a_claim_is_released_deallocated_and_deleted_when_its_pod_has_ended() {
    const DEALLOCATED: &str = "patch resourceclaims…/status a/c…\"allocation\":null…\"resourceVersion\":\"10\"";
    let (running, ended) = (pod("nodeName: n1", "phase: Running"), pod("nodeName: n1", "phase: Failed"));
    let (going, owned) = (format!("{PROTECTED}, {DELETED}"), format!("{PROTECTED}, {OWNED}"));
    let shared = IN_USE.replace(']', ", {apiGroup: a.b, resource: jobs, name: j, uid: u3}]");
    let cases: [(&str, &str, &str, &[&str]); 9] = [
        (&running, &going, IN_USE, &["nothing to do"]),
        (&ended, PROTECTED, IN_USE, &[DEALLOCATED]),
        ("", PROTECTED, IN_USE, &["confirm pods a/p u1 is gone", DEALLOCATED]),
        (&ended, PROTECTED, &shared, &["\"status\":{\"reservedFor\":[{…\"uid\":\"u3\""]),
        (&ended, "", IN_USE, &["\"status\":{\"reservedFor\":[]}"]),
        ("", &going, "allocation: {}", &[DEALLOCATED]),
        ("", &going, "", &["\"finalizers\":[]"]),
        (&ended, &owned, "", &["delete resourceclaims… a/c"]),
        (&running, &owned, "", &[]),
    ];
    for (pod, metadata, status, lines) in cases {
        check_lines(&CONTROLLER, "resourceclaims a/c", &[claim(metadata, status), pod.to_owned()], lines);
    }
    let later = plan_after(3, &caches(&claim(PROTECTED, "")), &CONTROLLER, "resourceclaims a/c").to_string();
    assert!(later.contains("\"finalizers\":[]"), "{later}");
}

#[test]
fn a_refused_claim_is_not_named_and_stops_no_reservation() {
    let template = "{apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, metadata: {name: t, namespace: a}}";
    let wanted = "resourceClaims: [{name: gpu, resourceClaimTemplateName: t}, {name: nic, resourceClaimName: c}]";
    let given = [pod(&format!("nodeName: n1, {wanted}"), ""), claim("", "allocation: {}"), template.to_owned()];
    let accepted = plan_after(0, &caches(&given.join("\n---\n")), &CONTROLLER, "pods a/p").despite("create");
    assert!(accepted.contains("reservedFor") && !accepted.contains("pods/status"), "{accepted}");
}
