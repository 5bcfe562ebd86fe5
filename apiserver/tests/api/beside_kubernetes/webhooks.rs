//! Lets both servers call the same webhooks, and compares their responses and the reviews that they send.

use http::Method;
use serde_json::{Value, json};

use super::{Connection, KubeApiserver, TIMEOUT, comparable};
use crate::{
    harness::Fixture,
    webhooks::{
        MUTATING, VALIDATING,
        server::{Certificate, Server, configuration, scripted, widget, widgets},
    },
};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const V1: &str = "/apis/hooks.example.com/v1/namespaces/default/widgets";
const V2: &str = "/apis/hooks.example.com/v2/namespaces/default/widgets";

/// Scripts for the webhooks `first` (mutating, reinvoked), `second` (mutating), `beta` (mutating, v1beta1), `lax` (mutating,
/// failures ignored) and `check` (validating). After `~`, the error quotes a library, so its text is not compared.
const SCRIPTS: &str = r#"
{}
{"first": {"patch": [{"op": "add", "path": "/data/b", "value": "2"}]}}
{"second": {"patch": [{"op": "add", "path": "/data/b", "value": "2"}]}}
{"second": {"patch": [{"op": "replace", "path": "/data/a", "value": "1"}]}}
{"second": {"patch": [{"op": "add", "path": "/unknown", "value": 1}]}}
{"second": {"patch": [{"op": "add", "path": "/data/not valid", "value": "2"}]}}
{"second": {"patch": [{"op": "replace", "path": "/metadata/name", "value": "renamed"}]}}
{"second": {"patch": [{"op": "add", "path": "/metadata/namespace", "value": "kube-system"}]}}
{"first": {"patch": [{"op": "remove", "path": "/metadata/labels"}]}}
{"second": {"patch": []}}
{"second": {"patch": [], "response": {"patchType": null}}}
{"second": {"response": {"patchType": "JSONPatch"}}}
{"second": {"patch": [{"op": "add", "path": "/data/b", "value": "2"}], "response": {"patchType": "Merge"}}}
{"second": {"patch": [{"op": "add", "path": "/data/b", "value": "2"}], "response": {"allowed": false}}}
~{"second": {"patch": [{"op": "remove", "path": "/data/missing"}]}}
~{"lax": {"patch": [{"op": "remove", "path": "/data/missing"}]}}
~{"second": {"patch": [{"op": "add", "path": "/data/b", "value": 2}]}}
~{"second": {"patch": {"data": {}}}}
{"lax": {"patch": {"data": {}}}}
{"lax": {"http": 500}}
{"lax": {"response": {"allowed": false}}}
{"beta": {"patch": [{"op": "add", "path": "/data/b", "value": "2"}], "response": {"uid": "", "patchType": null}, "review": {"kind": null, "apiVersion": null}}}
{"first": {"response": {"warnings": ["one", "two"]}}, "check": {"response": {"warnings": ["two", "three"], "allowed": false}}}
{"check": {"response": {"allowed": null}}}
{"check": {"response": {"allowed": false, "status": {"message": "no"}}}}
{"check": {"response": {"allowed": false, "status": {"reason": "Forbidden", "code": 403}}}}
{"check": {"response": {"allowed": false, "status": {"message": "no", "code": 200, "status": "Success"}}}}
{"check": {"response": {"allowed": false, "status": {"message": "bad", "code": 422, "reason": "Invalid", "details": {"kind": "K", "name": "n", "causes": [{"field": "spec", "message": "m", "reason": "FieldValueInvalid"}]}}}}}
{"check": {"patch": []}}
{"check": {"response": {"patchType": "JSONPatch"}}}
{"check": {"response": {"uid": "other"}}}
{"check": {"review": {"response": null}}}
{"check": {"review": {"kind": null, "apiVersion": null}}}
{"check": {"http": 400, "body": "bad"}}
{"check": {"http": 403, "body": "bad"}}
{"check": {"http": 404, "body": "bad"}}
{"check": {"http": 500, "body": "bad"}}
{"check": {"http": 503, "body": "bad"}}
~{"check": {"body": ""}}
~{"check": {"body": "<html>"}}
"#;

