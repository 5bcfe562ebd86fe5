//! Backups as objects, and default backups.

use kontiki_api::node_storage::BackupTask;
use kontiki_api::reason::PAUSE_EXCEEDED;
use kontiki_api::repository::{STATE, State};
use kontiki_api::volume_backup::annotation::{EVERY, KEEP, READ_LIVE};
use serde_json::json;

use super::tests::{bound, finish_tasks, object, update};
use super::*;
use crate::framework::options::Options;
use crate::framework::plan::Action;
use crate::testing::{plan_after, text};

pub(super) const CLAIM: &str = "volumebackuppolicies a/data";

pub(super) fn merge(target: &mut Value, patch: &Value) {
    let (Value::Object(fields), Value::Object(changes)) = (&mut *target, patch) else { return *target = patch.clone() };
    for (name, change) in changes {
        match change {
            Value::Null => drop(fields.remove(name)),
            change => merge(fields.entry(name).or_insert_with(|| json!({})), change),
        }
    }
}

/// Carries out the plan for an item, and returns it as text.
pub(super) fn step(caches: &Caches, item: &str) -> String {
    let plan = plan_after(1, caches, &CONTROLLER, item);
    for request in plan.requests() {
        match &request.action {
            Action::Create { body, .. } => {
                let mut body = body.clone();
                body["metadata"]["uid"] = body["metadata"]["name"].clone();
                update(caches, body);
            }
            Action::Patch { resource, key, patch, .. } => {
                let mut object = json_of(&caches.get(resource, key).unwrap());
                merge(&mut object, patch);
                update(caches, object);
            }
            Action::Delete(deletion) => {
                let (resource, key) = (&deletion.resource, &deletion.observed.key);
                let (cache, gone) = (caches.of(resource), caches.get(resource, key).unwrap().object.clone());
                cache.apply(client::SourceEvent::Deleted(gone, cache.revision() + 1));
            }
            other => panic!("{other}"),
        }
    }
    plan.to_string()
}

pub(super) fn settle(caches: &Caches) {
    let is_idle = || {
        ["nodes n1", CLAIM].map(|item| step(caches, item)).iter().all(|plan| {
            !plan.lines().any(|line| ["create", "patch", "delete"].iter().any(|verb| line.starts_with(verb)))
        })
    };
    assert!((0..12).any(|_| is_idle()), "the plans do not come to rest");
}

pub(super) fn own(kind: &str, name: &str, spec: &Value) -> Value {
    json!({"apiVersion": "kontiki.io/v1", "kind": kind, "metadata": {"name": name, "namespace": "a", "uid": name}, "spec": spec})
}

pub(super) fn listed(ids: &[&str]) -> Value {
    ids.iter().map(|id| json!({"id": id, "time": "2026-01-01T00:00:00Z"})).collect()
}

/// The name, ID and reason of each object.
pub(super) fn shown(caches: &Caches, resource: &client::Resource) -> Vec<String> {
    let line = |it: Value| {
        [&it["metadata"]["name"], &it["status"]["id"], &it["status"]["conditions"][0]["reason"]].map(text).join(" ")
    };
    caches.of(resource).list().iter().map(json_of).map(line).collect()
}

/// A claim with a schedule, whose volume has two backups.
pub(super) fn backed_up() -> Caches {
    let (caches, mut claim) = bound();
    let mut volume = object(&caches, &PERSISTENT_VOLUMES, "pvc-data");
    let state = json!({"ended": "2026-01-01T00:00:00Z", "backups": listed(&["00000001", "00000002"])});
    volume["metadata"]["annotations"][STATE] = state.to_string().into();
    claim["metadata"]["annotations"] = json!({EVERY: "1h", KEEP: "5"});
    [volume, claim].into_iter().for_each(|object| update(&caches, object));
    finish_tasks(&caches, &Value::Null);
    caches
}

/// A ready node whose agent has a NodeStorage.
pub(super) fn with_node_storage(caches: &Caches, name: &str) {
    let (metadata, ready) =
        (json!({"name": name, "uid": format!("{name}-uid")}), json!({"type": "Ready", "status": "True"}));
    update(
        caches,
        json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": {"conditions": [ready]}}),
    );
    let status = json!({"pool": "p", "takesTasks": true, "available": 1_u64 << 40});
    update(
        caches,
        json!({"apiVersion": "kontiki.io/v1", "kind": "NodeStorage", "metadata": metadata, "spec": {}, "status": status}),
    );
}

