//! Conversion webhooks: watches, pages, a new storage version, and what still works when the webhook is gone.

use apiserver::Fence;
use axum::body::Body;
use http::{Method, Request, header};
use serde_json::{Value, json};

use super::{
    VALIDATING,
    server::{Certificate, Server, configuration, widget, widgets},
};
use crate::guards::RESERVED;
use crate::harness::{Answer, Fixture, SOON};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const DEFINITION: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.hooks.example.com";
const V1: &str = "/apis/hooks.example.com/v1/namespaces/default/widgets";
const V2: &str = "/apis/hooks.example.com/v2/namespaces/default/widgets";

async fn start() -> (Fixture, Server) {
    let (api, server) = (Fixture::start().await, Server::start(&Certificate::new(false)).await);
    api.post(DEFINITIONS, &widgets(&server.config("convert"))).await.expect(201);
    until(&api, V2, 200).await;
    (api, server)
}

async fn until(api: &Fixture, path: &str, code: u16) {
    testing::eventually(SOON, async || {
        let response = api.get(path).await;
        if response.code == code { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

fn names(list: &Value) -> Vec<&str> {
    list["items"].as_array().unwrap().iter().map(|item| item["metadata"]["name"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn selectors_of_lists_and_watches_see_converted_objects() {
    let (api, server) = start().await;
    for (name, host) in [("a", "near"), ("b", "far"), ("c", "near")] {
        api.post(V2, &widget(name, host)).await.expect(201);
    }
    server.take();
    assert_eq!(names(&api.get(&format!("{V1}?fieldSelector=spec.address=far:80")).await.expect(200)), ["b"]);
    assert!(server.take().is_empty(), "the storage version needs no conversion");
    assert_eq!(names(&api.get(&format!("{V2}?fieldSelector=spec.host=near")).await.expect(200)), ["a", "c"]);
    assert_eq!(server.take().len(), 1, "a list is one review");
    let page = api.get(&format!("{V2}?fieldSelector=spec.host=near&limit=2")).await.expect(200);
    let next = page["metadata"]["continue"].as_str().unwrap();
    let rest = api.get(&format!("{V2}?fieldSelector=spec.host=near&limit=2&continue={next}")).await.expect(200);
    assert_eq!([names(&page), names(&rest)].concat(), ["a", "c"]);

    let mut events = api.watch(&format!("{V2}?watch=1&fieldSelector=spec.host=near")).await;
    api.merge(&format!("{V1}/b"), &json!({ "spec": { "address": "near:81" } })).await.expect(200);
    api.merge(&format!("{V2}/b"), &json!({ "spec": { "port": "82" } })).await.expect(200);
    api.merge(&format!("{V1}/a"), &json!({ "spec": { "address": "far:83" } })).await.expect(200);
    api.delete(&format!("{V2}?fieldSelector=spec.host=far")).await.expect(200);
    api.delete(&format!("{V2}/c")).await.expect(200);
    for (change, name, port) in [
        ("ADDED", "a", "80"),
        ("ADDED", "c", "80"),
        ("ADDED", "b", "81"),
        ("MODIFIED", "b", "82"),
        ("DELETED", "a", "80"),
        ("DELETED", "c", "80"),
    ] {
        let event = events.next().await.unwrap();
        let object = &event["object"];
        assert!(event["type"] == change && object["metadata"]["name"] == name, "{event}");
        assert_eq!(object["spec"], json!({ "host": "near", "port": port }));
    }
    assert_eq!(names(&api.get(V1).await.expect(200)), ["b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_converted_object_may_hold_the_reserved_key() {
    let (api, _server) = start().await;
    let script = json!({ "object": { "unknown": { RESERVED: "1" } } });
    let mut odd = widget("odd", "near");
    odd["metadata"]["annotations"] = json!({ "convert": script.to_string() });

    api.post(V2, &odd).await.expect(201);
    assert_eq!(api.get(&format!("{V1}/odd")).await.expect(200)["spec"]["address"], "near:80");
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_stay_readable_when_the_storage_version_changes() {
    let (api, server) = start().await;
    api.post(V2, &widget("old", "near")).await.expect(201);
    let rule = json!({ "apiGroups": ["hooks.example.com"], "apiVersions": ["v1"], "resources": ["widgets"], "operations": ["CREATE"] });
    let hook = [("check", json!({ "objectSelector": {}, "rules": [rule] }))];
    api.post(VALIDATING, &configuration("Validating", &hook, &|path| server.config(path))).await.expect(201);
    testing::eventually(SOON, async || {
        api.post(&format!("{V2}?dryRun=All"), &widget("new", "far")).await.expect(201);
        let (_, review) = server.take().into_iter().find(|(path, _)| path == "check").ok_or("not called")?;
        assert_eq!(review["request"]["object"]["spec"], json!({ "address": "far:80" }), "an equivalent version");
        Ok::<(), &str>(())
    })
    .await;
    api.delete(&format!("{VALIDATING}/hooks")).await.expect(200);

    let mut versions = widgets(&Value::Null)["spec"]["versions"].clone();
    versions[0]["storage"] = false.into();
    versions[0]["served"] = false.into();
    versions[1]["storage"] = true.into();
    api.merge(DEFINITION, &json!({ "spec": { "versions": versions } })).await.expect(200);
    until(&api, V1, 404).await;
    api.post(V2, &widget("new", "far")).await.expect(201);
    server.take();
    let list = api.get(V2).await.expect(200);
    assert_eq!(list["items"][1]["spec"], json!({ "host": "near", "port": "80" }));
    assert_eq!(server.take()[0].1["request"]["objects"].as_array().unwrap().len(), 1, "only the old one is converted");
    api.put(&format!("{V2}/old"), &list["items"][1]).await.expect(200);
    server.stop().await;
    assert_eq!(names(&api.get(V2).await.expect(200)), ["new", "old"], "the update stored it as v2");
}

/// A request as the garbage collector makes it.
async fn as_controller(api: &Fixture, method: Method, path: &str, body: &str) -> Answer {
    let fence = Fence { term: api.store.leadership().borrow().term };
    let form = if path == V2 { "PartialObjectMetadataList" } else { "PartialObjectMetadata" };
    let mut request = Request::builder().method(method.clone()).uri(path).extension(Fixture::admin()).extension(fence);
    if method == Method::GET {
        request = request.header(header::ACCEPT, format!("application/json;as={form};g=meta.k8s.io;v=v1"));
    }
    let request = request.header(header::CONTENT_TYPE, "application/merge-patch+json");
    api.call(request.body(Body::from(body.to_owned())).unwrap()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn controllers_delete_objects_without_the_webhook() {
    let (api, server) = start().await;
    let mut held = widget("held", "near");
    held["metadata"]["finalizers"] = json!(["example.com/hold"]);
    for object in [held, widget("plain", "far")] {
        api.post(V2, &object).await.expect(201);
    }
    server.stop().await;
    let path = format!("{V2}/held");
    let message = api.get(&path).await.refusal(500);
    assert!(message.starts_with("conversion webhook for hooks.example.com/v1, Kind=Widget failed: Post "), "{message}");
    api.post(V2, &widget("other", "far")).await.refusal(500);
    let event = api.watch(&format!("{V2}?watch=1")).await.next().await.unwrap();
    assert_eq!(event["type"], "ERROR");

    assert_eq!(names(&as_controller(&api, Method::GET, V2, "").await.expect(200)), ["held", "plain"]);
    as_controller(&api, Method::GET, &path, "").await.expect(200);
    as_controller(&api, Method::DELETE, &path, "").await.expect(200);
    assert_eq!(api.get(&format!("{V1}/held")).await.expect(200)["spec"], json!({ "address": "near:80" }));
    as_controller(&api, Method::PATCH, &path, r#"{"metadata":{"finalizers":[]}}"#).await.expect(200);
    assert_eq!(names(&api.get(V1).await.expect(200)), ["plain"]);
    api.delete(DEFINITION).await.expect(200);
    until(&api, DEFINITION, 404).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_converted_object_gets_no_defaults_of_its_new_version() {
    let (api, server) = (Fixture::start().await, Server::start(&Certificate::new(false)).await);
    let mut definition = widgets(&server.config("convert"));
    let spec = &mut definition["spec"]["versions"][1]["schema"]["openAPIV3Schema"]["properties"]["spec"];
    spec["properties"]["scheme"] = json!({ "type": "string", "default": "http" });
    api.post(DEFINITIONS, &definition).await.expect(201);
    until(&api, V2, 200).await;
    api.post(V1, &json!({ "metadata": { "name": "a" }, "spec": { "address": "near:80" } })).await.expect(201);
    let read = api.get(&format!("{V2}/a")).await.expect(200);
    assert_eq!(read["apiVersion"], "hooks.example.com/v2");
    assert_eq!(read["spec"], json!({ "host": "near", "port": "80" }));
    assert_eq!(api.get(V2).await.expect(200)["items"], json!([read]));
}
