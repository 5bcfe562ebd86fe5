use client::Key;
use serde_json::{Value, json};

use super::*;
use crate::testing::Cluster;
use crate::testing::devices::{claim, class, object, part, request, selector, slice};

const NONE: &str = "cannot allocate all claims";
const PARTIAL: &str = "node(s) had an incomplete or invalid pool of devices";
const THREE: &str = "{name: d0, attributes: {model: {string: small}, numa: {int: 0}}, capacity: {memory: {value: 8Gi}}}, \
    {name: d1, attributes: {model: {string: large}, numa: {int: 1}}, capacity: {memory: {value: 40Gi}}}, \
    {name: d2, attributes: {model: {string: small}, numa: {int: 1}}, capacity: {memory: {value: 8Gi}}}";

/// The allocation of the claim `c` on the node `n1`, which is in the zone `east`; or why there is none.
fn allocated(documents: &[String]) -> Result<Value, String> {
    let mut cluster = Cluster::new("");
    cluster.add(&(class("") + &documents.concat()));
    let labels = BTreeMap::from([("zone".to_owned(), "east".to_owned())]);
    let node = NodeFacts { name: "n1".into(), labels, ..NodeFacts::default() };
    let state = cluster.state();
    let devices = &state.snapshot.devices;
    let spec = &devices.claim(&Key::new("default", "c")).unwrap().spec;
    match Allocator::new(devices).allocate(&[spec], &node) {
        Ok(assigned) => Ok(json!(allocation(spec, &Vec::from_iter(&assigned), devices, "n1", 7))),
        Err(Stop::Node(reason)) => Err(reason.0),
        Err(Stop::Pod(reason)) => Err(format!("stop: {reason}")),
    }
}

/// `request=device` for each result, with what it consumes; or the reason.
fn outcome(documents: &[String]) -> String {
    let line = |result: &Value| {
        let text = |field: &str| result[field].as_str().unwrap().to_owned();
        let consumed = result["consumedCapacity"]["rate"].as_str().map(|rate| format!(":{rate}")).unwrap_or_default();
        format!("{}={}{consumed}", text("request"), text("device"))
    };
    match allocated(documents) {
        Ok(allocation) => {
            Vec::from_iter(allocation["devices"]["results"].as_array().unwrap().iter().map(line)).join(" ")
        }
        Err(reason) => reason,
    }
}

/// Another claim, which has a device of a pool.
fn holder(pool: &str, device: &str, rest: &str) -> String {
    let result = format!("{{request: a, driver: a.b, pool: {pool}, device: {device}, {rest}}}");
    let status = format!("status: {{allocation: {{devices: {{results: [{result}]}}}}}}");
    format!(
        "{{apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {{name: has-{device}}}, {status}}}\n---\n"
    )
}

fn wants(rest: &str) -> String {
    claim("c", &[request("a", rest)], "")
}

#[test]
fn requests_get_the_first_devices_that_leave_a_way_for_the_rest() {
    let model = |name: &str| selector(&format!("device.attributes['a.b'].model == '{name}'"));
    let first_of = |large: u32| {
        let large = format!("{{name: big, deviceClassName: gpus, count: {large}, {}}}", model("large"));
        format!("{{name: a, firstAvailable: [{large}, {{name: any, deviceClassName: gpus, count: 2}}]}}")
    };
    let (any, numa) = (|name: &str| request(name, ""), "constraints: [{matchAttribute: a.b/numa}]");
    let failing = selector("device.attributes['a.b'].speed > 1");
    for (requests, rest, expected) in [
        (vec![request("a", "count: 2")], "", "a=d0 a=d1"),
        (vec![request("a", "count: 4")], "", NONE),
        (vec![request("a", "count: 33")], "", "stop: a claim needs more than 32 devices or the pod more than 256"),
        (vec![request("a", &format!("allocationMode: All, {}", model("small")))], "", "a=d0 a=d2"),
        (vec![request("a", &format!("allocationMode: All, {}", model("none")))], "", NONE),
        (vec![request("a", &selector("device.capacity['a.b'].memory.isGreaterThan(quantity('9Gi'))"))], "", "a=d1"),
        (vec![request("a", "capacity: {requests: {memory: 9Gi}}")], "", "a=d1"),
        (vec![request("a", "capacity: {requests: {cores: '1'}}")], "", NONE),
        (vec![request("a", &failing)], "", "stop: request a: CEL runtime error: no such key: speed"),
        (vec![request("a", "count: 2"), request("b", &model("large"))], "", "a=d0 a=d2 b=d1"),
        (vec![any("a"), any("b")], numa, "a=d1 b=d2"),
        (vec![request("a", "count: 3")], numa, NONE),
        (
            vec![any("a"), any("b"), any("c")],
            "constraints: [{requests: [a, c], matchAttribute: a.b/model}]",
            "a=d0 b=d1 c=d2",
        ),
        (vec![request("a", &model("large")), any("b")], "constraints: [{distinctAttribute: a.b/numa}]", "a=d1 b=d0"),
        (vec![any("a")], "constraints: [{matchAttribute: a.b/absent}]", NONE),
        (vec![first_of(1)], "", "a/big=d1"),
        (vec![first_of(2)], "", "a/any=d0 a/any=d1"),
        (vec![first_of(1), request("b", &model("large"))], "", "a/any=d0 a/any=d2 b=d1"),
        (vec![first_of(2)], "constraints: [{requests: [a], matchAttribute: a.b/numa}]", "a/any=d1 a/any=d2"),
    ] {
        assert_eq!(outcome(&[slice("n1", THREE), claim("c", &requests, rest)]), expected, "{requests:?} {rest}");
    }
}

