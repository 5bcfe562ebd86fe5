//! The codecs of the API: JSON, protobuf, YAML, and the stored form.

use apimachinery::{
    Object,
    codec::{
        json::{self, Options},
        protobuf, yaml,
    },
    schema::{object_type, split_api_version},
    stored::{self, StoredObject},
};
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::input::{Parser, seeds, text};

/// Together they have each kind of field.
pub(crate) const OBJECTS: [&str; 6] = [
    r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"a","labels":{"b":"\u00fc<\n"},
    "creationTimestamp":"2026-01-02T03:04:05+01:00","ownerReferences":[{"uid":"1","controller":true}]},
    "spec":{"priority":-1,"containers":[{"name":"c","args":["","d"],"resources":{"limits":{"cpu":0.5,"memory":"1Gi"}},
    "livenessProbe":{"httpGet":{"port":"http"}}}],"volumes":[{"name":"v","emptyDir":{}}]},"unknown":[null]}"#,
    r#"{"apiVersion":"v1","kind":"Secret","metadata":{"name":"a"},"data":{"b":"YWJj","c":""},"immutable":false}"#,
    r#"{"apiVersion":"apps/v1","kind":"ControllerRevision","data":{"a":[1e3,"\ud83d\ude00"]},"revision":9007199254740993}"#,
    r#"{"apiVersion":"coordination.k8s.io/v1","kind":"Lease","spec":{"renewTime":"2026-01-02T03:04:05.000006Z"},
    "metadata":{"managedFields":[{"fieldsV1":{"f:spec":{}},"time":null}]}}"#,
    r#"{"apiVersion":"authentication.k8s.io/v1","kind":"TokenReview","status":{"user":{"extra":{"a":["b"]}}}}"#,
    r#"{"apiVersion":"apiextensions.k8s.io/v1","kind":"CustomResourceDefinition","spec":{"versions":[{"schema":{
    "openAPIV3Schema":{"maximum":1.5,"enum":[1,"a"],"default":{},"items":[{"not":{}}],"additionalProperties":true,
    "dependencies":{"a":["b"]},"properties":{"a":{"items":{"type":"string"}}}}}}]}}"#,
];

pub(crate) const JSON: Parser = Parser { check: json_comes_back, seeds: || seeds(&OBJECTS) };

pub(crate) const PROTOBUF: Parser = Parser {
    check: |input| protobuf::decode(input).ok().map(|object| is_stable(&object)),
    seeds: || OBJECTS.iter().map(|text| protobuf::encode(&decode(text.as_bytes()).expect("an object"))).collect(),
};

pub(crate) const YAML: Parser = Parser {
    check: yaml_comes_back,
    seeds: || {
        seeds(&["a: &x [1, 0644, 1.5, ~, yes, '1']\nb: *x\nc: |\n  d\n  e\n", "- <<: {a: \"\\t\"}\n  b: !!str 1 # c\n"])
    },
};

pub(crate) fn decode(input: &[u8]) -> Option<Object> {
    let meta = json::peek_type_meta(input).ok()?;
    let (group, version) = split_api_version(&meta.api_version);
    Some(json::decode(object_type(group, version, &meta.kind)?, input, Options::CHECKED).ok()?.object)
}

fn is_json(text: &[u8]) -> bool {
    serde_json::from_slice::<IgnoredAny>(text).is_ok()
}

fn json_comes_back(input: &[u8]) -> Option<()> {
    let lossy = String::from_utf8_lossy(input);
    let mut scanner = json::Scanner::new(&lossy);
    let (scanned, is_valid) = (scanner.pass().and_then(|()| scanner.end()), is_json(lossy.as_bytes()));
    assert!(scanned.is_ok() == is_valid || scanned == Err(json::Error::TooDeep), "serde_json disagrees: {scanned:?}");
    let object = decode(input)?;
    assert!(is_valid, "an object was read from what is no JSON");
    is_stable(&object);
    Some(())
}

/// Whatever was accepted can be stored, and read in either format. Otherwise one object would break every list of its kind.
fn is_stable(object: &Object) {
    let ty = object.body.ty();
    let written = String::from_utf8(json::encode(object)).expect("JSON is UTF-8");
    assert!(is_json(written.as_bytes()), "{written}");
    let again =
        json::decode(ty, written.as_bytes(), Options::CHECKED).unwrap_or_else(|error| panic!("{error}: {written}"));
    assert_eq!(again.problems, [], "{written}");
    assert_eq!(String::from_utf8_lossy(&json::encode(&again.object)), written);

    let wire = protobuf::encode(object);
    match protobuf::decode_as(ty, &wire) {
        Ok(again) => assert!(protobuf::encode(&again) == wire, "protobuf changes {written}"),
        // A client may nest JSON more deeply than protobuf.
        Err(error) => assert_eq!(error, protobuf::Error::TooDeep, "{written}"),
    }

    if object.body.member("metadata").is_some_and(|metadata| metadata.get("name").is_some()) {
        let stored = StoredObject::parse(&stored::value(&mut object.clone()), 7, &[]).expect("our own value");
        assert_eq!(&*stored.header().name, object.name());
        assert!(is_json(&stored.json_with_revision()), "{written}");
    }
}

fn yaml_comes_back(input: &[u8]) -> Option<()> {
    let converted = yaml::to_json(text(input)?).ok()?;
    assert!(is_json(&converted), "{}", String::from_utf8_lossy(&converted));
    let value: Value = serde_json::from_slice(&converted).ok()?;
    let written = String::from_utf8(yaml::from_json(converted)).expect("YAML is UTF-8");
    let again = yaml::to_json(&written).unwrap_or_else(|error| panic!("{error}: {written}"));
    assert_eq!(serde_json::from_slice::<Value>(&again).ok(), Some(value), "{written}");
    Some(())
}
