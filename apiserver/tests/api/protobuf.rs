//! Protobuf requests and responses.

use axum::body::Body;
use http::{Request, header};
use http_body_util::BodyExt;
use serde_json::json;

use crate::harness::{CONFIG_MAPS, Fixture, config_map};

const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

async fn get(api: &Fixture, path: &str) -> Vec<u8> {
    let request = Request::get(path).header(header::ACCEPT, PROTOBUF).extension(Fixture::admin());
    let response = api.open(request.body(Body::empty()).unwrap()).await;
    response.into_body().collect().await.unwrap().to_bytes().to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_lists_and_watches_speak_protobuf() {
    let api = Fixture::start().await;
    let mut object = apimachinery::Object::of("v1", "ConfigMap").unwrap();
    object.set("metadata.name", "typed");
    object.body.entry("data").set("a", "1");
    let request = Request::post(CONFIG_MAPS)
        .header(header::CONTENT_TYPE, PROTOBUF)
        .header(header::ACCEPT, PROTOBUF)
        .extension(Fixture::admin())
        .body(Body::from(apimachinery::codec::protobuf::encode(&object)))
        .unwrap();
    let response = api.open(request).await;
    assert_eq!(
        (response.status().as_u16(), &response.headers()[header::CONTENT_TYPE]),
        (201, &PROTOBUF.parse().unwrap())
    );
    let made = response.into_body().collect().await.unwrap().to_bytes();
    let made = apimachinery::codec::protobuf::decode(&made).unwrap();
    assert!(!made.uid().is_empty() && made.at("data.a").is_some());

    let got = apimachinery::codec::protobuf::decode(&get(&api, &format!("{CONFIG_MAPS}/typed")).await).unwrap();
    assert_eq!(got, made);
    let list = apimachinery::codec::protobuf::decode(&get(&api, CONFIG_MAPS).await).unwrap();
    assert_eq!((&*list.kind, list.body.items_at("items").len()), ("ConfigMapList", 1));

    api.post(CONFIG_MAPS, &config_map("second", "2")).await.expect(201);
    let frames = get(&api, &format!("{CONFIG_MAPS}?watch=true&resourceVersion=0&timeoutSeconds=1")).await;
    let (mut rest, mut count) = (frames.as_slice(), 0);
    while let Some((length, after)) = rest.split_first_chunk::<4>() {
        let (frame, next) = after.split_at(u32::from_be_bytes(*length) as usize);
        let start = frame.windows(4).position(|window| window == b"k8s\0").unwrap();
        assert_eq!(&*apimachinery::codec::protobuf::decode(&frame[start..]).unwrap().kind, "ConfigMap");
        (rest, count) = (next, count + 1);
    }
    assert_eq!(count, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn protobuf_says_what_json_says() {
    let api = Fixture::start().await;
    // Together more than leaves in one piece.
    let long = "x".repeat(90_000);
    for name in ["a", "b", "c", "d"] {
        api.post(CONFIG_MAPS, &config_map(name, &long)).await.expect(201);
    }
    let secrets = "/api/v1/namespaces/default/secrets";
    let secret = json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "a" }, "data": { "b": "aGk=" } });
    api.post(secrets, &secret).await.expect(201);
    let scalers = |version| format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers");
    let target = json!({ "apiVersion": "apps/v1", "kind": "Deployment", "name": "a" });
    let spec = json!({ "maxReplicas": 3, "scaleTargetRef": target });
    let scaler = json!({ "apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler", "metadata": { "name": "a" }, "spec": spec });
    api.post(&scalers("v2"), &scaler).await.expect(201);

    for collection in [CONFIG_MAPS, secrets, &scalers("v1"), &scalers("v2")] {
        for path in [collection.to_owned(), format!("{collection}/a")] {
            for form in ["", ";as=PartialObjectMetadata;g=meta.k8s.io;v=v1"] {
                let ask = async |media: &str| {
                    let accept = format!("{media}{form}");
                    let answer = api.get_with(&path, &[("Accept", accept.as_str())]).await;
                    assert_eq!(answer.code, 200, "{path} {form}");
                    answer.body
                };
                let mut typed = apimachinery::codec::protobuf::decode(&ask(PROTOBUF).await).unwrap();
                let json = ask("application/json").await;
                let mut read = apimachinery::codec::json::decode(
                    typed.body.ty(),
                    &json,
                    apimachinery::codec::json::Options::LENIENT,
                )
                .unwrap()
                .object;
                // Other writes make revisions while this test runs.
                typed.set_resource_version(0);
                read.set_resource_version(0);
                assert!(typed == read, "{path} {form}");
            }
        }
    }
}
