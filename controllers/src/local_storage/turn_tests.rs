//! Turns between namespaces, batches of requests, the progress of backups, and damage.

use client::storage::SELECTED_NODE;
use kontiki_api::repository::STATE;
use kontiki_api::volume_backup::annotation::{DAMAGE, EVERY, REQUEST};
use serde_json::json;

use super::backup_tests::{CLAIM, backed_up, listed, merge, own, settle, shown, step, with_node_storage};
use super::tests::{finish_tasks, object, update};
use super::*;
use crate::framework::caches::local_volumes::PROVISIONER;
use crate::testing::text;

fn tasks(caches: &Caches) -> BTreeMap<String, Task> {
    storage_tasks::given_tasks(caches, "n1", LOCAL_OWNER)
}

fn pending_restore(caches: &Caches, namespace: &str, name: &str) -> Value {
    update(caches, json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace, "uid": namespace}}));
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": namespace, "uid": format!("{namespace}-{name}"),
            "annotations": {PROVISIONER: DRIVER, SELECTED_NODE: "n1"}},
        "spec": {"storageClassName": "local-path", "resources": {"requests": {"storage": "1Mi"}},
            "dataSourceRef": {"apiGroup": "backup.kontiki.io", "kind": "VolumeBackup", "name": "old"}},
    })
}

fn change(caches: &Caches, resource: &client::Resource, key: &Key, patch: &Value) {
    let mut object = json_of(&caches.get(resource, key).unwrap());
    merge(&mut object, patch);
    update(caches, object);
}

fn annotate(caches: &Caches, annotations: &Value) {
    change(
        caches,
        &PERSISTENT_VOLUME_CLAIMS,
        &Key::new("a", "data"),
        &json!({"metadata": {"annotations": annotations}}),
    );
}

fn count(caches: &Caches, namespace: &str) -> usize {
    tasks(caches).values().filter(|task| task.namespace() == namespace).count()
}

#[test]
fn a_namespace_with_1600_pending_restores_leaves_room_for_the_others() {
    let caches = backed_up();
    (0..1600).for_each(|number| update(&caches, pending_restore(&caches, "flood", &format!("c{number}"))));
    let plan = step(&caches, "nodes n1");
    assert_eq!(plan.matches("WaitingForTurn").count(), 32);
    assert!(plan.lines().count() < 50, "{plan}");
    let first = tasks(&caches);
    assert_eq!(first.len(), 8);

    [pending_restore(&caches, "flood", "a-first"), pending_restore(&caches, "other", "c")]
        .into_iter()
        .for_each(|it| update(&caches, it));
    annotate(&caches, &json!({REQUEST: "now"}));
    step(&caches, "nodes n1");
    assert_eq!(["flood", "other", "a"].map(|namespace| count(&caches, namespace)), [8, 1, 1]);
    assert!(first.keys().all(|key| tasks(&caches).contains_key(key)));
}

#[test]
fn failing_tasks_make_way_but_cannot_fill_the_report() {
    let caches = backed_up();
    (0..40).for_each(|number| update(&caches, pending_restore(&caches, "flood", &format!("c{number}"))));
    let counts = [(); 3].map(|()| {
        finish_tasks(&caches, &json!({"error": "there is no such backup"}));
        step(&caches, "nodes n1");
        count(&caches, "flood")
    });
    assert_eq!(counts, [8, 16, 16]);
}

#[test]
fn the_restores_of_many_namespaces_leave_room_for_a_backup() {
    let caches = backed_up();
    (0..500).for_each(|number| update(&caches, pending_restore(&caches, &format!("n{number}"), "c")));
    step(&caches, "nodes n1");
    annotate(&caches, &json!({REQUEST: "now"}));
    step(&caches, "nodes n1");
    assert_eq!((tasks(&caches).len(), count(&caches, "a")), (401, 1));
}

#[test]
fn simultaneous_requests_share_a_backup_and_a_later_one_gets_its_own() {
    let caches = backed_up();
    let ask = |name: &str| update(&caches, own("VolumeBackup", name, &json!({"claimName": "data"})));
    (0..50).for_each(|number| ask(&format!("r{number}")));
    settle(&caches);
    let first = tasks(&caches);
    ask("z-late");
    settle(&caches);
    assert_eq!((first.len(), &tasks(&caches)), (1, &first));
    finish_tasks(&caches, &json!({"backups": listed(&["00000002", "00000003"])}));
    settle(&caches);
    let all = shown(&caches, &VOLUME_BACKUPS);
    assert_eq!(all.iter().filter(|line| line.ends_with(" 00000003 Saved")).count(), 50);
    assert_eq!(all.last().unwrap(), "z-late  Pending");
    assert!(tasks(&caches).len() == 1 && tasks(&caches) != first);

    finish_tasks(&caches, &json!({"error": "the bucket is full"}));
    settle(&caches);
    ask("z-later");
    settle(&caches);
    finish_tasks(&caches, &json!({"backups": listed(&["00000004"])}));
    settle(&caches);
    assert_eq!(shown(&caches, &VOLUME_BACKUPS), ["z-late 00000004 Saved", "z-later 00000004 Saved"]);
}

