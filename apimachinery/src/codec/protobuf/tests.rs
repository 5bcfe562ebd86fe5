use proptest::prelude::*;

use super::*;
use crate::codec::json::Options;
use crate::schema::types;

const POD: &str = r#"{"kind":"Pod","apiVersion":"v1","metadata":{"name":"web","namespace":"default","creationTimestamp":"2026-01-02T03:04:05Z",
    "labels":{"app":"web","x":""},"managedFields":[{"manager":"m","fieldsV1":{"f:spec":{}}}]},
    "spec":{"volumes":[{"name":"v","configMap":{"name":"c","items":[{"key":"a","path":"b"}]}}],
    "containers":[{"name":"c","image":"nginx","ports":[{"containerPort":80,"protocol":"TCP"}],
    "resources":{"limits":{"cpu":"100m","memory":"1Gi"}},"livenessProbe":{"httpGet":{"port":"http","path":"/"}}}],
    "priority":-5,"securityContext":{"supplementalGroups":[1,2]}},"status":{"phase":"Running"}}"#;

fn pod() -> Object {
    json::decode(&types::CORE_V1_POD, POD.as_bytes(), Options::CHECKED).unwrap().object
}

#[test]
fn objects_survive_the_round_trip() {
    let bytes = encode(&pod());
    assert!(bytes.starts_with(MAGIC));
    assert_eq!(&*peek_type_meta(&bytes).unwrap().kind, "Pod");
    assert_eq!(decode(&bytes).unwrap(), pod());
}

#[test]
fn lists_are_written_around_their_items() {
    let mut metadata = Struct::new(&types::META_V1_LIST_META);
    metadata.set("resourceVersion", "7");
    let mut items = vec![];
    let mut writer = ItemWriter::new(&types::CORE_V1_POD);
    (0..2).for_each(|_| writer.write(&mut items, &json::encode(&pod())).unwrap());
    let (mut bytes, end) = list_around("v1", "PodList", &metadata, items.len());
    bytes.extend_from_slice(&items);
    bytes.extend_from_slice(end);
    let list = decode(&bytes).unwrap();
    assert_eq!(list.str_at("metadata.resourceVersion"), "7");
    assert_eq!(list.body.items_at("items").len(), 2);
    assert_eq!(list.body.items_at("items")[1].as_struct(), Some(&pod().body));
}

#[test]
fn whatever_text_says_the_same_becomes_the_same_message() {
    let ty = &types::CORE_V1_POD;
    let expected = message(ty, br#"{"metadata":{"name":"a","labels":{"b":"c"}},"spec":{"nodeName":"n"},"status":{}}"#);
    for text in [
        r#"{"spec":{"nodeName":"n"},"metadata":{"labels":{"b":"c"},"name":"a"}}"#,
        r#"{"kind":"Pod","apiVersion":"v1","metadata":{"name":"x","name":"a","labels":{"b":"\u0063"}},"spec":{"nodeName":"n"}}"#,
        r#" { "metadata" : {"name":"a","labels":{"b":"c"},"new":[{}]}, "spec":{"nodeName":"n","priority":null}, "x":1 } "#,
    ] {
        assert_eq!(message(ty, text.as_bytes()), expected, "{text}");
    }
}

#[test]
fn text_that_is_no_such_object_is_refused() {
    for text in [
        "",
        "[]",
        "nul",
        "null",
        "{",
        "{} x",
        r#"{"metadata":[]}"#,
        r#"{"metadata":{"name":5}}"#,
        r#"{"metadata":{"name":"\x"}}"#,
        r#"{"spec":{"containers":{}}}"#,
        r#"{"spec":{"priority":1.5}}"#,
    ] {
        assert!(message(&types::CORE_V1_POD, text.as_bytes()).is_err(), "{text}");
    }
    let (open, close) = (r#"{"not":"#.repeat(1000), "}".repeat(1000));
    let schema = message(&types::APIEXTENSIONS_V1_JSON_SCHEMA_PROPS, format!("{open}{{}}{close}").as_bytes());
    assert_eq!(schema, Err(json::Error::TooDeep));
}

#[test]
fn watch_frames_carry_their_length() {
    let frame = watch_frame("ADDED", &encode(&pod()));
    let length = u32::from_be_bytes(frame[..4].try_into().unwrap());
    assert_eq!(length as usize, frame.len() - 4);
    let mut reader = wire::Reader::new(&frame[4..]);
    let Some((1, Value::Bytes(event))) = reader.next().unwrap() else { panic!("type first") };
    assert_eq!(event, b"ADDED");
}

#[test]
fn broken_bodies_are_refused() {
    assert_eq!(decode(b"{}"), Err(Error::Magic));
    assert_eq!(decode(b"k8s\0\x0a\x7f"), Err(Error::Truncated));
    let unknown = wrap("v1", "Nothing", b"");
    assert!(matches!(decode(&unknown), Err(Error::UnknownKind { .. })));
    let wrong = wrap("v1", "Pod", &[0x08, 0x01]);
    assert_eq!(decode(&wrong).unwrap_err().to_string(), "proto: wrong wireType = 0 for field metadata");
}

#[test]
fn free_form_json_must_be_json() {
    let (mut data, mut message) = (vec![], vec![]);
    write_bytes(&mut data, 1, b"{\"a\":");
    write_bytes(&mut message, 2, &data);
    let error = decode(&wrap("apps/v1", "ControllerRevision", &message)).unwrap_err();
    assert_eq!(error.to_string(), "proto: field data: unexpected end of JSON input");
}

proptest! {
    #[test]
    fn hostile_input_never_panics(noise in proptest::collection::vec(any::<u8>(), 0..400)) {
        let wrapped = wrap("v1", "Pod", &noise);
        if let Ok(object) = decode(&wrapped) {
            json::encode(&object);
        }
        prop_assert!(decode(&noise).is_err() || noise.starts_with(MAGIC));
    }

    /// JSON and YAML are where most protobuf comes from.
    #[test]
    fn damaged_texts_never_panic(damage in proptest::collection::vec((any::<usize>(), "[ -~\n]|.{0,3}"), 1..4)) {
        for mut text in [POD.as_bytes().to_vec(), crate::codec::yaml::from_json(POD.into())] {
            for (at, instead) in &damage {
                let at = at % text.len();
                text.splice(at..=at, instead.bytes());
            }
            let from_yaml = crate::codec::yaml::to_json(&String::from_utf8_lossy(&text)).unwrap_or_default();
            for read in [text, from_yaml].iter().flat_map(|text| json::decode(&types::CORE_V1_POD, text, Options::CHECKED)) {
                prop_assert!(decode_as(&types::CORE_V1_POD, &encode(&read.object)).is_ok());
            }
        }
    }

    #[test]
    fn damaged_objects_never_panic(at in 0_usize..400, byte in any::<u8>(), cut in 0_usize..600) {
        let mut bytes = encode(&pod());
        let length = bytes.len();
        bytes[at % length] = byte;
        bytes.truncate(cut.max(8));
        if let Ok(object) = decode(&bytes) {
            // What could be read can be written and read again.
            prop_assert_eq!(decode(&encode(&object)).unwrap(), object);
        }
    }
}