#[test]
fn taken_and_tainted_devices_are_passed_over() {
    let tainted =
        "{name: d0, taints: [{key: hot, effect: NoSchedule}]}, {name: d1, taints: [{key: old, effect: 'None'}]}";
    let rule =
        |selector: &str| object("DeviceTaintRule", "r", &format!("taint: {{key: k, effect: NoExecute}}, {selector}"));
    for (devices, other, wanted, expected) in [
        (THREE, holder("n1", "d0", ""), "", "a=d1"),
        (THREE, holder("n2", "d0", ""), "", "a=d0"),
        (THREE, holder("n1", "d0", "adminAccess: true"), "", "a=d0"),
        (THREE, holder("n1", "d0", ""), "allocationMode: All", NONE),
        (THREE, holder("n1", "d0", ""), "allocationMode: All, adminAccess: true", "a=d0 a=d1 a=d2"),
        (THREE, class(&selector("device.attributes['a.b'].numa == 1")), "", "a=d1"),
        (THREE, rule("deviceSelector: {device: d0}"), "", "a=d1"),
        (THREE, rule("deviceSelector: {}"), "", NONE),
        (THREE, rule("deviceSelector: {}"), "tolerations: [{operator: Exists}]", "a=d0"),
        (THREE, rule(""), "", "a=d0"),
        (tainted, String::new(), "", "a=d1"),
        (tainted, String::new(), "tolerations: [{key: hot, operator: Exists}]", "a=d0"),
        (tainted, String::new(), "tolerations: [{key: hot, value: very}]", "a=d1"),
        ("{name: d0, bindingConditions: [Attached]}, {name: d1}", String::new(), "", "a=d1"),
    ] {
        assert_eq!(outcome(&[slice("n1", devices), other.clone(), wants(wanted)]), expected, "{other} {wanted}");
    }
}

#[test]
fn only_the_newest_generation_of_a_complete_and_valid_pool_counts() {
    let here = |device: &str| format!("nodeName: n1, devices: [{{name: {device}}}]");
    let there = "nodeName: n2, devices: [{name: far}]";
    let in_zone = |zone: &str| {
        let term = format!("{{matchExpressions: [{{key: zone, operator: In, values: [{zone}]}}]}}");
        format!("nodeSelector: {{nodeSelectorTerms: [{term}]}}, devices: [{{name: d0}}]")
    };
    let each = "perDeviceNodeSelection: true, devices: [{name: d0, nodeName: n2}, {name: d1, nodeName: n1}]";
    for (slices, expected) in [
        (vec![part("s1", 1, 2, &here("d0"))], PARTIAL),
        (vec![part("s1", 1, 2, &here("d0")), part("s2", 1, 2, there)], "a=d0"),
        (vec![part("s1", 1, 1, &here("d0")), part("s2", 2, 1, &here("d1"))], "a=d1"),
        (vec![part("s1", 1, 1, &here("d0")), part("s2", 2, 2, &here("d1"))], PARTIAL),
        (vec![part("s1", 1, 1, &here("d0")), part("s2", 9, 1, there)], "a=d0"),
        (vec![part("s1", 1, 2, &here("d0")), part("s2", 1, 2, &here("d0"))], PARTIAL),
        (vec![part("s1", 1, 1, there)], NONE),
        (vec![part("s1", 1, 1, &in_zone("east"))], "a=d0"),
        (vec![part("s1", 1, 1, &in_zone("west"))], NONE),
        (vec![part("s1", 1, 1, each)], "a=d1"),
    ] {
        assert_eq!(outcome(&[slices.concat(), wants("")]), expected, "{slices:?}");
    }
    let partly = [slice("n1", THREE), part("s1", 1, 2, &here("d9"))].concat();
    assert_eq!(outcome(&[partly.clone(), wants("")]), "a=d0");
    assert_eq!(outcome(&[partly, wants("allocationMode: All")]), PARTIAL);

    let nodes = |slice: &str| allocated(&[part("s1", 1, 1, slice), wants("")]).unwrap()["nodeSelector"].clone();
    assert_eq!(nodes(&here("d0"))["nodeSelectorTerms"][0]["matchFields"][0]["values"], json!(["n1"]));
    assert_eq!(nodes(&in_zone("east"))["nodeSelectorTerms"][0]["matchExpressions"][0]["values"], json!(["east"]));
    assert_eq!(nodes("allNodes: true, devices: [{name: d0}]"), Value::Null);
    assert_eq!(nodes("allNodes: true, devices: [{name: d0, bindsToNode: true}]"), nodes(&here("d0")));
}

