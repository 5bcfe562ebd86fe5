//! The retained versions of one object.

use apiserver::UserInfo;
use http::Method;
use serde_json::{Value, json};
use store::etcdserverpb::CompactionRequest;

use crate::harness::{CONFIG_MAPS, Fixture, SOON, config_map, config_map_path};

/// Each version as its type and its value.
fn summary(history: &Value) -> String {
    let versions = history["versions"].as_array().unwrap().iter();
    let describe = |it: &Value| format!("{}={}", it["type"], it["object"]["data"]["a"]).replace('"', "");
    versions.map(describe).collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn history_spans_deletions_and_ends_at_the_compaction() {
    let (api, path) = (Fixture::start().await, config_map_path("c"));
    let history = async |query: &str| api.get(&format!("{path}?history={query}")).await;
    assert_eq!(summary(&history("9").await.expect(200)), "");
    api.post(CONFIG_MAPS, &config_map("c", "1")).await.expect(201);
    api.post(CONFIG_MAPS, &config_map("c2", "other")).await.expect(201);
    api.put(&path, &config_map("c", "2")).await.expect(200);
    api.delete(&path).await.expect(200);
    assert_eq!(summary(&history("9").await.expect(200)), "deleted=null modified=2 created=1");
    api.post(CONFIG_MAPS, &config_map("c", "3")).await.expect(201);

    let all = history("4").await.expect(200);
    let revision = |at: usize| all["versions"][at]["revision"].as_i64().unwrap();
    assert_eq!((summary(&all).as_str(), &all["more"]), ("created=3 deleted=null modified=2 created=1", &json!(false)));
    assert_eq!(all["versions"][2]["object"]["metadata"]["resourceVersion"], revision(2).to_string());
    let page = history(&format!("1&historyBefore={}", revision(1))).await.expect(200);
    assert_eq!((summary(&page).as_str(), &page["more"]), ("modified=2", &json!(true)));
    for bad in ["", "0", "1001", "x", "1&historyBefore=0", "1&historyBefore=x"] {
        assert!(history(bad).await.refusal(400).starts_with("history"), "{bad}");
    }

    for (at, left) in [(2, "created=3 deleted=null modified=2"), (1, "created=3")] {
        api.store.compact(CompactionRequest { revision: revision(at), physical: false }).await.unwrap();
        let retained = history("9").await.expect(200);
        assert_eq!((summary(&retained).as_str(), &retained["compactedRevision"]), (left, &json!(revision(at))));
    }

    api.post(CONFIG_MAPS, &config_map("large", "")).await.expect(201);
    for letter in ["a", "b", "c", "d", "e"] {
        api.put(&config_map_path("large"), &config_map("large", &letter.repeat(900_000))).await.expect(200);
    }
    let large = api.get(&format!("{CONFIG_MAPS}/large?history=9")).await.expect(200);
    assert_eq!((large["versions"].as_array().unwrap().len(), &large["more"]), (4, &json!(true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn history_needs_the_rights_to_get_and_to_watch_the_object() {
    let api = Fixture::start().await;
    let (secrets, rbac) =
        ("/api/v1/namespaces/default/secrets", "/apis/rbac.authorization.k8s.io/v1/namespaces/default");
    api.post(secrets, &json!({ "metadata": { "name": "s" }, "data": { "a": "b25l" } })).await.expect(201);
    for (user, verbs) in [("getter", json!(["get"])), ("watcher", json!(["watch"])), ("both", json!(["get", "watch"]))]
    {
        let rule = json!({ "apiGroups": [""], "resources": ["secrets"], "verbs": verbs, "resourceNames": ["s"] });
        api.post(&format!("{rbac}/roles"), &json!({ "metadata": { "name": user }, "rules": [rule] })).await.expect(201);
        let binding = json!({
            "metadata": { "name": user },
            "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": user },
            "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user }],
        });
        api.post(&format!("{rbac}/rolebindings"), &binding).await.expect(201);
    }
    let ask = async |user: &str, name: &str| {
        let path = format!("{secrets}/{name}?history=9");
        api.send_as(Some(UserInfo::new(user, ["team"])), Method::GET, &path, "application/json", "").await
    };
    testing::eventually(SOON, async || {
        let response = ask("both", "s").await;
        if response.code == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
    assert_eq!(summary(&ask("both", "s").await.expect(200)), "created=b25l");
    assert!(ask("getter", "s").await.refusal(403).contains("cannot watch"));
    assert!(ask("watcher", "s").await.refusal(403).contains("cannot get"));
    assert!(ask("both", "other").await.refusal(403).contains("cannot get"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_reads_nothing_of_a_deleted_namespace_of_the_same_name() {
    const SHOP: &str = "/api/v1/namespaces/shop";
    const MAPS: &str = "/api/v1/namespaces/shop/configmaps";
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
    let api = Fixture::start().await;
    let namespace = json!({ "metadata": { "name": "shop" } });
    let revision_of = |object: Value| object["metadata"]["resourceVersion"].as_str().unwrap().to_owned();

    let first_created = revision_of(api.post("/api/v1/namespaces", &namespace).await.expect(201));
    api.post(MAPS, &config_map("a", "previous")).await.expect(201);
    let filled = revision_of(api.post(MAPS, &config_map("b", "previous")).await.expect(201));
    let page = api.get(&format!("{MAPS}?limit=1")).await.expect(200);
    api.delete(MAPS).await.expect(200);
    let mut terminating = api.delete(SHOP).await.expect(200);
    terminating["spec"]["finalizers"] = json!([]);
    api.put(&format!("{SHOP}/finalize"), &terminating).await.expect(200);
    let absent = revision_of(api.get(MAPS).await.expect(200));
    api.post(CONFIG_MAPS, &config_map("meanwhile", "")).await.expect(201);
    api.post("/api/v1/namespaces", &namespace).await.expect(201);
    api.post(MAPS, &config_map("a", "present")).await.expect(201);

    for (user, bindings) in [("tenant", "namespaces/shop/rolebindings"), ("auditor", "clusterrolebindings")] {
        let binding = json!({
            "metadata": { "name": user },
            "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin" },
            "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user }],
        });
        api.post(&format!("{RBAC}/{bindings}"), &binding).await.expect(201);
    }
    let send = async |user: &str, method: Method, path: &str| {
        api.send_as(Some(UserInfo::new(user, ["team"])), method, path, "application/json", "").await
    };
    let read = async |user: &str, path: &str| send(user, Method::GET, path).await;
    testing::eventually(SOON, async || {
        let codes = [read("tenant", MAPS).await.code, read("auditor", MAPS).await.code];
        if codes == [200, 200] { Ok(()) } else { Err(format!("{codes:?}")) }
    })
    .await;

    let history = format!("{MAPS}/a?history=9");
    assert_eq!(summary(&read("tenant", &history).await.expect(200)), "created=present");
    assert_eq!(summary(&read("auditor", &history).await.expect(200)), "created=present deleted=null created=previous");
    assert_eq!(summary(&read("tenant", &format!("{SHOP}?history=9")).await.expect(200)), "created=null");

    let exact = format!("{MAPS}?resourceVersion={filled}&resourceVersionMatch=Exact");
    for path in [
        exact.clone(),
        format!("{MAPS}?resourceVersion={filled}&limit=5"),
        format!("{MAPS}?limit=1&continue={}", page["metadata"]["continue"].as_str().unwrap()),
        format!("{MAPS}?watch=true&timeoutSeconds=2&resourceVersion={first_created}"),
    ] {
        let refusal = read("tenant", &path).await.text();
        assert!(refusal.contains("too old resource version") && !refusal.contains("previous"), "{path}: {refusal}");
        assert!(read("auditor", &path).await.text().contains("previous"), "{path}");
    }
    send("tenant", Method::DELETE, &exact).await.refusal(410);

    // A client may list a namespace before it exists, and watch from there.
    let events = read("tenant", &format!("{MAPS}?watch=true&timeoutSeconds=2&resourceVersion={absent}")).await.text();
    assert!(events.contains("present"), "{events}");
}
