//! Every guard refuses a forbidden object in every form, and also when it cannot read what it depends on.

use std::sync::Arc;

use api::kind::Kind;
use apimachinery::{Object, codec::json::Options};
use apiserver::UserInfo;
use axum::body::Body;
use bytes::Bytes;
use http::{Method, Request};
use proptest::{prelude::Strategy, strategy::ValueTree, test_runner::TestRunner};
use serde::Deserialize;
use serde_json::{Value, json};
use store::{Proposal, etcdserverpb::PutRequest};
use testing::eventually;

use crate::harness::{Answer, Fixture, SOON};
use crate::webhooks::server::{Certificate, Server};

mod readers;
mod reserved_key;

pub(crate) const RESERVED: &str = "$serde_json::private::RawValue";
const JSON: &str = "application/json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const JSON_PATCH: &str = "application/json-patch+json";
const MERGE: &str = "application/merge-patch+json";
/// Stands in a body for the `managedFields`, which no `Value` can hold.
const ODD: &str = "odd managed fields";

fn nested(levels: usize) -> String {
    format!("{}{{}}{}", r#"{"f:a":"#.repeat(levels), "}".repeat(levels))
}

fn managed_fields(fields: &str) -> String {
    let entry = r#""manager":"odd","operation":"Update","apiVersion":"v1","time":null,"fieldsType":"FieldsV1""#;
    format!(r#"[{{{entry},"subresource":null,"fieldsV1":{fields}}}]"#)
}

/// `managedFields` that the API accepts and serde_json cannot parse.
pub(crate) fn deep_fields() -> Value {
    apimachinery::codec::json::to_value(managed_fields(&nested(150)).as_bytes()).unwrap()
}

fn kind_of(object: &Value) -> &'static Kind {
    api::kind::KINDS.iter().copied().find(|kind| object["kind"] == kind.kind && kind.stored_as.is_none()).unwrap()
}

/// Fills in what a case leaves out.
fn complete(mut object: Value, namespace: &str, name: &str) -> Value {
    let kind = kind_of(&object);
    let default = |slot: &mut Value, value: Value| *slot = if slot.is_null() { value } else { slot.take() };
    object["apiVersion"] = json!(kind.api_version());
    default(&mut object["metadata"]["name"], json!(name));
    if kind.is_namespaced() {
        default(&mut object["metadata"]["namespace"], json!(namespace));
    }
    if kind.kind == "Pod" {
        default(&mut object["spec"]["containers"], json!([{ "name": "c", "image": "i" }]));
    }
    object
}

fn collection(object: &Value) -> String {
    let kind = kind_of(object);
    let root = if kind.group.is_empty() { "api" } else { "apis" };
    let namespace = object["metadata"]["namespace"].as_str().map(|name| format!("namespaces/{name}/"));
    format!("/{root}/{}/{}{}", kind.api_version(), namespace.unwrap_or_default(), kind.plural)
}

fn path(object: &Value) -> String {
    format!("{}/{}", collection(object), object["metadata"]["name"].as_str().unwrap())
}

/// An object in the store.
struct Row {
    key: Bytes,
    /// Without `resourceVersion` and `managedFields`.
    object: Value,
}

impl Row {
    async fn create(api: &Fixture, object: Value, namespace: &str, name: &str) -> Self {
        let object = complete(object, namespace, name);
        let mut object = api.post(&collection(&object), &object).await.expect(201);
        let metadata = object["metadata"].as_object_mut().unwrap();
        metadata.remove("managedFields");
        let revision: i64 = metadata.remove("resourceVersion").unwrap().as_str().unwrap().parse().unwrap();
        let rows = api.store.view().prefix(b"/registry/", b"", usize::MAX, 0).unwrap().kvs;
        let row = rows.into_iter().find(|row| row.create_revision == revision && row.value.starts_with(b"J"));
        Self { key: row.unwrap().key, object }
    }

    async fn put(&self, api: &Fixture, value: Bytes) {
        let put = PutRequest { key: self.key.clone(), value, ..PutRequest::default() };
        api.store.put(put, Proposal::default()).await.unwrap();
    }

    /// Stores the object with these managed fields, whether or not this release would.
    async fn put_with(&self, api: &Fixture, fields: &str) {
        self.put(api, apimachinery::stored::value(&mut decoded(&self.object, fields))).await;
    }
}

fn text(body: &Value, fields: &str) -> String {
    body.to_string().replace(&json!(ODD).to_string(), &managed_fields(fields))
}

fn with_fields(body: &Value, fields: &str) -> String {
    let mut body = body.clone();
    body["metadata"]["managedFields"] = json!(ODD);
    text(&body, fields)
}

fn decoded(object: &Value, fields: &str) -> Object {
    apimachinery::codec::json::decode(kind_of(object).ty, with_fields(object, fields).as_bytes(), Options::LENIENT)
        .unwrap()
        .object
}

/// An entry of `guards/cases.yaml`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Case {
    refusal: String,
    user: Option<String>,
    labels: Value,
    given: Vec<Value>,
    reads: Option<String>,
    object: Value,
    subresource: Option<String>,
    set: Option<(String, Value)>,
    /// What is given, then the namespace, its account and the object that is changed.
    #[serde(skip)]
    rows: Vec<Row>,
}

