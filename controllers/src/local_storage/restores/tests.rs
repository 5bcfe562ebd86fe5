//! Runs the controller against caches that show its writes, with a node, a scheduler and a StatefulSet that do what it asks.

use client::storage::CANDIDATE_NODES;
use client::{Resource, SourceEvent};
use kontiki_api::local_storage::{Form, HOLD, Stored};
use kontiki_api::node_storage::Task;
use kontiki_api::repository::STATE;

use super::super::backup_tests::merge;
use super::super::sources;
use super::super::tests::update;
use super::super::volumes::{RESTORING, on_node};
use super::*;
use crate::framework::Verb;
use crate::framework::plan::Action;
use crate::shared::storage_objects::{annotation, handle, json_of};
use crate::shared::storage_tasks::{self, LOCAL_OWNER};
use crate::testing::{caches, plan_for, plan_refused, text};

const CLAIMS: [&str; 2] = ["data", "log"];
const EARLIER: &str = "2026-01-01T00:09:40Z";

struct World {
    caches: Caches,
    /// The node that the scheduler likes, if it is offered.
    preferred: &'static str,
    /// How the nodes' restores end.
    outcome: Value,
    pods: usize,
}

impl World {
    /// The pod `db` runs on n1 with both claims.
    fn new(spec: &Value) -> Self {
        let mut world = Self { caches: caches(""), preferred: "n2", outcome: json!({}), pods: 0 };
        world.add("v1", "Namespace", json!({"metadata": {"name": "a", "uid": "a-uid", "creationTimestamp": EARLIER}}));
        for (node, available) in [("n1", 9_u64), ("n2", 3), ("n3", 9)] {
            world.add(
                "v1",
                "Node",
                json!({"metadata": {"name": node}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}),
            );
            let status = json!({"pool": node, "available": available << 30, "takesTasks": true});
            world.add(
                "kontiki.io/v1",
                "NodeStorage",
                json!({"metadata": {"name": node}, "spec": {}, "status": status}),
            );
        }
        for claim in CLAIMS {
            let metadata = json!({"name": claim, "namespace": "a", "uid": claim});
            world.add("v1", "PersistentVolumeClaim", json!({"metadata": metadata, "spec": {"volumeName": claim}}));
            let spec = json!({
                "capacity": {"storage": "1Gi"}, "claimRef": metadata, "nodeAffinity": on_node("n1"), "persistentVolumeReclaimPolicy": "Delete",
                "csi": {"driver": DRIVER, "volumeHandle": claim, "volumeAttributes": {"pool": "n1"}},
            });
            let state = json!({"backups": [{"id": "saved", "time": EARLIER}]}).to_string();
            world.add(
                "v1",
                "PersistentVolume",
                json!({"metadata": {"name": claim, "annotations": {STATE: state}}, "spec": spec}),
            );
        }
        world.add_pod("n1");
        let mut whole = json!({"namespace": "a", "claims": CLAIMS.map(|name| json!({"name": name}))});
        merge(&mut whole, spec);
        world.add("kontiki.io/v1", "VolumeRestore", json!({"metadata": {"name": "r", "uid": "r"}, "spec": whole}));
        world
    }

    fn add(&self, version: &str, kind: &str, mut object: Value) {
        (object["apiVersion"], object["kind"]) = (version.into(), kind.into());
        update(&self.caches, object);
    }

