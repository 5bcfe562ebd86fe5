//! Authentication and authorization.

use std::sync::Arc;

use apiserver::UserInfo;
use http::Method;
use serde_json::{Value, json};

use crate::harness::{CONFIG_MAPS, Fixture, SOON, config_map, config_map_path};

const GROUP: &str = "rbac.authorization.k8s.io";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

async fn code(api: &Fixture, user: &Arc<UserInfo>, method: Method, path: &str) -> u16 {
    let body = if method == Method::POST { config_map("new", "1").to_string() } else { String::new() };
    api.send_as(Some(user.clone()), method, path, "application/json", body).await.code.as_u16()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_grants_what_it_says_and_no_more() {
    let api = Fixture::start().await;
    let user = UserInfo::new("jane", ["dev"]);
    let refused = api.send_as(Some(user.clone()), Method::GET, CONFIG_MAPS, "", "").await;
    assert_eq!(
        refused.refusal(403),
        "configmaps is forbidden: User \"jane\" cannot list resource \"configmaps\" in API group \"\" in the namespace \"default\""
    );
    let role = json!({
        "metadata": { "name": "reader" },
        "rules": [{ "apiGroups": [""], "resources": ["configmaps"], "verbs": ["get", "list"] }],
    });
    api.post(&format!("{RBAC}/namespaces/default/roles"), &role).await.expect(201);
    let binding = json!({
        "metadata": { "name": "reader" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "reader" },
        "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "dev" }],
    });
    api.post(&format!("{RBAC}/namespaces/default/rolebindings"), &binding).await.expect(201);
    testing::eventually(SOON, async || match code(&api, &user, Method::GET, CONFIG_MAPS).await {
        200 => Ok(()),
        other => Err(other),
    })
    .await;
    assert_eq!(code(&api, &user, Method::POST, CONFIG_MAPS).await, 403);
    assert_eq!(code(&api, &user, Method::GET, "/api/v1/namespaces/kube-system/configmaps").await, 403);
    assert_eq!(code(&api, &user, Method::GET, "/api").await, 200, "everybody may discover");
    assert_eq!(code(&api, &user, Method::GET, "/metrics").await, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_or_apply_that_creates_takes_the_right_to_create() {
    let api = Fixture::start().await;
    let user = UserInfo::new("jane", ["dev"]);
    let role = |verbs: &[&str]| {
        let rules = json!([{ "apiGroups": ["*"], "resources": ["configmaps", "leases"], "verbs": verbs }]);
        json!({ "metadata": { "name": "writer" }, "rules": rules })
    };
    let roles = format!("{RBAC}/namespaces/default/roles");
    api.post(&roles, &role(&["patch", "update"])).await.expect(201);
    let binding = json!({
        "metadata": { "name": "writer" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "writer" },
        "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "Group", "name": "dev" }],
    });
    api.post(&format!("{RBAC}/namespaces/default/rolebindings"), &binding).await.expect(201);
    let apply = (
        Method::PATCH,
        format!("{}?fieldManager=jane", config_map_path("new")),
        "application/apply-patch+yaml",
        json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "new" } }),
    );
    let lease = "/apis/coordination.k8s.io/v1/namespaces/default/leases/new".to_owned();
    let update = (Method::PUT, lease, "application/json", json!({ "metadata": { "name": "new" } }));
    let until_both = async |said: &str| {
        for (method, path, form, body) in [&apply, &update] {
            testing::eventually(SOON, async || {
                let answer = api.send_as(Some(user.clone()), method.clone(), path, form, body).await;
                if answer.text().contains(said) { Ok(()) } else { Err(answer.text()) }
            })
            .await;
        }
    };
    until_both("cannot create resource").await;
    api.put(&format!("{roles}/writer"), &role(&["patch", "update", "create"])).await.expect(200);
    until_both("creationTimestamp").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_has_no_identity_gets_what_roles_give_to_everybody() {
    let api = Fixture::start().await;
    let ask = async |path: &str| api.send_as(None, Method::GET, path, "", "").await;
    let served = async |path: &str| {
        testing::eventually(SOON, async || match ask(path).await {
            answer if answer.code == 200 => Ok(()),
            answer => Err(answer.text()),
        })
        .await;
    };
    for path in ["/healthz", "/livez", "/readyz", "/version", "/version/"] {
        served(path).await;
    }
    let keys = "/openid/v1/jwks";
    for path in [CONFIG_MAPS, "/", "/api", "/apis", "/openapi/v2", "/metrics", "/readyz/ping", keys] {
        assert_eq!(ask(path).await.expect(403)["reason"], "Forbidden", "{path}");
    }
    let refused = ask("/api").await.refusal(403);
    assert_eq!(refused, "forbidden: User \"system:anonymous\" cannot get path \"/api\"");
    // This is how services outside get to know who signs this cluster's tokens.
    let everybody = json!([{ "apiGroup": GROUP, "kind": "Group", "name": "system:unauthenticated" }]);
    let binding = binding("system:service-account-issuer-discovery", everybody);
    api.post(&format!("{RBAC}/clusterrolebindings"), &binding).await.expect(201);
    served(keys).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_grants_what_they_do_not_hold() {
    let api = Fixture::start().await;
    let user = UserInfo::new("jane", ["dev"]);
    let binding = json!({
        "metadata": { "name": "jane-admin" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "admin" },
        "subjects": [{ "apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": "jane" }],
    });
    api.post(&format!("{RBAC}/namespaces/default/rolebindings"), &binding).await.expect(201);
    let role = |resource: &str| json!({ "metadata": { "name": resource }, "rules": [{ "apiGroups": [""], "resources": [resource], "verbs": ["get"] }] });
    let roles = format!("{RBAC}/namespaces/default/roles");
    testing::eventually(SOON, async || {
        let answer = api.send_as(Some(user.clone()), Method::POST, &roles, "application/json", role("pods")).await;
        if answer.code == 201 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
    let refused = api.send_as(Some(user), Method::POST, &roles, "application/json", role("nodes")).await;
    assert!(refused.refusal(403).contains("attempting to grant RBAC permissions not currently held"));
}

/// Somebody who may write cluster roles and their bindings, and nothing else.
async fn writer_of_roles(api: &Fixture) -> Arc<UserInfo> {
    let rule = json!({ "apiGroups": [GROUP], "resources": ["clusterroles", "clusterrolebindings"], "verbs": ["create", "get", "patch"] });
    let role = json!({ "metadata": { "name": "writer" }, "rules": [rule] });
    api.post(&format!("{RBAC}/clusterroles"), &role).await.expect(201);
    let jane = json!([{ "apiGroup": GROUP, "kind": "User", "name": "jane" }]);
    api.post(&format!("{RBAC}/clusterrolebindings"), &binding("writer", jane)).await.expect(201);
    let jane = UserInfo::new("jane", ["dev"]);
    testing::eventually(SOON, async || {
        match code(api, &jane, Method::GET, &format!("{RBAC}/clusterroles/writer")).await {
            200 => Ok(()),
            other => Err(other),
        }
    })
    .await;
    jane
}

/// Gives a cluster role to somebody.
fn binding(role: &str, subjects: Value) -> Value {
    let role_ref = json!({ "apiGroup": GROUP, "kind": "ClusterRole", "name": role });
    json!({ "metadata": { "name": format!("to-{role}") }, "roleRef": role_ref, "subjects": subjects })
}

#[tokio::test(flavor = "multi_thread")]
async fn who_writes_roles_does_not_become_an_administrator() {
    let api = Fixture::start().await;
    let jane = writer_of_roles(&api).await;
    let selecting = |name: &str, label: &str| {
        let selector = json!({ "matchLabels": { (label): "rbac-defaults" } });
        json!({ "metadata": { "name": name }, "aggregationRule": { "clusterRoleSelectors": [selector] } })
    };
    let (roles, bindings) = (format!("{RBAC}/clusterroles"), format!("{RBAC}/clusterrolebindings"));
    api.post(&roles, &selecting("selecting", "nothing-yet")).await.expect(201);
    let label = json!({ "metadata": { "labels": { "rbac.authorization.k8s.io/aggregate-to-view": "true" } } });
    let (post, patch) = (Method::POST, Method::PATCH);
    let selects = "must have cluster-admin privileges to use the aggregationRule";
    let grants = "attempting to grant RBAC permissions not currently held";
    for (method, path, body, expected, why) in [
        (&post, &roles, selecting("own", "nothing-yet"), 403, selects),
        (&patch, &format!("{roles}/selecting"), selecting("selecting", "kubernetes.io/bootstrapping"), 403, selects),
        (&patch, &format!("{roles}/selecting"), json!({ "aggregationRule": null }), 403, selects),
        // A label makes `view` allow what this role allows.
        (&patch, &format!("{roles}/cluster-admin"), label.clone(), 403, grants),
        (&patch, &format!("{roles}/writer"), label.clone(), 200, ""),
        // What the garbage collector changes gives nothing to anybody.
        (&patch, &format!("{roles}/cluster-admin"), json!({ "metadata": { "finalizers": ["a.b/c"] } }), 200, ""),
        (&post, &bindings, binding("cluster-admin", json!([])), 403, grants),
        (&patch, &format!("{bindings}/cluster-admin"), label, 403, grants),
        (&post, &bindings, binding("later", json!([])), 404, "\"later\" not found"),
    ] {
        let kind = if *method == patch { "application/merge-patch+json" } else { "application/json" };
        let answer = api.send_as(Some(jane.clone()), method.clone(), path, kind, &body).await.expect(expected);
        let message = answer["message"].as_str().unwrap_or_default();
        assert!(message.contains(why), "{method} {path} {body}: {message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_control_plane_fills_in_roles_that_select_others() {
    let api = Fixture::start().await;
    let selector = json!({ "matchLabels": { "to": "all" } });
    let role = json!({ "metadata": { "name": "all" }, "aggregationRule": { "clusterRoleSelectors": [selector] } });
    api.post(&format!("{RBAC}/clusterroles"), &role).await.expect(201);
    let rules = json!({ "rules": [{ "apiGroups": ["example.com"], "resources": ["*"], "verbs": ["*"] }] });
    let controller = UserInfo::new("system:kube-controller-manager", [""; 0]);
    let path = format!("{RBAC}/clusterroles/all");
    testing::eventually(SOON, async || {
        let patch = "application/merge-patch+json";
        let answer = api.send_as(Some(controller.clone()), Method::PATCH, &path, patch, &rules).await;
        if answer.code == 200 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_touches_its_own_node_only() {
    let api = Fixture::start().await;
    let agent = UserInfo::new("system:node:one", ["system:nodes"]);
    let node = |name: &str| json!({ "metadata": { "name": name } }).to_string();
    let post = async |path: &str, body: String| {
        api.send_as(Some(agent.clone()), Method::POST, path, "application/json", body).await.code.as_u16()
    };
    assert_eq!(post("/api/v1/nodes", node("one")).await, 201);
    assert_eq!(post("/api/v1/nodes", node("two")).await, 403);
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    assert_eq!(post(leases, node("one")).await, 201);
    assert_eq!(post(leases, node("two")).await, 403);
    assert_eq!(code(&api, &agent, Method::GET, "/api/v1/nodes/one").await, 200);
    assert_eq!(code(&api, &agent, Method::GET, "/api/v1/secrets").await, 403);
    assert_eq!(code(&api, &agent, Method::GET, "/api/v1/pods").await, 403);
    assert_eq!(code(&api, &agent, Method::GET, "/api/v1/pods?fieldSelector=spec.nodeName%3Done").await, 200);
    assert_eq!(code(&api, &agent, Method::GET, &config_map_path("any")).await, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_reads_the_secrets_of_its_pods_and_not_their_namesakes() {
    let api = Fixture::start().await;
    let agent = UserInfo::new("system:node:one", ["system:nodes"]);
    let named = |name: &str| json!({ "metadata": { "name": name } });
    api.post("/api/v1/namespaces/default/serviceaccounts", &named("default")).await.expect(201);
    let volumes = json!([{ "name": "v", "secret": { "secretName": "db" } }]);
    let spec = json!({ "nodeName": "one", "volumes": volumes, "containers": [{ "name": "c", "image": "i" }] });
    let pod = json!({ "metadata": { "name": "p" }, "spec": spec });
    api.post("/api/v1/namespaces/default/pods", &pod).await.expect(201);
    for namespace in ["default", "kube-system"] {
        api.post(&format!("/api/v1/namespaces/{namespace}/secrets"), &named("db")).await.expect(201);
    }
    for (path, expected) in [
        ("namespaces/default/secrets/db", 200),
        ("namespaces/default/secrets?fieldSelector=metadata.name%3Ddb", 200),
        ("namespaces/default/secrets/other", 403),
        ("namespaces/kube-system/secrets/db", 403),
        ("secrets?fieldSelector=metadata.name%3Ddb", 403),
        ("secrets?watch=1&fieldSelector=metadata.name%3Ddb", 403),
    ] {
        assert_eq!(code(&api, &agent, Method::GET, &format!("/api/v1/{path}")).await, expected, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_gets_at_no_secret_by_making_a_pod_that_mentions_it() {
    let api = Fixture::start().await;
    let agent = UserInfo::new("system:node:one", ["system:nodes"]);
    let node = api.post("/api/v1/nodes", &json!({ "metadata": { "name": "one" } })).await.expect(201);
    let owner = json!({ "apiVersion": "v1", "kind": "Node", "name": "one", "uid": node["metadata"]["uid"], "controller": true });
    let db = json!({ "name": "db" });
    let variable = json!({ "name": "A", "valueFrom": { "secretKeyRef": { "name": "db", "key": "a" } } });
    for (parent, field, element, code) in [
        ("/spec", "volumes", json!({ "name": "v", "secret": { "secretName": "db" } }), 403),
        ("/spec", "imagePullSecrets", db.clone(), 403),
        ("/spec/containers/0", "env", variable, 403),
        ("/spec/containers/0", "envFrom", json!({ "secretRef": db }), 403),
        ("/spec/containers/0", "envFrom", json!({ "configMapRef": db }), 403),
        ("/spec/containers/0", "env", json!({ "name": "A", "value": "db" }), 201),
    ] {
        let mut pod = json!({
            "metadata": { "name": "p", "annotations": { "kubernetes.io/config.mirror": "1" }, "ownerReferences": [owner] },
            "spec": { "nodeName": "one", "containers": [{ "name": "c", "image": "i" }] },
        });
        pod.pointer_mut(parent).unwrap()[field] = json!([element]);
        let pods = "/api/v1/namespaces/kube-system/pods";
        api.send_as(Some(agent.clone()), Method::POST, pods, "application/json", pod).await.expect(code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn who_may_bind_or_escalate_grants_what_they_do_not_hold() {
    let api = Fixture::start().await;
    let jane = writer_of_roles(&api).await;
    let rules = json!([{ "apiGroups": [""], "resources": ["nodes"], "verbs": ["get"] }]);
    for (verb, collection, body) in [
        ("escalate", "clusterroles", json!({ "metadata": { "name": "more" }, "rules": rules })),
        ("bind", "clusterrolebindings", binding("more", json!([]))),
    ] {
        let path = format!("{RBAC}/{collection}");
        let grant = async || api.send_as(Some(jane.clone()), Method::POST, &path, "application/json", &body).await;
        assert_eq!(grant().await.code, 403, "without {verb}");
        let allow = json!([{ "op": "add", "path": "/rules/0/verbs/-", "value": verb }]);
        api.send(Method::PATCH, &format!("{RBAC}/clusterroles/writer"), "application/json-patch+json", allow)
            .await
            .expect(200);
        testing::eventually(SOON, async || match grant().await {
            answer if answer.code == 201 => Ok(()),
            answer => Err(answer.text()),
        })
        .await;
    }
}
