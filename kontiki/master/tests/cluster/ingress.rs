//! Ingress and Gateway API on a real API server: proxies come and go, and get their tables with their own rights.

use std::time::Duration;

use ingress::table_watch::{self, Snapshot};
use serde_json::{Value, json};
use testing::eventually;
use tokio::sync::watch;

use crate::fixture::{Fixture, NODE_GRACE_LONG};

const SOON: Duration = Duration::from_secs(60);
const GATEWAY_API: &str = "/apis/gateway.networking.k8s.io/v1";
const CLAIMS: &str = "/apis/kontiki.io/v1/hostclaims";
const MESSAGE: &str = "/status/conditions/0/message";
const GRANTS: &str = "/apis/gateway.networking.k8s.io/v1beta1/namespaces/team/referencegrants";

pub(crate) async fn shows(cluster: &Fixture, path: &str, pointer: &str, expected: Value) {
    eventually(SOON, async || {
        let object = cluster.get(path).await;
        if object.pointer(pointer) == Some(&expected) { Ok(()) } else { Err(format!("{pointer} in {object}")) }
    })
    .await;
}

/// What a proxy's pod receives.
fn follow(client: kube::Client, namespace: &'static str, name: &'static str) -> watch::Receiver<Option<Snapshot>> {
    let (sender, receiver) = watch::channel(None);
    tokio::spawn(table_watch::follow(client, namespace, name, sender));
    receiver
}

async fn receives(snapshots: &watch::Receiver<Option<Snapshot>>, expected: &str) {
    eventually(SOON, async || {
        let text =
            snapshots.borrow().as_ref().map(|snapshot| json!([snapshot.table(), snapshot.credentials()]).to_string());
        if text.as_ref().is_some_and(|text| text.contains(expected)) { Ok(()) } else { Err(format!("{text:?}")) }
    })
    .await;
}

async fn add_backend(cluster: &Fixture, namespace: &str, address: &str) {
    let service = json!({"metadata": {"name": "web"}, "spec": {"ports": [{"port": 80}]}});
    cluster.post(&format!("/api/v1/namespaces/{namespace}/services"), &service).await;
    let slice = json!({
        "metadata": {"name": "web", "labels": {"kubernetes.io/service-name": "web"}},
        "addressType": "IPv4", "ports": [{"port": 8080}], "endpoints": [{"addresses": [address]}],
    });
    cluster.post(&format!("/apis/discovery.k8s.io/v1/namespaces/{namespace}/endpointslices"), &slice).await;
}

