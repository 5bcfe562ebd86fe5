//! Authentication, authorization and audit webhooks: what they are sent, who sees their verdicts, and what happens when they fail.

use std::{fs, sync::Arc, time::Duration};

use apiserver::{
    AuditMode, AuditOptions, AuditWebhookOptions, Permission, ReviewVersion, ReviewWebhookOptions, UserInfo,
    WebhookOrder,
};
use axum::body::Body;
use http::{Method, Request};
use kontiki_api::node_identity::NODES;
use serde_json::{Value, json};

use crate::harness::{Answer, CONFIG_MAPS, Fixture, SOON, config_map};

mod server;

use server::{Health, Hook};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const PODS: &str = "/api/v1/namespaces/default/pods";
const SERVICES: &str = "/api/v1/services";
const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles";
const HOUR: Duration = Duration::from_secs(3600);
const FAILURES: [Health; 3] = [Health::Fails(403), Health::Fails(503), Health::Babbles];

fn options(hook: &Hook, path: &str, ttl: Duration) -> ReviewWebhookOptions {
    let mut options = ReviewWebhookOptions::new(hook.config(path, true), ReviewVersion::V1);
    (options.accepted_ttl, options.refused_ttl) = (ttl, ttl);
    options
}

fn user(name: &str) -> Arc<UserInfo> {
    UserInfo::new(name, ["dev"])
}

fn node() -> Arc<UserInfo> {
    UserInfo::new("system:node:n1", [NODES])
}

async fn get_as(api: &Fixture, user: Arc<UserInfo>, path: &str) -> Answer {
    api.send_as(Some(user), Method::GET, path, "application/json", "").await
}

async fn post_as(api: &Fixture, user: Arc<UserInfo>, path: &str, body: &Value) -> Answer {
    api.send_as(Some(user), Method::POST, path, "application/json", body).await
}

async fn get_with_token(api: &Fixture, token: &str, path: &str) -> Answer {
    api.call(Request::get(path).header("authorization", format!("Bearer {token}")).body(Body::empty()).unwrap()).await
}

/// The `status` of a review by the administrator.
async fn review(api: &Fixture, group: &str, kind: &str, spec: Value) -> Value {
    let review = json!({ "apiVersion": format!("{group}.k8s.io/v1"), "kind": kind, "spec": spec });
    let path = format!("/apis/{group}.k8s.io/v1/{}s", kind.to_lowercase());
    api.post(&path, &review).await.expect(201)["status"].take()
}

async fn may(api: &Fixture, user: &str, asked: Value) -> Value {
    review(api, "authorization", "SubjectAccessReview", json!({ "user": user, "resourceAttributes": asked })).await
}

/// A role that nobody here holds.
fn mighty_role(name: &str) -> Value {
    let rules = json!([{ "apiGroups": [""], "resources": ["nodes"], "verbs": ["delete"] }]);
    json!({ "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": { "name": name }, "rules": rules })
}

