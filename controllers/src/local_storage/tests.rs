use client::built_in::Component;
use client::storage::SELECTED_NODE;
use kontiki_api::local_storage::image_size;
use serde_json::json;

use super::*;
use crate::framework::caches::local_volumes::PROVISIONER;
use crate::framework::plan::Action;
use crate::testing::{caches, plan_for, see};

const GIB: u64 = 1 << 30;

/// What a plan has if it tells the node to delete the volume `pvc-data`.
const DELETE: &str = r#""delete":["pvc-data"]"#;
/// What a plan has if it gives the node a task.
const ASSIGN: &str = r#"{"spec":{"tasks":{"local."#;

/// The node `n1` exists, and its NodeStorage has this status.
fn report(caches: &Caches, status: &Value) {
    let key = Key::new("", "n1");
    let metadata = json!({"name": "n1", "uid": "n1-uid"});
    if caches.get(&NODES, &key).is_none() {
        see(caches, json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata}));
    }

    let spec = caches.get(&NODE_STORAGES, &key).map_or_else(|| json!({}), |entry| json_of(&entry)["spec"].take());
    update(
        caches,
        json!({"apiVersion": "kontiki.io/v1", "kind": "NodeStorage", "metadata": metadata, "spec": spec, "status": status}),
    );
}

fn claim(name: &str, size: &str) -> Value {
    let annotations = json!({PROVISIONER: DRIVER, SELECTED_NODE: "n1"});
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": "a", "uid": name, "annotations": annotations},
        "spec": {"storageClassName": "local", "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}},
    })
}

/// Plans for an item, shows the caches what that creates, and returns the plan as text.
fn run(caches: &Caches, item: &str) -> String {
    let plan = plan_for(caches, &CONTROLLER, item);
    for request in plan.requests() {
        if let Action::Create { body, .. } = &request.action {
            see(caches, body.clone());
        }
    }
    plan.to_string()
}

#[track_caller]
fn assert_plans(caches: &Caches, item: &str, expected: &str) {
    let plan = run(caches, item);
    assert!(plan.contains(expected), "{plan}");
}

/// A node with room for 3 GiB, the built-in classes, and their capacities.
fn cluster() -> Caches {
    let caches = caches("");
    report(&caches, &json!({"pool": "p", "available": image_size(3 * GIB, false)}));
    run(&caches, "storageclasses *");
    run(&caches, "nodes n1");
    caches
}

pub(super) fn object(caches: &Caches, resource: &client::Resource, name: &str) -> Value {
    json_of(&caches.get(resource, &Key::new("", name)).unwrap())
}

/// Shows the caches a newer revision of an object.
pub(super) fn update(caches: &Caches, mut object: Value) {
    static REVISION: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(11);
    object["metadata"]["resourceVersion"] =
        REVISION.fetch_add(1, std::sync::atomic::Ordering::Relaxed).to_string().into();
    see(caches, object);
}

/// A cluster with the claim `a/data` of 1 GiB, bound to the volume `pvc-data`.
pub(super) fn bound() -> (Caches, Value) {
    let (caches, mut claim) = (cluster(), claim("data", "1Gi"));
    see(&caches, claim.clone());
    run(&caches, "nodes n1");
    claim["spec"]["volumeName"] = "pvc-data".into();
    claim["status"] = json!({"phase": "Bound", "capacity": {"storage": "1Gi"}});
    update(&caches, claim.clone());
    (caches, claim)
}

/// A cluster whose volume `pvc-data` has been released.
fn released(policy: &str) -> (Caches, Value) {
    let (caches, _) = bound();
    caches.of(&PERSISTENT_VOLUME_CLAIMS).apply(client::SourceEvent::Reset(Vec::new(), 11));
    let mut volume = object(&caches, &PERSISTENT_VOLUMES, "pvc-data");
    volume["spec"]["persistentVolumeReclaimPolicy"] = policy.into();
    volume["status"] = json!({"phase": "Released"});
    update(&caches, volume.clone());
    (caches, volume)
}

