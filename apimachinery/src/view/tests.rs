use serde_json::{Value, json};

use super::core::v1::{Container, Pod, PodMut, PodSpec};
use super::{Any, View as _};
use crate::Object;
use crate::codec::json::{Options, decode};
use crate::stored::{Part, StoredObject};

fn tree(json: &Value) -> Object {
    decode(Pod::TYPE, json.to_string().as_bytes(), Options::LENIENT).unwrap().object
}

fn sample() -> Value {
    json!({
        "metadata": {"name": "web", "labels": {"a.b/c": "d"}, "creationTimestamp": "1970-01-01T00:01:00Z"},
        "spec": {
            "automountServiceAccountToken": false,
            "containers": [{"name": "one", "args": ["x"], "resources": {"limits": {"cpu": "500m"}}}, {"name": "two"}],
            "ephemeralContainers": [{"name": "debug"}],
        },
        "status": {"podIPs": [{"ip": "10.0.0.1"}]},
    })
}

#[test]
fn a_tree_and_its_json_read_alike() {
    let json = sample();
    let tree = tree(&json);
    for pod in [Pod::of(&json), Pod::of(&tree)] {
        assert_eq!(pod.metadata().labels().iter().collect::<Vec<_>>(), [("a.b/c", "d")]);
        assert_eq!(pod.metadata().creation_timestamp().as_time().unwrap().as_second(), 60);
        assert_eq!(pod.status().pod_ips().first().unwrap().ip(), "10.0.0.1");
        let spec = pod.spec();
        assert_eq!(spec.automount_service_account_token(), Some(false));
        assert_eq!(spec.containers().iter().rev().map(Container::name).collect::<Vec<_>>(), ["two", "one"]);
        assert_eq!(Container::like(spec.ephemeral_containers().first().unwrap()).name(), "debug");
        let first = spec.containers().first().unwrap();
        assert!(first.args().contains("x"));
        assert_eq!(first.resources().limits().get("cpu").and_then(Any::as_quantity).unwrap().milli_value(), 500);

        assert_eq!(spec.node_name(), "");
        assert_eq!(spec.security_context().run_as_user(), None);
        assert!(spec.security_context().present().is_none());
        assert!(spec.volumes().is_empty() && spec.containers().get(2).is_none());
    }
    assert_eq!(Pod::of(&json).metadata().labels(), Pod::of(&tree).metadata().labels());
    assert_ne!(Pod::of(&tree).metadata().labels(), Pod::of(&tree).metadata().annotations());
}

/// Makes a change to both forms of the sample, and returns their common result.
fn changed(change: fn(&mut PodMut<'_>)) -> Value {
    let mut json = sample();
    let mut object = tree(&json);
    change(&mut Pod::edit(&mut json));
    change(&mut Pod::edit(&mut object));
    assert_eq!(object, tree(&json));
    json
}

#[test]
fn a_write_makes_what_is_on_its_way() {
    let pod = changed(|pod| {
        pod.metadata().annotations().insert("a.b/c", "e");
        let mut spec = pod.spec();
        spec.security_context().run_as_user().set(7);
        spec.volumes().push_with(|volume| volume.host_path().path().set("/data"));
        spec.containers().retain(|container| Container::of(container).name() == "one");
        for mut container in spec.containers().iter_mut() {
            container.args().push("y");
            container.resources().unset();
            container.image().set_default("busybox");
        }
    });
    assert_eq!(pod["metadata"]["annotations"], json!({"a.b/c": "e"}));
    assert_eq!(pod["spec"]["securityContext"], json!({"runAsUser": 7}));
    assert_eq!(pod["spec"]["volumes"], json!([{"hostPath": {"path": "/data"}}]));
    assert_eq!(pod["spec"]["containers"], json!([{"name": "one", "args": ["x", "y"], "image": "busybox"}]));
}

#[test]
fn what_writes_nothing_makes_nothing() {
    let pod = changed(|pod| {
        pod.metadata().annotations().remove("a");
        assert!(!pod.metadata().labels().entry("a.b/c").set_default("e"));
        let mut spec = pod.spec();
        spec.security_context().run_as_user().unset();
        spec.affinity().node_affinity().copy_from(Any::default());
        assert_eq!(spec.dns_config().options().iter_mut().count(), 0);
        assert!(!spec.automount_service_account_token().set_default(true));
    });
    assert_eq!(pod, sample());
}

#[test]
fn a_write_replaces_json_of_the_wrong_type() {
    let mut pod = json!({"spec": "text", "metadata": {"finalizers": 1}});
    Pod::edit(&mut pod).spec().node_name().set("a");
    Pod::edit(&mut pod).metadata().finalizers().push("b");
    assert_eq!(pod, json!({"spec": {"nodeName": "a"}, "metadata": {"finalizers": ["b"]}}));
}

#[test]
fn a_stored_field_of_the_wrong_type_is_an_error() {
    let stored = |json: &'static str| StoredObject::from_json(json.into(), 1, &[]).unwrap();
    let spec = |json| stored(json).decode_part(Part::Spec, PodSpec::TYPE);
    assert!(PodSpec::of(&spec(r#"{"metadata":{},"spec":{"hostPID":true}}"#).unwrap()).host_pid());
    assert!(spec(r#"{"metadata":{}}"#).unwrap().is_empty());
    assert!(spec(r#"{"metadata":{},"spec":{"hostPID":"true"}}"#).is_err());
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "core/v1.Pod is read as core/v1.PodSpec")]
fn a_view_of_the_wrong_type_is_noticed() {
    PodSpec::of(&tree(&sample()));
}