/// The method, path, content type and body of a request.
type Form = (Method, String, &'static str, Vec<u8>);

impl Case {
    async fn prepare(&mut self, api: &Fixture, namespace: &str, webhook: &Server) {
        let labelled = json!({ "kind": "Namespace", "metadata": { "labels": self.labels } });
        let home = Row::create(api, labelled, "", namespace).await;
        let account = Row::create(api, json!({ "kind": "ServiceAccount" }), namespace, "default").await;
        for mut given in self.given.clone() {
            if let Some(hook) = given.pointer_mut("/webhooks/0") {
                hook["clientConfig"] = webhook.config("deny");
            }
            self.rows.push(Row::create(api, given, namespace, "given").await);
        }
        self.rows.extend([home, account]);
        self.object = complete(self.object.take(), namespace, "subject");
        if self.set.is_some() {
            let row = Row::create(api, self.object.take(), namespace, "subject").await;
            self.object = row.object.clone();
            self.rows.push(row);
        }
    }

    /// The forbidden request in each encoding and each type of patch. The first is plain JSON.
    fn forms(&self, fields: &str) -> Vec<Form> {
        let mut object = self.object.clone();
        let own = path(&object) + &self.subresource.as_ref().map(|name| format!("/{name}")).unwrap_or_default();
        let mut patches = Vec::new();
        if let Some((pointer, value)) = &self.set {
            let mut patch = json!({});
            for target in [&mut object, &mut patch] {
                *pointer.split('/').skip(1).fold(target, |parent, name| &mut parent[name]) = value.clone();
            }
            let operations = json!([
                { "op": "add", "path": pointer, "value": value },
                { "op": "add", "path": "/metadata/managedFields", "value": ODD },
            ]);
            patches.push((JSON_PATCH, text(&operations, fields)));
            patches.push((MERGE, with_fields(&patch, fields)));
            patches.push(("application/strategic-merge-patch+json", with_fields(&patch, fields)));
        } else if object["kind"] == "Pod" && fields.contains(RESERVED) {
            let mut volumes = object["spec"]["volumes"].as_array().cloned().unwrap_or_default();
            volumes.push(json!({ "name": "odd", "csi": { "driver": "d", "volumeAttributes": { RESERVED: "x" } } }));
            object["spec"]["volumes"] = volumes.into();
        }
        let (method, whole) =
            if self.set.is_some() { (Method::PUT, own.clone()) } else { (Method::POST, collection(&object)) };
        let json = with_fields(&object, fields);
        let applied = apimachinery::codec::yaml::from_json(object.to_string().into_bytes());
        let mut forms: Vec<Form> = vec![
            (method.clone(), whole.clone(), JSON, json.clone().into_bytes()),
            (method.clone(), whole.clone(), "application/yaml", format!("---\n{json}").into_bytes()),
            (method, whole, PROTOBUF, apimachinery::codec::protobuf::encode(&decoded(&object, fields))),
            (Method::PATCH, format!("{own}?fieldManager=m&force=true"), "application/apply-patch+yaml", applied),
        ];
        forms.extend(patches.into_iter().map(|(media, body)| (Method::PATCH, own.clone(), media, body.into_bytes())));
        forms
    }

    fn user(&self) -> Arc<UserInfo> {
        match &self.user {
            Some(node) => UserInfo::new(node.clone(), ["writers", "system:nodes"]),
            None => UserInfo::new("tenant", ["writers"]),
        }
    }

    async fn send(&self, api: &Fixture, (method, path, media, body): Form) -> Answer {
        let request = Request::builder().method(method).uri(path).header("content-type", media);
        api.call(request.header("accept", JSON).extension(self.user()).body(Body::from(body)).unwrap()).await
    }

    /// Waits until a dry run is refused with this text. Roles, policies and webhooks take effect a moment after they are stored.
    async fn until_refused(&self, api: &Fixture, why: &str) {
        eventually(SOON, async || {
            let mut form = self.forms("{}").remove(0);
            form.1.push_str("?dryRun=All");
            let answer = self.send(api, form).await;
            let is_refused = !answer.code.is_success() && answer.text().contains(why);
            if is_refused { Ok(()) } else { Err(format!("{}: {}", self.refusal, answer.text())) }
        })
        .await;
    }
}

async fn cases(api: &Fixture, webhook: &Server) -> Vec<Case> {
    let rule = json!({ "apiGroups": ["*"], "resources": ["*"], "verbs": ["create", "update", "patch"] });
    Row::create(api, json!({ "kind": "ClusterRole", "rules": [rule] }), "", "writer").await;
    let binding = json!({
        "kind": "ClusterRoleBinding", "subjects": [{ "kind": "Group", "name": "writers" }],
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "writer" },
    });
    Row::create(api, binding, "", "writers").await;
    let json = apimachinery::codec::yaml::to_json(include_str!("guards/cases.yaml")).unwrap();
    let mut cases: Vec<Case> = serde_json::from_slice(&json).unwrap();
    for (index, case) in cases.iter_mut().enumerate() {
        case.prepare(api, &format!("case-{index}"), webhook).await;
        case.until_refused(api, &case.refusal).await;
    }
    cases
}

