//! Whoever takes too much of the masters' memory is refused, and the others go on.

use std::sync::Arc;

use apiserver::{MASTERS, MemoryReport, UserInfo};
use axum::body::Body;
use futures_util::{FutureExt as _, StreamExt as _, future::join_all};
use http::{Method, Request};
use kontiki_api::node_identity::NODES;
use serde_json::{Value, json};
use store::{Proposal, etcdserverpb::PutRequest};
use testing::fixtures::Release;
use tokio::time::timeout;

use crate::harness::{Answer, CONFIG_MAPS, Fixture, SOON, config_map, config_map_path};

const MIB: u64 = 1 << 20;
/// It leaves 8 MiB for objects and 4 MiB for history.
const BUDGET: u64 = 96 * MIB;
const OTHERS: &str = "/api/v1/namespaces/kube-public/configmaps";
const EVENTS: &str = "/api/v1/namespaces/default/events";

async fn start() -> Fixture {
    let api = Fixture::start().await;
    set_budget(&api).await;
    api
}

async fn set_budget(api: &Fixture) {
    api.server.set_memory_budget(BUDGET);
    let is_published = async || (api.store.view().count(b"/kontiki/memory/") == 1).then_some(()).ok_or("no row");
    testing::eventually(SOON, is_published).await;
}

fn large(name: &str) -> Value {
    config_map(name, &"x".repeat(200_000))
}

async fn report(api: &Fixture) -> MemoryReport {
    serde_json::from_value(api.get(MemoryReport::PATH).await.expect(200)).unwrap()
}

/// Repeats a request until it is refused. Returns how many were accepted, and the refusal.
async fn until_refused(request: impl AsyncFn(usize) -> Answer) -> (usize, Answer) {
    for accepted in 0..200 {
        let answer = request(accepted).await;
        if !answer.code.is_success() {
            return (accepted, answer);
        }
    }
    panic!("no request was refused");
}

async fn event_message(api: &Fixture, reason: &str) -> String {
    testing::eventually(SOON, async || {
        let events = api.get(&format!("{EVENTS}?fieldSelector=reason={reason}")).await.json();
        events["items"][0]["message"].as_str().map(str::to_owned).ok_or("no Event")
    })
    .await
}