/// Scripts for the conversion webhook.
const CONVERSIONS: &str = r#"
{"metadata": {"labels": {"converted": "yes"}, "finalizers": ["example.com/ignored"]}}
{"metadata": {"labels": {"not valid": "yes"}}}
{"metadata": {"name": "other"}}
{"object": {"kind": "Other"}}
{"object": {"apiVersion": "hooks.example.com/v3"}}
{"response": {"convertedObjects": []}}
{"response": {"uid": "other"}}
{"response": {"result": {"status": "Failure", "message": "cannot"}}}
{"response": {"result": {}}}
{"review": {"response": null}}
{"http": 500, "body": "bad"}
"#;

/// A method, a path and a body.
type Step = (Method, String, Value);

/// The cases in which the servers differ.
pub(super) async fn differences(ours: &Fixture, theirs: &KubeApiserver) -> Vec<String> {
    let server = Server::start(&Certificate::new(false)).await;
    let ours = run(&mut super::handshake(ours.connect(Some(Fixture::admin()))).await.unwrap(), &server).await;
    let theirs = run(&mut theirs.connect().await, &server).await;
    let mut names = Vec::new();
    for ((name, ours), (_, theirs)) in ours.into_iter().zip(theirs) {
        if ours != theirs {
            names.push(super::report(format!("webhooks: {name}"), &ours, &theirs));
        }
    }
    names
}

async fn run(api: &mut Connection, server: &Server) -> Vec<(String, Value)> {
    configure(api, server).await;
    let mut outcomes = Vec::new();
    for line in SCRIPTS.lines().skip(1) {
        let object = scripted("hooked", &serde_json::from_str(line.trim_start_matches('~')).unwrap());
        let mut outcome = admit(api, server, (Method::POST, format!("{CONFIG_MAPS}?dryRun=All"), object)).await;
        if line.starts_with('~') {
            let is_call = outcome["body"]["message"].as_str().unwrap_or_default().contains("failed calling webhook");
            outcome["body"] = is_call.into();
        }
        outcomes.push((line.to_owned(), outcome));
    }
    for (number, step) in admission_steps().into_iter().enumerate() {
        wait_for_cache(api).await;
        outcomes.push((format!("step {number}: {} {}", step.0, step.1), admit(api, server, step).await));
    }
    for (number, (method, path, body)) in conversion_steps().into_iter().enumerate() {
        outcomes.push((format!("conversion {number}: {method} {path}"), send(api, (method, path, body)).await));
    }
    for line in CONVERSIONS.lines().skip(1) {
        let mut object = widget("scripted", "near");
        object["metadata"]["annotations"] = json!({ "convert": line });
        outcomes.push((line.to_owned(), send(api, (Method::POST, format!("{V2}?dryRun=All"), object)).await));
    }
    for path in [format!("{MUTATING}/hooks"), format!("{VALIDATING}/hooks")] {
        assert_eq!(send(api, (Method::DELETE, path, Value::Null)).await["code"], 200);
    }
    outcomes
}

/// kube-apiserver begins a write from its watch cache. If that lags, the webhooks first get reviews with an older object.
async fn wait_for_cache(api: &mut Connection) {
    testing::eventually(TIMEOUT, async || {
        let path = format!("{CONFIG_MAPS}/hooked");
        let cached = send(api, (Method::GET, format!("{path}?resourceVersion=0"), Value::Null)).await;
        let stored = send(api, (Method::GET, path, Value::Null)).await;
        let is_current = cached["code"] == stored["code"] && (stored["code"] == 404 || cached == stored);
        if is_current { Ok(()) } else { Err(format!("{cached} is not {stored}")) }
    })
    .await;
}

