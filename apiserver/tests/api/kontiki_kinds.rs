//! The group `kontiki.io/v1`: what it accepts, and who may do what with it.

use apiserver::UserInfo;
use http::Method;
use kontiki_api::acme_certificate::AcmeCertificate;
use kontiki_api::backup_rehearsal::BackupRehearsal;
use kontiki_api::cluster_status::ClusterStatus;
use kontiki_api::host_claim::HostClaim;
use kontiki_api::node_storage::NodeStorage;
use kontiki_api::volume_backup::{VolumeBackup, VolumeBackupPolicy};
use kontiki_api::volume_restore::VolumeRestore;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use testing::fixtures::{Release, assert_kept};

use crate::harness::{Answer, Fixture};

const GROUP: &str = "/apis/kontiki.io/v1";
const BACKUPS: &str = "/apis/kontiki.io/v1/namespaces/default/volumebackups";
const HOST_CLAIMS: &str = "/apis/kontiki.io/v1/hostclaims";
const POLICIES: &str = "/apis/kontiki.io/v1/namespaces/default/volumebackuppolicies";
const REHEARSALS: &str = "/apis/kontiki.io/v1/backuprehearsals";
const RESTORES: &str = "/apis/kontiki.io/v1/volumerestores";
const STORAGES: &str = "/apis/kontiki.io/v1/nodestorages";

async fn start() -> Fixture {
    let api = Fixture::start().await;
    api.store.commit_feature_level().await.unwrap();
    api
}

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "kontiki.io/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}

fn fixtures() -> Vec<Value> {
    serde_json::from_str(include_str!("../../../testing/fixtures/format-15/storage.json")).unwrap()
}

fn through<T: Serialize + DeserializeOwned>(object: &Value) -> Value {
    json!(serde_json::from_value::<T>(object.clone()).unwrap())
}

