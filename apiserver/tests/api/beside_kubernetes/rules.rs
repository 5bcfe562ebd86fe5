//! Compares CRD validation rules: the CEL libraries (`expressions.txt`), and the cases of `rules.yaml`.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::{Value, json};

use super::requests::{ask, merge};
use super::{Connection, KubeApiserver, TIMEOUT};
use crate::harness::Fixture;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const GADGETS: &str = "/apis/rules.example.com/v1/gadgets";
const JSON: &str = "application/json";
const MERGE: &str = "application/merge-patch+json";

/// The cases that get different responses.
pub(super) async fn differences(ours: &Fixture, theirs: &KubeApiserver) -> Vec<String> {
    let ours = super::handshake(ours.connect(Some(Fixture::admin()))).await.unwrap();
    let (ours, theirs) = tokio::join!(responses(ours), responses(theirs.connect().await));
    let different = ours.into_iter().zip(theirs).filter(|(ours, theirs)| ours != theirs);
    different
        .map(|((case, ours), (_, theirs))| {
            super::report(format!("rules: {}", case.chars().take(200).collect::<String>()), &ours, &theirs)
        })
        .collect()
}

async fn responses(Connection(mut server): Connection) -> Vec<(String, Value)> {
    let cases: Value = serde_saphyr::from_str(include_str!("rules.yaml")).unwrap();
    let list = |name: &str| cases[name].as_array().unwrap().clone();
    let mut send = async |method: &str, path: &str, body: &Value| {
        let media = if method == "PATCH" { MERGE } else { JSON };
        let mut response = ask(&mut server, method, path, media, body.to_string()).await;
        // Kubernetes visits the properties of an object in random order.
        response["warnings"].as_array_mut().unwrap().sort_by_key(Value::to_string);
        without_values(&mut response);
        response
    };
    let mut responses = Vec::new();
    let dry_run = format!("{DEFINITIONS}?dryRun=All");
    for expression in include_str!("expressions.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let response = send("POST", &dry_run, &revealing(expression, &cases["sample"])).await;
        assert_eq!(response["code"], 422, "{expression}");
        responses.push((expression.to_owned(), response));
    }
    for schema in list("schemas") {
        responses.push((schema.to_string(), send("POST", &dry_run, &definition(&[with_spec(&schema)])).await));
    }

    let mut served = definition(std::slice::from_ref(&cases["served"]));
    let scale = json!({ "specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas" });
    served["spec"]["versions"][0]["subresources"] = json!({ "status": {}, "scale": scale });
    let without_rules: Value =
        serde_json::from_str(&served.to_string().replace("x-kubernetes-validations", "unknown")).unwrap();
    assert_eq!(send("POST", DEFINITIONS, &without_rules).await["code"], 201);
    let mut until = async |method: &str, path: &str, body: &Value, code: u16| {
        testing::eventually(TIMEOUT, async || {
            let response = send(method, path, body).await;
            if response["code"] == code { Ok(()) } else { Err(response.to_string()) }
        })
        .await;
    };
    let create = format!("{GADGETS}?dryRun=All");
    until("POST", GADGETS, &gadget(json!({ "metadata": { "name": "stored" }, "spec": cases["stored"] })), 201).await;
    until("PATCH", &format!("{DEFINITIONS}/gadgets.rules.example.com"), &served, 200).await;
    until("POST", &create, &gadget(json!({ "metadata": { "name": "root" } })), 422).await;

    // One value over the limit of a rule, and three over the budget of an object.
    let costly =
        [vec!["YWFh".repeat(4000)], vec!["YWFh".repeat(3000); 3]].map(|list| json!({ "spec": { "costly": list } }));
    for object in list("creates").into_iter().chain(costly) {
        responses.push((object.to_string(), send("POST", &create, &gadget(object)).await));
    }
    for patch in list("patches") {
        let path = format!("{GADGETS}/stored{}?dryRun=All", patch[0].as_str().unwrap());
        responses.push((patch.to_string(), send("PATCH", &path, &patch[1]).await));
    }
    responses
}

/// Since 1.35, a failed rule shows the value instead of its type.
fn without_values(response: &mut Value) {
    static SHOWN: LazyLock<Regex> = LazyLock::new(|| {
        // The quotes are escaped in a warning.
        let value = r#"(?:\\?"[^"]*"|-?[\d.]+|true|false)"#;
        Regex::new(&format!("(Invalid value: ){value}: |(Duplicate value): {value}")).unwrap()
    });

    match response {
        Value::String(text) => *text = SHOWN.replace_all(text, "$1$2").into_owned(),
        Value::Array(items) => items.iter_mut().for_each(without_values),
        Value::Object(fields) => fields.values_mut().for_each(without_values),
        _ => {}
    }
}

/// A CRD whose errors show the value of an expression in its first version, and the estimate in its second.
fn revealing(expression: &str, sample: &Value) -> Value {
    let (mut evaluated, mut estimated) = (sample.clone(), sample.clone());
    let rule = format!("[{expression}].size() == 0");
    evaluated["x-kubernetes-validations"] =
        json!([{ "rule": rule, "messageExpression": format!("'%s'.format([{expression}])") }]);
    estimated["x-kubernetes-validations"] = json!([{ "rule": rule }]);
    estimated["default"] = Value::Null;
    // The error has the factor by which a million evaluations exceed the limit.
    let repeated = json!({ "type": "array", "maxItems": 1_000_000, "items": estimated });
    definition(&[with_spec(&evaluated), with_spec(&repeated)])
}

fn with_spec(schema: &Value) -> Value {
    json!({ "type": "object", "properties": { "spec": schema } })
}

/// A CRD with one version for each schema.
fn definition(schemas: &[Value]) -> Value {
    let version = |(schema, number): (&Value, u8)| json!({ "name": format!("v{number}"), "served": true, "storage": number == 1, "schema": { "openAPIV3Schema": schema } });
    json!({
        "metadata": { "name": "gadgets.rules.example.com" },
        "spec": {
            "group": "rules.example.com", "scope": "Cluster", "names": { "plural": "gadgets", "kind": "Gadget" },
            "versions": schemas.iter().zip(1..).map(version).collect::<Vec<_>>(),
        },
    })
}

fn gadget(fields: Value) -> Value {
    let mut gadget = json!({ "apiVersion": "rules.example.com/v1", "kind": "Gadget", "metadata": { "name": "a" } });
    merge(&mut gadget, fields);
    gadget
}
