//! Replays `requests.txt`, one request per line, on both servers.

use bytes::Bytes;
use http::{Method, Request, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::SendRequest;
use serde_json::Value;

use super::{KubeApiserver, comparable};
use crate::harness::Fixture;

const REQUESTS: &str = include_str!("requests.txt");

/// The requests that are answered differently.
pub(super) async fn differences(ours: &Fixture, theirs: &KubeApiserver) -> Vec<String> {
    let mut ours = super::handshake(ours.connect(Some(Fixture::admin()))).await.unwrap();
    let mut theirs = theirs.connect().await;
    let mut names = Vec::new();
    for line in REQUESTS.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (ours, theirs) = (answer(&mut ours.0, line).await, answer(&mut theirs.0, line).await);
        if ours != theirs {
            names.push(super::report(line.to_owned(), &ours, &theirs));
        }
    }
    names
}

/// Sends a line's request: method, path, the media type of the body or, without a body, of the answer, and the body.
pub(super) async fn answer(server: &mut SendRequest<Full<Bytes>>, line: &str) -> Value {
    let mut words = line.splitn(4, ' ');
    let [method, path, media, body] = std::array::from_fn(|_| words.next().unwrap_or_default());
    let path = path.replace("core:", "/api/v1/namespaces/n/").replace("apps:", "/apis/apps/v1/namespaces/n/");
    let media = match media {
        "" | "json" => "application/json".to_owned(),
        "patch" => "application/json-patch+json".to_owned(),
        "merge" => "application/merge-patch+json".to_owned(),
        "strategic" => "application/strategic-merge-patch+json".to_owned(),
        "apply" => "application/apply-patch+yaml".to_owned(),
        "Table" | "PartialObjectMetadataList" => format!("application/json;as={media};v=v1;g=meta.k8s.io"),
        media => media.to_owned(),
    };
    if method == "PUBLISHED" {
        return published(server, &path).await;
    }
    if method != "CHANGE" {
        return ask(server, method, &path, &media, body.to_owned()).await;
    }
    // What a client does that has no patches: it reads the object, changes it and writes it back.
    let object = path.split('?').next().unwrap();
    let mut changed = read(server, object).await;
    merge(&mut changed, serde_json::from_str(body).unwrap());
    ask(server, "PUT", &path, "application/json", changed.to_string()).await
}

/// A definition without its descriptions, which each project writes in its own words.
async fn published(server: &mut SendRequest<Full<Bytes>>, name: &str) -> Value {
    fn strip(value: &mut Value) {
        let Some(fields) = value.as_object_mut() else { return };
        fields.remove("description");
        fields.values_mut().for_each(strip);
    }
    let mut definition = testing::eventually(super::TIMEOUT, async || {
        let document = read(server, "/openapi/v2").await;
        document["definitions"].get(name).cloned().ok_or_else(|| format!("{name} is not published"))
    })
    .await;
    strip(&mut definition);
    definition
}

async fn send(
    server: &mut SendRequest<Full<Bytes>>,
    method: &str,
    path: &str,
    media: &str,
    body: String,
) -> (u16, Vec<String>, Bytes) {
    let given = if body.is_empty() { header::ACCEPT } else { header::CONTENT_TYPE };
    let request = Request::builder().method(method.parse::<Method>().unwrap()).uri(path).header(header::HOST, "any");
    let request = request.header(given, media).header(header::USER_AGENT, "test/1.0");
    server.ready().await.unwrap();
    let response = server.send_request(request.body(Full::from(body)).unwrap()).await.unwrap();
    let warnings = response.headers().get_all(header::WARNING).iter();
    let warnings = warnings.map(|value| value.to_str().unwrap().to_owned()).collect();
    (response.status().as_u16(), warnings, response.into_body().collect().await.unwrap().to_bytes())
}

async fn read(server: &mut SendRequest<Full<Bytes>>, path: &str) -> Value {
    let (_, _, body) = send(server, "GET", path, "application/json", String::new()).await;
    serde_json::from_slice(&body).unwrap()
}

pub(super) async fn ask(
    server: &mut SendRequest<Full<Bytes>>,
    method: &str,
    path: &str,
    media: &str,
    body: String,
) -> Value {
    let (code, warnings, body) = send(server, method, path, media, body).await;
    let text = || String::from_utf8_lossy(&body).into_owned().into();
    let mut body: Value = serde_json::from_slice(&body).unwrap_or_else(|_| text());
    // Each project describes columns in its own words.
    for column in items(&mut body, "/columnDefinitions") {
        column["description"] = Value::Null;
    }
    // The two servers made the object at different times. Without a column for the age, the last one has a time.
    let age = items(&mut body, "/columnDefinitions").position(|column| column["name"] == "Age");
    for row in items(&mut body, "/rows") {
        let cells = row["cells"].as_array_mut().unwrap();
        cells.remove(age.unwrap_or(cells.len() - 1));
    }
    let owned = items(&mut body, "/metadata/managedFields").find(|entry| entry["manager"] == "nulls");
    if let Some(owned) = owned.map(|entry| entry["fieldsV1"].to_string()) {
        body["owned"] = owned.into();
    }
    if let Some(metadata) = body.pointer_mut("/metadata").and_then(Value::as_object_mut) {
        metadata.remove("continue");
        metadata.remove("deletionTimestamp");
    }
    comparable(code, body, warnings)
}

fn items<'v>(body: &'v mut Value, pointer: &str) -> impl Iterator<Item = &'v mut Value> {
    body.pointer_mut(pointer).and_then(Value::as_array_mut).into_iter().flatten()
}

/// RFC 7386.
pub(super) fn merge(target: &mut Value, patch: Value) {
    let Value::Object(patch) = patch else { return *target = patch };
    if !target.is_object() {
        *target = Value::Object(serde_json::Map::new());
    }
    let target = target.as_object_mut().unwrap();
    for (name, value) in patch {
        if value.is_null() {
            target.remove(&name);
        } else {
            merge(target.entry(name).or_insert(Value::Null), value);
        }
    }
}