#[test]
fn released_objects_keep_every_field_in_their_types() {
    for release in Release::WITH_FORMATS_TO_20 {
        for written in release.json("objects.json").as_array_mut().unwrap() {
            // A patch that removes a node's last task leaves an empty map, which the type omits.
            let spec = written["spec"].as_object_mut().unwrap();
            spec.retain(|_, value| value.as_object().is_none_or(|map| !map.is_empty()));
            let read = match written["kind"].as_str().unwrap() {
                "AcmeCertificate" => through::<AcmeCertificate>(written),
                "BackupRehearsal" => through::<BackupRehearsal>(written),
                "ClusterStatus" => through::<ClusterStatus>(written),
                "HostClaim" => through::<HostClaim>(written),
                "NodeStorage" => through::<NodeStorage>(written),
                "VolumeBackup" => through::<VolumeBackup>(written),
                "VolumeBackupPolicy" => through::<VolumeBackupPolicy>(written),
                "VolumeRestore" => through::<VolumeRestore>(written),
                kind => panic!("add the type of {kind}"),
            };
            assert_kept(written, &read);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_format_15_keep_every_field_in_the_api_and_in_their_types() {
    let api = start().await;
    let types: [fn(&Value) -> Value; 5] = [
        through::<VolumeBackupPolicy>,
        through::<VolumeBackup>,
        through::<NodeStorage>,
        through::<BackupRehearsal>,
        through::<VolumeRestore>,
    ];
    for ((mut given, path), through) in
        fixtures().into_iter().zip([POLICIES, BACKUPS, STORAGES, REHEARSALS, RESTORES]).zip(types)
    {
        given["metadata"] = json!({"name": given["metadata"]["name"]});
        given["metadata"] =
            api.post(&format!("{path}?fieldValidation=Strict"), &given).await.expect(201)["metadata"].take();
        let name = given["metadata"]["name"].as_str().unwrap();
        let stored =
            through(&api.put(&format!("{path}/{name}/status?fieldValidation=Strict"), &given).await.expect(200));
        assert_eq!((&stored["spec"], &stored["status"]), (&given["spec"], &given["status"]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mistake_is_refused_with_its_fix() {
    let api = start().await;
    for (path, kind, spec, code, fix) in [
        (POLICIES, "VolumeBackupPolicy", json!({"evry": "1h"}), 400, "unknown field \"spec.evry\""),
        (POLICIES, "VolumeBackupPolicy", json!({"every": "5s"}), 422, "at least a minute"),
        (POLICIES, "VolumeBackupPolicy", json!({"maxPause": "2h"}), 422, "from 1s to 1h"),
        (POLICIES, "VolumeBackupPolicy", json!({"keep": 0}), 422, "spec.keep"),
        (BACKUPS, "VolumeBackup", json!({}), 422, "spec.claimName: Required"),
        (BACKUPS, "VolumeBackup", json!({"claimName": "../other"}), 422, "name of a PersistentVolumeClaim"),
        (BACKUPS, "VolumeBackup", json!({"claimName": "data", "id": "latest"}), 422, "spec.id"),
        (BACKUPS, "VolumeBackup", json!({"claimName": "data", "id": "0123abcd", "verify": true}), 422, "leave out"),
        (
            HOST_CLAIMS,
            "HostClaim",
            json!({"type": "Host", "host": "data", "claimants": [{"namespace": "A b", "role": "Holder"}]}),
            422,
            "namespace",
        ),
    ] {
        let refusal =
            api.post(&format!("{path}?fieldValidation=Strict"), &object(kind, "data", &spec)).await.refusal(code);
        assert!(refusal.contains(fix), "{spec}: {refusal}");
    }
    api.post(BACKUPS, &object("VolumeBackup", "one", &json!({"claimName": "data"}))).await.expect(201);
    let changed = api.merge(&format!("{BACKUPS}/one"), &json!({"spec": {"claimName": "other"}})).await;
    assert!(changed.refusal(422).contains("cannot be changed"));
    api.get("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/volumebackups.kontiki.io").await.expect(404);
    assert_eq!(api.get(GROUP).await.expect(200)["resources"].as_array().unwrap().len(), 2 * kontiki_api::PLURALS.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rehearsal_and_a_restore_are_checked() {
    let api = start().await;
    let of = |mode: &str, claims: Value| json!({"namespace": "shop", "mode": mode, "claims": claims});
    for (path, kind, spec, fix) in [
        (REHEARSALS, "BackupRehearsal", json!({"every": "weekly"}), "like 30m, 6h or 1d"),
        (REHEARSALS, "BackupRehearsal", json!({"namespace": "A/b"}), "spec.namespace"),
        (RESTORES, "VolumeRestore", of("Replace", json!([])), "from 1 to 500 claims"),
        (RESTORES, "VolumeRestore", of("Replace", json!([{"name": "a"}, {"name": "a"}])), "listed once"),
        (RESTORES, "VolumeRestore", of("Fill", json!([{"name": "a", "size": "big"}])), "such as 20Gi"),
        (RESTORES, "VolumeRestore", of("Fill", json!([{"name": "a", "backup": "../x"}])), "ID of a backup"),
        (RESTORES, "VolumeRestore", of("Move", json!([{"name": "a", "backup": "0123abcd"}])), "present data"),
    ] {
        let refusal = api.post(path, &object(kind, "one", &spec)).await.refusal(422);
        assert!(refusal.contains(fix), "{spec}: {refusal}");
    }
    api.post(RESTORES, &object("VolumeRestore", "one", &of("Replace", json!([{"name": "a"}])))).await.expect(201);
    let changed = api.merge(&format!("{RESTORES}/one"), &json!({"spec": {"namespace": "other"}})).await;
    assert!(changed.refusal(422).contains("cannot be changed"));
}

async fn as_node(api: &Fixture, method: Method, path: &str, body: &Value) -> Answer {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    api.send_as(Some(UserInfo::new("system:node:one", ["system:nodes"])), method, path, "application/json", body).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reports_for_itself_and_cannot_give_itself_a_task() {
    let (api, own, work) = (start().await, format!("{STORAGES}/one"), fixtures().remove(2)["spec"].take());
    let secret = "/api/v1/namespaces/default/secrets/ceph";
    as_node(&api, Method::POST, STORAGES, &object("NodeStorage", "two", &json!({}))).await.expect(403);
    as_node(&api, Method::POST, STORAGES, &object("NodeStorage", "one", &work)).await.expect(403);
    let mut created =
        as_node(&api, Method::POST, STORAGES, &object("NodeStorage", "one", &json!({}))).await.expect(201);
    (created["spec"], created["status"]) = (work.clone(), json!({"pool": "p"}));
    as_node(&api, Method::PUT, &own, &created).await.expect(403);
    let reported = as_node(&api, Method::PUT, &format!("{own}/status"), &created).await.expect(200);
    assert_eq!((&reported["spec"], &reported["status"]["pool"]), (&json!({}), &json!("p")));
    for path in [STORAGES, &format!("{STORAGES}/two"), REHEARSALS, RESTORES, secret] {
        as_node(&api, Method::GET, path, &Value::Null).await.expect(403);
    }
    api.merge(&own, &json!({"spec": work})).await.expect(200);
    as_node(&api, Method::GET, secret, &Value::Null).await.expect(404);
}
