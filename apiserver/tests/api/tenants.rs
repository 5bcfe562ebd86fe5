//! What a namespace may not take from the cluster or from another: external IPs, and the hosts of Ingresses.

use apiserver::AdmissionOptions;
use kontiki_api::host_claim::{Claimant, HostClaim, Role, Subject};
use serde_json::{Value, json};

use crate::harness::Fixture;

const SERVICES: &str = "/api/v1/namespaces/default/services";
const NODE: &str = "192.0.2.1";

fn service(name: &str, address: &str, port: u16) -> Value {
    let protocol = if [8472, 51830, 51833, 20001].contains(&port) { "UDP" } else { "TCP" };
    let spec = json!({ "externalIPs": [address], "ports": [{ "port": port, "protocol": protocol }] });
    json!({ "metadata": { "name": name }, "spec": spec })
}

#[tokio::test(flavor = "multi_thread")]
async fn an_external_ip_takes_no_port_of_the_cluster_or_of_another_namespace() {
    let api = Fixture::start().await;
    api.post(SERVICES, &service("early", NODE, 22)).await.expect(201);
    let mut options = AdmissionOptions::default();
    (options.virtual_address, options.pod_cidrs) = ("192.0.2.9".parse().ok(), vec!["10.244.0.0/16".parse().unwrap()]);
    let api = api.restarted(options).await;
    let status = json!({ "addresses": [{ "type": "InternalIP", "address": NODE }] });
    let metadata = json!({ "name": "n1", "annotations": { "kontiki.io/network": r#"{"port":20000}"# } });
    api.post("/api/v1/nodes", &json!({ "metadata": metadata })).await.expect(201);
    api.merge("/api/v1/nodes/n1/status", &json!({ "status": status })).await.expect(200);
    let others = "/api/v1/namespaces/kube-public";
    api.post(&format!("{others}/services"), &service("first", "192.0.2.2", 80)).await.expect(201);
    let balanced =
        json!({ "metadata": { "name": "lb" }, "spec": { "type": "LoadBalancer", "ports": [{ "port": 80 }] } });
    api.post(&format!("{others}/services"), &balanced).await.expect(201);
    let status = json!({ "status": { "loadBalancer": { "ingress": [{ "ip": "192.0.2.3" }] } } });
    api.merge(&format!("{others}/services/lb/status"), &status).await.expect(200);
    api.post(&format!("{others}/serviceaccounts"), &json!({ "metadata": { "name": "default" } })).await;
    let container = json!({ "name": "c", "image": "i", "ports": [{ "containerPort": 1, "hostPort": 81 }] });
    let pod = json!({ "metadata": { "name": "p" }, "spec": { "nodeName": "n1", "containers": [container] } });
    api.post(&format!("{others}/pods"), &pod).await.expect(201);

    let peer_port = api.store.members()[0].peer_urls[0].rsplit(':').next().unwrap().parse().unwrap();
    for (address, port, why) in [
        (NODE, 22, "port 22/TCP at this address is used by SSH"),
        (NODE, 10250, "the node agent"),
        (NODE, 8472, "the pod network"),
        (NODE, 51830, "WireGuard"),
        (NODE, 51833, "WireGuard"),
        (NODE, 20001, "WireGuard"),
        (NODE, api.port, "the masters"),
        (NODE, peer_port, "the masters"),
        (NODE, 30080, "node ports"),
        (NODE, 81, "pod kube-public/p"),
        ("192.0.2.2", 80, "Service kube-public/first"),
        ("192.0.2.3", 80, "Service kube-public/lb"),
        ("192.0.2.9", 80, "the API's virtual address"),
        ("10.96.0.77", 80, "the range of Services"),
        ("10.244.1.7", 80, "the range of pods"),
    ] {
        let message = api.post(SERVICES, &service("late", address, port)).await.refusal(422);
        assert!(message.contains("spec.externalIPs[0]") && message.contains(why), "{message}");
    }
    for (name, address, port) in [("a", NODE, 80), ("b", NODE, 80), ("c", "192.0.2.2", 81), ("d", "192.0.2.2", 22)] {
        api.post(SERVICES, &service(name, address, port)).await.expect(201);
    }
    api.merge(&format!("{SERVICES}/c"), &service("c", "192.0.2.2", 80)).await.refusal(422);
    let edited = api.merge(&format!("{SERVICES}/early"), &json!({ "metadata": { "labels": { "a": "b" } } })).await;
    edited.expect(200);
    assert!(edited.warnings.concat().contains("used by SSH"), "{:?}", edited.warnings);
}

#[tokio::test(flavor = "multi_thread")]
async fn deny_service_external_ips_allows_only_those_that_a_service_has() {
    let api = Fixture::start().await;
    let addresses = |addresses: &[&str]| json!({ "spec": { "externalIPs": addresses } });
    let path = format!("{SERVICES}/old");
    api.post(SERVICES, &service("old", "192.0.2.1", 80)).await.expect(201);
    api.merge(&path, &addresses(&["192.0.2.1", "192.0.2.2"])).await.expect(200);
    let enabling = |names: [&str; 2]| AdmissionOptions::enabling(&names.map(str::to_owned));
    assert!(enabling(["NodeRestriction", "AlwaysDeny"]).unwrap_err().to_string().contains("no plugin \"AlwaysDeny\""));
    let api = api.restarted(enabling(["NodeRestriction", "DenyServiceExternalIPs"]).unwrap()).await;
    let message = api.post(SERVICES, &service("new", "192.0.2.3", 80)).await.refusal(403);
    assert_eq!(message, "services \"new\" is forbidden: Use of external IPs is denied by admission control");
    api.merge(&path, &addresses(&["192.0.2.2"])).await.expect(200);
    api.merge(&path, &addresses(&["192.0.2.1", "192.0.2.2"])).await.refusal(403);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ingress_with_the_host_of_another_namespace_gets_a_warning() {
    const GROUP: &str = "/apis/networking.k8s.io/v1";
    let api = Fixture::start().await;
    for (name, controller) in [("kontiki", "kontiki.io/ingress-controller"), ("other", "example.com/other")] {
        let class = json!({ "metadata": { "name": name }, "spec": { "controller": controller } });
        api.post(&format!("{GROUP}/ingressclasses"), &class).await.expect(201);
    }
    let warnings = async |namespace: &str, class: &str, host: &str| {
        let spec = json!({ "ingressClassName": class, "rules": [{ "host": host }] });
        let ingress = json!({ "metadata": { "generateName": "i-" }, "spec": spec });
        let answer = api.post(&format!("{GROUP}/namespaces/{namespace}/ingresses"), &ingress).await;
        answer.expect(201);
        answer.warnings.concat()
    };
    for (host, claimants) in [
        ("*", vec![("a", Role::Holder)]),
        ("*.w.test", vec![("a", Role::Holder), ("default", Role::Waiting)]),
        ("both.test", vec![("a", Role::Holder), ("default", Role::Holder)]),
        ("kept.test", vec![("a", Role::Holder), ("default", Role::PermanentGuest)]),
        ("own.w.test", vec![("default", Role::Holder)]),
    ] {
        let claimants = claimants.into_iter().map(|(namespace, role)| Claimant::new(namespace, role)).collect();
        let claim = HostClaim::of(&Subject::host(host), claimants);
        api.post("/apis/kontiki.io/v1/hostclaims", &json!(claim)).await.expect(201);
    }
    assert_eq!(warnings("kube-public", "kontiki", "new.test").await, "");
    for (host, expected) in
        [("new.test", "kube-public claimed new.test"), ("x.w.test", "a claimed *.w.test"), ("", "a claimed *")]
    {
        assert_eq!(warnings("default", "other", host).await, "");
        let warning = warnings("default", "kontiki", host).await;
        assert!(warning.contains(expected), "{host}: {warning}");
    }
    for host in ["both.test", "kept.test", "own.w.test", "free.test"] {
        assert_eq!(warnings("default", "kontiki", host).await, "");
    }
}
