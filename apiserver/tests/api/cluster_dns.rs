//! The Service `kube-dns` beside another DNS server or service proxy, and the warnings for `coredns-custom`.

use apiserver::AdmissionOptions;
use serde_json::{Value, json};

use crate::harness::{Fixture, SOON};

const MAPS: &str = "/api/v1/namespaces/kube-system/configmaps";
const SERVICES: &str = "/api/v1/namespaces/kube-system/services";
const DNS: &str = "/api/v1/namespaces/kube-system/services/kube-dns";
const SLICE: &str = "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices/kube-dns-nodes-ipv4-0";

/// Waits for a value in an object; in its place there is a Status while it is missing.
async fn until(api: &Fixture, path: &str, pointer: &str, expected: Value) {
    testing::eventually(SOON, async || {
        let found = api.get(path).await.json();
        if found.pointer(pointer) == Some(&expected) { Ok(()) } else { Err(found.to_string()) }
    })
    .await;
}

/// A server that starts with its options when the Service exists already.
async fn switched(change: impl FnOnce(&mut AdmissionOptions)) -> Fixture {
    let (api, mut options) = (Fixture::start().await, AdmissionOptions::default());
    until(&api, DNS, "/spec/clusterIP", json!("10.96.0.10")).await;
    change(&mut options);
    let restarted = api.restarted(options).await;
    Fixture { dir: api.dir, ..restarted }
}

fn coredns(name: &str, address: &str) -> Value {
    let spec =
        json!({ "clusterIP": address, "selector": { "app": "dns" }, "ports": [{ "port": 53, "protocol": "UDP" }] });
    json!({ "metadata": { "name": name }, "spec": spec })
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_makes_room_for_coredns() {
    let api = switched(|options| options.is_dns_disabled = true).await;
    until(&api, DNS, "/code", json!(404)).await;
    let elsewhere = api.post(SERVICES, &coredns("coredns", "10.96.0.11")).await;
    assert!(elsewhere.header("warning").contains("pods send their queries to 10.96.0.10"));
    let own = api.post(SERVICES, &coredns("kube-dns", "10.96.0.10")).await;
    assert_eq!((own.code.as_u16(), own.header("warning")), (201, ""));
}

/// Nothing is written here that would make the leader look at its options a second time.
#[tokio::test(flavor = "multi_thread")]
async fn a_master_that_leads_from_its_start_acts_on_its_flags_and_publishes_them() {
    let (api, annotation) =
        ("/api/v1/namespaces/default/services/kubernetes", "/metadata/annotations/kontiki.io~1disabled");
    let (first, mut options) = (Fixture::start().await, AdmissionOptions::default());
    until(&first, DNS, "/spec/clusterIP", json!("10.96.0.10")).await;
    (options.is_dns_disabled, options.disabled) = (true, "helm,coredns".to_owned());
    let second = first.restarted(options).await;
    until(&second, DNS, "/code", json!(404)).await;
    until(&second, api, annotation, json!("helm,coredns")).await;
    let third = second.restarted(AdmissionOptions::default()).await;
    until(&third, DNS, "/spec/clusterIP", json!("10.96.0.10")).await;
    testing::eventually(SOON, async || {
        third.get(api).await.json().pointer(annotation).map_or(Ok(()), |left| Err(left.to_string()))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_waits_for_the_address_that_pods_use() {
    let api = Fixture::start().await;
    until(&api, DNS, "/spec/clusterIP", json!("10.96.0.10")).await;
    testing::eventually(SOON, async || {
        api.delete(DNS).await;
        let created = api.post(SERVICES, &coredns("coredns", "10.96.0.10")).await;
        if created.code == 201 { Ok(()) } else { Err(created.text()) }
    })
    .await;
    // This comes back after the Service would have.
    let later = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas/probes";
    until(&api, later, "/kind", json!("FlowSchema")).await;
    api.delete(later).await.expect(200);
    until(&api, later, "/kind", json!("FlowSchema")).await;
    api.get(DNS).await.expect(404);
    api.delete(&format!("{SERVICES}/coredns")).await.expect(200);
    until(&api, DNS, "/spec/clusterIP", json!("10.96.0.10")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn another_service_proxy_is_led_to_each_nodes_own_server() {
    let api = switched(|options| options.is_service_proxy_disabled = true).await;
    for (name, address) in [("n1", "192.0.2.1"), ("odd", "127.0.0.1")] {
        api.post("/api/v1/nodes", &json!({ "metadata": { "name": name } })).await.expect(201);
        let status = json!({ "status": { "addresses": [{ "type": "InternalIP", "address": address }] } });
        api.merge(&format!("/api/v1/nodes/{name}/status"), &status).await.expect(200);
    }
    let endpoint = json!({ "addresses": ["192.0.2.1"], "nodeName": "n1", "conditions": { "ready": true } });
    until(&api, SLICE, "/endpoints", json!([endpoint])).await;
    until(&api, DNS, "/spec/internalTrafficPolicy", json!("Local")).await;
    api.merge(DNS, &json!({ "spec": { "selector": { "app": "dns" } } })).await.expect(200);
    until(&api, SLICE, "/code", json!(404)).await;
    until(&api, DNS, "/spec/internalTrafficPolicy", json!("Cluster")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_without_effect_get_a_warning() {
    let api = Fixture::start().await;
    let map = |name: &str, key: &str, text: &str| json!({ "metadata": { "name": name }, "data": { key: text } });
    let custom = format!("{MAPS}/coredns-custom");
    let honoured = api.post(MAPS, &map("coredns-custom", "a.override", "forward . 192.0.2.1")).await;
    assert_eq!((honoured.code.as_u16(), honoured.header("warning")), (201, ""));
    let logged = api.merge(&custom, &json!({ "data": { "b.override": "log" } })).await;
    assert!(logged.header("warning").contains("data[b.override], line 1: `log` is ignored"));
    assert_eq!(api.merge(&custom, &json!({ "metadata": { "labels": { "a": "b" } } })).await.header("warning"), "");
    assert!(api.post(MAPS, &map("coredns", "Corefile", ". {}")).await.header("warning").contains("--disable coredns"));
}
