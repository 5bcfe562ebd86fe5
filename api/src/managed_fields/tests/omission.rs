//! Tests of fields that an applier stops listing.

use apimachinery::{
    codec::json::{self, Options},
    object::Object,
};
use serde_json::Value;

use super::{applied, writer};
use crate::kind::{Kind, lookup_kind};
use crate::managed_fields::update;
use crate::patch::merge_patch;

/// A kind, the first configuration, another's merge patch, the next configuration, a place, and what is left there.
type Case = (&'static str, &'static str, &'static str, &'static str, &'static str, &'static str);

const CASES: &[Case] = &[
    // Maps: an entry goes, those of others stay, and so does one that another took over.
    ("ConfigMap", "data: {a: x}", "{}", "{}", "/data", "null"),
    ("ConfigMap", "data: {a: x}", "data: {b: z}", "{}", "/data", r#"{"b":"z"}"#),
    ("ConfigMap", "data: {a: x}", "data: {b: z}", "data: {}", "/data", r#"{"b":"z"}"#),
    ("ConfigMap", "data: {a: x}", "data: {a: z}", "{}", "/data", r#"{"a":"z"}"#),
    ("ConfigMap", "data: {a: x}", "{data: null}", "{}", "/data", "null"),
    // The metadata of an object stays when its last label goes.
    ("ConfigMap", "metadata: {labels: {a: x}}", "{}", "{}", "/metadata", r#"{"name":"o"}"#),
    (
        "ConfigMap",
        "metadata: {labels: {a: x}, annotations: {a: x}}",
        "metadata: {labels: {b: z}}",
        "{}",
        "/metadata",
        r#"{"labels":{"b":"z"},"name":"o"}"#,
    ),
    // Sets.
    ("ConfigMap", "metadata: {finalizers: [a/x]}", "{}", "{}", "/metadata/finalizers", "null"),
    (
        "ConfigMap",
        "metadata: {finalizers: [a/x]}",
        "metadata: {finalizers: [a/x, b/z]}",
        "{}",
        "/metadata/finalizers",
        r#"["b/z"]"#,
    ),
    // Lists with keys, and what is in their elements.
    (
        "Pod",
        "spec: {containers: [{name: c, env: [{name: A, value: x}]}]}",
        "spec: {containers: [{name: c, env: [{name: A, value: x}, {name: B, value: z}]}]}",
        "spec: {containers: [{name: c}]}",
        "/spec/containers/0/env",
        r#"[{"name":"B","value":"z"}]"#,
    ),
    (
        "Pod",
        "spec: {containers: [{name: c}], volumes: [{name: a, emptyDir: {}}]}",
        "spec: {volumes: [{name: b, emptyDir: {}}, {name: a, emptyDir: {}}]}",
        "spec: {containers: [{name: c}]}",
        "/spec/volumes",
        r#"[{"name":"b","emptyDir":{}}]"#,
    ),
    // An element that nobody else made goes with what others put into it.
    (
        "Pod",
        "spec: {containers: [{name: c}, {name: d}]}",
        "spec: {containers: [{name: c}, {name: d, env: [{name: B, value: z}]}]}",
        "spec: {containers: [{name: c}]}",
        "/spec/containers/1",
        "null",
    ),
    // An element whose key has a default.
    (
        "Pod",
        "spec: {containers: [{name: c, ports: [{containerPort: 1}, {containerPort: 2}]}]}",
        "{}",
        "spec: {containers: [{name: c, ports: [{containerPort: 2}]}]}",
        "/spec/containers/0/ports",
        r#"[{"containerPort":2,"protocol":"TCP"}]"#,
    ),
    // Atomic lists are one value, with one owner unless others applied the same.
    (
        "Pod",
        "spec: {containers: [{name: c, args: [x]}]}",
        "{}",
        "spec: {containers: [{name: c}]}",
        "/spec/containers/0/args",
        "null",
    ),
    (
        "Pod",
        "spec: {containers: [{name: c, args: [x]}]}",
        "spec: {containers: [{name: c, args: [x, z]}]}",
        "spec: {containers: [{name: c}]}",
        "/spec/containers/0/args",
        r#"["x","z"]"#,
    ),
    // Structs: they stay for what others have in them, and go with their defaults otherwise.
    (
        "Pod",
        "spec: {containers: [{name: c, resources: {limits: {cpu: 1}}}]}",
        "spec: {containers: [{name: c, resources: {limits: {cpu: 1}, requests: {cpu: 1, memory: 5Mi}}}]}",
        "spec: {containers: [{name: c}]}",
        "/spec/containers/0/resources",
        r#"{"requests":{"cpu":"1","memory":"5Mi"}}"#,
    ),
    (
        "Pod",
        "spec: {containers: [{name: c, livenessProbe: {httpGet: {port: 1}}}]}",
        "{}",
        "spec: {containers: [{name: c}]}",
        "/spec/containers/0/livenessProbe",
        "null",
    ),
    (
        "Pod",
        "spec: {containers: [{name: c}], volumes: [{name: a, emptyDir: {medium: Memory}}]}",
        "{}",
        "spec: {containers: [{name: c}], volumes: [{name: a, emptyDir: {}}]}",
        "/spec/volumes",
        r#"[{"name":"a","emptyDir":{}}]"#,
    ),
    // What has a default gets it back.
    (
        "Pod",
        "spec: {containers: [{name: c}], restartPolicy: Never}",
        "{}",
        "spec: {containers: [{name: c}]}",
        "/spec/restartPolicy",
        r#""Always""#,
    ),
];

fn read(kind: &Kind, yaml: &str) -> Object {
    let text = apimachinery::codec::yaml::to_json(yaml).unwrap();
    let mut object = json::decode(kind.ty, &text, Options { check: true, keep_zeros: true }).unwrap().object;
    object.set("metadata.name", "o");
    object
}

#[test]
fn what_an_applier_omits_goes_unless_others_own_it() {
    for (name, first, other, next, place, left) in CASES {
        let kind = lookup_kind("", "v1", name).unwrap();
        let apply = |live: Option<&Object>, yaml: &str| {
            let mut object = applied("a", live, &read(kind, yaml)).object;
            kind.default(&mut object);
            json::decode(kind.ty, &json::encode(&object), Options::CHECKED).unwrap().object
        };
        let live = apply(None, first);
        let mut changed = merge_patch(&live, &apimachinery::codec::yaml::to_json(other).unwrap()).unwrap().object;
        kind.default(&mut changed);
        update(&writer("other"), Some(&live), &mut changed);
        let mut object = apply(Some(&changed), next);
        assert_eq!(apply(Some(&object), next), object, "{name}, {first}, {other}, {next}: applied again");
        object.body.remove("metadata.managedFields");
        let text: Value = serde_json::from_slice(&json::encode(&object)).unwrap();
        let found = text.pointer(place).unwrap_or(&Value::Null);
        let left: Value = serde_json::from_str(left).unwrap();
        assert_eq!(*found, left, "{name}, {first}, {other}, {next}: {place}");
    }
}