    fn add_pod(&mut self, node: &str) {
        self.pods += 1;
        let owner =
            json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "db", "controller": true});
        let uid = format!("pod-{}", self.pods);
        let metadata = json!({"name": "db", "namespace": "a", "uid": uid, "creationTimestamp": EARLIER, "ownerReferences": [owner]});
        let volumes = CLAIMS.map(|claim| json!({"name": claim, "persistentVolumeClaim": {"claimName": claim}}));
        let refused = json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": "no CPU"}]});
        let status = if node.is_empty() { refused } else { json!({}) };
        self.add("v1", "Pod", json!({"metadata": metadata, "spec": {"nodeName": node, "containers": [], "volumes": volumes}, "status": status}));
    }

    fn all(&self, resource: &Resource) -> Vec<Value> {
        self.caches.of(resource).list().iter().map(json_of).collect()
    }

    fn change(&self, resource: &Resource, key: &Key, patch: &Value) {
        let mut object = json_of(&self.caches.get(resource, key).unwrap());
        merge(&mut object, patch);
        update(&self.caches, object);
    }

    fn restore(&self) -> VolumeRestore {
        self.caches.typed(&Key::new("", "r")).unwrap()
    }

    /// One reconcile, and what the rest of the cluster does after it.
    fn step(&mut self) {
        for request in plan_for(&self.caches, &CONTROLLER, "volumerestores r").into_requests() {
            match request.action {
                Action::Patch { resource, key, patch, .. } => self.change(&resource, &key, &patch),
                Action::Create { mut body, .. } if body["kind"] == "VolumeBackup" => {
                    body["status"] = json!({"id": "saved"});
                    update(&self.caches, body);
                }
                Action::Create { body, .. } => update(&self.caches, body),
                Action::Delete(deletion) => self.caches.of(&deletion.resource).apply(SourceEvent::Reset(Vec::new(), 1)),
                other => panic!("{other}"),
            }
        }
        self.change(&VOLUME_RESTORES, &Key::new("", "r"), &json!({"status": {"stepTime": EARLIER}}));
        let volumes = self.all(&PERSISTENT_VOLUMES);
        for volume in &volumes {
            let Ok(task) = serde_json::from_str(annotation(volume, RESTORING)) else { continue };
            let outcomes =
                json!({"status": {"outcomes": {storage_tasks::key(LOCAL_OWNER, &Task::Restore(task)): self.outcome}}});
            self.change(
                &NODE_STORAGES,
                &Key::new("", text(&volume["spec"]["csi"]["volumeAttributes"]["pool"])),
                &outcomes,
            );
        }
        if self.all(&PODS).iter().all(|pod| pod["spec"]["nodeName"] == "") {
            let offered = annotation(&volumes[0], CANDIDATE_NODES);
            self.add_pod(match offered {
                "" => text(&volumes[0]["spec"]["csi"]["volumeAttributes"]["pool"]),
                _ if offered.contains(',') => self.preferred,
                only => only,
            });
        }
    }

    /// Runs to the end, and says where the pod and the data are, and which data is to be deleted.
    fn finish(&mut self) -> String {
        (0..40).for_each(|_| self.step());
        assert!(self.restore().finalizers().is_empty(), "{:?}", self.restore());
        let describe = |volume: &Value| {
            assert!(
                [HOLD, CANDIDATE_NODES, RESTORING].iter().all(|name| annotation(volume, name).is_empty()),
                "{volume}"
            );
            let node = text(&volume["spec"]["csi"]["volumeAttributes"]["pool"]);
            assert_eq!(volume["spec"]["nodeAffinity"], on_node(node));
            let fate = if volume["spec"]["claimRef"]["uid"] == "r" {
                text(&volume["spec"]["persistentVolumeReclaimPolicy"])
            } else {
                "Use"
            };
            format!("{fate} {} on {node}", handle(volume))
        };
        let volumes = Vec::from_iter(self.all(&PERSISTENT_VOLUMES).iter().map(describe));
        format!("pod on {}; {}", text(&self.all(&PODS)[0]["spec"]["nodeName"]), volumes.join("; "))
    }

    /// Runs until a plan has this text, and returns that plan.
    fn run_until(&mut self, text: &str) -> Plan {
        for _ in 0..40 {
            let plan = plan_for(&self.caches, &CONTROLLER, "volumerestores r");
            if plan.to_string().contains(text) {
                return plan;
            }
            self.step();
        }
        panic!("no plan has {text}");
    }

    /// The plan after a webhook has denied a write.
    fn plan_refused(&self, write: (Verb, Resource)) -> Plan {
        plan_refused(0, &self.caches, &CONTROLLER, "volumerestores r", write)
    }

    fn message(&self) -> String {
        self.restore().status.unwrap().conditions.remove(0).message
    }
}

const UNCHANGED: &str = "pod on n1; Use data on n1; Use log on n1";
const DISCARDED: [&str; 2] =
    ["; Delete restore-r-0 on n2; Delete restore-r-1 on n2", "; Delete restore-r-0 on n1; Delete restore-r-1 on n1"];
const MOVED: &str = "pod on n2; Use restore-r-0 on n2; Use restore-r-1 on n2; Delete data on n1; Delete log on n1";
const REPLACED: &str = "pod on n1; Use restore-r-0 on n1; Use restore-r-1 on n1; Retain data on n1; Retain log on n1";

#[test]
fn a_deletion_at_any_moment_undoes_all_of_it_or_none() {
    for (mode, done, discarded) in [("Move", MOVED, DISCARDED[0]), ("Replace", REPLACED, DISCARDED[1])] {
        let mut ends = Vec::from_iter((0..30).map(|steps| {
            let mut world = World::new(&json!({"mode": mode}));
            (0..steps).for_each(|_| world.step());
            world.change(&VOLUME_RESTORES, &Key::new("", "r"), &json!({"metadata": {"deletionTimestamp": EARLIER}}));
            world.finish()
        }));
        ends.dedup();
        assert_eq!(ends, [UNCHANGED, &format!("{UNCHANGED}{discarded}"), done]);
    }
}

