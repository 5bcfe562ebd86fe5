//! Service account tokens: subject, audience, expiry and binding.

use apiserver::{MASTERS, UserInfo};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use http::{Method, Request, header};
use serde_json::{Value, json};

use crate::harness::{Answer, Fixture, SOON};

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const REVIEWS: &str = "/apis/authentication.k8s.io/v1/tokenreviews";

async fn account(api: &Fixture, name: &str) {
    api.post(ACCOUNTS, &json!({ "metadata": { "name": name } })).await.expect(201);
}

async fn ask(api: &Fixture, spec: Value) -> Answer {
    api.post(&format!("{ACCOUNTS}/bot/token"), &json!({ "spec": spec })).await
}

async fn token(api: &Fixture, spec: Value) -> String {
    ask(api, spec).await.expect(201)["status"]["token"].as_str().unwrap().to_owned()
}

async fn review(api: &Fixture, spec: Value) -> Value {
    api.post(REVIEWS, &json!({ "spec": spec })).await.expect(201)["status"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_accounts_token_dies_with_the_account() {
    let api = Fixture::start().await;
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    api.post(accounts, &json!({ "metadata": { "name": "bot" } })).await.expect(201);
    let request = json!({ "spec": { "expirationSeconds": 600 } });
    let token = api.post(&format!("{accounts}/bot/token"), &request).await.expect(201);
    let token = token["status"]["token"].as_str().unwrap().to_owned();
    let ask = async |token: &str| {
        let review = json!({ "spec": { "resourceAttributes": { "verb": "get", "resource": "pods" } } });
        let request = Request::post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews")
            .header(header::AUTHORIZATION, format!("Bearer {token}"))
            .body(axum::body::Body::from(review.to_string()))
            .unwrap();
        api.open(request).await.status().as_u16()
    };
    assert_eq!(ask(&token).await, 201);
    assert_eq!(ask(&format!("{token}x")).await, 401);
    let reviews = "/apis/authentication.k8s.io/v1/tokenreviews";
    let review = api.post(reviews, &json!({ "spec": { "token": token } })).await.expect(201);
    assert_eq!(review["status"]["user"]["username"], "system:serviceaccount:default:bot");
    let message = api.post(&format!("{accounts}/bot/token"), &json!({ "spec": { "expirationSeconds": 5 } })).await;
    assert!(message.refusal(422).contains("may not specify a duration less than 10 minutes"));
    api.delete(&format!("{accounts}/bot")).await.expect(200);
    testing::eventually(SOON, async || match ask(&token).await {
        401 => Ok(()),
        other => Err(other),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_for_its_audiences() {
    let api = Fixture::start().await;
    account(&api, "bot").await;
    let own = token(&api, json!({ "audiences": ["vault", "other"] })).await;
    let seen = review(&api, json!({ "token": own, "audiences": ["vault", "nobody"] })).await;
    assert_eq!((&seen["authenticated"], &seen["audiences"]), (&true.into(), &json!(["vault"])));
    let refused = review(&api, json!({ "token": own })).await;
    assert!(refused["authenticated"].is_null() && refused["error"].is_string(), "{refused}");
    let request = Request::get("/api").header(header::AUTHORIZATION, format!("Bearer {own}"));
    let answer = api.call(request.body(axum::body::Body::empty()).unwrap()).await;
    assert_eq!(answer.code, 401, "the token is not for this server");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_ends_with_what_it_is_bound_to() {
    let api = Fixture::start().await;
    account(&api, "bot").await;
    let pods = "/api/v1/namespaces/default/pods";
    let pod = json!({
        "metadata": { "name": "p" },
        "spec": { "serviceAccountName": "bot", "containers": [{ "name": "c", "image": "i" }] },
    });
    api.post(pods, &pod).await.expect(201);
    api.post("/api/v1/namespaces/default/secrets", &json!({ "metadata": { "name": "s" } })).await.expect(201);
    api.post("/api/v1/nodes", &json!({ "metadata": { "name": "n" } })).await.expect(201);
    let bound =
        |kind: &str, name: &str| json!({ "boundObjectRef": { "apiVersion": "v1", "kind": kind, "name": name } });
    for (kind, name, path) in [
        ("Pod", "p", format!("{pods}/p")),
        ("Secret", "s", "/api/v1/namespaces/default/secrets/s".to_owned()),
        ("Node", "n", "/api/v1/nodes/n".to_owned()),
    ] {
        let own = token(&api, bound(kind, name)).await;
        let seen = review(&api, json!({ "token": own })).await;
        assert_eq!(seen["authenticated"], true, "{kind}: {seen}");
        if kind != "Secret" {
            let key = format!("authentication.kubernetes.io/{}-name", kind.to_lowercase());
            assert_eq!(seen["user"]["extra"][key], json!([name]), "{kind}");
        }
        api.delete(&path).await.expect(200);
        testing::eventually(SOON, async || {
            let seen = review(&api, json!({ "token": own })).await;
            if seen["authenticated"].is_null() { Ok(()) } else { Err(seen) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_bound_says_why() {
    let api = Fixture::start().await;
    account(&api, "bot").await;
    account(&api, "default").await;
    let pod = json!({ "metadata": { "name": "p" }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
    api.post("/api/v1/namespaces/default/pods", &pod).await.expect(201);
    api.post("/api/v1/namespaces/default/secrets", &json!({ "metadata": { "name": "s" } })).await.expect(201);
    let bound = |kind: &str, name: &str, uid: &str| json!({ "boundObjectRef": { "apiVersion": "v1", "kind": kind, "name": name, "uid": uid } });
    for (spec, code, message) in [
        (bound("Pod", "none", ""), 404, "pods \"none\" not found"),
        (bound("Pod", "p", ""), 400, {
            "cannot bind token for serviceaccount \"bot\" to pod running with different serviceaccount name."
        }),
        (bound("ConfigMap", "x", ""), 400, "cannot bind token to object of type /v1, Kind=ConfigMap"),
        (bound("", "p", ""), 400, "cannot bind token to object of type /v1, Kind="),
        (json!({ "boundObjectRef": {} }), 400, "cannot bind token to object of type /, Kind="),
        (json!({ "boundObjectRef": { "apiVersion": "apps/v1", "kind": "Secret", "name": "s" } }), 400, {
            "cannot bind token to object of type apps/v1, Kind=Secret"
        }),
        (bound("Secret", "s", "old"), 409, {
            "Operation cannot be fulfilled on Secret \"s\": the UID in the bound object reference (old) does not match the UID in record. The object might have been deleted and then recreated"
        }),
        (json!({ "expirationSeconds": 599 }), 422, {
            "TokenRequest.authentication.k8s.io \"\" is invalid: spec.expirationSeconds: Invalid value: 599: may not specify a duration less than 10 minutes"
        }),
    ] {
        assert_eq!(ask(&api, spec.clone()).await.refusal(code), message, "{spec}");
    }
    let other = json!({ "metadata": { "name": "other" }, "spec": {} });
    let message = api.post(&format!("{ACCOUNTS}/bot/token"), &other).await.refusal(422);
    assert!(message.ends_with("must match the service account name if specified"), "{message}");
    for (metadata, code) in [(json!({ "namespace": "other" }), 400), (json!({ "uid": "earlier" }), 409)] {
        api.post(&format!("{ACCOUNTS}/bot/token"), &json!({ "metadata": metadata, "spec": {} })).await.expect(code);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_that_a_secret_holds_is_good_for_as_long_as_it_does() {
    const SECRETS: &str = "/api/v1/namespaces/default/secrets";
    let api = Fixture::start().await;
    account(&api, "bot").await;
    let uid = api.get(&format!("{ACCOUNTS}/bot")).await.expect(200)["metadata"]["uid"].clone();
    let annotations = json!({ "kubernetes.io/service-account.name": "bot", "kubernetes.io/service-account.uid": uid });
    let secret = json!({
        "metadata": { "name": "s", "annotations": annotations }, "type": "kubernetes.io/service-account-token",
    });
    let made = api.post(SECRETS, &secret).await.expect(201);
    assert!(made["data"].is_null(), "the right to create a Secret shows no token: {made}");

    let path = format!("{SECRETS}/s");
    let changed = api.merge(&path, &json!({ "metadata": { "labels": { "a": "b" } } })).await.expect(200);
    assert!(changed["data"].is_null(), "nor does the right to change one: {changed}");

    let controller = UserInfo::new("system:kube-controller-manager", [MASTERS]);
    let held = async || {
        let merge = "application/merge-patch+json";
        let secret = api.send_as(Some(controller.clone()), Method::PATCH, &path, merge, "{}").await.expect(200);
        let token = STANDARD.decode(secret["data"]["token"].as_str().unwrap()).unwrap();
        String::from_utf8(token).unwrap()
    };
    let first = held().await;
    assert_eq!(held().await, first, "one is enough");
    let seen = review(&api, json!({ "token": first })).await;
    assert_eq!(seen["user"]["username"], "system:serviceaccount:default:bot", "{seen}");

    let refused = async |token: &str| {
        testing::eventually(SOON, async || {
            let seen = review(&api, json!({ "token": token })).await;
            if seen["authenticated"].is_null() { Ok(()) } else { Err(seen) }
        })
        .await;
    };
    api.merge(&path, &json!({ "data": { "token": null } })).await.expect(200);
    let second = held().await;
    refused(&first).await;
    assert_eq!(review(&api, json!({ "token": second })).await["authenticated"], true);
    api.delete(&path).await.expect(200);
    refused(&second).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_pods_default_token_is_extended_to_a_year() {
    let api = Fixture::start().await;
    account(&api, "bot").await;
    let spec = json!({ "serviceAccountName": "bot", "containers": [{ "name": "c", "image": "i" }] });
    api.post("/api/v1/namespaces/default/pods", &json!({ "metadata": { "name": "p" }, "spec": spec }))
        .await
        .expect(201);
    let pod = json!({ "apiVersion": "v1", "kind": "Pod", "name": "p" });
    for (spec, lifetime) in [
        (json!({ "expirationSeconds": 3607, "boundObjectRef": pod }), 31_536_000),
        (json!({ "expirationSeconds": 3600, "boundObjectRef": pod }), 3600),
        (json!({ "expirationSeconds": 3607, "boundObjectRef": pod, "audiences": ["vault"] }), 3607),
        (json!({ "expirationSeconds": 3607 }), 3607),
    ] {
        let status = &ask(&api, spec.clone()).await.expect(201)["status"];
        let payload = status["token"].as_str().unwrap().split('.').nth(1).unwrap();
        let claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).unwrap()).unwrap();
        let issued = claims["iat"].as_i64().unwrap();
        assert_eq!(claims["exp"], issued + lifetime, "{spec}");
        let announced: jiff::Timestamp = status["expirationTimestamp"].as_str().unwrap().parse().unwrap();
        assert_eq!(spec["expirationSeconds"], announced.as_second() - issued, "nodes renew by this time");
    }
}