/// The node says this of its one task.
fn report(caches: &Caches, field: &str, value: &Value) {
    let key = tasks(caches).pop_first().unwrap().0;
    change(caches, &NODE_STORAGES, &Key::new("", "n1"), &json!({"status": {field: {key: value}}}));
}

/// The status and the message of the condition Ready.
fn ready(caches: &Caches, resource: &client::Resource, name: &str) -> String {
    let ready = &json_of(&caches.get(resource, &Key::new("a", name)).unwrap())["status"]["conditions"][0];
    format!("{} {}", text(&ready["status"]), text(&ready["message"]))
}

/// Dates the policy's progress back.
fn pass(caches: &Caches, time: &str) {
    let patch = json!({"status": {"progress": {"updateTime": time, "lastMovementTime": time}}});
    change(caches, &VOLUME_BACKUP_POLICIES, &Key::new("a", "data"), &patch);
    settle(caches);
}

#[test]
fn an_overdue_backup_fails_only_while_it_does_not_move() {
    let caches = backed_up();
    with_node_storage(&caches, "n1");
    settle(&caches);
    let state = json!({"ended": "2025-12-01T00:00:00Z", "backups": listed(&["00000001"])}).to_string();
    change(
        &caches,
        &PERSISTENT_VOLUMES,
        &Key::new("", "pvc-data"),
        &json!({"metadata": {"annotations": {STATE: state}}}),
    );
    settle(&caches);
    let policy = || ready(&caches, &VOLUME_BACKUP_POLICIES, "data");
    assert!(matches!(tasks(&caches).pop_first(), Some((_, Task::Backup(task))) if task.capacity == 1 << 30));
    report(&caches, "progress", &json!({"activity": "uploading", "transferredBytes": 5 << 20}));
    let plan = step(&caches, "nodes n1");
    assert!(!plan.contains("patch") && plan.contains("wake after 10s"), "{plan}");
    pass(&caches, "2025-12-31T20:00:00Z");
    assert_eq!(policy(), "True the last backup has succeeded; node n1 is uploading (5Mi transferred)");

    report(&caches, "progress", &json!({"activity": "waiting for a lock", "transferredBytes": 7 << 20}));
    pass(&caches, "2025-12-31T23:59:00Z");
    assert!(
        policy().starts_with("False the backup is late") && policy().ends_with("n1 is waiting for a lock"),
        "{}",
        policy()
    );
    report(&caches, "progress", &json!({"activity": "uploading", "transferredBytes": 9 << 20}));
    pass(&caches, "2025-12-31T23:59:00Z");
    assert!(policy().starts_with("True"), "{}", policy());
}

#[test]
fn a_request_shows_what_its_node_does_and_fails_only_when_that_is_blocked() {
    let caches = backed_up();
    with_node_storage(&caches, "n1");
    update(&caches, own("VolumeBackup", "now", &json!({"claimName": "data"})));
    settle(&caches);
    report(&caches, "progress", &json!({"activity": "reading the volume"}));
    pass(&caches, "2025-12-31T20:00:00Z");
    assert_eq!(ready(&caches, &VOLUME_BACKUPS, "now"), "Unknown node n1 is reading the volume");
    report(&caches, "progress", &json!({"activity": "waiting for the repository"}));
    pass(&caches, "2025-12-31T20:00:00Z");
    assert!(ready(&caches, &VOLUME_BACKUPS, "now").starts_with("False the backup is late"));
}

#[test]
fn a_name_with_the_word_turn_does_not_hide_that_a_backup_is_blocked() {
    let caches = backed_up();
    with_node_storage(&caches, "n1");
    update(&caches, own("VolumeBackup", "now", &json!({"claimName": "data"})));
    settle(&caches);
    report(&caches, "progress", &json!({"activity": "waiting for its turn after other tasks"}));
    pass(&caches, "2025-12-31T20:00:00Z");
    assert!(ready(&caches, &VOLUME_BACKUPS, "now").starts_with("Unknown"));
    report(&caches, "progress", &json!({"activity": "waiting for the repository's lock, which is held by turn-1"}));
    pass(&caches, "2025-12-31T20:00:00Z");
    assert!(ready(&caches, &VOLUME_BACKUPS, "now").starts_with("False the backup is late"));
}

#[test]
fn damage_is_loud_for_a_day_or_until_it_is_acknowledged() {
    let caches = backed_up();
    with_node_storage(&caches, "n1");
    annotate(&caches, &json!({REQUEST: "now"}));
    settle(&caches);
    report(&caches, "progress", &json!({"damage": "the backup 00000001 is lost"}));
    report(&caches, "outcomes", &json!({"backups": listed(&["00000003"])}));
    settle(&caches);
    assert_eq!(shown(&caches, &VOLUME_BACKUP_POLICIES), ["data  RepositoryDamaged"]);
    let plan = step(&caches, "nodes n1");
    assert!(plan.contains("Warning RepositoryDamaged on data") && plan.contains("00000001 is lost"), "{plan}");
    for value in [Value::Null, json!("2025-12-31T00:09:00Z old")] {
        change(
            &caches,
            &PERSISTENT_VOLUMES,
            &Key::new("", "pvc-data"),
            &json!({"metadata": {"annotations": {DAMAGE: value}}}),
        );
        settle(&caches);
        assert_eq!(shown(&caches, &VOLUME_BACKUP_POLICIES), ["data  BackedUp"]);
        assert_eq!(annotation(&object(&caches, &PERSISTENT_VOLUMES, "pvc-data"), DAMAGE), "");
    }
}