#[test]
fn a_repeated_move_waits_until_the_interrupted_one_is_undone() {
    for (step, end) in [("Undoing", MOVED), ("Restoring", UNCHANGED)] {
        let mut world = World::new(&json!({"mode": "Move"}));
        let status = json!({"step": step, "volumes": [{"name": "data"}]});
        let earlier = json!({"metadata": {"name": "earlier"}, "spec": world.restore().spec, "status": status});
        world.add("kontiki.io/v1", "VolumeRestore", earlier);
        (0..5).for_each(|_| world.step());
        assert!(world.message().contains("VolumeRestore earlier"), "{}", world.message());
        world.change(&VOLUME_RESTORES, &Key::new("", "earlier"), &json!({"status": {"step": "Failed"}}));
        assert_eq!(world.finish(), end);
    }
}

#[test]
fn the_former_data_is_an_orphan_only_once_its_volume_is_deleted() {
    for mode in ["Move", "Replace"] {
        let mut world = World::new(&json!({"mode": mode}));
        let stored = Stored { form: Form::FileSystem, claim: "a/data".to_owned() };
        world.change(&NODE_STORAGES, &Key::new("", "n1"), &json!({"status": {"stored": {"data": stored}}}));
        let warns = |world: &World| {
            plan_for(&world.caches, &super::super::CONTROLLER, "nodes n1").to_string().contains("OrphanedVolumes")
        };

        for _ in 0..40 {
            world.step();
            assert!(!warns(&world), "{:?}", world.restore());
        }

        world.caches.of(&PERSISTENT_VOLUMES).apply(SourceEvent::Reset(Vec::new(), 1));
        assert!(warns(&world));
    }
}

#[test]
fn a_failing_restore_leaves_the_pod_running() {
    let mut world = World { outcome: json!({"error": "request at least 2Gi"}), ..World::new(&json!({})) };
    assert_eq!((world.finish(), world.pods), (format!("{UNCHANGED}{}", DISCARDED[1]), 1));
    assert_eq!(world.message(), "cannot restore a/data: request at least 2Gi");
}

#[test]
fn a_move_is_refused_before_its_pod_stops_or_else_undone() {
    for (spec, why) in [
        (json!({"claims": [{"name": "data"}]}), "cannot reach the claim log"),
        (json!({"node": "n2", "claims": [{"name": "data", "size": "2Gi"}, {"name": "log"}]}), "node n2 has room for"),
    ] {
        let mut world = World::new(&spec);
        world.change(&VOLUME_RESTORES, &Key::new("", "r"), &json!({"spec": {"mode": "Move"}}));
        assert_eq!((world.finish().as_str(), world.pods), (UNCHANGED, 1));
        assert!(world.message().contains(why), "{}", world.message());
    }
    let mut world = World { preferred: "", ..World::new(&json!({"mode": "Move"})) };
    assert_eq!(world.finish(), UNCHANGED);
    assert!(world.message().ends_with("no CPU"), "{}", world.message());
}

#[test]
fn an_undone_move_takes_its_pod_from_a_target_that_has_died() {
    let mut world = World { outcome: Value::Null, ..World::new(&json!({"mode": "Move"})) };
    (0..20).for_each(|_| world.step());
    assert_eq!(world.all(&PODS)[0]["spec"]["nodeName"], "n2");
    let deleted = json!({"metadata": {"deletionTimestamp": EARLIER}});
    world.change(
        &crate::framework::caches::resources::NODES,
        &Key::new("", "n2"),
        &json!({"status": {"conditions": []}}),
    );
    world.change(&PODS, &Key::new("a", "db"), &deleted);
    world.change(&VOLUME_RESTORES, &Key::new("", "r"), &deleted);
    assert!(world.finish().starts_with(UNCHANGED));
}

#[test]
fn only_an_administrators_request_reaches_the_backups_of_another_namespace() {
    let mut world = World::new(&json!({"mode": "Fill", "sourceNamespace": "gone"}));
    (0..2).for_each(|_| world.step());
    let source = |claim: &str, group: &str, kind: &str| {
        let spec = json!({"dataSourceRef": {"apiGroup": group, "kind": kind, "name": "r"}});
        let claim = json!({"metadata": {"namespace": "a", "name": claim}, "spec": spec});
        match sources::of(&world.caches, &claim, "image").ok()??.task {
            Task::Restore(task) => Some((task.repository.to_string(), task.owner.map(|owner| owner.uid))),
            _ => None,
        }
    };
    assert_eq!(source("new", "backup.kontiki.io", "VolumeBackup"), Some(("a/r".into(), Some("a-uid".into()))));
    assert_eq!(source("data", "kontiki.io", "VolumeRestore"), Some(("gone/data".into(), None)));
    assert_eq!(source("new", "kontiki.io", "VolumeRestore"), None);
    world.add("v1", "Namespace", json!({"metadata": {"name": "a", "uid": "later"}}));
    assert_eq!(source("data", "kontiki.io", "VolumeRestore"), None);
}

