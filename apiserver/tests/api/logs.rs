//! Any master serves logs from the agent of the pod's node.

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::harness::Fixture;

const PODS: &str = "/api/v1/namespaces/default/pods";

async fn bound_pod(api: &Fixture, name: &str, containers: Value) {
    let spec = json!({ "containers": containers, "nodeName": "one" });
    api.post(PODS, &json!({ "metadata": { "name": name }, "spec": spec })).await.expect(201);
}

async fn with_a_pod() -> Fixture {
    let api = Fixture::start().await;
    api.post("/api/v1/namespaces/default/serviceaccounts", &json!({ "metadata": { "name": "default" } }))
        .await
        .expect(201);
    api.post("/api/v1/nodes", &json!({ "metadata": { "name": "one" } })).await.expect(201);
    let status = json!({ "status": { "addresses": [{ "type": "InternalIP", "address": "10.1.2.3" }] } });
    api.merge("/api/v1/nodes/one/status", &status).await.expect(200);
    bound_pod(&api, "single", json!([{ "name": "c", "image": "i" }])).await;
    api
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_come_over_a_websocket() {
    let api = with_a_pod().await;
    let log = "one 10.1.2.3:10250 /containerLogs/default/single/c?\n";
    for (offered, chosen, kind, message) in [
        ("binary.k8s.io", "binary.k8s.io", 0x82, log.to_owned()),
        ("other, base64.binary.k8s.io", "base64.binary.k8s.io", 0x81, STANDARD.encode(log)),
    ] {
        let mut connection = api.connect(Some(Fixture::admin()));
        let request = format!(
            "GET {PODS}/single/log HTTP/1.1\r\nHost: kubernetes\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
             Sec-WebSocket-Protocol: {offered}\r\n\r\n"
        );
        connection.write_all(request.as_bytes()).await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(connection.read_u8().await.unwrap());
        }
        let head = String::from_utf8(head).unwrap().to_lowercase();
        assert!(head.starts_with("http/1.1 101 "), "{head}");
        assert!(head.contains(&format!("sec-websocket-protocol: {chosen}\r\n")), "{head}");
        let mut frames = Vec::new();
        connection.read_to_end(&mut frames).await.unwrap();
        let begin = [kind, 0, kind, u8::try_from(message.len()).unwrap()];
        assert_eq!(frames, [&begin, message.as_bytes(), &[0x88, 2, 3, 0xe8]].concat(), "{offered}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_are_passed_through_with_their_options() {
    let api = with_a_pod().await;
    bound_pod(&api, "twins", json!([{ "name": "a", "image": "i" }, { "name": "b", "image": "i" }])).await;

    let log = api.get(&format!("{PODS}/single/log?tailLines=3&timestamps=true")).await;
    assert_eq!(log.text(), "one 10.1.2.3:10250 /containerLogs/default/single/c?tailLines=3&timestamps=true\n");
    let log = api.get(&format!("{PODS}/twins/log?container=b")).await;
    assert_eq!(log.text(), "one 10.1.2.3:10250 /containerLogs/default/twins/b?\n");
    let message = api.get(&format!("{PODS}/twins/log")).await.refusal(400);
    assert_eq!(message, "a container name must be specified for pod twins, choose one of: [a b]");
    let message = api.get(&format!("{PODS}/twins/log?container=x")).await.refusal(400);
    assert_eq!(message, "container x is not valid for pod twins");
    let message = api.get(&format!("{PODS}/single/log?sinceTime=refuse")).await.refusal(400);
    assert!(message.starts_with("one 10.1.2.3:10250"), "the agent's own words: {message}");
    assert_eq!(api.get(&format!("{PODS}/nobody/log")).await.code, 404);
    for (options, complaint) in [
        ("sinceSeconds=5&sinceTime=2026-01-01T00:00:00Z", {
            "[]: Forbidden: at most one of `sinceTime` or `sinceSeconds` may be specified"
        }),
        ("sinceSeconds=0", "sinceSeconds: Invalid value: 0: must be greater than 0"),
        ("limitBytes=0", "limitBytes: Invalid value: 0: must be greater than 0"),
        ("tailLines=-1", "tailLines: Invalid value: -1: must be greater than or equal to 0"),
    ] {
        let message = api.get(&format!("{PODS}/single/log?{options}")).await.refusal(422);
        assert_eq!(message, format!("PodLogOptions \"single\" is invalid: {complaint}"), "{options}");
    }
}
