//! Rehearsals, from the choice of a node to the condition.

use kontiki_api::repository::STATE;
use serde_json::json;

use super::backup_tests::{backed_up, listed, merge, shown, step, with_node_storage};
use super::tests::{object, update};
use super::*;

const ITEM: &str = "backuprehearsals all";

fn change(caches: &Caches, resource: &client::Resource, name: &str, patch: &Value) {
    let mut object = object(caches, resource, name);
    merge(&mut object, patch);
    update(caches, object);
}

/// The claim `a/data` on `n1`, the node `n2`, and a rehearsal that has not begun.
fn cluster() -> Caches {
    let caches = backed_up();
    ["n1", "n2"].into_iter().for_each(|node| with_node_storage(&caches, node));
    let metadata = json!({"name": "all", "uid": "r", "generation": 1});
    update(
        &caches,
        json!({"apiVersion": "kontiki.io/v1", "kind": "BackupRehearsal", "metadata": metadata, "spec": {"every": "7d"}}),
    );
    caches
}

fn add_claim(caches: &Caches, name: &str, has_backup: bool) {
    let mut claim = json_of(&caches.get(&PERSISTENT_VOLUME_CLAIMS, &Key::new("a", "data")).unwrap());
    merge(
        &mut claim,
        &json!({"metadata": {"name": name, "uid": name, "annotations": null}, "spec": {"volumeName": name}}),
    );
    let mut volume = object(caches, &PERSISTENT_VOLUMES, "pvc-data");
    merge(&mut volume, &json!({"metadata": {"name": name}, "spec": {"claimRef": {"name": name, "uid": name}}}));
    if !has_backup {
        volume["metadata"]["annotations"][STATE] = "{}".into();
    }
    [claim, volume].into_iter().for_each(|object| update(caches, object));
}

/// Lets the controllers work, and returns the node and the key of each task.
fn advance(caches: &Caches) -> Vec<(&'static str, String)> {
    for item in [ITEM, "nodes n1", "nodes n2"] {
        step(caches, item);
    }
    let of_node = |node| storage_tasks::given(caches, node, LOCAL_OWNER).into_iter().map(move |key| (node, key));
    ["n1", "n2"].into_iter().flat_map(of_node).collect()
}

fn finish(caches: &Caches, (node, key): &(&str, String), outcome: &Value) {
    let status = json!({"outcomes": {key: outcome}, "progress": {key: {"seconds": 7, "transferredBytes": 1024}}});
    change(caches, &NODE_STORAGES, node, &json!({"status": status}));
}

fn status(caches: &Caches) -> Value {
    object(caches, &BACKUP_REHEARSALS, "all")["status"].take()
}

#[test]
fn a_failure_stays_until_a_later_run_has_succeeded() {
    let caches = cluster();
    add_claim(&caches, "bare", false);
    let first = advance(&caches).remove(0);
    assert_eq!((first.0, shown(&caches, &BACKUP_REHEARSALS)), ("n2", vec!["all  Running".to_owned()]));
    finish(&caches, &first, &json!({"error": "a pack is missing"}));
    assert_eq!(advance(&caches), []);
    assert_eq!(status(&caches)["conditions"][0]["message"], "the backup of a/data was not restored: a pack is missing");
    assert_eq!(step(&caches, ITEM), "wake after 604800s\n");

    let week_ago = json!({"startTime": "2025-12-25T00:00:00Z", "endTime": "2025-12-25T00:10:00Z"});
    change(&caches, &BACKUP_REHEARSALS, "all", &json!({"status": {"run": week_ago}}));
    // The test's clock stands still, so the new run would get the key of the first.
    change(&caches, &NODE_STORAGES, "n2", &json!({"status": {"outcomes": null}}));
    let second = advance(&caches).remove(0);
    assert_eq!(shown(&caches, &BACKUP_REHEARSALS), ["all  RestoreFailed"]);
    finish(&caches, &second, &json!({"backups": listed(&["00000002"])}));
    assert_eq!(advance(&caches), []);
    let done = status(&caches);
    assert_eq!(
        (&done["conditions"][0]["status"], &done["lastSuccessTime"]),
        (&json!("True"), &json!(crate::testing::NOW))
    );
    assert_eq!(
        (&done["run"]["results"][0]["seconds"], &done["run"]["claimsWithoutBackup"]),
        (&json!(7), &json!(["a/bare"]))
    );

    change(&caches, &BACKUP_REHEARSALS, "all", &json!({"metadata": {"generation": 2}}));
    assert_ne!(advance(&caches).remove(0), second);
    assert_eq!(status(&caches)["lastSuccessTime"], crate::testing::NOW);
}

#[test]
fn a_trial_goes_only_to_a_ready_node_with_room_that_is_not_set_apart() {
    for (resource, patch) in [
        (NODE_STORAGES, json!({"status": {"available": 1 << 20}})),
        (NODES, json!({"spec": {"taints": [{"key": "edge", "effect": "NoSchedule"}]}})),
        (NODES, json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}})),
    ] {
        let caches = cluster();
        change(&caches, &resource, "n2", &patch);
        assert_eq!(advance(&caches)[0].0, "n1", "{patch}");
    }
}

#[test]
fn a_trial_leaves_a_node_that_is_lost_and_fails_if_no_other_has_room() {
    for (available, nodes, reason) in [(1_u64 << 40, &["n1"][..], "all  Running"), (0, &[], "all  RestoreFailed")] {
        let caches = cluster();
        advance(&caches);
        change(&caches, &NODE_STORAGES, "n1", &json!({"status": {"available": available}}));
        change(&caches, &NODES, "n2", &json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}));
        assert_eq!(Vec::from_iter(advance(&caches).into_iter().map(|(node, _)| node)), nodes);
        assert_eq!(shown(&caches, &BACKUP_REHEARSALS), [reason]);
    }
}

#[test]
fn the_status_stays_small_and_keeps_the_last_claim_that_fails() {
    let caches = cluster();
    (0..110).for_each(|number| add_claim(&caches, &format!("c{number}"), true));
    for left in (0..=110).rev() {
        step(&caches, ITEM);
        step(&caches, "nodes n2");
        let [key] = <[String; 1]>::try_from(Vec::from_iter(storage_tasks::given(&caches, "n2", LOCAL_OWNER))).unwrap();
        let outcome = if left == 0 { json!({"error": "broken"}) } else { json!({"backups": listed(&["00000002"])}) };
        finish(&caches, &("n2", key), &outcome);
    }
    step(&caches, ITEM);
    let run = status(&caches)["run"].take();
    assert_eq!(
        (&run["restored"], &run["failed"], run["results"].as_array().unwrap().len()),
        (&json!(110), &json!(1), 100)
    );
    assert_eq!(run["results"][99]["claim"], "a/data");
}

#[test]
fn a_trial_needs_no_room_for_the_whole_claim() {
    let caches = cluster();
    change(&caches, &NODE_STORAGES, "n1", &json!({"status": {"available": 500 << 20}}));
    change(&caches, &NODE_STORAGES, "n2", &json!({"status": {"available": 1 << 20}}));
    assert_eq!(advance(&caches)[0].0, "n1");
}
