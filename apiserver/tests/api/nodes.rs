//! A node may do what Kubernetes' Node authorizer and NodeRestriction let it, and no more.

use std::sync::Arc;

use apiserver::UserInfo;
use axum::body::Body;
use base64::{Engine, prelude::BASE64_STANDARD};
use http::{Method, Request};
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::harness::{Answer, Fixture, SOON};

const CORE: &str = "/api/v1/namespaces/default";
const PODS: &str = "/api/v1/namespaces/default/pods";

fn agent() -> Arc<UserInfo> {
    UserInfo::new("system:node:one", ["system:nodes"])
}

fn named(name: &str) -> Value {
    json!({ "metadata": { "name": name } })
}

fn pod(name: &str, node: &str, mut spec: Value) -> Value {
    (spec["nodeName"], spec["containers"]) = (json!(node), json!([{ "name": "c", "image": "i" }]));
    json!({ "metadata": { "name": name }, "spec": spec })
}

async fn send(api: &Fixture, method: Method, path: &str, body: &Value) -> Answer {
    let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let body = if body.is_null() { String::new() } else { body.to_string() };
    api.send_as(Some(agent()), method, path, kind, body).await
}

async fn check(api: &Fixture, method: Method, path: &str, body: &Value, code: u16) {
    let answer = send(api, method.clone(), path, body).await;
    assert_eq!(answer.code.as_u16(), code, "{method} {path} {body}: {}", answer.text());
}

/// The nodes `one` and `two`, with the pods `mine` and `theirs`, which run as service accounts of the same names.
async fn cluster() -> Fixture {
    let api = Fixture::start().await;
    let token = json!({ "serviceAccountToken": { "audience": "vault", "path": "t" } });
    let certificate = json!({ "podCertificate": { "signerName": "example.com/a", "keyType": "ED25519", "credentialBundlePath": "c" } });
    for (index, (node, name)) in [("one", "mine"), ("two", "theirs")].into_iter().enumerate() {
        let addresses =
            json!([{ "type": "InternalIP", "address": "10.0.0.1" }, { "type": "ExternalIP", "address": "192.0.2.1" }]);
        let object = json!({ "metadata": { "name": node, "labels": { "rack": "7" }, "annotations": { "a": "b" } },
            "spec": { "podCIDR": format!("10.244.{index}.0/24"), "providerID": "p" }, "status": { "addresses": addresses } });
        api.post("/api/v1/nodes", &object).await.expect(201);
        api.post(&format!("{CORE}/serviceaccounts"), &named(name)).await.expect(201);
        let volumes = json!([
            { "name": "a", "projected": { "sources": [token, certificate] } },
            { "name": "b", "persistentVolumeClaim": { "claimName": name } },
        ]);
        let claims = json!([{ "name": "c", "resourceClaimName": name }]);
        let spec = json!({ "serviceAccountName": name, "volumes": volumes, "resourceClaims": claims });
        api.post(PODS, &pod(name, node, spec)).await.expect(201);
        let secret = |name: String| json!({ "namespace": "kube-system", "name": name });
        let csi = json!({ "driver": format!("{name}.example.com"), "volumeHandle": "h",
            "nodeStageSecretRef": secret(format!("stage-{name}")), "controllerPublishSecretRef": secret(format!("publish-{name}")) });
        let (modes, size) = (json!(["ReadWriteOnce"]), json!({ "storage": "1Gi" }));
        let spec = json!({ "accessModes": modes, "capacity": size, "csi": csi, "claimRef": { "namespace": "default", "name": name } });
        api.post("/api/v1/persistentvolumes", &json!({ "metadata": { "name": name }, "spec": spec })).await.expect(201);
        let spec = json!({ "accessModes": modes, "resources": { "requests": size }, "volumeName": name });
        api.post(&format!("{CORE}/persistentvolumeclaims"), &json!({ "metadata": { "name": name }, "spec": spec }))
            .await
            .expect(201);
        let driver =
            json!({ "metadata": { "name": csi["driver"] }, "spec": { "tokenRequests": [{ "audience": name }] } });
        api.post("/apis/storage.k8s.io/v1/csidrivers", &driver).await.expect(201);
    }
    api
}