#[test]
fn partitions_share_counters() {
    let takes = |name: &str, memory: &str| {
        format!("{{name: {name}, consumesCounters: [{{counterSet: card, counters: {{memory: {{value: {memory}}}}}}}]}}")
    };
    let devices = [takes("whole", "8Gi"), takes("left", "4Gi"), takes("right", "4Gi")].join(", ");
    let pool = [
        part("s1", 1, 2, "nodeName: n1, sharedCounters: [{name: card, counters: {memory: {value: 8Gi}}}]"),
        part("s2", 1, 2, &format!("nodeName: n1, devices: [{devices}]")),
    ];
    for (other, wanted, expected) in [
        (String::new(), "", "a=whole"),
        (String::new(), "count: 2", "a=left a=right"),
        (String::new(), "count: 3", NONE),
        (holder("p", "left", ""), "", "a=right"),
        (holder("p", "whole", ""), "", NONE),
    ] {
        assert_eq!(outcome(&[pool.concat(), other.clone(), wants(wanted)]), expected, "{other} {wanted}");
    }
    assert_eq!(outcome(&[slice("n1", &devices), wants("")]), PARTIAL, "the counters do not exist");
}

#[test]
fn a_shared_device_gives_capacity_as_its_policy_says() {
    let range = "requestPolicy: {default: '2', validRange: {min: '2', step: '2', max: '6'}}";
    let values = "requestPolicy: {default: '1', validValues: ['1', '5']}";
    let rate = |amount: &str| format!("capacity: {{requests: {{rate: '{amount}'}}}}");
    let has = |amount: &str| holder("n1", "d0", &format!("shareID: s, consumedCapacity: {{rate: '{amount}'}}"));
    for (policy, other, wanted, expected) in [
        ("", String::new(), vec![String::new()], "a=d0:10"),
        ("", has("7"), vec![rate("3")], "a=d0:3"),
        ("", has("7"), vec![rate("4")], NONE),
        ("", holder("n1", "d0", ""), vec![rate("1")], NONE),
        ("", String::new(), vec![rate("5"), rate("5")], "a=d0:5 b=d0:5"),
        ("", String::new(), vec![rate("5"), rate("6")], NONE),
        ("", has("10"), vec![rate("-5"), rate("5")], NONE),
        (range, String::new(), vec![String::new(), rate("3")], "a=d0:2 b=d0:4"),
        (range, String::new(), vec![rate("7")], NONE),
        (values, String::new(), vec![rate("2")], "a=d0:5"),
        (values, String::new(), vec![rate("6")], NONE),
    ] {
        let device =
            format!("{{name: d0, allowMultipleAllocations: true, capacity: {{rate: {{value: '10', {policy}}}}}}}");
        let requests = Vec::from_iter(["a", "b"].into_iter().zip(&wanted).map(|(name, rest)| request(name, rest)));
        assert_eq!(outcome(&[slice("n1", &device), other, claim("c", &requests, "")]), expected, "{policy} {wanted:?}");
    }
}

#[test]
fn the_configuration_is_that_of_the_class_and_of_the_chosen_alternative() {
    let opaque = |name: &str| format!("opaque: {{driver: a.b, parameters: {{of: {name}}}}}");
    let alternatives = "[{name: many, deviceClassName: gpus, count: 9}, {name: one, deviceClassName: gpus}]";
    let requests = [format!("{{name: a, firstAvailable: {alternatives}}}"), request("b", "")];
    let config = ["a/many", "a/one", "a"].map(|name| format!("{{requests: [{name}], {}}}", opaque(name))).join(", ");
    let allocation = allocated(&[
        class(&format!("config: [{{{}}}]", opaque("class"))),
        slice("n1", THREE),
        claim("c", &requests, &format!("config: [{config}]")),
    ]);
    let config = allocation.unwrap()["devices"]["config"].clone();
    let sources = config
        .as_array()
        .unwrap()
        .iter()
        .map(|it| json!([it["source"], it["requests"], it["opaque"]["parameters"]["of"]]));
    let expected =
        json!([["FromClass", ["a/one", "b"], "class"], ["FromClaim", ["a/one"], "a/one"], ["FromClaim", ["a"], "a"]]);
    assert_eq!(sources.collect::<Value>(), expected);
}

#[test]
fn a_hopeless_search_ends() {
    // Twelve requests that must all differ, and eleven kinds of devices.
    let devices = (0..33).map(|index| format!("{{name: d{index}, attributes: {{kind: {{int: {}}}}}}}", index % 11));
    let devices = slice("n1", &Vec::from_iter(devices).join(", "));
    let requests = Vec::from_iter((0..12).map(|index| request(&format!("r{index}"), "")));
    let distinct = claim("c", &requests, "constraints: [{distinctAttribute: a.b/kind}]");
    assert_eq!(outcome(&[devices, distinct]), "node(s) had too many devices or combinations of them to try");
    let eleven = Vec::from_iter((0..11).map(|index| format!("{{name: d{index}}}"))).join(", ");
    assert_eq!(outcome(&[slice("n1", &eleven), claim("c", &requests, "")]), NONE, "counting is enough");
}
