//! User impersonation.

use std::sync::Arc;

use apiserver::UserInfo;
use http::{Method, Request};
use serde_json::{Value, json};

use crate::harness::{Answer, Fixture, SOON};

const REVIEWS: &str = "/apis/authentication.k8s.io/v1/selfsubjectreviews";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

async fn who(api: &Fixture, user: Arc<UserInfo>, headers: &[(&str, &str)]) -> Answer {
    let mut request = Request::post(REVIEWS).extension(user);
    for (name, value) in headers {
        request = request.header(*name, value.as_bytes());
    }
    api.call(request.body(axum::body::Body::from("{}")).unwrap()).await
}

/// A user who has these rules in the whole cluster by the time this returns.
pub(crate) async fn user_with(api: &Fixture, name: &str, rules: Value) -> Arc<UserInfo> {
    let user = UserInfo::new(name, ["ops"]);
    let known_rules = async || {
        let path = "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews";
        let review = json!({ "spec": { "namespace": "default" } });
        api.send_as(Some(user.clone()), Method::POST, path, "application/json", review).await.expect(201)["status"]
            .take()
    };
    let before = known_rules().await;

    api.post(&format!("{RBAC}/clusterroles"), &json!({ "metadata": { "name": name }, "rules": rules }))
        .await
        .expect(201);
    let binding = json!({
        "metadata": { "name": name },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name },
        "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": name }],
    });
    api.post(&format!("{RBAC}/clusterrolebindings"), &binding).await.expect(201);
    testing::eventually(SOON, async || if known_rules().await == before { Err("no new rule") } else { Ok(()) }).await;
    user
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_acts_as_anybody() {
    let api = Fixture::start().await;
    for (headers, expected) in [
        (vec![("Impersonate-User", "jane")], json!({ "username": "jane", "groups": ["system:authenticated"] })),
        (vec![("Impersonate-User", "jane"), ("Impersonate-Group", "dev"), ("Impersonate-Uid", "7")], {
            json!({ "username": "jane", "uid": "7", "groups": ["dev", "system:authenticated"] })
        }),
        (vec![("Impersonate-User", "jane"), ("Impersonate-Extra-Scopes", "view")], {
            json!({ "username": "jane", "groups": ["system:authenticated"], "extra": { "scopes": ["view"] } })
        }),
        (vec![("Impersonate-User", "system:serviceaccount:ns:bot")], {
            let groups = ["system:serviceaccounts", "system:serviceaccounts:ns", "system:authenticated"];
            json!({ "username": "system:serviceaccount:ns:bot", "groups": groups })
        }),
    ] {
        let review = who(&api, Fixture::admin(), &headers).await.expect(201);
        assert_eq!(review["status"]["userInfo"], expected);
    }
    let lonely = who(&api, Fixture::admin(), &[("Impersonate-Group", "dev")]).await;
    assert_eq!(lonely.code, 400, "a group without a user");
}