async fn touch(api: &Fixture, user: Arc<UserInfo>, round: usize) -> Answer {
    let patch = json!({ "data": { "round": round.to_string() } });
    api.send_as(Some(user), Method::PATCH, &config_map_path("busy"), "application/merge-patch+json", patch).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_namespace_that_grows_is_refused_and_can_shrink_again() {
    let api = start().await;
    let (accepted, refusal) = until_refused(async |at| api.post(CONFIG_MAPS, &large(&format!("c{at}"))).await).await;
    assert!((26..32).contains(&accepted), "three quarters of the room, not {accepted} objects");
    assert!(refusal.refusal(403).contains("objects in namespace default take"), "{}", refusal.text());
    assert!(event_message(&api, "MemoryBudgetExceeded").await.contains("admin on configmaps in namespace default"));
    let full = report(&api).await;
    assert_eq!((full.largest[0].0.as_str(), full.objects_limit), ("objects in namespace default", 8 * MIB));
    assert!(full.problems.iter().any(|(message, _)| message.contains("namespace default")), "{full:?}");
    assert!(api.get("/metrics").await.text().contains("kontiki_memory_limit_bytes{of=\"objects\"} 8388608"));

    api.post(OTHERS, &large("other")).await.expect(201);
    api.merge(&config_map_path("c0"), &json!({ "metadata": { "labels": { "a": "b" } } })).await.expect(200);
    api.merge(&config_map_path("c0"), &json!({ "data": { "b": "x".repeat(200_000) } })).await.expect(403);
    for at in 0..3 {
        api.delete(&config_map_path(&format!("c{at}"))).await.expect(200);
    }
    api.post(CONFIG_MAPS, &large("again")).await.expect(201);
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_grow_only_as_far_as_the_node_has_reserved() {
    let (api, dir) = (Fixture::start().await, tempfile::tempdir().unwrap());
    let [wanted, reserved] = ["wanted", "reserved"].map(|name| dir.path().join(name));
    std::fs::write(&reserved, include_str!("../../../testing/fixtures/format-21/memory-reserved")).unwrap();
    api.server.set_reservation_files([wanted.clone(), reserved.clone()]);
    api.server.set_memory_budget(1024 * MIB);
    let has_limit = async |mebibytes: u64| {
        let (limit, rows) = (report(&api).await.objects_limit, api.store.view().count(b"/kontiki/memory/"));
        (limit == mebibytes * MIB && rows == 1).then_some(()).ok_or(limit)
    };
    testing::eventually(SOON, async || has_limit(8).await).await;
    // A request that was damaged is made again.
    std::fs::write(&wanted, "99999999999").unwrap();
    let expected = include_str!("../../../testing/fixtures/format-21/memory-wanted");
    let request = || std::fs::read_to_string(&wanted).ok().filter(|text| text == expected);
    testing::eventually(SOON, async || request().ok_or("the request is wrong")).await;

    let leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
    api.post(leases, &json!({ "metadata": { "name": "lock" } })).await.expect(201);
    for path in [CONFIG_MAPS, OTHERS] {
        let (_, refusal) = until_refused(async |at| api.post(path, &large(&format!("c{at}"))).await).await;
        let remedy = format!("reservation grow on {}", api.store.members()[0].name);
        assert!(refusal.refusal(403).contains(&remedy), "{}", refusal.text());
    }
    api.merge(&format!("{leases}/lock"), &json!({ "spec": { "holderIdentity": "next" } })).await.expect(200);

    std::fs::remove_file(reserved).unwrap();
    testing::eventually(SOON, async || has_limit(240).await).await;
    api.post(CONFIG_MAPS, &large("more")).await.expect(201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_keeps_to_the_reservation_of_a_released_agent_and_asks_in_the_same_form() {
    for release in Release::WITH_FORMAT_21 {
        let api = Fixture::start().await;
        let dir = tempfile::tempdir().unwrap();
        let wanted = dir.path().join("memory-wanted");
        let reserved = dir.path().join("memory-reserved");
        std::fs::copy(release.dir().join("memory-reserved"), &reserved).unwrap();

        api.server.set_reservation_files([wanted.clone(), reserved]);
        api.server.set_memory_budget(1024 * MIB);

        // Without the reservation of 448 MiB, objects could take 240 MiB.
        let has_limit = async || {
            let limit = report(&api).await.objects_limit;
            (limit == 80 * MIB).then_some(()).ok_or(limit)
        };
        testing::eventually(SOON, has_limit).await;

        let expected = std::fs::read_to_string(release.dir().join("memory-wanted")).unwrap();
        let has_asked = async || {
            let request = std::fs::read_to_string(&wanted).unwrap_or_default();
            (request == expected).then_some(()).ok_or(request)
        };
        testing::eventually(SOON, has_asked).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_namespace_outlasts_a_growing_one_and_kube_system_outlasts_all() {
    let api = Fixture::start().await;
    for at in 0..20 {
        api.post(OTHERS, &large(&format!("c{at}"))).await.expect(201);
    }
    set_budget(&api).await;
    until_refused(async |at| api.post(CONFIG_MAPS, &large(&format!("c{at}"))).await).await;
    api.post(OTHERS, &config_map("small", "1")).await.expect(201);

    let namespaces = ["a", "b", "c", "d"];
    for name in namespaces {
        api.post("/api/v1/namespaces", &json!({ "metadata": { "name": name } })).await.expect(201);
    }
    for name in namespaces {
        let path = format!("/api/v1/namespaces/{name}/configmaps");
        until_refused(async |at| api.post(&path, &config_map(&format!("c{at}"), &"x".repeat(50_000))).await).await;
    }
    api.post("/api/v1/namespaces/kube-system/configmaps", &large("own")).await.expect(201);
}

#[tokio::test(flavor = "multi_thread")]
async fn cleaning_up_is_not_throttled_but_a_loop_of_creations_and_deletions_is() {
    let api = start().await;
    for name in (0..15).map(|at| format!("old{at}")) {
        let metadata = json!({ "name": name, "namespace": "default", "creationTimestamp": "2020-01-01T00:00:00Z" });
        let value =
            format!(r#"J{{"kind":"ConfigMap","apiVersion":"v1","metadata":{metadata},"data":{}}}"#, large("")["data"]);
        let key = format!("/registry/configmaps/default/{name}").into();
        api.store
            .put(PutRequest { key, value: value.into(), ..PutRequest::default() }, Proposal::default())
            .await
            .unwrap();
        api.delete(&config_map_path(&name)).await.expect(200);
    }
    api.post(CONFIG_MAPS, &json!({ "metadata": { "name": "held", "finalizers": ["a.b/c"] } })).await.expect(201);
    let (_, refusal) = until_refused(async |_| {
        api.delete(&config_map_path("young")).await;
        api.post(CONFIG_MAPS, &large("young")).await
    })
    .await;
    refusal.expect(429);
    api.delete(&config_map_path("held")).await.expect(200);
    api.merge(&config_map_path("held"), &json!({ "metadata": { "finalizers": null } })).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_writes_do_not_overrun_the_limit() {
    let api = start().await;
    let objects: Vec<Value> = (0..80).map(|at| large(&format!("c{at}"))).collect();
    join_all(objects.iter().map(|object| api.post(CONFIG_MAPS, object))).await;
    let used = report(&api).await.objects;
    assert!((2 * MIB..7 * MIB).contains(&used), "{used}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_events_leaves_room_for_its_own_namespace() {
    let api = start().await;
    let event = json!({
        "metadata": { "generateName": "e" }, "involvedObject": { "namespace": "default" }, "message": "x".repeat(200_000),
    });
    let (accepted, refusal) = until_refused(async |_| api.post(EVENTS, &event).await).await;
    assert!(refusal.refusal(403).contains("Events in namespace default") && accepted < 15, "{accepted}");
    api.post(CONFIG_MAPS, &large("own")).await.expect(201);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_looping_writer_is_slowed_before_anything_is_compacted() {
    let api = start().await;
    api.post(CONFIG_MAPS, &large("busy")).await.expect(201);
    let operator = UserInfo::new("operator", [MASTERS]);
    let (accepted, refusal) = until_refused(async |round| touch(&api, operator.clone(), round).await).await;
    assert!(refusal.refusal(429).contains("operator on configmaps in namespace default") && accepted >= 10);
    assert_eq!((refusal.header("retry-after"), api.store.view().compacted()), ("1", 0));
    assert!(report(&api).await.problems[0].0.contains("operator"));
    assert!(event_message(&api, "WritesThrottled").await.contains("operator"));
    touch(&api, Fixture::admin(), 1000).await.expect(200);
    testing::eventually(SOON, async || {
        let answer = touch(&api, operator.clone(), 1001).await;
        if answer.code == 200 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_report_blames_no_controller_and_warns_of_a_budget_that_takes_the_whole_machine() {
    let api = start().await;
    api.post(CONFIG_MAPS, &large("busy")).await.expect(201);
    let controllers = UserInfo::new("system:kube-controller-manager", [MASTERS]);
    until_refused(async |round| touch(&api, controllers.clone(), round).await).await.1.expect(429);
    assert_eq!(report(&api).await.problems, []);

    api.server.set_machine_memory(BUDGET);
    assert!(report(&api).await.problems[0].0.contains("budget is all 96 MiB of its machine"));
}

async fn put(api: &Fixture, key: String) {
    let request = PutRequest { key: key.into(), value: vec![0; 1 << 20].into(), ..PutRequest::default() };
    api.store.put(request, Proposal::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn history_is_compacted_down_to_its_bytes_and_no_further() {
    let api = start().await;
    for _ in 0..30 {
        put(&api, "busy".to_owned()).await;
    }
    let compacted = testing::eventually(SOON, async || {
        let report = report(&api).await;
        if report.history <= report.history_limit { Ok(report) } else { Err(format!("{report:?}")) }
    })
    .await;
    assert!(compacted.history > 7 * MIB && api.store.view().bytes() < 12 * MIB, "{compacted:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_that_predate_the_budget_get_room_and_nodes_go_on_without_any() {
    let api = Fixture::start().await;
    join_all((0..10).map(|at| put(&api, format!("old{at}")))).await;
    set_budget(&api).await;
    api.post(CONFIG_MAPS, &large("new")).await.expect(201);
    assert!(report(&api).await.problems[0].0.contains("too large for the budget"));

    join_all((0..6).map(|at| put(&api, format!("new{at}")))).await;
    let restarted = api.another().await;
    restarted.server.set_memory_budget(BUDGET);
    restarted.post(OTHERS, &config_map("small", "1")).await.expect(403);
    let (node, object) = (UserInfo::new("system:node:n", [NODES]), json!({ "metadata": { "name": "n" } }));
    restarted.send_as(Some(node), Method::POST, "/api/v1/nodes", "application/json", object).await.expect(201);
    let (crashing, lease) =
        (UserInfo::new("system:kontiki:api-only", [MASTERS]), json!({ "metadata": { "name": "m1" } }));
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
    restarted.send_as(Some(crashing), Method::POST, leases, "application/json", lease).await.expect(201);
    restarted.delete(&config_map_path("new")).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn watchers_that_do_not_read_hold_a_bounded_amount_and_lose_nothing() {
    let api = start().await;
    let revision = api.store.view().revision();
    api.post(CONFIG_MAPS, &large("busy")).await.expect(201);
    let mut watches = Vec::new();
    for _ in 0..100 {
        let request = Request::get(format!("{CONFIG_MAPS}?watch=1&resourceVersion={revision}"));
        let response = api.open(request.extension(Fixture::admin()).body(Body::empty()).unwrap()).await;
        watches.push(response.into_body().into_data_stream());
    }
    // A piece that is taken and not dropped is one that waits in a socket's buffer. The user's limit is 8 MiB.
    let (mut waiting, mut unread) = (watches.split_off(41), Vec::new());
    for watch in &mut watches {
        unread.push(timeout(SOON, watch.next()).await.unwrap().unwrap().unwrap());
    }
    for _poll in 0..10 {
        assert!(waiting.iter_mut().all(|watch| watch.next().now_or_never().is_none()));
    }
    let mut brief = api.watch(&format!("{CONFIG_MAPS}?watch=1&resourceVersion={revision}&timeoutSeconds=1")).await;
    assert_eq!(brief.next().await, None);
    let event = unread[0].to_vec();
    drop(unread);
    for watch in &mut waiting {
        assert!(timeout(SOON, watch.next()).await.unwrap().unwrap().unwrap() == event);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_limits_the_bytes_of_a_namespace() {
    let api = Fixture::start().await;
    api.post(CONFIG_MAPS, &large("before")).await.expect(201);
    let quota = json!({ "metadata": { "name": "q" }, "spec": { "hard": { "kontiki.io/object-bytes": "1Mi" } } });
    api.post("/api/v1/namespaces/default/resourcequotas", &quota).await.expect(201);
    let (accepted, refusal) = until_refused(async |at| api.post(CONFIG_MAPS, &large(&format!("c{at}"))).await).await;
    assert!(refusal.refusal(403).contains("exceeded quota: q, requested: kontiki.io/object-bytes=200"));
    assert_eq!(accepted, 4);
    let more = json!({ "data": { "b": "x".repeat(100_000) } });
    api.merge(&config_map_path("c0"), &more).await.expect(403);
    api.merge(&config_map_path("c1"), &json!({ "data": null })).await.expect(200);
    testing::eventually(SOON, async || {
        let answer = api.merge(&config_map_path("c0"), &more).await;
        if answer.code == 200 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
}