#[test]
fn the_objects_follow_the_repository() {
    let caches = backed_up();
    settle(&caches);
    assert_eq!(shown(&caches, &VOLUME_BACKUP_POLICIES), ["data  BackedUp"]);
    assert_eq!(shown(&caches, &VOLUME_BACKUPS), ["data-00000001 00000001 Saved", "data-00000002 00000002 Saved"]);

    let mut of_earlier_claim = own("VolumeBackup", "old", &json!({"claimName": "data", "id": "0000000a"}));
    of_earlier_claim["status"] = json!({"id": "0000000a", "claimUID": "earlier"});
    [of_earlier_claim, own("VolumeBackup", "now", &json!({"claimName": "data"}))]
        .into_iter()
        .for_each(|it| update(&caches, it));
    settle(&caches);
    finish_tasks(&caches, &json!({"error": "the bucket is full"}));
    settle(&caches);
    assert_eq!(shown(&caches, &VOLUME_BACKUP_POLICIES), ["data  BackupFailed"]);
    assert_eq!(shown(&caches, &VOLUME_BACKUPS)[2], "now  BackupFailed");
    finish_tasks(&caches, &json!({"backups": listed(&["00000002", "00000003"])}));
    settle(&caches);
    assert_eq!(shown(&caches, &VOLUME_BACKUP_POLICIES), ["data  BackedUp"]);
    assert_eq!(
        shown(&caches, &VOLUME_BACKUPS),
        ["data-00000002 00000002 Saved", "now 00000003 Saved", "old 0000000a NotListed"]
    );
    assert!(storage_tasks::given(&caches, "n1", LOCAL_OWNER).is_empty());
}

#[test]
fn a_policy_wins_over_annotations_and_says_when_it_has_no_claim() {
    let caches = backed_up();
    update(&caches, own("VolumeBackupPolicy", "data", &json!({"every": "5m"})));
    update(&caches, own("VolumeBackupPolicy", "daat", &json!({"every": "5m"})));
    step(&caches, "volumebackuppolicies a/daat");
    settle(&caches);
    assert_eq!(shown(&caches, &VOLUME_BACKUP_POLICIES), ["daat  ClaimNotFound", "data  BackedUp"]);
    assert_eq!(storage_tasks::given(&caches, "n1", LOCAL_OWNER).len(), 1);
}

#[test]
fn a_later_schedule_is_told_once_how_to_shorten_its_pause() {
    let caches = backed_up();
    let mut events = Vec::new();
    for _ in 0..4 {
        let requests = plan_after(1, &caches, &CONTROLLER, CLAIM).into_requests();
        events.extend(requests.filter_map(|request| Some(request.on_success?.message)));
        step(&caches, CLAIM);
    }
    assert!(events.len() == 1 && events[0].contains("`kontiki volume move -n a data --to n1`"), "{events:?}");
}

/// A claim that says nothing about backups, in a cluster with a location for them. Its node has a NodeStorage.
fn with_location() -> (Caches, Value) {
    let (caches, claim) = bound();
    let caches = caches.with_options(Options { has_backup_location: true, ..Options::default() });
    with_node_storage(&caches, "n1");
    report(&caches, &json!({"takesDefaultBackups": true}));
    (caches, claim)
}

fn report(caches: &Caches, status: &Value) {
    let mut storage = object(caches, &NODE_STORAGES, "n1");
    merge(&mut storage["status"], status);
    update(caches, storage);
}

