//! Tests of what goes on when a write is refused.

use std::collections::BTreeSet;

use super::{CONTROLLER, READY, TEMPLATE, node, pod, present, revision, set};
use crate::daemon_set::{DaemonNode, Revision, View, reconcile};
use crate::framework::caches::resources::CONTROLLER_REVISIONS;
use crate::framework::plan::Action;
use crate::testing::{NOW, caches, plan_for};

fn despite(refused: &str, given: &str) -> String {
    plan_for(&caches(given), &CONTROLLER, "daemonsets a/log").despite(refused)
}

#[test]
fn a_refused_deletion_stops_only_the_replacement_on_its_node() {
    let nodes = node("n1", "") + &node("n2", "") + &node("n3", "");
    let failed = pod("p", "n1", "new", "", "phase: Failed") + &pod("q", "n2", "new", "", "phase: Failed");
    let accepted = despite("delete pods a/p", &(set("", "") + &present() + &nodes + &failed));
    assert!(accepted.matches("create pods").count() == 2 && accepted.contains("delete pods a/q"), "{accepted}");
}

#[test]
fn a_surge_has_room_beside_one_failed_pod_that_cannot_be_deleted() {
    let surging = set("updateStrategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}", "");
    let one_failed = surging + &present() + &node("n1", "") + &pod("p", "n1", "new", "", "phase: Failed");
    assert!(despite("delete pods", &one_failed).contains("create pods"));

    let two_failed = one_failed + &pod("q", "n1", "new", "", "phase: Failed");
    assert!(!despite("delete pods", &two_failed).contains("create pods"));
}

#[test]
fn pods_releases_and_the_history_do_not_need_each_other() {
    let relabelled = pod("p", "n1", "new", "", READY).replace("app: log", "app: web");
    let history = present() + &revision("old", 1, &TEMPLATE.replace("i:2", "i:1"));
    let given = set("revisionHistoryLimit: 0", "") + &history + &node("n1", "") + &relabelled;
    let writes = ["patch pods", "delete controllerrevisions", "create pods"];
    for refused in writes {
        let accepted = despite(refused, &given);
        assert!(writes.iter().all(|write| accepted.contains(write) == (*write != refused)), "{refused}: {accepted}");
    }
}

#[test]
fn no_node_is_always_tried_first() {
    let entries = caches(&present()).of(&CONTROLLER_REVISIONS).list();
    let daemon_set = caches(&set("", "")).typed(&client::Key::new("a", "log")).unwrap();
    let first_pods = (0..3).map(|seed| {
        let view = View {
            daemon_set: &daemon_set,
            nodes: &["n1", "n2", "n3"].map(|name| DaemonNode { name: name.to_owned(), ..DaemonNode::default() }),
            pods: &[],
            revisions: &[Revision::of(&entries[0]).unwrap()],
            now: NOW.parse().unwrap(),
            seed,
        };
        let first = reconcile(&view).into_requests().next().unwrap();
        let Action::Create { body, .. } = first.action else { panic!("no pod is created") };
        body["spec"]["affinity"].to_string()
    });
    assert_eq!(first_pods.collect::<BTreeSet<_>>().len(), 3);
}