/// Lets Bob list Pods and Secrets, and create Roles, by RBAC. The webhook must not deny Pods.
async fn bind_bob(api: &Fixture) {
    let mut role = mighty_role("bob");
    role["rules"] = json!([
        { "apiGroups": [""], "resources": ["pods", "secrets"], "verbs": ["list"] },
        { "apiGroups": ["rbac.authorization.k8s.io"], "resources": ["roles"], "verbs": ["create"] },
    ]);
    api.post(ROLES, &role).await.expect(201);
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding", "metadata": { "name": "bob" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "bob" },
        "subjects": [{ "kind": "User", "name": "bob" }],
    });
    api.post(&ROLES.replace("roles", "rolebindings"), &binding).await.expect(201);
    testing::eventually(SOON, async || {
        let answer = get_as(api, user("bob"), PODS).await;
        if answer.code == 200 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_says_who_holds_a_foreign_token() {
    let (api, hook) = tokio::join!(Fixture::start(), Hook::start());
    api.server.set_authentication_webhook(&options(&hook, "token", HOUR)).unwrap();
    let together = (0..20).map(|_| get_with_token(&api, "of-jane", PODS));
    for answer in futures_util::future::join_all(together).await {
        assert!(answer.refusal(403).contains(r#"User "jane" cannot list"#));
    }
    let status = review(&api, "authentication", "TokenReview", json!({ "token": "of-jane" })).await;
    let groups = ["dev", "system:authenticated"];
    assert_eq!(status["user"], json!({ "username": "jane", "uid": "7", "groups": groups, "extra": { "team": ["a"] } }));
    let sent = Vec::from_iter(hook.take("TokenReview").into_iter().map(|mut review| review["spec"].take()));
    assert_eq!(sent, [json!({ "token": "of-jane", "audiences": ["https://kubernetes.default.svc"] })]);

    for token in ["wrong", "of-", "of-system:node:n1", "for-vault"] {
        get_with_token(&api, token, "/api").await.expect(401);
    }
    for (token, is_valid) in [("for-vault", true), ("of-jane", false)] {
        let spec = json!({ "token": token, "audiences": ["vault"] });
        let status = review(&api, "authentication", "TokenReview", spec).await;
        assert_eq!(status["authenticated"] == true, is_valid, "{status}");
    }

    // The cluster's own tokens stay here, valid or not.
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    api.post(accounts, &json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": { "name": "a" } }))
        .await
        .expect(201);
    let request = json!({ "apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {} });
    let issued = api.post(&format!("{accounts}/a/token"), &request).await.expect(201);
    let own = issued["status"]["token"].as_str().unwrap();
    hook.take("");
    get_with_token(&api, own, "/api").await.expect(200);
    get_with_token(&api, &format!("{}.AAAA", own.rsplit_once('.').unwrap().0), "/api").await.expect(401);
    assert!(hook.take("TokenReview").is_empty());

    for health in FAILURES {
        hook.set(health);
        get_with_token(&api, "of-ann", "/api").await.expect(401);
        let status = review(&api, "authentication", "TokenReview", json!({ "token": "of-ann" })).await;
        assert_eq!(status["error"], "the authentication webhook failed; the master's log says why");
        get_with_token(&api, "of-jane", "/api").await.expect(200);
    }
    hook.set(Health::Up);
    get_with_token(&api, "of-ann", "/api").await.expect(200);
    assert!(api.get("/metrics").await.text().contains("authentication_token_cache_fetch_total{status=\"error\"} 6\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_caller_of_the_authorizer_sees_the_webhook() {
    let (api, hook) = tokio::join!(Fixture::start(), Hook::start());
    api.server.set_authentication_webhook(&options(&hook, "token", HOUR)).unwrap();
    api.server.set_authorization_webhook(&options(&hook, "access", HOUR), WebhookOrder::AfterRbac).unwrap();
    for _ in 0..2 {
        get_with_token(&api, "of-jane", &format!("{CONFIG_MAPS}?labelSelector=a%3D1")).await.expect(200);
    }
    let selector = json!({ "requirements": [{ "key": "a", "operator": "In", "values": ["1"] }] });
    let asked = json!({
        "verb": "list", "version": "v1", "namespace": "default", "resource": "configmaps", "labelSelector": selector,
    });
    let sent = Vec::from_iter(hook.take("SubjectAccessReview").into_iter().map(|mut review| review["spec"].take()));
    let (groups, extra) = (["dev", "system:authenticated"], json!({ "team": ["a"] }));
    assert_eq!(
        sent,
        [json!({ "user": "jane", "uid": "7", "groups": groups, "extra": extra, "resourceAttributes": asked })]
    );
    assert_eq!(may(&api, "jane", asked.clone()).await, json!({ "allowed": true, "reason": "on the list" }));
    assert_eq!(hook.take("SubjectAccessReview")[0]["spec"]["resourceAttributes"], asked);

    get_as(&api, user("jane"), PODS).await.expect(403);
    assert!(get_as(&api, user("jane"), SECRETS).await.refusal(403).ends_with("\"default\": not today"));
    let status = may(&api, "jane", json!({ "verb": "get", "resource": "secrets" })).await;
    assert_eq!(status, json!({ "allowed": false, "denied": true, "reason": "not today" }));
    bind_bob(&api).await;
    get_as(&api, user("bob"), SECRETS).await.expect(200);

    for (name, is_allowed) in [("jane", true), ("bob", false)] {
        let acting = Request::get(PODS).extension(user(name)).header("impersonate-user", "ghost");
        assert_eq!(api.call(acting.body(Body::empty()).unwrap()).await.code == 200, is_allowed, "{name}");
        // Admission asks for the verb `escalate`.
        post_as(&api, user(name), ROLES, &mighty_role(&format!("by-{name}"))).await.expect(if is_allowed {
            201
        } else {
            403
        });
    }
    for (token, needed, code) in [
        ("of-jane", Permission::GetPath, None),
        ("of-jane", Permission::Administrator, Some(403)),
        ("of-ghost", Permission::Administrator, None),
        ("wrong", Permission::Authenticated, Some(401)),
    ] {
        let request = Request::get("/own").header("authorization", format!("Bearer {token}")).body(()).unwrap();
        let result = api.server.permit(&mut request.into_parts().0, needed).await;
        assert_eq!(result.err().map(|status| status.http_code()), code, "{token} {needed:?}");
    }
    let rules = json!({ "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectRulesReview", "spec": { "namespace": "default" } });
    let rules = post_as(&api, user("jane"), "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews", &rules).await;
    assert_eq!(rules.expect(201)["status"]["incomplete"], true);
    let metrics = api.get("/metrics").await.text();
    assert!(metrics.contains("apiserver_authorization_webhook_evaluations_total{name=\"default\",result=\"success\"}"));

    hook.set(Health::Hangs);
    get_as(&api, user("bob"), PODS).await.expect(200);
    get_as(&api, user("ann"), &format!("{PODS}?timeout=100ms")).await.expect(504);
    post_as(&api, user("bob"), ROLES, &mighty_role("another")).await.expect(403);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_before_rbac_denies_and_its_failure_spares_the_cluster() {
    let (api, mut hook) = tokio::join!(Fixture::start(), Hook::start());
    api.server.set_authorization_webhook(&options(&hook, "access", Duration::ZERO), WebhookOrder::BeforeRbac).unwrap();
    api.server.add_component("system:kube-scheduler");
    bind_bob(&api).await;
    get_as(&api, user("bob"), SECRETS).await.expect(403);

    assert_eq!(hook.authorization(), "Bearer first");
    fs::write(hook.dir().join("token"), "second").unwrap();
    testing::eventually(SOON, async || {
        get_as(&api, user("bob"), PODS).await.expect(200);
        if hook.authorization() == "Bearer second" { Ok(()) } else { Err("the former token") }
    })
    .await;

    for health in FAILURES {
        hook.set(health);
        assert!(get_as(&api, user("bob"), PODS).await.refusal(500).contains("the authorization webhook failed"));
    }
    hook.set(Health::Hangs);
    hook.take("");
    api.get(SECRETS).await.expect(200);
    get_as(&api, node(), SERVICES).await.expect(200);
    get_as(&api, node(), SECRETS).await.expect(403);
    get_as(&api, user("system:kube-scheduler"), PODS).await.expect(200);
    assert_eq!(api.send_as(None, Method::GET, "/readyz", "text/plain", "").await.code, 200);
    assert!(hook.take("SubjectAccessReview").is_empty());

    hook.stop().await;
    let status = may(&api, "ghost", json!({ "verb": "get", "resource": "pods" })).await;
    assert!(status["allowed"] == false && status["evaluationError"].is_string(), "{status}");
}

/// Records the requests of the users of these tests, without the `omitted` stage.
fn audit(api: &Fixture, omitted: &str, webhook: AuditWebhookOptions) {
    let policy = api.dir.path().join("policy.yaml");
    let rule = json!({ "level": "Metadata", "users": ["admin", "jane", "system:node:n1"], "omitStages": [omitted] });
    fs::write(&policy, json!({ "apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": [rule] }).to_string())
        .unwrap();
    let mut options = AuditOptions::new(policy, api.dir.path().join("audit.log"));
    options.webhook = Some(webhook);
    api.server.enable_audit_log(&options).unwrap();
}

/// The names of the objects in each batch since the last call.
fn batches(hook: &Hook) -> Vec<String> {
    let names = |list: &Value| {
        let events = list["items"].as_array().unwrap().iter();
        events.filter_map(|event| event["objectRef"]["name"].as_str()).collect::<String>()
    };
    hook.take("EventList").iter().map(names).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn audit_events_are_sent_in_batches_and_again_after_a_failure() {
    let (api, hook) = tokio::join!(Fixture::start(), Hook::start());
    let mut webhook = AuditWebhookOptions::new(hook.config("audit", false));
    (webhook.batch_max_size, webhook.batch_max_wait, webhook.initial_backoff) = (2, HOUR, Duration::from_millis(1));
    webhook.buffer_size = 4;
    audit(&api, "RequestReceived", webhook);
    let create = async |names: &str| {
        for name in names.chars() {
            api.post(CONFIG_MAPS, &config_map(&name.to_string(), "1")).await.expect(201);
        }
    };
    create("abc").await;
    api.server.flush_audit_log().await;
    assert_eq!(batches(&hook), ["ab", "c"]);
    assert_eq!(hook.authorization(), "", "no credentials over plain HTTP");
    assert_eq!(fs::read_to_string(api.dir.path().join("audit.log")).unwrap().lines().count(), 3);

    hook.set(Health::Fails(500));
    create("de").await;
    api.server.flush_audit_log().await;
    assert_eq!(batches(&hook), ["de"; 5]);

    hook.set(Health::Hangs);
    create("fg").await;
    testing::eventually(SOON, async || batches(&hook).pop().ok_or("no batch")).await;
    create("hijkl").await;
    let metrics = api.get("/metrics").await.text();
    assert!(metrics.contains("\napiserver_audit_error_total{plugin=\"webhook\"} 3\n"), "{metrics}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_audit_webhook_fails_only_users_and_only_in_strict_mode() {
    for (mode, code) in [(AuditMode::Blocking, 200), (AuditMode::BlockingStrict, 500)] {
        let (api, hook) = tokio::join!(Fixture::start(), Hook::start());
        let mut webhook = AuditWebhookOptions::new(hook.config("audit", true));
        (webhook.mode, webhook.initial_backoff) = (mode, HOUR);
        audit(&api, "ResponseComplete", webhook);
        get_as(&api, user("jane"), "/api").await.expect(200);
        assert_eq!(hook.take("EventList")[0]["items"][0]["user"]["username"], "jane");

        hook.set(Health::Fails(500));
        for _ in 0..2 {
            get_as(&api, user("jane"), "/api").await.expect(code);
        }
        api.get(SECRETS).await.expect(200);
        get_as(&api, node(), SERVICES).await.expect(200);
    }
}
