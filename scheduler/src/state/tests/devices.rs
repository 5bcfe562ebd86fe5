//! Pods with ResourceClaims. The test stands in for the drivers and the claim controller.

use serde_json::Value;

use super::*;
use crate::testing::devices::{claim, class, request, selector, slice};

const NO_DEVICES: &str = "1 cannot allocate all claims";

fn one(name: &str) -> String {
    claim(name, &[request("a", "")], "")
}

fn user(name: &str, claim: &str, spec: &str) -> String {
    pod(name, "1", &format!("resourceClaims: [{{name: r, resourceClaimName: {claim}}}], {spec}"))
}

fn status(cluster: &Cluster, claim: &str) -> Value {
    cluster.objects[&("ResourceClaim".to_owned(), claim.to_owned())]["status"].clone()
}

/// The next write for a pod's claims, which is not made.
fn next_write(cluster: &mut Cluster) -> ClaimWrite {
    match cluster.cycle() {
        Some((_, Verdict::Claim(write))) => write,
        other => panic!("{other:?}"),
    }
}

/// One device, and the pod `p1` about to write its allocation.
fn allocating() -> (Cluster, ClaimWrite) {
    let mut cluster =
        cluster("", &[nodes("n1"), class(""), slice("n1", "{name: d0}"), one("c1"), one("c2"), user("p1", "c1", "")]);
    let protect = next_write(&mut cluster);
    cluster.write("p1", &Verdict::Claim(protect));
    let allocate = next_write(&mut cluster);
    assert_eq!(allocate.action, ClaimAction::Allocate);
    (cluster, allocate)
}

#[test]
fn a_pod_follows_its_devices_and_others_share_its_claim_or_wait() {
    let mut cluster = cluster("", &[nodes("n1 n2"), user("p1", "c1", "")]);
    assert!(cluster.settle().contains("resourceclaim.resource.k8s.io \"c1\" not found"));
    cluster.add(&one("c1"));
    assert!(cluster.settle().contains("request a: device class gpus does not exist"));
    cluster.add(&class(""));
    assert!(cluster.settle().contains("2 cannot allocate all claims"));
    cluster.add(&slice("n2", "{name: d0}"));
    assert_eq!(cluster.settle(), "p1 writes Protect\np1 writes Allocate\np1 -> n2\n");
    cluster.add(&user("p2", "c1", ""));
    assert_eq!(cluster.settle(), "p2 writes Reserve\np2 -> n2\n");
    assert_eq!(status(&cluster, "c1")["reservedFor"][1]["uid"], "p2");

    cluster.delete("Pod", "p2");
    cluster.add(&(one("c2") + &user("p3", "c2", "")));
    assert!(cluster.settle().contains("2 cannot allocate all claims"));
    cluster.edit("ResourceClaim", "c1", |claim| claim["status"] = json!({}));
    assert!(cluster.settle().ends_with("p3 -> n2\n"));
}

#[test]
fn a_pod_is_told_of_its_template_only_if_the_claim_is_late() {
    let wants = |name: &str| pod(name, "1", "resourceClaims: [{name: r, resourceClaimTemplateName: t}]");
    let mut cluster = cluster("", &[nodes("n1"), wants("p1")]);
    assert_eq!(describe(&cluster.cycle().unwrap().1), " reserves []");
    let before = cluster.now();
    cluster.edit("Pod", "p1", |pod| pod["status"]["resourceClaimStatuses"] = json!([{"name": "r"}]));
    assert_eq!(cluster.settle(), "p1 -> n1\n");
    assert_eq!(cluster.now(), before);

    cluster.add(&wants("p2"));
    let lines = cluster.settle();
    assert!(lines.starts_with("p2 reserves []\np2: ") && lines.contains("from the template \"t\""), "{lines}");
}

#[test]
fn a_device_stays_taken_while_a_write_of_it_may_take_effect() {
    for outcome in [ClaimOutcome::Uncertain(String::new()), ClaimOutcome::Applied(i64::MAX)] {
        let (mut cluster, allocate) = allocating();
        cluster.delete("Pod", "p1");
        cluster.state().claim_written("p1", &allocate, &outcome, cluster.now());
        cluster.add(&user("p2", "c2", ""));
        assert!(cluster.settle().contains(NO_DEVICES));
        cluster.edit("ResourceClaim", "c1", |claim| claim["metadata"]["labels"] = json!({"a": "b"}));
        assert!(cluster.settle().ends_with("p2 -> n1\n"), "the write was for an earlier revision");
    }
    let (mut cluster, allocate) = allocating();
    cluster.delete("Pod", "p1");
    cluster.state().claim_written("p1", &allocate, &ClaimOutcome::Uncertain(String::new()), cluster.now());
    cluster.pass(WRITE_TIMEOUT);
    cluster.add(&user("p2", "c2", ""));
    assert!(cluster.settle().ends_with("p2 -> n1\n"));
}

#[test]
fn a_new_leader_finishes_what_was_allocated_and_allocates_nothing_twice() {
    let (mut cluster, allocate) = allocating();
    cluster.write_claim(&allocate);
    cluster.add(&user("a0", "c2", "priority: 1, preemptionPolicy: Never"));
    cluster.change_leader();
    let lines = cluster.settle();
    assert!(lines.starts_with("a0: ") && lines.contains(NO_DEVICES) && lines.ends_with("p1 -> n1\n"), "{lines}");

    let (mut cluster, _) = allocating();
    cluster.change_leader();
    cluster.state().snapshot.devices.stale = true;
    assert!(cluster.settle().contains("the scheduler has not read the ResourceClaims yet"));
    cluster.state().devices_changed(Some(Event::Devices), cluster.now(), |devices| devices.stale = false);
    assert_eq!(cluster.settle(), "p1 writes Allocate\np1 -> n1\n");
}