#[test]
fn the_classes_come_with_the_first_node_and_go_when_they_are_disabled() {
    let mut caches = caches("");
    assert_plans(&caches, "storageclasses *", "nothing to do");
    report(&caches, &json!({"pool": "p"}));
    assert_plans(&caches, "csidrivers local.kontiki.io", "create csidrivers");
    assert_plans(&caches, "storageclasses *", r#"is-default-class":"true""#);
    assert_plans(&caches, "storageclasses *", "nothing to do");
    crate::testing::configure(&mut caches, |options| options.disabled = Component::LocalStorage.into());
    assert_eq!(run(&caches, "storageclasses local").matches("delete storageclasses").count(), 2);
}

#[tokio::test(start_paused = true)]
async fn deleted_classes_come_back_after_ten_seconds() {
    let caches = cluster();
    caches.of(&STORAGE_CLASSES).apply(client::SourceEvent::Reset(Vec::new(), 99));
    assert_plans(&caches, "storageclasses *deleted", "wake after 10s");
    tokio::time::advance(std::time::Duration::from_secs(10)).await;
    assert_eq!(run(&caches, "storageclasses *deleted").matches("create storageclasses").count(), 2);
}

#[test]
fn a_users_default_class_wins_while_it_is_the_default() {
    let own = |is_default: &str| {
        let metadata =
            json!({"name": "own", "annotations": {"storageclass.kubernetes.io/is-default-class": is_default}});
        json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": metadata, "provisioner": "other"})
    };
    let fresh = cluster();
    assert_plans(&fresh, "storageclasses local", "nothing to do");
    see(&fresh, own("true"));
    assert_plans(&fresh, "storageclasses local", r#"is-default-class":"false""#);

    let upgraded = caches("");
    see(&upgraded, own("true"));
    report(&upgraded, &json!({"pool": "p"}));
    assert_plans(&upgraded, "storageclasses *", r#"is-default-class":"false""#);
    assert_plans(&upgraded, "storageclasses local", "nothing to do");
    update(&upgraded, own("false"));
    assert_plans(&upgraded, "storageclasses local", r#"is-default-class":"true""#);
}

#[test]
fn room_is_promised_once() {
    let caches = cluster();
    assert_plans(&caches, "nodes n1", "nothing to do");
    see(&caches, claim("first", "2Gi"));
    see(&caches, claim("second", "2Gi"));
    assert_plans(&caches, "nodes n1", "create persistentvolumes pvc-first");
    // The node has not created the image yet, and later it has.
    assert_plans(
        &caches,
        "nodes n1",
        r#"a/second {"metadata":{"annotations":{"volume.kubernetes.io/selected-node":null}"#,
    );
    let images = json!({"pvc-first": image_size(2 * GIB, false)});
    report(&caches, &json!({"pool": "p", "available": image_size(2 * GIB, false), "images": images}));
    assert_plans(&caches, "nodes n1", "create persistentvolumes pvc-second");
    assert_plans(&caches, "nodes n1", r#""maximumVolumeSize":"0""#);
}

#[test]
fn a_claim_that_cannot_be_served_is_told_the_fix() {
    let caches = cluster();
    for (field, value, fix) in [
        ("accessModes", json!(["ReadWriteMany"]), "use the access mode ReadWriteOnce"),
        ("selector", json!({}), "remove the selector"),
        ("dataSource", json!({"kind": "PersistentVolumeClaim", "name": "b"}), "the claim b does not exist"),
        ("resources", json!({"requests": {"storage": "1Ti"}}), "no node has room for 1Ti, the most is 3Gi"),
    ] {
        let mut claim = claim("data", "1Gi");
        claim["spec"][field] = value;
        update(&caches, claim.clone());
        assert!(!run(&caches, "nodes n1").contains("create"));
        claim["metadata"]["annotations"] = json!({});
        update(&caches, claim);
        assert_plans(&caches, "persistentvolumeclaims a/data", fix);
    }
    report(&caches, &json!({"pool": "p", "unavailable": "install e2fsprogs"}));
    assert_plans(&caches, "persistentvolumeclaims a/data", "on n1, install e2fsprogs");
}

#[test]
fn a_volume_grows_if_the_node_has_room() {
    let (caches, mut claim) = bound();
    claim["spec"]["resources"]["requests"]["storage"] = "4Gi".into();
    update(&caches, claim.clone());
    assert_plans(&caches, "nodes n1", "VolumeResizeFailed");
    claim["spec"]["resources"]["requests"]["storage"] = "3Gi".into();
    update(&caches, claim.clone());
    let plan = run(&caches, "nodes n1");
    assert!(
        plan.contains(r#""allocatedResources":{"storage":"3Gi"}"#) && !plan.contains("persistentvolumes "),
        "{plan}"
    );
    claim["status"]["allocatedResources"] = json!({"storage": "3Gi"});
    update(&caches, claim);
    assert_plans(&caches, "nodes n1", r#""spec":{"capacity":{"storage":"3Gi"}}"#);
    let mut volume = object(&caches, &PERSISTENT_VOLUMES, "pvc-data");
    volume["spec"]["capacity"]["storage"] = "3Gi".into();
    update(&caches, volume);
    assert_plans(&caches, "nodes n1", "NodeResizePending");
}

#[test]
fn a_volume_goes_only_after_its_data() {
    let (caches, mut volume) = released("Delete");
    let plan = run(&caches, "nodes n1");
    assert!(plan.contains(DELETE) && !plan.contains("persistentvolumes"), "{plan}");
    report(&caches, &json!({"pool": "p", "deleted": ["pvc-data"]}));
    assert_plans(&caches, "nodes n1", "delete persistentvolumes pvc-data");
    volume["metadata"]["deletionTimestamp"] = crate::testing::NOW.into();
    update(&caches, volume);
    assert_plans(&caches, "nodes n1", r#""finalizers":[]"#);
    report(&caches, &json!({"pool": "p"}));
    assert!(!run(&caches, "nodes n1").contains("finalizers"));
}

#[test]
fn a_deleted_volume_goes_to_the_trash_and_comes_back_when_a_volume_names_it() {
    let (caches, mut volume) = released("Delete");
    report(&caches, &json!({"pool": "p"}));
    for part in [r#""delete":["pvc-data"]"#, r#""claim":"a/data""#, r#""capacity":1073741824"#, r#""class":"local""#] {
        assert_plans(&caches, "nodes n1", part);
    }
    report(&caches, &json!({"pool": "p", "deleted": ["pvc-data"], "trash": [{"handle": "pvc-data"}]}));
    assert_plans(&caches, "nodes n1", "delete persistentvolumes pvc-data");
    assert_plans(&caches, "nodes n1", r#""recover":[]"#);

    // The report may still be the one from before the first volume went.
    volume["spec"]["csi"]["volumeAttributes"]["trash"] = "false".into();
    update(&caches, volume.clone());
    let plan = run(&caches, "nodes n1");
    assert!(plan.contains(r#""trash":[]"#) && !plan.contains("delete persistentvolumes"), "{plan}");

    volume["status"]["phase"] = "Available".into();
    update(&caches, volume);
    assert_plans(&caches, "nodes n1", r#""recover":["pvc-data"]"#);
}

#[test]
fn a_claim_with_the_name_of_a_deleted_one_gets_nothing_from_the_trash() {
    let caches = cluster();
    let trash = json!([{"name": "pvc-old", "handle": "pvc-old", "claim": "a/data"}]);
    report(&caches, &json!({"pool": "p", "available": 9 * GIB, "trash": trash}));
    let mut named = claim("named", "1Gi");
    named["spec"]["volumeName"] = "pvc-old".into();
    [claim("data", "1Gi"), named].into_iter().for_each(|claim| see(&caches, claim));

    let plan = run(&caches, "nodes n1") + &run(&caches, "nodes n1");
    assert!(plan.contains("create persistentvolumes pvc-data") && !plan.contains("pvc-old"), "{plan}");
}

#[test]
fn a_volume_skips_the_trash_if_its_class_says_so_or_it_is_ephemeral() {
    for (parameter, owner, attribute) in
        [("true", "StatefulSet", None), ("false", "StatefulSet", Some("false")), ("true", "Pod", Some("false"))]
    {
        let (caches, mut claim) = (cluster(), claim("data", "1Gi"));
        let mut class = object(&caches, &STORAGE_CLASSES, "local");
        class["parameters"] = json!({"trash": parameter});
        claim["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "v1", "kind": owner, "name": "app", "uid": "app", "controller": true}]);
        [class, claim].into_iter().for_each(|object| update(&caches, object));

        run(&caches, "nodes n1");
        let volume = object(&caches, &PERSISTENT_VOLUMES, "pvc-data");
        assert_eq!(volume["spec"]["csi"]["volumeAttributes"]["trash"].as_str(), attribute, "{parameter} {owner}");
    }
}

#[test]
fn data_that_is_retained_or_shared_is_not_deleted() {
    let (caches, mut volume) = released("Retain");
    volume["metadata"]["deletionTimestamp"] = crate::testing::NOW.into();
    update(&caches, volume);
    let plan = run(&caches, "nodes n1");
    assert!(plan.contains(r#""finalizers":[]"#) && !plan.contains(DELETE), "{plan}");

    let (caches, mut twin) = released("Delete");
    twin["metadata"]["name"] = "imported".into();
    twin["status"]["phase"] = "Available".into();
    update(&caches, twin);
    assert!(!run(&caches, "nodes n1").contains(DELETE));
}

#[test]
fn a_claim_says_that_its_node_or_disk_is_gone() {
    let (caches, _) = bound();
    report(&caches, &json!({"pool": "another"}));
    assert_plans(&caches, "nodes n1", "VolumeNodeGone on data: node n1 has been reinstalled");
    caches.of(&NODES).apply(client::SourceEvent::Reset(Vec::new(), 11));
    assert_plans(&caches, "nodes n1", "VolumeNodeGone on data: node n1 no longer exists");

    let (caches, _) = released("Delete");
    report(&caches, &json!({"pool": "another"}));
    let plan = run(&caches, "nodes n1");
    assert!(plan.contains("kubectl delete pv pvc-data") && !plan.contains(DELETE), "{plan}");
}

/// The node reports this outcome for each of its tasks.
pub(super) fn finish_tasks(caches: &Caches, outcome: &Value) {
    let outcomes =
        BTreeMap::from_iter(storage_tasks::given(caches, "n1", LOCAL_OWNER).into_iter().map(|key| (key, outcome)));
    report(caches, &json!({"pool": "p", "available": 9 * GIB, "takesTasks": true, "outcomes": outcomes}));
}

#[test]
fn a_claim_with_a_data_source_gets_its_volume_only_when_that_is_filled() {
    let ((caches, _), mut clone) = (bound(), claim("clone", "1Gi"));
    clone["spec"]["dataSource"] = json!({"kind": "PersistentVolumeClaim", "name": "data"});
    clone["metadata"]["annotations"][SELECTED_NODE] = "n2".into();
    update(&caches, clone.clone());
    assert_plans(&caches, "persistentvolumeclaims a/clone", r#"selected-node":"n1""#);
    clone["metadata"]["annotations"][SELECTED_NODE] = "n1".into();
    update(&caches, clone);
    assert_plans(&caches, "nodes n1", "its agent has not reported its storage");
    finish_tasks(&caches, &Value::Null);
    let assignment = super::backup_tests::step(&caches, "nodes n1");
    assert!(assignment.contains(ASSIGN) && !assignment.contains("is filling"), "{assignment}");
    assert_plans(&caches, "nodes n1", "Node n1 is filling");
    finish_tasks(&caches, &json!({"error": "the disk is full"}));
    assert_plans(&caches, "nodes n1", "ProvisioningFailed on clone: the disk is full");
    assert!(caches.get(&PERSISTENT_VOLUMES, &Key::new("", "pvc-clone")).is_none());
    finish_tasks(&caches, &json!({}));
    assert_plans(&caches, "nodes n1", "create persistentvolumes pvc-clone");
}

#[test]
fn a_backup_is_made_when_it_is_due_or_requested() {
    use kontiki_api::repository::STATE;
    use kontiki_api::volume_backup::annotation::{EVERY, REQUEST};
    for (annotations, ended, expected) in [
        (json!({EVERY: "1h"}), "2026-01-01T00:00:00Z", "wake after 3000s"),
        (json!({EVERY: "10m"}), "2026-01-01T00:00:00Z", ASSIGN),
        (json!({EVERY: "1d"}), "2036-01-01T00:00:00Z", ASSIGN),
        (json!({EVERY: "off", REQUEST: "now"}), "2026-01-01T00:09:00Z", ASSIGN),
        (
            json!({EVERY: "@daily"}),
            "2026-01-01T00:00:00Z",
            "VolumeBackupFailed on data: set backup.kontiki.io/every to off",
        ),
    ] {
        let (caches, mut claim) = bound();
        let mut volume = object(&caches, &PERSISTENT_VOLUMES, "pvc-data");
        volume["metadata"]["annotations"][STATE] = json!({"ended": ended}).to_string().into();
        claim["metadata"]["annotations"] = annotations;
        [volume, claim].into_iter().for_each(|object| update(&caches, object));
        finish_tasks(&caches, &Value::Null);
        assert_plans(&caches, "nodes n1", expected);
    }
}

#[test]
fn a_volume_gets_a_wrapper_if_its_class_asks_or_else_if_it_has_a_schedule() {
    for (parameters, every, attribute) in [
        (json!({}), "off", Some("false")),
        (json!({}), "1h", None),
        (json!({"wrap": "true"}), "off", None),
        (json!({"wrap": "false"}), "1h", Some("false")),
    ] {
        let (caches, mut claim) = (cluster(), claim("data", "1Gi"));
        let mut class = object(&caches, &STORAGE_CLASSES, "local");
        class["parameters"] = parameters;
        claim["metadata"]["annotations"][kontiki_api::volume_backup::annotation::EVERY] = every.into();
        [class, claim].into_iter().for_each(|object| update(&caches, object));
        run(&caches, "nodes n1");
        let volume = object(&caches, &PERSISTENT_VOLUMES, "pvc-data");
        assert_eq!(volume["spec"]["csi"]["volumeAttributes"]["wrap"].as_str(), attribute, "{every}");
    }
}

#[test]
fn a_volume_is_prefilled_only_if_its_class_asks_and_has_images() {
    for (parameters, expected) in [
        (json!({}), Ok(None)),
        (json!({"prefill": "true"}), Ok(Some("true"))),
        (json!({"prefill": "yes"}), Err("true or false for trash, wrap and prefill")),
        (json!({"prefill": "true", "type": "directory"}), Err("remove the parameter prefill")),
    ] {
        let (caches, claim) = (cluster(), claim("data", "1Gi"));
        let mut class = object(&caches, &STORAGE_CLASSES, "local");
        class["parameters"] = parameters;
        [class.clone(), claim].into_iter().for_each(|object| update(&caches, object));

        let plan = run(&caches, "nodes n1");
        match expected {
            Ok(attribute) => {
                let volume = object(&caches, &PERSISTENT_VOLUMES, "pvc-data");
                assert_eq!(volume["spec"]["csi"]["volumeAttributes"]["prefill"].as_str(), attribute);
            }
            Err(fix) => {
                assert!(!plan.contains("pvc-data"), "{plan}");
                assert!(classes::volume_type(&class).unwrap_err().contains(fix));
            }
        }
    }
}

#[test]
fn the_class_annotation_wins_over_the_field_even_if_it_is_empty() {
    for (annotation, field, is_provisioned) in
        [("", "local", false), ("other", "local", false), ("local", "other", true)]
    {
        let caches = cluster();
        let mut claim = claim("data", "1Gi");
        claim["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-class"] = annotation.into();
        claim["spec"]["storageClassName"] = field.into();
        see(&caches, claim);

        let plan = run(&caches, "nodes n1");
        assert_eq!(plan.contains("pvc-data"), is_provisioned, "{annotation:?}: {plan}");
    }
}

#[test]
fn a_claim_has_the_backup_schedule_of_the_class_in_its_annotation() {
    let caches = cluster();
    let mut class = object(&caches, &crate::framework::caches::resources::STORAGE_CLASSES, "local");
    class["metadata"]["annotations"][kontiki_api::volume_backup::annotation::EVERY] = "1h".into();
    update(&caches, class);

    let mut claim = claim("data", "1Gi");
    claim["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-class"] = "local".into();
    claim["spec"]["storageClassName"] = Value::Null;
    assert_eq!(backup_settings::BackupSettings::of_json(&caches, &claim).every(), "1h");
}

#[test]
fn a_refused_class_does_not_hold_up_the_other() {
    let caches = caches("");
    report(&caches, &json!({"pool": "p"}));
    let done = plan_for(&caches, &CONTROLLER, "storageclasses *").despite(" local ");
    assert!(done.starts_with("create storageclasses.storage.k8s.io local-path"), "{done}");
}

#[test]
fn a_refused_volume_does_not_hold_up_the_others_of_its_node() {
    let (caches, _) = released("Delete");
    report(&caches, &json!({"pool": "p", "available": 9 * GIB}));
    see(&caches, claim("first", "1Gi"));
    see(&caches, claim("second", "1Gi"));
    let done = plan_for(&caches, &CONTROLLER, "nodes n1").despite("persistentvolumes pvc-first");
    assert!(done.contains("create persistentvolumes pvc-second") && done.contains(DELETE), "{done}");
}

#[test]
fn a_snapshot_is_told_why_its_content_is_refused() {
    let (caches, _) = bound();
    let class = json!({"kind": "VolumeSnapshotClass", "metadata": {"name": "c"}, "driver": DRIVER});
    let spec = json!({"volumeSnapshotClassName": "c", "source": {"persistentVolumeClaimName": "data"}});
    let snapshot = json!({"kind": "VolumeSnapshot", "metadata": {"name": "s", "namespace": "a"}, "spec": spec});
    let served = |resource, kind: &str, namespaced| caches::Served {
        resource,
        kind: kind.to_owned(),
        namespaced,
        deletable: true,
    };
    caches.set_served(vec![
        served(VOLUME_SNAPSHOT_CLASSES, "VolumeSnapshotClass", false),
        served(VOLUME_SNAPSHOTS, "VolumeSnapshot", true),
    ]);
    [class, snapshot].into_iter().for_each(|object| see(&caches, object));

    let plan = plan_for(&caches, &CONTROLLER, "volumesnapshots a/s");
    let complaint = plan.requests().find_map(|request| request.on_failure.as_ref());
    assert_eq!(complaint.map(|event| event.reason.as_str()), Some("SnapshotFailed"), "{plan}");
}