/// The key of the backup that the node has, and whether it verifies.
fn backup_task(caches: &Caches) -> Option<(String, bool)> {
    tasks(caches).into_iter().find_map(|(key, task)| match task {
        Task::Backup(task) => Some((key, task.verify)),
        _ => None,
    })
}

#[test]
fn a_backup_begins_again_and_verifies_after_a_restore_or_rehearsal_has_met_damage() {
    for (kind, error, damage, verifies) in [
        ("restore", "no room", None, false),
        ("restore", "it has failed", Some("a pack"), true),
        ("rehearse", "it has failed", Some("a pack"), true),
    ] {
        let caches = backed_up();
        with_node_storage(&caches, "n1");
        annotate(&caches, &json!({REQUEST: "now"}));
        settle(&caches);
        // Nothing wants this task any more, as after a VolumeRestore was undone.
        let mut task = json!(kontiki_api::node_storage::RestoreTask::default());
        task["repository"] = json!({"namespace": "a", "claim": "data"});
        let status = json!({"outcomes": {"local.r": {"error": error}}, "progress": {"local.r": {"damage": damage}}});
        let failed = json!({"spec": {"tasks": {"local.r": {kind: task}}}, "status": status});
        change(&caches, &NODE_STORAGES, &Key::new("", "n1"), &failed);
        settle(&caches);
        assert_eq!((tasks(&caches).len(), backup_task(&caches).unwrap().1), (1, verifies), "{kind}: {error}");
    }
}

#[test]
fn damage_that_a_restore_has_met_is_shown_until_one_backup_has_verified() {
    let caches = backed_up();
    with_node_storage(&caches, "n1");
    let mut copy = pending_restore(&caches, "a", "copy");
    copy["spec"]["dataSourceRef"]["name"] = "data".into();
    update(&caches, copy);
    settle(&caches);
    report(&caches, "progress", &json!({"damage": "a pack"}));
    report(&caches, "outcomes", &json!({"error": "it has failed"}));
    settle(&caches);
    assert_eq!(shown(&caches, &VOLUME_BACKUP_POLICIES), ["data  RepositoryDamaged"]);
    assert_eq!(shown(&caches, &VOLUME_BACKUPS)[1], "data-00000002 00000002 Unverified");

    update(&caches, own("VolumeBackup", "now", &json!({"claimName": "data"})));
    settle(&caches);
    let (key, verifies) = backup_task(&caches).unwrap();
    assert!(verifies);
    let saved = json!({"status": {"outcomes": {key: {"backups": listed(&["00000002", "00000003"])}}}});
    change(&caches, &NODE_STORAGES, &Key::new("", "n1"), &saved);
    settle(&caches);
    // The restore still shows its failure.
    assert_eq!((tasks(&caches).len(), backup_task(&caches)), (1, None));
    assert_eq!(shown(&caches, &VOLUME_BACKUP_POLICIES), ["data  BackedUp"]);
    assert_eq!(shown(&caches, &VOLUME_BACKUPS), ["data-00000002 00000002 Saved", "now 00000003 Saved"]);
}

#[test]
fn a_repository_that_has_vanished_counts_as_damage() {
    let caches = backed_up();
    with_node_storage(&caches, "n1");
    for (ids, reason) in [(&["00000003", "00000004"][..], "BackedUp"), (&["00000005"], "RepositoryDamaged")] {
        annotate(&caches, &json!({REQUEST: reason}));
        settle(&caches);
        report(&caches, "outcomes", &json!({"backups": listed(ids)}));
        settle(&caches);
        assert_eq!(shown(&caches, &VOLUME_BACKUP_POLICIES), [format!("data  {reason}")]);
    }
}

#[test]
fn a_schedule_for_a_shared_volume_is_refused_aloud() {
    let caches = backed_up();
    let shared = json!({"spec": {"csi": {"driver": kontiki_api::shared_storage::DRIVER}}});
    change(&caches, &PERSISTENT_VOLUMES, &Key::new("", "pvc-data"), &shared);
    annotate(&caches, &json!({EVERY: null}));
    change(&caches, &STORAGE_CLASSES, &Key::new("", "local"), &json!({"metadata": {"annotations": {EVERY: "1h"}}}));
    assert!(step(&caches, CLAIM).contains("Warning VolumeBackupFailed on data: only volumes of local.kontiki.io"));
    settle(&caches);
    assert_eq!(shown(&caches, &VOLUME_BACKUP_POLICIES), ["data  UnsupportedVolume"]);
}