async fn configure(api: &mut Connection, server: &Server) {
    let config = |path: &str| server.config(path);
    let mutating = [
        ("first", json!({ "reinvocationPolicy": "IfNeeded" })),
        ("second", json!({})),
        ("beta", json!({ "admissionReviewVersions": ["v9", "v1beta1", "v1"] })),
        ("lax", json!({ "failurePolicy": "Ignore" })),
    ];
    for (path, object) in [
        (MUTATING, configuration("Mutating", &mutating, &config)),
        (VALIDATING, configuration("Validating", &[("check", json!({}))], &config)),
        (DEFINITIONS, widgets(&server.config("convert"))),
    ] {
        assert_eq!(api.create(path, &object).await.unwrap().0, 201, "{path}");
    }
    testing::eventually(TIMEOUT, async || {
        let step = (Method::POST, format!("{CONFIG_MAPS}?dryRun=All"), scripted("hooked", &json!({})));
        let outcome = admit(api, server, step).await;
        let widgets = send(api, (Method::GET, V2.to_owned(), Value::Null)).await;
        let ready = outcome["reviews"].as_array().unwrap().len() == 5 && widgets["code"] == 200;
        if ready { Ok(()) } else { Err(format!("{outcome} {widgets}")) }
    })
    .await;
}

fn admission_steps() -> Vec<Step> {
    let path = format!("{CONFIG_MAPS}/hooked");
    let add = json!({ "second": { "patch": [{ "op": "add", "path": "/data/b", "value": "2" }] } });
    let deny = json!({ "check": { "response": { "allowed": false } } });
    let options = json!({ "propagationPolicy": "Background", "gracePeriodSeconds": 5 });
    vec![
        (Method::POST, format!("{CONFIG_MAPS}?fieldManager=me"), scripted("hooked", &json!({}))),
        (Method::PUT, path.clone(), scripted("hooked", &deny)),
        (Method::PUT, format!("{path}?fieldValidation=Strict"), scripted("hooked", &add)),
        (Method::PUT, path.clone(), scripted("hooked", &add)),
        (Method::DELETE, path.clone(), Value::Null),
        (Method::PUT, path.clone(), scripted("hooked", &json!({}))),
        (Method::DELETE, format!("{path}?dryRun=All"), Value::Null),
        (Method::DELETE, path, options),
    ]
}

fn conversion_steps() -> Vec<Step> {
    let old = json!({
        "apiVersion": "hooks.example.com/v1", "kind": "Widget", "metadata": { "name": "b" }, "spec": { "address": "far:81" },
    });
    let get = |path: String| (Method::GET, path, Value::Null);
    let mut unusable = widgets(&json!({ "url": "http://example.com?a", "service": null }));
    unusable["metadata"]["name"] = "gadgets.hooks.example.com".into();
    unusable["spec"]["names"] = json!({ "plural": "gadgets", "kind": "Gadget" });
    unusable["spec"]["conversion"]["webhook"]["conversionReviewVersions"] = json!(["v1", "v1", "V2"]);
    vec![
        (Method::POST, V2.to_owned(), widget("a", "near")),
        (Method::POST, V1.to_owned(), old),
        get(format!("{V1}/a")),
        get(format!("{V2}/b")),
        get(format!("{V2}/b/status")),
        get(V2.to_owned()),
        get(format!("{V2}?fieldSelector=spec.host=far")),
        get(format!("{V2}?fieldSelector=spec.address=far:81")),
        (Method::DELETE, format!("{V2}/a"), Value::Null),
        (Method::DELETE, V2.to_owned(), Value::Null),
        (Method::POST, format!("{DEFINITIONS}?dryRun=All"), unusable),
    ]
}

async fn send(api: &mut Connection, (method, path, body): Step) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (code, mut body, warnings) = api.ask(method, &path, body.into()).await.unwrap();
    if let Some(metadata) = body.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove("continue");
    }
    comparable(code, body, warnings)
}

/// The response, with the reviews that the request caused.
async fn admit(api: &mut Connection, server: &Server, step: Step) -> Value {
    server.take();
    let mut outcome = send(api, step).await;
    let mut reviews = server.take();
    reviews.retain(|(path, _)| path != "convert");
    let reviews = reviews.into_iter().map(|(path, mut review)| {
        review["request"].as_object_mut().unwrap().remove("userInfo");
        json!([path, comparable(0, review, Vec::new())["body"]])
    });
    // kube-apiserver repeats a call that fails while it works from its cache.
    let mut distinct = Vec::new();
    for review in reviews {
        if !distinct.contains(&review) {
            distinct.push(review);
        }
    }
    outcome["reviews"] = distinct.into();
    outcome
}
