//! Priority and fairness: the stored objects decide, and no tenant takes the server from the others.

use std::sync::Arc;

use apiserver::UserInfo;
use axum::body::Body;
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use http::{Method, Request};
use kontiki_api::node_identity::NODES;
use serde_json::{Value, json};

use crate::harness::{Answer, CONFIG_MAPS, Fixture, SOON, config_map};

const GROUP: &str = "/apis/flowcontrol.apiserver.k8s.io/v1";
const JSON: &str = "application/json";
const REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
/// A read of a revision that does not exist holds its seat for three seconds.
const SLOW_READ: &str = "/api/v1/namespaces/default/configmaps/none?resourceVersion=99999999";

fn account(namespace: &str) -> Arc<UserInfo> {
    Arc::new(UserInfo::service_account(namespace, "default", ""))
}

async fn get_as(api: &Fixture, user: &Arc<UserInfo>, path: &str) -> Answer {
    api.send_as(Some(user.clone()), Method::GET, path, JSON, "").await
}

/// A server on which every service account may do everything.
async fn open_server() -> Fixture {
    let api = Fixture::start().await;
    let binding = json!({
        "metadata": { "name": "tenants" }, "roleRef": { "kind": "ClusterRole", "name": "cluster-admin" },
        "subjects": [{ "kind": "Group", "name": "system:serviceaccounts" }],
    });
    api.post("/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding).await.expect(201);
    testing::eventually(SOON, async || {
        let response = get_as(&api, &account("a"), CONFIG_MAPS).await;
        let is_classified = !response.header("x-kubernetes-pf-flowschema-uid").is_empty();
        (response.code == 200 && is_classified).then_some(()).ok_or(response.code)
    })
    .await;
    api
}

async fn until_dangling(api: &Fixture, status: &str) {
    testing::eventually(SOON, async || {
        let condition = api.get(&format!("{GROUP}/flowschemas/guests")).await.json()["status"]["conditions"][0].clone();
        (condition["type"] == "Dangling" && condition["status"] == status).then_some(()).ok_or(condition)
    })
    .await;
}

async fn until_metric(api: &Fixture, name: &str, value: usize) {
    let line = format!("apiserver_flowcontrol_{name} {value}");
    testing::eventually(SOON, async || {
        let metrics = api.get("/metrics").await.text();
        metrics.lines().any(|own| own == line).then_some(()).ok_or(&line)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_schemas_and_levels_take_effect_at_once() {
    let (api, guest) = (open_server().await, account("guests"));
    let schema = json!({ "metadata": { "name": "guests" }, "spec": {
        "priorityLevelConfiguration": { "name": "small" }, "matchingPrecedence": 50,
        "rules": [{
            "subjects": [{ "kind": "ServiceAccount", "serviceAccount": { "namespace": "guests", "name": "*" } }],
            "resourceRules": [{ "verbs": ["*"], "apiGroups": [""], "resources": ["configmaps"], "namespaces": ["default"] }],
        }],
    } });
    let schema = api.post(&format!("{GROUP}/flowschemas"), &schema).await.expect(201);
    until_dangling(&api, "True").await;
    let level = json!({ "metadata": { "name": "small" }, "spec": { "type": "Limited", "limited": {
        "nominalConcurrencyShares": 1, "borrowingLimitPercent": 0, "limitResponse": { "type": "Reject" },
    } } });
    let level = api.post(&format!("{GROUP}/prioritylevelconfigurations"), &level).await.expect(201);
    until_dangling(&api, "False").await;
    until_metric(&api, r#"nominal_limit_seats{priority_level="small"}"#, 3).await;

    let labels = r#"flow_schema="guests",priority_level="small""#;
    let slow = join_all((0..3).map(|_| get_as(&api, &guest, SLOW_READ)));
    let others = async {
        until_metric(&api, &format!("current_executing_seats{{{labels}}}"), 3).await;
        let refused = get_as(&api, &guest, CONFIG_MAPS).await;
        assert_eq!(refused.refusal(429), "Too many requests, please try again later.");
        assert_eq!(refused.header("retry-after"), "1");
        assert_eq!(refused.header("x-kubernetes-pf-flowschema-uid"), schema["metadata"]["uid"]);
        assert_eq!(refused.header("x-kubernetes-pf-prioritylevel-uid"), level["metadata"]["uid"]);
        get_as(&api, &account("other"), CONFIG_MAPS).await.expect(200);
    };
    tokio::select! {
        _ = slow => panic!("the slow reads ended first"),
        () = others => {}
    }
    until_metric(&api, &format!(r#"rejected_requests_total{{{labels},reason="concurrency-limit"}}"#), 1).await;
    let dump = "/debug/api_priority_and_fairness/dump_priority_levels";
    assert!(api.get(dump).await.text().replace(' ', "").contains("\nsmall,0,true,false,0,0,3,1,0,0\n"));
    assert_eq!(get_as(&api, &UserInfo::new("jane", ["dev"]), dump).await.code, 403);

    let more = json!({ "spec": { "limited": { "nominalConcurrencyShares": 5 } } });
    api.merge(&format!("{GROUP}/prioritylevelconfigurations/small"), &more).await.expect(200);
    until_metric(&api, r#"nominal_limit_seats{priority_level="small"}"#, 12).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_with_unfinished_bodies_and_unread_lists_stops_neither_leases_nor_other_tenants() {
    let (api, flooder) = (open_server().await, account("flooder"));
    for number in 0..5 {
        api.post(CONFIG_MAPS, &config_map(&format!("large-{number}"), &"x".repeat(1_000_000))).await.expect(201);
    }
    let unfinished = |_| {
        let body = Body::from_stream(futures_util::stream::pending::<Result<Vec<u8>, std::io::Error>>());
        api.call(Request::post(REVIEWS).extension(flooder.clone()).body(body).unwrap())
    };
    let mut uploads: FuturesUnordered<_> = (0..2000).map(unfinished).collect();
    for _ in 200..2000 {
        let refusal = uploads.next().await.unwrap().refusal(429);
        assert!(refusal.contains("the limit of 200 unfinished request bodies for one user"), "{refusal}");
    }
    // 128 MiB hold 26 of these lists. The others wait for memory.
    let list = |_| api.open(Request::get(CONFIG_MAPS).extension(flooder.clone()).body(Body::empty()).unwrap());
    let mut lists: FuturesUnordered<_> = (0..60).map(list).collect();
    let unread: Vec<_> = lists.by_ref().take(26).collect().await;
    assert!(unread.iter().all(|response| response.status() == 200));
    assert!(futures_util::poll!(lists.next()).is_pending());
    until_metric(&api, r#"current_executing_seats{flow_schema="service-accounts",priority_level="workload-low"}"#, 0)
        .await;

    let node = Some(UserInfo::new("system:node:n", [NODES]));
    let lease: Value = json!({ "metadata": { "name": "n" }, "spec": { "holderIdentity": "n" } });
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    api.send_as(node, Method::POST, leases, JSON, lease).await.expect(201);
    api.send_as(Some(account("other")), Method::POST, REVIEWS, JSON, "{}").await.expect(201);
    assert_eq!(get_as(&api, &account("other"), CONFIG_MAPS).await.code, 200);

    drop(unread);
    assert_eq!(lists.map(|response| response.status().as_u16()).collect::<Vec<_>>().await, [200; 34]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_write_waits_for_the_memory_of_its_response() {
    let (api, user) = (open_server().await, account("a"));
    for number in 0..5 {
        api.post(CONFIG_MAPS, &config_map(&format!("large-{number}"), &"x".repeat(1_000_000))).await.expect(201);
    }
    // These leave room for four more objects in the user's 128 MiB.
    let list = |_| api.open(Request::get(CONFIG_MAPS).extension(user.clone()).body(Body::empty()).unwrap());
    let unread = join_all((0..26).map(list)).await;
    let patch = |_| {
        let request = Request::patch(format!("{CONFIG_MAPS}/large-0?dryRun=All")).extension(user.clone());
        api.open(request.header("content-type", "application/merge-patch+json").body(Body::from("{}")).unwrap())
    };
    let mut patches: FuturesUnordered<_> = (0..6).map(patch).collect();
    let fitting: Vec<_> = patches.by_ref().take(4).collect().await;
    assert!(fitting.iter().all(|response| response.status() == 200));
    assert!(tokio::time::timeout(std::time::Duration::from_secs(1), patches.next()).await.is_err());
    drop(unread);
    assert_eq!(patches.map(|response| response.status().as_u16()).collect::<Vec<_>>().await, [200; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_user_has_so_many_watches_and_gets_them_back() {
    let (api, user) = (open_server().await, account("a"));
    let path = format!("{CONFIG_MAPS}?watch=1&resourceVersion=1");
    let watch =
        |user: &Arc<UserInfo>| api.open(Request::get(&path).extension(user.clone()).body(Body::empty()).unwrap());
    let mut open = Vec::new();
    for _ in 0..5000 {
        open.push(watch(&user).await);
    }
    assert!(open.iter().all(|response| response.status() == 200));
    assert!(get_as(&api, &user, &path).await.refusal(429).contains("5000 open watches for one user"));
    assert_eq!(watch(&account("b")).await.status(), 200);
    open.pop();
    let wide = format!("{path}&labelSelector=a,b%2Cc,d,e");
    assert!(get_as(&api, &user, &wide).await.refusal(429).contains("open watches"), "a long selector counts twice");
    assert_eq!(watch(&user).await.status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_batch_of_watch_events_waits_for_its_users_memory() {
    let (api, user) = (open_server().await, account("a"));
    let mut first = api.watch(&format!("{CONFIG_MAPS}?watch=1")).await;
    let marker = api.post(CONFIG_MAPS, &config_map("marker", "")).await.expect(201);
    for number in 0..5 {
        api.post(CONFIG_MAPS, &config_map(&format!("large-{number}"), &"x".repeat(1_000_000))).await.expect(201);
    }
    api.post(CONFIG_MAPS, &config_map("last", "")).await.expect(201);
    while first.next().await.unwrap()["object"]["metadata"]["name"] != "last" {}
    let open = |path: &str| api.open(Request::get(path).extension(user.clone()).body(Body::empty()).unwrap());
    // These leave less than 5 MB of the user's 128 MiB.
    let unread = join_all((0..26).map(|_| open(CONFIG_MAPS))).await;
    let since = marker["metadata"]["resourceVersion"].as_str().unwrap();
    let path = format!("{CONFIG_MAPS}?watch=1&resourceVersion={since}");
    let mut events = open(&path).await.into_body().into_data_stream();
    assert!(tokio::time::timeout(std::time::Duration::from_millis(500), events.next()).await.is_err());
    drop(unread);
    assert!(events.next().await.unwrap().unwrap().len() > 5_000_000);
}
