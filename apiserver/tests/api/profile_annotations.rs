//! The annotations that preceded `appArmorProfile` and `seccompProfile`.

use serde_json::{Value, json};

use crate::harness::Fixture;

const PODS: &str = "/api/v1/namespaces/default/pods";
const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/c";
const SECCOMP: &str = "container.seccomp.security.alpha.kubernetes.io/c";
const SECCOMP_OF_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";

async fn start() -> Fixture {
    let api = Fixture::start().await;
    let account = json!({ "metadata": { "name": "default" } });
    api.post("/api/v1/namespaces/default/serviceaccounts", &account).await.expect(201);
    api
}

fn pod(name: &str, annotations: &Value, context: &Value) -> Value {
    let container = json!({ "name": "c", "image": "i", "securityContext": context });
    json!({ "metadata": { "name": name, "annotations": annotations }, "spec": { "containers": [container] } })
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apparmor_annotation_cannot_be_added_changed_or_removed() {
    let api = start().await;
    api.post(PODS, &pod("plain", &json!({}), &json!({}))).await.expect(201);
    api.post(PODS, &pod("annotated", &json!({ APP_ARMOR: "runtime/default" }), &json!({}))).await.expect(201);

    for subresource in ["", "/status"] {
        let annotate = async |name: &str, annotations: Value| {
            let patch = json!({ "metadata": { "annotations": annotations } });
            api.merge(&format!("{PODS}/{name}{subresource}"), &patch).await
        };
        for (name, annotations, expected) in [
            ("plain", json!({ APP_ARMOR: "unconfined" }), "may not add AppArmor annotations"),
            ("annotated", json!({ APP_ARMOR: "unconfined" }), "may not remove or update AppArmor annotations"),
            ("annotated", json!({ APP_ARMOR: null }), "may not remove or update AppArmor annotations"),
            ("plain", json!({ "kubernetes.io/config.mirror": "a" }), "may not add mirror pod annotation"),
            ("plain", json!({ SECCOMP: "other" }), "must be a valid seccomp profile"),
        ] {
            let refusal = annotate(name, annotations).await.refusal(422);
            assert!(refusal.contains(expected), "{subresource}: {refusal}");
        }
        annotate("annotated", json!({ "other": subresource })).await.expect(200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_profile_annotation_must_be_valid_and_agree_with_its_field() {
    let api = start().await;
    let none = json!({});
    let default = json!({ "type": "RuntimeDefault" });
    let defaults = json!({ "appArmorProfile": default, "seccompProfile": default });
    let named = json!({ "appArmorProfile": { "type": "Localhost", "localhostProfile": "a" } });

    for (annotations, context, expected) in [
        (json!({ APP_ARMOR: "", SECCOMP_OF_POD: "localhost/a.json" }), &none, None),
        (json!({ APP_ARMOR: "runtime/default", SECCOMP: "docker/default" }), &defaults, None),
        (json!({ APP_ARMOR: "localhost/a" }), &named, None),
        (json!({ (format!("{APP_ARMOR}2")): "unconfined" }), &none, Some("container not found")),
        (json!({ APP_ARMOR: "web" }), &none, Some("invalid AppArmor profile name")),
        (json!({ APP_ARMOR: "unconfined" }), &defaults, Some("apparmor type in annotation and field must match")),
        (json!({ APP_ARMOR: "localhost/b" }), &named, Some("apparmor profile in annotation and field must match")),
        (json!({ SECCOMP_OF_POD: "" }), &none, Some("must be a valid seccomp profile")),
        (json!({ SECCOMP: "localhost/../a" }), &none, Some("must not contain '..'")),
        (json!({ SECCOMP: "unconfined" }), &defaults, Some("seccomp type in annotation and field must match")),
    ] {
        let pod = pod("p", &annotations, context);
        let template = json!({ "metadata": { "name": "p" }, "template": pod });
        for (plural, object) in [("pods", &pod), ("podtemplates", &template)] {
            let response = api.post(&format!("/api/v1/namespaces/default/{plural}?dryRun=All"), object).await;
            match expected {
                Some(expected) => assert!(response.refusal(422).contains(expected), "{}", response.text()),
                None => drop(response.expect(201)),
            }
        }
    }
}