/// The backup that the node has to make once the plans have come to rest, and its key.
fn backup_task(caches: &Caches) -> Option<(String, BackupTask)> {
    settle(caches);
    match storage_tasks::given_tasks(caches, "n1", LOCAL_OWNER).pop_first()? {
        (key, Task::Backup(task)) => Some((key, task)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_claim_is_backed_up_daily_once_there_is_a_location_unless_its_owner_chooses() {
    let (caches, mut claim) = with_location();
    let (key, task) = backup_task(&caches).unwrap();
    assert_eq!((task.is_default, task.may_read_live, task.pause_seconds), (true, false, 2));
    let policy = json_of(&caches.get(&VOLUME_BACKUP_POLICIES, &Key::new("a", "data")).unwrap());
    assert_eq!(policy["status"]["every"], "1d");

    claim["metadata"]["annotations"] = json!({READ_LIVE: "true"});
    update(&caches, claim.clone());
    let (live_key, task) = backup_task(&caches).unwrap();
    assert!(task.may_read_live && live_key != key);

    claim["metadata"]["annotations"] = json!({EVERY: "1d"});
    update(&caches, claim.clone());
    let (_, task) = backup_task(&caches).unwrap();
    assert_eq!((task.is_default, task.pause_seconds), (false, 30));

    claim["metadata"]["annotations"] = json!({EVERY: "off"});
    update(&caches, claim);
    assert_eq!(backup_task(&caches), None);
}

#[test]
fn an_ephemeral_volume_and_one_on_an_older_agent_get_no_default_backup() {
    let (caches, mut claim) = with_location();
    report(&caches, &json!({"takesDefaultBackups": null}));
    assert_eq!(backup_task(&caches), None);

    report(&caches, &json!({"takesDefaultBackups": true}));
    claim["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "p", "controller": true}]);
    update(&caches, claim);
    assert_eq!(backup_task(&caches), None);
    assert!(caches.of(&VOLUME_BACKUP_POLICIES).is_empty());
}

#[test]
fn data_that_must_vanish_gets_no_default_backup() {
    let (caches, _) = with_location();
    let mut class = object(&caches, &STORAGE_CLASSES, "local");
    class["parameters"] = json!({"trash": "false"});
    update(&caches, class);
    assert_eq!(backup_task(&caches), None);
}

#[test]
fn a_failed_default_backup_is_a_problem_and_leaves_the_node_alone_until_the_owner_chooses() {
    for (reason, is_repeated_within_hours) in [("BucketFull", true), (PAUSE_EXCEEDED, false)] {
        let (caches, mut claim) = with_location();
        let (key, _) = backup_task(&caches).unwrap();
        report(&caches, &json!({"outcomes": {key: {"error": "it has failed", "reason": reason}}}));
        assert_eq!(backup_task(&caches), None);
        assert_eq!(shown(&caches, &VOLUME_BACKUP_POLICIES), ["data  BackupFailed"]);

        report(&caches, &json!({"outcomes": null}));
        let mut volume = object(&caches, &PERSISTENT_VOLUMES, "pvc-data");
        let mut state = State::parse(annotation(&volume, STATE));
        assert!(state.error.as_ref().unwrap().contains("set backup.kontiki.io/every to 1d or off"));
        state.default_failed = state.default_failed.map(|failed| failed - std::time::Duration::from_hours(2));
        volume["metadata"]["annotations"][STATE] = json!(state).to_string().into();
        update(&caches, volume);
        assert_eq!(backup_task(&caches).is_some(), is_repeated_within_hours, "{reason}");

        claim["metadata"]["annotations"] = json!({EVERY: "off"});
        update(&caches, claim);
        assert_eq!(backup_task(&caches), None);
        assert!(caches.of(&VOLUME_BACKUP_POLICIES).is_empty());
    }
}

#[test]
fn a_volume_of_other_storage_is_a_problem_until_its_owner_chooses() {
    let (caches, mut claim) = with_location();
    let mut volume = object(&caches, &PERSISTENT_VOLUMES, "pvc-data");
    volume["spec"]["csi"]["driver"] = "other.example.com".into();
    update(&caches, volume);
    for _ in 0..2 {
        step(&caches, CLAIM);
    }
    assert_eq!(shown(&caches, &VOLUME_BACKUP_POLICIES), ["data  UnsupportedVolume"]);

    claim["metadata"]["annotations"] = json!({EVERY: "off"});
    update(&caches, claim);
    step(&caches, CLAIM);
    assert!(caches.of(&VOLUME_BACKUP_POLICIES).is_empty());
}

#[test]
fn a_failed_default_backup_of_format_31_is_read() {
    let written = include_str!("../../../testing/fixtures/format-31/volume-state.json");
    let state = State::parse(written);
    assert!(state.default_failed.is_some());
    assert_eq!(json!(state), serde_json::from_str::<Value>(written).unwrap());
}