#[test]
fn a_restore_counts_on_the_room_of_the_former_data_and_wraps_what_has_a_schedule() {
    let mut world = World::new(&json!({}));
    let status = json!({"available": 300 << 20, "images": {"data": 1100 << 20, "log": 1100 << 20}});
    world.change(&NODE_STORAGES, &Key::new("", "n1"), &json!({"status": status}));
    let scheduled = json!({"metadata": {"annotations": {"backup.kontiki.io/every": "1h"}}});
    world.change(&PERSISTENT_VOLUME_CLAIMS, &Key::new("a", "data"), &scheduled);
    assert_eq!(world.finish(), REPLACED);
    let volumes = world.all(&PERSISTENT_VOLUMES);
    assert_eq!([0, 1].map(|index| text(&volumes[index]["spec"]["csi"]["volumeAttributes"]["wrap"])), ["true", "false"]);
}

#[test]
fn a_move_goes_on_if_a_plain_image_cannot_be_backed_up_while_its_pods_run() {
    for (wrap, reason, end) in
        [("false", "BackupFailed", MOVED), ("false", "TooLargeToCopy", MOVED), ("true", "BackupFailed", UNCHANGED)]
    {
        let mut world = World::new(&json!({"mode": "Move"}));
        let change = json!({"spec": {"csi": {"volumeAttributes": {"wrap": wrap}}}});
        world.change(&PERSISTENT_VOLUMES, &Key::new("", "data"), &change);
        let failed = Condition::ready(Status::False, reason, "too long", EARLIER.parse().unwrap());
        let metadata = json!({"name": "move-r-0-first", "namespace": "a"});
        let request = json!({"metadata": metadata, "spec": {"claimName": "data"}, "status": {"conditions": [failed]}});
        world.add("kontiki.io/v1", "VolumeBackup", request);
        assert_eq!(world.finish(), end);
    }
}

#[test]
fn no_volume_is_created_on_a_node_that_the_status_does_not_record() {
    let plan = World::new(&json!({"mode": "Move"})).run_until("create persistentvolumes");
    assert_eq!(plan.despite("volumerestores.kontiki.io/status"), "");
}

#[test]
fn a_webhooks_denial_undoes_a_move() {
    let mut world = World::new(&json!({"mode": "Move"}));
    world.run_until("create persistentvolumes");
    let plan = world.plan_refused((Verb::Create, PERSISTENT_VOLUMES)).to_string();
    assert!(plan.contains(r#""step":"Undoing""#) && !plan.contains("create"), "{plan}");
}

#[test]
fn a_refused_exchange_is_reported_and_a_new_leader_keeps_that_report() {
    let mut world = World::new(&json!({}));
    world.run_until(r#""volumeHandle":"restore-r-0""#);
    let done = world.plan_refused((Verb::Update, PERSISTENT_VOLUMES)).despite("persistentvolumes data");
    assert!(done.contains("persistentvolumes log") && done.contains("denied the request"), "{done}");

    let waiting = Condition::ready(Status::Unknown, "Waiting", "denied", EARLIER.parse().unwrap());
    world.change(&VOLUME_RESTORES, &Key::new("", "r"), &json!({"status": {"conditions": [waiting]}}));
    let done = plan_for(&world.caches, &CONTROLLER, "volumerestores r").despite("persistentvolumes data");
    assert!(!done.contains("volumerestores.kontiki.io/status"), "{done}");
}

#[test]
fn a_claim_that_cannot_be_given_its_node_does_not_hold_up_the_others() {
    let mut world = World::new(&json!({"mode": "Fill"}));
    let class =
        json!({"metadata": {"name": "local"}, "provisioner": DRIVER, "volumeBindingMode": "WaitForFirstConsumer"});
    world.add("storage.k8s.io/v1", "StorageClass", class);
    let source = json!({"apiGroup": "kontiki.io", "kind": "VolumeRestore", "name": "r"});
    let pending = json!({"spec": {"volumeName": null, "storageClassName": "local", "dataSourceRef": source}});
    for claim in CLAIMS {
        world.change(&PERSISTENT_VOLUME_CLAIMS, &Key::new("a", claim), &pending);
    }

    assert!(!world.run_until("persistentvolumeclaims a/data").to_string().contains("a/log"));
    let plan = world.plan_refused((Verb::Update, PERSISTENT_VOLUME_CLAIMS)).to_string();
    assert!(plan.contains("persistentvolumeclaims a/log"), "{plan}");
}
