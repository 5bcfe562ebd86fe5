//! Routing of valid and invalid paths.

use axum::body::Body;
use http::{Method, Request};
use serde_json::json;

use crate::harness::{CONFIG_MAPS, Fixture, config_map, config_map_path};

#[tokio::test(flavor = "multi_thread")]
async fn addresses_that_lead_nowhere() {
    let api = Fixture::start().await;
    api.post(CONFIG_MAPS, &config_map("x", "1")).await.expect(201);
    let missing = "the server could not find the requested resource";
    let not_allowed = "the server does not allow this method on the requested resource";
    let (no_page, x) = ("404 page not found\n", config_map_path("x"));
    for (method, path, code, text) in [
        (Method::GET, "/apis/nope/v1/things", 404, no_page),
        (Method::GET, "/apis/apps/v9/deployments", 404, missing),
        (Method::GET, "/nowhere", 404, no_page),
        (Method::GET, "/api/v1/namespaces/default/things", 404, missing),
        (Method::GET, "/apis/apps/v1/namespaces/default/pods", 404, missing),
        (Method::GET, "/api/v1/configmaps/x", 404, missing),
        (Method::GET, "/api/v1/namespaces/default/nodes", 404, missing),
        (Method::GET, &format!("{x}/nothing"), 404, missing),
        (Method::GET, &format!("{x}/status/more"), 404, missing),
        (Method::GET, "/api/v1/namespaces/default/namespaces/default", 404, missing),
        (Method::GET, "//api/v1/configmaps", 404, missing),
        (Method::GET, "/apis//v1/configmaps", 404, missing),
        (Method::GET, "/api/v1/namespaces//configmaps", 404, missing),
        (Method::DELETE, "/api/v1/namespaces/default/configmaps//x", 404, missing),
        (Method::DELETE, "/api/v1/proxy/namespaces/default/configmaps/x", 404, missing),
        (Method::DELETE, "/api/v1/watch/namespaces/default/configmaps/x", 405, not_allowed),
        (Method::OPTIONS, &x, 405, not_allowed),
        (Method::POST, "/api/v1/configmaps", 405, not_allowed),
        (Method::DELETE, "/api/v1/configmaps", 405, not_allowed),
        (Method::POST, &x, 405, not_allowed),
        (Method::PUT, CONFIG_MAPS, 405, not_allowed),
        (Method::DELETE, "/api/v1/namespaces", 405, not_allowed),
        (Method::POST, "/apis", 405, not_allowed),
    ] {
        let answer = api.send(method.clone(), path, "application/json", "{}").await;
        assert_eq!(answer.code, code, "{method} {path}: {}", answer.text());
        let told = if text == no_page { answer.text() } else { answer.refusal(code) };
        assert_eq!(told, text, "{method} {path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_alone_can_be_watched() {
    let api = Fixture::start().await;
    for name in ["x", "y"] {
        api.post(CONFIG_MAPS, &config_map(name, "1")).await.expect(201);
    }
    for path in [
        "/api/v1/watch/namespaces/default/configmaps/y".to_owned(),
        format!("{CONFIG_MAPS}?watch&fieldSelector=metadata.name%3Dy"),
        format!("{CONFIG_MAPS}?watch=True&fieldSelector=metadata.name%3Dy"),
    ] {
        assert_eq!(api.watch(&path).await.summary().await, "ADDED y 1", "{path}");
    }
    let list = api.get(&format!("{CONFIG_MAPS}?watch=False&fieldSelector=metadata.name%3Dy")).await.expect(200);
    assert_eq!(list["items"].as_array().unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_has_no_namespace_forgets_the_one_it_names() {
    let api = Fixture::start().await;
    let namespace = json!({ "metadata": { "name": "a", "namespace": "b" } });
    let made = api.post("/api/v1/namespaces", &namespace).await.expect(201);
    assert!(made["metadata"]["namespace"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn no_cluster_wide_kind_is_reached_below_a_namespace() {
    let api = Fixture::start().await;
    api.post("/api/v1/namespaces", &json!({ "metadata": { "name": "other" } })).await.expect(201);

    for kind in api::kind::KINDS.iter().filter(|kind| !kind.is_namespaced()) {
        let root = if kind.group.is_empty() { "/api" } else { "/apis" };
        let collection = format!("namespaces/default/{}", kind.plural);
        let mut paths = vec![collection.clone(), format!("{collection}?watch=1"), format!("{collection}/other")];
        paths.extend(kind.subresources.iter().map(|part| format!("{collection}/other/{}", part.name)));

        for path in paths {
            let path = format!("{root}/{}/{path}", kind.api_version());
            for method in [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE] {
                let answer = api.send(method.clone(), &path, "application/json", "{}").await;
                assert_eq!(answer.code, 404, "{method} {path}");
                assert!(!answer.text().contains("other"), "{method} {path} was looked up: {}", answer.text());
            }
        }
    }

    assert_eq!(api.get("/api/v1/namespaces/other").await.expect(200)["status"]["phase"], "Active");
    api.get("/api/v1/namespaces/other/status").await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_path_parameter_or_header_that_cannot_be_read_is_refused() {
    let api = Fixture::start().await;
    api.post(CONFIG_MAPS, &config_map("x", "1")).await.expect(201);
    let x = config_map_path("x");

    for suffix in ["%ff", "%zz", "%25", "?pretty=1;dryRun=All", "?dryRun%=All", "?a=%ff"] {
        api.delete(&format!("{x}{suffix}")).await.expect(400);
    }
    for (name, code) in [
        ("accept", 400),
        ("content-type", 400),
        ("connection", 400),
        ("sec-websocket-protocol", 400),
        ("authorization", 401),
    ] {
        let request = Request::get("/version").header(name, &b"Bearer \xff"[..]);
        api.call(request.body(Body::empty()).unwrap()).await.expect(code);
    }

    api.delete(&format!("{x}?uid=another")).await.expect(409);
    api.get(&format!("{x}/")).await.expect(200);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_selector_selects_what_it_was_authorized_for() {
    const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    let api = Fixture::start().await;
    for name in ["x", "y"] {
        api.post(CONFIG_MAPS, &config_map(name, "1")).await.expect(201);
    }
    let rules = json!([{
        "apiGroups": [""], "resources": ["configmaps"], "verbs": ["list", "deletecollection"], "resourceNames": ["x"],
    }]);
    let bob = crate::impersonation::user_with(&api, "bob", rules).await;

    let both = |first: &str, second: &str| {
        format!("{CONFIG_MAPS}?fieldSelector=metadata.name%3D{first}&fieldSelector=metadata.name%3D{second}")
    };
    let send = async |method, path: String| api.send_as(Some(bob.clone()), method, &path, "application/json", "").await;
    let list = send(Method::GET, both("x", "y")).await.expect(200);
    assert_eq!(list["items"], json!([api.get(&both("x", "x")).await.expect(200)["items"][0]]));
    send(Method::GET, both("y", "x")).await.expect(403);
    send(Method::DELETE, both("x", "x")).await.expect(403);

    // The name in a watch's path is no selector.
    let name = "view,metadata.namespace=";
    api.post(ROLES, &json!({ "metadata": { "name": name } })).await.expect(201);
    let mut events = api.watch(&format!("/apis/rbac.authorization.k8s.io/v1/watch/clusterroles/{name}")).await;
    assert_eq!(events.summary().await, format!("ADDED {name} "));
}