async fn uid(api: &Fixture, path: &str) -> Value {
    api.get(path).await.expect(200)["metadata"]["uid"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reads_what_concerns_it() {
    let api = cluster().await;
    // 404: allowed, but not there.
    for (path, code) in [
        ("/api/v1/nodes/one", 200),
        ("/api/v1/nodes?fieldSelector=metadata.name%3Done", 200),
        ("/api/v1/nodes/two", 403),
        ("/api/v1/nodes", 403),
        ("/api/v1/nodes?watch=1", 403),
        ("/api/v1/nodes?fieldSelector=metadata.name!%3Dx%5C,metadata.name%3Done", 403),
        ("/api/v1/namespaces", 403),
        ("/api/v1/namespaces/default", 403),
        ("/api/v1/namespaces/default/serviceaccounts/mine", 200),
        ("/api/v1/namespaces/default/serviceaccounts/theirs", 403),
        ("/api/v1/namespaces/kube-system/serviceaccounts/mine", 403),
        ("/api/v1/namespaces/default/pods?fieldSelector=metadata.name%3Dmine", 200),
        ("/api/v1/namespaces/default/pods?fieldSelector=metadata.name%3Dtheirs", 403),
        ("/api/v1/namespaces/default/pods/mine/log", 403),
        ("/api/v1/namespaces/default/persistentvolumeclaims/mine", 200),
        ("/api/v1/namespaces/default/persistentvolumeclaims/mine/status", 403),
        ("/api/v1/persistentvolumes/mine", 200),
        ("/api/v1/persistentvolumes/theirs", 403),
        ("/api/v1/namespaces/kube-system/secrets/stage-mine", 404),
        ("/api/v1/namespaces/kube-system/secrets/stage-theirs", 403),
        ("/api/v1/namespaces/kube-system/secrets/publish-mine", 403),
        ("/apis/resource.k8s.io/v1/namespaces/default/resourceclaims/mine", 404),
        ("/apis/resource.k8s.io/v1/namespaces/default/resourceclaims/theirs", 403),
        ("/apis/resource.k8s.io/v1/resourceslices?fieldSelector=spec.nodeName%3Done", 200),
        ("/apis/resource.k8s.io/v1/resourceslices", 403),
        ("/apis/certificates.k8s.io/v1/podcertificaterequests?fieldSelector=spec.nodeName%3Done", 200),
        ("/apis/certificates.k8s.io/v1/podcertificaterequests", 403),
        ("/apis/certificates.k8s.io/v1/clustertrustbundles", 200),
        ("/apis/discovery.k8s.io/v1/endpointslices", 200),
        ("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/other", 403),
        ("/metrics", 403),
    ] {
        check(&api, Method::GET, path, &Value::Null, code).await;
    }
}

/// Asks as the node `one` for a Secret that does not exist.
async fn may_read(api: &Fixture, namespace: &str, secret: &str) -> bool {
    let answer =
        send(api, Method::GET, &format!("/api/v1/namespaces/{namespace}/secrets/{secret}"), &Value::Null).await;
    assert!(matches!(answer.code.as_u16(), 403 | 404), "{}", answer.text());
    answer.code.as_u16() == 404
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_has_access_from_the_binding_of_a_pod_until_its_deletion() {
    let api = cluster().await;
    let path = format!("{PODS}/moving");
    let spec = json!({ "serviceAccountName": "mine", "imagePullSecrets": [{ "name": "pull" }] });
    // A compaction takes away the changes that the index has not read yet.
    for compacts in [false, true] {
        for node in ["one", "two", "one"] {
            api.post(PODS, &pod("moving", "", spec.clone())).await.expect(201);
            assert!(!may_read(&api, "default", "pull").await);
            let binding = json!({ "metadata": { "name": "moving" }, "target": { "name": node } });
            api.post(&format!("{path}/binding"), &binding).await.expect(201);
            api.merge(&format!("{path}/status"), &json!({ "status": { "phase": "Running" } })).await.expect(200);
            if compacts {
                let revision = api.store.view().revision();
                api.store.compact(store::etcdserverpb::CompactionRequest { revision, physical: true }).await.unwrap();
            }
            assert_eq!(may_read(&api, "default", "pull").await, node == "one");
            assert!(!may_read(&api, "kube-system", "pull").await);
            api.delete(&format!("{path}?gracePeriodSeconds=0")).await.expect(200);
            assert!(!may_read(&api, "default", "pull").await);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_secret_of_a_volume_follows_its_claim() {
    let first = cluster().await;
    // The second server finds the pods and volumes in the store when it starts.
    let second = first.another().await;
    for (namespace, claim, allowed) in [
        ("default", "mine", true),
        ("kube-system", "mine", false),
        ("default", "mine", true),
        ("default", "theirs", false),
    ] {
        let patch = json!({ "spec": { "claimRef": { "namespace": namespace, "name": claim } } });
        first.merge("/api/v1/persistentvolumes/theirs", &patch).await.expect(200);
        for api in [&first, &second] {
            assert_eq!(may_read(api, "kube-system", "stage-theirs").await, allowed, "{namespace}/{claim}");
            assert!(may_read(api, "kube-system", "stage-mine").await);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_learns_only_the_routes_of_other_nodes() {
    let api = cluster().await;
    let request = |query: &str, (name, value): (&str, &str)| {
        Request::get(format!("/api/v1/nodes?{query}"))
            .extension(agent())
            .header(name, value)
            // As `kube` sends with a watch.
            .header("accept-encoding", "identity")
            .body(Body::empty())
            .unwrap()
    };
    let is_narrow = |node: &Value| {
        let [version, created] = ["resourceVersion", "creationTimestamp"].map(|field| &node["metadata"][field]);
        assert_eq!(
            node["metadata"],
            json!({ "name": "two", "resourceVersion": version, "creationTimestamp": created })
        );
        assert_eq!(node["spec"], json!({ "podCIDR": "10.244.1.0/24", "podCIDRs": ["10.244.1.0/24"] }));
        assert_eq!(node["status"], json!({ "addresses": [{ "type": "InternalIP", "address": "10.0.0.1" }] }));
    };
    let header = ("kontiki-view", "routes");
    let list = api.call(request("", header)).await.expect(200);
    assert_eq!(list["items"][0]["metadata"]["labels"]["rack"], "7");
    is_narrow(&list["items"][1]);
    for probing in ["labelSelector=rack%3D7", "fieldSelector=metadata.name%3Dtwo"] {
        api.call(request(probing, header)).await.expect(403);
    }
    let mut table = request("", header);
    table.headers_mut().insert("accept", "application/json;as=Table;v=v1;g=meta.k8s.io".parse().unwrap());
    api.call(table).await.expect(403);

    let version = list["metadata"]["resourceVersion"].as_str().unwrap();
    let mut watch = api.open(request(&format!("watch=true&resourceVersion={version}"), header)).await.into_body();
    let mut seen = async || {
        let line = tokio::time::timeout(SOON, watch.frame()).await.unwrap().unwrap().unwrap().into_data().unwrap();
        serde_json::from_slice::<Value>(&line).unwrap()["object"].take()
    };
    // Of the other Node, only a change that the view shows is sent.
    for path in ["/api/v1/nodes/two", "/api/v1/nodes/one"] {
        api.merge(path, &json!({ "metadata": { "labels": { "by": header.0 } } })).await.expect(200);
    }
    assert_eq!(seen().await["metadata"]["labels"]["by"], header.0);
    let moved = |to: &str| json!({ "status": { "addresses": [{ "type": "InternalIP", "address": to }] } });
    api.merge("/api/v1/nodes/two/status", &moved("10.0.0.2")).await.expect(200);
    assert_eq!(seen().await["status"], moved("10.0.0.2")["status"]);
    api.merge("/api/v1/nodes/two/status", &moved("10.0.0.1")).await.expect(200);
    is_narrow(&seen().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_learns_only_what_policies_need_of_pods_and_namespaces() {
    let api = cluster().await;
    let (ports, ips) =
        (json!([{ "name": "web", "containerPort": 80, "protocol": "TCP" }]), json!([{ "ip": "10.244.1.2" }]));
    let container = json!({ "name": "c", "image": "i", "ports": ports, "env": [{ "name": "A", "value": "hidden" }] });
    let metadata = json!({ "name": "web", "labels": { "app": "web" }, "annotations": { "a": "hidden" } });
    let web = json!({ "metadata": metadata, "spec": { "serviceAccountName": "theirs", "containers": [container] } });
    api.post(PODS, &web).await.expect(201);
    let request = |user: Arc<UserInfo>, path: &str| {
        Request::get(path).extension(user).header("kontiki-view", "policy").body(Body::empty()).unwrap()
    };
    let list = api.call(request(agent(), "/api/v1/pods")).await.expect(200);
    assert_eq!(list["items"][2]["spec"], json!({ "containers": [{ "ports": ports }] }));
    assert!(!list.to_string().contains("hidden"), "{list}");

    let path =
        format!("/api/v1/pods?watch=true&resourceVersion={}", list["metadata"]["resourceVersion"].as_str().unwrap());
    let mut watch = api.open(request(agent(), &path)).await.into_body();
    // The first change makes no difference to the view, so the second is the first event.
    api.merge(&format!("{PODS}/web"), &json!({ "metadata": { "annotations": { "b": "hidden" } } })).await.expect(200);
    let status = json!({ "status": { "podIP": "10.244.1.2", "podIPs": ips, "message": "hidden" } });
    api.merge(&format!("{PODS}/web/status"), &status).await.expect(200);
    let line = tokio::time::timeout(SOON, watch.frame()).await.unwrap().unwrap().unwrap().into_data().unwrap();
    let seen = &serde_json::from_slice::<Value>(&line).unwrap()["object"];
    assert_eq!((&seen["metadata"]["labels"], &seen["status"]["podIPs"]), (&metadata["labels"], &ips));
    assert!(!seen.to_string().contains("hidden"), "{seen}");

    // An administrator's watch shares the event with the agents', but not its frame.
    let mut whole = api
        .open(Request::get(&path).extension(UserInfo::new("admin", ["system:masters"])).body(Body::empty()).unwrap())
        .await
        .into_body();
    let mut from_the_start = api.open(request(agent(), "/api/v1/pods?watch=true")).await.into_body();
    api.delete(&format!("{PODS}/web")).await.expect(200);
    for (stream, word, shows_all) in
        [(&mut whole, "b", true), (&mut from_the_start, "web", false), (&mut watch, "DELETED", false)]
    {
        let piece = tokio::time::timeout(SOON, stream.frame()).await.unwrap().unwrap().unwrap().into_data().unwrap();
        let events = String::from_utf8_lossy(&piece);
        assert!(events.contains(&format!("\"{word}\"")), "{events}");
        assert_eq!(events.contains("hidden"), shows_all, "{events}");
    }

    let namespaces = api.call(request(agent(), "/api/v1/namespaces")).await.expect(200);
    assert_eq!(namespaces["items"][0]["metadata"]["labels"]["kubernetes.io/metadata.name"], "default");
    for path in ["/api/v1/pods?fieldSelector=spec.serviceAccountName%3Da", "/api/v1/secrets", &format!("{PODS}/web")] {
        api.call(request(agent(), path)).await.expect(403);
    }
    api.call(request(UserInfo::new("somebody", ["others"]), "/api/v1/pods")).await.expect(403);
    let policies = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies";
    check(&api, Method::GET, policies, &Value::Null, 200).await;
    check(&api, Method::POST, policies, &named("open"), 403).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_gets_the_credentials_that_its_pods_mount() {
    let api = cluster().await;
    let (mine, theirs) = (uid(&api, &format!("{PODS}/mine")).await, uid(&api, &format!("{PODS}/theirs")).await);
    for (account, pod, uid, audiences, code) in [
        ("mine", "mine", &mine, json!([]), 201),
        ("mine", "mine", &mine, json!(["vault"]), 201),
        ("mine", "mine", &mine, json!(["mine"]), 201),
        ("mine", "mine", &mine, json!(["theirs"]), 403),
        ("mine", "mine", &mine, json!(["vault", "mine"]), 403),
        ("mine", "mine", &Value::Null, json!([]), 403),
        ("mine", "mine", &theirs, json!([]), 403),
        ("mine", "theirs", &theirs, json!([]), 403),
        ("theirs", "theirs", &theirs, json!([]), 403),
    ] {
        let bound = json!({ "apiVersion": "v1", "kind": "Pod", "name": pod, "uid": uid });
        let request = json!({ "spec": { "audiences": audiences, "boundObjectRef": bound } });
        check(&api, Method::POST, &format!("{CORE}/serviceaccounts/{account}/token"), &request, code).await;
    }
    let stub = rcgen::CertificateParams::default().serialize_request(&rcgen::KeyPair::generate().unwrap()).unwrap();
    let spec = json!({ "signerName": "example.com/a", "podName": "mine", "podUID": mine, "serviceAccountName": "mine",
        "serviceAccountUID": uid(&api, &format!("{CORE}/serviceaccounts/mine")).await,
        "nodeName": "one", "nodeUID": uid(&api, "/api/v1/nodes/one").await, "stubPKCS10Request": BASE64_STANDARD.encode(stub.der()) });
    let path = "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests";
    let request = json!({ "metadata": { "name": "r" }, "spec": spec });
    for field in ["signerName", "podName", "podUID", "serviceAccountName", "serviceAccountUID", "nodeName", "nodeUID"] {
        let mut wrong = request.clone();
        wrong["spec"][field] = json!("theirs");
        check(&api, Method::POST, path, &wrong, 403).await;
    }
    check(&api, Method::POST, path, &request, 201).await;
    for (name, code) in [("two", 403), ("one", 201)] {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.distinguished_name.push(rcgen::DnType::CommonName, format!("system:node:{name}"));
        let pem = parameters.serialize_request(&rcgen::KeyPair::generate().unwrap()).unwrap().pem().unwrap();
        let spec = json!({ "signerName": "kubernetes.io/kubelet-serving", "request": BASE64_STANDARD.encode(pem), "usages": ["server auth"] });
        let request = json!({ "metadata": { "name": name }, "spec": spec });
        check(&api, Method::POST, "/apis/certificates.k8s.io/v1/certificatesigningrequests", &request, code).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_pod_belongs_to_its_node_and_refers_to_nothing() {
    let api = cluster().await;
    let owner = json!({ "apiVersion": "v1", "kind": "Node", "name": "one", "uid": uid(&api, "/api/v1/nodes/one").await, "controller": true });
    let mirror = |owners: Value, volume: Value| {
        let mut pod = pod("mirror", "one", json!({ "volumes": [volume] }));
        pod["metadata"]["annotations"] = json!({ "kubernetes.io/config.mirror": "1" });
        pod["metadata"]["ownerReferences"] = owners;
        pod
    };
    let but = |field: &str, value: Value| {
        let mut owner = owner.clone();
        owner[field] = value;
        owner
    };
    let empty = json!({ "name": "v", "emptyDir": {} });
    for owners in [
        json!([]),
        json!([owner, but("uid", json!("second"))]),
        json!([but("kind", json!("ReplicaSet"))]),
        json!([but("uid", json!("other"))]),
        json!([but("controller", json!(false))]),
        json!([but("blockOwnerDeletion", json!(true))]),
    ] {
        check(&api, Method::POST, PODS, &mirror(owners, empty.clone()), 403).await;
    }
    let projected = |source: Value| json!({ "name": "v", "projected": { "sources": [source] } });
    let token = projected(json!({ "serviceAccountToken": { "path": "t" } }));
    let secret = json!({ "name": "v", "cephfs": { "monitors": ["m"], "secretRef": { "name": "s" } } });
    for volume in [
        token.clone(),
        secret.clone(),
        projected(json!({ "clusterTrustBundle": { "name": "b", "path": "b" } })),
        json!({ "name": "v", "csi": { "driver": "d" } }),
        json!({ "name": "v", "persistentVolumeClaim": { "claimName": "theirs" } }),
    ] {
        check(&api, Method::POST, PODS, &mirror(json!([owner]), volume), 403).await;
    }
    for volume in [token, secret] {
        let refusal = api.post(PODS, &mirror(json!([]), volume)).await.refusal(403);
        assert!(refusal.contains("a mirror pod may not"), "{refusal}");
    }
    let mut with_devices = mirror(json!([owner]), empty.clone());
    with_devices["spec"]["resourceClaims"] = json!([{ "name": "c", "resourceClaimName": "theirs" }]);
    check(&api, Method::POST, PODS, &with_devices, 403).await;
    let mut proxy = mirror(json!([owner]), empty.clone());
    proxy["metadata"]["labels"] = json!({ "kontiki.io/proxy": "kontiki-ingress" });
    check(&api, Method::POST, PODS, &proxy, 403).await;
    check(&api, Method::POST, PODS, &mirror(json!([owner]), empty), 201).await;

    let mut made = mirror(json!([]), json!({ "name": "v", "configMap": { "name": "settings" } }));
    made["metadata"]["name"] = json!("by-an-administrator");
    api.post(PODS, &made).await.expect(201);
    check(&api, Method::GET, &format!("{CORE}/configmaps/settings"), &Value::Null, 403).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_writes_only_its_own_part() {
    let api = cluster().await;
    let claim = format!("{CORE}/persistentvolumeclaims/mine/status");
    let source = json!({ "configMap": { "namespace": "a", "name": "b", "kubeletConfigKey": "c" } });
    let status = |status: Value| json!({ "status": status });
    let owner = json!({ "apiVersion": "v1", "kind": "Namespace", "name": "gone", "uid": "u" });
    for (path, patch, code) in [
        (claim.as_str(), status(json!({ "capacity": { "storage": "2Gi" } })), 200),
        (&claim, status(json!({ "phase": "Lost" })), 403),
        (&claim, json!({ "metadata": { "labels": { "a": "b" } } }), 403),
        (&format!("{PODS}/mine/status"), status(json!({ "phase": "Running" })), 200),
        (
            &format!("{PODS}/mine/status"),
            status(json!({ "resourceClaimStatuses": [{ "name": "c", "resourceClaimName": "theirs" }] })),
            403,
        ),
        (&format!("{PODS}/theirs/status"), status(json!({ "phase": "Running" })), 403),
        ("/api/v1/nodes/one", json!({ "spec": { "configSource": source } }), 403),
        ("/api/v1/nodes/one", json!({ "metadata": { "ownerReferences": [owner] } }), 403),
        ("/api/v1/nodes/one/status", json!({ "metadata": { "ownerReferences": [owner] } }), 403),
    ] {
        check(&api, Method::PATCH, path, &patch, code).await;
    }
    let slices = "/apis/resource.k8s.io/v1/resourceslices";
    let slice = |node: &str| {
        let pool = json!({ "name": "p", "resourceSliceCount": 1 });
        json!({ "metadata": { "name": node }, "spec": { "driver": "d.example.com", "nodeName": node, "pool": pool } })
    };
    check(&api, Method::POST, slices, &slice("two"), 403).await;
    api.post(slices, &slice("two")).await.expect(201);
    check(&api, Method::POST, slices, &slice("one"), 201).await;
    check(&api, Method::DELETE, &format!("{slices}/two"), &Value::Null, 403).await;
    check(&api, Method::DELETE, &format!("{slices}/one"), &Value::Null, 200).await;

    // A refused eviction spends nothing of the pod's budget.
    let budgets = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    api.post(budgets, &json!({ "metadata": { "name": "b" }, "spec": { "selector": {}, "minAvailable": 1 } }))
        .await
        .expect(201);
    let allowed = json!({ "observedGeneration": 1, "disruptionsAllowed": 1, "currentHealthy": 2, "desiredHealthy": 1 });
    api.merge(&format!("{budgets}/b/status"), &status(allowed)).await.expect(200);
    let ready = json!({ "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] });
    api.merge(&format!("{PODS}/theirs/status"), &status(ready)).await.expect(200);
    check(&api, Method::POST, &format!("{PODS}/theirs/eviction"), &named("theirs"), 403).await;
    assert_eq!(api.get(&format!("{budgets}/b")).await.expect(200)["status"]["disruptionsAllowed"], 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fence_annotation_is_true_or_false_and_is_not_added_behind_the_nodes_back() {
    let api = cluster().await;
    let annotated = |value: &str| json!({ "metadata": { "annotations": { "kontiki.io/fence": value } } });
    let mine = format!("{PODS}/mine");
    let refusal = api.merge(&mine, &annotated("yes")).await.refusal(422);
    assert!(refusal.contains(r#"[kontiki.io/fence]: Invalid value: "yes": must be "true" or "false""#), "{refusal}");
    assert!(api.merge(&mine, &annotated("true")).await.refusal(422).contains("has reported the pod"));
    api.merge(&format!("{mine}/status"), &json!({ "status": { "startTime": "2026-01-01T00:00:00Z" } }))
        .await
        .expect(200);
    for value in ["true", "false"] {
        api.merge(&mine, &annotated(value)).await.expect(200);
    }
    let mut set = annotated("true");
    set["metadata"]["name"] = json!("db");
    let template =
        json!({ "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
    set["spec"] = json!({ "selector": { "matchLabels": { "a": "b" } }, "template": template });
    let sets = "/apis/apps/v1/namespaces/default/statefulsets";
    let created = api.post(sets, &set).await;
    assert!(created.warnings.concat().contains("put it in spec.template.metadata.annotations"), "{created:?}");
    api.merge(&format!("{sets}/db"), &json!({ "spec": { "template": annotated("True") } })).await.expect(422);
}