#[tokio::test(flavor = "multi_thread")]
async fn others_act_as_whom_they_may() {
    let api = Fixture::start().await;
    let bob = UserInfo::new("bob", ["ops"]);
    let refused = who(&api, bob.clone(), &[("Impersonate-User", "jane")]).await;
    assert_eq!(
        refused.refusal(403),
        "users \"jane\" is forbidden: User \"bob\" cannot impersonate resource \"users\" in API group \"\" at the cluster scope"
    );
    let rules =
        json!([{ "apiGroups": [""], "resources": ["users"], "verbs": ["impersonate"], "resourceNames": ["jane"] }]);
    user_with(&api, "bob", rules).await;
    who(&api, bob.clone(), &[("Impersonate-User", "jane")]).await.expect(201);
    for (headers, resource) in [
        (vec![("Impersonate-User", "joe")], "users \"joe\""),
        (vec![("Impersonate-User", "jane"), ("Impersonate-Group", "system:masters")], "groups \"system:masters\""),
        (vec![("Impersonate-User", "jane"), ("Impersonate-Uid", "7")], "uids.authentication.k8s.io \"7\""),
        (vec![("Impersonate-User", "jane"), ("Impersonate-Extra-a", "b")], "userextras.authentication.k8s.io \"b\""),
        (vec![("Impersonate-User", "system:serviceaccount:ns:bot")], "serviceaccounts \"bot\""),
        (vec![("Impersonate-User", "system:serviceaccount:ns:a:b")], "users \"system:serviceaccount:ns:a:b\""),
    ] {
        let message = who(&api, bob.clone(), &headers).await.refusal(403);
        assert!(message.starts_with(&format!("{resource} is forbidden: User \"bob\" cannot impersonate")), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn names_are_read_as_utf_8_or_refused() {
    let api = Fixture::start().await;
    let headers = [
        ("Impersonate-User", "jörg"),
        ("Impersonate-Uid", "№7"),
        ("Impersonate-Group", "büro"),
        ("Impersonate-Extra-Site", "Köln"),
    ];
    let review = who(&api, Fixture::admin(), &headers).await.expect(201);
    let groups = ["büro", "system:authenticated"];
    let expected = json!({ "username": "jörg", "uid": "№7", "groups": groups, "extra": { "site": ["Köln"] } });
    assert_eq!(review["status"]["userInfo"], expected);

    for (name, _) in headers {
        let request = Request::get("/api/v1/secrets").extension(Fixture::admin());
        let request = request.header(name, &b"j\xf6rg"[..]).header("Impersonate-User", "jane");
        let refusal = api.call(request.body(axum::body::Body::empty()).unwrap()).await.refusal(400);
        assert_eq!(refusal, format!("the header {} must be UTF-8", name.to_lowercase()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn constrained_impersonation_needs_a_right_to_the_identity_and_one_to_the_request() {
    let api = Fixture::start().await;
    let rules = |mode: &str, resources: &[&str]| {
        let group = ["authentication.k8s.io"];
        json!([
            { "apiGroups": group, "resources": resources, "verbs": [format!("impersonate:{mode}")] },
            { "apiGroups": group, "resources": ["selfsubjectreviews"], "verbs": [format!("impersonate-on:{mode}:create")] },
        ])
    };
    let people = user_with(&api, "people", rules("user-info", &["users", "groups", "userextras/a"])).await;
    let accounts = user_with(&api, "accounts", rules("serviceaccount", &["*"])).await;
    let nodes = user_with(&api, "nodes", rules("arbitrary-node", &["*"])).await;
    let daemon = user_with(&api, "system:serviceaccount:ns:daemon", rules("associated-node", &["nodes"])).await;
    let extra = [("authentication.kubernetes.io/node-name".to_owned(), vec!["n1".to_owned()])].into();
    let daemon = Arc::new(UserInfo { extra, ..UserInfo::clone(&daemon) });

    let group = |name| Some(("Impersonate-Group", name));
    for (sender, name, more, first_group) in [
        (&people, "jane", group("dev"), Some("dev")),
        (&people, "jane", group("system:masters"), None),
        (&people, "jane", group(""), None),
        (&people, "jane", Some(("Impersonate-Uid", "7")), None),
        (&people, "jane", Some(("Impersonate-Extra-a", "b")), None),
        (&people, "system:node:n1", None, None),
        (&people, "system:serviceaccount:ns:bot", None, None),
        (&accounts, "system:serviceaccount:ns:bot", None, Some("system:serviceaccounts")),
        (&accounts, "system:serviceaccount:ns:bot", group("dev"), None),
        (&accounts, "jane", None, None),
        (&nodes, "system:node:n2", None, Some("system:nodes")),
        (&nodes, "system:node:n2", group("dev"), None),
        (&daemon, "system:node:n1", None, Some("system:nodes")),
        (&daemon, "system:node:n2", None, None),
    ] {
        let headers = Vec::from_iter([("Impersonate-User", name)].into_iter().chain(more));
        let review = who(&api, sender.clone(), &headers).await.expect(if first_group.is_some() { 201 } else { 403 });
        assert_eq!(review["status"]["userInfo"]["groups"][0].as_str(), first_group, "{} as {headers:?}", sender.name);
    }

    // Jane may get this, but not through this sender.
    let other = Request::get("/version").extension(people).header("Impersonate-User", "jane");
    api.call(other.body(axum::body::Body::empty()).unwrap()).await.expect(403);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_line_names_its_request_without_what_may_be_secret() {
    let api = Fixture::start().await;
    let proxy = "/api/v1/namespaces/a/pods/b/proxy";
    let long = format!("/{}", "x".repeat(255));
    for (uri, path) in [
        ("/api/v1/namespaces/a?token=secret".to_owned(), "/api/v1/namespaces/a"),
        (format!("{proxy}/reset/secret"), proxy),
        (format!("{long}more"), long.as_str()),
    ] {
        let logs = testing::logs::Logs::capture("warn,apiserver::access=debug");
        let request = Request::get(uri).extension(UserInfo::new("jane", ["ops"]));
        let request = request.header("Impersonate-User", "joe").header("Audit-ID", "id-1");
        api.call(request.body(axum::body::Body::empty()).unwrap()).await.expect(403);

        let span = json!({"name": "request", "verb": "get", "path": path, "audit_id": "id-1", "user": "jane"});
        assert_eq!(logs.spans_of("impersonation"), Some(json!([span])));
    }
}
