//! CEL rules that an earlier release stored without compiling them.

use serde_json::{Value, json};
use store::{Proposal, etcdserverpb::PutRequest};

use crate::harness::{Fixture, SOON};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const DEFINITION: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/gadgets.example.com";
const GADGETS: &str = "/apis/example.com/v1/gadgets";
const GADGET: &str = "/apis/example.com/v1/gadgets/a";

/// A CRD with this schema of `spec`, and these rules for it.
fn definition(mut spec: Value, rules: &[&str]) -> Value {
    spec["x-kubernetes-validations"] = rules.iter().map(|rule| json!({ "rule": rule })).collect();
    let schema = json!({ "openAPIV3Schema": { "type": "object", "properties": { "spec": spec } } });
    json!({
        "metadata": { "name": "gadgets.example.com" },
        "spec": {
            "group": "example.com", "scope": "Cluster", "names": { "plural": "gadgets", "kind": "Gadget" },
            "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema }],
        },
    })
}

fn gadget(name: &str, spec: &Value) -> Value {
    json!({ "apiVersion": "example.com/v1", "kind": "Gadget", "metadata": { "name": name }, "spec": spec })
}

/// Waits until a dry run of creating an object gets this code and a body with `part` in it.
async fn until_created(api: &Fixture, spec: &Value, code: u16, part: &str) {
    testing::eventually(SOON, async || {
        let response = api.post(&format!("{GADGETS}?dryRun=All"), &gadget("new", spec)).await;
        if response.code == code && response.text().contains(part) { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

/// Replaces text in the stored CRD, past validation.
async fn overwrite(api: &Fixture, old: &str, new: &str) {
    let rows = api.store.view().prefix(b"/registry/apiextensions.k8s.io/", b"", 1, 0).unwrap().kvs;
    let value = std::str::from_utf8(&rows[0].value).unwrap().replace(old, new);
    let put = PutRequest { key: rows[0].key.clone(), value: value.into(), ..PutRequest::default() };
    api.store.put(put, Proposal::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_rule_that_does_not_compile_can_be_corrected_or_deleted() {
    let (api, integer) = (Fixture::start().await, json!({ "type": "integer" }));
    api.post(DEFINITIONS, &definition(integer.clone(), &["self != 0"])).await.expect(201);
    until_created(&api, &json!(1), 201, "").await;
    let mut held = gadget("a", &json!(1));
    held["metadata"]["finalizers"] = json!(["example.com/held"]);
    api.post(GADGETS, &held).await.expect(201);

    overwrite(&api, "self != 0", "slef != 0").await;
    until_created(&api, &json!(1), 422, "rule compile error: compilation failed").await;
    let restarted = api.another().await;
    assert_eq!(restarted.get(GADGET).await.expect(200)["spec"], 1);
    let label = json!({ "metadata": { "labels": { "a": "b" } } });
    let labelled = restarted.merge(GADGET, &label).await;
    assert!(labelled.code == 200 && labelled.warnings[0].contains("rule compile error"), "{}", labelled.text());
    api.merge(GADGET, &json!({ "spec": 2 })).await.refusal(422);
    api.merge(DEFINITION, &label).await.expect(200);
    api.merge(DEFINITION, &definition(integer.clone(), &["slef != 0", "other"])).await.refusal(422);

    api.merge(DEFINITION, &definition(integer, &["self != 1"])).await.expect(200);
    until_created(&api, &json!(1), 422, "failed rule").await;

    overwrite(&api, "self != 1", "self != (").await;
    until_created(&api, &json!(2), 422, "Syntax error").await;
    api.delete(DEFINITION).await.expect(200);
    testing::eventually(SOON, async || {
        api.merge(GADGET, &json!({ "metadata": { "finalizers": null } })).await;
        let response = api.get(DEFINITION).await;
        if response.code == 404 { Ok(()) } else { Err(response.text()) }
    })
    .await;
}