#[test]
fn a_pod_that_cannot_go_where_its_claim_is_allocated_has_it_deallocated() {
    let (mut cluster, allocate) = allocating();
    cluster.write_claim(&allocate);
    cluster.change_leader();
    cluster.delete("Node", "n1");
    cluster.add(&(nodes("n2") + &slice("n2", "{name: d0}")));
    let lines = cluster.settle();
    assert!(lines.contains("1 resourceclaim not available on the node") && lines.ends_with("p1 -> n2\n"), "{lines}");
    assert_eq!(status(&cluster, "c1")["allocation"]["devices"]["results"][0]["pool"], "n2");

    cluster.add(&(nodes("n3") + &user("p2", "c1", &format!("nodeSelector: {{{HOST}: n3}}"))));
    assert!(cluster.settle().contains("1 resourceclaim not available on the node"));
    assert!(!status(&cluster, "c1")["allocation"].is_null(), "another pod uses it");
}

#[test]
fn earlier_alternatives_draw_a_pod_and_a_failing_selector_stops_it() {
    let large = selector("device.attributes['a.b'].large");
    let alternatives = format!("[{{name: big, deviceClassName: gpus, {large}}}, {{name: any, deviceClassName: gpus}}]");
    let device = |attributes: &str| format!("{{name: d0, attributes: {{{attributes}}}}}");
    let given = |other: &str| {
        let slices = slice("n1", &device(other)) + &slice("n2", &device("large: {bool: true}"));
        let claim = claim("c1", &[format!("{{name: a, firstAvailable: {alternatives}}}")], "");
        cluster("", &[nodes("n1 n2"), class(""), slices, claim, user("p1", "c1", "")]).settle()
    };
    assert!(given("large: {bool: false}").ends_with("p1 -> n2\n"));
    assert!(
        given("").starts_with("p1: 0/2 nodes are available: request a/big: CEL runtime error: no such key: large.")
    );
}

#[test]
fn a_pod_is_bound_when_its_binding_conditions_hold_and_begins_again_when_they_fail() {
    let device = "{name: d0, bindingConditions: [Attached], bindingFailureConditions: [Broken]}";
    let mut cluster = cluster("", &[nodes("n1"), class(""), slice("n1", device), one("c1"), user("p1", "c1", "")]);
    let report = |cluster: &mut Cluster, kind: &str| {
        let condition =
            json!({"type": kind, "status": "True", "message": "cable", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let device = json!({"driver": "a.b", "pool": "n1", "device": "d0", "conditions": [condition]});
        cluster.edit("ResourceClaim", "c1", |claim| claim["status"]["devices"] = json!([device]));
        cluster.settle()
    };
    let waits = "p1 writes Allocate\np1: waiting for the binding conditions of resourceclaim \"c1\"\n";
    assert!(cluster.settle().ends_with(waits));
    let lines = report(&mut cluster, "Broken");
    assert!(lines.contains("device d0 reports Broken: cable") && lines.ends_with(waits), "{lines}");
    cluster.pass(Duration::from_secs(600));
    let lines = cluster.settle();
    assert!(lines.contains("the binding conditions were not met in time") && lines.ends_with(waits), "{lines}");
    assert_eq!(report(&mut cluster, "Attached"), "p1 -> n1\n");
}

#[test]
fn an_extended_resource_comes_from_a_device_plugin_or_else_from_a_claim() {
    let container =
        |name: &str, count: u32| json!({"name": name, "resources": {"requests": {"a.b/gpu": count.to_string()}}});
    let spec = json!({"initContainers": [container("init", 3)], "containers": [container("app", 2)]});
    let pod = |name: &str| json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    let mut cluster = cluster("", &[nodes("n1"), slice("n1", "{name: d0}, {name: d1}, {name: d2}")]);
    cluster.apply(pod("p1"));
    assert!(cluster.settle().contains("1 Insufficient a.b/gpu"));
    cluster.add(&class("extendedResourceName: a.b/gpu"));
    for _ in 0..2 {
        let write = next_write(&mut cluster);
        cluster.write("p1", &Verdict::Claim(write));
    }
    cluster.change_leader();
    let lines = cluster.settle();
    assert!(
        lines.ends_with("is being deleted.\np1 writes Create\np1 writes Allocate\np1 writes PodStatus\np1 -> n1\n"),
        "{lines}"
    );
    let made = cluster.objects[&("Pod".to_owned(), "p1".to_owned())]["status"]["extendedResourceClaimStatus"].clone();
    let mappings =
        made["requestMappings"].as_array().unwrap().iter().map(|it| json!([it["containerName"], it["requestName"]]));
    assert_eq!(
        mappings.collect::<Value>(),
        json!([["app", "container-1-request-0"], ["init", "container-1-request-0"], ["init", "container-0-request-0"]])
    );
    let results =
        status(&cluster, made["resourceClaimName"].as_str().unwrap())["allocation"]["devices"]["results"].clone();
    assert_eq!(results.as_array().unwrap().len(), 3);

    cluster.apply(pod("p2"));
    assert!(cluster.settle().contains(NO_DEVICES));
    cluster.add(&nodes("n2").replace("pods:", "a.b/gpu: '3', pods:"));
    assert_eq!(cluster.settle(), "p2 -> n2\n");
}
