//! Watches over WebSockets, with the token in the subprotocol list.

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use crate::harness::{CONFIG_MAPS, Fixture, SOON, config_map, config_map_path};

const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default/rolebindings";

/// Asks for a watch as a browser does; the connection, and the head of the answer.
async fn open(api: &Fixture, protocols: &str) -> (DuplexStream, String) {
    let mut connection = api.connect(None);
    let request = format!(
        "GET {CONFIG_MAPS}?watch=true HTTP/1.1\r\nHost: kubernetes\r\nUser-Agent: Mozilla/5.0\r\n\
         Connection: keep-alive, Upgrade\r\nUpgrade: websocket\r\nOrigin: https://ui\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: {protocols}\r\n\r\n"
    );
    connection.write_all(request.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(connection.read_u8().await.unwrap());
    }
    (connection, String::from_utf8(head).unwrap().to_lowercase())
}

/// The next event, which is one message of text.
async fn event(connection: &mut DuplexStream) -> Value {
    assert_eq!(connection.read_u8().await.unwrap(), 0x81);
    let length = match connection.read_u8().await.unwrap() {
        126 => connection.read_u16().await.unwrap().into(),
        short => usize::from(short),
    };
    let mut text = vec![0; length];
    connection.read_exact(&mut text).await.unwrap();
    serde_json::from_slice(&text).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_watches() {
    let api = Fixture::start().await;
    api.post(ACCOUNTS, &json!({ "metadata": { "name": "ui" } })).await.expect(201);
    let token =
        api.post(&format!("{ACCOUNTS}/ui/token"), &json!({ "spec": {} })).await.expect(201)["status"]["token"].clone();
    let protocol = |token: &str| {
        format!("base64url.bearer.authorization.k8s.io.{}, base64.binary.k8s.io", URL_SAFE_NO_PAD.encode(token))
    };
    let protocols = protocol(token.as_str().unwrap());
    let (_, head) = open(&api, &protocols).await;
    assert!(head.starts_with("http/1.1 403 "), "the token says who, and no role allows it yet: {head}");
    let (_, head) = open(&api, &protocol("a.b.c")).await;
    assert!(head.starts_with("http/1.1 401 "), "{head}");

    let role =
        json!({ "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "system:aggregate-to-view" });
    let subjects = json!([{ "kind": "ServiceAccount", "name": "ui" }]);
    api.post(BINDINGS, &json!({ "metadata": { "name": "ui" }, "roleRef": role, "subjects": subjects }))
        .await
        .expect(201);
    for name in ["x", "y"] {
        api.post(CONFIG_MAPS, &config_map(name, "1")).await.expect(201);
    }
    let (mut connection, head) = testing::eventually(SOON, async || match open(&api, &protocols).await {
        (connection, head) if head.starts_with("http/1.1 101 ") => Ok((connection, head)),
        (_, head) => Err(head),
    })
    .await;
    for line in
        ["sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo=\r\n", "sec-websocket-protocol: base64.binary.k8s.io\r\n"]
    {
        assert!(head.contains(line), "{head}");
    }
    api.delete(&config_map_path("x")).await.expect(200);
    for expected in ["ADDED x", "ADDED y", "DELETED x"] {
        let event = event(&mut connection).await;
        let [kind, name] = [&event["type"], &event["object"]["metadata"]["name"]].map(|text| text.as_str().unwrap());
        assert_eq!(format!("{kind} {name}"), expected);
    }
    api.server.begin_shutdown();
    let mut end = Vec::new();
    connection.read_to_end(&mut end).await.unwrap();
    assert_eq!(end, [0x88, 2, 3, 0xe8], "it says that it ends");
}
