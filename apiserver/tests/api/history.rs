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