/// The rows of the table in `client/src/decode/repair.rs`, each with whether every form can carry it. Its nulls are in
/// [`managed_fields`]. `PROPTEST_RNG_SEED` decides the depths.
fn oddities(runner: &mut TestRunner) -> [(String, bool); 5] {
    let mut deep = |levels: std::ops::Range<usize>| nested(levels.new_tree(runner).unwrap().current());
    [
        (deep(124..196), true),
        (json!({ RESERVED: "x" }).to_string(), true),
        (deep(200..2000), false),
        (r#"{"f:a":1e999}"#.to_owned(), false),
        (r#"{"f:\ud800":{}}"#.to_owned(), false),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn every_guard_refuses_a_forbidden_object_in_every_form() {
    let api = Fixture::start().await;
    let webhook = Server::start(&Certificate::new(false)).await;
    let mut runner = TestRunner::default();
    let mut failures = Vec::new();
    for case in cases(&api, &webhook).await {
        for (fields, fits_every_form) in oddities(&mut runner) {
            futures_util::future::join_all(case.rows.iter().map(|row| row.put_with(&api, &fields))).await;
            for form in case.forms(&fields) {
                let may_be_malformed = !fits_every_form && ![JSON, PROTOBUF].contains(&form.2);
                let sent = format!("{} as {} with {fields:.20} of {} bytes", form.1, form.2, fields.len());
                let answer = case.send(&api, form).await;
                let is_refused = answer.code.is_client_error() && answer.text().contains(&case.refusal);
                if !(is_refused || may_be_malformed && answer.code == 400) {
                    failures.push(format!("{sent}: {} {:.300}", answer.code, answer.text()));
                }
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guard_refuses_while_what_it_depends_on_is_damaged() {
    let api = Fixture::start().await;
    let webhook = Server::start(&Certificate::new(false)).await;
    let cases = cases(&api, &webhook).await;
    for case in cases.iter().filter(|case| !case.given.is_empty() || !case.labels.is_null()) {
        case.rows[0].put(&api, Bytes::from_static(b"damaged")).await;
        case.until_refused(&api, "repair or delete it").await;
        case.rows[0].put_with(&api, "{}").await;
        case.until_refused(&api, &case.refusal).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guard_refuses_while_a_field_that_it_reads_has_the_wrong_type() {
    let api = Fixture::start().await;
    let webhook = Server::start(&Certificate::new(false)).await;
    for case in cases(&api, &webhook).await {
        let Some(pointer) = &case.reads else { continue };
        let row = &case.rows[0];
        let mut object = row.object.clone();
        // In a list, the value is still found by a search of the text.
        let field = object.pointer_mut(pointer).unwrap();
        *field = json!([field.take()]);
        row.put(&api, format!("J{object}").into()).await;
        case.until_refused(&api, "repair or delete it").await;
        row.put_with(&api, "{}").await;
        case.until_refused(&api, &case.refusal).await;
    }
}