/// CRDs without a schema. As in most releases of Gateway API, ReferenceGrant lacks the group's preferred version.
async fn define_gateway_api(cluster: &Fixture) {
    for (kind, plural, scope, version) in [
        ("GatewayClass", "gatewayclasses", "Cluster", "v1"),
        ("Gateway", "gateways", "Namespaced", "v1"),
        ("HTTPRoute", "httproutes", "Namespaced", "v1"),
        ("UDPRoute", "udproutes", "Namespaced", "v1"),
        ("ListenerSet", "listenersets", "Namespaced", "v1"),
        ("BackendTLSPolicy", "backendtlspolicies", "Namespaced", "v1"),
        ("ReferenceGrant", "referencegrants", "Namespaced", "v1beta1"),
    ] {
        let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
        let version =
            json!({"name": version, "served": true, "storage": true, "schema": schema, "subresources": {"status": {}}});
        let annotations = json!({"api-approved.kubernetes.io": "unapproved, for a test"});
        let definition = json!({
            "metadata": {"name": format!("{plural}.gateway.networking.k8s.io"), "annotations": annotations},
            "spec": {"group": "gateway.networking.k8s.io", "scope": scope, "names": {"plural": plural, "kind": kind}, "versions": [version]},
        });
        cluster.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await;
    }
    cluster.exists(GRANTS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ingress_proxy_follows_endpoints_and_certificates_and_may_read_nothing_else() {
    const SECRETS: &str = "/api/v1/namespaces/default/secrets";
    let cluster = Fixture::start(NODE_GRACE_LONG, &[]).await;
    cluster.exists("/apis/networking.k8s.io/v1/ingressclasses/kontiki").await;
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let spec = json!({"defaultBackend": backend, "tls": [{"secretName": "site"}]});
    let ingress = json!({"metadata": {"name": "web"}, "spec": spec});
    cluster.post("/apis/networking.k8s.io/v1/namespaces/default/ingresses", &ingress).await;
    shows(
        &cluster,
        "/api/v1/namespaces/default/events?fieldSelector=reason=InvalidBackend",
        "/items/0/type",
        json!("Warning"),
    )
    .await;
    cluster.exists("/apis/apps/v1/namespaces/kube-system/deployments/kontiki-ingress").await;

    let proxy = cluster.client_of("system:serviceaccount:kube-system:kontiki-ingress");
    let snapshots = follow(proxy.clone(), "kube-system", "kontiki-ingress");
    add_backend(&cluster, "default", "10.1.1.1").await;
    receives(&snapshots, "10.1.1.1:8080").await;
    let moved = json!({"endpoints": [{"addresses": ["10.1.1.2"]}]});
    cluster.patch("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/web", &moved).await;
    receives(&snapshots, r#"["10.1.1.2:8080"]"#).await;
    cluster.post(SECRETS, &json!({"metadata": {"name": "site"}})).await;
    for _renewal in 0..2 {
        let pair = rcgen::generate_simple_self_signed(vec!["a.test".to_owned()]).unwrap();
        let files = json!({"tls.crt": pair.cert.pem(), "tls.key": pair.signing_key.serialize_pem()});
        cluster.patch(&format!("{SECRETS}/site"), &json!({"stringData": files})).await;
        receives(&snapshots, &json!(pair.cert.pem()).to_string()).await;
    }
    for path in [format!("{SECRETS}/site").as_str(), "/api/v1/namespaces/kube-system/secrets", "/api/v1/services"] {
        let refusal = proxy.request_text(http::Request::get(path).body(Vec::new()).unwrap()).await;
        assert!(matches!(&refusal, Err(kube::Error::Api(status)) if status.code == 403), "{path}: {refusal:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_gets_a_proxy_once_the_crds_exist_and_leaves_nothing_behind() {
    const SERVICE: &str = "/api/v1/namespaces/default/services/gw-kontiki";
    let cluster = Fixture::start(NODE_GRACE_LONG, &["n1", "n2"]).await;
    cluster.post("/api/v1/namespaces", &json!({"metadata": {"name": "team"}})).await;
    define_gateway_api(&cluster).await;
    shows(&cluster, &format!("{GATEWAY_API}/gatewayclasses/kontiki"), "/status/conditions/0/status", json!("True"))
        .await;
    let [gateways, routes] =
        ["gateways", "httproutes"].map(|plural| format!("{GATEWAY_API}/namespaces/default/{plural}"));
    let (gateway, route) = (format!("{gateways}/gw"), format!("{routes}/web"));
    let listener = |port: u16| json!({"name": format!("l{port}"), "port": port, "protocol": "HTTP"});
    let spec = json!({"gatewayClassName": "kontiki", "listeners": [listener(80)]});
    cluster.post(&gateways, &json!({"metadata": {"name": "gw"}, "spec": spec})).await;
    let rule = json!({"backendRefs": [{"name": "web", "namespace": "team", "port": 80}]});
    let spec = json!({"parentRefs": [{"name": "gw"}], "rules": [rule]});
    cluster.post(&routes, &json!({"metadata": {"name": "web"}, "spec": spec})).await;
    shows(&cluster, &route, "/status/parents/0/conditions/1/reason", json!("RefNotPermitted")).await;
    cluster.exists(SERVICE).await;
    cluster.exists("/apis/apps/v1/namespaces/default/daemonsets/gw-kontiki").await;
    cluster.none_left("/api/v1/namespaces/default/events?fieldSelector=reason=ProxyFailed").await;

    let snapshots = follow(cluster.client_of("system:serviceaccount:default:gw-kontiki"), "default", "gw-kontiki");
    add_backend(&cluster, "team", "10.1.1.1").await;
    let from = json!({"group": "gateway.networking.k8s.io", "kind": "HTTPRoute", "namespace": "default"});
    let grant = json!({"metadata": {"name": "g"}, "spec": {"from": [from], "to": [{"group": "", "kind": "Service"}]}});
    cluster.post(GRANTS, &grant).await;
    receives(&snapshots, "10.1.1.1:8080").await;
    cluster.delete(&format!("{GRANTS}/g")).await;
    receives(&snapshots, r#""endpoints":{}"#).await;

    // What the user has changed on the Service outlasts a change of the Gateway.
    cluster.patch(SERVICE, &json!({"metadata": {"annotations": {"owner": "me"}}})).await;
    let node_port = cluster.get(SERVICE).await["spec"]["ports"][0]["nodePort"].clone();
    cluster.patch(&gateway, &json!({"spec": {"listeners": [listener(80), listener(81)]}})).await;
    shows(&cluster, SERVICE, "/spec/ports/1/port", json!(81)).await;
    shows(&cluster, SERVICE, "/spec/ports/0/nodePort", node_port).await;
    shows(&cluster, SERVICE, "/metadata/annotations/owner", json!("me")).await;
    shows(&cluster, &gateway, "/status/listeners/1/attachedRoutes", json!(1)).await;
    shows(&cluster, &gateway, "/status/conditions/0/observedGeneration", json!(2)).await;

    // It also outlasts a mistyped class or listener, under which the proxy serves nothing.
    let unsupported = json!({"name": "typo", "port": 80, "protocol": "HTPP"});
    let correct = json!({"gatewayClassName": "kontiki", "listeners": [listener(80)]});
    for mistake in [json!({"gatewayClassName": "other"}), json!({"listeners": [unsupported]})] {
        cluster.patch(&gateway, &json!({"spec": mistake})).await;
        receives(&snapshots, r#""listeners":[]"#).await;
        cluster.patch(&gateway, &json!({"spec": correct})).await;
        receives(&snapshots, r#""port":80"#).await;
        assert_eq!(cluster.get(SERVICE).await["metadata"]["annotations"]["owner"], "me");
    }

    cluster.patch(SERVICE, &json!({"metadata": {"annotations": {"owner": null}}})).await;
    cluster.patch(&gateway, &json!({"spec": {"gatewayClassName": "other"}})).await;
    shows(&cluster, &gateway, "/status/conditions/0/status", json!("False")).await;
    shows(&cluster, &route, "/status/parents", json!([])).await;
    cluster.gone(SERVICE).await;
    cluster.patch(&gateway, &json!({"spec": {"gatewayClassName": "kontiki"}})).await;
    cluster.exists(SERVICE).await;
    cluster.delete(&gateway).await;
    cluster.gone(SERVICE).await;
    cluster.none_left("/apis/apps/v1/namespaces/default/deployments").await;
    cluster.none_left("/apis/apps/v1/namespaces/default/daemonsets").await;
    cluster.none_left("/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles").await;
    cluster.none_left("/api/v1/namespaces/default/secrets").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listener_sets_and_policies_are_followed_and_lose_their_status_with_the_gateway() {
    const SERVICE: &str = "/api/v1/namespaces/default/services/gw-kontiki";
    let path = |rest: &str| format!("{GATEWAY_API}/namespaces/default/{rest}");
    let cluster = Fixture::start(NODE_GRACE_LONG, &[]).await;
    define_gateway_api(&cluster).await;
    add_backend(&cluster, "default", "10.1.1.1").await;
    let listeners = |protocol: &str| json!([{"name": "own", "port": 53, "protocol": protocol}]);
    let allowed = json!({"namespaces": {"from": "Same"}});
    let rules = json!([{"backendRefs": [{"name": "web", "port": 80}]}]);
    let validation = json!({"hostname": "web.test", "caCertificateRefs": [{"kind": "ConfigMap", "name": "ca"}]});
    for (plural, spec) in [
        (
            "gateways",
            json!({"gatewayClassName": "kontiki", "listeners": listeners("HTTP"), "allowedListeners": allowed}),
        ),
        ("listenersets", json!({"parentRef": {"name": "gw"}, "listeners": listeners("UDP")})),
        ("udproutes", json!({"parentRefs": [{"kind": "ListenerSet", "name": "gw"}], "rules": rules})),
        ("httproutes", json!({"parentRefs": [{"name": "gw"}], "rules": rules})),
        ("backendtlspolicies", json!({"targetRefs": [{"kind": "Service", "name": "web"}], "validation": validation})),
    ] {
        cluster.post(&path(plural), &json!({"metadata": {"name": "gw"}, "spec": spec})).await;
    }
    let (set, policy) = (path("listenersets/gw"), path("backendtlspolicies/gw"));
    shows(&cluster, &set, "/status/listeners/0/attachedRoutes", json!(1)).await;
    shows(&cluster, &path("gateways/gw"), "/status/attachedListenerSets", json!(1)).await;
    shows(&cluster, SERVICE, "/spec/ports/1/protocol", json!("UDP")).await;
    shows(&cluster, &policy, "/status/ancestors/0/conditions/0/reason", json!("NoValidCACertificate")).await;

    let ca = rcgen::generate_simple_self_signed(vec!["web.test".to_owned()]).unwrap().cert.pem();
    let map = json!({"metadata": {"name": "ca"}, "data": {"ca.crt": ca}});
    cluster.post("/api/v1/namespaces/default/configmaps", &map).await;
    shows(&cluster, &policy, "/status/ancestors/0/conditions/0/reason", json!("Accepted")).await;
    let snapshots = follow(cluster.client_of("system:serviceaccount:default:gw-kontiki"), "default", "gw-kontiki");
    receives(&snapshots, &json!(ca).to_string()).await;

    cluster.delete(&path("gateways/gw")).await;
    shows(&cluster, &set, "/status/conditions/0/reason", json!("ParentNotAccepted")).await;
    shows(&cluster, &path("udproutes/gw"), "/status/parents", json!([])).await;
    shows(&cluster, &policy, "/status/ancestors", json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_stays_with_its_first_namespace_when_an_older_ingress_is_given_it() {
    let ingresses = |namespace: &str| format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/ingresses");
    let ingress = |host: &str| {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let rule = json!({"host": host, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}});
        json!({"metadata": {"name": "web"}, "spec": {"rules": [rule]}})
    };
    let cluster = Fixture::start(NODE_GRACE_LONG, &[]).await;
    cluster.exists("/apis/networking.k8s.io/v1/ingressclasses/kontiki").await;
    cluster.post("/api/v1/namespaces", &json!({"metadata": {"name": "shop"}})).await;
    cluster.post(&ingresses("default"), &ingress("old.test")).await;
    cluster.post(&ingresses("shop"), &ingress("shop.test")).await;
    shows(&cluster, &format!("{CLAIMS}/old.test"), MESSAGE, json!("Held by default")).await;
    shows(&cluster, &format!("{CLAIMS}/shop.test"), MESSAGE, json!("Held by shop")).await;

    let older = format!("{}/web", ingresses("default"));
    let warning_for_the_edit = async || {
        let request = http::Request::patch(&older).header("content-type", "application/merge-patch+json");
        let request = request.extension(apiserver::UserInfo::new("admin", [apiserver::MASTERS]));
        let request = request.body(axum::body::Body::from(ingress("shop.test").to_string())).unwrap();
        let response = tower::ServiceExt::oneshot(cluster.server.router(), request).await.unwrap();
        assert!(response.status().is_success());
        response.headers().get("warning").map(|text| text.to_str().unwrap().to_owned())
    };
    let warning = warning_for_the_edit().await.unwrap();
    assert!(warning.contains("namespace shop claimed shop.test first"), "{warning}");
    let events = "/api/v1/namespaces/default/events?fieldSelector=reason=HostConflict";
    shows(&cluster, events, "/items/0/type", json!("Warning")).await;
    let snapshots = follow(cluster.client_of("system:kube-controller-manager"), "kube-system", "kontiki-ingress");
    receives(&snapshots, "Ingress/shop/web").await;

    let share = json!({"metadata": {"annotations": {"kontiki.io/share-hosts-with": "default"}}});
    cluster.patch(&format!("{}/web", ingresses("shop")), &share).await;
    assert_eq!(warning_for_the_edit().await, None);
    shows(&cluster, &format!("{CLAIMS}/shop.test"), MESSAGE, json!("Held by shop; shared with default")).await;
    // The controller's timer releases it.
    cluster.gone(&format!("{CLAIMS}/old.test")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_of_a_host_claim_gives_the_host_away() {
    let ingresses = |namespace: &str| format!("/apis/networking.k8s.io/v1/namespaces/{namespace}/ingresses");
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let http = json!({"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]});
    let rules = json!([{"host": "a.test", "http": http}, {"host": "*.w.test"}]);
    let ingress = json!({"metadata": {"name": "web"}, "spec": {"rules": rules}});
    let cluster = Fixture::start(NODE_GRACE_LONG, &[]).await;
    cluster.exists("/apis/networking.k8s.io/v1/ingressclasses/kontiki").await;
    cluster.post(&ingresses("kube-public"), &ingress).await;
    cluster.exists(&format!("{CLAIMS}/a.test")).await;
    cluster.post(&ingresses("default"), &ingress).await;
    let snapshots = follow(cluster.client_of("system:kube-controller-manager"), "kube-system", "kontiki-ingress");
    receives(&snapshots, "Ingress/kube-public/web").await;

    for index in 0..2 {
        let message = format!("/items/{index}/status/conditions/0/message");
        shows(&cluster, CLAIMS, &message, json!("Held by kube-public; awaited by default")).await;
    }

    let claimants = json!([{"namespace": "default", "role": "Holder"}]);
    cluster.patch(&format!("{CLAIMS}/a.test"), &json!({"spec": {"claimants": claimants}})).await;
    receives(&snapshots, "Ingress/default/web").await;
    let request = http::Request::post(ingresses("kube-system")).header("content-type", "application/json");
    let request = request.extension(apiserver::UserInfo::new("admin", [apiserver::MASTERS]));
    let request = request.body(axum::body::Body::from(ingress.to_string())).unwrap();
    let response = tower::ServiceExt::oneshot(cluster.server.router(), request).await.unwrap();
    let warnings = format!("{:?}", Vec::from_iter(response.headers().get_all("warning")));
    assert!(
        warnings.contains("default claimed a.test") && warnings.contains("kube-public claimed *.w.test"),
        "{warnings}"
    );
}

/// Waits until the running pods of `kube-system` with these labels are on these nodes.
async fn runs_on(cluster: &Fixture, labels: &str, expected: &[&str]) {
    eventually(SOON * 3, async || {
        let query = format!("labelSelector={labels}&fieldSelector=status.phase=Running");
        let pods = cluster.get(&format!("/api/v1/namespaces/kube-system/pods?{query}")).await;
        let pods = pods["items"].as_array().into_iter().flatten();
        let mut nodes: Vec<&str> = pods.filter_map(|pod| pod["spec"]["nodeName"].as_str()).collect();
        nodes.sort_unstable();
        if nodes == expected { Ok(()) } else { Err(format!("{labels}: {nodes:?}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxy_spreads_to_a_new_node_and_its_daemon_set_follows_its_deployment() {
    const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/kube-system/deployments/kontiki-ingress";
    const DAEMON_SET: &str = "/apis/apps/v1/namespaces/kube-system/daemonsets/kontiki-ingress";
    let cluster = Fixture::start(NODE_GRACE_LONG, &["n1", "n2"]).await;
    let label = async |node: &str, key: &str| {
        cluster.patch(&format!("/api/v1/nodes/{node}"), &json!({"metadata": {"labels": {key: "1"}}})).await;
    };
    label("n1", ingress::IMAGE_NODE_LABEL).await;
    let spec = json!({"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}});
    let ingress = json!({"metadata": {"name": "web"}, "spec": spec});
    cluster.post("/apis/networking.k8s.io/v1/namespaces/default/ingresses", &ingress).await;
    runs_on(&cluster, "pod-template-hash", &["n1", "n1"]).await;
    label("n2", ingress::IMAGE_NODE_LABEL).await;
    runs_on(&cluster, "kontiki.io/per-node", &["n1", "n2"]).await;
    runs_on(&cluster, "pod-template-hash", &["n1", "n2"]).await;

    for (value, labels) in
        [(json!("yes"), "kontiki.io/per-node,changed"), (Value::Null, "kontiki.io/per-node,!changed")]
    {
        cluster.patch(DEPLOYMENT, &json!({"spec": {"template": {"metadata": {"labels": {"changed": value}}}}})).await;
        runs_on(&cluster, labels, &["n1", "n2"]).await;
    }
    cluster.patch(DAEMON_SET, &json!({"spec": {"template": {"spec": {"terminationGracePeriodSeconds": 1}}}})).await;
    shows(&cluster, DAEMON_SET, "/spec/template/spec/terminationGracePeriodSeconds", json!(35)).await;
    label("n1", client::load_balancer::EXCLUDE_LABEL).await;
    runs_on(&cluster, "kontiki.io/per-node", &["n2"]).await;
    cluster.quiet_for(Duration::from_secs(1)).await;
    let owner = cluster.get(DEPLOYMENT).await["metadata"]["uid"].clone();
    shows(&cluster, DAEMON_SET, "/metadata/ownerReferences/0/uid", owner).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxies_of_a_class_run_on_its_nodes_and_a_separate_one_goes_with_its_class() {
    const CLASSES: &str = "/apis/networking.k8s.io/v1/ingressclasses";
    const EDGE: &str = "node-restriction.kubernetes.io/edge";
    let cluster = Fixture::start(NODE_GRACE_LONG, &["n1", "n2"]).await;
    for (node, edge) in [("n1", "false"), ("n2", "true")] {
        let labels = json!({ingress::IMAGE_NODE_LABEL: "0.3.0", EDGE: edge});
        cluster.patch(&format!("/api/v1/nodes/{node}"), &json!({"metadata": {"labels": labels}})).await;
    }
    define_gateway_api(&cluster).await;
    let on_edge = json!({"metadata": {"annotations": {"kontiki.io/proxy-nodes": format!("{EDGE}=true")}}});
    for class in [format!("{CLASSES}/kontiki"), format!("{GATEWAY_API}/gatewayclasses/kontiki")] {
        cluster.exists(&class).await;
        cluster.patch(&class, &on_edge).await;
    }
    let class = json!({"metadata": {"name": "lan"}, "spec": {"controller": ingress::SEPARATE_CONTROLLER}});
    cluster.post(CLASSES, &class).await;
    runs_on(&cluster, "kontiki.io/proxy=kontiki-ingress-lan", &["n2", "n2"]).await;
    for class in ["kontiki", "lan"] {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let http = json!({"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]});
        let spec = json!({"ingressClassName": class, "rules": [{"host": format!("{class}.test"), "http": http}]});
        let ingress = json!({"metadata": {"name": class}, "spec": spec});
        cluster.post("/apis/networking.k8s.io/v1/namespaces/default/ingresses", &ingress).await;
    }
    let spec = json!({"gatewayClassName": "kontiki", "listeners": [{"name": "a", "port": 81, "protocol": "HTTP"}]});
    let gateways = format!("{GATEWAY_API}/namespaces/kube-system/gateways");
    cluster.post(&gateways, &json!({"metadata": {"name": "gw"}, "spec": spec})).await;
    for labels in ["kontiki.io/proxy=kontiki-ingress", "kontiki.io/proxy=gw-kontiki"] {
        runs_on(&cluster, labels, &["n2", "n2", "n2"]).await;
    }

    let proxy = cluster.client_of("system:serviceaccount:kube-system:kontiki-ingress-lan");
    receives(&follow(proxy, "kube-system", "kontiki-ingress-lan"), "Ingress/default/lan").await;
    let public = cluster.client_of("system:serviceaccount:kube-system:kontiki-ingress");
    let keys = "/api/v1/namespaces/kube-system/secrets/kontiki-ingress-lan-certificates-0";
    let refusal = public.request_text(http::Request::get(keys).body(Vec::new()).unwrap()).await;
    assert!(matches!(&refusal, Err(kube::Error::Api(status)) if status.code == 403), "{refusal:?}");
    cluster.delete(&format!("{CLASSES}/lan")).await;
    cluster.gone(keys).await;
    cluster.gone("/api/v1/namespaces/kube-system/services/kontiki-ingress-lan").await;
}
