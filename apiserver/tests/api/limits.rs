//! Oversized requests are rejected early.

use apiserver::UserInfo;
use http::Method;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::harness::{CONFIG_MAPS, Fixture, SOON, config_map, config_map_path};

const MIB: usize = 1 << 20;

#[tokio::test(flavor = "multi_thread")]
async fn bodies_end_at_three_mebibytes() {
    let api = Fixture::start().await;
    api.post(CONFIG_MAPS, &config_map("x", "1")).await.expect(201);
    let large = json!({ "metadata": { "name": "x" }, "data": { "a": "x".repeat(3 * MIB) } }).to_string();
    for (method, path, kind) in [
        (Method::POST, CONFIG_MAPS.to_owned(), "application/json"),
        (Method::PUT, config_map_path("x"), "application/json"),
        (Method::PATCH, config_map_path("x"), "application/merge-patch+json"),
        (Method::DELETE, config_map_path("x"), "application/json"),
    ] {
        let answer = api.send(method.clone(), &path, kind, &large).await;
        assert_eq!(answer.refusal(413), "Request entity too large: limit is 3145728", "{method}");
    }
    assert_eq!(api.get(&config_map_path("x")).await.expect(200)["data"]["a"], "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn who_looks_for_an_answer_only_in_the_end_is_told_too() {
    let api = Fixture::start().await;
    let mut connection = api.connect(Some(Fixture::admin()));
    let body = vec![b' '; 8 * MIB];
    let head = format!("POST {CONFIG_MAPS} HTTP/1.1\r\nhost: kubernetes\r\ncontent-length: {}\r\n\r\n", body.len());
    connection.write_all(head.as_bytes()).await.unwrap();
    connection.write_all(&body).await.expect("all of it is taken in");
    let mut answer = [0; 12];
    connection.read_exact(&mut answer).await.unwrap();
    assert_eq!(std::str::from_utf8(&answer), Ok("HTTP/1.1 413"));
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_have_room_for_so_much_and_no_more() {
    let api = Fixture::start().await;
    let secrets = "/api/v1/namespaces/default/secrets";
    let annotated =
        |bytes: usize| json!({ "metadata": { "name": "x", "annotations": { "a": "x".repeat(bytes - 1) } } });
    let data = |bytes: usize| json!({ "metadata": { "name": "y" }, "data": { "a": "x".repeat(bytes - 1) } });
    let secret = |bytes: usize| json!({ "metadata": { "name": "z" }, "stringData": { "a": "x".repeat(bytes) } });
    let cases: [(&str, Value, Value, &str); 3] = [
        (CONFIG_MAPS, annotated(256 << 10), annotated((256 << 10) + 1), {
            "metadata.annotations: Too long: may not be more than 262144 bytes"
        }),
        (CONFIG_MAPS, data(MIB), data(MIB + 1), ": Too long: may not be more than 1048576 bytes"),
        (secrets, secret(MIB), secret(MIB + 1), "data: Too long: may not be more than 1048576 bytes"),
    ];
    for (collection, fits, too_large, complaint) in cases {
        let message = api.post(collection, &too_large).await.refusal(422);
        assert!(message.contains(complaint), "{message}");
        assert_eq!(api.post(collection, &fits).await.code, 201, "{complaint}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn json_patches_end_at_ten_thousand_operations() {
    let api = Fixture::start().await;
    api.post(CONFIG_MAPS, &config_map("x", "1")).await.expect(201);
    let patch = |count: usize| {
        let one = json!({ "op": "test", "path": "/data/a", "value": "1" });
        Value::Array(vec![one; count])
    };
    let send =
        async |patch: Value| api.send(Method::PATCH, &config_map_path("x"), "application/json-patch+json", patch).await;
    assert_eq!(
        send(patch(10_001)).await.refusal(413),
        "Request entity too large: The allowed maximum operations in a JSON patch is 10000, got 10001"
    );
    send(patch(10_000)).await.expect(200);
    let copies: Vec<Value> =
        (0..40).map(|at| json!({ "op": "copy", "from": "/data", "path": format!("/data/k{at}") })).collect();
    assert_eq!(send(Value::Array(copies)).await.code, 422, "what doubles with every copy comes to an end");
}

#[tokio::test(flavor = "multi_thread")]
async fn deep_nesting_is_refused() {
    let api = Fixture::start().await;
    let deep = format!("{{\"metadata\":{{\"name\":\"x\"}},\"odd\":{}{}}}", "[".repeat(200_000), "]".repeat(200_000));
    assert_eq!(api.send(Method::POST, CONFIG_MAPS, "application/json", &deep).await.code, 400);
    api.post(CONFIG_MAPS, &config_map("x", "1")).await.expect(201);
    let kind = "application/merge-patch+json";
    assert_eq!(api.send(Method::PATCH, &config_map_path("x"), kind, &deep).await.code, 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_json_patch_cannot_nest_without_end() {
    let api = Fixture::start().await;
    api.post(CONFIG_MAPS, &config_map("x", "1")).await.expect(201);
    // Each copy of it into its own innermost place makes it twice as deep.
    let copies = (0..17).map(|turn| json!({ "op": "copy", "from": "/a", "path": "/a".repeat((1 << turn) + 1) }));
    let patch: Value = [json!({ "op": "add", "path": "/a", "value": {} })].into_iter().chain(copies).collect();
    api.send(Method::PATCH, &config_map_path("x"), "application/json-patch+json", patch).await.expect(422);
}

#[tokio::test(flavor = "multi_thread")]
async fn yaml_that_is_deep_or_multiplies_itself_is_refused() {
    let api = Fixture::start().await;
    let doubling: String = (1..40).map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1)).collect();
    for odd in [
        format!("a0: &a0 x\n{doubling}"),
        format!("a: &a {}\nb: [{}]", "x".repeat(MIB), "*a,".repeat(1000)),
        format!("a: {}{}", "[".repeat(100_000), "]".repeat(100_000)),
        format!("a:\n{}x", "- ".repeat(100_000)),
    ] {
        let answer =
            api.send(Method::POST, CONFIG_MAPS, "application/yaml", format!("metadata: {{name: x}}\n{odd}")).await;
        assert_eq!(answer.code, 400, "{}", &odd[..20]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_writers_take_so_many_places_and_give_them_back_when_they_go() {
    let api = Fixture::start().await;
    let (jane, path) = (UserInfo::new("jane", ["dev"]), "/apis/authentication.k8s.io/v1/selfsubjectreviews");
    let head = format!("POST {path} HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: 2\r\n\r\n");
    let ask = async || api.send_as(Some(jane.clone()), Method::POST, path, "application/json", "{}").await;
    let served = async || (ask().await.code == 201).then_some(()).ok_or("refused");
    testing::eventually(SOON, &served).await;
    let mut slow: Vec<_> = (0..200).map(|_| api.connect(Some(jane.clone()))).collect();
    for connection in &mut slow {
        connection.write_all(head.as_bytes()).await.unwrap();
        connection.read_u8().await.expect("it is asked for its body");
    }
    let refused = ask().await;
    assert_eq!((refused.code.as_u16(), refused.header("retry-after")), (429, "1"));
    api.post(CONFIG_MAPS, &config_map("administrator", "1")).await.expect(201);
    drop(slow);
    testing::eventually(SOON, &served).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_are_kept_for_a_time_only() {
    let api = Fixture::start().await;
    let event = json!({ "metadata": { "name": "e" }, "involvedObject": { "namespace": "default" } });
    api.post("/api/v1/namespaces/default/events", &event).await.expect(201);
    assert_ne!(api.store.view().get(b"/registry/events/default/e").unwrap().lease, 0);
}
