//! Server-side apply.

use http::Method;
use serde_json::{Value, json};

use crate::harness::{Answer, CONFIG_MAPS, Fixture, config_map, config_map_path};

async fn apply(api: &Fixture, name: &str, manager: &str, data: Value) -> Answer {
    let body = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name }, "data": data });
    let path = format!("{}?{manager}", config_map_path(name));
    api.send(Method::PATCH, &path, "application/apply-patch+yaml", body).await
}

#[tokio::test(flavor = "multi_thread")]
async fn conflicts_name_the_owner_and_force_takes_over() {
    let api = Fixture::start().await;
    let made = apply(&api, "ssa1", "fieldManager=a", json!({ "k": "1", "own": "1" })).await.expect(201);
    let entry = &made["metadata"]["managedFields"][0];
    assert_eq!((&entry["manager"], &entry["operation"]), (&"a".into(), &"Apply".into()));
    let again = apply(&api, "ssa1", "fieldManager=a", json!({ "k": "1", "own": "1" })).await.expect(200);
    assert_eq!(again, made, "nothing changed");
    let conflict = apply(&api, "ssa1", "fieldManager=b", json!({ "k": "2" })).await;
    assert_eq!(conflict.refusal(409), "Apply failed with 1 conflict: conflict with \"a\": .data.k");
    let forced = apply(&api, "ssa1", "fieldManager=b&force=true", json!({ "k": "2" })).await.expect(200);
    assert_eq!(forced["data"], json!({ "k": "2", "own": "1" }));
    let dropped = apply(&api, "ssa1", "fieldManager=a", json!({})).await.expect(200);
    assert_eq!(dropped["data"], json!({ "k": "2" }));
    let message = apply(&api, "ssa1", "", json!({})).await.refusal(422);
    assert_eq!(
        message,
        "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_applied_says_why() {
    let api = Fixture::start().await;
    let made = apply(&api, "x", "fieldManager=a", json!({ "k": "1" })).await.expect(201);
    let cases = [
        (json!({ "apiVersion": "v2", "kind": "ConfigMap" }), 400, {
            "Incorrect version specified in apply patch. Specified patch version: v2, expected: v1"
        }),
        (json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "y" } }), 400, {
            "the name of the object (y) does not match the name on the URL (x)"
        }),
        (
            json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "managedFields": made["metadata"]["managedFields"] } }),
            400,
            { "metadata.managedFields must be nil" },
        ),
        (json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "uid": "u" } }), 409, {
            "Operation cannot be fulfilled on configmaps \"x\": Precondition failed: UID in precondition: u, UID in object meta: "
        }),
    ];
    for (body, code, message) in cases {
        let path = format!("{}?fieldManager=a", config_map_path("x"));
        let told = api.send(Method::PATCH, &path, "application/apply-patch+yaml", &body).await.refusal(code);
        assert!(told.starts_with(message), "{told}");
    }
    let body = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "uid": "u" } });
    let path = format!("{}?fieldManager=a", config_map_path("none"));
    assert_eq!(
        api.send(Method::PATCH, &path, "application/apply-patch+yaml", &body).await.refusal(409),
        "Operation cannot be fulfilled on configmaps \"none\": uid mismatch: the provided object specified uid u, and no existing object was found"
    );
    for force in ["force=true", "force=false"] {
        let message = api.merge(&format!("{}?{force}", config_map_path("x")), &json!({})).await.refusal(422);
        assert!(message.ends_with("force: Forbidden: may not be specified for non-apply patch"), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_write_leaves_its_manager() {
    let api = Fixture::start().await;
    let made = api.post(&format!("{CONFIG_MAPS}?fieldManager=me"), &config_map("m", "1")).await.expect(201);
    let entry = &made["metadata"]["managedFields"][0];
    assert_eq!((&entry["manager"], &entry["operation"]), (&"me".into(), &"Update".into()));
    assert_eq!(entry["fieldsV1"], json!({ "f:data": { ".": {}, "f:a": {} } }));
    let patched = api.merge(&config_map_path("m"), &json!({ "data": { "b": "2" } })).await.expect(200);
    let managers: Vec<_> =
        patched["metadata"]["managedFields"].as_array().unwrap().iter().map(|entry| entry["manager"].clone()).collect();
    assert_eq!(managers, ["me", "test"], "the program's name where no manager is named");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_others_wrote_outlives_an_apply_without_it() {
    let api = Fixture::start().await;
    let path = config_map_path("shared");
    let apply = async |config: Value| {
        api.send(Method::PATCH, &format!("{path}?fieldManager=a"), "application/apply-patch+yaml", config).await
    };
    let bare = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "shared" } });
    let mut full = bare.clone();
    full["metadata"]["labels"] = json!({ "mine": "x" });
    full["data"] = json!({ "mine": "x" });
    apply(full).await.expect(201);
    let theirs = json!({ "data": { "theirs": "y" }, "metadata": { "finalizers": ["example.com/theirs"] } });
    api.merge(&path, &theirs).await.expect(200);
    let left = apply(bare).await.expect(200);
    assert_eq!((&left["data"], left["metadata"].get("labels")), (&theirs["data"], None));
    assert_eq!(left["metadata"]["finalizers"], theirs["metadata"]["finalizers"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scale_is_applied_as_part_of_its_object() {
    let api = Fixture::start().await;
    let web = json!({
        "metadata": { "name": "web" },
        "spec": {
            "replicas": 2, "selector": { "matchLabels": { "app": "web" } },
            "template": { "metadata": { "labels": { "app": "web" } }, "spec": { "containers": [{ "name": "a", "image": "i" }] } },
        },
    });
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    api.post(deployments, &web).await.expect(201);
    let apply = async |replicas: i32, force: &str| {
        let scale = json!({ "apiVersion": "autoscaling/v1", "kind": "Scale", "spec": { "replicas": replicas } });
        let path = format!("{deployments}/web/scale?fieldManager=scaler&force={force}");
        api.send(Method::PATCH, &path, "application/apply-patch+yaml", scale).await
    };
    let conflict = apply(0, "false").await.refusal(409);
    assert!(conflict.starts_with("Apply failed with 1 conflict: conflict with \"test\""), "{conflict}");
    assert!(conflict.ends_with(": .spec.replicas"), "{conflict}");
    let scaled = apply(0, "true").await.expect(200);
    assert_eq!((&scaled["kind"], &scaled["spec"].get("replicas")), (&"Scale".into(), &None));
    assert_eq!(apply(3, "false").await.expect(200)["spec"]["replicas"], 3);
    let web = api.get(&format!("{deployments}/web")).await.expect(200);
    let entry = &web["metadata"]["managedFields"][0];
    assert_eq!((&web["spec"]["replicas"], &web["spec"]["selector"]["matchLabels"]["app"]), (&3.into(), &"web".into()));
    assert_eq!((&entry["manager"], &entry["subresource"]), (&"scaler".into(), &"scale".into()));
    assert_eq!(entry["fieldsV1"], json!({ "f:spec": { "f:replicas": {} } }));
    assert!(apply(-1, "false").await.refusal(422).contains("must be greater than or equal to 0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_goes_from_client_side_to_server_side_apply_and_back() {
    const LAST: &str = "kubectl.kubernetes.io/last-applied-configuration";
    let api = Fixture::start().await;
    let mut made = config_map("moved", "1");
    made["metadata"]["annotations"] = json!({ LAST: made.to_string() });
    api.post(&format!("{CONFIG_MAPS}?fieldManager=kubectl-client-side-apply"), &made).await.expect(201);
    assert!(apply(&api, "moved", "fieldManager=helm", json!({ "a": "2" })).await.refusal(409).ends_with(".data.a"));
    let moved = apply(&api, "moved", "fieldManager=kubectl", json!({ "a": "2" })).await.expect(200);
    let last: Value = serde_json::from_str(moved["metadata"]["annotations"][LAST].as_str().unwrap()).unwrap();
    assert_eq!((&moved["data"], &last["data"]), (&json!({ "a": "2" }), &json!({ "a": "2" })));
    assert_eq!(apply(&api, "moved", "fieldManager=kubectl", json!({ "a": "2" })).await.expect(200), moved);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_null_that_a_default_undoes_is_written_once() {
    let api = Fixture::start().await;
    let path = "/api/v1/namespaces/default/secrets/s?fieldManager=a";
    let body = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "s" }, "type": null });
    let apply = async || api.send(Method::PATCH, path, "application/apply-patch+yaml", body.clone()).await;
    let mut entries = apply().await.expect(201)["metadata"]["managedFields"].take();
    entries[0]["time"] = "2020-01-01T00:00:00Z".into();
    let patch = json!({ "metadata": { "managedFields": entries } });
    let aged = api.send(Method::PATCH, path, "application/merge-patch+json", patch).await.expect(200);
    assert_eq!(aged["type"], "Opaque");
    assert_eq!(apply().await.expect(200), aged);
}
